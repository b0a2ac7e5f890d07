//! Processor time that other threads have spent for a guest, which the engine cannot see on its own clock.

use std::cell::Cell;

thread_local! {
    static DELEGATED_NS: Cell<u64> = const { Cell::new(0) };
}

/// Charges the guest that this thread is polling.
// A guest moves between threads, so the thread-local's address must not be reused by the caller.
#[inline(never)]
pub fn add_delegated_cpu_ns(spent_ns: u64) {
    DELEGATED_NS.set(DELEGATED_NS.get().saturating_add(spent_ns));
}

/// The time that host functions have reported on this thread since the last call. The engine calls it after each poll.
pub fn take_delegated_cpu_ns() -> u64 {
    DELEGATED_NS.take()
}
