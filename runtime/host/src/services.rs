//! The host services of Spin and wasmCloud: databases, brokers, variables and so on.

pub(crate) mod dial;
pub(crate) mod grants;
pub(crate) mod state;
