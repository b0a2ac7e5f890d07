//! Finds out which binary runs after a restart of the service.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use dhow_fleet::Version;

use super::STARTER_ENV;

/// The first release that takes stored sockets. An earlier one would find its ports in use.
const TAKES_SOCKETS_SINCE: &str = "0.7.0";
/// The time in which a binary must print its version. It takes milliseconds.
const VERSION_MAX: Duration = Duration::from_secs(10);

/// The file from which the service was started: this process's, or its starter's.
pub struct Installed {
    /// The link in `/proc` to the running binary, which outlasts the file's replacement.
    running: PathBuf,
    path: Option<PathBuf>,
}

/// The binary that runs next.
#[derive(Debug, PartialEq, Eq)]
pub enum Successor<'a> {
    /// The file has not changed.
    Same,
    /// Another binary is at this path.
    Replaced(&'a Path),
    /// The file is gone, does not run, or is a release that cannot take sockets.
    Unable,
}

impl Installed {
    /// Notes the file's path. Call it early, before an installer may have renamed the file.
    pub fn of_process() -> Self {
        let process = std::env::var(STARTER_ENV).unwrap_or_else(|_| "self".to_owned());
        let running = PathBuf::from(format!("/proc/{process}/exe"));
        let target = std::fs::read_link(&running).ok();
        let path = target.and_then(|path| Some(path.to_str()?.trim_end_matches(" (deleted)").into()));
        Self { running, path }
    }

    /// Compares the file with the running binary, and runs it if it differs.
    pub async fn successor(&self) -> Successor<'_> {
        let identity = |path: &Path| std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let Some(path) = self.path.as_deref().filter(|path| identity(path) != identity(&self.running)) else {
            return Successor::Same;
        };
        let first: Version = TAKES_SOCKETS_SINCE.parse().expect("the constant is a version");
        if version_of(path).await.is_some_and(|version| version >= first) {
            Successor::Replaced(path)
        } else {
            Successor::Unable
        }
    }
}

async fn version_of(binary: &Path) -> Option<Version> {
    let mut command = tokio::process::Command::new(binary);
    command.arg("--version").stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(VERSION_MAX, command.output()).await.ok()?.ok()?;
    String::from_utf8_lossy(&output.stdout).split([' ', '+', '\n']).nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[tokio::test]
    async fn only_a_binary_that_runs_and_takes_sockets_gets_them() {
        assert_eq!(Installed::of_process().successor().await, Successor::Same);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dhow");
        let installed = Installed { path: Some(path.clone()), ..Installed::of_process() };
        assert_eq!(installed.successor().await, Successor::Unable);
        for (commands, expected) in [
            ("exit 1", Successor::Unable),
            ("echo dhow 0.6.0", Successor::Unable),
            ("echo dhow 0.7.0", Successor::Replaced(&path)),
            ("echo dhow 0.10.1+abc", Successor::Replaced(&path)),
        ] {
            // A child writes the file, because a descriptor of this process could reach another test's child.
            let mut write = std::process::Command::new("sh");
            write.args(["-c", &format!("printf '#!/bin/sh\\n{commands}\\n' >\"$0\"")]).arg(&path);
            assert!(write.status().unwrap().success());
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
            assert_eq!(installed.successor().await, expected, "{commands}");
        }
    }
}
