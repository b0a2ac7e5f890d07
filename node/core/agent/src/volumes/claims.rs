//! Resolves PersistentVolumeClaims to volumes on this node, and decides when the node releases them.

use std::collections::BTreeMap;

use dhow_api::Tree;
use dhow_api::quantity::Quantity;
use serde::Deserialize;

use super::{SharedVolume, VolumeContent};
use crate::env::{ClaimedVolume, Objects, PodLocation};
use crate::k8s::{
    CSIPersistentVolumeSource, HostPathVolumeSource, LocalVolumeSource, ObjectMeta, ObjectReference, Pod,
    Quantity as Amount, Volume, VolumeNodeAffinity,
};

/// The driver whose volumes are directories of one node.
pub const LOCAL_DRIVER: &str = "dhow.dev/local";
/// The driver whose volumes have copies on several nodes.
const REPLICATED_DRIVER: &str = "dhow.dev/replicated";
/// Holds the replication record of a replicated volume, or of a local one that has been moved.
const RECORD_ANNOTATION: &str = "dhow.dev/replication";
/// By which label a volume names its node.
const HOSTNAME: &str = "kubernetes.io/hostname";
/// Keeps a volume until its node has let go of what it held.
pub const DATA_FINALIZER: &str = "dhow.dev/local-volume";
/// Set on a volume once its node has created the directory.
pub const CREATED_ANNOTATION: &str = "dhow.dev/volume-created";
/// Keeps a volume that a claim is bound to.
const PROTECTION: &str = "kubernetes.io/pv-protection";

/// A [PersistentVolume], as far as a node looks at it. Of the sources only those that it has: the code that decodes the
/// other twenty would be a hundredth of a small agent.
///
/// [PersistentVolume]: https://kubernetes.io/docs/reference/kubernetes-api/config-and-storage-resources/persistent-volume-v1/
#[derive(Clone, Debug, Default, Deserialize)]
pub struct PersistentVolume {
    /// Its name, and whether it is being deleted.
    #[serde(default)]
    pub metadata: ObjectMeta,
    #[serde(default)]
    pub spec: PersistentVolumeSpec,
}

/// The specification of a [`PersistentVolume`]; the fields are those of Kubernetes.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PersistentVolumeSpec {
    capacity: Option<BTreeMap<String, Amount>>,
    claim_ref: Option<ObjectReference>,
    pub(super) csi: Option<CSIPersistentVolumeSource>,
    host_path: Option<HostPathVolumeSource>,
    local: Option<LocalVolumeSource>,
    node_affinity: Option<VolumeNodeAffinity>,
    persistent_volume_reclaim_policy: Option<String>,
    volume_mode: Option<String>,
}

/// The part of a [`PersistentVolume`] that its replication needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication<'a> {
    /// The name of its directory.
    pub handle: &'a str,
    /// The JSON of its record.
    pub record: &'a str,
    /// True if it is a local volume, which has a record only to be moved.
    pub is_local: bool,
    /// True if HTTP responses wait until the copies have their writes.
    pub hold_responses: bool,
    /// Set once nodes must release the volume: whether they remove its content.
    pub removal: Option<bool>,
}

impl PersistentVolume {
    /// Returns `None` unless the volume has a replication record.
    pub fn replication(&self) -> Option<Replication<'_>> {
        let source = self.spec.on_disk()?;
        Some(Replication {
            handle: &source.volume_handle,
            record: self.metadata.annotations.as_ref()?.get(RECORD_ANNOTATION)?,
            is_local: source.driver == LOCAL_DRIVER,
            hold_responses: flag(source, "holdResponses").unwrap_or(false),
            removal: self.removal(),
        })
    }

    /// The writes to a replicated volume also take the disks of nodes on which its Pod may not run, so it is the default.
    pub fn is_size_enforced(&self) -> bool {
        self.spec
            .on_disk()
            .is_some_and(|source| flag(source, "enforceSize").unwrap_or(source.driver == REPLICATED_DRIVER))
    }

    /// Checks whether Pods use the copy on this node: the only one, or the primary.
    pub fn is_led_by(&self, node: &str) -> bool {
        let is_primary =
            |it: Replication<'_>| serde_json::from_str::<Tree>(it.record).is_ok_and(|it| it["primary"] == node);
        self.replication().map_or_else(|| lies_on(&self.spec, node), is_primary)
    }

    pub fn removal(&self) -> Option<bool> {
        let has = |name: &str| self.metadata.finalizers.iter().flatten().any(|one| one == name);
        let due = self.metadata.deletion_timestamp.is_some() && has(DATA_FINALIZER) && !has(PROTECTION);
        due.then(|| self.spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete"))
    }
}

impl PersistentVolumeSpec {
    /// Returns the source if its driver keeps the data on the disks of nodes.
    fn on_disk(&self) -> Option<&CSIPersistentVolumeSource> {
        self.csi.as_ref().filter(|source| [LOCAL_DRIVER, REPLICATED_DRIVER].contains(&source.driver.as_str()))
    }
}

fn flag(source: &CSIPersistentVolumeSource, attribute: &str) -> Option<bool> {
    Some(source.volume_attributes.as_ref()?.get(attribute)? != "false")
}

/// The claim that a volume is of; one that the pod brings along has a name that follows from the pod's.
pub fn claim_name(pod: &Pod, volume: &Volume) -> Option<String> {
    match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => Some(source.claim_name.clone()),
        (None, Some(_)) => Some(format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name)),
        (None, None) => None,
    }
}

/// What a claim's volume is here; `Ok(None)` if it is of a type that this node does not have.
pub(super) fn claimed(
    pod: &Pod,
    name: &str,
    place: &PodLocation,
    objects: &Objects,
) -> Result<Option<VolumeContent>, String> {
    let Some(ClaimedVolume { claim, volume }) = objects.claims.get(name) else {
        return Err(format!("persistentvolumeclaim \"{name}\" not found"));
    };
    if claim.metadata.deletion_timestamp.is_some() {
        return Err(format!("persistentvolumeclaim \"{name}\" is being deleted"));
    }
    let own = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let is_ephemeral =
        own.filter(|volume| volume.ephemeral.is_some()).any(|volume| claim_name(pod, volume).as_deref() == Some(name));
    let owners = claim.metadata.owner_references.iter().flatten();
    if is_ephemeral && !owners.map(|owner| owner.uid.as_str()).any(|uid| Some(uid) == pod.metadata.uid.as_deref()) {
        return Err(format!("persistentvolumeclaim \"{name}\" was not created for this pod (pod is not owner)"));
    }
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default();
    let Some(volume @ PersistentVolume { metadata, spec }) = volume.as_ref().filter(|_| phase == "Bound") else {
        return Err(format!("persistentvolumeclaim \"{name}\" has no volume: its phase is \"{phase}\""));
    };
    let of = spec.claim_ref.as_ref().and_then(|of| of.uid.as_deref());
    if of.is_none() || of != claim.metadata.uid.as_deref() {
        return Err(format!("the volume of persistentvolumeclaim \"{name}\" is bound to another claim"));
    }
    if spec.volume_mode.as_deref() == Some("Block") {
        return Err("block volumes are not supported; use volumeMode Filesystem".to_owned());
    }
    Ok(if let Some(source) = spec.on_disk() {
        let is_replicated = source.driver == REPLICATED_DRIVER || volume.replication().is_some();
        // What lies on another node's disk would be found empty here.
        if !is_replicated && !lies_on(spec, &place.node_name) {
            return Err("the volume is on another node".to_owned());
        }
        Some(VolumeContent::Local {
            handle: source.volume_handle.clone(),
            volume: metadata.name.clone().unwrap_or_default(),
            is_replicated,
            was_created: is_replicated
                || metadata.annotations.as_ref().is_some_and(|all| all.contains_key(CREATED_ANNOTATION)),
            size_limit: capacity(spec).filter(|_| volume.is_size_enforced()),
        })
    } else if let Some(shared) = SharedVolume::of(volume) {
        if spec.csi.as_ref().is_some_and(|source| source.read_only == Some(true)) {
            return Err("spec.csi.readOnly of a PersistentVolume is not supported; set readOnly in the Pod".to_owned());
        }
        Some(VolumeContent::Shared(shared))
    } else if let Some(source) = &spec.local {
        Some(VolumeContent::HostPath { path: source.path.clone(), kind: "Directory".to_owned() })
    } else {
        let host = spec.host_path.as_ref();
        host.map(|source| VolumeContent::HostPath {
            path: source.path.clone(),
            kind: source.type_.clone().unwrap_or_default(),
        })
    })
}

/// Whether a volume names this node as the only one where it can be used.
fn lies_on(spec: &PersistentVolumeSpec, node: &str) -> bool {
    let required = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
    let Some([term]) = required.map(|required| required.node_selector_terms.as_slice()) else { return false };
    term.match_expressions.iter().flatten().any(|one| {
        let values = one.values.as_deref().unwrap_or_default();
        one.key == HOSTNAME && one.operator == "In" && matches!(values, [only] if only == node)
    })
}

/// The handle of a volume that can be on this node's disk, and how many bytes it is for now: it may grow while pods have it.
pub fn size(volume: &PersistentVolume, node: &str) -> Option<(String, u64)> {
    let spec = Some(&volume.spec).filter(|spec| lies_on(spec, node) || volume.replication().is_some())?;
    let source = spec.on_disk()?;
    Some((source.volume_handle.clone(), capacity(spec)?))
}

/// Returns the directory that a volume names on this node: its share, if it has one, and its handle. Several volumes can
/// name one directory.
pub fn directory(volume: &PersistentVolume, node: &str) -> Option<(Option<String>, String)> {
    match super::SharedVolume::of(volume) {
        Some(shared) => Some((Some(shared.share), shared.handle)),
        None => size(volume, node).map(|(handle, _)| (None, handle)),
    }
}

fn capacity(spec: &PersistentVolumeSpec) -> Option<u64> {
    u64::try_from(Quantity::parse(&spec.capacity.as_ref()?.get("storage")?.0).ok()?.value()).ok()
}

/// Returns the handle of a deleted volume that this node must release, and whether to remove its content. A volume is
/// released only after its claim is gone, and its content is removed only if its reclaim policy requires it.
pub fn to_release(volume: &PersistentVolume, node: &str) -> Option<(String, bool)> {
    let spec = &volume.spec;
    let source = spec.csi.as_ref().filter(|source| source.driver == LOCAL_DRIVER)?;
    // Each member of a volume with a record releases its own copy.
    let removed = volume.removal().filter(|_| lies_on(spec, node) && volume.replication().is_none())?;
    Some((source.volume_handle.clone(), removed))
}
