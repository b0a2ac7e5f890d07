//! `wasi:filesystem` with the limits of a container: open files, timeouts, bytes read and written, quotas of volumes in
//! memory. `wasmtime-wasi` does the work, except for changes to claims ([`crate::files::claims`]).

mod opening;

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_runtime_contract::Scratch;
use dhow_tasks::spawn_blocking;
use dhow_volume::{Flush, Offset, Volume};
use rustix::fs::{FileType, fstat};
use rustix::io::Errno;
use tokio::time::{Instant, timeout, timeout_at};
use wasmtime::component::{HasData, Resource, ResourceTableError};
use wasmtime_wasi::cli::{WasiCliCtx, WasiCliCtxView};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemCtxView};
use wasmtime_wasi::p2::bindings::filesystem::types::{
    Advice, DescriptorFlags, DescriptorStat, DescriptorType, DirectoryEntry, DirectoryEntryStream, ErrorCode, Filesize,
    Host, HostDescriptor, HostDirectoryEntryStream, MetadataHashValue, NewTimestamp, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, FsError, FsResult, InputStream, OutputStream, Pollable, StreamError, StreamResult,
};

use crate::accounts::background::{GENERAL, in_turn};
use crate::accounts::file_account::{FileAccount, file_of};
use crate::accounts::quota::{Bounded, Quota, SpaceNeeded};
use crate::files::api_access::AccessDir;
use crate::files::claims::{Claimed, Claims, Pair, flag_of, locks, open_of, times_of};
use crate::files::first_mount::{PathCheck, PathUse};
use crate::files::handles::Handles;
use crate::files::listing;
use crate::files::reader::FileReader;
use crate::files::writer::FileWriter;
use crate::pod::StopNotice;

/// How long one operation on a file may take. A disk that hangs, or a pipe that nobody writes to, is then an error that
/// the guest sees; ordinary disks answer a thousand times as fast.
pub(crate) const OPERATION_MAX: Duration = Duration::from_secs(30);

/// What `wasi:filesystem` acts on.
pub(crate) struct Filesystem;

impl HasData for Filesystem {
    type Data<'a> = FilesystemView<'a>;
}

/// The files of one instance.
pub(crate) struct FilesystemView<'a> {
    pub(crate) inner: WasiFilesystemCtxView<'a>,
    pub(crate) account: Arc<FileAccount>,
    pub(crate) access: Option<Arc<AccessDir>>,
    pub(crate) scratch: &'a [Scratch],
    pub(crate) cli: &'a mut WasiCliCtx,
    pub(crate) stop: &'a Arc<StopNotice>,
    pub(crate) handles: &'a mut Handles,
    pub(crate) claims: &'a mut Claims,
    pub(crate) path_check: Option<&'a PathCheck>,
}

/// Traps if the path of a Go program misses its files. This is not a method, because a view is not `Sync`.
async fn check_path(check: Option<&PathCheck>, fd: u32, path: &str, usage: PathUse) -> FsResult<()> {
    let Some(check) = check else { return Ok(()) };
    bounded(async { Box::pin(check.check(fd, path, usage)).await.map_err(FsError::trap) }).await
}

/// Ends an operation that hangs. Its thread stays with it until it comes back; nobody waits for that.
async fn bounded<T, E: Into<FsError>>(operation: impl Future<Output = Result<T, E>>) -> FsResult<T> {
    timeout(OPERATION_MAX, in_turn(&GENERAL, operation)).await.map_err(|_| ErrorCode::Io)?.map_err(Into::into)
}

/// Bounds a rename or link in a claim. `wasmtime-wasi` would report `EXDEV` as an I/O error.
async fn crossed(operation: impl Future<Output = io::Result<()>>) -> FsResult<()> {
    let is_apart = |error: &io::Error| error.kind() == io::ErrorKind::CrossesDevices;
    let convert = |error| if is_apart(&error) { ErrorCode::CrossDevice.into() } else { FsError::from(error) };
    bounded(async { operation.await.map_err(convert) }).await
}

/// Ends a comparison that hangs. It has no error that a guest could be told, and a wrong answer may cost it a file: so it
/// is a trap.
pub(crate) async fn compared(comparison: impl Future<Output = wasmtime::Result<bool>>) -> wasmtime::Result<bool> {
    let hangs = |_| wasmtime::Error::msg(format!("`is-same-object` did not finish within {OPERATION_MAX:?}"));
    timeout(OPERATION_MAX, comparison).await.map_err(hangs)?
}

impl Host for FilesystemView<'_> {
    fn convert_error_code(&mut self, error: FsError) -> wasmtime::Result<ErrorCode> {
        self.inner.convert_error_code(error)
    }

    fn filesystem_error_code(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<Option<ErrorCode>> {
        self.inner.filesystem_error_code(error)
    }
}

/// Operations that are `wasmtime-wasi`'s but for their end, and for what they need first. In a claim, those that
/// change something pass its volume.
macro_rules! bounded {
    ($($name:ident($($arg:ident: $ty:ty),*) -> $ret:ty $(, device $at:ident $of:ident)? $(, uses $usage:ident $path:ident)? $(, needs $need:ident)? $(, changes $change:ident $with:tt)?;)*) => {$(
        async fn $name(&mut self, fd: Resource<Descriptor>, $($arg: $ty),*) -> FsResult<$ret> {
            $(if let Some(device) = self.device_at(&fd, &$at)?? {
                let found = bounded(self.inner.$of(Resource::new_borrow(device.rep()))).await;
                self.inner.table.delete(device)?;
                return found;
            })?
            self.look(&fd).await?;
            $(check_path(self.path_check, fd.rep(), &$path, PathUse::$usage).await?;)?
            $(self.take(&fd, SpaceNeeded::$need).await?;)?
            $(if let Some(claimed) = self.claimed(&fd)? {
                return bounded(claimed.$change $with).await;
            })?
            bounded(self.inner.$name(fd, $($arg),*)).await
        }
    )*};
}

impl HostDescriptor for FilesystemView<'_> {
    bounded! {
        sync_data() -> (), changes sync(Flush::Data);
        set_size(size: Filesize) -> (), changes set_size(size);
        set_times(accessed: NewTimestamp, modified: NewTimestamp) -> (), changes set_times(times_of!(accessed, modified));
        sync() -> (), changes sync(Flush::All);
        stat() -> DescriptorStat;
        stat_at(flags: PathFlags, path: String) -> DescriptorStat, device path stat, uses Find path;
        set_times_at(flags: PathFlags, path: String, accessed: NewTimestamp, modified: NewTimestamp) -> (),
            changes set_times_at(flags.contains(PathFlags::SYMLINK_FOLLOW), path, times_of!(accessed, modified));
        readlink_at(path: String) -> String;
        symlink_at(target: String, path: String) -> (), needs Link, changes symlink(target, path);
        unlink_file_at(path: String) -> (), changes remove_file(path);
        metadata_hash() -> MetadataHashValue;
        metadata_hash_at(flags: PathFlags, path: String) -> MetadataHashValue, device path metadata_hash;
    }

    async fn advise(
        &mut self,
        fd: Resource<Descriptor>,
        offset: Filesize,
        len: Filesize,
        advice: Advice,
    ) -> FsResult<()> {
        // All guests share a device's file, so none may lock it.
        if self.handles.device(&fd).is_some() {
            return Ok(());
        }
        if offset == locks::REQUEST_OFFSET {
            return bounded(self.for_locks(&fd)?.request_lock(len)).await;
        }
        self.look(&fd).await?;
        bounded(self.inner.advise(fd, offset, len, advice)).await
    }

    async fn create_directory_at(&mut self, fd: Resource<Descriptor>, path: String) -> FsResult<()> {
        self.look(&fd).await?;
        check_path(self.path_check, fd.rep(), &path, PathUse::Create).await?;
        self.take(&fd, SpaceNeeded::Directory).await?;
        match self.claimed(&fd)? {
            _ if path.ends_with(locks::SUFFIX) => {
                bounded(self.for_locks(&fd)?.create_lock_dir(path, self.open_files())).await
            }
            Some(claimed) => bounded(claimed.create_dir(path)).await,
            None => bounded(self.inner.create_directory_at(fd, path)).await,
        }
    }

    async fn remove_directory_at(&mut self, fd: Resource<Descriptor>, path: String) -> FsResult<()> {
        self.look(&fd).await?;
        match self.claimed(&fd)? {
            _ if path.ends_with(locks::SUFFIX) => bounded(self.for_locks(&fd)?.remove_lock_dir(path)).await,
            Some(claimed) => bounded(claimed.remove_dir(path)).await,
            None => bounded(self.inner.remove_directory_at(fd, path)).await,
        }
    }

    async fn read_directory(&mut self, fd: Resource<Descriptor>) -> FsResult<Resource<DirectoryEntryStream>> {
        self.look(&fd).await?;
        let Descriptor::Dir(dir) = self.inner.table.get(&fd)? else { return Err(ErrorCode::NotDirectory.into()) };
        let dir = dir.dir.clone();
        let entries = bounded(async { io::Result::Ok(spawn_blocking(move || listing::read(&dir)).await??) }).await?;
        Ok(Resource::new_own(self.inner.table.push::<Entries>(entries.into_iter())?.rep()))
    }

    async fn get_flags(&mut self, fd: Resource<Descriptor>) -> FsResult<DescriptorFlags> {
        let sync = flag_of!(self.handles.sync(&fd));
        Ok(bounded(self.inner.get_flags(fd)).await? | sync)
    }

    async fn get_type(&mut self, fd: Resource<Descriptor>) -> FsResult<DescriptorType> {
        bounded(self.inner.get_type(fd)).await
    }

    async fn open_at(
        &mut self,
        fd: Resource<Descriptor>,
        path_flags: PathFlags,
        path: String,
        open_flags: OpenFlags,
        flags: DescriptorFlags,
    ) -> FsResult<Resource<Descriptor>> {
        let (open, location) = (open_of!(path_flags, open_flags, flags), self.handles.locate(&fd, &path));
        if let Some(device) = self.open_device(&location, open)?? {
            return Ok(device);
        }
        self.look(&fd).await?;
        let usage = if open_flags.contains(OpenFlags::CREATE) { PathUse::Create } else { PathUse::Open };
        check_path(self.path_check, fd.rep(), &path, usage).await?;
        // WASI has no name for "too many open files"; this is the one for what the host has no more of.
        let room = self.account.room().ok_or(ErrorCode::InsufficientMemory)?;
        if open_flags.contains(OpenFlags::CREATE) && self.take(&fd, SpaceNeeded::Name).await.is_err() {
            // What is there already can be opened all the same, also to be emptied.
            let there = self.stat_at(Resource::new_borrow(fd.rep()), path_flags, path.clone()).await;
            there.map_err(|_| ErrorCode::InsufficientSpace)?;
        }
        let volume = self.claims.volume(&fd).cloned();
        // `wasmtime-wasi` refuses the flags for synchronous writes.
        let flags = flags & (DescriptorFlags::READ | DescriptorFlags::WRITE | DescriptorFlags::MUTATE_DIRECTORY);
        let opened = match self.claimed(&fd)?.filter(|_| open.changes()) {
            Some(claimed) => self.inner.table.push(bounded(claimed.open(path, open)).await?)?,
            None => bounded(self.inner.open_at(fd, path_flags, path, open_flags, flags)).await?,
        };
        self.claims.set(&opened, volume);
        self.note_opened(&opened, location, open)?;
        room.take(self.inner.table.get(&opened)?);
        if let Some(claimed) = self.claimed(&opened)? {
            bounded(claimed.opened()).await?;
        }
        Ok(opened)
    }

    async fn link_at(
        &mut self,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
        to: Resource<Descriptor>,
        new_path: String,
    ) -> FsResult<()> {
        self.one_volume(&fd, &to, FsError::from(ErrorCode::CrossDevice))?;
        self.take(&to, SpaceNeeded::Name).await?;
        if let Some(pair) = self.pair(&fd, &to)? {
            return crossed(pair.link(flags.contains(PathFlags::SYMLINK_FOLLOW), path, new_path)).await;
        }
        let dirs = self.files(&fd, &to)?;
        told_apart(bounded(self.inner.link_at(fd, flags, path, to, new_path)).await, dirs).await
    }

    async fn rename_at(
        &mut self,
        fd: Resource<Descriptor>,
        path: String,
        to: Resource<Descriptor>,
        new_path: String,
    ) -> FsResult<()> {
        check_path(self.path_check, to.rep(), &new_path, PathUse::Create).await?;
        self.one_volume(&fd, &to, FsError::from(ErrorCode::CrossDevice))?;
        let (dirs, target) = (self.files(&fd, &to)?, self.handles.locate(&to, &new_path));
        match self.pair(&fd, &to)? {
            Some(pair) => crossed(pair.rename(path, new_path)).await?,
            None => told_apart(bounded(self.inner.rename_at(fd, path, to, new_path)).await, dirs).await?,
        }
        self.note_written(&target);
        Ok(())
    }

    async fn read(&mut self, fd: Resource<Descriptor>, len: Filesize, offset: Filesize) -> FsResult<(Vec<u8>, bool)> {
        if let Some(mut stream) = self.device_input(&fd)? {
            return match stream.blocking_read(usize::try_from(len).unwrap_or(usize::MAX)).await {
                Ok(bytes) => Ok((bytes.into(), false)),
                Err(StreamError::Closed) => Ok((Vec::new(), true)),
                Err(_) => Err(ErrorCode::Io.into()),
            };
        }
        self.claims.check(&fd)?;
        let read = bounded(self.inner.read(fd, len, offset)).await?;
        self.account.count_read(read.0.len());
        Ok(read)
    }

    async fn write(&mut self, fd: Resource<Descriptor>, buffer: Vec<u8>, offset: Filesize) -> FsResult<Filesize> {
        if let Some(mut stream) = self.device_output(&fd)? {
            let len = buffer.len() as u64;
            return match stream.blocking_write_and_flush(buffer.into()).await {
                Ok(()) => Ok(len),
                Err(StreamError::Closed) => Err(ErrorCode::Pipe.into()),
                Err(_) => Err(ErrorCode::BadDescriptor.into()),
            };
        }
        let (quota, claimed) = (self.quota(&fd)??, self.claimed(&fd)?);
        let write = async {
            if let Some(quota) = quota
                && !quota.take(SpaceNeeded::write(Offset::At(offset), buffer.len())).await
            {
                return Err(ErrorCode::InsufficientSpace.into());
            }
            match claimed {
                Some(claimed) => Ok(claimed.write(buffer.into(), offset).await?),
                None => self.inner.write(Resource::new_borrow(fd.rep()), buffer, offset).await,
            }
        };
        let written = bounded(write).await?;
        self.account.count_written(usize::try_from(written).unwrap_or(usize::MAX));
        match self.handles.sync(&fd) {
            Some(Flush::All) => self.sync(fd).await?,
            Some(Flush::Data) => self.sync_data(fd).await?,
            None => {}
        }
        Ok(written)
    }

    fn read_via_stream(&mut self, fd: Resource<Descriptor>, offset: Filesize) -> FsResult<Resource<DynInputStream>> {
        if let Some(stream) = self.device_input(&fd)? {
            return Ok(self.inner.table.push(stream)?);
        }
        let Descriptor::File(file) = self.inner.table.get(&fd)? else { return Err(ErrorCode::IsDirectory.into()) };
        let reader: DynInputStream = Box::new(FileReader::new(file.file.clone(), offset));
        let volume = self.claims.volume(&fd).cloned();
        let stream: DynInputStream = Box::new(Guarded { volume, ..Guarded::new(reader, &self.account) });
        Ok(self.inner.table.push(stream)?)
    }

    fn write_via_stream(&mut self, fd: Resource<Descriptor>, offset: Filesize) -> FsResult<Resource<DynOutputStream>> {
        self.output(fd, Offset::At(offset))
    }

    fn append_via_stream(&mut self, fd: Resource<Descriptor>) -> FsResult<Resource<DynOutputStream>> {
        self.output(fd, Offset::End)
    }

    async fn is_same_object(&mut self, a: Resource<Descriptor>, b: Resource<Descriptor>) -> wasmtime::Result<bool> {
        compared(self.inner.is_same_object(a, b)).await
    }

    fn drop(&mut self, fd: Resource<Descriptor>) -> wasmtime::Result<()> {
        self.claims.close(&fd, self.inner.table.get(&fd)?);
        self.handles.close(&fd);
        HostDescriptor::drop(&mut self.inner, fd)
    }
}

impl FilesystemView<'_> {
    /// What bounds a file, or the files of a directory.
    pub(crate) fn quota(
        &self,
        fd: &Resource<Descriptor>,
    ) -> Result<io::Result<Option<Arc<Quota>>>, ResourceTableError> {
        Ok(match self.claims.volume(fd) {
            Some(volume) => Ok(self.account.claim_quota(volume)),
            None => self.account.quota(file_of(self.inner.table.get(fd)?)),
        })
    }

    /// Returns the writer for a descriptor in a claim.
    pub(crate) fn claimed(&self, fd: &Resource<Descriptor>) -> Result<Option<Claimed>, ResourceTableError> {
        Ok(self.claims.get(fd, self.inner.table.get(fd)?))
    }

    /// Returns the writer for an operation on the locks of a program's own SQLite.
    pub(crate) fn for_locks(&mut self, fd: &Resource<Descriptor>) -> Result<Claimed, ResourceTableError> {
        Ok(self.claims.for_locks(fd, self.inner.table.get(fd)?))
    }

    /// Returns the files that the instance has open, without directories.
    pub(crate) fn open_files(&mut self) -> Vec<Arc<File>> {
        let descriptors = self.inner.table.iter_mut().filter_map(|entry| entry.downcast_ref::<Descriptor>());
        descriptors.filter(|it| matches!(it, Descriptor::File(_))).map(|it| file_of(it).clone()).collect()
    }

    /// Returns the writer for a rename or link, if either directory is in a claim.
    pub(crate) fn pair(
        &self,
        from: &Resource<Descriptor>,
        to: &Resource<Descriptor>,
    ) -> Result<Option<Pair>, ResourceTableError> {
        let end = |fd| Ok::<_, ResourceTableError>((self.claimed(fd)?, self.inner.table.get(fd)?));
        Ok(Pair::new([end(from)?, end(to)?]))
    }

    /// Sees to it that there are files behind a directory that the node fills only for those who look. Guests ask for the type
    /// and flags of each directory when they begin: that is no look.
    async fn look(&mut self, fd: &Resource<Descriptor>) -> FsResult<()> {
        self.handles.note_use(fd);
        self.claims.check(fd)?;
        if let Some(access) = self.access.clone()
            && access.is(self.inner.table.get(fd)?)
        {
            let (dir, _) = access.open().await?;
            *self.inner.table.get_mut(fd)? = Descriptor::Dir(dir);
        }
        Ok(())
    }

    /// Takes room in the volume of a directory.
    async fn take(&mut self, dir: &Resource<Descriptor>, need: SpaceNeeded) -> FsResult<()> {
        Ok(take(self.quota(dir)??, need).await?)
    }

    /// Fails with `apart` if no file may go from one directory to the other. All volumes in memory lie on one file system; but as
    /// each has a bound, they are to a guest what they are elsewhere: file systems of their own.
    pub(crate) fn one_volume<E: From<ResourceTableError>>(
        &mut self,
        one: &Resource<Descriptor>,
        other: &Resource<Descriptor>,
        apart: E,
    ) -> Result<(), E> {
        self.handles.note_use(one);
        self.handles.note_use(other);
        match (self.quota(one)?, self.quota(other)?) {
            (Ok(one), Ok(other)) if one.as_ref().map(Arc::as_ptr) == other.as_ref().map(Arc::as_ptr) => Ok(()),
            _ => Err(apart),
        }
    }

    /// What stands behind two descriptors.
    pub(crate) fn files(
        &self,
        one: &Resource<Descriptor>,
        other: &Resource<Descriptor>,
    ) -> Result<[Arc<File>; 2], ResourceTableError> {
        Ok([file_of(self.inner.table.get(one)?).clone(), file_of(self.inner.table.get(other)?).clone()])
    }

    /// Returns the stream of a device. It has no timeout, and does not count as use of the disk.
    pub(crate) fn device_input(&mut self, fd: &Resource<Descriptor>) -> FsResult<Option<DynInputStream>> {
        let Some(device) = self.handles.device(fd) else { return Ok(None) };
        device.input(WasiCliCtxView { ctx: self.cli, table: self.inner.table }, self.stop).map_err(FsError::trap)
    }

    /// The same for writing.
    pub(crate) fn device_output(&mut self, fd: &Resource<Descriptor>) -> FsResult<Option<DynOutputStream>> {
        let (Some(device), Descriptor::File(file)) = (self.handles.device(fd), self.inner.table.get(fd)?) else {
            return Ok(None);
        };
        let mode = file.open_mode;
        device.output(WasiCliCtxView { ctx: self.cli, table: self.inner.table }, mode).map(Some).map_err(FsError::trap)
    }

    fn output(&mut self, fd: Resource<Descriptor>, at: Offset) -> FsResult<Resource<DynOutputStream>> {
        if let Some(stream) = self.device_output(&fd)? {
            return Ok(self.inner.table.push(stream)?);
        }
        let (quota, sync) = (self.quota(&fd)??, self.handles.sync(&fd));
        let writer = match self.claimed(&fd)? {
            Some(claimed) => claimed.stream(at)?,
            None => {
                let file = file_of(self.inner.table.get(&fd)?).clone();
                // This checks the permissions. Its stream would write without waiting for a turn.
                let unused = self.inner.append_via_stream(fd)?;
                self.inner.table.delete(unused)?;
                FileWriter::new(None, file, at)
            }
        };
        let inner = Box::new(writer.syncing(sync));
        let inner: DynOutputStream = match quota {
            Some(quota) => Box::new(Bounded::new(inner, quota, at)),
            None => inner,
        };
        let stream: DynOutputStream = Box::new(Guarded::new(inner, &self.account));
        Ok(self.inner.table.push(stream)?)
    }
}

/// `wasmtime-wasi` has no code for a move from one file system to another, which programs answer by copying. It tells of an I/O
/// error: this gives that its own code.
async fn told_apart(done: FsResult<()>, dirs: [Arc<File>; 2]) -> FsResult<()> {
    let Err(error) = done else { return Ok(()) };
    Err(match error.downcast() {
        Ok(ErrorCode::Io) if on_different_filesystems(dirs).await => ErrorCode::CrossDevice.into(),
        Ok(code) => code.into(),
        Err(trap) => FsError::trap(trap),
    })
}

/// Whether two directories are on different file systems, as far as can be determined before the timeout.
pub(crate) async fn on_different_filesystems([one, other]: [Arc<File>; 2]) -> bool {
    let compare = spawn_blocking(move || Ok::<_, Errno>(fstat(&one)?.st_dev != fstat(&other)?.st_dev));
    matches!(timeout(OPERATION_MAX, compare).await, Ok(Ok(Ok(true))))
}

/// Takes room in a volume, if that is bounded.
pub(crate) async fn take(quota: Option<Arc<Quota>>, need: SpaceNeeded) -> io::Result<()> {
    let taken = match quota {
        Some(quota) => quota.take(need).await,
        None => true,
    };
    if taken { Ok(()) } else { Err(Errno::NOSPC.into()) }
}

/// The table's entry for a [`DirectoryEntryStream`], which has no public constructor.
type Entries = std::vec::IntoIter<Result<listing::Entry, Errno>>;

impl HostDirectoryEntryStream for FilesystemView<'_> {
    async fn read_directory_entry(
        &mut self,
        stream: Resource<DirectoryEntryStream>,
    ) -> FsResult<Option<DirectoryEntry>> {
        let entry = self.inner.table.get_mut(&Resource::<Entries>::new_borrow(stream.rep()))?.next();
        let Some((name, kind)) = entry.transpose().map_err(io::Error::from)? else { return Ok(None) };
        let type_ = match kind {
            FileType::RegularFile => DescriptorType::RegularFile,
            FileType::Directory => DescriptorType::Directory,
            FileType::Symlink => DescriptorType::SymbolicLink,
            FileType::CharacterDevice => DescriptorType::CharacterDevice,
            FileType::BlockDevice => DescriptorType::BlockDevice,
            FileType::Fifo | FileType::Socket | FileType::Unknown => DescriptorType::Unknown,
        };
        Ok(Some(DirectoryEntry { type_, name }))
    }

    fn drop(&mut self, stream: Resource<DirectoryEntryStream>) -> wasmtime::Result<()> {
        drop(self.inner.table.delete(Resource::<Entries>::new_own(stream.rep()))?);
        Ok(())
    }
}

/// A file's stream that is counted, and given up when it hangs.
struct Guarded<S> {
    inner: S,
    account: Arc<FileAccount>,
    /// Until when the operation that is waited for has to be done.
    deadline: Option<Instant>,
    overdue: bool,
    /// The claim that is being read, whose fence ends the stream.
    volume: Option<Arc<Volume>>,
}

impl<S> Guarded<S> {
    fn new(inner: S, account: &Arc<FileAccount>) -> Self {
        Self { inner, account: account.clone(), deadline: None, overdue: false, volume: None }
    }

    /// Fails once an operation was given up: what it does is not known.
    fn check(&self) -> StreamResult<()> {
        if self.overdue {
            return Err(overdue());
        }
        let fenced = self.volume.as_ref().map_or(Ok(()), |volume| volume.check());
        fenced.map_err(|error| StreamError::LastOperationFailed(error.into()))
    }
}

fn overdue() -> StreamError {
    StreamError::LastOperationFailed(io::Error::from(io::ErrorKind::TimedOut).into())
}

impl<S: Pollable> Guarded<S> {
    async fn wait(&mut self) {
        if self.overdue {
            return;
        }
        // Who waits may be dropped and come again; the operation has been going on meanwhile.
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + OPERATION_MAX);
        self.overdue = timeout_at(deadline, self.inner.ready()).await.is_err();
        self.deadline = None;
    }
}

#[async_trait::async_trait]
impl Pollable for Guarded<DynInputStream> {
    async fn ready(&mut self) {
        self.wait().await;
    }
}

#[async_trait::async_trait]
impl Pollable for Guarded<DynOutputStream> {
    async fn ready(&mut self) {
        self.wait().await;
    }
}

#[async_trait::async_trait]
impl InputStream for Guarded<DynInputStream> {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.check()?;
        let bytes = self.inner.read(size)?;
        self.account.count_read(bytes.len());
        Ok(bytes)
    }

    async fn blocking_read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.check()?;
        let Ok(read) = timeout(OPERATION_MAX, self.inner.blocking_read(size)).await else {
            self.overdue = true;
            return Err(overdue());
        };
        let bytes = read?;
        self.account.count_read(bytes.len());
        Ok(bytes)
    }

    async fn cancel(&mut self) {
        if !self.overdue {
            // What does not end has nobody waiting for it.
            let _ended = timeout(OPERATION_MAX, self.inner.cancel()).await;
        }
    }
}

#[async_trait::async_trait]
impl OutputStream for Guarded<DynOutputStream> {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.check()?;
        let len = bytes.len();
        self.inner.write(bytes)?;
        self.account.count_written(len);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.check()?;
        self.inner.flush()
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.check()?;
        self.inner.check_write()
    }

    async fn blocking_write_and_flush(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.check()?;
        let len = bytes.len();
        let Ok(written) = timeout(OPERATION_MAX, self.inner.blocking_write_and_flush(bytes)).await else {
            self.overdue = true;
            return Err(overdue());
        };
        written?;
        self.account.count_written(len);
        Ok(())
    }

    async fn cancel(&mut self) {
        if !self.overdue {
            // What does not end has nobody waiting for it.
            let _ended = timeout(OPERATION_MAX, self.inner.cancel()).await;
        }
    }
}

#[cfg(test)]
mod tests;
