//! One connection's view of the log as SQLite's WAL file: a header of 32 bytes, and frames of a header and a page.
//!
//! Salts and checksums are not stored. SQLite needs them only to rebuild the index, which lives as long as the log.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dhow_volume::Flush;
use rustix::io::Errno;

use super::super::file::OpenFile;
use super::super::task::Context;
use super::Log;
use super::journal::{Commit, u32_at};

const HEADER_BYTES: u64 = 32;
const FRAME_HEADER_BYTES: u64 = 24;

pub(in super::super) struct LogFile {
    log: Arc<Log>,
    reader: Option<OpenFile>,
    /// The page that was written last, which its header follows: its frame, and the offset of that header.
    page: Option<(u64, u64)>,
    /// The page numbers of the frames that this connection has written since its last commit, and the frame after them.
    numbers: (Vec<u32>, u64),
    /// The last commit is durable already, so the sync that SQLite asks for next is not needed.
    is_synced: bool,
}

/// Returns the frame whose page starts at `offset`. A page is the only part whose length is a power of two from 512.
fn frame_at(offset: u64, page_bytes: u64) -> Option<u64> {
    let (offset, frame_bytes) =
        (offset.checked_sub(HEADER_BYTES + FRAME_HEADER_BYTES)?, FRAME_HEADER_BYTES + page_bytes);
    (page_bytes >= 512 && offset.is_multiple_of(frame_bytes)).then(|| offset / frame_bytes)
}

impl LogFile {
    pub(in super::super) fn open(context: &Context) -> io::Result<Self> {
        let log = context.directory.log.clone().filter(|log| log.is_active()).ok_or(Errno::NOENT)?;
        Ok(Self { log, reader: None, page: None, numbers: Default::default(), is_synced: false })
    }

    /// Reads a page. Everything else reads as zeros, which the buffer holds already.
    pub(in super::super) fn read(&mut self, context: &Context, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset == 0 {
            return Err(io::Error::other("the index of the write-ahead log is damaged: close all connections"));
        }
        let Some((file, layout)) = self.log.journal.file() else { return Ok(0) };
        let Some(frame) = frame_at(offset, layout.0.into()) else { return Ok(buffer.len()) };
        self.reader.get_or_insert_with(|| OpenFile::of(file.clone())).read(context, buffer, layout.page(frame))
    }

    pub(in super::super) fn write(&mut self, context: &Context, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (log, database, syncs) = (self.log.clone(), context.main()?, context.directory.syncs.get());
        match (frame_at(offset, bytes.len() as u64), bytes.len() as u64, self.page.take()) {
            (Some(frame), ..) => {
                (self.page, self.is_synced) = (Some((frame, offset - FRAME_HEADER_BYTES)), false);
                let page = bytes.to_vec();
                context.write(bytes.len(), move |dir| {
                    log.check().and_then(|()| log.journal.write(dir, &database, frame, &page, syncs))
                })
            }
            (_, HEADER_BYTES, _) if offset == 0 => Ok(()),
            // SQLite has read the header, and updates its checksum.
            (_, FRAME_HEADER_BYTES, _) if u32_at(bytes, 0) == 0 => Ok(()),
            (_, FRAME_HEADER_BYTES, Some((frame, header))) if header == offset => {
                let (numbers, end) = &mut self.numbers;
                // After a rollback or another connection's commit, the frames do not continue the earlier ones.
                numbers
                    .truncate(end.checked_sub(frame).map_or(0, |undone| numbers.len().saturating_sub(undone as usize)));
                numbers.push(u32_at(bytes, 0));
                *end = frame + 1;
                match u32_at(bytes, 4) {
                    0 => Ok(()),
                    pages => {
                        let commit = Commit { end: *end, numbers: std::mem::take(numbers), pages };
                        self.commit(context, commit)
                    }
                }
            }
            _ => Err(io::Error::other("SQLite has written an unknown part of the write-ahead log")),
        }
    }

    fn commit(&mut self, context: &Context, commit: Commit) -> io::Result<()> {
        let (log, database, syncs) = (self.log.clone(), context.main()?, context.directory.syncs.get());
        // Copies hear of a commit at once, and this disk syncs beside them: it may lead again after a power cut.
        let confirms = syncs && log.dir.volume.is_replicated();
        context.write(0, move |dir| {
            log.check()?;
            log.journal.commit(dir, &database, &commit, syncs)?;
            let Some((file, _)) = log.journal.file().filter(|_| confirms) else { return Ok(()) };
            log.committed.store(dir.volume.request_sync(), Ordering::Relaxed);
            dir.volume.sync_local(file, Flush::Data)
        })?;
        if confirms {
            // No other connection sees the commit before this returns.
            context.confirmed(self.log.committed.load(Ordering::Relaxed))?;
            self.is_synced = true;
        }
        Ok(())
    }

    pub(in super::super) fn sync(&mut self, context: &Context) -> io::Result<()> {
        let file =
            self.log.journal.file().filter(|_| !std::mem::take(&mut self.is_synced)).map(|(file, _)| file.clone());
        file.map_or(Ok(()), |file| context.slow(move |dir| dir.volume.sync_local(&file, Flush::Data)))
    }

    /// Only a checkpoint truncates the log, to nothing, because [`len`](Self::len) is below every limit.
    pub(in super::super) fn truncate(&self, context: &Context, len: u64) -> io::Result<()> {
        let (log, syncs) = (self.log.clone(), context.directory.syncs.get());
        if len == 0 {
            context.write(0, move |dir| log.check().and_then(|()| log.journal.clear(dir, syncs)))
        } else {
            Ok(())
        }
    }

    /// A log with commits is longer than its header, so that rebuilding the index fails instead of forgetting them.
    pub(in super::super) fn len(&self) -> u64 {
        if self.log.journal.has_commits() { HEADER_BYTES + 1 } else { 0 }
    }
}

impl Log {
    /// Frees unused space at the end of a transaction that has written.
    pub(in super::super) fn trim(self: &Arc<Self>, context: &Context) -> io::Result<()> {
        let log = self.clone();
        self.journal.excess(&context.directory.dir).map_or(Ok(()), |_| context.slow(move |dir| log.journal.trim(dir)))
    }
}
