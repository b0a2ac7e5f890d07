//! Sends a guest's consecutive small writes to a host socket with one system call.
//!
//! WASI 0.2 has no vectored write, so the head and the body of a response arrive separately. They are held back until
//! the guest reads, writes to another host socket, waits, or is interrupted.

use super::host_stream::Socket;
use std::cell::Cell;
use std::sync::Arc;

/// The most that is held back.
pub(super) const HELD_BYTES_MAX: usize = 4096;

thread_local! {
    static IS_ACTIVE: Cell<bool> = const { Cell::new(false) };
    /// The socket that holds bytes back. It has them itself, which keeps their order if another thread writes to it.
    static HOLDER: Cell<Option<Arc<Socket>>> = const { Cell::new(None) };
}

/// Runs one time slice of a guest. Its writes have been passed on when this returns.
pub fn coalesce_writes<T>(slice: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_ACTIVE.set(self.0);
            release();
        }
    }
    let _restore = Restore(IS_ACTIVE.replace(true));
    slice()
}

/// Returns whether the socket may hold bytes back, and sends those of any other.
// A guest's stack moves between threads, so its callers must not keep the address of a thread-local variable.
#[inline(never)]
pub(super) fn hold(socket: &Arc<Socket>) -> bool {
    let is_active = IS_ACTIVE.get();
    if is_active {
        HOLDER.replace(Some(socket.clone())).filter(|it| !Arc::ptr_eq(it, socket)).inspect(Socket::release);
    }
    is_active
}

/// Sends the bytes that this thread has held back.
#[inline(never)]
pub(super) fn release() {
    HOLDER.take().inspect(Socket::release);
}
