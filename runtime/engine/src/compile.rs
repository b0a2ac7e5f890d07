//! Turns a WebAssembly file into runnable native code: inspect, adapt, compile, cache.

#[cfg(feature = "compiler")]
mod adapt;
pub(crate) mod cache;
pub(crate) mod features;
pub(crate) mod inspect;
pub(crate) mod linkers;
mod module;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod refusals;
pub(crate) mod remote_compiler;
pub(crate) mod target;
#[cfg(feature = "compiler")]
pub(crate) mod translate;
