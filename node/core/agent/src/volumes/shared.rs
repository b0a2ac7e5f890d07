//! Volumes of the driver `dhow.dev/shared`: directories in a network file system that several nodes have mounted.

use super::claims::{CREATED_ANNOTATION, DATA_FINALIZER, PersistentVolume};

const DRIVER: &str = "dhow.dev/shared";

/// A volume in a share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedVolume {
    /// The name of the PersistentVolume.
    pub name: String,
    /// The name of the share in the agent's settings.
    pub share: String,
    /// The name of its directory in the share.
    pub handle: String,
    /// True if a node has reported the directory's creation. No node creates it after that.
    pub was_created: bool,
    /// False if an administrator has made it for existing data. No node creates its directory then.
    pub is_provisioned: bool,
}

impl SharedVolume {
    /// Returns `None` for a volume of another driver.
    pub(super) fn of(volume: &PersistentVolume) -> Option<Self> {
        let source = volume.spec.csi.as_ref().filter(|source| source.driver == DRIVER)?;
        let share = source.volume_attributes.as_ref().and_then(|attributes| attributes.get("share"));
        Some(Self {
            name: volume.metadata.name.clone().unwrap_or_default(),
            share: share.cloned().unwrap_or_default(),
            handle: source.volume_handle.clone(),
            is_provisioned: volume.metadata.finalizers.iter().flatten().any(|name| name == DATA_FINALIZER),
            was_created: volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(CREATED_ANNOTATION)),
        })
    }

    /// Returns the volume if it has been deleted, its claim is gone, and its reclaim policy removes the data.
    pub fn to_remove(volume: &PersistentVolume) -> Option<Self> {
        Self::of(volume).filter(|_| volume.removal() == Some(true))
    }
}
