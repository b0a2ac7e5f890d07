//! What the instances of a container use together, and the limits of it: memory, files, volumes in memory.

pub(crate) mod file_account;
pub(crate) mod memory;
pub(crate) mod quota;
