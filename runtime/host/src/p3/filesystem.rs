//! `wasi:filesystem` of 0.3, with the same limits as that of 0.2 ([`crate::files::view`]), whose streams it wraps.

use std::fs::File;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use dhow_volume::Flush;
use tokio::sync::oneshot;
use tokio::time::timeout;
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Access, Accessor, Destination, FutureReader, Resource, Source, StreamConsumer, StreamProducer, StreamReader,
    StreamResult,
};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystem, WasiFilesystemView};
use wasmtime_wasi::p2::bindings::filesystem::types::HostDescriptor as FilesOfP2;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, FsResult, StreamError};
use wasmtime_wasi::p3::bindings::filesystem::types::{
    Advice, DescriptorFlags, DescriptorStat, DescriptorType, DirectoryEntry, ErrorCode, Filesize, Host, HostDescriptor,
    HostDescriptorWithStore, MetadataHashValue, NewTimestamp, OpenFlags, PathFlags,
};
use wasmtime_wasi::p3::filesystem::{FilesystemError, FilesystemResult};

use super::directory::{Listed, Listing};
use crate::accounts::background::{CONCURRENT, in_turn};
use crate::accounts::quota::SpaceNeeded;
use crate::files::claims::{Claimed, flag_of, locks, open_of, times_of};
use crate::files::devices::Device;
use crate::files::view::{self, Filesystem, FilesystemView, OPERATION_MAX, compared};
use crate::guest::Guest;

/// How much of a file is read or written at a time.
const PIECE_BYTES_MAX: usize = 64 * 1024;

/// How a stream ended, for the guest's future.
pub(super) type Ended = oneshot::Sender<Result<(), ErrorCode>>;

/// Ends an operation that hangs, as in 0.2.
async fn bounded<T, E: Into<FilesystemError>>(operation: impl Future<Output = Result<T, E>>) -> FilesystemResult<T> {
    timeout(OPERATION_MAX, in_turn(&CONCURRENT, operation)).await.map_err(|_| ErrorCode::Io)?.map_err(Into::into)
}

/// Bounds a rename or link in a claim, as in 0.2.
async fn crossed(operation: impl Future<Output = std::io::Result<()>>) -> FilesystemResult<()> {
    let convert = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::CrossesDevices => ErrorCode::CrossDevice.into(),
        _ => FilesystemError::from(error),
    };
    bounded(async { operation.await.map_err(convert) }).await
}

impl Host for FilesystemView<'_> {
    fn convert_error_code(&mut self, error: FilesystemError) -> wasmtime::Result<ErrorCode> {
        error.downcast()
    }
}

impl HostDescriptor for FilesystemView<'_> {
    fn drop(&mut self, fd: Resource<Descriptor>) -> wasmtime::Result<()> {
        FilesOfP2::drop(self, fd)
    }
}

/// Operations that are `wasmtime-wasi`'s but for their end, and for what they need first. In a claim, those that
/// change something pass its volume.
macro_rules! bounded {
    ($($name:ident($($arg:ident: $ty:ty),*) -> $ret:ty $(, device $at:ident $of:ident)? $(, needs $need:ident)? $(, changes $change:ident $with:tt)?;)*) => {$(
        async fn $name(
            store: &Accessor<Guest, Self>,
            fd: Resource<Descriptor>,
            $($arg: $ty),*
        ) -> FilesystemResult<$ret> {
            $(if let Some(device) = store.with(|mut access| access.get().device_at(&fd, &$at))?? {
                let inner = store.with_getter::<WasiFilesystem>(Guest::filesystem);
                let found = bounded(WasiFilesystem::$of(&inner, Resource::new_borrow(device.rep()))).await;
                store.with(|mut access| access.get().inner.table.delete(device))?;
                return found;
            })?
            look(store, &fd).await?;
            $(take(store, &fd, SpaceNeeded::$need).await?;)?
            $(if let Some(claimed) = claimed(store, &fd)? {
                return bounded(claimed.$change $with).await;
            })?
            let store = store.with_getter::<WasiFilesystem>(Guest::filesystem);
            bounded(WasiFilesystem::$name(&store, fd, $($arg),*)).await
        }
    )*};
}

impl HostDescriptorWithStore<Guest> for Filesystem {
    bounded! {
        advise(offset: Filesize, length: Filesize, advice: Advice) -> ();
        sync_data() -> (), changes sync(Flush::Data);
        set_size(size: Filesize) -> (), changes set_size(size);
        set_times(accessed: NewTimestamp, modified: NewTimestamp) -> (), changes set_times(times_of!(accessed, modified));
        sync() -> (), changes sync(Flush::All);
        stat() -> DescriptorStat;
        stat_at(flags: PathFlags, path: String) -> DescriptorStat, device path stat;
        set_times_at(flags: PathFlags, path: String, accessed: NewTimestamp, modified: NewTimestamp) -> (),
            changes set_times_at(flags.contains(PathFlags::SYMLINK_FOLLOW), path, times_of!(accessed, modified));
        readlink_at(path: String) -> String;
        symlink_at(target: String, path: String) -> (), needs Link, changes symlink(target, path);
        unlink_file_at(path: String) -> (), changes remove_file(path);
        metadata_hash() -> MetadataHashValue;
        metadata_hash_at(flags: PathFlags, path: String) -> MetadataHashValue, device path metadata_hash;
    }

    async fn create_directory_at(
        store: &Accessor<Guest, Self>,
        fd: Resource<Descriptor>,
        path: String,
    ) -> FilesystemResult<()> {
        look(store, &fd).await?;
        take(store, &fd, SpaceNeeded::Directory).await?;
        let inner = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        match claimed(store, &fd)? {
            _ if path.ends_with(locks::SUFFIX) => {
                let open = store.with(|mut access| access.get().open_files());
                bounded(store.with(|mut access| access.get().for_locks(&fd))?.create_lock_dir(path, open)).await
            }
            Some(claimed) => bounded(claimed.create_dir(path)).await,
            None => bounded(WasiFilesystem::create_directory_at(&inner, fd, path)).await,
        }
    }

    async fn remove_directory_at(
        store: &Accessor<Guest, Self>,
        fd: Resource<Descriptor>,
        path: String,
    ) -> FilesystemResult<()> {
        look(store, &fd).await?;
        let inner = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        match claimed(store, &fd)? {
            _ if path.ends_with(locks::SUFFIX) => {
                bounded(store.with(|mut access| access.get().for_locks(&fd))?.remove_lock_dir(path)).await
            }
            Some(claimed) => bounded(claimed.remove_dir(path)).await,
            None => bounded(WasiFilesystem::remove_directory_at(&inner, fd, path)).await,
        }
    }

    async fn get_flags(store: &Accessor<Guest, Self>, fd: Resource<Descriptor>) -> FilesystemResult<DescriptorFlags> {
        let sync = flag_of!(store.with(|mut access| access.get().handles.sync(&fd)));
        let store = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        Ok(bounded(WasiFilesystem::get_flags(&store, fd)).await? | sync)
    }

    async fn get_type(store: &Accessor<Guest, Self>, fd: Resource<Descriptor>) -> FilesystemResult<DescriptorType> {
        let store = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        bounded(WasiFilesystem::get_type(&store, fd)).await
    }

    async fn open_at(
        store: &Accessor<Guest, Self>,
        fd: Resource<Descriptor>,
        path_flags: PathFlags,
        path: String,
        open_flags: OpenFlags,
        flags: DescriptorFlags,
    ) -> FilesystemResult<Resource<Descriptor>> {
        let open = open_of!(path_flags, open_flags, flags);
        let location = store.with(|mut access| access.get().handles.locate(&fd, &path));
        if let Some(device) = store.with(|mut access| access.get().open_device(&location, open))?? {
            return Ok(device);
        }
        look(store, &fd).await?;
        let room = store.with(|mut access| access.get().account.room()).ok_or(ErrorCode::InsufficientMemory)?;
        let inner = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        if open_flags.contains(OpenFlags::CREATE) && take(store, &fd, SpaceNeeded::Name).await.is_err() {
            let there = WasiFilesystem::stat_at(&inner, Resource::new_borrow(fd.rep()), path_flags, path.clone());
            bounded(there).await.map_err(|_| ErrorCode::InsufficientSpace)?;
        }
        // `wasmtime-wasi` refuses the flags for synchronous writes.
        let flags = flags & (DescriptorFlags::READ | DescriptorFlags::WRITE | DescriptorFlags::MUTATE_DIRECTORY);
        let volume = store.with(|mut access| access.get().claims.volume(&fd).cloned());
        let opened = match claimed(store, &fd)?.filter(|_| open.changes()) {
            Some(claimed) => {
                let opened = bounded(claimed.open(path, open)).await?;
                store.with(|mut access| access.get().inner.table.push(opened))?
            }
            None => bounded(WasiFilesystem::open_at(&inner, fd, path_flags, path, open_flags, flags)).await?,
        };
        store.with(|mut access| -> FilesystemResult<()> {
            access.get().claims.set(&opened, volume);
            access.get().note_opened(&opened, location, open)?;
            room.take(access.get().inner.table.get(&opened)?);
            Ok(())
        })?;
        if let Some(claimed) = claimed(store, &opened)? {
            bounded(claimed.opened()).await?;
        }
        Ok(opened)
    }

    async fn link_at(
        store: &Accessor<Guest, Self>,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
        to: Resource<Descriptor>,
        new_path: String,
    ) -> FilesystemResult<()> {
        let apart = FilesystemError::from(ErrorCode::CrossDevice);
        store.with(|mut access| access.get().one_volume(&fd, &to, apart))?;
        take(store, &to, SpaceNeeded::Name).await?;
        if let Some(pair) = store.with(|mut access| access.get().pair(&fd, &to))? {
            return crossed(pair.link(flags.contains(PathFlags::SYMLINK_FOLLOW), path, new_path)).await;
        }
        let dirs = store.with(|mut access| access.get().files(&fd, &to))?;
        let store = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        told_apart(bounded(WasiFilesystem::link_at(&store, fd, flags, path, to, new_path)).await, dirs).await
    }

    async fn rename_at(
        store: &Accessor<Guest, Self>,
        fd: Resource<Descriptor>,
        path: String,
        to: Resource<Descriptor>,
        new_path: String,
    ) -> FilesystemResult<()> {
        let apart = FilesystemError::from(ErrorCode::CrossDevice);
        store.with(|mut access| access.get().one_volume(&fd, &to, apart))?;
        let dirs = store.with(|mut access| access.get().files(&fd, &to))?;
        let target = store.with(|mut access| access.get().handles.locate(&to, &new_path));
        let inner = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        match store.with(|mut access| access.get().pair(&fd, &to))? {
            Some(pair) => crossed(pair.rename(path, new_path)).await?,
            None => told_apart(bounded(WasiFilesystem::rename_at(&inner, fd, path, to, new_path)).await, dirs).await?,
        }
        store.with(|mut access| access.get().note_written(&target));
        Ok(())
    }

    async fn is_same_object(
        store: &Accessor<Guest, Self>,
        fd: Resource<Descriptor>,
        other: Resource<Descriptor>,
    ) -> wasmtime::Result<bool> {
        let store = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        compared(in_turn(&CONCURRENT, WasiFilesystem::is_same_object(&store, fd, other))).await
    }

    fn read_directory(
        mut store: Access<'_, Guest, Self>,
        fd: Resource<Descriptor>,
    ) -> wasmtime::Result<(StreamReader<DirectoryEntry>, FutureReader<Result<(), ErrorCode>>)> {
        let (ended, end) = oneshot::channel();
        let view = store.get();
        view.handles.note_use(&fd);
        let dir = match view.inner.table.get(&fd)? {
            _ if view.claims.check(&fd).is_err() => Err(ErrorCode::Io),
            dir if view.access.as_ref().is_some_and(|access| access.is(dir)) => {
                view.access.map(Listed::Access).ok_or(ErrorCode::Io)
            }
            Descriptor::Dir(dir) => Ok(Listed::Open(dir.dir.clone())),
            Descriptor::File(_) => Err(ErrorCode::NotDirectory),
        };
        let reader = match dir {
            Ok(dir) => StreamReader::new(&mut store, Listing::new(dir, ended))?,
            Err(code) => {
                report_end(&mut Some(ended), Err(code));
                StreamReader::new(&mut store, std::iter::empty())?
            }
        };
        Ok((reader, FutureReader::new(&mut store, end)?))
    }

    fn read_via_stream(
        mut store: Access<'_, Guest, Self>,
        fd: Resource<Descriptor>,
        offset: Filesize,
    ) -> wasmtime::Result<(StreamReader<u8>, FutureReader<Result<(), ErrorCode>>)> {
        let (ended, end) = oneshot::channel();
        let mut view = store.get();
        let is_pipe = view.handles.device(&fd).is_some_and(Device::is_input);
        let stream = view.read_via_stream(fd, offset).and_then(|stream| Ok(view.inner.table.delete(stream)?));
        let reader = match opened(stream)? {
            Ok(stream) => {
                StreamReader::new(&mut store, Reading { work: Work::Idle(stream), ended: Some(ended), is_pipe })?
            }
            Err(code) => {
                report_end(&mut Some(ended), Err(code));
                StreamReader::new(&mut store, std::iter::empty())?
            }
        };
        Ok((reader, FutureReader::new(&mut store, end)?))
    }

    fn write_via_stream(
        mut store: Access<'_, Guest, Self>,
        fd: Resource<Descriptor>,
        data: StreamReader<u8>,
        offset: Filesize,
    ) -> wasmtime::Result<FutureReader<Result<(), ErrorCode>>> {
        let mut view = store.get();
        let stream = view.write_via_stream(fd, offset).and_then(|stream| Ok(view.inner.table.delete(stream)?));
        write(store, stream, data)
    }

    fn append_via_stream(
        mut store: Access<'_, Guest, Self>,
        fd: Resource<Descriptor>,
        data: StreamReader<u8>,
    ) -> wasmtime::Result<FutureReader<Result<(), ErrorCode>>> {
        let mut view = store.get();
        let stream = view.append_via_stream(fd).and_then(|stream| Ok(view.inner.table.delete(stream)?));
        write(store, stream, data)
    }
}

/// Gives a move between file systems its own code, as in 0.2.
async fn told_apart(done: FilesystemResult<()>, dirs: [Arc<File>; 2]) -> FilesystemResult<()> {
    let Err(error) = done else { return Ok(()) };
    Err(match error.downcast() {
        Ok(ErrorCode::Io) if view::on_different_filesystems(dirs).await => ErrorCode::CrossDevice.into(),
        Ok(code) => code.into(),
        Err(trap) => FilesystemError::trap(trap),
    })
}

/// Sees to it that there are files behind a directory that the node fills only for those who look, as in 0.2.
async fn look(store: &Accessor<Guest, Filesystem>, fd: &Resource<Descriptor>) -> FilesystemResult<()> {
    let access = store.with(|mut access| -> FilesystemResult<_> {
        let view = access.get();
        view.handles.note_use(fd);
        view.claims.check(fd)?;
        let descriptor = view.inner.table.get(fd)?;
        Ok(view.access.filter(|access| access.is(descriptor)))
    })?;
    if let Some(access) = access {
        let (dir, _) = access.open().await?;
        store.with(|mut store| -> FilesystemResult<()> {
            *store.get().inner.table.get_mut(fd)? = Descriptor::Dir(dir);
            Ok(())
        })?;
    }
    Ok(())
}

/// Returns the writer for a descriptor in a claim.
fn claimed(store: &Accessor<Guest, Filesystem>, fd: &Resource<Descriptor>) -> FilesystemResult<Option<Claimed>> {
    Ok(store.with(|mut access| access.get().claimed(fd))?)
}

/// Takes room in the volume of a directory.
async fn take(
    store: &Accessor<Guest, Filesystem>,
    dir: &Resource<Descriptor>,
    need: SpaceNeeded,
) -> FilesystemResult<()> {
    let quota = store.with(|mut access| access.get().quota(dir))??;
    Ok(view::take(quota, need).await?)
}

/// A stream of 0.2, or why there is none, in the words of 0.3.
fn opened<S>(stream: FsResult<S>) -> wasmtime::Result<Result<S, ErrorCode>> {
    use wasmtime_wasi::p2::bindings::filesystem::types::ErrorCode as CodeOfP2;
    match stream {
        Ok(stream) => Ok(Ok(stream)),
        Err(error) => Ok(Err(match error.downcast()? {
            CodeOfP2::IsDirectory => ErrorCode::IsDirectory,
            CodeOfP2::NotPermitted => ErrorCode::NotPermitted,
            CodeOfP2::BadDescriptor => ErrorCode::BadDescriptor,
            _ => ErrorCode::Io,
        })),
    }
}

/// Reports how a stream ended, once. A dropped receiver is ignored.
pub(super) fn report_end(ended: &mut Option<Ended>, how: Result<(), ErrorCode>) {
    if let Some(ended) = ended.take() {
        ended.send(how).ok();
    }
}

fn code_of(error: &wasmtime::Error) -> ErrorCode {
    error.downcast_ref::<std::io::Error>().map_or(ErrorCode::Io, ErrorCode::from)
}

/// An operation on a stream, which it takes along and gives back.
type Operation<S, T> = Pin<Box<dyn Future<Output = (S, Result<T, StreamError>)> + Send>>;

/// Ends a stream whose read or write has failed, and reports the outcome to the guest.
fn end_stream(ended: &mut Option<Ended>, error: StreamError) -> wasmtime::Result<StreamResult> {
    let outcome = match error {
        StreamError::Closed => Ok(()),
        StreamError::LastOperationFailed(error) => Err(code_of(&error)),
        StreamError::Trap(error) => return Err(error),
    };
    report_end(ended, outcome);
    Ok(StreamResult::Dropped)
}

/// What a stream does.
enum Work<S, T> {
    Idle(S),
    Busy(Operation<S, T>),
    Over,
}

/// Reads a file for a guest.
struct Reading {
    work: Work<DynInputStream, Bytes>,
    ended: Option<Ended>,
    /// A read of a pipe may never end, so the guest can cancel it. Its next read resumes the operation.
    is_pipe: bool,
}

impl StreamProducer<Guest> for Reading {
    type Item = u8;
    type Buffer = Bytes;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        _store: StoreContextMut<'a, Guest>,
        mut destination: Destination<'a, u8, Bytes>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let this = &mut *self;
        let mut operation = match std::mem::replace(&mut this.work, Work::Over) {
            Work::Busy(operation) => operation,
            Work::Idle(mut stream) => Box::pin(async move {
                let read = stream.blocking_read(PIECE_BYTES_MAX).await;
                (stream, read)
            }),
            Work::Over => return Poll::Ready(Ok(StreamResult::Dropped)),
        };
        // What is being read cannot be called back, and what was read must not be lost: also who does not want it any
        // more waits for it.
        let Poll::Ready((stream, read)) = operation.as_mut().poll(cx) else {
            this.work = Work::Busy(operation);
            return if finish && this.is_pipe { Poll::Ready(Ok(StreamResult::Cancelled)) } else { Poll::Pending };
        };
        Poll::Ready(match read {
            Ok(bytes) => {
                this.work = Work::Idle(stream);
                destination.set_buffer(bytes);
                Ok(StreamResult::Completed)
            }
            Err(error) => end_stream(&mut this.ended, error),
        })
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        report_end(&mut self.ended, Ok(()));
    }
}

/// Has a stream of the guest's written to a file.
fn write(
    mut store: Access<'_, Guest, Filesystem>,
    stream: FsResult<DynOutputStream>,
    mut data: StreamReader<u8>,
) -> wasmtime::Result<FutureReader<Result<(), ErrorCode>>> {
    let (ended, end) = oneshot::channel();
    match opened(stream)? {
        Ok(stream) => data.pipe(&mut store, Writing { work: Work::Idle(stream), ended: Some(ended) })?,
        Err(code) => {
            data.close(&mut store)?;
            report_end(&mut Some(ended), Err(code));
        }
    }
    FutureReader::new(&mut store, end)
}

/// Writes a file for a guest.
struct Writing {
    work: Work<DynOutputStream, usize>,
    ended: Option<Ended>,
}

impl StreamConsumer<Guest> for Writing {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        store: StoreContextMut<'_, Guest>,
        source: Source<'_, u8>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let this = &mut *self;
        let mut source = source.as_direct(store);
        let mut operation = match std::mem::replace(&mut this.work, Work::Over) {
            Work::Busy(operation) => operation,
            Work::Idle(mut stream) => {
                let piece = source.remaining();
                let piece = Bytes::copy_from_slice(&piece[..piece.len().min(PIECE_BYTES_MAX)]);
                Box::pin(async move {
                    let len = piece.len();
                    let written = stream.blocking_write_and_flush(piece).await;
                    (stream, written.map(|()| len))
                })
            }
            Work::Over => return Poll::Ready(Ok(StreamResult::Dropped)),
        };
        // What is being written cannot be called back: also who does not want it any more waits for it.
        let (stream, written) = match operation.as_mut().poll(cx) {
            Poll::Ready(done) => done,
            Poll::Pending => {
                this.work = Work::Busy(operation);
                return Poll::Pending;
            }
        };
        Poll::Ready(match written {
            Ok(len) => {
                this.work = Work::Idle(stream);
                source.mark_read(len);
                Ok(StreamResult::Completed)
            }
            Err(error) => end_stream(&mut this.ended, error),
        })
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        report_end(&mut self.ended, Ok(()));
    }
}
