//! Accounting and limits shared by a container's instances: processor time, memory, files and memory-backed volumes.

pub(crate) mod background;
pub(crate) mod cpu;
pub(crate) mod file_account;
pub(crate) mod memory;
pub(crate) mod quota;
pub(crate) mod unsaved;
