//! Interfaces beyond WASI that guests of other hosts import, each behind a cargo feature.

#[cfg(feature = "blobstore")]
pub(crate) mod blobstore;
#[cfg(feature = "config")]
pub(crate) mod config;
#[cfg(feature = "keyvalue")]
pub(crate) mod keyvalue;
#[cfg(feature = "logging")]
pub(crate) mod logging;
#[cfg(feature = "otel")]
pub(crate) mod otel;
#[cfg(feature = "tls")]
pub(crate) mod tls;
