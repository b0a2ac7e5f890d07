//! Keeps memory and disk space free: removes unused images and logs, and evicts Pods.

pub(crate) mod eviction;
pub(crate) mod gc;
