//! Checks that the machine has what a run needs.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::namespace::Namespace;

const PROGRAMS: [&str; 8] = ["base64", "curl", "ip", "mount", "nft", "nsenter", "setpriv", "unshare"];

/// The thread-safe build of libfaketime, below a library directory.
const FAKETIME: &str = "faketime/libfaketimeMT.so.1";

/// The reason why this machine cannot do a run.
#[derive(Debug)]
pub enum Missing {
    Tool(&'static str),
    Root,
    Namespaces,
    Nftables,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Missing::Tool(name) => write!(f, "`{name}` is not installed"),
            Missing::Root => f.write_str("creating namespaces requires root"),
            Missing::Namespaces => f.write_str("this machine does not allow creating namespaces"),
            Missing::Nftables => f.write_str("the kernel lacks nftables or bridges"),
        }
    }
}

impl std::error::Error for Missing {}

/// Returns the path of libfaketime if all requirements are met.
pub fn check_requirements() -> Result<PathBuf, Missing> {
    if let Some(name) = PROGRAMS.into_iter().find(|name| !is_installed(name)) {
        return Err(Missing::Tool(name));
    }
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let candidates = [&multiarch, "/usr/lib64", "/usr/lib", "/usr/local/lib"].map(|dir| Path::new(dir).join(FAKETIME));
    let faketime = candidates.into_iter().find(|file| file.is_file()).ok_or(Missing::Tool("libfaketime"))?;
    let is_root = std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0);
    let namespace = Namespace::create().map_err(|_| if is_root { Missing::Namespaces } else { Missing::Root })?;
    for line in ["ip link add wire type bridge", "nft add table ip chaos"] {
        namespace.run(line).map_err(|_| Missing::Nftables)?;
    }
    Ok(faketime)
}

pub(super) fn is_installed(program: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(program).is_file())
}
