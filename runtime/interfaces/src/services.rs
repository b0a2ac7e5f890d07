//! The host services of Spin and wasmCloud: databases, brokers, variables and so on.

#[cfg(any(feature = "messaging", feature = "mqtt", feature = "redis"))]
#[cfg_attr(not(feature = "redis"), allow(dead_code))]
pub(crate) mod broker;
#[cfg(feature = "llm")]
pub(crate) mod llm;
#[cfg(feature = "messaging")]
pub(crate) mod messaging;
#[cfg(feature = "mqtt")]
pub(crate) mod mqtt;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
#[cfg(feature = "pbkdf2")]
pub(crate) mod pbkdf2;
#[cfg(any(feature = "mqtt", feature = "mysql", feature = "postgres", feature = "redis", feature = "sqlite"))]
#[cfg_attr(not(feature = "services"), allow(dead_code, unused_imports))]
pub(crate) mod pool;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(feature = "redis")]
pub(crate) mod redis;
#[cfg(feature = "secrets")]
pub(crate) mod secrets;
pub(crate) mod spin_http;
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) mod sql;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;
#[cfg(feature = "variables")]
pub(crate) mod variables;
