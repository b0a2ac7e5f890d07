//! The steps of opening a path that all versions of WASI share.

use std::io;
use std::path::Path;

use rustix::fs::fstat;
use wasmtime::component::{Resource, ResourceTableError};
use wasmtime_wasi::filesystem::Descriptor;

use super::FilesystemView;
use crate::accounts::file_account::file_of;
use crate::files::claims::Open;
use crate::files::devices::Device;
use crate::files::handles::{Area, Location};

/// A new descriptor, if the path names a device. Each version of WASI converts the two errors to its own.
type DeviceResult = Result<io::Result<Option<Resource<Descriptor>>>, ResourceTableError>;

impl FilesystemView<'_> {
    pub(crate) fn open_device(&mut self, location: &Location, open: Open) -> DeviceResult {
        let Area::Device(device) = location.area else { return Ok(Ok(None)) };
        let fd = match device.open(open) {
            Ok(descriptor) => self.inner.table.push(descriptor)?,
            Err(error) => return Ok(Err(error)),
        };
        self.claims.set(&fd, None);
        self.handles.set(&fd, location.clone(), None);
        if device == Device::StopNotice {
            self.stop.set_expected();
        }
        Ok(Ok(Some(fd)))
    }

    /// Returns a descriptor for reading a device's metadata, which the caller must delete.
    pub(crate) fn device_at(&mut self, dir: &Resource<Descriptor>, path: &str) -> DeviceResult {
        let Area::Device(device) = self.handles.locate(dir, path).area else { return Ok(Ok(None)) };
        Ok(match device.host_file() {
            Ok(file) => Ok(Some(self.inner.table.push(Descriptor::File(file))?)),
            Err(error) => Err(error),
        })
    }

    /// Records a file or directory that has been opened.
    pub(crate) fn note_opened(
        &mut self,
        fd: &Resource<Descriptor>,
        location: Location,
        open: Open,
    ) -> Result<(), ResourceTableError> {
        let file = file_of(self.inner.table.get(fd)?);
        // The mount of a single file is a hard link, on the node's own disk.
        let is_mounted = || location.area == Area::MountedFiles && fstat(file).is_ok_and(|stat| stat.st_nlink > 1);
        if (open.write || open.changes()) && !is_mounted() {
            self.note_written(&location);
        }
        self.handles.set(fd, location, open.sync);
        Ok(())
    }

    /// Reports a file, unless the node provides it, like that for the termination message.
    pub(crate) fn note_written(&self, Location { area, path }: &Location) {
        let path = Path::new(path);
        let beside = self.scratch.iter().filter(|dir| path.parent() == Some(Path::new(&dir.guest)));
        if *area == Area::Volume {
            self.account.note_saved(path);
        } else if !beside.flat_map(|dir| &dir.files).any(|(name, _)| path.ends_with(name)) {
            self.account.note_unsaved(path);
        }
    }
}
