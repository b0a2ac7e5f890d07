//! One connection's `-wal` file. It collects the writes of a transaction, so that a commit changes threads once.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use dhow_volume::Flush;

use super::super::file::{JOURNAL, OpenFile, WAL};
use super::super::place::Place;
use super::frames::{FRAME_HEADER_BYTES, HEADER_BYTES};
use super::journal::{self, Translator};
use super::{Active, u32_at};
use crate::stores::databases::DatabaseFile;

/// The writes that are collected before the commit.
const UNWRITTEN_MAX: usize = 32;

/// Writes with their offsets, in order.
#[derive(Clone, Default)]
pub(in super::super) struct Unwritten(Vec<(u64, Bytes)>);

impl Unwritten {
    fn push(&mut self, offset: u64, bytes: &[u8]) {
        // SQLite writes a page before its header.
        let is_before = self.0.last().is_some_and(|(last, _)| *last == offset + bytes.len() as u64);
        self.0.insert(self.0.len() - usize::from(is_before), (offset, Bytes::copy_from_slice(bytes)));
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|(_, bytes)| bytes.len()).sum()
    }

    fn overlaps(&self, offset: u64, len: usize) -> bool {
        self.0.iter().any(|(start, bytes)| *start < offset + len as u64 && offset < start + bytes.len() as u64)
    }

    /// Blocks.
    fn write_to(&self, log: &Active, at: &DatabaseFile) -> io::Result<()> {
        for run in self.0.chunk_by(|(start, bytes), (next, _)| start + bytes.len() as u64 == *next) {
            log.write(at, &run.iter().map(|(_, bytes)| &bytes[..]).collect::<Vec<_>>().concat(), run[0].0)?;
        }
        Ok(())
    }
}

pub(in super::super) struct LogFile {
    place: Rc<Place>,
    log: Arc<Active>,
    /// Present for the form of 0.5.
    translator: Option<Translator>,
    /// The sync that SQLite asks for next is not needed.
    is_synced: bool,
    /// The offset of the page that was written last.
    page: u64,
}

impl LogFile {
    /// Returns `None` unless the connection has entered WAL mode.
    pub(in super::super) fn open(place: Rc<Place>) -> Option<Self> {
        let log = place.active_log()?.clone();
        Some(Self {
            translator: (log.suffix == JOURNAL).then(Translator::default),
            place,
            log,
            is_synced: false,
            page: 0,
        })
    }

    pub(in super::super) fn read(&self, buffer: &mut [u8], mut offset: u64) -> io::Result<usize> {
        if offset == 0 {
            return Err(io::Error::other("the index of the write-ahead log is damaged: close all connections"));
        }
        if self.translator.is_some() {
            // Everything but pages reads as zeros, which the buffer holds already.
            let Some(frame) = journal::frame_at(self.log.page_bytes, offset) else { return Ok(buffer.len()) };
            offset = journal::page(self.log.page_bytes, frame);
        } else if self.place.unwritten.borrow().overlaps(offset, buffer.len()) {
            self.flush()?;
        }
        let Some(file) = self.log.file() else { return Ok(0) };
        OpenFile::of(self.place.clone(), WAL, file).read(buffer, offset)
    }

    pub(in super::super) fn write(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        // The header of a new file has no earlier frames to invalidate.
        self.is_synced = offset == 0 && self.log.file().is_none();
        let has_committed = match &mut self.translator {
            Some(translator) => translator.write(&self.place, self.log.clone(), bytes, offset)?,
            None => self.write_wal(bytes, offset)?,
        };
        if has_committed && self.place.syncs.get() {
            if self.place.dir().volume.is_replicated() {
                // No other connection sees the commit before this returns.
                self.place.confirmed(self.log.committed.load(Ordering::Relaxed))?;
            }
            self.is_synced = true;
        }
        Ok(())
    }

    /// Returns whether the write has ended a transaction.
    fn write_wal(&mut self, bytes: &[u8], offset: u64) -> io::Result<bool> {
        if offset == 0 {
            if u64::from(u32_at(bytes, 8)) != self.log.page_bytes {
                return Err(io::Error::other("the database was overwritten while it was open"));
            }
            self.log.space.lock().pages = 0;
        }
        // A header without salts and a checksum is written again.
        let is_commit = bytes.len() == FRAME_HEADER_BYTES && u32_at(bytes, 4) != 0 && bytes[8..] != [0; 16];
        if bytes.len() as u64 == self.log.page_bytes {
            self.page = offset;
        } else if is_commit && self.page != offset + FRAME_HEADER_BYTES as u64 {
            return Err(io::Error::other("SQLite has written a commit before its last page"));
        }
        if !is_commit {
            if self.place.unwritten.borrow().0.len() >= UNWRITTEN_MAX {
                self.flush()?;
            }
            self.place.unwritten.borrow_mut().push(offset, bytes);
            return Ok(false);
        }
        let log = self.log.clone();
        let syncs = self.place.syncs.get();
        let unwritten = self.place.unwritten.take();
        let header = bytes.to_vec();
        self.place.write(unwritten.bytes() + header.len(), move |at| {
            unwritten.write_to(&log, at)?;
            log.reserve(at, u32_at(&header, 4))?;
            log.write(at, &header, offset)?;
            // This includes `synchronous = NORMAL`, with which SQLite would leave all commits since a checkpoint unsynced.
            if syncs { log.sync_commit(at) } else { Ok(()) }
        })?;
        Ok(true)
    }

    /// After a failure the writes are kept, because SQLite counts on them if the transaction goes on.
    fn flush(&self) -> io::Result<()> {
        let log = self.log.clone();
        let unwritten = self.place.unwritten.borrow().clone();
        if !unwritten.0.is_empty() {
            self.place.write(unwritten.bytes(), move |at| unwritten.write_to(&log, at))?;
            self.place.unwritten.take();
        }
        Ok(())
    }

    pub(in super::super) fn sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_synced) {
            return Ok(());
        }
        self.flush()?;
        let Some(file) = self.log.file() else { return Ok(()) };
        self.place.slow(move |at| at.dir.volume.sync_local(&file, Flush::Data))
    }

    /// Only a checkpoint truncates the log, to nothing, because [`len`](Self::len) is below every limit.
    pub(in super::super) fn truncate(&self, len: u64) -> io::Result<()> {
        let log = self.log.clone();
        let syncs = self.place.syncs.get();
        if len > 0 || log.file().is_none() {
            return Ok(());
        }
        self.place.write(0, move |at| {
            log.cut(at, 0, syncs)?;
            log.shorten(&at.dir, if log.suffix == WAL { 0 } else { journal::page(log.page_bytes, 0) })
        })
    }

    /// A log with commits is longer than its header, so that rebuilding the index fails instead of forgetting them.
    pub(in super::super) fn len(&self) -> u64 {
        if self.log.index.end() > 0 { HEADER_BYTES as u64 + 1 } else { 0 }
    }
}
