//! Measures the memory of the compiler processes that this process has started.

use std::process::Child;
use std::sync::atomic::{AtomicU64, Ordering};

static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);

/// Returns the memory that compilers hold. They end when it runs short, so no container needs to give way to them.
pub fn compilers_memory_bytes() -> u64 {
    TOTAL_BYTES.load(Ordering::Relaxed)
}

/// The memory of one compiler, which counts toward the total until this is dropped.
#[derive(Default)]
pub(super) struct Resident {
    bytes: u64,
    pub(super) peak_bytes: u64,
}

impl Resident {
    /// Reads the child's resident memory that no file backs; zero without `/proc`.
    pub(super) fn measure(&mut self, child: &Child) {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let kib =
            status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse().ok());
        self.set(kib.map_or(0, |kib: u64| kib << 10));
    }

    fn set(&mut self, bytes: u64) {
        TOTAL_BYTES.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
        self.peak_bytes = self.peak_bytes.max(bytes);
    }
}

impl Drop for Resident {
    fn drop(&mut self) {
        self.set(0);
    }
}
