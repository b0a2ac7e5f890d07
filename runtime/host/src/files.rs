//! Opens the directories that a guest sees (preopens). Volumes are opened before the guest starts, so that errors
//! surface early. Scratch directories, which few programs use, are opened on first use.

pub(crate) mod api_access;
pub(crate) mod claims;
pub(crate) mod devices;
pub(crate) mod first_mount;
pub(crate) mod handles;
pub(crate) mod listing;
pub(crate) mod reader;
pub(crate) mod view;
mod writer;

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use dhow_files::Found;
use dhow_runtime_contract::{Mount, Scratch};
use dhow_switch::descriptors;
use dhow_tasks::Share;
use dhow_volume::Volume;
use wasmtime_wasi::filesystem::WasiFilesystemCtx;
use wasmtime_wasi::{FsPerms, WasiCtxBuilder};

use crate::accounts::file_account::FileAccount;
use crate::error::SetupError;
use crate::files::api_access::AccessDir;

/// What a root directory of a container's own has at first: directories that programs of other systems count on.
const ROOT_DIRS: [&str; 6] = ["home", "opt", "root", "usr/share", "var/lib", "var/log"];

/// The directories of one container, shared by its instances.
#[derive(Clone)]
pub struct Files {
    mounted: WasiFilesystemCtx,
    pub(crate) mounts: Arc<[Mount]>,
    /// The volume of each mount, if any of them is a claim.
    claims: Option<Arc<[Option<Arc<Volume>>]>>,
    late: Option<Arc<Late>>,
    _descriptors: Option<Arc<Share>>,
    pub(crate) access: Option<Arc<AccessDir>>,
}

/// What is made and opened when the first instance asks.
#[derive(Default)]
struct Late {
    scratch: Vec<Scratch>,
    /// Set once the directories have their first files. What a guest removes afterwards must not come back.
    is_made: AtomicBool,
    /// Each instance retries a failed open, but only the first failure is logged.
    has_warned: AtomicBool,
    opened: OnceLock<WasiFilesystemCtx>,
}

impl Files {
    /// Opens the mounts.
    pub(crate) fn open(
        mounts: Vec<Mount>,
        scratch: Vec<Scratch>,
        access: Option<Arc<AccessDir>>,
    ) -> Result<Self, SetupError> {
        let mounted = open(&mounts)?;
        let late = (!scratch.is_empty()).then(|| Arc::new(Late { scratch, ..Late::default() }));
        Ok(Self { mounted, mounts: mounts.into(), claims: None, late, _descriptors: None, access })
    }

    /// Opens the mounts within a namespace's share of the node's descriptors.
    pub(crate) fn open_for(
        namespace: &str,
        mounts: Vec<Mount>,
        scratch: Vec<Scratch>,
        access: Option<Arc<AccessDir>>,
    ) -> Result<Self, SetupError> {
        let take = |last: &Mount| {
            let refused = || SetupError::Mount { guest: last.guest.clone(), detail: descriptors::refusal(namespace) };
            descriptors::take(namespace, mounts.len()).map(Arc::new).ok_or_else(refused)
        };
        let taken = mounts.last().map(take).transpose()?;
        Ok(Self { _descriptors: taken, ..Self::open(mounts, scratch, access)? })
    }

    /// Looks up the mounts that are claims.
    pub(crate) fn with_claims(self, account: &FileAccount) -> Self {
        let claims: Vec<_> = self.mounts.iter().map(|mount| account.volume(&mount.host)).collect();
        Self { claims: claims.iter().any(Option::is_some).then(|| claims.into()), ..self }
    }

    /// Returns the volume of each mount in order, or nothing if none is a claim.
    pub(crate) fn claims(&self) -> &[Option<Arc<Volume>>] {
        self.claims.as_deref().unwrap_or_default()
    }

    /// Whether opening the mounts again finds the same directories and volumes. A guest can replace a `subPath`, and the
    /// volume of a claim can be closed.
    pub(crate) fn can_be_reopened(&self) -> bool {
        self.claims.is_none() && self.mounts.iter().all(|mount| mount.below.as_os_str().is_empty())
    }

    /// Returns the context for operations on descriptors, and the scratch directories.
    pub(crate) fn parts(&mut self) -> (&mut WasiFilesystemCtx, &[Scratch]) {
        (&mut self.mounted, self.late.as_ref().map_or(&[], |late| &late.scratch))
    }

    /// Whether the scratch directories have been created.
    pub(crate) fn is_scratch_made(&self) -> bool {
        self.late.as_ref().is_some_and(|late| late.is_made.load(Ordering::Relaxed))
    }

    /// Notes that the scratch directories exist already.
    pub(crate) fn set_scratch_made(&self) {
        self.late.iter().for_each(|late| late.is_made.store(true, Ordering::Relaxed));
    }

    /// The directories of volumes.
    pub(crate) fn mounted(&self) -> WasiFilesystemCtx {
        self.mounted.clone()
    }

    /// The permission bits of what a guest sees at a path. Links are followed within the directory that it lies in.
    pub(crate) async fn mode(self, path: String) -> io::Result<u32> {
        let access = match self.access.as_ref().and_then(|access| Some((access, access.rest(Path::new(&path))?))) {
            Some((access, rest)) => Some((access.open().await?.1, rest.to_owned())),
            None => None,
        };
        let look = move || match access {
            Some((dir, rest)) => mode_of(&dir, &rest),
            None => self.mode_on_disk(&path),
        };
        dhow_tasks::spawn_blocking(look).await.map_err(io::Error::other)?
    }

    fn mode_on_disk(&self, path: &str) -> io::Result<u32> {
        let path = Path::new(path);
        let (mount, _) = self.mount_above(path).ok_or(io::ErrorKind::NotFound)?;
        let rest = path.strip_prefix(&mount.guest).map_err(io::Error::other)?;
        mode_of(&Found::open(&mount.host, &mount.below)?.path(), rest)
    }

    /// Returns the innermost mount or scratch directory that has an absolute path, with its claim. May block.
    pub fn mount_above(&self, path: &Path) -> Option<(Mount, Option<Arc<Volume>>)> {
        let own = self.late.iter().flat_map(|late| &late.scratch).map(as_mount);
        let above =
            self.mounts.iter().cloned().chain(own).enumerate().filter(|(_, mount)| path.starts_with(&mount.guest));
        let (at, mount) = above.max_by_key(|(_, mount)| mount.guest.len())?;
        if at >= self.mounts.len() {
            // They are made when they are first looked for.
            self.own();
        }
        Some((mount, self.claims().get(at).cloned().flatten()))
    }

    /// The container's own directories. Volumes are not opened again for them: what they lead to might have changed.
    pub(crate) fn own(&self) -> Option<WasiFilesystemCtx> {
        let late = self.late.as_ref()?;
        // Directories that exist are tried again: a shortage of descriptors may pass.
        if late.opened.get().is_none() && late.is_made.load(Ordering::Relaxed) {
            let opened = late.open()?;
            return Some(late.opened.get_or_init(|| opened).clone());
        }
        // A few small files, once a container: not worth the way to another thread and back.
        Some(late.opened.get_or_init(|| late.open().unwrap_or_default()).clone())
    }
}

fn as_mount(scratch: &Scratch) -> Mount {
    Mount {
        host: scratch.host.clone(),
        below: PathBuf::new(),
        guest: scratch.guest.clone(),
        read_only: scratch.read_only,
        volume: None,
        is_persistent: false,
    }
}

fn mode_of(dir: &Path, below: &Path) -> io::Result<u32> {
    Ok(std::fs::metadata(Found::open(dir, below)?.path())?.permissions().mode() & 0o7777)
}

impl Late {
    /// `None` if the host's disk refuses: a program can do without these directories.
    fn open(&self) -> Option<WasiFilesystemCtx> {
        for scratch in self.scratch.iter().filter(|_| !self.is_made.load(Ordering::Relaxed)) {
            if let Err(error) = make(scratch) {
                tracing::warn!(path = %scratch.host.display(), %error, "a container's scratch directory is unavailable");
                return None;
            }
        }
        self.is_made.store(true, Ordering::Relaxed);
        match open(&self.scratch.iter().map(as_mount).collect::<Vec<_>>()) {
            Ok(opened) => Some(opened),
            Err(error) => {
                if !self.has_warned.swap(true, Ordering::Relaxed) {
                    tracing::warn!(%error, "a container's scratch directory is unavailable");
                }
                None
            }
        }
    }
}

/// Makes the directory and those of its files that are not there.
fn make(scratch: &Scratch) -> io::Result<()> {
    if scratch.guest == "/" && !scratch.host.exists() {
        ROOT_DIRS.iter().try_for_each(|dir| std::fs::create_dir_all(scratch.host.join(dir)))?;
    }
    std::fs::create_dir_all(&scratch.host)?;
    for (name, content) in &scratch.files {
        let path = scratch.host.join(name);
        match std::fs::File::create_new(&path) {
            Ok(mut file) => {
                if let Err(error) = io::Write::write_all(&mut file, content.as_bytes()) {
                    // The next attempt would keep a truncated file.
                    std::fs::remove_file(&path)?;
                    return Err(error);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn open(mounts: &[Mount]) -> Result<WasiFilesystemCtx, SetupError> {
    if mounts.is_empty() {
        return Ok(WasiFilesystemCtx::default());
    }
    let mut builder = WasiCtxBuilder::new();
    for mount in mounts {
        let failed = |detail: String| {
            tracing::debug!(host = %mount.host.display(), detail, "opening a mount failed");
            SetupError::Mount { guest: mount.guest.clone(), detail }
        };
        let found = Found::open(&mount.host, &mount.below).map_err(|e| failed(e.to_string()))?;
        if !found.is_dir().map_err(|e| failed(e.to_string()))? {
            return Err(failed(io::Error::from(io::ErrorKind::NotADirectory).to_string()));
        }
        let perms = if mount.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
        builder.preopened_dir(found.path(), &mount.guest, perms).map_err(|e| failed(e.root_cause().to_string()))?;
    }
    Ok(builder.build().filesystem().clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_must_be_a_directory_and_the_message_does_not_name_the_hosts_path() {
        let below = PathBuf::new;
        let mount = |host: &str| Mount {
            host: host.into(),
            below: below(),
            guest: "/x".into(),
            read_only: true,
            volume: None,
            is_persistent: false,
        };
        assert!(open(&[mount("/")]).is_ok());
        for host in ["/does/not/exist", "/dev/null"] {
            let Err(error) = open(&[mount(host)]) else { panic!("{host} was mounted") };
            let message = error.to_string();
            assert!(message.contains("`/x`") && !message.contains(host), "{message}");
        }
    }

    #[tokio::test]
    async fn a_guest_learns_the_mode_of_what_it_sees() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, own) = (dir.path().join("volume"), dir.path().join("own"));
        std::fs::create_dir(&volume).unwrap();
        std::fs::write(volume.join("key"), "").unwrap();
        std::fs::set_permissions(volume.join("key"), std::fs::Permissions::from_mode(0o400)).unwrap();
        std::os::unix::fs::symlink("key", volume.join("link")).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", volume.join("out")).unwrap();
        let mount = Mount {
            host: volume,
            below: PathBuf::new(),
            guest: "/etc/keys".into(),
            read_only: true,
            volume: None,
            is_persistent: false,
        };
        let files = vec![("hosts".to_owned(), String::new())];
        let scratch = Scratch { host: own, guest: "/etc".into(), files, read_only: false };
        let files = Files::open(vec![mount], vec![scratch], None).unwrap();
        for (path, expected) in
            [("/etc/keys/key", Some(0o400)), ("/etc/keys/link", Some(0o400)), ("/etc/keys/out", None), ("/none", None)]
        {
            assert_eq!(files.clone().mode(path.to_owned()).await.ok(), expected, "{path}");
        }
        for path in ["/etc/hosts", "/etc/keys"] {
            assert!(files.clone().mode(path.to_owned()).await.is_ok(), "{path}");
        }
    }

    #[test]
    fn scratch_directories_are_made_when_they_are_looked_for_and_what_is_there_stays() {
        let dir = tempfile::tempdir().unwrap();
        let host = dir.path().join("a/b");
        let scratch = Scratch {
            host: host.clone(),
            guest: "/etc".into(),
            files: vec![("hosts".into(), "one".into()), ("hostname".into(), "two".into())],
            read_only: false,
        };
        let files = Files::open(Vec::new(), vec![scratch], None).unwrap();
        files.mounted();
        assert!(!host.exists(), "nobody has looked");
        std::fs::create_dir_all(&host).unwrap();
        std::fs::write(host.join("hosts"), "kept").unwrap();
        files.own();
        let read = |name| std::fs::read_to_string(host.join(name)).unwrap();
        assert_eq!((read("hosts").as_str(), read("hostname").as_str()), ("kept", "two"));
    }

    #[test]
    fn a_scratch_directory_that_fails_to_open_after_a_wake_up_is_retried() {
        let dir = tempfile::tempdir().unwrap();
        let host = dir.path().join("own");
        let scratch = Scratch { host: host.clone(), guest: "/".into(), files: Vec::new(), read_only: false };
        let files = Files::open(Vec::new(), vec![scratch], None).unwrap();
        files.set_scratch_made();
        assert!(files.own().is_none());
        std::fs::create_dir(&host).unwrap();
        assert!(files.own().is_some());
    }
}
