//! The memory and the eight locks that SQLite's connections share in WAL mode.

use std::ffi::c_void;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Active;

/// Each region of 32 KiB indexes 4,096 pages of the log. Beyond the limit, a transaction fails.
const REGIONS_MAX: usize = 512;
pub(super) const FRAMES_MAX: u64 = REGIONS_MAX as u64 * 4096;
const LOCKS: usize = 8;
/// The lock of the only writer.
const WRITE: usize = 0;
/// A connection holds one of these during a transaction.
const READ_MARKS: Range<usize> = 3..LOCKS;

#[derive(Default)]
pub(super) struct Index {
    /// SQLite writes to them through pointers. None is freed before the log.
    regions: Mutex<Vec<Box<[AtomicU64]>>>,
    locks: Mutex<[Lock; LOCKS]>,
}

impl Index {
    /// Reads a field of the header that SQLite's "WAL-mode File Format" describes.
    fn field(&self, offset: usize) -> u64 {
        let [a, b, c, d, ..] =
            self.regions.lock().first().map_or(0, |header| header[offset / 8].load(Ordering::Acquire)).to_ne_bytes();
        u32::from_ne_bytes([a, b, c, d]).into()
    }

    /// Returns the frame after the last commit: `mxFrame`.
    pub(super) fn end(&self) -> u64 {
        self.field(16)
    }

    /// Returns the number of frames that are in the database: `nBackfill`.
    pub(super) fn copied(&self) -> u64 {
        self.field(96)
    }

    /// Returns a number that changes whenever the log restarts: its first salt.
    pub(super) fn generation(&self) -> u64 {
        self.field(32)
    }

    /// Returns the frame before which the latest checkpoint ends: `nBackfillAttempted`.
    pub(super) fn checkpoint_end(&self) -> u64 {
        self.field(128)
    }
}

#[derive(Clone, Copy, Default)]
struct Lock {
    holders: u32,
    is_exclusive: bool,
}

/// The locks of one connection. A write in progress holds this value, so that they outlast a connection that is killed.
pub(in super::super) struct Locks {
    pub(in super::super) log: Arc<Active>,
    held: Mutex<[bool; LOCKS]>,
}

impl Locks {
    pub(in super::super) fn new(log: Arc<Active>) -> Self {
        Self { log, held: Mutex::default() }
    }

    /// Returns the address of a region, or null if it does not exist and is not to be created.
    pub(in super::super) fn map(&self, region: usize, bytes: usize, creates: bool) -> io::Result<*mut c_void> {
        let mut regions = self.log.index.regions.lock();
        if creates && region >= REGIONS_MAX {
            return Err(io::Error::other(format!("the write-ahead log exceeds {FRAMES_MAX} pages")));
        }
        while creates && regions.len() <= region {
            // It may outlive this container.
            // SAFETY: an allocation suspends nothing.
            unsafe {
                dhow_heap::with_owner(None, || {
                    regions.push((0..bytes.div_ceil(8)).map(|_| AtomicU64::new(0)).collect())
                })
            };
        }
        Ok(regions.get(region).map_or(std::ptr::null_mut(), |region| region.as_ptr().cast_mut().cast()))
    }

    /// Returns `false` if another connection is in the way.
    pub(in super::super) fn take(&self, range: Range<usize>, is_exclusive: bool) -> io::Result<bool> {
        // A connection with all its pages in memory reads no file.
        self.log.check()?;
        let (mut held, mut locks) = (self.held.lock(), self.log.index.locks.lock());
        let is_free = |at: usize| locks[at].holders == u32::from(held[at]) || !(is_exclusive || locks[at].is_exclusive);
        if !range.clone().all(is_free) {
            return Ok(false);
        }
        for at in range {
            locks[at].holders += u32::from(!std::mem::replace(&mut held[at], true));
            locks[at].is_exclusive = is_exclusive;
        }
        Ok(true)
    }

    pub(in super::super) fn release(&self, range: Range<usize>) {
        let (mut held, mut locks) = (self.held.lock(), self.log.index.locks.lock());
        for at in range {
            locks[at].holders -= u32::from(std::mem::take(&mut held[at]));
        }
        locks.iter_mut().filter(|lock| lock.holders == 0).for_each(|lock| lock.is_exclusive = false);
    }

    /// Keeps writers and checkpoints out. Returns `false` if any connection is in a transaction.
    pub(super) fn pause(&self) -> io::Result<bool> {
        self.take(0..LOCKS, true).inspect(|_| self.release(READ_MARKS))
    }

    /// Tells whether `range` is the lock of a transaction that writes, rather than that of a recovery or a checkpoint.
    pub(in super::super) fn is_for_writing(&self, range: &Range<usize>) -> bool {
        range.contains(&WRITE) && self.held.lock()[READ_MARKS].contains(&true)
    }
}

impl Drop for Locks {
    fn drop(&mut self) {
        self.release(0..LOCKS);
    }
}
