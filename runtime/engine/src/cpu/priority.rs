//! Sets kernel scheduling priorities: high for threads that serve requests, low for CPU-bound threads.
//!
//! All settings are best effort: if the kernel does not support or rejects them, only the latency of neighbors is
//! affected.

use std::cell::Cell;
use std::thread;

use rustix::process::{getpriority_process, setpriority_process};

/// How much nicer than the rest of the process the slow lane's threads are: at 5, and as they [give way](yield_to_workers), Linux
/// gives them a fifth of what it gives workers that compete for the same processors. Less, and a neighbour waits for a slice
/// to end; more, and a node whose workers are busy would let computing containers starve.
const NICER: i32 = 5;
/// How long a worker wants to run at a time: the least that Linux takes. Since 6.12, who asks for short turns gets them
/// sooner, at the same share.
#[cfg(target_os = "linux")]
const TURN_NS: u64 = 100_000;

thread_local! {
    /// Whether this thread is one of those that may wait.
    static NICE: Cell<bool> = const { Cell::new(false) };
}

/// Lowers the priority of the calling thread, and of no other: on Linux each thread has its own.
pub(crate) fn lower_priority() {
    NICE.set(true);
    // No process means the calling thread.
    let lowered = getpriority_process(None).and_then(|now| setpriority_process(None, now.saturating_add(NICER)));
    if lowered.is_err() {
        tracing::debug!("lowering the priority of a slow lane thread failed");
    }
}

/// Lets another thread have the processor if one waits for it and the calling one is nice.
///
/// The kernel does so by itself when the other one wakes up, mostly: after a few dozen times it finds that this one has
/// been put off enough, and then looks again only at its own next tick, 4 ms later on most machines.
pub(crate) fn yield_to_workers() {
    if NICE.get() {
        thread::yield_now();
    }
}

/// Requests short time slices for the calling thread.
#[cfg(target_os = "linux")]
pub(crate) fn request_short_slices() {
    /// `struct sched_attr` of the kernel, in its first version.
    #[repr(C)]
    #[derive(Default)]
    struct Attributes {
        size: u32,
        policy: u32,
        flags: u64,
        nice: i32,
        priority: u32,
        runtime: u64,
        deadline: u64,
        period: u64,
    }
    let nice = getpriority_process(None).unwrap_or_default();
    let size = size_of::<Attributes>() as u32;
    // Policy 0 is the ordinary one.
    let wanted = Attributes { size, nice, runtime: TURN_NS, ..Attributes::default() };
    // SAFETY: `wanted` is as large as it says and outlives the call, which only reads it; 0 is the calling thread.
    let failed = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) } != 0;
    if failed {
        tracing::debug!("the kernel rejected a thread's request for short time slices");
    }
}

/// Other systems do not support this request.
#[cfg(not(target_os = "linux"))]
pub(crate) fn request_short_slices() {}
