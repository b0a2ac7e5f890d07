//! Skipping a test whose prerequisites are missing.
//!
//! The test harness has no outcome for "skipped", and it hides what a passing test prints. The notices are therefore
//! written straight to the standard error of the process.

use std::fmt::{self, Display};
use std::fs::File;
use std::io::Write;
use std::panic::Location;

/// Set to `1` to turn a missing tool into a failure, as CI does.
const REQUIRE_TOOLS: &str = "DHOW_REQUIRE_TOOLS";

/// Names a file that gets a line for each notice: `tool` or `machine`, the test and the reason, separated by tabs.
pub const SKIP_LOG: &str = "DHOW_SKIP_LOG";

/// A feature of the machine that no installation can provide. These are the only reasons to skip a test in CI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    Root,
    /// Permission to create mount or network namespaces.
    Namespaces,
    Ipv6,
    /// A kernel with nftables.
    Nftables,
    /// Loop devices, with ext4 and XFS.
    DiskImages,
    /// FUSE below a loop device, and `close_range` of Linux 5.9.
    Fuse,
    /// A writable hierarchy of version 2.
    Cgroups,
    /// A writable file system in memory, such as `/dev/shm`.
    Tmpfs,
    /// The `PAGEMAP_SCAN` request of Linux 6.7.
    PagemapScan,
    /// A hard limit of open files that is high enough for the test.
    OpenFiles,
}

/// The reason why a test or a run is impossible on this machine.
#[derive(Debug)]
pub enum Missing {
    Tool(String),
    /// A tool is installed, but this build or version cannot do what the test needs.
    Feature {
        tool: &'static str,
        feature: &'static str,
    },
    Capability(Capability),
}

impl Missing {
    /// Calls [`skip`] or [`skip_unsupported`].
    #[track_caller]
    pub fn skip(self) {
        match self {
            Missing::Tool(_) | Missing::Feature { .. } => skip(self),
            Missing::Capability(capability) => skip_unsupported(capability),
        }
    }
}

impl Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Missing::Tool(name) => return write!(f, "`{name}` is not installed"),
            Missing::Feature { tool, feature } => {
                return write!(f, "the installed `{tool}` lacks {feature}: run `.ci/install`");
            }
            Missing::Capability(Capability::Root) => "it must run as root",
            Missing::Capability(Capability::Namespaces) => "this machine does not allow creating namespaces",
            Missing::Capability(Capability::Ipv6) => "this machine has no IPv6",
            Missing::Capability(Capability::Nftables) => "this kernel does not support nftables or bridges",
            Missing::Capability(Capability::DiskImages) => "this machine cannot mount images of ext4 and XFS",
            Missing::Capability(Capability::Fuse) => "this machine cannot serve a disk's image through FUSE",
            Missing::Capability(Capability::Cgroups) => "this machine does not allow creating version 2 cgroups",
            Missing::Capability(Capability::Tmpfs) => "this machine has no writable tmpfs",
            Missing::Capability(Capability::PagemapScan) => "this kernel does not support PAGEMAP_SCAN",
            Missing::Capability(Capability::OpenFiles) => "the hard limit of open files (`ulimit -Hn`) is too low",
        })
    }
}

impl std::error::Error for Missing {}

/// Checks that each of these programs is on `PATH`, or is the absolute path of a file.
pub fn require_programs(programs: &[&str]) -> Result<(), Missing> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let missing = programs.iter().find(|name| !std::env::split_paths(&path).any(|dir| dir.join(name).is_file()));
    missing.map_or(Ok(()), |name| Err(Missing::Tool((*name).to_owned())))
}

/// Reports that the calling test is skipped because a tool is missing. The caller then returns.
///
/// # Panics
///
/// If `DHOW_REQUIRE_TOOLS` is `1`, or is not set under nextest, which would hide the notice. `cargo xtask test` sets it
/// and prints the notices itself.
#[track_caller]
pub fn skip(reason: impl Display) {
    let is_hidden = std::env::var_os("NEXTEST").is_some();
    let is_required = std::env::var_os(REQUIRE_TOOLS).map_or(is_hidden, |value| value == "1");
    assert!(!is_required, "{reason}; {REQUIRE_TOOLS}=0 allows skipping this test");
    report("tool", &reason);
}

/// Reports that the calling test is skipped because the machine lacks a capability. The caller then returns.
#[track_caller]
pub fn skip_unsupported(capability: Capability) {
    report("machine", &Missing::Capability(capability));
}

#[track_caller]
fn report(cause: &str, reason: &dyn Display) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let reason = reason.to_string().trim().replace('\n', " ");
    // One write for each, so that the notices of parallel tests do not interleave.
    let notice = format!("SKIPPED {test} ({}): {reason}\n", Location::caller());
    std::io::stderr().write_all(notice.as_bytes()).expect("standard error is writable");
    if let Some(path) = std::env::var_os(SKIP_LOG) {
        let log = File::options().create(true).append(true).open(path);
        log.and_then(|mut log| log.write_all(format!("{cause}\t{test}\t{reason}\n").as_bytes()))
            .expect("the log is writable");
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::CommandExt;

    /// Tells the test, when it runs itself as a child process, what is missing.
    const MISSING: &str = "DHOW_TESTING_MISSING";

    #[test]
    fn a_skip_is_visible_and_a_missing_tool_fails_where_tools_are_required() {
        match std::env::var(MISSING).as_deref() {
            Ok("tool") => return skip("`oar` is not installed"),
            Ok(_) => return skip_unsupported(Capability::Ipv6),
            Err(_) => {}
        }
        let name = std::thread::current().name().unwrap().to_owned();
        for (missing, required, notice) in [
            ("tool", "0", Some("`oar` is not installed")),
            ("tool", "1", None),
            ("tool", "unset", None),
            ("machine", "0", Some("this machine has no IPv6")),
            ("machine", "1", Some("this machine has no IPv6")),
        ] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.args(["--exact", &name]).env(MISSING, missing).env(REQUIRE_TOOLS, required).env("NEXTEST", "1");
            child.env(SKIP_LOG, "/dev/stdout");
            if required == "unset" {
                child.env_remove(REQUIRE_TOOLS);
            }
            let output = child.output_in_time().unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.success(), notice.is_some(), "{missing}, {required}: {output:?}");
            if let Some(notice) = notice {
                assert!(stderr.starts_with(&format!("SKIPPED {name} (")) && stderr.contains(notice), "{stderr}");
                assert!(String::from_utf8_lossy(&output.stdout).contains(&format!("{missing}\t{name}\t{notice}\n")));
            }
        }
    }
}
