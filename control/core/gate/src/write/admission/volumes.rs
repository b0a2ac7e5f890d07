//! Admission of StorageClasses, claims and replicated volumes.

pub(crate) mod last_copy;
pub(crate) mod placement;
pub(crate) mod replication;
pub(crate) mod storage;
