//! Mounts the directory of a claim, whose changes must all pass its [`Volume`].

use std::io;
use std::path::Path;
use std::sync::Arc;

use dhow_agent::volumes::MountPlan;
use dhow_files::Found;
use dhow_runtime_contract::Mount;
use dhow_volume::{Bypass, Volume};
use parking_lot::Mutex;

use super::{DiskError, io_at};

/// A Pod's use of a claim. Its containers find the volume in the engine's registry for as long as this lives.
#[derive(Debug)]
pub(crate) struct MountedClaim {
    volume: Arc<Volume>,
    /// Set once a container has mounted a single file for writing. That is a hard link in another directory.
    bypass: Mutex<Option<Bypass>>,
}

impl From<Arc<Volume>> for MountedClaim {
    fn from(volume: Arc<Volume>) -> Self {
        Self { volume, bypass: Mutex::default() }
    }
}

impl MountedClaim {
    /// Returns a container's mount, and creates its `subPath`. Never creates the claim's own directory. Blocks.
    pub(crate) fn mount(&self, plan: &MountPlan) -> Result<Mount, DiskError> {
        self.volume.check().map_err(|_| DiskError::Fenced)?;
        let (host, below) = (self.volume.dir(), Path::new(&plan.sub_path));
        let found = match Found::open(host, below) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Found::open(host, Path::new(""))
                .and_then(|root| self.volume.create_dirs(root, below))
                .and_then(|()| Found::open(host, below)),
            found => found,
        };
        let found = found.map_err(|error| match error.kind() {
            io::ErrorKind::CrossesDevices => DiskError::Escapes(plan.sub_path.clone()),
            _ => io_at(below)(error),
        })?;
        if !plan.read_only && found.is_file().map_err(io_at(below))? {
            let bypass = self.volume.bypass().ok_or_else(|| DiskError::SingleFile(plan.sub_path.clone()))?;
            *self.bypass.lock() = Some(bypass);
        }
        let (guest, read_only, volume) = (plan.guest.clone(), plan.read_only, Some(plan.volume.clone()));
        Ok(Mount { host: host.to_owned(), below: below.to_owned(), guest, read_only, volume })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_volume::{Change, Kind, Replicated, Volumes};
    use std::os::unix::fs::symlink;

    fn plan(sub_path: &str, read_only: bool) -> MountPlan {
        MountPlan { volume: "v".into(), sub_path: sub_path.into(), guest: "/data".into(), read_only, frozen: false }
    }

    #[test]
    fn sub_paths_are_recorded_and_stay_inside() {
        let dir = tempfile::tempdir().unwrap();
        symlink("..", dir.path().join("out")).unwrap();
        symlink("missing", dir.path().join("dangling")).unwrap();
        let volume = Volumes::default().open_replicated(dir.path(), Replicated::default()).unwrap();
        let (subscription, claim) = (volume.subscribe().unwrap(), MountedClaim::from(volume.clone()));
        for sub_path in ["", "a/b", "a/b", "dangling/c"] {
            let mount = claim.mount(&plan(sub_path, false)).unwrap();
            assert!(mount.host == dir.path() && mount.host.join(mount.below).is_dir(), "{sub_path}");
        }
        let created = subscription.take_all().unwrap().into_iter().map(|record| match record.change {
            Change::Create { entry, kind: Kind::Directory, .. } => entry.name,
            other => panic!("{other:?}"),
        });
        assert_eq!(created.collect::<Vec<_>>(), ["a", "b", "missing", "c"]);
        assert!(matches!(claim.mount(&plan("out/made", false)), Err(DiskError::Escapes(_))));
        volume.fence();
        assert!(matches!(claim.mount(&plan("", true)), Err(DiskError::Fenced)));
    }

    #[test]
    fn a_writable_single_file_is_never_copied_unnoticed() {
        let (dir, volumes) = (tempfile::tempdir().unwrap(), Volumes::default());
        std::fs::write(dir.path().join("file"), "").unwrap();
        let local = volumes.open(dir.path());
        let (subscription, claim) = (local.subscribe().unwrap(), MountedClaim::from(local.clone()));
        claim.mount(&plan("file", true)).unwrap();
        assert!(subscription.try_next().is_ok());
        claim.mount(&plan("file", false)).unwrap();
        assert!(subscription.try_next().is_err());
        assert!(local.subscribe().unwrap_err().to_string().contains("single file"));
        drop(claim);
        assert!(local.subscribe().is_ok());

        let claim = MountedClaim::from(volumes.open_replicated(dir.path(), Replicated::default()).unwrap());
        assert!(matches!(claim.mount(&plan("file", false)), Err(DiskError::SingleFile(_))));
        assert!(claim.mount(&plan("file", true)).is_ok());
    }
}
