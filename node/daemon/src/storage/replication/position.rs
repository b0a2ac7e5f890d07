//! The position of a plain directory, which has no log to hold it. All calls block.
//!
//! It follows the slots of the state file, where a release without positions ignores it: the last change, its run, and
//! the time at which the directory was created, in eight little-endian bytes each. It is synced only with the state.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::time::UNIX_EPOCH;

use dhow_replication::Point;
use dhow_volume::Volume;

use super::disk::Paths;
use super::state_file::SLOT_BYTES;

const OFFSET: u64 = 2 * SLOT_BYTES as u64;

pub(super) fn encode(point: Point, created_ns: u64) -> Vec<u8> {
    [point.seq, point.run, created_ns].map(u64::to_le_bytes).concat()
}

/// Returns the position, and whether the directory has been replaced since that was written.
pub(super) fn read(paths: &Paths) -> io::Result<(Point, bool)> {
    let mut fields = [[0; 8]; 3];
    match File::open(&paths.state).and_then(|file| file.read_exact_at(fields.as_flattened_mut(), OFFSET)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Point::FOREIGN, false)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok((Point::default(), false)),
        read => read?,
    }
    let [seq, run, created] = fields.map(u64::from_le_bytes);
    Ok((Point { run, seq }, created != 0 && created != created_ns(paths)))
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

/// Returns zero if there is no directory, or the file system does not keep this time.
fn created_ns(paths: &Paths) -> u64 {
    let created = paths.plain.metadata().and_then(|meta| meta.created()).ok();
    created.and_then(|at| u64::try_from(at.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()).unwrap_or(0)
}
