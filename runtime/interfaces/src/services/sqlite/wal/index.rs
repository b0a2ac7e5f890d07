//! The memory and the eight locks that SQLite's connections share in WAL mode.

use std::ffi::c_void;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use super::{Active, frames};

/// Each region of 32 KiB indexes 4,096 pages of the log. Beyond the limit, a transaction fails.
const REGIONS_MAX: usize = 512;
pub(super) const FRAMES_MAX: u64 = REGIONS_MAX as u64 * 4096;
const LOCKS: usize = 8;
/// The lock of the only writer.
const WRITE: usize = 0;
const CHECKPOINT: usize = 1;
/// A connection holds one of these during a transaction. With the first, it ignores the log.
const READ_MARKS: Range<usize> = 3..LOCKS;

// The positions of the 32-bit fields that SQLite's "WAL-mode File Format" describes.
const VERSION: usize = 0;
const CHANGE: usize = 2;
const MX_FRAME: usize = 4;
const PAGES: usize = 5;
const SALT: usize = 8;
const CHECKSUM: usize = 10;
/// The header has a second copy here.
const HEADER_FIELDS: usize = 12;
const BACKFILL: usize = 24;
const FIRST_MARK: usize = 25;
const BACKFILL_ATTEMPTED: usize = 32;

#[derive(Default)]
pub(super) struct Index {
    /// SQLite writes to them through pointers. None is freed before the log.
    regions: Mutex<Vec<Box<[AtomicU32]>>>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    locks: [Lock; LOCKS],
    /// No lock is granted, because the log is being released or has been.
    is_suspended: bool,
    /// Counts the locks that were granted.
    uses: u64,
}

#[derive(Clone, Copy, PartialEq)]
pub(in super::super) enum Taken {
    Yes,
    /// Another connection is in the way.
    Busy,
    /// The log has to be resumed first.
    Released,
}

impl Index {
    fn field(&self, at: usize) -> u64 {
        self.regions.lock().first().map_or(0, |header| header[at].load(Ordering::Acquire)).into()
    }

    /// Returns the frame after the last commit.
    pub(super) fn end(&self) -> u64 {
        self.field(MX_FRAME)
    }

    /// Returns the length of the database after the last commit, in pages.
    pub(super) fn database_pages(&self) -> u64 {
        self.field(PAGES)
    }

    /// Returns the number of frames that are in the database.
    pub(super) fn copied(&self) -> u64 {
        self.field(BACKFILL)
    }

    /// Ends a checkpoint; see [`Locks::begin_checkpoint`].
    pub(super) fn set_copied(&self, frames: u64) {
        self.regions.lock().first().inspect(|header| header[BACKFILL].store(frames as u32, Ordering::Release));
    }

    /// Returns the committed frames that are not in the database.
    pub(super) fn pending(&self) -> Range<u64> {
        self.copied()..self.end()
    }

    /// Returns a number that changes whenever the log restarts.
    pub(super) fn generation(&self) -> u64 {
        self.field(SALT)
    }

    /// Returns a number that changes with each commit.
    pub(super) fn commits(&self) -> u64 {
        self.field(CHANGE)
    }

    /// Returns a number that changes with each transaction.
    pub(super) fn uses(&self) -> u64 {
        self.table.lock().uses
    }

    /// Returns the frame before which SQLite's latest checkpoint ends.
    pub(super) fn checkpoint_end(&self) -> u64 {
        self.field(BACKFILL_ATTEMPTED)
    }

    /// Stops granting locks. Returns `false` if any is held, or if that has been done already.
    pub(super) fn suspend(&self) -> bool {
        let mut table = self.table.lock();
        table.locks.iter().all(|lock| lock.holders == 0) && !std::mem::replace(&mut table.is_suspended, true)
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.table.lock().is_suspended
    }

    pub(super) fn resume(&self) {
        self.table.lock().is_suspended = false;
    }

    /// Empties a suspended index. The new header makes all connections drop their caches and measure the database's file.
    pub(super) fn clear(&self) {
        let regions = self.regions.lock();
        let Some(fields) = regions.first().filter(|fields| fields[VERSION].load(Ordering::Acquire) != 0) else {
            return;
        };
        let mut header: [u32; HEADER_FIELDS] = std::array::from_fn(|at| fields[at].load(Ordering::Acquire));
        header[CHANGE] = header[CHANGE].wrapping_add(1);
        header[SALT] = header[SALT].wrapping_add(1);
        header[MX_FRAME] = 0;
        header[PAGES] = 0;
        let bytes = header.map(u32::to_ne_bytes);
        let checksum = frames::checksum(cfg!(target_endian = "big"), [0; 2], bytes[..CHECKSUM].as_flattened());
        header[CHECKSUM..].copy_from_slice(&checksum);
        // A connection reads the copies without a lock, in the opposite order.
        for start in [HEADER_FIELDS, 0] {
            fields[start..].iter().zip(header).for_each(|(field, value)| field.store(value, Ordering::SeqCst));
        }
        fields[BACKFILL..=BACKFILL_ATTEMPTED].iter().for_each(|field| field.store(0, Ordering::SeqCst));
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
                    regions.push((0..bytes.div_ceil(4)).map(|_| AtomicU32::new(0)).collect())
                })
            };
        }
        Ok(regions.get(region).map_or(std::ptr::null_mut(), |region| region.as_ptr().cast_mut().cast()))
    }

    pub(in super::super) fn take(&self, range: Range<usize>, is_exclusive: bool) -> io::Result<Taken> {
        // A connection with all its pages in memory reads no file.
        self.log.check()?;
        let mut held = self.held.lock();
        let mut table = self.log.index.table.lock();
        if table.is_suspended {
            return Ok(Taken::Released);
        }
        let locks = &mut table.locks;
        let is_free = |at: usize| locks[at].holders == u32::from(held[at]) || !(is_exclusive || locks[at].is_exclusive);
        if !range.clone().all(is_free) {
            return Ok(Taken::Busy);
        }
        for at in range {
            locks[at].holders += u32::from(!std::mem::replace(&mut held[at], true));
            locks[at].is_exclusive = is_exclusive;
        }
        table.uses += 1;
        Ok(Taken::Yes)
    }

    pub(in super::super) fn release(&self, range: Range<usize>) {
        let mut held = self.held.lock();
        let locks = &mut self.log.index.table.lock().locks;
        for at in range {
            locks[at].holders -= u32::from(std::mem::take(&mut held[at]));
        }
        locks.iter_mut().filter(|lock| lock.holders == 0).for_each(|lock| lock.is_exclusive = false);
    }

    /// Returns the frames that can be copied to the database without changing what any transaction sees. Until this value
    /// is dropped, the log neither restarts nor has another checkpoint.
    pub(super) fn begin_checkpoint(&self) -> io::Result<Range<u64>> {
        for at in [CHECKPOINT, READ_MARKS.start] {
            if self.take(at..at + 1, true)? != Taken::Yes {
                return Ok(0..0);
            }
        }
        let index = &self.log.index;
        let pending = index.pending();
        // A transaction that takes its lock after this sees all pending frames.
        let locks = index.table.lock().locks;
        let held = locks[READ_MARKS].iter().enumerate().skip(1).filter(|(_, lock)| lock.holders > 0);
        let end = held.map(|(mark, _)| index.field(FIRST_MARK + mark)).fold(pending.end, u64::min);
        Ok(pending.start..end.max(pending.start))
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
