//! Lists an instance's preopened directories, for all versions of WASI.

use wasmtime::component::{HasData, Resource};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemView};
use wasmtime_wasi::p2::bindings::filesystem::preopens;

use super::Guest;
use crate::files::handles::{Area, Location};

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
        let own = self.0.files.own();
        let access = self.0.files.access.clone();
        let mut view = self.0.filesystem();
        let mut directories = preopens::Host::get_directories(&mut view)?;
        if let Some(own) = own {
            let mounted = std::mem::replace(view.ctx, own);
            let found = preopens::Host::get_directories(&mut view);
            *view.ctx = mounted;
            directories.extend(found?);
        }
        if let Some(access) = access {
            let (dir, path) = access.preopened()?;
            directories.push((view.table.push(dir)?, path.to_owned()));
        }
        // The mounts come first.
        for (at, (fd, path)) in directories.iter().enumerate() {
            let area = self.0.files.mounts.get(at).map_or(Area::Own, Area::of);
            self.0.handles.set(fd, Location { area, path: path.trim_end_matches('/').to_owned() }, None);
            self.0.claims.set(fd, self.0.files.claims().get(at).cloned().flatten());
        }
        if let Some(check) = &mut self.0.path_check {
            check.set_preopens(&directories);
        }
        Ok(directories)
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
