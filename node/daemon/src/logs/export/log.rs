//! Finds and reads the files of one log, without keeping any open. All calls block.
//!
//! Rotation changes a file's name, and file systems reuse inodes at once, so a file is known by its first timestamp.
//! After a log is released, its names are final but a copy may hold only the end of a file. Such a file is known by its
//! name, and offsets are aligned at its end.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use dhow_logs::record::records;
use dhow_logs::{Mark, Progress, Source};
use serde::{Deserialize, Serialize};

use crate::layout::Layout;
use crate::logs::files::{FILES_MAX, first_stamp, rotated_name};

/// Maximum size of a piece of a log. It holds the longest record, and is the unit in which logs take turns.
const PIECE_BYTES_MAX: u64 = 128 << 10;

/// The output of one run of a container.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Log {
    /// It has left its Pod's directory, or is about to.
    pub(super) is_released: bool,
    /// Oldest first.
    pub(super) files: Vec<Segment>,
    #[serde(skip)]
    pub(super) source: Source,
}

/// One file of a log, as of the last scan.
#[derive(Serialize, Deserialize)]
pub(super) struct Segment {
    stamp: String,
    pub(super) rotation: u32,
    pub(super) length: u64,
    pub(super) progress: Progress,
}

/// The kind of a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scan {
    /// The log can still grow, so an unfinished line waits for its rest.
    Running,
    Ended,
    /// The records so far are not to be exported.
    Skip,
}

/// The losses that an operation has found.
#[derive(Default)]
pub(super) struct Loss {
    pub(super) records: u64,
    /// All known files were gone, so there may have been further records.
    pub(super) has_gap: bool,
}

/// The paths that the files of a log can have.
pub(super) struct Places<'a> {
    name: &'a str,
    /// Files only move out of the first, so a search in this order misses none. It also finds the longest copy.
    dirs: [Option<PathBuf>; 3],
}

impl<'a> Places<'a> {
    pub(super) fn new(layout: &Layout, name: &'a str, uid: &str) -> Self {
        Self { name, dirs: [layout.log_dir(uid), Some(layout.log_export()), Some(layout.retained_logs())] }
    }

    fn open(&self, rotation: u32) -> io::Result<Option<File>> {
        let name = rotated_name(self.name, rotation);
        let mut attempts = self.dirs.iter().flatten().map(|dir| File::open(dir.join(&name)));
        attempts.find(|file| !file.as_ref().is_err_and(|err| err.kind() == io::ErrorKind::NotFound)).transpose()
    }

    fn is_in_pod_dir(&self, rotation: u32) -> bool {
        self.dirs[0].as_ref().is_some_and(|dir| dir.join(rotated_name(self.name, rotation)).exists())
    }

    /// Opens the files from a rotation on, each with its first timestamp. A concurrent rotation moves files in the same
    /// direction, so it can repeat one but not hide one.
    fn walk(&self, from: u32) -> impl Iterator<Item = io::Result<(String, u32, File)>> {
        let open = move |rotation| -> io::Result<Option<_>> {
            let Some(file) = self.open(rotation)? else { return Ok(None) };
            Ok(first_stamp(&file)?.map(|stamp| (stamp, rotation, file)))
        };
        (from..FILES_MAX).filter_map(move |rotation| open(rotation).transpose())
    }
}

impl Log {
    pub(super) fn pending_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.progress.pending_bytes()).sum()
    }

    pub(super) fn has_untaken(&self) -> bool {
        self.files.iter().any(|file| file.progress.has_untaken())
    }

    /// Compares the log with the disk: counts new records, and forgets removed files.
    pub(super) fn scan(&mut self, places: &Places<'_>, scan: Scan, loss: &mut Loss) -> io::Result<()> {
        if self.is_released {
            return (0..self.files.len()).rev().try_for_each(|at| self.open(at, places, loss).map(drop));
        }
        let mut found = Vec::new();
        for file in places.walk(0) {
            let (stamp, rotation, file) = file?;
            if let Some(newest) = self.files.last_mut()
                && (scan, rotation, &stamp) == (Scan::Running, 0, &newest.stamp)
            {
                return newest.count(&file, scan);
            }
            found.push((stamp, rotation, file));
        }
        let had_files = !self.files.is_empty();
        let gone = self.files.extract_if(.., |known| found.iter().all(|(stamp, ..)| *stamp != known.stamp));
        loss.records += gone.map(|file| file.progress.untaken_records()).sum::<u64>();
        loss.has_gap = had_files && self.files.is_empty() && !found.is_empty();
        for (stamp, rotation, file) in found.into_iter().rev() {
            let at = self.files.iter().position(|known| known.stamp == stamp).unwrap_or(self.files.len());
            if at == self.files.len() {
                self.files.push(Segment { stamp, rotation, length: 0, progress: Progress::default() });
            } else if file.metadata()?.len() < self.files[at].length && !places.is_in_pod_dir(rotation) {
                // The node crashed before it saved the release, and this copy begins within the file's first write.
                self.files[at].progress = Progress::default();
            }
            self.files[at].rotation = rotation;
            self.files[at].count(&file, if scan == Scan::Running && rotation > 0 { Scan::Ended } else { scan })?;
        }
        Ok(())
    }

    /// Returns the next piece to send, and its number of records.
    pub(super) fn take(&mut self, places: &Places<'_>, loss: &mut Loss) -> io::Result<Option<(Vec<u8>, u64)>> {
        while let Some(at) = self.files.iter().position(|file| file.progress.has_untaken()) {
            let Some((file, cut)) = self.open(at, places, loss)? else { continue };
            let Progress { taken, counted, .. } = &mut self.files[at].progress;
            let (piece, records) = read_piece(&file, taken.bytes - cut, counted.bytes - cut, Scan::Ended)?;
            *taken = Mark { bytes: taken.bytes + piece.len() as u64, records: taken.records + records };
            if records > 0 {
                return Ok(Some((piece, records)));
            }
        }
        Ok(None)
    }

    /// Opens a file, or forgets it if it is gone. Also returns the number of bytes that were cut from its start.
    fn open(&mut self, at: usize, places: &Places<'_>, loss: &mut Loss) -> io::Result<Option<(File, u64)>> {
        let Segment { stamp, rotation, length, progress } = &mut self.files[at];
        let file = if self.is_released {
            places.open(*rotation)?
        } else {
            let found = places.walk(*rotation).find(|file| !file.as_ref().is_ok_and(|file| file.0 != *stamp));
            found.transpose()?.map(|(.., file)| file)
        };
        let Some(file) = file else {
            loss.records += self.files.remove(at).progress.untaken_records();
            return Ok(None);
        };
        let cut = if self.is_released { length.saturating_sub(file.metadata()?.len()) } else { 0 };
        let cut = cut.min(progress.counted.bytes);
        if cut > progress.taken.bytes {
            let left = count_records(&file, Mark::default(), progress.counted.bytes - cut, Scan::Ended)?;
            loss.records += progress.skip_to(cut, left.records);
        }
        Ok(Some((file, cut)))
    }
}

impl Segment {
    fn count(&mut self, file: &File, scan: Scan) -> io::Result<()> {
        self.length = file.metadata()?.len();
        if scan == Scan::Skip {
            self.progress = Progress::at(self.length);
        } else if self.length < self.progress.counted.bytes {
            // Logs are not synced, so a power cut can take the end of one.
            self.progress = Progress::at(self.progress.confirmed.bytes.min(self.length));
        }
        self.progress.counted = count_records(file, self.progress.counted, self.length, scan)?;
        Ok(())
    }
}

/// Advances a mark over the records before an offset.
fn count_records(file: &File, mut mark: Mark, end: u64, scan: Scan) -> io::Result<Mark> {
    loop {
        let (piece, records) = read_piece(file, mark.bytes, end, scan)?;
        if piece.is_empty() {
            return Ok(mark);
        }
        mark = Mark { bytes: mark.bytes + piece.len() as u64, records: mark.records + records };
    }
}

/// Reads whole records between two offsets, and returns them with their number. A damaged piece has none.
fn read_piece(file: &File, begin: u64, end: u64, scan: Scan) -> io::Result<(Vec<u8>, u64)> {
    let mut piece = vec![0; (end - begin).min(PIECE_BYTES_MAX) as usize];
    file.read_exact_at(&mut piece, begin)?;
    let is_last = begin + piece.len() as u64 == end;
    let mut records = records(&piece);
    // An unfinished line waits for its rest, unless there is none or the line fills the piece.
    let may_wait = if is_last { scan == Scan::Running } else { records.len() > 1 };
    records.pop_if(|last| may_wait && !last.full);
    let length = match records.last() {
        _ if is_last && !may_wait => piece.len(),
        Some(last) => last.end,
        None if is_last => 0,
        None => piece.iter().rposition(|byte| *byte == b'\n').map_or(piece.len(), |at| at + 1),
    };
    let count = records.len() as u64;
    piece.truncate(length);
    Ok((piece, count))
}
