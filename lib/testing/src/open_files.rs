//! Fits tests into the limit of open files, which is usually 1,024. One store alone has about 80 open.

use crate::{Capability, Missing};

/// Declares the most files that a test of this program has open. `cargo test` runs them all in one process, so the
/// program raises its limit before it starts, and runs fewer tests at a time if that is not enough.
#[macro_export]
macro_rules! open_files_per_test {
    ($count:literal) => {
        #[used]
        #[unsafe(link_section = ".init_array")]
        static FIT_OPEN_FILES: extern "C" fn() = {
            extern "C" fn fit() {
                // SAFETY: this runs before `main`, when there is only one thread.
                unsafe { $crate::fit_open_files($count) }
            }
            fit
        };
    };
}

/// Implements [`open_files_per_test`].
///
/// # Safety
///
/// No other thread may use the environment.
#[doc(hidden)]
pub unsafe fn fit_open_files(per_test: usize) {
    const THREADS: &str = "RUST_TEST_THREADS";
    // nextest gives each test a process.
    if std::env::var_os("NEXTEST").is_some() {
        return;
    }
    let cores = || std::thread::available_parallelism().map_or(1, usize::from);
    let wanted = std::env::var(THREADS).ok().and_then(|count| count.parse().ok()).unwrap_or_else(cores);
    // SAFETY: the caller guarantees it.
    unsafe { std::env::set_var(THREADS, (raise_limit() / per_test).min(wanted).max(1).to_string()) };
}

/// Raises this process's limit, for a test that needs `count` open files by itself.
pub fn require_open_files(count: usize) -> Result<(), Missing> {
    if raise_limit() >= count { Ok(()) } else { Err(Missing::Capability(Capability::OpenFiles)) }
}

/// Raises the soft limit to the hard one, as `dhow` does, and returns the limit in force.
fn raise_limit() -> usize {
    let limit = rlimit::increase_nofile_limit(u64::MAX).expect("a process may raise its soft limit");
    limit.try_into().unwrap_or(usize::MAX)
}
