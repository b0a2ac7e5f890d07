//! Controllers for PersistentVolumes and their claims.

pub(super) mod ephemeral_volume;
pub(super) mod persistent_volume;
pub(super) mod replication;
pub(super) mod set_aside;
pub(super) mod snapshots;
pub(super) mod volume_protection;
