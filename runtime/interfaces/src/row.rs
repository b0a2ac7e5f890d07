//! Describes an optional interface.

use std::sync::Arc;

use dhow_host::{Guest, Wasi};
use wasmtime::component::{Linker, LinkerInstance};

/// Interfaces that one function links.
pub(crate) struct Row {
    /// Their names, each with the newest version that is linked.
    pub(crate) names: &'static [&'static str],
    /// The engines that link them: [`Wasi::P3`] if they have `async` functions, streams or futures.
    pub(crate) wasi: Wasi,
    pub(crate) add_to_linker: fn(&mut Linker<Guest>) -> wasmtime::Result<()>,
}

/// The name under which a program imports an interface, such as `cache`. `None` for the interface's own name.
pub(crate) type Label = Option<Arc<str>>;

/// An interface whose label selects a store, a server or a secret.
pub(crate) struct LabeledRow {
    /// Its name, with the newest version that is linked.
    pub(crate) name: &'static str,
    pub(crate) link: fn(&mut LinkerInstance<'_, Guest>, Label) -> wasmtime::Result<()>,
}
