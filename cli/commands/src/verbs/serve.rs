//! Commands that run nodes and control nodes.

pub(crate) mod agent;
#[cfg(feature = "control")]
pub(crate) mod background;
#[cfg(feature = "compiler")]
pub(crate) mod compile_worker;
#[cfg(feature = "control")]
pub(crate) mod server;
#[cfg(feature = "control")]
pub(crate) mod up;
