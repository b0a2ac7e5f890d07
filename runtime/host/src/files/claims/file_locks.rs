//! `flock` and the byte-range locks of `fcntl`, which programs request like [SQLite's locks](super::locks).
//!
//! They are the kernel's own locks, on files that the instance holds, so they work between Pods and end with their owner.
//! No request waits: an adapter repeats it. `docs/internals/files.md` describes the requests.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use wasmtime_wasi::filesystem::{Descriptor, OpenMode};
use wasmtime_wasi::p2::bindings::filesystem::types::Advice;
use wasmtime_wasi::runtime::spawn_blocking;

use super::locks::{Inode, Locks, REQUEST_OFFSET, inode};
use crate::accounts::file_account::{FileAccount, file_of};
use crate::files::calls::Call;
use crate::sqlite_locks::{is_free, try_lock};

/// The byte ranges that a container may have locked. The kernel keeps a file's ranges in a list, which each request
/// searches. More fail with `ENOLCK`.
pub(crate) const RANGES_MAX: usize = 1024;
// At `REQUEST_OFFSET`, the length of the advice selects the request.
const FLOCK_SHARED: u64 = 8;
const FLOCK_EXCLUSIVE: u64 = 9;
const FLOCK_UNLOCK: u64 = 10;
/// The bits of an offset that hold the start of a range. Those above select its owner.
pub(crate) const START_BITS: u32 = 48;
pub(crate) const OF_INSTANCE: u64 = u16::from_be_bytes(*b"lk") as u64;
pub(crate) const OF_DESCRIPTOR: u64 = u16::from_be_bytes(*b"of") as u64;

/// A request for a lock.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Flock(FlockOperation),
    Range { is_of_instance: bool, bytes: Range<i64>, action: Advice },
}

/// The locks of an instance.
#[derive(Default)]
pub(crate) struct FileLocks(Mutex<BTreeMap<Owner, Arc<Held>>>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Descriptor(RawFd),
    /// As for a POSIX process, closing any descriptor of the file ends these locks.
    Instance(Inode),
}

/// The open file that has an owner's locks.
struct Held {
    file: Arc<File>,
    inode: Inode,
    /// The kernel joins neighbors, so it has at most as many.
    ranges: Mutex<Vec<Range<i64>>>,
    account: Arc<FileAccount>,
}

/// A request with all that it needs of its instance.
pub(crate) struct LockCall {
    pub(crate) request: Request,
    pub(crate) descriptor: Descriptor,
    /// The path to lock, if the descriptor is a placeholder or in the image.
    pub(crate) own: Option<Call>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) account: Arc<FileAccount>,
}

impl Request {
    /// Returns `None` for ordinary advice.
    pub(crate) fn parse(offset: u64, len: u64, action: Advice) -> Option<Self> {
        let start = (offset & ((1 << START_BITS) - 1)).cast_signed();
        let end = start.checked_add_unsigned(len).filter(|_| len > 0).unwrap_or(i64::MAX);
        Some(match (offset, len) {
            (REQUEST_OFFSET, FLOCK_SHARED) => Self::Flock(FlockOperation::NonBlockingLockShared),
            (REQUEST_OFFSET, FLOCK_EXCLUSIVE) => Self::Flock(FlockOperation::NonBlockingLockExclusive),
            (REQUEST_OFFSET, FLOCK_UNLOCK) => Self::Flock(FlockOperation::NonBlockingUnlock),
            _ => match offset >> START_BITS {
                tag @ (OF_INSTANCE | OF_DESCRIPTOR) => {
                    Self::Range { is_of_instance: tag == OF_INSTANCE, bytes: start..end, action }
                }
                _ => return None,
            },
        })
    }
}

impl FileLocks {
    /// Ends the locks that end when a descriptor is closed.
    pub(super) fn close(&self, file: &File) {
        let mut held = self.0.lock();
        let own = held.remove(&Owner::Descriptor(file.as_raw_fd()));
        if let Some((Owner::Instance(_), _)) = held.last_key_value()
            && let Some(inode) = own.map(|own| own.inode).or_else(|| Some(inode(&file.metadata().ok()?)))
        {
            held.remove(&Owner::Instance(inode));
        }
    }

    fn get(&self, owner: Owner) -> Option<Arc<Held>> {
        self.0.lock().get(&owner).cloned()
    }

    fn insert(&self, owner: Owner, held: Held) -> Arc<Held> {
        self.0.lock().entry(owner).or_insert(Arc::new(held)).clone()
    }
}

impl LockCall {
    /// Answers `EALREADY` for yes and `EBUSY` for no, because older agents answer any advice with success.
    pub(crate) async fn run(self) -> io::Result<()> {
        let Self { request, descriptor, own, locks, account } = self;
        let mode = match &descriptor {
            Descriptor::File(file) => file.open_mode,
            Descriptor::Dir(_) => OpenMode::READ,
        };
        if let Request::Range { action, .. } = &request
            && matches!((action, mode), (Advice::Sequential, OpenMode::WRITE) | (Advice::Random, OpenMode::READ))
        {
            return Err(Errno::BADF.into());
        }
        let owner = Owner::Descriptor(file_of(&descriptor).as_raw_fd());
        let known = locks.files.get(owner);
        let file = match (&known, own) {
            (Some(known), _) => known.file.clone(),
            (None, Some(own)) => own.open_own().await?,
            (None, None) => file_of(&descriptor).clone(),
        };
        let apply = move || {
            let held = match known {
                Some(held) => held,
                None => locks.files.insert(owner, Held::new(file, &account)?),
            };
            match request {
                Request::Flock(operation) => match flock(&held.file, operation) {
                    Err(Errno::WOULDBLOCK) => Ok(false),
                    locked => Ok(locked.map(|()| true)?),
                },
                Request::Range { is_of_instance: false, bytes, action } => held.apply(&bytes, action),
                Request::Range { bytes, action, .. } => held.of_instance(&locks.files)?.apply(&bytes, action),
            }
        };
        Err(if spawn_blocking(apply).await? { Errno::ALREADY } else { Errno::BUSY }.into())
    }
}

impl Held {
    fn new(file: Arc<File>, account: &Arc<FileAccount>) -> io::Result<Self> {
        Ok(Self { inode: inode(&file.metadata()?), file, ranges: Mutex::default(), account: account.clone() })
    }

    /// Returns the one open file that has the instance's locks of this file.
    fn of_instance(&self, locks: &FileLocks) -> io::Result<Arc<Self>> {
        let owner = Owner::Instance(self.inode);
        if let Some(held) = locks.get(owner) {
            return Ok(held);
        }
        if !self.file.metadata()?.is_file() {
            return Err(Errno::INVAL.into());
        }
        let permit = self.account.room().ok_or(Errno::NOLCK)?;
        // Nothing is written through it, but another descriptor of the guest may ask for a write lock later.
        let path = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        let file = Arc::new(File::options().read(true).write(true).open(&path).or_else(|_| File::open(&path))?);
        permit.hold(&file);
        Ok(locks.insert(owner, Self::new(file, &self.account)?))
    }

    /// Returns `false` if another owner has a conflicting lock.
    fn apply(&self, bytes: &Range<i64>, action: Advice) -> io::Result<bool> {
        let len = if bytes.end == i64::MAX { 0 } else { bytes.end - bytes.start };
        let fit = |value: i64| libc::off_t::try_from(value).map_err(|_| Errno::OVERFLOW);
        let range = (fit(bytes.start)?, fit(len)?);
        let kind: c_int = match action {
            Advice::Normal => libc::F_UNLCK,
            Advice::Sequential => libc::F_RDLCK,
            Advice::Random => libc::F_WRLCK,
            Advice::WillNeed => return is_free(&self.file, libc::F_RDLCK, range),
            Advice::DontNeed => return is_free(&self.file, libc::F_WRLCK, range),
            Advice::NoReuse => return Err(Errno::INVAL.into()),
        };
        let mut ranges = self.ranges.lock();
        let outside =
            ranges.iter().flat_map(|held| [held.start..held.end.min(bytes.start), held.start.max(bytes.end)..held.end]);
        let mut after: Vec<Range<i64>> = outside.filter(|part| !part.is_empty()).collect();
        after.extend((kind != libc::F_UNLCK).then(|| bytes.clone()));
        let count = &self.account.locked_ranges;
        if after.len() > ranges.len() && count.load(Ordering::Relaxed) + after.len() - ranges.len() > RANGES_MAX {
            return Err(Errno::NOLCK.into());
        }
        if !try_lock(&self.file, kind, range)? {
            return Ok(false);
        }
        count.fetch_add(after.len(), Ordering::Relaxed);
        count.fetch_sub(std::mem::replace(&mut *ranges, after).len(), Ordering::Relaxed);
        Ok(true)
    }
}

impl Drop for Held {
    /// Closing the file is not enough: a stream may keep it open, and a new child process has a copy of it for a moment.
    fn drop(&mut self) {
        let ranges = self.ranges.get_mut().len();
        self.account.locked_ranges.fetch_sub(ranges, Ordering::Relaxed);
        let _unlocked = flock(&self.file, FlockOperation::NonBlockingUnlock);
        if ranges > 0 {
            let _unlocked = try_lock(&self.file, libc::F_UNLCK, (0, 0));
        }
    }
}
