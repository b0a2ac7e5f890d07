//! Creates the file of a log, and takes the space for it and for its checkpoints. All calls block.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dhow_host::SpaceNeeded;
use dhow_volume::{Flush, Offset, PAGE_BYTES};
use rustix::fs::{self as sys, FallocateFlags};
use rustix::io::Errno;

use super::{Active, REPLACED, WAL, frames, journal, recovery};
use crate::stores::Dir;
use crate::stores::databases::DatabaseFile;

/// The most by which a log may exceed the size of a claim, so that rows can be deleted from a full one.
const OVERDRAFT_BYTES_MAX: u64 = 64 << 20;
/// The pages in a log at which SQLite makes a checkpoint: a 32nd of the claim, between these bounds.
const CHECKPOINT_PAGES: (u64, u64) = (16, 1000);
/// The most zeros that are written ahead. A sync within the file's length needs no commit of the file system's journal.
const GROWTH_BYTES_MAX: u64 = 256 << 10;
/// A shorter log may belong to a single request, and gets no zeros.
const SHORT_BYTES: u64 = 64 << 10;

#[derive(Default)]
pub(super) struct Space {
    pub(super) len: u64,
    /// The length of the database that has its space since the log was last restarted, in pages.
    pub(super) pages: u32,
    /// In the form of 0.5, the number of records that playback applies.
    pub(super) records: u64,
    has_commits: bool,
}

/// Returns the bytes by which the log may exceed the size of the claim.
pub(in super::super) fn overdraft(dir: &Dir) -> u64 {
    dir.limit().map_or(0, |limit| limit.min(OVERDRAFT_BYTES_MAX))
}

/// Returns the pages in the log at which SQLite makes a checkpoint.
pub(in super::super) fn checkpoint_pages(dir: &Dir) -> u64 {
    (dir.limit().unwrap_or(u64::MAX) / 32 / PAGE_BYTES).clamp(CHECKPOINT_PAGES.0, CHECKPOINT_PAGES.1)
}

impl Active {
    /// Returns the length of the file with this many frames.
    fn bytes_for(&self, count: u64) -> u64 {
        if self.suffix == WAL { frames::offset(self.page_bytes, count) } else { journal::page(self.page_bytes, count) }
    }

    /// Returns the length that the file keeps between checkpoints.
    fn kept_bytes(&self, dir: &Dir) -> u64 {
        let pages = checkpoint_pages(dir);
        self.bytes_for(pages + pages.div_ceil(32))
    }

    /// Returns the file, which the first call creates.
    pub(super) fn created(&self, at: &DatabaseFile) -> io::Result<Arc<File>> {
        self.check()?;
        if let Some(file) = self.file() {
            return Ok(file);
        }
        let file = at.create(self.suffix, overdraft(&at.dir))?;
        at.dir.volume.sync_local(&*at.dir, Flush::All)?;
        Ok(self.file.lock().insert(Arc::new(file)).clone())
    }

    /// Writes to the log, and lengthens it in advance.
    pub(super) fn write(&self, at: &DatabaseFile, bytes: &[u8], offset: u64) -> io::Result<()> {
        let dir = &*at.dir;
        let file = self.created(at)?;
        let mut space = self.space.lock();
        let end = offset + bytes.len() as u64;
        let kept = self.kept_bytes(dir);
        if end > space.len {
            let ahead = if space.len < SHORT_BYTES { 0 } else { space.len + space.len.min(GROWTH_BYTES_MAX) };
            let len = ahead.next_multiple_of(PAGE_BYTES).min(kept).max(end);
            let added = len.div_ceil(PAGE_BYTES) - space.len.div_ceil(PAGE_BYTES);
            dir.take_beyond(SpaceNeeded::Bytes((added * PAGE_BYTES) as usize), overdraft(dir))?;
            dir.volume.write(&file, Offset::At(end), &vec![0; (len - end) as usize])?;
            space.len = len;
        }
        dir.volume.write(&file, Offset::At(offset), bytes)
    }

    pub(super) fn database_pages(&self) -> io::Result<u32> {
        u32::try_from(self.database.0.metadata()?.len().div_ceil(self.page_bytes)).map_err(io::Error::other)
    }

    /// Takes the space by which a commit lets the database grow, so that its checkpoint cannot run out of it.
    pub(super) fn reserve(&self, at: &DatabaseFile, pages: u32) -> io::Result<()> {
        if self.created(at)?.metadata()?.nlink() == 0 {
            return Err(io::Error::other(format!(
                "`{}` was removed while the database was open",
                at.name(self.suffix)
            )));
        }
        if self.database.0.metadata()?.nlink() == 0 {
            self.retire(REPLACED);
            return self.check();
        }
        let dir = &*at.dir;
        let mut space = self.space.lock();
        let before = if space.pages == 0 { self.database_pages()? } else { space.pages };
        if pages > before {
            let [start, bytes] = [before, pages - before].map(|pages| u64::from(pages) * self.page_bytes);
            dir.take_beyond(SpaceNeeded::Bytes(bytes as usize), overdraft(dir).min(space.len))?;
            // It changes no content, so copies need not know. Not every file system supports it.
            if let Err(full @ (Errno::NOSPC | Errno::DQUOT)) =
                sys::fallocate(&self.database.0, FallocateFlags::KEEP_SIZE, start, bytes)
            {
                dir.volume.note_if_full(&full.into());
                return Err(full.into());
            }
        }
        space.pages = pages.max(before);
        Ok(())
    }

    /// Syncs a commit. Copies hear of it at once, and this disk syncs beside them: it may lead again after a power cut.
    pub(super) fn sync_commit(&self, at: &DatabaseFile) -> io::Result<()> {
        let volume = &at.dir.volume;
        self.committed.store(volume.request_sync(), Ordering::Relaxed);
        volume.sync_local(self.created(at)?, Flush::Data)?;
        // A replicated volume is compared with its copies instead.
        if !std::mem::replace(&mut self.space.lock().has_commits, true) && !volume.is_replicated() {
            recovery::mark(&self.database.0);
        }
        self.check()
    }

    /// Returns a shorter length for the file, if an earlier large transaction has left unused space. Does not block.
    pub(in super::super) fn excess(&self, dir: &Dir) -> Option<u64> {
        let space = self.space.lock();
        Some(self.kept_bytes(dir).max(self.bytes_for(self.index.end().max(space.records))))
            .filter(|len| *len < space.len)
    }

    pub(in super::super) fn shorten(&self, dir: &Dir, len: u64) -> io::Result<()> {
        self.check()?;
        let Some(file) = self.file() else { return Ok(()) };
        dir.volume.set_len(&file, len).map(|()| self.space.lock().len = len)
    }
}
