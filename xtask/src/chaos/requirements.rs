//! Checks that the machine has what a run needs.

use dhow_testing::{Missing, Namespace, require_programs};
use std::path::{Path, PathBuf};

/// The thread-safe build of libfaketime, below a library directory.
const FAKETIME: &str = "faketime/libfaketimeMT.so.1";

/// Returns the path of libfaketime if all requirements are met.
pub fn check_requirements() -> Result<PathBuf, Missing> {
    Namespace::check_support()?;
    require_programs(&["base64", "curl", "mount"])?;
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let candidates = [&multiarch, "/usr/lib64", "/usr/lib", "/usr/local/lib"].map(|dir| Path::new(dir).join(FAKETIME));
    candidates.into_iter().find(|file| file.is_file()).ok_or_else(|| Missing::Tool("libfaketime".to_owned()))
}
