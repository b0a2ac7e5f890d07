//! Accounting and limits shared by a container's instances: memory, files and memory-backed volumes.

pub(crate) mod file_account;
pub(crate) mod memory;
pub(crate) mod quota;
