//! Turns a WebAssembly file into runnable native code: inspect, adapt, compile, cache.

pub(crate) mod account;
#[cfg(feature = "compiler")]
mod adapt;
pub(crate) mod address_space;
mod bounds;
pub(crate) mod bundle;
pub(crate) mod cache;
#[cfg(feature = "compiler")]
mod candidates;
#[cfg(feature = "compiler")]
mod compose;
#[cfg(feature = "compiler")]
mod confine;
pub(crate) mod dedicated_pool;
pub(crate) mod features;
mod go;
pub(crate) mod inspect;
mod interfaces;
pub(crate) mod limits;
pub(crate) mod linkers;
pub(crate) mod loader;
mod module;
pub(crate) mod pod;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod progress;
mod queue;
pub(crate) mod refusals;
pub(crate) mod remote_compiler;
pub(crate) mod resident;
pub(crate) mod target;
#[cfg(feature = "compiler")]
pub(crate) mod translate;
mod type_imports;
