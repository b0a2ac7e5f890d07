//! Tells the node's SQLite when a program treats one of its databases as a file.
//!
//! A database in a claim has a write-ahead log whether or not its program has asked for one. Without these notices, a copy
//! would lack the latest commits, the log would be applied to a file that has taken the database's place, and an idle
//! connection would lock a program's own SQLite out.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Abandoned logs that are remembered. An older one is reported as damage.
const ABANDONED_MAX: usize = 1024;

type Inode = (u64, u64);
/// It may block. An error means that the database's file lacks commits.
pub type Listener = dyn Fn(Notice) -> io::Result<()> + Send + Sync;

/// By the inode of the database.
static LISTENERS: Mutex<BTreeMap<Inode, Weak<Listener>>> = Mutex::new(BTreeMap::new());
/// The logs that a crash has left, and whose database a program has then removed.
static ABANDONED: Mutex<VecDeque<Inode>> = Mutex::new(VecDeque::new());

#[derive(Clone, Copy)]
pub enum Notice {
    /// The program asks for the file's length. Archivers do so before they open it.
    Measured,
    /// The program has opened the file, and has not read it yet.
    Opened,
    /// Another SQLite has found the file locked.
    Wanted,
    /// The file is about to get another name.
    Renamed,
    /// The file is about to be removed, replaced or emptied.
    Removed,
}

fn inode(meta: &Metadata) -> Inode {
    (meta.dev(), meta.ino())
}

/// Sends the notices for a database to a listener, as long as that lives.
pub fn listen(database: &Metadata, listener: &Arc<Listener>) {
    let mut listeners = LISTENERS.lock();
    listeners.retain(|_, listener| listener.strong_count() > 0);
    listeners.insert(inode(database), Arc::downgrade(listener));
}

fn listener(meta: &Metadata) -> Option<Arc<Listener>> {
    LISTENERS.lock().get(&inode(meta))?.upgrade()
}

/// Tells whether a program has removed the database of this log.
pub fn is_abandoned(log: &Metadata) -> bool {
    let mut abandoned = ABANDONED.lock();
    abandoned.iter().position(|known| *known == inode(log)).and_then(|at| abandoned.remove(at)).is_some()
}

/// Gives a notice for an open file. Blocks.
pub fn notify(file: &File, notice: Notice) -> io::Result<()> {
    listener(&file.metadata()?).map_or(Ok(()), |listener| listener(notice))
}

/// Takes a lock on a database. If that fails, has the node's SQLite release the file, and tries again before a busy
/// connection takes it back. Blocks.
pub fn contend(database: &File, mut try_lock: impl FnMut() -> io::Result<bool>) -> io::Result<bool> {
    if try_lock()? {
        return Ok(true);
    }
    let _stays_locked = notify(database, Notice::Wanted);
    try_lock()
}

/// Gives [`Notice::Measured`] for a file of a claim. Returns whether its length may have changed. Blocks.
pub(crate) fn measuring(file: &Metadata) -> bool {
    listener(file).is_some_and(|listener| listener(Notice::Measured).is_ok())
}

/// Gives [`Notice::Renamed`] for a name in a directory of a claim. Blocks.
pub(crate) fn renaming(dir: &File, name: &str) -> io::Result<()> {
    sibling(dir, name, "").and_then(|database| listener(&database)).map_or(Ok(()), |listener| listener(Notice::Renamed))
}

/// Gives [`Notice::Removed`] for a name in a directory of a claim. Blocks.
pub(crate) fn removing(dir: &File, name: &str) {
    let look = |suffix: &str| sibling(dir, name, suffix).filter(Metadata::is_file);
    let Some(database) = look("") else { return };
    let _commits_are_unwanted = listener(&database).map(|listener| listener(Notice::Removed));
    if let Some(log) = look("-wal") {
        let mut abandoned = ABANDONED.lock();
        abandoned.truncate(ABANDONED_MAX - 1);
        abandoned.push_front(inode(&log));
    }
}

/// Describes `NAME` and a suffix in a directory, without following a link.
pub(crate) fn sibling(dir: &File, name: &str, suffix: &str) -> Option<Metadata> {
    std::fs::symlink_metadata(format!("/proc/self/fd/{}/{name}{suffix}", dir.as_raw_fd())).ok()
}
