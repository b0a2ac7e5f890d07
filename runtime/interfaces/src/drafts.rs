//! Interfaces beyond WASI that guests of other hosts import.

pub(crate) mod blobstore;
pub(crate) mod config;
pub(crate) mod keyvalue;
pub(crate) mod logging;
#[cfg(feature = "services")]
pub(crate) mod otel;
#[cfg(feature = "services")]
pub(crate) mod tls;
