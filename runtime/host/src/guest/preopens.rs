//! Lists an instance's preopened directories, for all versions of WASI.
//!
//! They are all handles into one tree, and hold no file of the node. The root would suffice, but programs look for their
//! mounts by name.

use wasmtime::component::{HasData, Resource};
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::p2::bindings::filesystem::preopens;

use super::Guest;

/// The state behind `wasi:filesystem/preopens`.
pub(crate) struct Preopens<'a>(&'a mut Guest);

impl Guest {
    pub(crate) fn preopens(&mut self) -> Preopens<'_> {
        Preopens(self)
    }
}

impl Preopens<'_> {
    /// The directories that the guest sees, each time with new handles.
    pub(crate) fn directories(&mut self) -> wasmtime::Result<Vec<(Resource<Descriptor>, String)>> {
        let start = self.0.start.clone();
        self.0.guarded_files().preopen(&start)
    }
}

impl preopens::Host for Preopens<'_> {
    fn get_directories(&mut self) -> wasmtime::Result<Vec<(Resource<Descriptor>, String)>> {
        self.directories()
    }
}

pub(crate) struct Directories;

impl HasData for Directories {
    type Data<'a> = Preopens<'a>;
}
