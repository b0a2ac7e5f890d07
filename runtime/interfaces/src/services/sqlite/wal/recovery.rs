//! Applies the log of a database that no transaction uses, and reports lost commits. All calls block.
//!
//! A log is verified before the first write, and only whole transactions are applied.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use dhow_files::if_found;
use dhow_volume::{Damage, Flush, Offset, WAIT_MAX};
use rustix::fs::{self as sys, OFlags, XattrFlags};

use super::super::file::{DATABASE, JOURNAL, MAGIC, WAL, write_within_quota};
use super::frames::{self, Commits, Frames};
use super::index::FRAMES_MAX;
use super::{Active, Records, exclude, has_journal, overdraft, page_bytes, records, salvage, u32_at};
use crate::stores::databases::DatabaseFile;

/// An extended attribute of a database whose log has commits. It reveals the loss of the log, and stays on this disk.
const LOGGED: &str = "user.dhow.logged";
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(10);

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
    let has_wal = at.has_content(WAL)?;
    let is_in_claim = at.dir.is_in_claim();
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
        return Records::read(at, at.open(JOURNAL, OFlags::RDONLY)?.into(), &database.0).map(Some);
    } else if has_journal(at)? {
        return Ok(None);
    } else if has_wal {
        apply_wal(at, &database.0)?;
    } else if at.is_hidden
        && let (Some(file), Some(page_bytes)) =
            (if_found(at.open(JOURNAL, OFlags::RDONLY))?, page_bytes(at, &database.0)?)
        && records::has_gap(at, &file, page_bytes, 0)?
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
    salvage::keep(at, suffix, &format!("{suffix}.damaged"))
}

/// Applies a `-wal` file that a crash has left or that was imported. The caller has locked the database.
pub(super) fn apply_wal(at: &DatabaseFile, database: &File) -> io::Result<()> {
    let Some(file) = if_found(at.open(WAL, OFlags::RDONLY))? else { return Ok(()) };
    let Some(page_bytes) = frames::page_bytes(at, &file)?.or(page_bytes(at, database)?) else {
        return Err(io::Error::other("neither the file nor its `-wal` file is from SQLite"));
    };
    let log = Frames { at, file: &file, page_bytes };
    let scanned = verify(at, || {
        let commits = log.scan(0..FRAMES_MAX + 1)?;
        if commits.invalid > FRAMES_MAX {
            let why = format!("its log exceeds {FRAMES_MAX} pages: open and close it with `sqlite3`");
            return Err(io::Error::other(why));
        }
        let has_lost_header =
            frames::page_bytes(at, &file)?.is_none() && is_marked(database) && file.metadata()?.len() > page_bytes;
        let is_damaged = has_lost_header || commits.is_unreadable || log.has_lost_commits(commits.invalid)?;
        Ok(Scanned { commits, is_damaged })
    })?;
    apply_commits(log, database, scanned)
}

struct Scanned {
    commits: Commits,
    is_damaged: bool,
}

/// Scans a log and reports any damage. A copy of the volume may then repair it, so it is scanned again.
fn verify(at: &DatabaseFile, scan: impl Fn() -> io::Result<Scanned>) -> io::Result<Scanned> {
    let scanned = scan()?;
    if !scanned.is_damaged {
        return Ok(scanned);
    }
    at.report(Damage::Log);
    let volume = &at.dir.volume;
    let deadline = Instant::now() + WAIT_MAX;
    while volume.comparison().holds_changes {
        volume.check()?;
        if Instant::now() >= deadline {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out waiting for the repair of the database's log",
            ));
        }
        std::thread::sleep(REPAIR_POLL_INTERVAL);
    }
    if volume.is_replicated() { scan() } else { Ok(scanned) }
}

fn apply_commits(log: Frames<'_>, database: &File, Scanned { commits, is_damaged }: Scanned) -> io::Result<()> {
    let at = log.at;
    let is_ahead = is_damaged && log.is_ahead(database, &commits)?;
    copy_pages(log, database, &commits.pages, if is_ahead { 0 } else { commits.database_pages })?;
    announce_change(at, database)?;
    if is_damaged {
        salvage::write_recovered(log, database, commits.end);
    }
    unmark(database);
    if at.names(WAL, log.file)? { end(at, database, WAL, is_damaged) } else { Ok(()) }
}

/// Copies pages from their offsets in a log, and gives the database its length. With a length of zero it copies nothing.
pub(super) fn copy_pages(
    log: Frames<'_>,
    database: &File,
    pages: &BTreeMap<u32, u64>,
    database_pages: u32,
) -> io::Result<()> {
    // A program that has emptied its database does not want the pages back.
    if database_pages == 0 || database.metadata()?.len() == 0 {
        return Ok(());
    }
    // After a power cut, all this has to be repeated.
    log.at.dir.volume.sync_local(log.file, Flush::Data)?;
    write_pages(log, database, pages, database_pages, 2 * overdraft(&log.at.dir))
}

/// Writes pages of a log to a file of `database_pages`, up to `excess` bytes beyond the volume's size.
pub(super) fn write_pages(
    Frames { at, file, page_bytes }: Frames<'_>,
    to: &File,
    pages: &BTreeMap<u32, u64>,
    database_pages: u32,
    excess: u64,
) -> io::Result<()> {
    for (number, offset) in pages.range(1..=database_pages) {
        let page = at.read(file, page_bytes as usize, *offset)?;
        if page.len() as u64 != page_bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        write_within_quota(at, to, &page, u64::from(number - 1) * page_bytes, excess)?;
    }
    let len = u64::from(database_pages) * page_bytes;
    if to.metadata()?.len() == len { Ok(()) } else { at.dir.volume.set_len(to, len) }
}

/// Raises the change counter and syncs the database. Commits in WAL mode leave that counter alone, on which the cache of a
/// connection in rollback mode relies.
pub(super) fn announce_change(at: &DatabaseFile, database: &File) -> io::Result<()> {
    let mut header = at.read(database, 96, 0)?;
    if header.len() == 96 && header.starts_with(MAGIC) {
        let counter = u32_at(&header, 24);
        for field in [24, 92] {
            if u32_at(&header, field) == counter {
                header[field..field + 4].copy_from_slice(&counter.wrapping_add(1).to_be_bytes());
            }
        }
        at.dir.volume.write(database, Offset::At(0), &header)?;
    }
    at.dir.volume.sync_local(database, Flush::Data)
}

/// Removes a log durably, or keeps it under another name.
pub(super) fn end(at: &DatabaseFile, database: &File, suffix: &str, is_damaged: bool) -> io::Result<()> {
    unmark(database);
    if is_damaged { keep(at, suffix) } else { at.remove(suffix) }?;
    at.dir.volume.sync_local(&*at.dir, Flush::All)
}

impl Active {
    /// Scans frames that the index knows to be committed.
    fn scan(&self, file: &File, frames: Range<u64>) -> io::Result<Scanned> {
        verify(&self.at, || {
            let commits = self.frames(file).scan(frames.clone())?;
            Ok(Scanned { is_damaged: commits.invalid < frames.end, commits })
        })
    }

    /// Returns the commits for a checkpoint, or retires the log if they are damaged.
    pub(super) fn verified(&self, file: &File, frames: Range<u64>) -> Option<Commits> {
        let scanned = self.scan(file, frames).ok().filter(|scanned| !scanned.is_damaged);
        if scanned.is_none() {
            self.retire("the database's log is damaged");
        }
        scanned.map(|scanned| scanned.commits)
    }

    /// Retires the log if the frames of SQLite's checkpoint are damaged. It would copy them unchecked.
    pub(in super::super) fn verify(&self) {
        if let Some(file) = self.file().filter(|_| self.suffix == WAL) {
            self.verified(&file, self.index.copied()..self.index.checkpoint_end());
        }
    }

    /// Marks a commit that has failed while it waited for the copies. It may become visible when the log is applied.
    pub(super) fn note_doubt(&self) {
        let committed = self.committed.load(Ordering::Relaxed);
        let volume = &self.at.dir.volume;
        if committed > 0 && !volume.is_confirmed(committed) {
            volume.set_in_doubt(self.id, true);
        }
    }

    /// Applies and removes the log while no transaction uses it. It uses the open files, so the commits follow a renamed database.
    pub(super) fn apply(&self) -> io::Result<()> {
        let at = &self.at;
        let database = &self.database.0;
        let Some(file) = self.file() else { return Ok(()) };
        if self.suffix == JOURNAL {
            let records = Records::read(at, file, database)?;
            let is_whole = records.is_whole && records.count >= self.index.end();
            return records.finish(at, database, is_whole, !is_whole);
        }
        apply_commits(self.frames(&file), database, self.scan(&file, self.index.pending())?)
    }
}
