//! Describes an optional interface.

use dhow_host::{Guest, Wasi};
use wasmtime::component::Linker;

/// Interfaces that one function links.
pub(crate) struct Row {
    /// Their names, each with the newest version that is linked.
    pub(crate) names: &'static [&'static str],
    /// The engines that link them: [`Wasi::P3`] if they have `async` functions, streams or futures.
    pub(crate) wasi: Wasi,
    pub(crate) add_to_linker: fn(&mut Linker<Guest>) -> wasmtime::Result<()>,
}
