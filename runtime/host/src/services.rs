//! The host services of Spin and wasmCloud: databases, brokers, variables and so on.

pub(crate) mod dial;
pub(crate) mod grants;
#[cfg(any(feature = "mqtt", feature = "mysql", feature = "postgres", feature = "redis"))]
pub(crate) mod pool;
pub(crate) mod state;
#[cfg(feature = "variables")]
pub(crate) mod variables;
