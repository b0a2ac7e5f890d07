//! Shares: network file systems that the administrator has mounted, with a directory for each shared volume.
//!
//! An empty mount point looks like an empty share, so a share is used only while it has a marker file. The agent never
//! creates that file or the share's directory.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::volumes::{CREATED_ANNOTATION, SharedVolume};
use dhow_api::validate;
use dhow_types::Chain;
use tokio::sync::Semaphore;

use super::{open_to_all, removal};
use crate::layout::component;

const MARKER: &str = ".dhow-share";
/// Maximum wait for a share. An unreachable server blocks a thread for good, and must not hold up other Pods.
const RESPONSE_MAX: Duration = Duration::from_secs(10);
/// Maximum threads that open volumes of one share. Further callers wait, within [`RESPONSE_MAX`].
const THREADS_MAX: usize = 4;
/// Maximum wait for a removal. It then goes on in the background, so that other volumes are released meanwhile.
const REMOVAL_WAIT: Duration = Duration::from_secs(1);

/// The network file systems on which a node keeps shared volumes, by name. The administrator mounts them.
#[derive(Clone, Debug, Default)]
pub struct Shares(BTreeMap<String, Share>);

#[derive(Clone, Debug)]
struct Share {
    dir: PathBuf,
    threads: Arc<Semaphore>,
    remover: Arc<Semaphore>,
}

impl Shares {
    /// Parses settings of the form `NAME=DIR`. The directories need not be mounted yet.
    ///
    /// # Errors
    ///
    /// Fails for an invalid or repeated name, a relative path, or a directory that overlaps another share or one of
    /// `host_paths`. An overlap would let Pods read each other's claims.
    pub fn new(settings: &[String], host_paths: &[PathBuf]) -> Result<Self, String> {
        let mut shares = BTreeMap::new();
        let mut taken: Vec<PathBuf> = host_paths.iter().map(|path| resolve(path)).collect();
        for setting in settings {
            let (name, dir) = setting.split_once('=').ok_or_else(|| format!("`{setting}` is not NAME=DIR"))?;
            if let Some(fault) = validate::dns1123_label(name).first() {
                return Err(format!("the name `{name}` is invalid: {fault}"));
            }
            if !Path::new(dir).is_absolute() {
                return Err(format!("`{dir}` is not an absolute path"));
            }
            let real = resolve(dir.as_ref());
            if let Some(other) = taken.iter().find(|other| other.starts_with(&real) || real.starts_with(other)) {
                return Err(format!(
                    "`{dir}` overlaps `{}`, another share or an allowed host path; Pods could read each other's claims",
                    other.display()
                ));
            }
            taken.push(real);
            #[expect(
                clippy::disallowed_methods,
                reason = "only a hung server holds up opens, and no Pod waits for a removal"
            )]
            let [threads, remover] = [THREADS_MAX, 1].map(|permits| Arc::new(Semaphore::new(permits)));
            if shares.insert(name.to_owned(), Share { dir: dir.into(), threads, remover }).is_some() {
                return Err(format!("the name `{name}` is used twice"));
            }
        }
        Ok(Self(shares))
    }

    /// The volume features that announce the shares.
    pub(crate) fn features(&self) -> impl Iterator<Item = String> {
        self.0.keys().map(|name| format!("shared:{name}"))
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns a volume's directory. Creates that of a provisioned volume, unless its creation has been reported before.
    pub(crate) async fn open(&self, volume: &SharedVolume) -> Result<PathBuf, String> {
        let share = self.share(volume)?;
        let opened = tokio::time::timeout(RESPONSE_MAX, share.run(&share.threads, volume, open)).await;
        opened
            .map_err(|_| format!("the share `{}` did not respond within {} s", volume.share, RESPONSE_MAX.as_secs()))?
    }

    /// Removes a volume's directory. All nodes with the share may do so at the same time.
    pub(crate) async fn remove(&self, volume: &SharedVolume) -> Result<(), String> {
        let share = self.share(volume)?;
        let removed = tokio::time::timeout(REMOVAL_WAIT, share.run(&share.remover, volume, remove)).await;
        removed.map_err(|_| "a removal is in progress".to_owned())?
    }

    fn share(&self, volume: &SharedVolume) -> Result<&Share, String> {
        let name = &volume.share;
        self.0
            .get(name)
            .ok_or_else(|| format!("this node has no share `{name}`; start its agent with --share {name}=DIR"))
    }
}

impl Share {
    /// Calls `work` with the share's directory on another thread, which keeps its permit until it ends.
    async fn run<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        volume: &SharedVolume,
        work: fn(&Path, &SharedVolume) -> Result<T, String>,
    ) -> Result<T, String> {
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let dir = self.dir.clone();
        let volume = volume.clone();
        let done = dhow_tasks::spawn_blocking(move || (work(&dir, &volume), permit).0).await;
        done.map_err(|error| error.to_string())?
    }
}

fn open(share: &Path, volume: &SharedVolume) -> Result<PathBuf, String> {
    let dir = locate(share, volume)?;
    let SharedVolume { name, share: share_name, .. } = volume;
    let failed =
        |error: &(dyn std::error::Error + 'static)| format!("cannot use the share `{share_name}`: {}", Chain(error));
    if volume.is_provisioned && !volume.was_created {
        match fs::create_dir(&dir) {
            Ok(()) => open_to_all(&dir).map_err(|error| failed(&error))?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(failed(&error)),
        }
        dhow_files::sync_directory(share).map_err(|error| failed(&error))?;
    }
    match fs::symlink_metadata(&dir) {
        Ok(found) if found.is_dir() => Ok(dir),
        // A link could lead to another claim.
        Ok(_) => Err(format!("`{}` in the share `{share_name}` is not a directory", volume.handle)),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !volume.is_provisioned => Err(format!(
            "the share `{share_name}` has no directory `{}`; check the volumeHandle of PersistentVolume `{name}`, or \
             create the directory",
            volume.handle
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(format!(
            "the data of PersistentVolume `{name}` is missing in the share `{share_name}`; check that all nodes mount the \
             same file system, or start empty with `kubectl annotate pv {name} {CREATED_ANNOTATION}-`"
        )),
        Err(error) => Err(failed(&error)),
    }
}

fn remove(share: &Path, volume: &SharedVolume) -> Result<(), String> {
    let dir = locate(share, volume)?;
    removal::remove_dir(&dir).map_err(|error| error.to_string())?;
    // Nothing is found either if another node is in the middle of the removal, or if the share was unmounted meanwhile.
    match removal::while_removed(&dir).try_exists() {
        Ok(false) => locate(share, volume).map(drop),
        _ => Err("a removal is in progress".to_owned()),
    }
}

/// Returns the path of a volume, if the share is mounted. Errors do not name it: they are for the Pod's owner.
fn locate(share: &Path, SharedVolume { share: name, handle, .. }: &SharedVolume) -> Result<PathBuf, String> {
    if let Err(error) = fs::metadata(share.join(MARKER)) {
        return Err(format!(
            "the share `{name}` is not mounted on this node: cannot find its file `{MARKER}`: {}; mount it, and create \
             that file once if the share is new",
            error.kind()
        ));
    }
    let handle = component(handle).filter(|handle| !handle.starts_with('.') && !handle.ends_with(".deleted"));
    handle.map(|handle| share.join(handle)).ok_or_else(|| "the volumeHandle is not a plain directory name".to_owned())
}

/// Makes a path absolute, and follows the links in the part of it that exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let real = |above: &Path| Some(fs::canonicalize(above).ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(real).unwrap_or_else(|| path.clone())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn volume(handle: &str, was_created: bool) -> SharedVolume {
        SharedVolume {
            name: "pv".into(),
            share: "nfs".into(),
            handle: handle.into(),
            was_created,
            is_provisioned: true,
        }
    }

    fn shares(dir: &Path) -> Shares {
        Shares::new(&[format!("nfs={}", dir.display())], &[]).unwrap()
    }

    #[tokio::test]
    async fn nothing_is_created_or_taken_for_removed_in_a_share_that_is_not_mounted() {
        let root = tempfile::tempdir().unwrap();
        for dir in [root.path().to_owned(), root.path().join("missing")] {
            let shares = shares(&dir);
            let volume = volume("pvc-1", false);
            assert!(shares.open(&volume).await.unwrap_err().contains("is not mounted on this node"));
            assert!(remove(&dir, &volume).unwrap_err().contains("is not mounted on this node"));
        }
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_volume_is_one_real_directory_that_is_created_once() {
        let root = tempfile::tempdir().unwrap();
        let share = root.path();
        let shares = shares(root.path());
        fs::write(share.join(MARKER), "").unwrap();
        assert!(shares.open(&volume("pvc-1", true)).await.unwrap_err().contains("is missing in the share"));
        for was_created in [false, false, true] {
            assert_eq!(shares.open(&volume("pvc-1", was_created)).await, Ok(share.join("pvc-1")));
        }
        symlink("pvc-1", share.join("link")).unwrap();
        for handle in ["link", "", ".", "..", "../x", "pvc-1/x", "/", MARKER, "pvc-1.deleted"] {
            assert!(shares.open(&volume(handle, false)).await.is_err(), "{handle}");
        }
        assert!(remove(share, &volume(".", true)).is_err());
        remove(share, &volume("pvc-1", true)).unwrap();
        assert!(!share.join("pvc-1").exists() && share.join(MARKER).exists());
    }

    #[tokio::test(start_paused = true)]
    async fn a_share_that_hangs_fails_its_callers() {
        let shares = shares("/nowhere".as_ref());
        let _blocked = shares.0["nfs"].threads.try_acquire_many(THREADS_MAX as u32).unwrap();
        assert!(shares.open(&volume("pvc-1", true)).await.unwrap_err().contains("did not respond within 10 s"));
    }

    #[test]
    fn settings_that_would_expose_claims_are_refused() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("open")).unwrap();
        symlink("open", root.path().join("link")).unwrap();
        for (settings, want) in [
            ("a=ROOT/a b=ROOT/opener", "Ok("),
            ("ROOT/a", "is not NAME=DIR"),
            ("a,b=ROOT/a", "is invalid"),
            ("a=a", "not an absolute path"),
            ("a=ROOT/a a=ROOT/b", "used twice"),
            ("a=ROOT/a b=ROOT/a/pvc-1", "overlaps"),
            ("a=ROOT", "overlaps"),
            ("a=ROOT/link/later", "overlaps"),
        ] {
            let list: Vec<_> =
                settings.split(' ').map(|it| it.replace("ROOT", root.path().to_str().unwrap())).collect();
            let got = format!("{:?}", Shares::new(&list, &[root.path().join("open")]));
            assert!(got.contains(want), "{settings}: {got}");
        }
    }
}
