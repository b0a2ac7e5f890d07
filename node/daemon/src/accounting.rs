//! Measures what the machine has and what Pods use: processor time, memory and disk space.

pub(crate) mod disk_use;
pub(crate) mod host;
pub(crate) mod set_up_memory;
