//! Makes all changes of a volume durable before an HTTP response leaves, for programs that never call `sync`.
//!
//! The copies' confirmation is not enough: a primary that returns from a power cut leads again with the content of its
//! own disk. So the volume also remembers which files it has to sync.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rustix::fs::{self as sys, Mode, OFlags};

use crate::change::{FileId, Seq};
use crate::paths::path_of;
use crate::volume::{Volume, WAIT_MAX, timed_out};

/// Changed files and directories that stay open until the next response. Beyond it, that response syncs the whole file
/// system instead.
const DIRTY_FILES_MAX: usize = 64;

/// The state of a volume that holds responses.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    dirty: Mutex<Dirty>,
    /// The changes up to this number are on the local disk.
    flushed: AtomicU64,
    /// Held during a flush. The responses that wait for it share the next one.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
enum Dirty {
    Files(BTreeMap<FileId, OwnedFd>),
    FileSystem,
}

impl Default for Dirty {
    fn default() -> Self {
        Self::Files(BTreeMap::new())
    }
}

impl Hold {
    /// Remembers a changed file, before its change gets a number.
    pub(crate) fn mark(&self, id: FileId, file: BorrowedFd<'_>) {
        let mut dirty = self.dirty.lock();
        let Dirty::Files(files) = &mut *dirty else { return };
        if files.contains_key(&id) {
            return;
        }
        // A duplicate of the descriptor would keep its locks alive.
        match sys::open(path_of(file), OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()) {
            Ok(file) if files.len() < DIRTY_FILES_MAX => _ = files.insert(id, file),
            _ => *dirty = Dirty::FileSystem,
        }
    }

    /// Closes the files that have no name left, which frees their space.
    pub(crate) fn forget_removed(&self) {
        if let Dirty::Files(files) = &mut *self.dirty.lock() {
            files.retain(|_, file| !is_removed(file));
        }
    }

    /// Syncs the changes so far. Blocks.
    fn flush(&self, volume: &Volume) -> io::Result<()> {
        let last = volume.last();
        let dirty = std::mem::take(&mut *self.dirty.lock());
        let synced = match dirty {
            Dirty::Files(files) => files
                .values()
                .filter(|file| !is_removed(file))
                .try_for_each(|file| volume.sync_with(|| sys::fsync(file))),
            Dirty::FileSystem => File::open(volume.dir()).and_then(|dir| volume.sync_with(|| sys::syncfs(dir))),
        };
        match synced {
            Ok(()) => self.flushed.store(last, Ordering::Release),
            Err(_) => *self.dirty.lock() = Dirty::FileSystem,
        }
        synced
    }

    fn has_flushed(&self, seq: Seq) -> bool {
        self.flushed.load(Ordering::Acquire) >= seq
    }
}

fn is_removed(file: &OwnedFd) -> bool {
    sys::fstat(file).is_ok_and(|stat| stat.st_nlink == 0)
}

impl Volume {
    /// Tells whether HTTP responses wait for [`settle`](Self::settle).
    pub fn holds_responses(&self) -> bool {
        self.hold.is_some()
    }

    /// Tells whether [`settle`](Self::settle) has nothing to wait for.
    pub fn is_settled(&self) -> bool {
        self.hold.as_ref().is_none_or(|hold| {
            let last = self.last();
            hold.has_flushed(last) && self.is_confirmed(last)
        })
    }

    /// Waits until all changes so far are on this node's disk and confirmed, if the volume holds responses.
    pub async fn settle(self: Arc<Self>) -> io::Result<()> {
        tokio::time::timeout(WAIT_MAX, self.flush_and_confirm()).await.unwrap_or_else(|_| Err(timed_out()))
    }

    async fn flush_and_confirm(self: Arc<Self>) -> io::Result<()> {
        let Some(hold) = self.hold.as_ref().filter(|_| !self.is_settled()) else { return Ok(()) };
        let seq = self.request_sync();
        let turn = hold.turn.clone().lock_owned().await;
        if hold.has_flushed(seq) {
            drop(turn);
        } else {
            let volume = self.clone();
            // The turn goes along, because the caller may be cancelled before the flush ends.
            let flush = move || {
                let _turn = turn;
                volume.hold.as_ref().map_or(Ok(()), |hold| hold.flush(&volume))
            };
            tokio::task::spawn_blocking(flush).await.map_err(io::Error::other)??;
        }
        self.confirmed(seq).await
    }
}
