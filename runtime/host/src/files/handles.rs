//! Remembers where in the container each of an instance's descriptors is, and how it was opened.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dhow_tree::{Base, PATH_BYTES_MAX, normalize};
use dhow_volume::Flush;
use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor;

use crate::files::devices::Device;
use crate::files::working_dir::Rule;

/// The target of a descriptor.
#[derive(Clone)]
pub(crate) enum Handle {
    Device(Device),
    File {
        /// The flush after each write, for `O_SYNC` and `O_DSYNC`.
        sync: Option<Flush>,
        /// Its path, if it is a file of the image, which must be copied before it is changed or locked.
        in_image: Option<String>,
    },
    Directory {
        base: Base,
        /// Set if the descriptor holds only a placeholder, because the directory is known by its path.
        is_by_path: bool,
        rule: Option<Arc<Rule>>,
    },
}

#[derive(Default)]
pub(crate) struct Handles {
    by_handle: BTreeMap<u32, Handle>,
    /// The descriptors in read-only volumes that end with their Pod. Those of the type `image` show the files that the node
    /// keeps for all namespaces.
    pub(crate) may_be_shared: BTreeSet<u32>,
    /// Whether the instance has used files that others may change. Its calls set this on other threads.
    has_used_volume: Option<Arc<AtomicBool>>,
    /// Whether the instance has called `initial-cwd`.
    pub(crate) has_asked_for_working_dir: bool,
}

impl Handles {
    /// Records a new descriptor. Every new descriptor needs this, because handles are reused.
    pub(crate) fn set(&mut self, fd: &Resource<Descriptor>, handle: Handle) {
        self.by_handle.insert(fd.rep(), handle);
        self.may_be_shared.remove(&fd.rep());
    }

    pub(crate) fn close(&mut self, fd: &Resource<Descriptor>) {
        self.by_handle.remove(&fd.rep());
    }

    pub(crate) fn get(&self, fd: &Resource<Descriptor>) -> Option<&Handle> {
        self.by_handle.get(&fd.rep())
    }

    /// Returns the canonical form of a file's path that is relative to a directory, without looking at any file.
    pub(crate) fn literal_path(&self, dir: &Resource<Descriptor>, path: &str) -> Option<String> {
        let Handle::Directory { base, .. } = self.get(dir)? else { return None };
        let names_file =
            (1..PATH_BYTES_MAX).contains(&path.len()) && !path.starts_with('/') && !path.ends_with(['/', '.']);
        names_file.then(|| normalize(&format!("{}/{path}", base.path())))
    }

    pub(crate) fn device(&self, fd: &Resource<Descriptor>) -> Option<Device> {
        if let Handle::Device(device) = self.get(fd)? { Some(*device) } else { None }
    }

    pub(crate) fn sync(&self, fd: &Resource<Descriptor>) -> Option<Flush> {
        if let Handle::File { sync, .. } = self.get(fd)? { *sync } else { None }
    }

    pub(crate) fn volume_use(&mut self) -> Arc<AtomicBool> {
        self.has_used_volume.get_or_insert_default().clone()
    }

    pub(crate) fn has_used_volume(&self) -> bool {
        self.has_used_volume.as_ref().is_some_and(|has| has.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_found_from_any_directory() {
        let too_long = format!("{}null", "./".repeat(PATH_BYTES_MAX));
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
            let mut handles = Handles::default();
            let fd = Resource::new_borrow(0);
            handles.set(&fd, Handle::Directory { base: Base::at(dir), is_by_path: true, rule: None });
            assert_eq!(
                handles.literal_path(&fd, relative).and_then(|path| Device::at(&path)),
                device,
                "{dir} {relative}"
            );
        }
    }
}
