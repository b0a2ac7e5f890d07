//! Remembers where in the container each of an instance's descriptors is, and how it was opened.

use std::collections::BTreeMap;

use dhow_runtime_contract::Mount;
use dhow_volume::Flush;
use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor;

use crate::files::devices::Device;

/// The longest path that is remembered, as on Linux. A deeper file goes by the path of a directory above it.
const PATH_BYTES_MAX: usize = 4096;

/// A part of a container's file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Area {
    #[default]
    Volume,
    /// A directory of the container's own, into which single files of volumes are linked.
    MountedFiles,
    /// The image, the scratch directories and the files of the service account.
    Own,
    Device(Device),
}

impl Area {
    pub(crate) fn of(mount: &Mount) -> Self {
        match mount.volume {
            Some(_) => Self::Volume,
            None if mount.guest == "/" && mount.read_only => Self::Own,
            None => Self::MountedFiles,
        }
    }
}

/// A path as the guest named it. Symbolic links and later renames are not followed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Location {
    pub(crate) area: Area,
    /// Absolute and normalized. The root is empty.
    pub(crate) path: String,
}

impl Location {
    fn join(&self, relative: &str) -> Self {
        let mut path = self.path.clone();
        let mut is_exact = !relative.starts_with('/');
        for name in relative.split('/').take(PATH_BYTES_MAX) {
            match name {
                "" | "." => {}
                ".." => path.truncate(path.rfind('/').unwrap_or(0)),
                _ if path.len() + name.len() < PATH_BYTES_MAX => path.extend(["/", name]),
                _ => {
                    is_exact = false;
                    break;
                }
            }
        }
        let is_file = is_exact && !relative.ends_with(['/', '.']) && !relative.is_empty();
        let area = match self.area {
            Area::Device(_) => Area::Own,
            area => Device::at(&path).filter(|_| is_file).map_or(area, Area::Device),
        };
        Self { area, path }
    }
}

struct Opened {
    location: Location,
    /// What follows each write, for `O_SYNC` and `O_DSYNC`.
    sync: Option<Flush>,
}

#[derive(Default)]
pub(crate) struct Handles {
    by_handle: BTreeMap<u32, Opened>,
    /// Whether the instance has used files that others may change.
    pub(crate) has_used_volume: bool,
}

impl Handles {
    /// Records a new descriptor. Every new descriptor needs this, because handles are reused.
    pub(crate) fn set(&mut self, fd: &Resource<Descriptor>, location: Location, sync: Option<Flush>) {
        self.by_handle.insert(fd.rep(), Opened { location, sync });
    }

    pub(crate) fn close(&mut self, fd: &Resource<Descriptor>) {
        self.by_handle.remove(&fd.rep());
    }

    /// Returns the location of a path that is relative to a directory.
    pub(crate) fn locate(&self, dir: &Resource<Descriptor>, path: &str) -> Location {
        self.by_handle.get(&dir.rep()).map(|dir| dir.location.join(path)).unwrap_or_default()
    }

    pub(crate) fn device(&self, fd: &Resource<Descriptor>) -> Option<Device> {
        if let Area::Device(device) = self.area(fd) { Some(device) } else { None }
    }

    pub(crate) fn sync(&self, fd: &Resource<Descriptor>) -> Option<Flush> {
        self.by_handle.get(&fd.rep())?.sync
    }

    /// Records an operation on a descriptor.
    pub(crate) fn note_use(&mut self, fd: &Resource<Descriptor>) {
        self.has_used_volume |= matches!(self.area(fd), Area::Volume | Area::MountedFiles);
    }

    fn area(&self, fd: &Resource<Descriptor>) -> Area {
        self.by_handle.get(&fd.rep()).map(|opened| opened.location.area).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_found_from_any_directory() {
        let too_long = format!("null/{}", "x".repeat(PATH_BYTES_MAX));
        for (dir, relative, device) in [
            ("/dev", "stdout", Some(Device::Stdout)),
            ("", "./dev//null", Some(Device::Null)),
            ("", "proc/self/fd/2", Some(Device::Stderr)),
            ("/dev", "fd/../zero", Some(Device::Zero)),
            ("/data", "dev/null", None),
            ("/dev", "termination-log", None),
            ("/dev", "/null", None),
            ("/dev", "null/", None),
            ("/dev", &too_long, None),
        ] {
            let found = Location { area: Area::Own, path: dir.to_owned() }.join(relative);
            assert_eq!(found.area, device.map_or(Area::Own, Area::Device), "{dir} {relative}");
        }
    }
}
