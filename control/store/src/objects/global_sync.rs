//! Keeps sled from flushing every file system of the machine.
//!
//! sled runs the program `sync` whenever it opens a database. The log's own syncs then queue behind all other programs'
//! unwritten data, and an unreachable network mount blocks the open until the database counts as damaged.

use std::io;
use std::panic::resume_unwind;

/// Runs `work` on a thread on which the system call `sync` does nothing, also in the threads and programs that it starts.
pub(super) fn without<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let filtered = || {
        if let Err(error) = deny() {
            tracing::debug!(%error, "without a seccomp filter, opening the object database syncs all file systems");
        }
        work()
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("dhow-objects-open".into()).spawn_scoped(scope, filtered)?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
fn deny() -> Result<(), Box<dyn std::error::Error>> {
    use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

    // The C library's `sync` has no result, so the program still succeeds.
    let refusal = SeccompAction::Errno(libc::EPERM.cast_unsigned());
    let rules = [(libc::SYS_sync, Vec::new())].into();
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, refusal, std::env::consts::ARCH.try_into()?)?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}

#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
fn deny() -> Result<(), Box<dyn std::error::Error>> {
    Err("there is a filter only for Linux on x86-64 and ARM64".into())
}

#[cfg(test)]
#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod tests {
    use super::*;

    fn filters() -> String {
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
        status.lines().filter(|line| line.starts_with("Seccomp") || line.starts_with("NoNewPrivs")).collect()
    }

    #[test]
    fn sync_is_denied_to_the_work_and_not_to_its_caller() {
        let before = filters();
        // SAFETY: the call has no arguments.
        assert_eq!(without(|| Ok(unsafe { libc::syscall(libc::SYS_sync) })).unwrap(), -1);
        assert_eq!(filters(), before);
    }
}
