//! The host services of Spin and wasmCloud: databases, brokers, variables and so on.

pub(crate) mod dial;
pub(crate) mod grants;
#[cfg(feature = "llm")]
pub(crate) mod llm;
#[cfg(feature = "otel")]
pub(crate) mod otel;
#[cfg(any(feature = "mqtt", feature = "mysql", feature = "postgres", feature = "redis"))]
pub(crate) mod pool;
pub(crate) mod spin_http;
pub(crate) mod state;
#[cfg(feature = "tls")]
pub(crate) mod tls;
#[cfg(feature = "variables")]
pub(crate) mod variables;
