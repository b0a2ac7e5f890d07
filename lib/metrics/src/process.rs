//! The version and the metrics that every process of Dhow has.

use crate::{Page, plain};
use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Returns the version that nodes and control nodes report: the Kubernetes API's, with Dhow's own as build metadata.
pub fn git_version() -> &'static str {
    // Tests and benchmarks of updates rewrite this string in a copy of the binary, so it must be read at run time.
    std::hint::black_box(concat!("v1.37.0+dhow.", env!("CARGO_PKG_VERSION")))
}

/// Returns Dhow's version, such as `0.4.0`.
pub fn version() -> &'static str {
    git_version().split_once("+dhow.").expect("the version has build metadata").1
}

/// Records the commit of this program; only the first call counts. The binary passes it at run time, so that a new
/// commit recompiles no library.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the abbreviated commit that this program was built from, if it is known.
pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied()
}

/// Returns Dhow's version, with the commit as build metadata if it is known: `0.4.0+1a2b3c4d5e6f`.
pub fn build() -> String {
    let version = version();
    commit().map_or_else(|| version.to_owned(), |commit| format!("{version}+{commit}"))
}

/// The resident memory of this process.
pub fn resident_bytes() -> u64 {
    resident_in(&std::fs::read_to_string("/proc/self/status").unwrap_or_default())
}

/// The resident memory in the text of `/proc/PID/status`.
pub fn resident_in(status: &str) -> u64 {
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse().ok());
    kib.map_or(0, |kib: u64| kib.saturating_mul(1024))
}

/// Adds `process_*` and `kubernetes_build_info`.
pub fn add_to(page: &mut Page) {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    let cpu_s = time.tv_sec as f64 + time.tv_nsec as f64 / 1e9;
    page.counter("process_cpu_seconds", "Total user and system CPU time spent in seconds", plain(Some(cpu_s)));
    page.gauge("process_resident_memory_bytes", "Resident memory size in bytes", plain(Some(resident_bytes() as f64)));
    let open_files = std::fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as f64);
    page.gauge("process_open_fds", "Number of open file descriptors", plain(open_files));
    let version = [("git_version", git_version()), ("major", "1"), ("minor", "37")];
    let labels = version.map(|(name, value)| (name, value.to_owned())).into();
    page.gauge("kubernetes_build_info", "The version of this program; the value is always 1", vec![(labels, 1.0)]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_includes_a_known_commit() {
        assert_eq!(build(), env!("CARGO_PKG_VERSION"));
        set_commit("1a2b");
        assert_eq!(build(), concat!(env!("CARGO_PKG_VERSION"), "+1a2b"));
    }

    #[test]
    fn this_process_uses_something() {
        let mut page = Page::default();
        add_to(&mut page);
        assert!(page.families.iter().all(|family| family.values[0].1 > 0.0), "{page:?}");
    }
}
