//! Keeps a Go program that starts in `/` from losing sight of the files that it has in its first mount.
//!
//! Without `PWD`, as in Dhow 0.4 and earlier, Go resolves relative paths in the first preopened directory. It makes every
//! path absolute before it calls the host, so only the files that exist can show that a program has relied on that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor;

use crate::files::Files;
use crate::grants::Notes;

/// Names that are remembered as absent from the mount. Further names are looked up at each use.
const ABSENT_MAX: usize = 64;
/// The longest file name on Linux.
const NAME_BYTES_MAX: usize = 255;

/// The first mount of one container.
pub(crate) struct FirstMount {
    files: Files,
    /// Its path in the guest, without a trailing slash.
    dir: String,
    /// Top-level names that it did not have when the program first used them.
    absent: Mutex<BTreeSet<String>>,
    notes: Notes,
    has_warned: AtomicBool,
}

/// Checks the paths of one instance.
pub(crate) struct PathCheck {
    mount: Arc<FirstMount>,
    /// The handle and path of each preopened directory.
    preopens: Vec<(u32, String)>,
}

/// The kind of access to a path.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PathUse {
    Find,
    Open,
    Create,
}

impl FirstMount {
    /// Returns `None` if relative paths never led into a mount.
    pub(crate) fn of(files: &Files, notes: Notes) -> Option<Arc<Self>> {
        let first = files.mounts.first()?;
        let dir = first.guest.trim_end_matches('/').to_owned();
        let (absent, has_warned) = (Mutex::default(), AtomicBool::new(false));
        (!dir.is_empty()).then(|| Arc::new(Self { files: files.clone(), dir, absent, notes, has_warned }))
    }

    async fn exists(&self, path: String) -> bool {
        self.files.clone().mode(path).await.is_ok()
    }

    async fn has_name(&self, name: &str) -> bool {
        if name.len() > NAME_BYTES_MAX || self.absent.lock().contains(name) {
            return false;
        }
        // A mount of a machine's root has the system files that any program looks for by absolute paths.
        if self.exists(format!("{}/{name}", self.dir)).await && !self.exists(format!("{}/proc/", self.dir)).await {
            return true;
        }
        let mut absent = self.absent.lock();
        if absent.len() < ABSENT_MAX {
            absent.insert(name.to_owned());
        }
        false
    }

    /// Checks a path that the program may have written as `relative`, and that now leads to `actual`.
    async fn check(&self, relative: &str, actual: &str) -> wasmtime::Result<()> {
        let (dir, name) = (&self.dir, relative.split('/').next().unwrap_or_default());
        if matches!(name, "" | "." | "..") || !self.has_name(name).await {
            return Ok(());
        }
        let former = format!("{dir}/{relative}");
        if self.exists(former.clone()).await || !self.exists(format!("/{name}")).await {
            if !self.exists(actual.to_owned()).await {
                wasmtime::bail!("`{actual}` does not exist, but `{dir}/{name}` does: {}", self.advice());
            }
            self.warn(format_args!("the program uses `{actual}`, not `{former}`"));
        }
        Ok(())
    }

    fn warn(&self, fact: std::fmt::Arguments<'_>) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            (self.notes)(&format!("warning: {fact}: {}", self.advice()));
        }
    }

    fn advice(&self) -> String {
        let dir = &self.dir;
        format!(
            "relative paths start in `/`, no longer in the first mount; set the container's `workingDir` to `{dir}` if \
             they belong there, or else to `/`"
        )
    }
}

impl PathCheck {
    pub(crate) fn new(mount: Arc<FirstMount>) -> Self {
        Self { mount, preopens: Vec::new() }
    }

    /// Records the preopened directories. Go's runtime asks for them first, and keeps those handles.
    pub(crate) fn set_preopens(&mut self, directories: &[(Resource<Descriptor>, String)]) {
        if self.preopens.is_empty() {
            self.preopens = directories.iter().map(|(fd, path)| (fd.rep(), path.clone())).collect();
        }
    }

    /// Fails if the path is missing, and the first mount has what it would have named there or would have kept it.
    pub(crate) async fn check(&self, fd: u32, path: &str, usage: PathUse) -> wasmtime::Result<()> {
        let Some((_, preopen)) = self.preopens.iter().find(|(known, _)| *known == fd) else { return Ok(()) };
        let (base, path) = (preopen.trim_end_matches('/'), if path == "." { "" } else { path });
        let actual = format!("{base}/{path}");
        let first = &self.mount.files.mounts[0];
        self.mount.check(actual.trim_matches('/'), &actual).await?;
        if !base.is_empty() && !path.is_empty() {
            // Go matches preopens by any prefix, so it also sends `database.db` to `/data`, as `base.db`.
            self.mount.check(format!("{base}{path}").trim_matches('/'), &actual).await?;
        }
        let name = actual.split('/').nth(1).unwrap_or_default();
        if actual == "/" && usage == PathUse::Open && first.is_persistent {
            wasmtime::bail!("the program lists `/`: {}", self.mount.advice());
        }
        if usage != PathUse::Create || first.read_only {
            return Ok(());
        }
        let fact = || format!("`{actual}` is in no volume and ends with the container");
        // A relative path used to create a new top-level name in the mount, or a file in one of its directories.
        if base.is_empty() {
            let was_kept = first.is_persistent
                && (self.mount.has_name(name).await || !self.mount.exists(format!("/{name}")).await);
            wasmtime::ensure!(!was_kept, "{}: {}", fact(), self.mount.advice());
            self.mount.warn(format_args!("{}", fact()));
        } else if base == "/tmp" && self.mount.has_name(name).await {
            // Libraries use the absolute path, and nobody expects temporary files to last.
            self.mount.warn(format_args!("the program uses `{actual}`, not `{}{actual}`", self.mount.dir));
        }
        Ok(())
    }
}
