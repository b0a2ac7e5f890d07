//! Keeps finished binaries in a folder for each state of the sources, so that an interrupted release can resume.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::binary::Build;
use super::pack::digest;
use super::read;
use crate::docs;

/// Paths that no binary depends on, so that a new size limit or page costs no build.
const IGNORED: [&str; 9] =
    ["docs/", "tests/", "benches/", "xtask/", ".ci/", ".github/", "deny.toml", "README.md", "ARCHITECTURE.md"];
/// The exceptions, which choose the compiler and its flags.
const TOOLS: [&str; 3] = ["xtask/src/dist/zig.rs", "xtask/release-tools.txt", super::zig::HOT_FUNCTIONS];

/// The binaries of one state of the sources.
pub(super) struct Builds {
    root: PathBuf,
    state: String,
    pub(super) dir: PathBuf,
    lock: File,
}

impl Builds {
    /// Opens the folder for the present sources of the checkout `root`, and points `home/bin` at it.
    pub(super) fn open(root: &Path, home: &Path) -> anyhow::Result<Self> {
        let state = source_state(root)?;
        let (name, link) = (format!("bin-{state}"), home.join("bin"));
        let dir = home.join(&name);
        fs::create_dir_all(&dir).with_context(|| format!("creating `{}`", dir.display()))?;
        let lock = File::open(home)?;
        lock.try_lock().with_context(|| format!("another release is being built in `{}`", home.display()))?;
        // If the link cannot be removed, the next line fails.
        let _removed = fs::remove_file(&link);
        std::os::unix::fs::symlink(name, &link).with_context(|| format!("creating `{}`", link.display()))?;
        Ok(Self { root: root.to_owned(), state, dir, lock })
    }

    /// Returns the path of a binary, and calls `compile` unless it is there. The result is copied, because Cargo writes
    /// the small and the slim agent to one path.
    pub(super) fn get(
        &self,
        build: Build,
        compile: impl FnOnce() -> anyhow::Result<PathBuf>,
    ) -> anyhow::Result<PathBuf> {
        let path = self.dir.join(build.short_name());
        if !path.exists() {
            let (built, draft) = (compile()?, self.dir.join(".unfinished"));
            ensure!(
                source_state(&self.root)? == self.state,
                "the sources have changed during the build of {build}\nhint: run the command again"
            );
            let copied = fs::copy(&built, &draft).and_then(|_| File::open(&draft)?.sync_all());
            copied.and_then(|()| fs::rename(&draft, &path)).with_context(|| format!("writing `{}`", path.display()))?;
        }
        Ok(path)
    }
}

impl Drop for Builds {
    fn drop(&mut self) {
        // Closing is not enough while another thread starts a process, which briefly shares the file.
        let _unlocked = self.lock.unlock();
    }
}

/// Returns a digest of the compiler's version and flags, and of the files that Git does not ignore, committed or not.
fn source_state(root: &Path) -> anyhow::Result<String> {
    let mut all = docs::output(Command::new("rustc").arg("--version").current_dir(root))?;
    all.extend(std::env::var_os("RUSTFLAGS").unwrap_or_default().as_bytes());
    let mut git = Command::new("git");
    let names =
        docs::output(git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(root));
    let names = String::from_utf8(names.context("listing the sources, which must be a Git clone")?)?;
    let is_source = |name: &&str| TOOLS.contains(name) || !IGNORED.iter().any(|prefix| name.starts_with(prefix));
    let names: BTreeSet<&str> = names.split('\0').filter(is_source).collect();
    for name in names.into_iter().filter(|name| root.join(name).is_file()) {
        all.extend(format!("\0{name}\0{}", digest(&read(&root.join(name))?)).bytes());
    }
    Ok(digest(&all)[..12].to_owned())
}
