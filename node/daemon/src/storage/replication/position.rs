//! The position of a plain directory, which has no log to hold it. All calls block.
//!
//! It follows the slots of the state file, where a release without positions ignores it: the last change, its run, and
//! the times at which the directory and the state file were created, in eight little-endian bytes each. It is synced only
//! with the state.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dhow_replication::Point;
use dhow_volume::Volume;

use super::disk::Paths;
use super::state_file::SLOT_BYTES;
use crate::volumes::identity::birth_time_ns;

const OFFSET: u64 = 2 * SLOT_BYTES as u64;
/// The time that may pass between a change to the volume and the write of its position.
const RECORDING: Duration = Duration::from_secs(2);

/// The relation of a directory to its stored position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Own,
    /// It was copied together with the state file, as to a new disk.
    Copied,
    /// Another program has replaced or changed it, so the position does not describe it.
    Foreign,
}

pub(super) fn encode(point: Point, [directory, file]: [u64; 2]) -> Vec<u8> {
    [point.seq, point.run, directory, file].map(u64::to_le_bytes).concat()
}

/// Returns the position of the directory as it is now, which may have been replaced while the agent ran.
pub(super) fn read(paths: &Paths) -> io::Result<Point> {
    let (point, [directory, file]) = read_all(paths)?;
    let now = created_ns(paths);
    let is_replaced = directory != now[0] && file == now[1];
    // A directory that was found emptied has the position that every lineage covers.
    let is_refilled = point == Point::default() && paths.plain.read_dir()?.next().is_some();
    Ok(if directory != 0 && (is_replaced || is_refilled) { Point::FOREIGN } else { point })
}

fn read_all(paths: &Paths) -> io::Result<(Point, [u64; 2])> {
    let mut fields = [[0; 8]; 4];
    match File::open(&paths.state).and_then(|file| file.read_exact_at(fields.as_flattened_mut(), OFFSET)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Point::FOREIGN, [0; 2])),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok((Point::default(), [0; 2])),
        read => read?,
    }
    let [seq, run, directory, file] = fields.map(u64::from_le_bytes);
    Ok((Point { run, seq }, [directory, file]))
}

/// Checks the directory against its position. If the node has `lost_power`, the position may lack its own last changes.
pub(super) fn origin(paths: &Paths, lost_power: bool) -> io::Result<Origin> {
    let (point, [directory, file]) = read_all(paths)?;
    let now = created_ns(paths);
    if directory == 0 || point == Point::FOREIGN {
        return Ok(Origin::Own);
    } else if directory != now[0] {
        return Ok(if file == now[1] { Origin::Foreign } else { Origin::Copied });
    }
    // No program can set a ctime. One in the future means that the clock has been set back.
    let state = paths.state.metadata()?;
    let unrecorded = state.modified()? + RECORDING..SystemTime::now();
    // A new owner of the data directory changes every ctime, also that of the state file. Only the mtimes then tell.
    let has_new_owner = (state.ctime(), state.ctime_nsec()) != (state.mtime(), state.mtime_nsec());
    let seconds = if has_new_owner { Metadata::mtime } else { Metadata::ctime };
    let mut entries = std::iter::once(paths.plain.metadata()).chain(dhow_files::walk(&paths.plain)).flatten();
    let changed_at = |meta: Metadata| UNIX_EPOCH + Duration::from_secs(seconds(&meta).try_into().unwrap_or(0));
    let is_changed = !lost_power && entries.any(|meta| unrecorded.contains(&changed_at(meta)));
    Ok(if is_changed { Origin::Foreign } else { Origin::Own })
}

pub(super) fn write(paths: &Paths, point: Point) -> io::Result<()> {
    match open(paths).and_then(|file| file.write_all_at(&encode(point, created_ns(paths)), OFFSET)) {
        // Only the file of a release without positions has to grow. Its volume must still start on a full disk.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::StorageFull) => Ok(()),
        written => written,
    }
}

/// Has each change of the volume advance the position.
pub(super) fn track(paths: &Paths, volume: &Volume) -> io::Result<()> {
    open(paths).map(|file| volume.keep_last_in(file, OFFSET))
}

fn open(paths: &Paths) -> io::Result<File> {
    File::options().write(true).open(&paths.state)
}

/// Returns when the directory and the state file were created: zero if one is missing, or the time is not kept.
fn created_ns(paths: &Paths) -> [u64; 2] {
    [&paths.plain, &paths.state].map(|path| birth_time_ns(path).unwrap_or(0))
}
