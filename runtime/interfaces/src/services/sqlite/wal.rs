//! Write-ahead logging, for the databases of claims and for those whose header asks for it.
//!
//! The log is SQLite's own `-wal` file. But its index is on the node's heap (`index`), because a guest could change or
//! truncate a mapped file. Other processes cannot share that, so the database is locked against them while its log is in use.
//!
//! The connections of a database share a [`Log`]. It starts empty, and is applied to the database (`recovery`) when the
//! last one closes or is killed, or when all are idle (`idle`, `schedule`).
//! While an agent of 0.5 may have to read the log, it is stored in that release's form (`compat`).

mod compat;
mod frames;
mod idle;
mod index;
mod log_file;
mod recovery;
mod salvage;
mod schedule;
mod space;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use dhow_files::if_found;
use dhow_host::sqlite_locks as locks;
use dhow_host::sqlite_logs::{self, Listener};
use dhow_sqlite::{SQLITE_LOCK_NONE, SQLITE_LOCK_SHARED};
use dhow_volume::FileId;
use parking_lot::Mutex;
use rustix::fs::{self as sys, OFlags};
use rustix::io::Errno;

use super::file::{DATABASE, JOURNAL, WAL};
use super::threads::clean_up;
use crate::stores::databases::DatabaseFile;
pub(super) use compat::records::Records;
use compat::{journal, records};
use frames::Frames;
pub(super) use idle::Resumed;
pub(super) use index::{Locks, Taken};
pub(super) use log_file::{LogFile, Unwritten};
pub(super) use salvage::RECOVERED;
pub(super) use space::{checkpoint_pages, overdraft};

const REPLACED: &str = "the database was moved, replaced or removed";

/// The databases that are open or being closed: by the address of their volume, their directory and their name.
static SLOTS: Mutex<BTreeMap<Key, Weak<Mutex<Slot>>>> = Mutex::new(BTreeMap::new());
type Key = (usize, u64, u64, String);

/// The current log of a database. Its lock orders the opening of a log and the end of the previous one.
#[derive(Default)]
pub(super) struct Slot {
    log: Weak<Log>,
    /// It outlives the connections until it has been applied.
    active: Option<Arc<Active>>,
}

pub(super) type SharedSlot = Arc<Mutex<Slot>>;

/// The state that the connections of one database share.
pub(super) struct Log {
    at: DatabaseFile,
    pub(super) slot: SharedSlot,
    is_wanted: AtomicBool,
    active: OnceLock<Arc<Active>>,
}

/// A log that SQLite uses.
pub(super) struct Active {
    at: DatabaseFile,
    slot: Weak<Mutex<Slot>>,
    pub(super) id: FileId,
    database: Held,
    /// Nothing may be written, so the log stays empty.
    pub(super) is_passive: bool,
    /// [`WAL`], or [`JOURNAL`] for the form of 0.5.
    suffix: &'static str,
    page_bytes: u64,
    /// The reason why its connections have to be opened again.
    retired: OnceLock<&'static str>,
    index: index::Index,
    /// Created by the first write, and removed by a release. Its lock is never held during I/O.
    file: Mutex<Option<Arc<File>>>,
    /// Used only by the holder of SQLite's write lock.
    space: Mutex<space::Space>,
    /// The change of a replicated volume that completes the latest commit, or zero.
    committed: AtomicU64,
    listener: Arc<Listener>,
    /// For `database` and `file`.
    _descriptors: dhow_tasks::Share,
}

/// A file whose lock ends with this value, even while a new child process has a copy of the descriptor.
pub(super) struct Held(pub(super) File);

impl Held {
    fn release(&self) {
        let _ends_with_the_file = locks::lower(&self.0, SQLITE_LOCK_NONE);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.release();
    }
}

/// Tells whether the node must leave a database's files alone. It recovers those of a claim also for a read-only mount.
fn is_passive(at: &DatabaseFile) -> bool {
    (at.dir.read_only && !at.dir.is_in_claim()) || at.is_protected()
}

/// Returns the first bytes of a file; none if it is missing.
pub(super) fn head(at: &DatabaseFile, suffix: &str) -> io::Result<Vec<u8>> {
    if_found(at.open(suffix, OFlags::RDONLY))?.map_or(Ok(Vec::new()), |file| at.read(&file, 100, 0))
}

/// Tells whether the `-wal` file can be a log, intact or damaged, and not a user's file of that name.
pub(super) fn may_be_log(at: &DatabaseFile) -> bool {
    let is_log = |head: Vec<u8>| {
        head.iter().all(|byte| *byte == 0) || (head.len() >= 4 && u32_at(&head, 0) & !1 == frames::MAGIC)
    };
    head(at, WAL).map_or(true, is_log) || at.open(DATABASE, OFlags::RDONLY).is_ok_and(|file| recovery::is_marked(&file))
}

/// Tells whether SQLite may have to roll a transaction back.
pub(super) fn has_journal(at: &DatabaseFile) -> io::Result<bool> {
    Ok(head(at, JOURNAL)?.first().is_some_and(|byte| *byte != 0))
}

/// Locks a database against all connections. `None` if one is in the way.
pub(super) fn exclude(at: &DatabaseFile) -> io::Result<Option<Held>> {
    let file = at.open(DATABASE, OFlags::RDWR)?;
    Ok(locks::try_exclude(&file)?.then(|| Held(file)))
}

/// Locks a database for its log: against all connections, or only against writers if the log is passive.
fn lock(database: &File, is_passive: bool) -> io::Result<bool> {
    if is_passive {
        return Ok(locks::raise(database, SQLITE_LOCK_NONE, SQLITE_LOCK_SHARED)? == SQLITE_LOCK_SHARED);
    }
    locks::try_exclude(database)
}

fn page_bytes(at: &DatabaseFile, database: &File) -> io::Result<Option<u64>> {
    // The header stores a size of 65,536 as 1.
    let [high, low] = at.read(database, 2, 16)?[..] else { return Ok(None) };
    Ok(Some(u64::from(high) << 8 | u64::from(low) << 16).filter(is_page_size))
}

/// Tells whether a database is shorter than its header says.
pub(super) fn is_truncated(at: &DatabaseFile, database: &File) -> io::Result<bool> {
    let pages = u64::from(u32_at(&at.read(database, 4, 28)?, 0));
    Ok(database.metadata()?.len() < pages * page_bytes(at, database)?.unwrap_or(0))
}

fn is_page_size(bytes: &u64) -> bool {
    bytes.is_power_of_two() && (512..=65_536).contains(bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |field| u32::from_be_bytes(*field))
}

/// All its functions block.
impl Slot {
    pub(super) fn of(at: &DatabaseFile) -> io::Result<SharedSlot> {
        if is_passive(at) {
            return Ok(Arc::default());
        }
        let dir = sys::fstat(&*at.dir)?;
        let key = (Arc::as_ptr(&at.dir.volume).addr(), dir.st_dev, dir.st_ino, at.name(DATABASE));
        let mut slots = SLOTS.lock();
        Ok(slots.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let slot = Arc::default();
            slots.retain(|_, slot| slot.strong_count() > 0);
            slots.insert(key, Arc::downgrade(&slot));
            slot
        }))
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.log.strong_count() > 0
    }

    /// Applies the log of connections that have ended or were retired. If that fails, the log stays for the next
    /// [`recover`](Self::recover).
    pub(super) fn settle(&mut self) -> io::Result<()> {
        if self.active.as_ref().is_some_and(|active| active.retired.get().is_some()) {
            self.log = Weak::new();
        }
        let is_unused = !self.is_in_use();
        let Some(active) = self.active.take_if(|_| is_unused) else { return Ok(()) };
        schedule::forget(&active);
        active.note_doubt();
        let applied = active.apply();
        active.database.release();
        applied
    }

    /// Like [`recover`](Self::recover), but fails if a log remains that no connection uses.
    pub(super) fn apply_leftover(&mut self, at: &DatabaseFile) -> io::Result<()> {
        self.recover(at, false)?;
        // Only a connection can roll a journal back, which comes before any log.
        let is_due = self.active.is_none() && !is_passive(at) && at.has_content(DATABASE)? && !has_journal(at)?;
        if is_due && at.has_content(WAL)? { Err(Errno::BUSY.into()) } else { Ok(()) }
    }

    /// Applies what earlier connections or a crash have left. Returns a log of 0.5 instead, which has to be verified first.
    /// A log without a database is left alone, unless the caller `creates` one.
    pub(super) fn recover(&mut self, at: &DatabaseFile, creates: bool) -> io::Result<Option<Records>> {
        if let Some(active) = &self.active
            && (!at.names(DATABASE, &active.database.0)? || !at.has_content(DATABASE)?)
        {
            active.retire(REPLACED);
        }
        self.settle()?;
        if self.active.is_some() || is_passive(at) { Ok(None) } else { recovery::recover(at, creates) }
    }

    /// Returns the log for a new connection. `shared` holds this slot.
    pub(super) fn open(&mut self, shared: &SharedSlot, at: &DatabaseFile) -> io::Result<Arc<Log>> {
        if let Some(log) = self.log.upgrade() {
            return Ok(log);
        }
        // The last connection may have ended since the recovery.
        self.settle()?;
        let says_wal = || head(at, DATABASE).is_ok_and(|header| header.get(19) == Some(&2));
        let is_wanted = (at.dir.is_in_claim() || says_wal()).into();
        let log = Arc::new(Log { at: at.clone(), slot: shared.clone(), is_wanted, active: OnceLock::new() });
        self.log = Arc::downgrade(&log);
        Ok(log)
    }
}

impl Log {
    /// Tells whether transactions are to use WAL mode.
    pub(super) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Relaxed)
    }

    pub(super) fn want(&self) {
        self.is_wanted.store(true, Ordering::Relaxed);
    }

    pub(super) fn active(&self) -> Option<&Arc<Active>> {
        self.active.get()
    }

    /// Starts to use the log for the file `id`, unless that is no database yet or has a transaction to roll back. Returns
    /// `false` if a lock is in the way. Blocks.
    pub(super) fn activate(&self, id: FileId) -> io::Result<bool> {
        let at = &self.at;
        let mut slot = self.slot.lock();
        if self.active().is_some() || at.stat(DATABASE)?.is_none_or(|stat| stat.st_ino != id.0 || stat.st_size == 0) {
            return Ok(true);
        }
        let is_passive = is_passive(at);
        let descriptors = at.dir.take_descriptors(2)?;
        let database = Held(at.open(DATABASE, if is_passive { OFlags::RDONLY } else { OFlags::RDWR })?);
        if !lock(&database.0, is_passive)? {
            return Ok(false);
        }
        if records::is_log(at)? {
            return Err(io::Error::other("the database's log has not been verified: open the database again"));
        } else if has_journal(at)? {
            return Ok(true);
        } else if !is_passive {
            recovery::apply_wal(at, &database.0)?;
        }
        let Some(page_bytes) = page_bytes(at, &database.0)? else { return Ok(true) };
        // An agent of 0.5 refuses a database that is at its path, whatever its log is.
        let is_for_older = at.is_hidden && at.dir.is_in_claim() && !at.dir.volume.allows_new_formats();
        let shared = Arc::downgrade(&self.slot);
        let listener: Arc<Listener> =
            Arc::new(move |notice| shared.upgrade().map_or(Ok(()), |slot| idle::handle(&slot, id, notice)));
        sqlite_logs::listen(&database.0.metadata()?, &listener);
        let active = Arc::new(Active {
            at: at.clone(),
            slot: Arc::downgrade(&self.slot),
            id,
            database,
            is_passive,
            suffix: if is_for_older { JOURNAL } else { WAL },
            page_bytes,
            retired: OnceLock::new(),
            index: index::Index::default(),
            file: Mutex::default(),
            space: Mutex::default(),
            committed: AtomicU64::new(0),
            listener,
            _descriptors: descriptors,
        });
        schedule::watch(&active);
        slot.active = Some(self.active.get_or_init(|| active).clone());
        Ok(true)
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        let slot = self.slot.clone();
        if let Some(active) = self.active() {
            // If the clean-up cannot run, a recovery applies the log.
            active.note_doubt();
            clean_up(move || {
                if let Err(error) = slot.lock().settle() {
                    tracing::debug!(%error, "applying the log of a database failed");
                }
            });
        }
    }
}

impl Active {
    /// Fails if the volume is fenced, or the log must no longer be used.
    pub(super) fn check(&self) -> io::Result<()> {
        match self.retired.get() {
            Some(why) => Err(io::Error::other(format!("{why}: open it again"))),
            None => self.at.dir.volume.check(),
        }
    }

    /// Makes all connections fail. The slot applies the log when it is next used.
    fn retire(&self, why: &'static str) {
        self.retired.get_or_init(|| why);
    }

    fn file(&self) -> Option<Arc<File>> {
        self.file.lock().clone()
    }

    fn frames<'a>(&'a self, file: &'a File) -> Frames<'a> {
        Frames { at: &self.at, file, page_bytes: self.page_bytes }
    }
}
