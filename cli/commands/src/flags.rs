//! Groups of flags that `dhow up`, `dhow server` and `dhow agent` share.

#[cfg(feature = "control")]
pub(crate) mod access;
#[cfg(feature = "control")]
pub(crate) mod acme;
#[cfg(feature = "compiler")]
pub(crate) mod compile;
mod ingress;
pub(crate) mod node;
mod node_logs;
#[cfg(feature = "control")]
pub(crate) mod pools;
#[cfg(feature = "control")]
pub(crate) mod ranges;
pub(crate) mod spans;
