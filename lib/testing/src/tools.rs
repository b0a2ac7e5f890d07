//! Finds the tools that `.ci/install` installs.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{CommandExt as _, Missing};

/// Returns the directory of the tools.
pub fn tools() -> PathBuf {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the kit is in `lib/testing`");
    std::env::var_os("GUEST_TOOLS").map_or_else(|| workspace.join("target/guest-tools"), Into::into)
}

/// Returns the path of an installed tool, or else its name, to be found on `PATH`.
pub fn tool(name: &str) -> String {
    let installed = tools().join("bin").join(name);
    if installed.exists() { installed.display().to_string() } else { name.to_owned() }
}

/// Returns the thread-safe build of libfaketime.
pub fn find_faketime() -> Result<PathBuf, Missing> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let dirs = [&multiarch, "/usr/lib64", "/usr/lib", "/usr/local/lib"];
    let mut files = dirs.into_iter().map(|dir| Path::new(dir).join("faketime/libfaketimeMT.so.1"));
    files.find(|file| file.is_file()).ok_or_else(|| Missing::Tool("libfaketime".to_owned()))
}

/// Fails if `promtool` shows that Prometheus was built without Kubernetes service discovery, as Debian 12's is.
pub fn require_prometheus_discovery() -> Result<(), Missing> {
    let config = concat!(env!("CARGO_MANIFEST_DIR"), "/src/prometheus_probe.yaml");
    match Command::new(tool("promtool")).args(["check", "config", config]).output_in_time() {
        Ok(output) if !output.status.success() => {
            Err(Missing::Feature { tool: "prometheus", feature: "Kubernetes service discovery" })
        }
        _ => Ok(()),
    }
}
