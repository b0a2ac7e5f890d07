//! Measures and resets a host socket that other code owns.
//!
//! Sockets move between tasks, queues and TLS streams, so this keeps only a descriptor's number. The kernel's cookie, which
//! is never reused, shows whether that number still refers to the same socket.

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

/// A socket that may have been closed.
#[derive(Clone, Copy)]
pub(super) struct WeakSocket {
    pub(super) fd: RawFd,
    cookie: [u32; 2],
}

impl WeakSocket {
    /// Returns `None` if the descriptor is not a socket, or before Linux 4.12.
    pub(super) fn new(fd: RawFd) -> Option<Self> {
        Some(Self { fd, cookie: option(fd, libc::SO_COOKIE)? })
    }

    /// Returns the kernel's memory for both directions, or `None` once the socket is closed.
    pub(super) fn bytes(self) -> Option<u64> {
        kernel_bytes(self.fd).filter(|_| self.is_at(self.fd))
    }

    /// Discards its buffers. Its owner and its peer both see a reset.
    pub(super) fn reset(self) {
        if !self.is_at(self.fd) {
            return;
        }
        // SAFETY: the call accesses no memory, and fails if the descriptor is closed.
        let copy = unsafe { libc::fcntl(self.fd, libc::F_DUPFD_CLOEXEC, 0) };
        // SAFETY: the descriptor is new, so nothing else owns it.
        let copy = (copy >= 0).then(|| unsafe { OwnedFd::from_raw_fd(copy) });
        // Unlike the original, the copy cannot be replaced after this check.
        if let Some(copy) = copy.filter(|copy| self.is_at(copy.as_raw_fd()))
            && let Err(error) = rustix::net::connect_unspec(&copy)
        {
            tracing::debug!(%error, "resetting a socket failed");
        }
    }

    fn is_at(self, fd: RawFd) -> bool {
        option(fd, libc::SO_COOKIE) == Some(self.cookie)
    }
}

pub(super) fn kernel_bytes(fd: RawFd) -> Option<u64> {
    let [received, _, _, _, _, queued] = option::<6>(fd, libc::SO_MEMINFO)?;
    Some(u64::from(received) + u64::from(queued))
}

fn option<const WORDS: usize>(fd: RawFd, name: libc::c_int) -> Option<[u32; WORDS]> {
    let mut value = [0_u32; WORDS];
    let mut len = size_of::<[u32; WORDS]>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `len` bytes, which `value` has.
    let result = unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, name, value.as_mut_ptr().cast(), &raw mut len) };
    (result == 0).then_some(value)
}
