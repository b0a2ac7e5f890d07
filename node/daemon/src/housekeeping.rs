//! Keeps memory and disk space free: removes unused images and logs, and evicts Pods. Repairs damaged images.

pub(crate) mod eviction;
pub(crate) mod gc;
pub(crate) mod repair;
