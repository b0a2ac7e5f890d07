//! The steps between an instance's descriptors and a [`Call`], which all versions of WASI share.

use std::fs::File;
use std::io;
use std::sync::Arc;

use dhow_tree::{Base, Status};
use dhow_volume::{Flush, Times};
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use wasmtime::component::{Resource, ResourceTableError};
use wasmtime_wasi::filesystem::{Descriptor, OpenMode};
use wasmtime_wasi::p2::bindings::filesystem::types::Advice;
use wasmtime_wasi::runtime::spawn_blocking;

use super::FilesystemView;
use crate::accounts::file_account::file_of;
use crate::files::calls::{Call, NewDescriptor, placeholder};
use crate::files::claims::Claimed;
use crate::files::claims::file_locks::{LockCall, Request};
use crate::files::claims::locks::{self, REQUEST_OFFSET};
use crate::files::devices::Device;
use crate::files::handles::Handle;
use crate::files::working_dir::{Rule, Start};

/// The outer error is a trap. Each version of WASI converts the inner one to its own.
pub(crate) type Prepared<T> = Result<io::Result<T>, ResourceTableError>;

/// An operation on an open file or directory, which borrows nothing from its instance.
pub(crate) struct Subject {
    file: Claimed,
    /// The path of a directory, or of a file of the image.
    path: Option<Call>,
    is_placeholder: bool,
}

/// A request for a lock.
pub(crate) enum Lock {
    Sqlite(Claimed, u64),
    File(LockCall),
}

impl FilesystemView<'_> {
    /// Creates the descriptors that a program starts with.
    pub(crate) fn preopen(&mut self, start: &Start) -> wasmtime::Result<Vec<(Resource<Descriptor>, String)>> {
        let tree = self.files.tree();
        let dot = start.dot.iter().map(|(base, rule)| (".", base.clone(), rule.clone()));
        let named = tree.named_directories().into_iter().map(|dir| (dir, Base::at(dir), start.named.clone()));
        let mut preopens = Vec::new();
        for (name, base, rule) in dot.chain(named) {
            let mut dir = placeholder()?.clone();
            // wasi-libc answers `access` by this flag.
            dir.open_mode.set(OpenMode::WRITE, tree.has_writable_files(base.path()));
            let fd = self.inner.table.push(Descriptor::Dir(dir))?;
            self.claims.set(&fd, None);
            self.handles.set(&fd, Handle::Directory { base, is_by_path: true, rule });
            preopens.push((fd, if name.is_empty() { "/" } else { name }.to_owned()));
        }
        Ok(preopens)
    }

    /// Prepares an operation on a path that is relative to a directory.
    pub(crate) fn call(&mut self, dir: &Resource<Descriptor>, path: String) -> Prepared<Call> {
        self.inner.table.get(dir)?;
        let Some(Handle::Directory { base, rule, .. }) = self.handles.get(dir).cloned() else {
            return Ok(Err(Errno::NOTDIR.into()));
        };
        let rule = rule.filter(|rule| !self.handles.has_asked_for_working_dir || rule.outlasts_question());
        let device = self.handles.literal_path(dir, &path).and_then(|path| Device::at(&path));
        Ok(Ok(Call { device, ..self.call_at(base, rule, path) }))
    }

    /// Prepares an operation on a directory itself.
    pub(crate) fn dir_call(&mut self, dir: &Resource<Descriptor>) -> Prepared<Call> {
        // The root stays the root, even where the path `.` means the working directory.
        let is_exact = |rule: &Arc<Rule>| !matches!(**rule, Rule::Ambiguous { .. });
        Ok(self.call(dir, ".".to_owned())?.map(|mut call| {
            call.rule = call.rule.take().filter(is_exact);
            call
        }))
    }

    fn call_at(&mut self, base: Base, rule: Option<Arc<Rule>>, path: String) -> Call {
        let files = self.files.clone();
        let has_used_volume = self.handles.volume_use();
        Call { files, locks: self.claims.locks(), has_used_volume, base, rule, path, device: None }
    }

    /// Returns the path that stands for a descriptor, if that is a placeholder or in the image.
    fn path_of(&mut self, fd: &Resource<Descriptor>) -> Result<Option<Call>, ResourceTableError> {
        Ok(match self.handles.get(fd) {
            Some(Handle::Directory { is_by_path: true, .. }) => self.dir_call(fd)?.ok(),
            Some(Handle::File { in_image: Some(path), .. }) => {
                let path = format!(".{path}");
                Some(self.call_at(Base::at("/"), None, path))
            }
            _ => None,
        })
    }

    /// Prepares an operation on an open file or directory.
    pub(crate) fn subject(&mut self, fd: &Resource<Descriptor>) -> Prepared<Subject> {
        let descriptor = self.inner.table.get(fd)?;
        let is_dir = matches!(descriptor, Descriptor::Dir(_));
        let file = self.claims.get_or_unmanaged(fd, descriptor);
        let path = if is_dir { self.dir_call(fd)?.ok() } else { self.path_of(fd)? };
        let is_placeholder = matches!(self.handles.get(fd), Some(Handle::Directory { is_by_path: true, .. }));
        Ok(self.claims.check(fd).map(|()| Subject { file, path, is_placeholder }))
    }

    /// Returns the request for a lock that an advice stands for, if it is one.
    pub(crate) fn lock(
        &mut self,
        fd: &Resource<Descriptor>,
        offset: u64,
        len: u64,
        advice: Advice,
    ) -> Prepared<Option<Lock>> {
        let descriptor = self.inner.table.get(fd)?.clone();
        // Guests share the files of devices and of preopened directories, so none may lock those.
        let is_shared = match self.handles.get(fd) {
            Some(Handle::Directory { base, .. }) => !base.is_confined(),
            Some(Handle::File { .. }) => false,
            Some(Handle::Device(_)) | None => true,
        };
        Ok(Ok(match Request::parse(offset, len, advice) {
            Some(_) if is_shared => return Ok(Err(Errno::NOLCK.into())),
            // It would lock other Pods out. No other lock can, because none of these files can be opened for writing.
            Some(Request::Flock(FlockOperation::NonBlockingLockExclusive))
                if self.handles.may_be_shared.contains(&fd.rep()) =>
            {
                return Ok(Err(Errno::NOLCK.into()));
            }
            Some(request) => {
                let own = self.path_of(fd)?;
                let account = self.files.account().clone();
                Some(Lock::File(LockCall { request, descriptor, own, locks: self.claims.locks(), account }))
            }
            None if offset == REQUEST_OFFSET && !is_shared && matches!(descriptor, Descriptor::File(_)) => {
                Some(Lock::Sqlite(self.claims.get_or_unmanaged(fd, &descriptor), len))
            }
            None => None,
        }))
    }

    /// Returns the files that a new directory may lock.
    pub(crate) fn lockable_files(&mut self, dir_path: &str) -> Vec<Arc<File>> {
        if !dir_path.ends_with(locks::SUFFIX) {
            return Vec::new();
        }
        let descriptors = self.inner.table.iter_mut().filter_map(|entry| entry.downcast_ref::<Descriptor>());
        descriptors.filter(|it| matches!(it, Descriptor::File(_))).map(|it| file_of(it).clone()).collect()
    }

    /// Gives the instance a descriptor that it has opened.
    pub(crate) fn adopt(&mut self, new: NewDescriptor) -> Result<Resource<Descriptor>, ResourceTableError> {
        let NewDescriptor { descriptor, handle, claim, may_be_shared } = new;
        let fd = self.inner.table.push(descriptor)?;
        if let Handle::Device(Device::StopNotice) = handle {
            self.stop.set_expected();
        }
        self.claims.set(&fd, claim);
        self.handles.set(&fd, handle);
        self.handles.may_be_shared.extend(may_be_shared.then(|| fd.rep()));
        Ok(fd)
    }
}

impl Subject {
    pub(crate) async fn status(self) -> io::Result<Status> {
        match (self.file.descriptor(), self.path) {
            (Descriptor::Dir(_), Some(path)) => path.status(true).await,
            (descriptor, _) => {
                let file = file_of(descriptor).clone();
                Ok(Status::from(&spawn_blocking(move || file.metadata()).await?))
            }
        }
    }

    pub(crate) async fn set_times(self, times: Times) -> io::Result<()> {
        match self.path {
            Some(path) => path.set_times(true, times).await,
            None => self.file.set_times(times).await,
        }
    }

    pub(crate) async fn set_size(self, size: u64) -> io::Result<()> {
        self.file.set_size(size).await
    }

    pub(crate) async fn sync(self, flush: Flush) -> io::Result<()> {
        match self.path {
            Some(path) if self.is_placeholder => path.sync(flush).await,
            _ => self.file.sync(flush).await,
        }
    }
}

impl Lock {
    pub(crate) async fn run(self) -> io::Result<()> {
        match self {
            Self::Sqlite(file, request) => file.request_lock(request).await,
            Self::File(call) => call.run().await,
        }
    }
}

/// Defines the conversions of a [`Status`] and of an error into the types of the WASI version that are in scope.
macro_rules! conversions {
    ($time:ident, $error:ident) => {
        fn stat_of(status: dhow_tree::Status) -> DescriptorStat {
            let time =
                |(seconds, nanoseconds): (i64, u32)| Some($time { seconds: seconds.try_into().ok()?, nanoseconds });
            DescriptorStat {
                type_: type_of(status.kind),
                link_count: status.links,
                size: status.size,
                data_access_timestamp: time(status.accessed),
                data_modification_timestamp: time(status.modified),
                status_change_timestamp: time(status.changed),
            }
        }

        fn hash_of(status: dhow_tree::Status) -> MetadataHashValue {
            MetadataHashValue { lower: status.id, upper: !status.id }
        }

        /// `wasmtime-wasi` would report these as I/O errors.
        fn error_of(error: std::io::Error) -> $error {
            match rustix::io::Errno::from_io_error(&error) {
                Some(rustix::io::Errno::XDEV) => ErrorCode::CrossDevice.into(),
                Some(rustix::io::Errno::ROFS) => ErrorCode::ReadOnly.into(),
                Some(rustix::io::Errno::NOLCK) => ErrorCode::NoLock.into(),
                Some(rustix::io::Errno::MFILE | rustix::io::Errno::NFILE) => ErrorCode::InsufficientMemory.into(),
                _ => error.into(),
            }
        }
    };
}

pub(crate) use conversions;
