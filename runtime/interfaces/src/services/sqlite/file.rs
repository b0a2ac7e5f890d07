//! The files of a database: opened without following links, never mapped, and within the volume's quota.
//!
//! Locks are on the bytes that SQLite itself uses, so the `sqlite3` command cooperates with them. They belong to the
//! open file and not to the process, so they also work between the Pods of a node, and end when the file is closed.

use std::cell::{Cell, RefCell};
use std::ffi::{CStr, OsStr, c_int};
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::ops::Range as Slots;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use dhow_host::{FileAccount, SpaceNeeded};
use dhow_volume::{FileId, Flush, Offset, PAGE_BYTES, Seq, pages_of};
use rusqlite::ffi::{SQLITE_LOCK_NONE, SQLITE_LOCK_PENDING, SQLITE_LOCK_RESERVED, SQLITE_LOCK_SHARED};
use rustix::fs::{self as sys, AtFlags, OFlags, SeekFrom};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use tokio::sync::oneshot;

use super::task::Context;
use super::wal::{self, Locks, Log};
use crate::stores::{Dir, blocking};

pub(super) const DATABASE: &CStr = c"main.db";
pub(super) const JOURNAL: &CStr = c"main.db-journal";
pub(super) const WAL: &CStr = c"main.db-wal";

/// Btrfs, ext4, F2FS, overlayfs, tmpfs, XFS and ZFS. On other file systems even `fstat` may wait for a server.
const LOCAL_FILE_SYSTEMS: [u32; 7] =
    [0x9123_683e, 0xef53, 0xf2f5_2010, 0x794c_7630, 0x0102_1994, 0x5846_5342, 0x2fc1_2fc1];

/// The ranges of SQLite's locking protocol, as start and length.
type Range = (libc::off_t, libc::off_t);
const PENDING: Range = (0x4000_0000, 1);
const RESERVED: Range = (0x4000_0001, 1);
const SHARED: Range = (0x4000_0002, 510);

/// The directory of a database.
#[derive(Clone)]
pub(super) struct Directory {
    pub(super) dir: Arc<Dir>,
    id: FileId,
    account: Arc<FileAccount>,
    is_local: bool,
    pub(super) read_only: bool,
    /// The database file, which carries the locks.
    main: RefCell<Option<Arc<File>>>,
    /// The transaction has synced a file, so its program wants it to be durable.
    has_synced: Cell<bool>,
    /// The journal was removed, and the directory has not been synced since.
    has_removed_journal: Cell<bool>,
    /// Cleared by `PRAGMA synchronous = OFF`.
    pub(super) syncs: Cell<bool>,
    /// The connection's locks in WAL mode.
    locks: RefCell<Option<Arc<Locks>>>,
    /// Present in a claim. It is dropped after `main`, whose lock would keep it from being applied.
    pub(super) log: Option<Arc<Log>>,
}

impl Directory {
    /// This may block.
    pub(super) fn new(dir: Arc<Dir>, account: Arc<FileAccount>, read_only: bool) -> io::Result<Self> {
        let is_local = LOCAL_FILE_SYSTEMS.contains(&(sys::fstatfs(dir.as_fd())?.f_type as u32));
        let id = FileId(sys::fstat(dir.as_fd())?.st_ino);
        Ok(Self {
            id,
            log: dir.is_in_claim().then(|| Log::open(&dir, id)),
            syncs: Cell::new(true),
            locks: RefCell::default(),
            dir,
            account,
            is_local,
            read_only,
            main: RefCell::default(),
            has_synced: Cell::new(false),
            has_removed_journal: Cell::new(false),
        })
    }

    /// Tells whether the database is in WAL mode.
    pub(super) fn is_logged(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.is_active())
    }
}

pub(super) fn path(name: &CStr) -> &OsStr {
    OsStr::from_bytes(name.to_bytes())
}

fn closed() -> io::Error {
    io::Error::other("the connection is closed")
}

impl Context {
    /// Runs an operation that may wait for the disk on another thread.
    pub(super) fn slow<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Dir) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (dir, main) = (self.directory.dir.clone(), self.directory.main.borrow().clone());
        let locks = self.directory.locks.borrow().clone();
        let (sender, mut receiver) = oneshot::channel();
        self.wait(blocking(move || {
            let result = work(&dir);
            // If the connection was dropped meanwhile, its locks have been held until now.
            drop((main, locks));
            sender.send(result).ok();
        }));
        receiver.try_recv().ok().filter(|_| !self.is_abandoned()).unwrap_or_else(|| Err(closed()))
    }

    /// Suspends the statement until a future of the volume is ready.
    fn wait_for(&self, future: impl Future<Output = io::Result<()>> + Send + 'static) -> io::Result<()> {
        let (sender, mut receiver) = oneshot::channel();
        self.wait(async { _ = sender.send(future.await) });
        receiver.try_recv().unwrap_or_else(|_| Err(closed()))
    }

    /// Ends a transaction that has written, in the same way on every volume. It waits here for any copies, and not in each
    /// of its syncs: a copy always has a prefix of the changes, which is all that the earlier syncs are for.
    pub(super) fn commit(&self) -> io::Result<()> {
        let Directory { has_synced, has_removed_journal, .. } = &self.directory;
        let has_removed_journal = has_removed_journal.take();
        if has_synced.take() { self.confirm(has_removed_journal) } else { Ok(()) }
    }

    /// Waits for the disk and any copies to have all changes so far. The caller's lock keeps other writers out meanwhile.
    fn confirm(&self, has_removed_journal: bool) -> io::Result<()> {
        let Directory { dir, id, .. } = &self.directory;
        let seq = dir.volume.request_sync();
        if has_removed_journal {
            // A journal that came back after a power cut would undo the confirmed transaction.
            self.slow(Dir::sync)?;
        }
        self.confirmed(seq)?;
        dir.volume.set_in_doubt(*id, false);
        Ok(())
    }

    /// Waits for any copies to have the changes up to `seq`.
    pub(super) fn confirmed(&self, seq: Seq) -> io::Result<()> {
        let volume = self.directory.dir.volume.clone();
        self.wait_for(async move { volume.confirmed(seq).await })
    }

    /// Confirms an earlier commit before a transaction with this new lock sees it. Otherwise a retry that finds its row and
    /// changes nothing would report success for data that a power cut or a failover loses.
    ///
    /// An earlier process may have left such a commit too. Only writers wait for that, so that a volume with too few copies
    /// stays readable after a failover.
    fn resolve_doubt(&self, level: c_int) -> io::Result<()> {
        let Directory { dir, id, .. } = &self.directory;
        let is_needed = match level {
            SQLITE_LOCK_SHARED => dir.volume.is_in_doubt(*id),
            SQLITE_LOCK_RESERVED => !dir.volume.is_confirmed(0),
            _ => false,
        };
        if is_needed { self.confirm(true) } else { Ok(()) }
    }

    /// Runs an operation that a local file system answers from memory.
    fn quick<T: Send + 'static>(&self, work: impl FnOnce(&Dir) -> io::Result<T> + Send + 'static) -> io::Result<T> {
        if self.directory.is_local && !self.is_abandoned() { work(&self.directory.dir) } else { self.slow(work) }
    }

    /// Runs a read or write, which a statement with a thread of its own need not hand over to another.
    fn transfer<T: Send + 'static>(&self, work: impl FnOnce(&Dir) -> io::Result<T> + Send + 'static) -> io::Result<T> {
        if self.has_own_thread() { self.quick(work) } else { self.slow(work) }
    }

    /// Runs a write of `len` bytes, once the volume's copies have room for it.
    pub(super) fn write(
        &self,
        len: usize,
        work: impl FnOnce(&Dir) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        if self.directory.read_only {
            return Err(Errno::ROFS.into());
        }
        // A commit or a rollback can write a whole database without reporting progress.
        self.checkpoint();
        if !self.directory.dir.volume.has_room() {
            let volume = self.directory.dir.volume.clone();
            self.wait_for(async move { volume.room().await })?;
        }
        self.transfer(work)?;
        self.directory.account.count_written(len);
        Ok(())
    }

    /// Tells whether SQLite is to see a file. Seeing a WAL file makes it use that mode.
    pub(super) fn exists(&self, name: &'static CStr) -> io::Result<bool> {
        if name == WAL {
            return match self.directory.log.clone() {
                Some(log) if !log.is_active() => self.slow(move |_| log.activate()),
                log => Ok(log.is_some()),
            };
        }
        let exists = self.quick(move |dir| match sys::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => Ok(stat.st_size > 0),
            Err(Errno::NOENT) => Ok(false),
            Err(error) => Err(error.into()),
        })?;
        Ok(exists && !(name == JOURNAL && self.directory.is_logged()))
    }

    /// Returns the connection's locks in WAL mode.
    pub(super) fn wal_locks(&self) -> io::Result<Arc<Locks>> {
        let log = self.directory.log.as_ref().filter(|_| !self.is_abandoned()).ok_or_else(closed)?;
        Ok(self.directory.locks.borrow_mut().get_or_insert_with(|| Arc::new(Locks::new(log.clone()))).clone())
    }

    /// Takes locks of WAL mode. Returns `false` if another connection is in the way.
    pub(super) fn lock_wal(&self, slots: Slots<usize>, is_exclusive: bool) -> io::Result<bool> {
        let locks = self.wal_locks()?;
        let is_taken = locks.take(slots.clone(), is_exclusive)?;
        if is_taken && locks.is_for_writing(&slots) {
            self.resolve_doubt(SQLITE_LOCK_RESERVED).inspect_err(|_| locks.release(slots))?;
        }
        Ok(is_taken)
    }

    pub(super) fn unlock_wal(&self, slots: Slots<usize>) -> io::Result<()> {
        let log = self.directory.log.as_ref().filter(|_| self.wal_locks().is_ok_and(|it| it.is_for_writing(&slots)));
        let trimmed = log.map_or(Ok(()), |log| log.trim(self));
        self.wal_locks()?.release(slots);
        trimmed
    }

    /// Returns the open database file.
    pub(super) fn main(&self) -> io::Result<Arc<File>> {
        self.directory.main.borrow().clone().ok_or_else(closed)
    }

    pub(super) fn remove_journal(&self, sync: bool) -> io::Result<()> {
        if self.directory.read_only {
            return Err(Errno::ROFS.into());
        }
        self.directory.has_removed_journal.set(!sync);
        self.slow(move |dir| {
            dir.volume.remove_file(dir, path(JOURNAL))?;
            if sync { dir.sync() } else { Ok(()) }
        })
    }

    /// Whether the open database file is still the one that has its name.
    pub(super) fn is_current(&self) -> io::Result<bool> {
        let main = self.main()?;
        self.quick(move |dir| {
            Ok(sys::statat(dir, DATABASE, AtFlags::SYMLINK_NOFOLLOW)?.st_ino == main.metadata()?.ino())
        })
    }
}

/// An open database or journal.
pub(super) struct OpenFile {
    file: Arc<File>,
    /// One of `SQLITE_LOCK_*`.
    lock: c_int,
    /// Its directory entry may not be on disk yet.
    is_new: bool,
    /// Cleared once the file system has refused a read that does not wait.
    has_nowait: Cell<bool>,
}

impl OpenFile {
    pub(super) fn open(context: &Context, name: &'static CStr, flags: OFlags) -> io::Result<Self> {
        if context.directory.read_only && flags != OFlags::RDONLY {
            return Err(Errno::ROFS.into());
        }
        let permit = context.directory.account.room().ok_or(Errno::MFILE)?;
        let is_new = flags.contains(OFlags::CREATE);
        let file = Arc::new(context.slow(move |dir| match open_regular(dir, name, flags - OFlags::CREATE) {
            Err(error) if is_new && error.kind() == io::ErrorKind::NotFound => {
                dir.take(SpaceNeeded::Name).and_then(|()| open_regular(dir, name, flags))
            }
            opened => opened,
        })?);
        permit.hold(&file);
        if name == DATABASE {
            context.directory.main.replace(Some(file.clone()));
        }
        Ok(Self { is_new, ..Self::of(file) })
    }

    pub(super) fn of(file: Arc<File>) -> Self {
        Self { file, lock: SQLITE_LOCK_NONE, is_new: false, has_nowait: Cell::new(true) }
    }

    /// Returns how many bytes there were.
    pub(super) fn read(&self, context: &Context, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        // Some statements read a whole database without reporting progress. Only the yield matters here, because a
        // rollback must be able to read after the deadline.
        if buffer.len() >= 512 {
            context.checkpoint();
        }
        context.directory.dir.volume.check()?;
        let len = buffer.len();
        let is_direct = context.directory.is_local && !context.is_abandoned();
        let cached = if is_direct { self.read_cached(buffer, offset) } else { None };
        let read = if cached == Some(len) {
            len
        } else {
            let file = self.file.clone();
            let bytes = context.transfer(move |_| read_up_to(&file, len, offset))?;
            buffer[..bytes.len()].copy_from_slice(&bytes);
            bytes.len()
        };
        context.directory.account.count_read(read);
        Ok(read)
    }

    /// Reads what is in the page cache, if the file system can tell.
    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> Option<usize> {
        if self.has_nowait.get() {
            match preadv2(&self.file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) {
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.has_nowait.set(false),
                read => return read.ok(),
            }
        }
        self.file.read_at(buffer, offset).ok()
    }

    pub(super) fn write(&self, context: &Context, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (file, copy) = (self.file.clone(), bytes.to_vec());
        // A checkpoint writes pages that have got their space at their commit, while the log still takes its own.
        let excess = if context.directory.is_logged() { 2 * wal::overdraft(&context.directory.dir) } else { 0 };
        context.write(bytes.len(), move |dir| write_within_quota(dir, &file, &copy, offset, excess))
    }

    pub(super) fn truncate(&self, context: &Context, len: u64) -> io::Result<()> {
        let file = self.file.clone();
        context.slow(move |dir| dir.volume.set_len(&file, len))
    }

    pub(super) fn sync(&mut self, context: &Context) -> io::Result<()> {
        let (file, is_new) = (self.file.clone(), std::mem::take(&mut self.is_new));
        if !context.directory.is_logged() {
            context.directory.has_synced.set(true);
            context.directory.dir.volume.set_in_doubt(context.directory.id, true);
        }
        context.slow(move |dir| {
            dir.volume.sync_local(&file, Flush::Data)?;
            if is_new { dir.volume.sync_local(dir, Flush::All) } else { Ok(()) }
        })
    }

    pub(super) fn len(&self, context: &Context) -> io::Result<i64> {
        let file = self.file.clone();
        context.quick(move |_| Ok(sys::fstat(&file)?.st_size))
    }

    /// Raises the lock. Returns `false` if another connection is in the way.
    pub(super) fn lock(&mut self, context: &Context, level: c_int) -> io::Result<bool> {
        let (file, held) = (self.file.clone(), self.lock);
        if level > held {
            self.lock = context.quick(move |_| raise(&file, held, level))?;
            if self.lock == level
                && let Err(error) = context.resolve_doubt(level)
            {
                return self.unlock(context, held).and(Err(error));
            }
        }
        Ok(self.lock >= level)
    }

    pub(super) fn unlock(&mut self, context: &Context, level: c_int) -> io::Result<()> {
        let file = self.file.clone();
        if level < self.lock {
            context.quick(move |_| lower(&file, level))?;
            self.lock = level;
        }
        Ok(())
    }

    /// Whether any connection is writing.
    pub(super) fn is_reserved(&self, context: &Context) -> io::Result<bool> {
        let file = self.file.clone();
        let by_another = move |_: &Dir| is_free(&file, libc::F_WRLCK, RESERVED).map(|is_free| !is_free);
        Ok(self.lock > SQLITE_LOCK_SHARED || context.quick(by_another)?)
    }
}

/// Opens a regular file without following a link.
pub(super) fn open_regular(dir: &Dir, name: &CStr, flags: OFlags) -> io::Result<File> {
    // Without `NONBLOCK`, opening a named pipe would wait forever.
    let file = dir.volume.open(dir, path(name), flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
}

/// Takes room for the pages that a write adds, up to `excess` beyond the volume's size. Overwriting needs none, so a
/// rollback works on a full volume.
pub(super) fn write_within_quota(dir: &Dir, file: &File, bytes: &[u8], offset: u64, excess: u64) -> io::Result<()> {
    let (meta, mut added) = (file.metadata()?, pages_of(offset, bytes.len()));
    // Blocks include the file system's index, so they do not tell whether a page beyond the end is allocated.
    let has_holes = meta.blocks() * 512 < meta.len();
    if !has_holes {
        added.start = added.start.max(meta.len().div_ceil(PAGE_BYTES));
    }
    if let Err(full) = dir.take_beyond(SpaceNeeded::Bytes(added.clone().count() * PAGE_BYTES as usize), excess) {
        // A rollback also restores pages that are still holes.
        if read_up_to(file, bytes.len(), offset)? == bytes {
            return Ok(());
        }
        // Holes are looked up only now, because some file systems flush the file for it.
        if added.map(|page| page * PAGE_BYTES).any(|start| sys::seek(file, SeekFrom::Data(start)) != Ok(start)) {
            return Err(full);
        }
    }
    dir.volume.write(file, Offset::At(offset), bytes)
}

fn read_up_to(file: &File, len: usize, offset: u64) -> io::Result<Vec<u8>> {
    let (mut bytes, mut read) = (vec![0; len], 0);
    while read < len {
        match file.read_at(&mut bytes[read..], offset + read as u64)? {
            0 => break,
            more => read += more,
        }
    }
    bytes.truncate(read);
    Ok(bytes)
}

/// Returns the level that was reached.
fn raise(file: &File, held: c_int, wanted: c_int) -> io::Result<c_int> {
    Ok(match wanted {
        // A writer that waits holds the pending byte, which keeps new readers out. Testing it is enough: a writer
        // that takes it just afterward waits for this reader like for an earlier one.
        SQLITE_LOCK_SHARED if is_free(file, libc::F_RDLCK, PENDING)? && try_lock(file, libc::F_RDLCK, SHARED)? => {
            wanted
        }
        SQLITE_LOCK_RESERVED if try_lock(file, libc::F_WRLCK, RESERVED)? => wanted,
        SQLITE_LOCK_SHARED | SQLITE_LOCK_RESERVED => held,
        _ if !try_lock(file, libc::F_WRLCK, PENDING)? => held,
        _ if !try_lock(file, libc::F_WRLCK, SHARED)? => SQLITE_LOCK_PENDING,
        _ => wanted,
    })
}

/// Takes a shared lock, unless another process is writing.
pub(super) fn share(file: &File) -> io::Result<()> {
    let is_shared = is_free(file, libc::F_WRLCK, RESERVED)? && try_lock(file, libc::F_RDLCK, SHARED)?;
    if is_shared { Ok(()) } else { Err(io::Error::other("database is locked")) }
}

/// Takes an exclusive lock, if no connection holds any.
pub(super) fn try_exclude(file: &File) -> io::Result<bool> {
    try_lock(file, libc::F_WRLCK, (PENDING.0, PENDING.1 + RESERVED.1 + SHARED.1))
}

fn lower(file: &File, level: c_int) -> io::Result<()> {
    let mut released = PENDING.1 + RESERVED.1;
    if level == SQLITE_LOCK_SHARED {
        try_lock(file, libc::F_RDLCK, SHARED)?;
    } else {
        released += SHARED.1;
    }
    try_lock(file, libc::F_UNLCK, (PENDING.0, released)).map(drop)
}

/// Whether no other connection holds a lock that conflicts with this one.
fn is_free(file: &File, kind: c_int, range: Range) -> io::Result<bool> {
    Ok(fcntl(file, libc::F_OFD_GETLK, kind, range)? == libc::F_UNLCK)
}

fn try_lock(file: &File, kind: c_int, range: Range) -> io::Result<bool> {
    match fcntl(file, libc::F_OFD_SETLK, kind, range) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the kind of lock that the kernel reports.
// `errno` is thread-local, so this must not be inlined into a function that suspends.
#[inline(never)]
fn fcntl(file: &File, command: c_int, kind: c_int, (start, len): Range) -> io::Result<c_int> {
    // SAFETY: zero is valid for every field.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_whence, lock.l_start, lock.l_len) = (kind as _, libc::SEEK_SET as _, start, len);
    // SAFETY: both commands take a pointer to a `flock`.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(lock.l_type.into()),
    }
}
