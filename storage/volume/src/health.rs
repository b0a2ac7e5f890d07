//! Recognizes a disk that fails or hangs.

use std::io;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::io::Errno;

/// Tells whether an error of a system call means that the disk is broken.
pub(crate) fn is_disk_fault(error: &io::Error) -> bool {
    // ext4 and XFS report damaged metadata as `EUCLEAN` or `EBADMSG`.
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::ROFS | Errno::UCLEAN | Errno::BADMSG))
}

pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The start times of the calls that are waiting for the disk, at most one for each thread.
#[derive(Debug, Default)]
pub(crate) struct DiskCalls(Mutex<Vec<Instant>>);

impl DiskCalls {
    /// Counts a call as in progress while the guard lives.
    pub(crate) fn begin(&self) -> DiskCall<'_> {
        let began = Instant::now();
        self.0.lock().push(began);
        DiskCall { calls: self, began }
    }

    pub(crate) fn longest(&self) -> Duration {
        self.0.lock().iter().min().map_or(Duration::ZERO, Instant::elapsed)
    }
}

pub(crate) struct DiskCall<'a> {
    calls: &'a DiskCalls,
    began: Instant,
}

impl Drop for DiskCall<'_> {
    fn drop(&mut self) {
        let mut calls = self.calls.0.lock();
        let index = calls.iter().position(|began| *began == self.began).expect("a call is listed until it ends");
        calls.swap_remove(index);
    }
}
