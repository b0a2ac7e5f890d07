//! Writes a log in the form of 0.5: a hot rollback journal that holds the *new* pages, which every earlier agent recovers.
//! It is needed only for data level 1.
//!
//! The file is a header of one sector, and a record for each frame: the page's number, the page and a checksum. Playback
//! sets the database's length to that in the header, and applies the records in order until one has the number zero.
//!
//! Invariants:
//! * A page is written with zeros for its own number and for the next. A commit sets all its numbers but the first,
//!   syncs, and then sets that one.
//! * A record that playback would reach is never overwritten.
//! * The length in the header is at least that of the database after each commit.

use std::io;
use std::sync::Arc;

use dhow_volume::Flush;

use super::super::frames::{self, FRAME_HEADER_BYTES};
use super::super::{Active, u32_at};
use crate::services::sqlite::file::{JOURNAL_MAGIC, MAGIC};
use crate::services::sqlite::place::Place;
use crate::stores::databases::DatabaseFile;

/// Follows SQLite's fields of the header, and tells a log from a real rollback journal.
pub(in super::super) const TAG: &[u8] = b"dhow-log";
const HEADER_BYTES: u32 = 512;
const NUMBER_BYTES: u64 = 4;

/// Returns the offset of a frame's page.
pub(in super::super) fn page(page_bytes: u64, frame: u64) -> u64 {
    u64::from(HEADER_BYTES) + frame * (page_bytes + 2 * NUMBER_BYTES) + NUMBER_BYTES
}

pub(in super::super) fn checksum(page: &[u8]) -> u32 {
    (1..).map_while(|step| page.len().checked_sub(200 * step).filter(|at| *at > 0)).map(|at| u32::from(page[at])).sum()
}

/// Returns the frame whose page starts at this offset of a `-wal` file.
pub(in super::super) fn frame_at(page_bytes: u64, offset: u64) -> Option<u64> {
    let offset = offset.checked_sub((frames::HEADER_BYTES + FRAME_HEADER_BYTES) as u64)?;
    let frame_bytes = FRAME_HEADER_BYTES as u64 + page_bytes;
    offset.is_multiple_of(frame_bytes).then(|| offset / frame_bytes)
}

/// Translates one connection's writes to a `-wal` file. Salts and checksums are dropped: SQLite needs them only to
/// rebuild the index, which lives as long as the log.
#[derive(Default)]
pub(in super::super) struct Translator {
    /// The frame whose page was written last, which its header follows.
    frame: Option<u64>,
    /// The page numbers of the frames that this connection has written since its last commit, and the frame after them.
    numbers: (Vec<u32>, u64),
}

impl Translator {
    /// Returns whether the write has ended a transaction.
    pub(in super::super) fn write(
        &mut self,
        place: &Place,
        log: Arc<Active>,
        bytes: &[u8],
        offset: u64,
    ) -> io::Result<bool> {
        let syncs = place.syncs.get();
        match (frame_at(log.page_bytes, offset), bytes.len(), self.frame.take()) {
            (Some(frame), len, _) if len as u64 == log.page_bytes => {
                self.frame = Some(frame);
                let page = bytes.to_vec();
                place.write(len, move |at| log.write_record(at, frame, &page, syncs)).map(|()| false)
            }
            (_, frames::HEADER_BYTES, _) if offset == 0 => Ok(false),
            // SQLite has read the header, and updates its checksum.
            (_, FRAME_HEADER_BYTES, _) if u32_at(bytes, 0) == 0 => Ok(false),
            (_, FRAME_HEADER_BYTES, Some(frame)) if frames::offset(log.page_bytes, frame) == offset => {
                let (numbers, end) = &mut self.numbers;
                // After a rollback or another connection's commit, the frames do not continue the earlier ones.
                numbers
                    .truncate(end.checked_sub(frame).map_or(0, |undone| numbers.len().saturating_sub(undone as usize)));
                numbers.push(u32_at(bytes, 0));
                *end = frame + 1;
                let pages @ 1.. = u32_at(bytes, 4) else { return Ok(false) };
                let numbers = std::mem::take(numbers);
                place.write(0, move |at| log.commit_records(at, &numbers, frame + 1, pages, syncs)).map(|()| true)
            }
            _ => Err(io::Error::other("SQLite has written an unknown part of the write-ahead log")),
        }
    }
}

/// These functions block.
impl Active {
    fn write_header(&self, at: &DatabaseFile, pages: u32) -> io::Result<()> {
        // The number of records follows from the file's length, and checksums start at zero.
        let fields = [u32::MAX, 0, pages, HEADER_BYTES, self.page_bytes as u32].map(u32::to_be_bytes);
        self.write(at, &[&JOURNAL_MAGIC, fields.as_flattened(), TAG].concat(), 0)
    }

    fn write_number(&self, at: &DatabaseFile, frame: u64, number: u32) -> io::Result<()> {
        self.write(at, &number.to_be_bytes(), page(self.page_bytes, frame) - NUMBER_BYTES)
    }

    fn sync_if(&self, at: &DatabaseFile, syncs: bool) -> io::Result<()> {
        if syncs { at.dir.volume.sync_local(self.created(at)?, Flush::Data) } else { Ok(()) }
    }

    /// Writes a page of the current transaction, without its number.
    fn write_record(&self, at: &DatabaseFile, frame: u64, content: &[u8], syncs: bool) -> io::Result<()> {
        self.cut(at, frame, syncs)?;
        if frame == 0 {
            self.space.lock().pages = 0;
            self.write_header(at, self.database_pages()?)?;
        }
        let mut record = [&[0; 4], content, &[0; 8]].concat();
        let (content, end) = record[4..].split_at_mut(content.len());
        // The first page keeps the file format "rollback journal", which `VACUUM` would set to WAL.
        if content.starts_with(MAGIC) {
            content[18..20].fill(1);
        }
        end[..4].copy_from_slice(&checksum(content).to_be_bytes());
        self.write(at, &record, page(self.page_bytes, frame) - NUMBER_BYTES)
    }

    /// Completes a transaction. `numbers` ends with the page numbers of its frames, which end before `end`.
    fn commit_records(&self, at: &DatabaseFile, numbers: &[u32], end: u64, pages: u32, syncs: bool) -> io::Result<()> {
        let first = self.space.lock().records;
        let start = end.checked_sub(first).and_then(|count| numbers.len().checked_sub(count as usize));
        let Some([number, others @ ..]) = start.map(|start| &numbers[start..]) else {
            return Err(io::Error::other("SQLite has skipped frames of the write-ahead log"));
        };
        (first + 1..).zip(others).try_for_each(|(frame, number)| self.write_number(at, frame, *number))?;
        let before = self.space.lock().pages;
        self.reserve(at, pages)?;
        let after = self.space.lock().pages;
        if after != before {
            self.write_header(at, after).inspect_err(|_| self.space.lock().pages = before)?;
        }
        self.sync_if(at, syncs)?;
        self.space.lock().records = end;
        self.write_number(at, first, *number)?;
        if syncs { self.sync_commit(at) } else { Ok(()) }
    }

    /// Ends playback before `frame`. SQLite writes there again after a checkpoint, or after a commit that has failed.
    pub(in super::super) fn cut(&self, at: &DatabaseFile, frame: u64, syncs: bool) -> io::Result<()> {
        if frame < self.space.lock().records {
            self.write_number(at, frame, 0)?;
            self.sync_if(at, syncs)?;
            self.space.lock().records = frame;
        }
        Ok(())
    }
}
