//! Reads the new records of one log, across rotations, without keeping a file open.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use dhow_logs::record::records;

use crate::kubelet::logs::files_of;

/// Maximum size of a piece of a log. It holds the longest record, and is the unit in which a full buffer drops records.
pub(super) const PIECE_BYTES_MAX: u64 = 128 << 10;

/// A position in a log.
pub(super) struct Tail {
    path: PathBuf,
    /// The file that is being read, once it exists.
    inode: Option<u64>,
    offset: u64,
}

/// Distinguishes a log that can still grow from a finished one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    Running,
    Ended,
}

impl Tail {
    /// Starts at the current end of a log.
    pub(super) fn at_end(path: PathBuf) -> Self {
        let metadata = std::fs::metadata(&path).ok();
        Self { path, inode: metadata.as_ref().map(MetadataExt::ino), offset: metadata.map_or(0, |found| found.len()) }
    }

    /// Passes the new pieces of the log to `take`, each with its number of records. Returns whether files were rotated
    /// away before they had been read. Blocks.
    pub(super) fn read(&mut self, writer: Writer, mut take: impl FnMut(Vec<u8>, u64)) -> io::Result<bool> {
        let is_current = |file: &File| file.metadata().is_ok_and(|metadata| Some(metadata.ino()) == self.inode);
        let mut files = match File::open(&self.path) {
            Ok(file) if is_current(&file) => vec![file],
            _ => files_of(&self.path)?,
        };
        let current = files.iter().position(is_current);
        let has_gap = current.is_none() && self.inode.is_some();
        files.drain(..current.unwrap_or(0));
        for (number, file) in files.iter().enumerate() {
            let metadata = file.metadata()?;
            if self.inode.replace(metadata.ino()) != Some(metadata.ino()) {
                self.offset = 0;
            }
            let writer = if number + 1 < files.len() { Writer::Ended } else { writer };
            self.read_file(file, metadata.len(), writer, &mut take)?;
        }
        Ok(has_gap)
    }

    fn read_file(
        &mut self,
        file: &File,
        length: u64,
        writer: Writer,
        take: &mut impl FnMut(Vec<u8>, u64),
    ) -> io::Result<()> {
        while self.offset < length {
            let mut piece = vec![0; (length - self.offset).min(PIECE_BYTES_MAX) as usize];
            file.read_exact_at(&mut piece, self.offset)?;
            let is_last = self.offset + piece.len() as u64 == length;
            let mut records = records(&piece);
            // An unfinished line waits for its rest, unless there is none or the line fills the piece.
            let may_wait = if is_last { writer == Writer::Running } else { records.len() > 1 };
            records.pop_if(|last| may_wait && !last.full);
            let (count, end) = (records.len() as u64, records.last().map(|last| last.end));
            match end {
                Some(end) => {
                    self.offset += end as u64;
                    piece.truncate(end);
                    piece.shrink_to_fit();
                    take(piece, count);
                }
                None if is_last => break,
                None => self.offset += piece.len() as u64,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::io::Write;

    #[test]
    fn each_record_is_read_once_and_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let append = |parts: &[&str]| {
            let text: String =
                parts.iter().map(|part| format!("2026-01-02T15:04:05.000000000Z stdout {part}\n")).collect();
            File::options().create(true).append(true).open(&path).unwrap().write_all(text.as_bytes()).unwrap();
        };
        append(&["F before"]);
        let mut tail = Tail::at_end(path.clone());
        let mut read = |writer| {
            let mut texts = Vec::new();
            let has_gap = tail.read(writer, |piece, count| {
                assert_eq!(records(&piece).len() as u64, count);
                texts.extend(records(&piece).iter().map(|one| String::from_utf8_lossy(&one.text).into_owned()));
            });
            texts.join(",") + if has_gap.unwrap() { " after a gap" } else { "" }
        };
        append(&["F a", "P b"]);
        assert_eq!(read(Writer::Running), "a");
        append(&["F c"]);
        fs::rename(&path, dir.path().join("0.log.1")).unwrap();
        append(&["P d", "F e"].repeat(3000));
        assert_eq!(read(Writer::Running), format!("bc{}", ",de".repeat(3000)));
        fs::remove_file(dir.path().join("0.log.1")).unwrap();
        fs::rename(&path, dir.path().join("gone")).unwrap();
        append(&["P f"]);
        assert_eq!([read(Writer::Ended), read(Writer::Ended)], ["f after a gap", ""]);
    }
}
