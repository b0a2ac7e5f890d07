//! Measures a Pod's disk usage: the private files and logs of its containers, its `emptyDir` volumes and its claimed
//! volumes.

use std::collections::BTreeMap;
use std::fs::{DirEntry, Metadata};
use std::path::PathBuf;

use dhow_agent::eviction::Availability;
use dhow_files::walk;
use dhow_volume::{NAME_BYTES, Usage};

use crate::accounting::host::FileSystem;
use crate::collections::small_map::SmallMap;
use crate::layout::ContainerLogs;

/// Bytes and files of a directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileTotals {
    pub(crate) bytes: u64,
    pub(crate) files: u64,
}

impl FileTotals {
    /// Includes the names in the bytes, as an enforced size does.
    pub(crate) fn with_names(self) -> Self {
        Self { bytes: self.bytes.saturating_add(self.files * NAME_BYTES), ..self }
    }
}

impl std::ops::AddAssign for FileTotals {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.files += other.files;
    }
}

/// What one container takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContainerDisk {
    /// Files of its own.
    pub(crate) own: FileTotals,
    /// Its logs, also those of earlier runs.
    pub(crate) logs: FileTotals,
}

impl ContainerDisk {
    pub(crate) fn total(&self) -> FileTotals {
        let mut total = self.own;
        total += self.logs;
        total
    }
}

/// What a volume takes from its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Medium {
    Disk,
    Memory,
}

/// What one pod takes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskUse {
    pub(crate) containers: SmallMap<String, ContainerDisk>,
    /// By the name of an `emptyDir`.
    pub(crate) volumes: SmallMap<String, (Medium, FileTotals)>,
    pub(crate) claims: SmallMap<String, ClaimUse>,
}

/// What is in a volume that outlives pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClaimUse {
    /// The name of its claim.
    pub(crate) claim: String,
    pub(crate) taken: FileTotals,
    /// Its size, if that is enforced.
    pub(crate) limit: Option<u64>,
}

impl ClaimUse {
    /// Returns the volume's capacity and free space: those of its disk, within its enforced size.
    pub(crate) fn within(&self, disk: FileSystem) -> FileSystem {
        let Some(capacity) = self.limit else { return disk };
        let available = capacity.saturating_sub(self.taken.bytes).min(disk.bytes.available);
        FileSystem { bytes: Availability { capacity, available }, ..disk }
    }
}

impl DiskUse {
    /// Everything that is not in memory.
    pub(crate) fn ephemeral(&self) -> FileTotals {
        let mut total = self.volumes_on(Medium::Disk);
        self.containers.values().for_each(|container| total += container.total());
        total
    }

    /// All volumes of this medium.
    pub(crate) fn volumes_on(&self, medium: Medium) -> FileTotals {
        let mut total = FileTotals::default();
        self.volumes.values().filter(|(on, _)| *on == medium).for_each(|(_, taken)| total += *taken);
        total
    }
}

/// Where a pod's things lie.
#[derive(Clone, Debug, Default)]
pub(crate) struct PodPaths {
    /// By container: its own files, and its logs.
    pub(crate) containers: BTreeMap<String, (PathBuf, ContainerLogs)>,
    pub(crate) volumes: BTreeMap<String, (Medium, PathBuf)>,
    /// By the volume's name: that of its claim, where it lies, and its enforced size.
    pub(crate) claims: BTreeMap<String, (String, PathBuf, Option<u64>)>,
}

/// The findings of one scan that several Pods need.
#[derive(Default)]
pub(crate) struct Scan {
    /// Pods may share a claimed volume.
    claimed: BTreeMap<PathBuf, FileTotals>,
    /// The last directory of logs, with its entries by name. Pods that are neighbours by UID share it.
    logs: (PathBuf, BTreeMap<String, DirEntry>),
}

impl Scan {
    fn logs(&mut self, logs: &ContainerLogs) -> FileTotals {
        let (dir, prefix) = logs.place();
        if self.logs.0 != dir {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
            let named = entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry)));
            self.logs = (dir.to_owned(), named.collect());
        }
        let own = self.logs.1.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix));
        taken(own.filter_map(|(_, entry)| entry.metadata().ok()))
    }
}

/// Walks all of it. Blocks.
pub(crate) fn measure(places: &PodPaths, scan: &mut Scan) -> DiskUse {
    let containers = places.containers.iter().map(|(name, (own, logs))| {
        let own = taken(walk(own).flatten());
        (name.clone(), ContainerDisk { own, logs: scan.logs(logs) })
    });
    let containers = containers.collect();
    let volumes =
        places.volumes.iter().map(|(name, (medium, path))| (name.clone(), (*medium, taken(walk(path).flatten()))));
    let claims = places.claims.iter().map(|(name, (claim, path, limit))| {
        let taken = *scan.claimed.entry(path.clone()).or_insert_with(|| taken(walk(path).flatten()).with_names());
        (name.clone(), ClaimUse { claim: claim.clone(), taken, limit: *limit })
    });
    DiskUse { containers, volumes: volumes.collect(), claims: claims.collect() }
}

/// What these files and directories take.
pub(crate) fn taken(all: impl Iterator<Item = Metadata>) -> FileTotals {
    let mut usage = Usage::default();
    all.for_each(|meta| usage.include(&meta));
    FileTotals { bytes: usage.allocated, files: usage.names }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Layout;
    use dhow_agent::k8s::Pod;
    use serde_json::json;

    #[test]
    fn what_lies_in_a_directory_counts_and_what_a_link_shows_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let elsewhere = dir.path().join("elsewhere");
        std::fs::create_dir_all(data.join("a/b")).unwrap();
        std::fs::write(data.join("a/b/file"), vec![1; 1 << 20]).unwrap();
        std::fs::hard_link(data.join("a/b/file"), data.join("second")).unwrap();
        std::fs::write(&elsewhere, vec![1; 4 << 20]).unwrap();
        std::os::unix::fs::symlink(&elsewhere, data.join("link")).unwrap();
        std::os::unix::fs::symlink(dir.path(), data.join("loop")).unwrap();
        // A file with a hole takes what is in it, not what is said of it.
        std::fs::File::create(data.join("hole")).unwrap().set_len(1 << 30).unwrap();
        let shown = dir.path().join("shown");
        std::fs::create_dir(&shown).unwrap();
        std::fs::write(shown.join("own"), "").unwrap();
        let pod = json!({"metadata": {"namespace": "ns", "name": "web", "uid": "u1"}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let logs = ["c", "shown"].map(|container| Layout::new(dir.path()).logs(&pod, container).unwrap());
        std::fs::create_dir_all(logs[0].file(0).parent().unwrap()).unwrap();
        std::fs::write(logs[0].file(0), vec![1; 1 << 20]).unwrap();
        std::fs::write(logs[0].file(1), "").unwrap();
        let [of_c, of_shown] = logs;
        let places = PodPaths {
            containers: BTreeMap::from([
                ("c".to_owned(), (dir.path().join("never"), of_c)),
                ("shown".to_owned(), (shown, of_shown)),
            ]),
            volumes: BTreeMap::from([("v".to_owned(), (Medium::Disk, data.clone()))]),
            claims: BTreeMap::from([("p".to_owned(), ("claim".to_owned(), data.clone(), None))]),
        };
        let found = measure(&places, &mut Scan::default());
        let (_, volume) = *found.volumes.get("v").unwrap();
        let container = *found.containers.get("c").unwrap();
        let shown = found.containers.get("shown").unwrap();
        assert_eq!((shown.own, shown.logs), (FileTotals { bytes: 0, files: 1 }, FileTotals::default()));
        let logs = container.logs;
        assert_eq!((volume.files, logs.files, container.own), (7, 2, FileTotals::default()));
        assert!([volume, logs].iter().all(|taken| (1 << 20..2 << 20).contains(&taken.bytes)), "{found:?}");
        assert_eq!(found.ephemeral().bytes, volume.bytes + logs.bytes);
        assert_eq!(
            found.claims.get("p"),
            Some(&ClaimUse { claim: "claim".to_owned(), taken: volume.with_names(), limit: None })
        );
    }
}
