//! Limits the files of a Pod's ConfigMap, Secret, downward API and projected volumes.
//!
//! A short Pod can list one large value under thousands of paths, or mount one directory thousands of times.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::{FilePlan, VolumeFault, plain};
use crate::env::PodLocation;
use crate::k8s::{Pod, VolumeMount};
use crate::{eviction, spec};

/// A Pod may have as many bytes as its memory limit, within this range.
const BYTES_MIN: usize = 16 << 20;
const BYTES_MAX: usize = 128 << 20;
/// A file or directory in memory takes at least one page.
const NAME_BYTES_IN_MEMORY: usize = 4096;
const NAME_BYTES_ON_DISK: usize = 512;

/// The bytes that a Pod's files take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileBytes {
    pub total: usize,
    /// The part in volumes with Secrets or tokens, which stays in memory while the Pod exists.
    pub in_memory: usize,
}

pub(super) struct Budget<'a> {
    pub(super) used: FileBytes,
    max: usize,
    /// The mounts of all containers, by the name of their volume.
    mounts: BTreeMap<&'a str, Vec<&'a VolumeMount>>,
}

impl<'a> Budget<'a> {
    pub(super) fn of(pod: &'a Pod, place: &PodLocation) -> Self {
        let of_containers = || eviction::containers(pod).map(|it| Some(spec::limit(it, "memory")?.value())).sum();
        let limit = spec::pod_limit(pod, "memory").map(|limit| limit.value()).or_else(of_containers);
        let max = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(BYTES_MAX).clamp(BYTES_MIN, BYTES_MAX);
        // The node's memory for all Pods' files still bounds an exempt Pod.
        let of_node = usize::try_from(place.allocatable_memory / 4).unwrap_or(0).max(BYTES_MAX);
        let max = if place.predates_limits(pod) { of_node } else { max };
        let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
        let mut mounts = BTreeMap::<&str, Vec<_>>::new();
        for mount in containers.flat_map(|container| container.volume_mounts.iter().flatten()) {
            mounts.entry(&mount.name).or_default().push(mount);
        }
        Self { used: FileBytes::default(), max, mounts }
    }

    pub(super) fn add(&mut self, volume: &str, is_secret: bool, path: &str, len: usize) -> Result<(), VolumeFault> {
        let name_bytes = if is_secret { NAME_BYTES_IN_MEMORY } else { NAME_BYTES_ON_DISK };
        let bytes = len + path.split('/').count() * name_bytes;
        if self.used.total + bytes > self.max {
            return Err(VolumeFault::TooLarge { volume: volume.to_owned(), mebibytes: self.max >> 20 });
        }
        self.used.total += bytes;
        self.used.in_memory += if is_secret { bytes } else { 0 };
        Ok(())
    }

    /// Counts the files again for each `subPath` mount, which keeps its own version. A `subPathExpr` may select any.
    pub(super) fn add_sub_paths(
        &mut self,
        volume: &str,
        is_secret: bool,
        files: &BTreeMap<String, FilePlan>,
    ) -> Result<(), VolumeFault> {
        for mount in self.mounts.remove(volume).unwrap_or_default() {
            let path = mount.sub_path.as_deref().and_then(plain).unwrap_or_default();
            let prefix = match mount.sub_path_expr.as_deref() {
                Some("") | None if path.is_empty() => continue,
                Some("") | None => format!("{path}/"),
                Some(_) => String::new(),
            };
            let below = files.range::<str, _>((Bound::Included(&*prefix), Bound::Unbounded));
            for (path, file) in below.take_while(|(it, _)| it.starts_with(&prefix)).chain(files.get_key_value(&path)) {
                self.add(volume, is_secret, path, file.bytes.len())?;
            }
        }
        Ok(())
    }
}
