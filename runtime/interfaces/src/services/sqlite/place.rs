//! One connection's use of one database: the threads on which its files are touched, and the wait for a volume's copies.

use std::cell::{Cell, OnceCell, RefCell};
use std::ffi::{c_char, c_int};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use dhow_host::sqlite_logs::contend;
use dhow_sqlite::{SQLITE_LOCK_RESERVED, SQLITE_LOCK_SHARED};
use dhow_volume::{FileId, Seq};
use rustix::fs as sys;
use rustix::io::Errno;

use super::database::Raw;
use super::file::{DATABASE, JOURNAL, WAL};
use super::task::{closed, context};
use super::threads::clean_up;
use super::wal::{Active, Locks, Log, Records, Resumed, Taken, Unwritten};
use crate::stores::databases::DatabaseFile;
use crate::stores::{Dir, blocking};

/// Btrfs, ext4, F2FS, overlayfs, tmpfs, XFS and ZFS. On other file systems even `fstat` may wait for a server.
const LOCAL_FILE_SYSTEMS: [u32; 7] =
    [0x9123_683e, 0xef53, 0xf2f5_2010, 0x794c_7630, 0x0102_1994, 0x5846_5342, 0x2fc1_2fc1];

/// A file that SQLite can open.
#[derive(Clone)]
pub(super) struct Found {
    pub(super) file: DatabaseFile,
    pub(super) purpose: Purpose,
    pub(super) is_local: bool,
    pub(super) read_only: bool,
}

#[derive(Clone)]
pub(super) enum Purpose {
    Database(Arc<Log>),
    /// The file is removed when it is closed.
    Temporary,
    /// The database is read without locks, as it would be after these records.
    Preview(Option<Arc<Records>>),
    /// The database is opened only to play its journal back.
    Rollback,
}

impl Found {
    /// Blocks.
    pub(super) fn new(file: DatabaseFile, purpose: Purpose) -> io::Result<Self> {
        let is_local = LOCAL_FILE_SYSTEMS.contains(&(sys::fstatfs(&*file.dir)?.f_type as u32));
        let read_only = file.dir.read_only || file.is_protected() || matches!(purpose, Purpose::Preview(_));
        Ok(Self { file, purpose, is_local, read_only })
    }

    pub(super) fn log(&self) -> Option<&Arc<Log>> {
        if let Purpose::Database(log) = &self.purpose { Some(log) } else { None }
    }
}

pub(super) struct Place {
    /// The database file, which carries the locks of rollback mode.
    main: OnceCell<Arc<File>>,
    pub(super) id: Cell<FileId>,
    /// The addresses of SQLite's names for the journal and the log.
    pub(super) names: Cell<[*const c_char; 2]>,
    /// Set once the connection uses WAL mode.
    locks: OnceCell<Arc<Locks>>,
    pub(super) unwritten: RefCell<Unwritten>,
    /// The transaction has synced a file, so its program wants it to be durable.
    has_synced: Cell<bool>,
    /// The journal was removed, and the directory has not been synced since.
    has_removed_journal: Cell<bool>,
    /// Cleared by `PRAGMA synchronous = OFF`.
    pub(super) syncs: Cell<bool>,
    /// Cleared once the file system has refused a read that does not wait.
    pub(super) has_nowait: Cell<bool>,
    pub(super) found: Found,
}

impl Place {
    pub(super) fn new(found: Found) -> Self {
        Self {
            main: OnceCell::new(),
            id: Cell::new(FileId(0)),
            names: Cell::new([std::ptr::null(); 2]),
            locks: OnceCell::new(),
            unwritten: RefCell::default(),
            has_synced: Cell::new(false),
            has_removed_journal: Cell::new(false),
            syncs: Cell::new(true),
            has_nowait: Cell::new(true),
            found,
        }
    }

    pub(super) fn dir(&self) -> &Dir {
        &self.found.file.dir
    }

    pub(super) fn set_main(&self, file: Arc<File>) -> io::Result<()> {
        let file = self.main.get_or_init(|| file).clone();
        self.quick(move |_| Ok(FileId(sys::fstat(file)?.st_ino))).map(|id| self.id.set(id))
    }

    /// Returns the log, if the connection is in WAL mode.
    pub(super) fn active_log(&self) -> Option<&Arc<Active>> {
        self.locks.get().map(|locks| &locks.log)
    }

    pub(super) fn wants_log(&self) -> bool {
        self.found.log().is_some_and(|log| log.is_wanted())
    }

    pub(super) fn preview(&self) -> Option<&Records> {
        if let Purpose::Preview(records) = &self.found.purpose { records.as_deref() } else { None }
    }

    /// Runs an operation that may wait for the disk on another thread.
    pub(super) fn slow<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DatabaseFile) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let found = self.found.clone();
        let locks = (self.main.get().cloned(), self.locks.get().cloned());
        context()?.wait_for(blocking(move || {
            let result = work(&found.file);
            // If the connection was dropped meanwhile, its locks and its log have been held until now.
            drop((locks, found));
            result
        }))?
    }

    /// Runs an operation that a local file system answers from memory.
    pub(super) fn quick<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DatabaseFile) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if self.found.is_local && !context()?.is_abandoned() { work(&self.found.file) } else { self.slow(work) }
    }

    /// Runs a read or write, which a statement with a thread of its own need not hand over to another.
    pub(super) fn transfer<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DatabaseFile) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if context()?.has_own_thread() { self.quick(work) } else { self.slow(work) }
    }

    /// Runs a write of `len` bytes, once the volume's copies have room for it.
    pub(super) fn write(
        &self,
        len: usize,
        work: impl FnOnce(&DatabaseFile) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let context = context()?;
        if self.found.read_only {
            return Err(Errno::ROFS.into());
        }
        // A commit or a rollback can write a whole database without reporting progress.
        context.checkpoint();
        if !self.dir().volume.has_room() {
            let volume = self.dir().volume.clone();
            context.wait_for(async move { volume.room().await })??;
        }
        self.transfer(work)?;
        context.container.account.count_written(len);
        self.dir().note_write();
        Ok(())
    }

    /// Enters WAL mode before a transaction, if the database is to use it. Returns `false` if a lock is in the way.
    pub(super) fn begin(&self) -> io::Result<bool> {
        let Some(log) = self.found.log().filter(|log| log.is_wanted() && self.locks.get().is_none()) else {
            return Ok(true);
        };
        let shared = log.clone();
        let id = self.id.get();
        let main = self.main.get().cloned().ok_or_else(closed)?;
        // An idle connection may know the file by another name.
        if log.active().is_none() && !self.slow(move |_| contend(&main, || shared.activate(id)))? {
            return Ok(false);
        }
        if let Some(active) = log.active().filter(|active| active.id == id) {
            self.locks.get_or_init(|| Arc::new(Locks::new(active.clone())));
        }
        Ok(true)
    }

    /// Notes that a file is about to be synced.
    pub(super) fn note_sync(&self) {
        if self.found.log().is_some() && self.active_log().is_none() {
            self.has_synced.set(true);
            self.dir().volume.set_in_doubt(self.id.get(), true);
        }
    }

    /// Ends a transaction that has written in rollback mode. It waits here for any copies, and not in each of its syncs:
    /// a copy always has a prefix of the changes, which is all that the earlier syncs are for.
    pub(super) fn commit(&self) -> io::Result<()> {
        let has_removed_journal = self.has_removed_journal.take();
        if self.has_synced.take() { self.confirm(has_removed_journal) } else { Ok(()) }
    }

    /// Waits for the disk and any copies to have all changes so far. The caller's lock keeps other writers out meanwhile.
    fn confirm(&self, has_removed_journal: bool) -> io::Result<()> {
        let seq = self.dir().volume.request_sync();
        if has_removed_journal {
            // A journal that came back after a power cut would undo the confirmed transaction.
            self.slow(|at| at.dir.sync())?;
        }
        self.confirmed(seq)?;
        self.dir().volume.set_in_doubt(self.id.get(), false);
        Ok(())
    }

    /// Waits for any copies to have the changes up to `seq`.
    pub(super) fn confirmed(&self, seq: Seq) -> io::Result<()> {
        let volume = self.dir().volume.clone();
        context()?.wait_for(async move { volume.confirmed(seq).await })?
    }

    /// Confirms an earlier commit before a transaction with this new lock sees it. Otherwise a retry that finds its row and
    /// changes nothing would report success for data that a power cut or a failover loses.
    ///
    /// An earlier process may have left such a commit too. Only writers wait for that, so that a volume with too few copies
    /// stays readable after a failover.
    pub(super) fn resolve_doubt(&self, level: c_int) -> io::Result<()> {
        let is_needed = match level {
            SQLITE_LOCK_SHARED => self.dir().volume.is_in_doubt(self.id.get()),
            SQLITE_LOCK_RESERVED => !self.dir().volume.is_confirmed(0),
            _ => false,
        };
        if is_needed { self.confirm(true) } else { Ok(()) }
    }

    /// Tells whether SQLite is to see a journal or a log. Seeing a log makes it use WAL mode.
    pub(super) fn exists(&self, suffix: &'static str) -> io::Result<bool> {
        if self.active_log().is_some() {
            return Ok(suffix == WAL);
        }
        // The files beside a database that has been replaced belong to its successor.
        Ok(self.quick(move |at| at.has_content(suffix))? && self.is_current()?)
    }

    /// Returns the connection's locks in WAL mode.
    pub(super) fn wal_locks(&self) -> io::Result<&Locks> {
        let is_open = !context()?.is_abandoned();
        self.locks.get().filter(|_| is_open).map(|locks| &**locks).ok_or_else(closed)
    }

    /// Takes locks of WAL mode, after the lock of the database's file if that was released.
    pub(super) fn lock_wal(&self, slots: Range<usize>, is_exclusive: bool) -> io::Result<Taken> {
        let locks = self.wal_locks()?;
        if locks.log.is_passive && self.quick(|at| at.has_content(WAL))? {
            return Err(io::Error::other("a read-only database cannot have a `-wal` file: close its writers first"));
        }
        let mut taken = locks.take(slots.clone(), is_exclusive)?;
        if taken == Taken::Released && self.resume(&locks.log)? {
            taken = locks.take(slots.clone(), is_exclusive)?;
        }
        if taken == Taken::Yes {
            let level = if locks.is_for_writing(&slots) { SQLITE_LOCK_RESERVED } else { SQLITE_LOCK_SHARED };
            self.resolve_doubt(level).inspect_err(|_| locks.release(slots))?;
        }
        Ok(taken)
    }

    /// Returns `false` if another SQLite is in the way.
    fn resume(&self, log: &Arc<Active>) -> io::Result<bool> {
        let resume = || {
            let log = log.clone();
            self.slow(move |_| log.resume())
        };
        match resume()? {
            // A connection in WAL mode never looks for a journal.
            Resumed::HasJournal if Raw::roll_back(context()?, &self.found) => match resume()? {
                Resumed::HasJournal => Err(io::Error::other("rolling back the transaction of another program failed")),
                resumed => Ok(resumed == Resumed::Ready),
            },
            resumed => Ok(resumed == Resumed::Ready),
        }
    }

    pub(super) fn unlock_wal(&self, slots: Range<usize>) -> io::Result<()> {
        let locks = self.wal_locks()?;
        let mut trimmed = Ok(());
        if locks.is_for_writing(&slots) {
            // They belong to a transaction that was rolled back.
            self.unwritten.take();
            if let Some(len) = locks.log.excess(self.dir()) {
                let log = locks.log.clone();
                trimmed = self.slow(move |at| log.shorten(&at.dir, len));
            }
        }
        self.wal_locks()?.release(slots);
        trimmed
    }

    pub(super) fn remove_journal(&self, sync: bool) -> io::Result<()> {
        if self.found.read_only {
            return Err(Errno::ROFS.into());
        }
        self.has_removed_journal.set(!sync);
        self.slow(move |at| at.remove(JOURNAL).and_then(|()| if sync { at.dir.sync() } else { Ok(()) }))
    }

    /// Whether the open database file is still the one that has its name.
    pub(super) fn is_current(&self) -> io::Result<bool> {
        let main = self.main.get().cloned().ok_or_else(closed)?;
        self.active_log().map_or(Ok(()), |log| log.check())?;
        self.quick(move |at| at.names(DATABASE, &main))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if matches!(self.found.purpose, Purpose::Temporary) {
            let file = self.found.file.clone();
            clean_up(move || _ = file.remove(DATABASE));
        }
    }
}
