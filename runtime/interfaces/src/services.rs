//! The host services of Spin and wasmCloud: databases, brokers, variables and so on.

#[cfg_attr(not(feature = "services"), allow(dead_code))]
pub(crate) mod broker;
#[cfg(feature = "services")]
pub(crate) mod llm;
#[cfg(feature = "services")]
pub(crate) mod messaging;
pub(crate) mod mqtt;
#[cfg(feature = "services")]
pub(crate) mod mysql;
#[cfg(feature = "services")]
pub(crate) mod pbkdf2;
#[cfg_attr(not(feature = "services"), allow(dead_code, unused_imports))]
pub(crate) mod pool;
#[cfg(feature = "services")]
pub(crate) mod postgres;
#[cfg(feature = "services")]
pub(crate) mod redis;
#[cfg(feature = "services")]
pub(crate) mod secrets;
pub(crate) mod spin_http;
#[cfg(feature = "services")]
pub(crate) mod sql;
#[cfg(feature = "services")]
pub(crate) mod sqlite;
#[cfg(feature = "services")]
pub(crate) mod variables;
