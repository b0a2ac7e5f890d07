//! Mounts the directory of a claim, whose changes must all pass its [`Volume`].

use std::io;
use std::path::Path;
use std::sync::Arc;

use dhow_agent::volumes::MountPlan;
use dhow_files::Found;
use dhow_runtime_contract::Mount;
use dhow_volume::{Mounted, Volume, Volumes};

use super::{DiskError, io_at};

/// A Pod's use of a claim. Its containers find the volume in the engine's registry for as long as this lives.
#[derive(Debug)]
pub(crate) struct MountedClaim {
    volume: Arc<Volume>,
    _mounted: Mounted,
    registry: Volumes,
    /// The enforced size.
    #[cfg_attr(not(feature = "services"), expect(dead_code, reason = "only SQLite's recovery needs it"))]
    size_limit: Option<u64>,
    #[cfg(feature = "services")]
    recovered: parking_lot::Mutex<Option<Arc<dhow_engine::RecoveredClaim>>>,
}

impl MountedClaim {
    pub(crate) fn open(registry: &Volumes, dir: &Path, size_limit: Option<u64>) -> Self {
        let volume = registry.open(dir);
        Self {
            _mounted: volume.mount(),
            volume,
            registry: registry.clone(),
            size_limit,
            #[cfg(feature = "services")]
            recovered: None.into(),
        }
    }

    /// Returns a container's mount, after applying any leftover logs of databases and creating its `subPath`. Never
    /// creates the claim's own directory. Blocks.
    pub(crate) fn mount(&self, plan: &MountPlan) -> Result<Mount, DiskError> {
        // A replicated volume is opened again when this node becomes its primary again.
        let volume = self.registry.find(self.volume.dir()).unwrap_or_else(|| self.volume.clone());
        volume.check().map_err(|_| DiskError::Fenced)?;
        #[cfg(feature = "services")]
        {
            let recovered = dhow_engine::RecoveredClaim::of(&volume, self.size_limit).map_err(|_| DiskError::Fenced)?;
            *self.recovered.lock() = Some(recovered);
        }
        let host = volume.dir();
        let below = Path::new(&plan.sub_path);
        let found = match Found::open(host, below) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Found::open(host, Path::new(""))
                .and_then(|root| volume.create_dirs(root, below))
                .and_then(|()| Found::open(host, below)),
            found => found,
        };
        found.map_err(|error| match error.kind() {
            io::ErrorKind::CrossesDevices => DiskError::Escapes(plan.sub_path.clone()),
            _ => io_at(below)(error),
        })?;
        let guest = plan.guest.clone();
        let read_only = plan.read_only;
        let volume = Some(plan.volume.clone());
        Ok(Mount { host: host.to_owned(), below: below.to_owned(), guest, read_only, volume, is_persistent: true })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_volume::{Change, Kind, Replicated};
    use std::os::unix::fs::symlink;

    fn plan(sub_path: &str, read_only: bool) -> MountPlan {
        MountPlan {
            volume: "v".into(),
            sub_path: sub_path.into(),
            guest: "/data".into(),
            read_only,
            frozen: false,
            is_persistent: false,
        }
    }

    #[test]
    fn sub_paths_are_recorded_and_stay_inside() {
        let dir = tempfile::tempdir().unwrap();
        symlink("..", dir.path().join("out")).unwrap();
        symlink("missing", dir.path().join("dangling")).unwrap();
        let volumes = Volumes::default();
        let volume = volumes.open_replicated(dir.path(), Replicated::default()).unwrap();
        let subscription = volume.subscribe().unwrap();
        let claim = MountedClaim::open(&volumes, dir.path(), None);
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
}
