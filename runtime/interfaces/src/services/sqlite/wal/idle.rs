//! Empties a log and unlocks its database while connections stay open. All calls block.
//!
//! A log is *released* between transactions: it is applied and removed, and another SQLite may then use the file. The next
//! transaction *resumes* it. During transactions, only a checkpoint is possible. Each of these holds the database's slot.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_host::sqlite_logs::{self, Notice};
use dhow_volume::{FileId, Flush};
use rustix::io::Errno;

use super::super::file::{DATABASE, WAL};
use super::super::task::closed;
use super::space::Space;
use super::{Active, Locks, REPLACED, SharedSlot, Slot, has_journal, lock, page_bytes, records, recovery, schedule};

/// The longest wait of a program that opens the file for transactions that began before the latest commit. Beyond it,
/// opening fails with `EBUSY`.
const READERS_WAIT_MAX: Duration = Duration::from_secs(2);
const READERS_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, PartialEq)]
pub(in super::super) enum Resumed {
    Ready,
    /// Another SQLite has locked the database.
    Locked,
    /// Another SQLite has left a transaction to roll back.
    HasJournal,
}

/// Prepares the file `id` for a program that uses it without the node's SQLite.
pub(super) fn handle(shared: &SharedSlot, id: FileId, notice: Notice) -> io::Result<()> {
    let mut slot = shared.lock();
    let Some(active) = slot.active.clone().filter(|active| active.id == id) else { return Ok(()) };
    match notice {
        Notice::Measured if u64::from(active.database_pages()?) != active.index.database_pages() => slot.checkpoint(),
        Notice::Measured => Ok(()),
        Notice::Opened => {
            drop(slot);
            complete(shared, &active)
        }
        // The sender's volume is open, so it has succeeded this one.
        Notice::Wanted if active.at.dir.volume.check().is_err() => slot.retire(REPLACED),
        Notice::Wanted => slot.release(),
        Notice::Renamed | Notice::Removed => slot.retire(REPLACED),
    }
}

/// Copies all commits so far to the database's file.
fn complete(shared: &SharedSlot, active: &Arc<Active>) -> io::Result<()> {
    let deadline = Instant::now() + READERS_WAIT_MAX;
    let generation = active.index.generation();
    let end = active.index.end();
    loop {
        let mut slot = shared.lock();
        if !slot.has(active) || active.suffix != WAL {
            return Ok(());
        }
        slot.checkpoint()?;
        if !slot.has(active) || active.index.generation() != generation || active.index.copied() >= end {
            return Ok(());
        } else if Instant::now() >= deadline {
            return Err(Errno::BUSY.into());
        }
        drop(slot);
        std::thread::sleep(READERS_POLL_INTERVAL);
    }
}

impl Slot {
    pub(super) fn has(&self, active: &Arc<Active>) -> bool {
        self.active.as_ref().is_some_and(|own| Arc::ptr_eq(own, active))
    }

    /// Applies the log, and makes its connections fail.
    fn retire(&mut self, why: &'static str) -> io::Result<()> {
        self.active.iter().for_each(|active| active.retire(why));
        self.settle()
    }

    /// Applies and removes the log, and unlocks the database, unless a transaction is open.
    pub(super) fn release(&mut self) -> io::Result<()> {
        self.settle()?;
        let Some(active) = self.active.clone().filter(|active| active.index.suspend()) else { return Ok(()) };
        if let Err(error) = active.apply() {
            let is_named = |file: Arc<_>| active.at.names(active.suffix, &file).unwrap_or(false);
            if active.file().is_some_and(is_named) {
                // The log is as valid as before, so a full disk costs no connection.
                active.index.resume();
                return Err(error);
            }
            return self.retire("removing the database's log failed");
        }
        *active.file.lock() = None;
        *active.space.lock() = Space::default();
        active.index.clear();
        active.database.release();
        schedule::forget(&active);
        Ok(())
    }

    /// Copies the commits that no transaction precedes to the database, like SQLite's passive checkpoint.
    pub(super) fn checkpoint(&mut self) -> io::Result<()> {
        self.active.iter().filter(|active| active.retired.get().is_none()).try_for_each(Active::checkpoint)?;
        self.settle()
    }
}

impl Active {
    fn checkpoint(self: &Arc<Self>) -> io::Result<()> {
        let Some(file) = self.file().filter(|_| self.suffix == WAL && !self.index.pending().is_empty()) else {
            return Ok(());
        };
        let locks = Locks::new(self.clone());
        let frames = locks.begin_checkpoint()?;
        let Some(commits) = self.verified(&file, frames).filter(|commits| commits.database_pages > 0) else {
            return Ok(());
        };
        let database = &self.database.0;
        recovery::copy_pages(self.frames(&file), database, &commits.pages, commits.database_pages)?;
        self.at.dir.volume.sync_local(database, Flush::Data)?;
        self.index.set_copied(commits.end);
        Ok(())
    }

    /// Locks the database again after a release, or waits for the end of one that is in progress.
    pub(in super::super) fn resume(self: &Arc<Self>) -> io::Result<Resumed> {
        let shared = self.slot.upgrade().ok_or_else(closed)?;
        let _slot = shared.lock();
        self.check()?;
        if !self.index.is_suspended() {
            return Ok(Resumed::Ready);
        } else if !lock(&self.database.0, self.is_passive)? {
            return Ok(Resumed::Locked);
        }
        let resumed = self.take_over();
        if matches!(resumed, Ok(Resumed::Ready)) {
            self.index.resume();
            schedule::watch(self);
        } else {
            self.database.release();
        }
        resumed
    }

    /// Deals with what others have done to the files since the release.
    fn take_over(&self) -> io::Result<Resumed> {
        let at = &self.at;
        let database = &self.database.0;
        if !at.names(DATABASE, database)? || records::is_log(at)? {
            self.retire(REPLACED);
            return self.check().map(|()| Resumed::Ready);
        } else if has_journal(at)? {
            return Ok(Resumed::HasJournal);
        } else if !self.is_passive {
            recovery::apply_wal(at, database)?;
        }
        if page_bytes(at, database)? != Some(self.page_bytes) {
            self.retire("the database was overwritten, or has another page size");
        }
        // A connection by another name of the file may have taken the notices.
        sqlite_logs::listen(&database.metadata()?, &self.listener);
        self.check().map(|()| Resumed::Ready)
    }
}
