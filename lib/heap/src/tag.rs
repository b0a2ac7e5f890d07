//! The counter that an owner's blocks point to, and the thread's current one.
//!
//! Functions that use the thread-locals are never inlined: a guest's stack moves between threads, so a caller must not
//! keep their addresses.

use std::cell::Cell;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use crate::ledger::{Kind, Ledger};

/// The weight of a handle in [`Counter::weight`]. An owner's bytes stay below half of it, 128 GiB.
const HANDLE: i64 = 1 << 38;
/// Bytes that a thread counts locally before it updates the shared counters.
const PENDING_BYTES_MAX: i64 = 16 << 10;

thread_local! {
    static CURRENT: Cell<Option<Tag>> = const { Cell::new(None) };
static PENDING: Cell<i64> = const { Cell::new(0) };
}

pub(crate) struct Counter {
    /// Bytes plus [`HANDLE`] for each handle. The counter is freed when this reaches zero. Bytes are pending only while
    /// a handle exists, so they cannot make it zero early.
    weight: AtomicI64,
    pub(crate) ledger: Arc<Ledger>,
    kind: Kind,
}

impl Counter {
    pub(crate) fn bytes(&self) -> u64 {
        // The bytes are negative while another thread has freed blocks that are still pending.
        let bytes = ((self.weight.load(Ordering::Relaxed) + HANDLE / 2) & (HANDLE - 1)) - HANDLE / 2;
        bytes.max(0).unsigned_abs()
    }

    pub(crate) fn add_handle(&self) {
        assert!(self.weight.load(Ordering::Relaxed) < i64::MAX / 2, "an owner has fewer than 16 million handles");
        self.weight.fetch_add(HANDLE, Ordering::Relaxed);
    }
}

/// A pointer to a counter. It is *live* while the caller has a handle or a counted block, or while it is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(transparent)]
pub(crate) struct Tag(NonNull<Counter>);

#[derive(Clone, Copy)]
pub(crate) struct Scope {
    pub(crate) tag: Option<Tag>,
    pub(crate) pending: i64,
}

impl Tag {
    /// Creates a counter with one handle.
    pub(crate) fn new(ledger: Arc<Ledger>, kind: Kind) -> Self {
        Self(NonNull::from(Box::leak(Box::new(Counter { weight: AtomicI64::new(HANDLE), ledger, kind }))))
    }

    #[inline(never)]
    pub(crate) fn current() -> Option<Self> {
        Self::current_inline()
    }

    /// For callers that are not inlined themselves.
    #[inline(always)]
    pub(crate) fn current_inline() -> Option<Self> {
        CURRENT.get()
    }

    /// # Safety
    /// The tag must be live while the reference is used.
    #[inline]
    pub(crate) unsafe fn counter(&self) -> &Counter {
        // SAFETY: a live tag's weight is not zero.
        unsafe { self.0.as_ref() }
    }

    /// Counts allocated or, if negative, freed bytes. The caller must not be inlined.
    ///
    /// # Safety
    /// The tag must be live, and freed bytes must have been counted.
    #[inline(always)]
    pub(crate) unsafe fn count(self, bytes: i64) {
        if !self.count_locally(bytes) {
            let pending = if CURRENT.get() == Some(self) { PENDING.take() } else { 0 };
            // SAFETY: the caller's promise.
            unsafe { self.publish(bytes + pending) }
        }
    }

    /// The fast path of [`Self::count`]. Returns `false`, and counts nothing, if shared counters must be updated.
    #[inline(always)]
    pub(crate) fn count_locally(self, bytes: i64) -> bool {
        let pending = PENDING.get() + bytes;
        let is_local = CURRENT.get() == Some(self) && -PENDING_BYTES_MAX < pending && pending < PENDING_BYTES_MAX;
        if is_local {
            PENDING.set(pending);
        }
        is_local
    }

    /// # Safety
    /// As for [`Self::count`].
    pub(crate) unsafe fn publish(self, bytes: i64) {
        // SAFETY: the counter is not used after its weight has changed.
        unsafe {
            self.counter().ledger.add(self.counter().kind, bytes);
            self.add_weight(bytes);
        }
    }

    /// # Safety
    /// The caller must have a handle, and gives it up.
    pub(crate) unsafe fn drop_handle(self) {
        // SAFETY: the caller's promise.
        unsafe { self.add_weight(-HANDLE) }
    }

    unsafe fn add_weight(self, change: i64) {
        // SAFETY: the tag is live. At zero, no block or handle points to the counter, which came from a `Box`.
        unsafe {
            if self.counter().weight.fetch_add(change, Ordering::AcqRel) + change == 0 {
                drop(Box::from_raw(self.0.as_ptr()));
            }
        }
    }
}

/// Replaces the thread's scope.
///
/// # Safety
/// The new tag must have a handle until it is replaced and its pending bytes are published.
#[inline(never)]
pub(crate) unsafe fn replace(scope: Scope) -> Scope {
    Scope { tag: CURRENT.replace(scope.tag), pending: PENDING.replace(scope.pending) }
}
