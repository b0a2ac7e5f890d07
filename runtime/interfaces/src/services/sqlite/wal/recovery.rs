//! Applies the log of a database that no connection uses, and reports lost commits. All calls block.
//!
//! A log is verified before the first write, and only whole transactions are applied.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dhow_files::if_found;
use dhow_volume::{Damage, Flush, Offset};
use rustix::fs::{self as sys, OFlags, XattrFlags};

use super::super::file::{DATABASE, JOURNAL, WAL, read_up_to, write_within_quota};
use super::frames::{self, Commits};
use super::index::FRAMES_MAX;
use super::{Active, Locks, Records, exclude, has_journal, overdraft, page_bytes, records, u32_at};
use crate::stores::databases::DatabaseFile;

/// An extended attribute of a database whose log has commits. It reveals the loss of the log, and stays on this disk.
const LOGGED: &str = "user.dhow.logged";

pub(super) fn mark(database: &File) {
    let _unsupported = sys::fsetxattr(database, LOGGED, b"1", XattrFlags::empty());
}

pub(super) fn is_marked(database: &File) -> bool {
    sys::fgetxattr(database, LOGGED, &mut [0; 1]).is_ok()
}

/// Returns whether the database was marked.
fn unmark(database: &File) -> bool {
    is_marked(database) && sys::fremovexattr(database, LOGGED).is_ok()
}

/// See [`Slot::recover`](super::Slot::recover).
pub(super) fn recover(at: &DatabaseFile, creates: bool) -> io::Result<Option<Records>> {
    let (has_wal, is_in_claim) = (at.has_content(WAL)?, at.dir.is_in_claim());
    if !at.has_content(DATABASE)? {
        if creates && !at.dir.read_only && (has_wal || (is_in_claim && records::is_log(at)?)) {
            end_orphan(at, if has_wal { WAL } else { JOURNAL })?;
        }
        return Ok(None);
    }
    let may_have_log = || at.open(DATABASE, OFlags::RDONLY).is_ok_and(|database| is_marked(&database));
    if !(has_wal || (is_in_claim && (at.has_content(JOURNAL)? || may_have_log()))) {
        return Ok(None);
    }
    let Some(database) = exclude(at)? else { return Ok(None) };
    if records::is_log(at)? {
        return Records::read(at.open(JOURNAL, OFlags::RDONLY)?.into(), &database.0).map(Some);
    } else if has_journal(at)? {
        return Ok(None);
    } else if has_wal {
        apply_wal(at, &database.0)?;
    } else if at.is_hidden
        && let (Some(file), Some(page_bytes)) = (if_found(at.open(JOURNAL, OFlags::RDONLY))?, page_bytes(&database.0)?)
        && records::has_gap(&file, page_bytes, 0)?
    {
        // It is a log of 0.5 whose header is lost.
        at.report(Damage::Log);
        end(at, &database.0, JOURNAL, true)?;
    } else if unmark(&database.0) {
        let why = "a database's log is missing or empty: unless another SQLite has applied it, commits are lost";
        tracing::warn!(volume = %at.dir.volume.dir().display(), path = &*at.path, "{why}");
    }
    Ok(None)
}

/// Handles a log whose database is missing or empty. A program may delete its database and leave the log, as natively.
fn end_orphan(at: &DatabaseFile, suffix: &str) -> io::Result<()> {
    if !at.dir.is_in_claim() || dhow_host::sqlite_logs::is_abandoned(&at.open(suffix, OFlags::RDONLY)?.metadata()?) {
        at.remove(suffix)?;
        return at.dir.volume.sync_local(&*at.dir, Flush::All);
    }
    at.report(Damage::Log);
    keep(at, suffix)?;
    at.dir.volume.sync_local(&*at.dir, Flush::All)
}

fn keep(at: &DatabaseFile, suffix: &str) -> io::Result<()> {
    at.rename(suffix, at, &format!("{suffix}.damaged"))
}

/// Applies a `-wal` file that a crash has left or that was imported. The caller has locked the database.
pub(super) fn apply_wal(at: &DatabaseFile, database: &File) -> io::Result<()> {
    let Some(file) = if_found(at.open(WAL, OFlags::RDONLY))? else { return Ok(()) };
    let stated = frames::page_bytes(&file)?;
    let Some(page_bytes) = stated.or(page_bytes(database)?) else {
        return Err(io::Error::other("neither the file nor its `-wal` file is from SQLite"));
    };
    let commits = frames::scan(&file, page_bytes, 0..FRAMES_MAX + 1)?;
    if commits.invalid > FRAMES_MAX {
        return Err(io::Error::other(format!("its log exceeds {FRAMES_MAX} pages: open and close it with `sqlite3`")));
    }
    let has_lost_header = stated.is_none() && is_marked(database) && file.metadata()?.len() > page_bytes;
    let is_damaged = has_lost_header || frames::has_lost_commits(&file, page_bytes, commits.invalid)?;
    apply_commits(at, database, (&file, page_bytes), &commits, is_damaged)
}

fn apply_commits(
    at: &DatabaseFile,
    database: &File,
    (file, page_bytes): (&File, u64),
    commits: &Commits,
    is_damaged: bool,
) -> io::Result<()> {
    if is_damaged {
        at.report(Damage::Log);
    }
    let is_ahead = is_damaged && frames::is_ahead(database, file, page_bytes, commits)?;
    copy_pages(at, database, (file, page_bytes), &commits.pages, if is_ahead { 0 } else { commits.database_pages })?;
    unmark(database);
    if at.names(WAL, file)? { end(at, database, WAL, is_damaged) } else { Ok(()) }
}

/// Copies pages from their offsets in a log, and gives the database its length. With a length of zero it copies nothing.
pub(super) fn copy_pages(
    at: &DatabaseFile,
    database: &File,
    (file, page_bytes): (&File, u64),
    pages: &BTreeMap<u32, u64>,
    database_pages: u32,
) -> io::Result<()> {
    let (dir, mut page, len) = (&*at.dir, vec![0; page_bytes as usize], u64::from(database_pages) * page_bytes);
    // A program that has emptied its database does not want the pages back.
    if len > 0 && database.metadata()?.len() > 0 {
        // After a power cut, all this has to be repeated.
        dir.volume.sync_local(file, Flush::Data)?;
        for (number, offset) in pages.range(1..=database_pages) {
            file.read_exact_at(&mut page, *offset)?;
            write_within_quota(dir, database, &page, u64::from(number - 1) * page_bytes, 2 * overdraft(dir))?;
        }
        if database.metadata()?.len() != len {
            dir.volume.set_len(database, len)?;
        }
    }
    // Commits in WAL mode leave the change counter alone, on which the cache of a connection in rollback mode relies.
    let mut header = read_up_to(database, 96, 0)?;
    if header.len() == 96 && header.starts_with(b"SQLite format 3\0") {
        let counter = u32_at(&header, 24);
        for at in [24, 92] {
            if u32_at(&header, at) == counter {
                header[at..at + 4].copy_from_slice(&counter.wrapping_add(1).to_be_bytes());
            }
        }
        dir.volume.write(database, Offset::At(0), &header)?;
    }
    dir.volume.sync_local(database, Flush::Data)
}

/// Removes a log durably, or keeps it under another name.
pub(super) fn end(at: &DatabaseFile, database: &File, suffix: &str, is_damaged: bool) -> io::Result<()> {
    unmark(database);
    if is_damaged { keep(at, suffix) } else { at.remove(suffix) }?;
    at.dir.volume.sync_local(&*at.dir, Flush::All)
}

impl Active {
    /// Returns the committed frames that are not in the database.
    fn pending(&self) -> Range<u64> {
        let (generation, flushed) = *self.flushed.lock();
        self.index.copied().max(if generation == self.index.generation() { flushed } else { 0 })..self.index.end()
    }

    /// Copies all commits to the database, unless a transaction is open. SQLite's next checkpoint repeats that.
    pub(super) fn flush(self: &Arc<Self>) -> io::Result<()> {
        let locks = Locks::new(self.clone());
        let Some(file) = self.file.get().filter(|_| self.suffix == WAL && !self.pending().is_empty()) else {
            return Ok(());
        };
        if locks.pause()? {
            let commits = frames::scan(file, self.page_bytes, self.pending())?;
            copy_pages(&self.at, &self.database.0, (file, self.page_bytes), &commits.pages, commits.database_pages)?;
            *self.flushed.lock() = (self.index.generation(), commits.end);
        }
        Ok(())
    }

    /// Marks a commit that has failed while it waited for the copies. It may become visible when the log is applied.
    pub(super) fn note_doubt(&self) {
        let (committed, volume) = (self.committed.load(Ordering::Relaxed), &self.at.dir.volume);
        if committed > 0 && !volume.is_confirmed(committed) {
            volume.set_in_doubt(self.id, true);
        }
    }

    /// Applies the log after its last connection. It uses the open files, so the commits follow a renamed database.
    pub(super) fn apply(&self) -> io::Result<()> {
        let (at, database) = (&self.at, &self.database.0);
        let Some(file) = self.file.get() else { return Ok(()) };
        self.note_doubt();
        if self.suffix == JOURNAL {
            let records = Records::read(file.clone(), database)?;
            let is_whole = records.is_whole && records.count >= self.index.end();
            return records.finish(at, database, is_whole, !is_whole);
        }
        let frames = self.pending();
        let commits = frames::scan(file, self.page_bytes, frames.clone())?;
        apply_commits(at, database, (file, self.page_bytes), &commits, commits.end < frames.end)
    }
}
