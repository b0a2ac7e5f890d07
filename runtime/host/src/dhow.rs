//! Dhow's own interfaces, as `wit/` defines them.

pub(crate) mod kubernetes;
pub(crate) mod pod;
pub(crate) mod serial;
