//! `wasi:filesystem` with the limits of a container: open files, timeouts, bytes read and written, and quotas. Paths go to
//! the container's tree ([`crate::files::calls`]), and changes of a claim to its volume ([`crate::files::claims`]).

pub(crate) mod descriptors;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_volume::{Flush, Offset, Volume};
use rustix::fs::FileType;
use tokio::time::{Instant, timeout, timeout_at};
use wasmtime::component::{HasData, Resource, ResourceTableError};
use wasmtime_wasi::cli::{WasiCliCtx, WasiCliCtxView};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemCtxView};
use wasmtime_wasi::p2::bindings::clocks::wall_clock::Datetime;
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
use crate::files::Files;
use crate::files::claims::{Claimed, Claims, flag_of, open_of, times_of};
use crate::files::devices::DeviceStream;
use crate::files::handles::Handles;
use crate::files::reader::FileReader;
use crate::files::writer::FileWriter;
use crate::pod::StopNotice;
use descriptors::conversions;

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
    pub(crate) files: &'a Files,
    pub(crate) cli: &'a mut WasiCliCtx,
    pub(crate) stop: &'a Arc<StopNotice>,
    pub(crate) handles: &'a mut Handles,
    pub(crate) claims: &'a mut Claims,
}

conversions!(Datetime, FsError);

/// Ends an operation that hangs. Its thread stays with it until it comes back; nobody waits for that.
async fn bounded<T, E: Into<FsError>>(operation: impl Future<Output = Result<T, E>>) -> FsResult<T> {
    timeout(OPERATION_MAX, in_turn(&GENERAL, operation)).await.map_err(|_| ErrorCode::Io)?.map_err(Into::into)
}

/// The same for an operation of Dhow's own.
async fn done<T>(operation: impl Future<Output = io::Result<T>>) -> FsResult<T> {
    bounded(async { operation.await.map_err(error_of) }).await
}

/// Ends a comparison that hangs. It has no error that a guest could be told, and a wrong answer may cost it a file: so it
/// is a trap.
pub(crate) async fn compared(
    statuses: impl Future<Output = io::Result<[dhow_tree::Status; 2]>>,
) -> wasmtime::Result<bool> {
    let hangs = |_| wasmtime::Error::msg(format!("`is-same-object` did not finish within {OPERATION_MAX:?}"));
    let [one, other] = timeout(OPERATION_MAX, statuses).await.map_err(hangs)??;
    Ok(one.id == other.id)
}

impl Host for FilesystemView<'_> {
    fn convert_error_code(&mut self, error: FsError) -> wasmtime::Result<ErrorCode> {
        self.inner.convert_error_code(error)
    }

    fn filesystem_error_code(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<Option<ErrorCode>> {
        self.inner.filesystem_error_code(error)
    }
}

impl HostDescriptor for FilesystemView<'_> {
    async fn sync(&mut self, fd: Resource<Descriptor>) -> FsResult<()> {
        done(self.subject(&fd)??.sync(Flush::All)).await
    }

    async fn sync_data(&mut self, fd: Resource<Descriptor>) -> FsResult<()> {
        done(self.subject(&fd)??.sync(Flush::Data)).await
    }

    async fn set_size(&mut self, fd: Resource<Descriptor>, size: Filesize) -> FsResult<()> {
        done(self.subject(&fd)??.set_size(size)).await
    }

    async fn set_times(
        &mut self,
        fd: Resource<Descriptor>,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FsResult<()> {
        done(self.subject(&fd)??.set_times(times_of!(accessed, modified))).await
    }

    async fn stat(&mut self, fd: Resource<Descriptor>) -> FsResult<DescriptorStat> {
        Ok(self.status(&fd).await?.0)
    }

    async fn metadata_hash(&mut self, fd: Resource<Descriptor>) -> FsResult<MetadataHashValue> {
        Ok(self.status(&fd).await?.1)
    }

    async fn stat_at(&mut self, fd: Resource<Descriptor>, flags: PathFlags, path: String) -> FsResult<DescriptorStat> {
        Ok(self.status_at(&fd, flags, path).await?.0)
    }

    async fn metadata_hash_at(
        &mut self,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
    ) -> FsResult<MetadataHashValue> {
        Ok(self.status_at(&fd, flags, path).await?.1)
    }

    async fn set_times_at(
        &mut self,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FsResult<()> {
        let times = times_of!(accessed, modified);
        done(self.call(&fd, path)??.set_times(flags.contains(PathFlags::SYMLINK_FOLLOW), times)).await
    }

    async fn readlink_at(&mut self, fd: Resource<Descriptor>, path: String) -> FsResult<String> {
        done(self.call(&fd, path)??.read_link()).await
    }

    async fn symlink_at(&mut self, fd: Resource<Descriptor>, target: String, path: String) -> FsResult<()> {
        done(self.call(&fd, path)??.symlink(target)).await
    }

    async fn unlink_file_at(&mut self, fd: Resource<Descriptor>, path: String) -> FsResult<()> {
        done(self.call(&fd, path)??.remove_file()).await
    }

    async fn advise(
        &mut self,
        fd: Resource<Descriptor>,
        offset: Filesize,
        len: Filesize,
        advice: Advice,
    ) -> FsResult<()> {
        match self.lock(&fd, offset, len, advice)?.map_err(error_of)? {
            Some(lock) => done(lock.run()).await,
            None if self.handles.device(&fd).is_some() => Ok(()),
            None => bounded(self.inner.advise(fd, offset, len, advice)).await,
        }
    }

    async fn create_directory_at(&mut self, fd: Resource<Descriptor>, path: String) -> FsResult<()> {
        let open = self.lockable_files(&path);
        done(self.call(&fd, path)??.create_dir(open)).await
    }

    async fn remove_directory_at(&mut self, fd: Resource<Descriptor>, path: String) -> FsResult<()> {
        done(self.call(&fd, path)??.remove_dir()).await
    }

    async fn read_directory(&mut self, fd: Resource<Descriptor>) -> FsResult<Resource<DirectoryEntryStream>> {
        let entries = done(self.dir_call(&fd)??.list()).await?;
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
        let (open, sync) = open_of!(path_flags, open_flags, flags);
        let opened = done(self.call(&fd, path)??.open(open, sync)).await?;
        Ok(self.adopt(opened)?)
    }

    async fn link_at(
        &mut self,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
        to: Resource<Descriptor>,
        new_path: String,
    ) -> FsResult<()> {
        let to = self.call(&to, new_path)??;
        done(self.call(&fd, path)??.link(flags.contains(PathFlags::SYMLINK_FOLLOW), to)).await
    }

    async fn rename_at(
        &mut self,
        fd: Resource<Descriptor>,
        path: String,
        to: Resource<Descriptor>,
        new_path: String,
    ) -> FsResult<()> {
        let to = self.call(&to, new_path)??;
        done(self.call(&fd, path)??.rename(to)).await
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
        let claimed = self.claimed(&fd)?;
        let read = async {
            let read = self.inner.read(fd, len, offset).await;
            let is_fault = read.as_ref().is_err_and(|error| matches!(error.downcast_ref(), Some(ErrorCode::Io)));
            if let Some(claimed) = claimed.filter(|_| is_fault) {
                claimed.report_failed_read().await;
            }
            read
        };
        let read = bounded(read).await?;
        self.files.account().count_read(read.0.len());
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
        let quota = self.quota(&fd)??;
        let claimed = self.claimed(&fd)?;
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
        self.files.account().count_written(usize::try_from(written).unwrap_or(usize::MAX));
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
        let volume = self.claims.volume(&fd).cloned();
        let reader: DynInputStream = Box::new(FileReader::new(file.file.clone(), volume.clone(), offset));
        let stream: DynInputStream = Box::new(Guarded { volume, ..Guarded::new(reader, self.files.account()) });
        Ok(self.inner.table.push(stream)?)
    }

    fn write_via_stream(&mut self, fd: Resource<Descriptor>, offset: Filesize) -> FsResult<Resource<DynOutputStream>> {
        self.output(fd, Offset::At(offset))
    }

    fn append_via_stream(&mut self, fd: Resource<Descriptor>) -> FsResult<Resource<DynOutputStream>> {
        self.output(fd, Offset::End)
    }

    async fn is_same_object(&mut self, a: Resource<Descriptor>, b: Resource<Descriptor>) -> wasmtime::Result<bool> {
        let a = self.subject(&a)??;
        let b = self.subject(&b)??;
        compared(async { Ok([a.status().await?, b.status().await?]) }).await
    }

    fn drop(&mut self, fd: Resource<Descriptor>) -> wasmtime::Result<()> {
        self.claims.close(&fd, self.inner.table.get(&fd)?);
        self.handles.close(&fd);
        HostDescriptor::drop(&mut self.inner, fd)
    }
}

impl FilesystemView<'_> {
    /// Describes an open file or directory in one operation.
    pub(crate) async fn status(&mut self, fd: &Resource<Descriptor>) -> FsResult<(DescriptorStat, MetadataHashValue)> {
        let status = done(self.subject(fd)??.status()).await?;
        Ok((stat_of(status), hash_of(status)))
    }

    /// The same for a path.
    pub(crate) async fn status_at(
        &mut self,
        dir: &Resource<Descriptor>,
        flags: PathFlags,
        path: String,
    ) -> FsResult<(DescriptorStat, MetadataHashValue)> {
        let status = done(self.call(dir, path)??.status(flags.contains(PathFlags::SYMLINK_FOLLOW))).await?;
        Ok((stat_of(status), hash_of(status)))
    }

    /// Identifies an entry of a directory's listing.
    pub(crate) async fn entry_hash(&mut self, dir: &Resource<Descriptor>, name: String) -> FsResult<MetadataHashValue> {
        let mut call = self.dir_call(dir)??;
        call.path = name;
        done(call.status(false)).await.map(hash_of)
    }

    /// Returns the quota of an open file.
    pub(crate) fn quota(
        &self,
        fd: &Resource<Descriptor>,
    ) -> Result<io::Result<Option<Arc<Quota>>>, ResourceTableError> {
        Ok(match self.claims.volume(fd) {
            Some(volume) => Ok(self.files.account().claim_quota(volume)),
            None => self.files.account().quota(file_of(self.inner.table.get(fd)?)),
        })
    }

    /// Returns the writer for a descriptor in a claim.
    pub(crate) fn claimed(&self, fd: &Resource<Descriptor>) -> Result<Option<Claimed>, ResourceTableError> {
        Ok(self.claims.get(fd, self.inner.table.get(fd)?))
    }

    /// Returns the stream of a device. It has no timeout, and does not count as use of the disk.
    pub(crate) fn device_input(&mut self, fd: &Resource<Descriptor>) -> FsResult<Option<DynInputStream>> {
        let Some(device) = self.handles.device(fd) else { return Ok(None) };
        let file = file_of(self.inner.table.get(fd)?).clone();
        let cli = WasiCliCtxView { ctx: self.cli, table: self.inner.table };
        let Some(stream) = device.input(cli, self.stop).map_err(FsError::trap)? else { return Ok(None) };
        Ok(Some(DeviceStream::new(stream, file)))
    }

    /// The same for writing.
    pub(crate) fn device_output(&mut self, fd: &Resource<Descriptor>) -> FsResult<Option<DynOutputStream>> {
        let (Some(device), Descriptor::File(file)) = (self.handles.device(fd), self.inner.table.get(fd)?) else {
            return Ok(None);
        };
        let mode = file.open_mode;
        let file = file.file.clone();
        let cli = WasiCliCtxView { ctx: self.cli, table: self.inner.table };
        let stream = device.output(cli, mode).map_err(FsError::trap)?;
        Ok(Some(DeviceStream::new(stream, file)))
    }

    fn output(&mut self, fd: Resource<Descriptor>, at: Offset) -> FsResult<Resource<DynOutputStream>> {
        if let Some(stream) = self.device_output(&fd)? {
            return Ok(self.inner.table.push(stream)?);
        }
        let quota = self.quota(&fd)??;
        let sync = self.handles.sync(&fd);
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
        let stream: DynOutputStream = Box::new(Guarded::new(inner, self.files.account()));
        Ok(self.inner.table.push(stream)?)
    }
}

fn type_of(kind: FileType) -> DescriptorType {
    match kind {
        FileType::RegularFile => DescriptorType::RegularFile,
        FileType::Directory => DescriptorType::Directory,
        FileType::Symlink => DescriptorType::SymbolicLink,
        FileType::CharacterDevice => DescriptorType::CharacterDevice,
        FileType::BlockDevice => DescriptorType::BlockDevice,
        FileType::Fifo | FileType::Socket | FileType::Unknown => DescriptorType::Unknown,
    }
}

/// The table's entry for a [`DirectoryEntryStream`], which has no public constructor.
type Entries = std::vec::IntoIter<dhow_tree::Entry>;

impl HostDirectoryEntryStream for FilesystemView<'_> {
    async fn read_directory_entry(
        &mut self,
        stream: Resource<DirectoryEntryStream>,
    ) -> FsResult<Option<DirectoryEntry>> {
        let entry = self.inner.table.get_mut(&Resource::<Entries>::new_borrow(stream.rep()))?.next();
        let Some((name, kind)) = entry.transpose().map_err(io::Error::from)? else { return Ok(None) };
        Ok(Some(DirectoryEntry { type_: type_of(kind), name }))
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
pub(crate) mod tests;
