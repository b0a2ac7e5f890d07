//! Counts the open files of a container and the bytes it reads and writes, and finds the quota of its volumes in memory.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use dhow_switch::descriptors;
use dhow_tasks::Share;
use dhow_tree::Layer;
use dhow_volume::{Volume, Volumes};
use parking_lot::Mutex;
use wasmtime_wasi::filesystem::Descriptor;

use crate::accounts::quota::{Quota, Quotas, path_of};
use crate::accounts::unsaved::{Unsaved, WorkingDirNotice, is_temporary};

/// Files and directories that a container may have open, what a Linux process may unless it is told otherwise. The node
/// has a descriptor for each. Beyond it opening fails.
pub(crate) const OPEN_FILES_MAX: usize = 1024;

/// The paths in each list of [`WrittenFiles`]. Further ones are left out.
const WRITTEN_FILES_MAX: usize = 100;

/// The files that were opened for writing, except temporary ones.
#[derive(Clone, Debug, Default)]
pub struct WrittenFiles {
    /// Those in volumes.
    pub in_volumes: BTreeSet<String>,
    /// Those that end with their container.
    pub unsaved: BTreeSet<String>,
}

/// What the guests of one container do with files.
#[derive(Debug, Default)]
pub struct FileAccount {
    open: Arc<Mutex<Open>>,
    reads: AtomicU64,
    read_bytes: AtomicU64,
    writes: AtomicU64,
    written_bytes: AtomicU64,
    /// The volumes whose size is enforced, by the host side of their mounts.
    quotas: Box<[(PathBuf, Arc<Quota>)]>,
    /// Whose share of the node's descriptors its files use.
    namespace: Arc<str>,
    /// The claims of the node.
    volumes: Option<Volumes>,
    unsaved: Mutex<Option<Box<Unsaved>>>,
    written: Option<Arc<Mutex<WrittenFiles>>>,
    /// The state of the writable layer, which commands share and which outlasts dormancy.
    pub(crate) layer: Arc<Layer>,
    /// The byte ranges that its instances have locked.
    pub(crate) locked_ranges: AtomicUsize,
}

/// The files that are open, and those that are being opened. A stream keeps its file open after the guest has let go of
/// the descriptor: so it is the files that are counted.
#[derive(Debug, Default)]
pub(crate) struct Open {
    pub(crate) files: Vec<Weak<File>>,
    coming: usize,
}

/// What was read and written so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileUse {
    /// Operations that read something.
    pub reads: u64,
    /// Bytes that they read.
    pub read_bytes: u64,
    /// Operations that wrote something.
    pub writes: u64,
    /// Bytes that they wrote.
    pub written_bytes: u64,
}

impl FileAccount {
    /// Of a container that sees these directories, in which so many bytes may be held by it and others.
    pub fn new(node: &Quotas, size_limits: &[(PathBuf, u64)]) -> Self {
        let open = Arc::<Mutex<Open>>::default();
        let quotas = size_limits.iter().map(|(dir, max)| (dir.clone(), node.join(dir, *max, &open))).collect();
        Self { open, quotas, ..Self::default() }
    }

    /// Makes changes in the directories of these claims pass their volumes.
    pub fn with_volumes(self, volumes: Volumes) -> Self {
        Self { volumes: Some(volumes), ..self }
    }

    /// Lists the files that it writes.
    pub fn with_list(self, written: Option<Arc<Mutex<WrittenFiles>>>) -> Self {
        Self { written, ..self }
    }

    /// Counts its files toward this namespace's share of the node's descriptors.
    pub fn in_namespace(self, namespace: &str) -> Self {
        // One copy of each name, because a dormant container keeps its account.
        static NAMES: Mutex<BTreeSet<Arc<str>>> = Mutex::new(BTreeSet::new());
        let mut names = NAMES.lock();
        let namespace = names.get(namespace).cloned().unwrap_or_else(|| {
            names.retain(|name| Arc::strong_count(name) > 1);
            namespace.into()
        });
        names.insert(namespace.clone());
        Self { namespace, ..self }
    }

    pub fn namespace(&self) -> &Arc<str> {
        &self.namespace
    }

    /// See [`Volumes::allows_new_formats`].
    pub fn allows_new_formats(&self) -> bool {
        self.volumes.as_ref().is_none_or(Volumes::allows_new_formats)
    }

    /// Returns the volume of the claim whose directory is the host side of a mount.
    pub(crate) fn volume(&self, host: &Path) -> Option<Arc<Volume>> {
        self.volumes.as_ref()?.find(host)
    }

    /// What bounds a file, or the files of a directory, beyond their disk. Fails if it lies so deep that nobody can tell.
    pub fn quota(&self, of: &impl AsRawFd) -> io::Result<Option<Arc<Quota>>> {
        if self.quotas.is_empty() {
            return Ok(None);
        }
        let path = path_of(of)?;
        Ok(self.quotas.iter().map(|(_, quota)| quota).find(|quota| quota.covers(&path)).cloned())
    }

    /// Returns the quota of a claim, which holds for its files at any depth.
    pub fn claim_quota(&self, volume: &Volume) -> Option<Arc<Quota>> {
        self.quotas.iter().find(|(dir, _)| dir == volume.dir()).map(|(_, quota)| quota.clone())
    }

    /// What was read and written so far.
    pub fn used(&self) -> FileUse {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        FileUse {
            reads: count(&self.reads),
            read_bytes: count(&self.read_bytes),
            writes: count(&self.writes),
            written_bytes: count(&self.written_bytes),
        }
    }

    pub fn count_read(&self, bytes: usize) {
        if bytes > 0 {
            self.reads.fetch_add(1, Ordering::Relaxed);
            self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    pub fn count_written(&self, bytes: usize) {
        if bytes > 0 {
            self.writes.fetch_add(1, Ordering::Relaxed);
            self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// Records that the container writes a file, given by its absolute path, that is in no volume.
    pub fn note_unsaved(&self, file: &Path) {
        self.unsaved.lock().get_or_insert_default().folders.add(file);
        self.list(file, |written| &mut written.unsaved);
    }

    /// Likewise, for a file in a volume.
    pub fn note_saved(&self, file: &Path) {
        self.list(file, |written| &mut written.in_volumes);
    }

    fn list(&self, file: &Path, select: fn(&mut WrittenFiles) -> &mut BTreeSet<String>) {
        let Some(mut written) = self.written.as_ref().map(|it| it.lock()) else { return };
        if select(&mut written).len() < WRITTEN_FILES_MAX && !is_temporary(file) {
            select(&mut written).insert(file.to_string_lossy().into_owned());
        }
    }

    /// Lists the folders of the unsaved files, if they have changed since the previous call.
    pub fn take_unsaved_folders(&self) -> Option<String> {
        self.unsaved.lock().as_mut()?.folders.take_change()
    }

    /// Records that the container has written to a built-in store that is in no volume. `kind` is a noun.
    pub fn note_unsaved_store(&self, kind: &'static str, name: &str) {
        self.unsaved.lock().get_or_insert_default().stores.add(kind, name);
    }

    /// Lists those stores, if they have changed since the previous call.
    pub fn take_unsaved_stores(&self) -> Option<String> {
        self.unsaved.lock().as_mut()?.stores.take_change()
    }

    pub(crate) fn note_working_dir(&self, notice: WorkingDirNotice) {
        self.unsaved.lock().get_or_insert_default().working_dir.add(notice);
    }

    /// Returns a container's first notice and its first warning, each once.
    pub fn take_working_dir_notice(&self) -> Option<WorkingDirNotice> {
        self.unsaved.lock().as_mut()?.working_dir.pending.take()
    }

    fn open(&self) -> parking_lot::MutexGuard<'_, Open> {
        self.open.lock()
    }

    /// Room for one more open file; `None` if there are too many.
    pub fn room(self: &Arc<Self>) -> Option<FilePermit> {
        let descriptor = descriptors::take(&self.namespace, 1)?;
        let mut open = self.open();
        if open.files.len() + open.coming >= OPEN_FILES_MAX {
            open.files.retain(|file| file.strong_count() > 0);
        }
        if open.files.len() + open.coming >= OPEN_FILES_MAX {
            tracing::debug!(max = OPEN_FILES_MAX, "a container has too many open files");
            return None;
        }
        open.coming += 1;
        Some(FilePermit(self.clone(), Some(descriptor)))
    }
}

/// A reserved slot for a file that is being opened.
#[derive(Debug)]
pub struct FilePermit(Arc<FileAccount>, Option<Share>);

impl FilePermit {
    /// The file is open, for as long as somebody holds it.
    pub fn hold(mut self, file: &Arc<File>) {
        if let Some(descriptor) = self.1.take() {
            descriptors::hold(descriptor, file);
        }
        self.0.open().files.push(Arc::downgrade(file));
    }
}

impl Drop for FilePermit {
    fn drop(&mut self) {
        self.0.open().coming -= 1;
    }
}

/// What stands behind what a guest has.
pub(crate) fn file_of(descriptor: &Descriptor) -> &Arc<File> {
    match descriptor {
        Descriptor::File(file) => &file.file,
        Descriptor::Dir(dir) => &dir.dir,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_count_as_long_as_anybody_holds_them() {
        if let Err(missing) = dhow_testing::require_open_files(2048) {
            return missing.skip();
        }
        let account = Arc::new(FileAccount::default());
        let open = || Arc::new(File::open("/dev/null").unwrap());
        let mut held: Vec<_> = (0..OPEN_FILES_MAX - 1).map(|_| open()).collect();
        let coming = account.room().unwrap();
        account.open().files.extend(held.iter().map(Arc::downgrade));
        assert!(account.room().is_none(), "one is being opened");
        drop(coming);
        drop(account.room().unwrap());
        // A stream holds the file on.
        let stream = held[0].clone();
        account.open().files.push(Arc::downgrade(&stream));
        held.swap_remove(0);
        assert!(account.room().is_none());
        drop(stream);
        assert!(account.room().is_some());
    }
}
