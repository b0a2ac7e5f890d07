//! Gives the SQLite that is compiled into a program [locks](crate::sqlite_locks) that end with its instance.
//!
//! WASI has no file locks. There are two ways to get one, in a claim or elsewhere:
//!
//! * SQLite's own build for WASI creates the directory `NAME.lock`. If the instance has the database `NAME` open, that
//!   also locks the file. A directory without such a lock is therefore stale.
//! * Python's adapter asks for each of SQLite's levels, with `advise` at [`REQUEST_OFFSET`]. A new import would keep
//!   programs without a database from starting on older agents.
//!
//! [`file_locks`](super::file_locks) adds `flock` and `fcntl` to those requests.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::Arc;
use std::time::Duration;

use dhow_files::if_found;
use dhow_tree::{Place, Tree};
use dhow_volume::{FileId, Volume, WAIT_MAX};
use parking_lot::Mutex;
use rustix::fs::{self as sys, OFlags};
use rustix::io::Errno;
use tokio::time::timeout;
use wasmtime_wasi::runtime::spawn_blocking;

use super::Claimed;
use super::file_locks::FileLocks;
use crate::accounts::file_account::file_of;
use crate::sqlite_locks::{self as bytes, EXCLUSIVE, NONE, RESERVED, SHARED};
use crate::sqlite_logs::{contend, sibling};

/// No file is this long. `languages/python/packages/vfs/vfs.c` has the other end.
pub(crate) const REQUEST_OFFSET: u64 = u64::from_be_bytes(*b"dhowlock");
// The length of the advice selects the request.
const UNLOCK: u64 = 0;
const SHARE: u64 = 1;
const RESERVE: u64 = 2;
const EXCLUDE: u64 = 4;
const DOWNGRADE: u64 = 5;
const IS_UNRESERVED: u64 = 6;
const MARK_OPEN: u64 = 7;

pub(crate) const SUFFIX: &str = ".lock";
/// The age at which a directory beside a blank file is stale. Another kind of program may have emptied its file briefly.
const BLANK_STALE_AFTER: Duration = Duration::from_secs(10);

/// The locked files of an instance. A change in a claim holds them too, because it can outlast the instance.
#[derive(Default)]
pub(crate) struct Locks {
    databases: Mutex<BTreeMap<Owner, Arc<File>>>,
    pub(super) files: FileLocks,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// A descriptor that has made requests.
    Descriptor(RawFd),
    /// A lock directory, by its parent and its name.
    Directory(Inode, String),
}

pub(super) type Inode = (u64, u64);

impl Locks {
    /// Lets a file close, unless a lock directory needs it.
    pub(super) fn close(&self, file: &File) {
        self.databases.lock().remove(&Owner::Descriptor(file.as_raw_fd()));
        self.files.close(file);
    }
}

impl Claimed {
    /// Answers `EALREADY` for yes and `EBUSY` for no, because older agents answer any advice with success.
    pub(crate) async fn request_lock(&self, request: u64) -> io::Result<()> {
        let file = file_of(&self.descriptor).clone();
        self.claim.locks.databases.lock().insert(Owner::Descriptor(file.as_raw_fd()), file.clone());
        let volume = self.claim.volume.clone();
        let apply = move || {
            let try_raise = |level| bytes::raise(&file, NONE, level).map(|reached| reached == level);
            let raise = |level| volume.check().and_then(|()| contend(&file, || try_raise(level)));
            let is_granted = match request {
                UNLOCK => bytes::lower(&file, NONE).map(|()| true),
                SHARE => raise(SHARED),
                RESERVE => raise(RESERVED),
                EXCLUDE => raise(EXCLUSIVE),
                DOWNGRADE => bytes::lower(&file, SHARED).map(|()| true),
                MARK_OPEN => bytes::mark_open(&file),
                IS_UNRESERVED => bytes::is_reserved(&file).map(|is_reserved| !is_reserved),
                _ => Err(Errno::INVAL.into()),
            }?;
            if !is_granted {
                return Err(Errno::BUSY.into());
            }
            io::Result::Ok(FileId(file.metadata()?.ino()))
        };
        let id = spawn_blocking(apply).await?;
        let volume = &self.claim.volume;
        // Only writers wait for an earlier process's commits, so that a volume with too few copies stays readable.
        if (request == SHARE && volume.is_in_doubt(id)) || (request == RESERVE && !volume.is_confirmed(0)) {
            confirm(volume, id).await?;
        }
        Err(Errno::ALREADY.into())
    }
}

/// Confirms a commit that has failed while it waited for the copies. Otherwise a retry that finds its row would report
/// success for data that a failover loses.
async fn confirm(volume: &Volume, database: FileId) -> io::Result<()> {
    // The caller needs time to unlock before its own timeout.
    timeout(WAIT_MAX / 2, volume.confirmed(volume.request_sync())).await??;
    volume.set_in_doubt(database, false);
    Ok(())
}

/// Returns the number of a file in a directory. Blocks.
pub(crate) fn id_at(dir: &File, name: &str) -> Option<FileId> {
    Some(FileId(sibling(dir, name, "")?.ino()))
}

pub(super) fn inode(meta: &Metadata) -> Inode {
    (meta.dev(), meta.ino())
}

#[derive(Clone, Copy, PartialEq)]
enum Header {
    /// Until its first commit, a database is empty or starts with zeros.
    Blank,
    Rollback,
    Wal,
}

impl Header {
    /// Returns `None` if the file is no database.
    fn read(file: &File) -> Option<Self> {
        let mut start = [0; 20];
        file.read_at(&mut start, 0).ok()?;
        match start.strip_prefix(b"SQLite format 3\0") {
            Some([.., 2]) => Some(Self::Wal),
            Some(_) => Some(Self::Rollback),
            None => (start == [0; 20]).then_some(Self::Blank),
        }
    }
}

/// The place of a directory whose name ends with [`SUFFIX`]. All calls block.
pub(crate) struct LockDir {
    volume: Arc<Volume>,
    parent: Arc<File>,
    /// The name of the file that it locks.
    name: String,
    owner: Owner,
}

/// A lock directory that has locked its database, whose last commit is in doubt.
pub(crate) struct Unconfirmed {
    dir: LockDir,
    locks: Arc<Locks>,
    database: FileId,
}

impl Unconfirmed {
    /// Gives up the lock if that fails.
    pub(crate) async fn confirm(self) -> io::Result<()> {
        let Self { dir, locks, database } = self;
        let Err(error) = confirm(&dir.volume, database).await else { return Ok(()) };
        let release = move || dir.release(dir.volume.remove_dir(&dir.parent, dir.own_name()), &locks);
        spawn_blocking(release).await.and(Err(error))
    }
}

impl LockDir {
    /// Returns `None` unless the place has such a name, and a guest may change it.
    pub(crate) fn at(tree: &Tree, place: &Place) -> Option<Self> {
        let name = place.name().strip_suffix(SUFFIX).filter(|_| !place.is_in_image())?.to_owned();
        let parent = tree.writable_parent(place).ok()?;
        let owner = Owner::Directory(inode(&parent.metadata().ok()?), name.clone());
        let volume = tree.root_of(place).claim.clone().unwrap_or_else(Volume::unmanaged);
        Some(Self { volume, parent, name, owner })
    }

    /// Creates the directory, and locks its database if that is among the `open` files of the instance.
    pub(crate) fn create(self, open: Vec<Arc<File>>, locks: &Arc<Locks>) -> io::Result<Option<Unconfirmed>> {
        // A program that makes requests has its own use for such a directory.
        let makes_requests = matches!(locks.databases.lock().keys().next(), Some(Owner::Descriptor(_)));
        let Some(database) = self.database(open).filter(|_| !makes_requests) else {
            return self.volume.create_dir(&self.parent, self.own_name()).map(|()| None);
        };
        let database = self.take(&self.volume, &database, locks)?;
        Ok(self.volume.is_in_doubt(database).then(|| Unconfirmed { dir: self, locks: locks.clone(), database }))
    }

    /// Ends the lock of the directory, after the attempt to remove it.
    pub(crate) fn release(&self, removed: io::Result<()>, locks: &Locks) -> io::Result<()> {
        let removed = if_found(removed)?;
        let held = locks.databases.lock().remove(&self.owner);
        match held {
            Some(file) => bytes::lower(&file, NONE),
            None => removed.ok_or(Errno::NOENT.into()),
        }
    }

    fn own_name(&self) -> String {
        [&self.name, SUFFIX].concat()
    }

    fn sibling(&self, suffix: &str) -> Option<Metadata> {
        sibling(&self.parent, &self.name, suffix)
    }

    /// Picks the database among open files.
    fn database(&self, open: Vec<Arc<File>>) -> Option<Arc<File>> {
        let wanted = inode(&self.sibling("").filter(Metadata::is_file)?);
        let same = open.into_iter().filter(|file| file.metadata().is_ok_and(|meta| inode(&meta) == wanted));
        same.filter(|file| Header::read(file).is_some()).max_by_key(|file| is_writable(file))
    }

    fn take(&self, volume: &Volume, database: &Arc<File>, locks: &Locks) -> io::Result<FileId> {
        let id = FileId(database.metadata()?.ino());
        {
            // The kernel would grant a descriptor its own lock again.
            let mut held = locks.databases.lock();
            if held.contains_key(&self.owner) || held.values().any(|file| Arc::ptr_eq(file, database)) {
                return Err(Errno::EXIST.into());
            }
            held.insert(self.owner.clone(), database.clone());
        }
        self.lock_and_create(volume, database).map(|()| id).or_else(|error| {
            let unlocked = bytes::lower(database, NONE);
            locks.databases.lock().remove(&self.owner);
            unlocked.and(Err(error))
        })
    }

    fn lock_and_create(&self, volume: &Volume, database: &File) -> io::Result<()> {
        let lock = if is_writable(database) { bytes::try_exclude } else { bytes::try_exclude_writers };
        if !contend(database, || lock(database))? {
            return Err(Errno::EXIST.into());
        }
        let header = Header::read(database).unwrap_or(Header::Blank);
        let has = |suffix| self.sibling(suffix).is_some_and(|meta| meta.len() > 0);
        // A build without WAL refuses a header that says so. With any other, it would ignore the log's commits.
        if header != Header::Wal && has("-wal") {
            return Err(Errno::NOTSUP.into());
        }
        let name = self.own_name();
        let has_journal = has("-journal");
        if let Some(found) = self.sibling(SUFFIX) {
            let age = found.modified()?.elapsed().unwrap_or_else(|ahead| ahead.duration());
            let is_stale = header != Header::Blank || has_journal || age >= BLANK_STALE_AFTER;
            if !is_stale || volume.remove_dir(&self.parent, &name).is_err() {
                return Err(Errno::EXIST.into());
            }
        }
        // Before 3.47.0, SQLite takes its own directory for that of another writer, and skips the rollback.
        if has_journal { Ok(()) } else { volume.create_dir(&self.parent, &name) }
    }
}

pub(super) fn is_writable(file: &File) -> bool {
    sys::fcntl_getfl(file).is_ok_and(|flags| flags.contains(OFlags::RDWR))
}
