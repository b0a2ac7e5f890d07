//! `wasi:filesystem` of 0.3, with the same limits as that of 0.2 ([`crate::files::view`]), whose streams it wraps.

use std::io;
use std::pin::Pin;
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
use wasmtime_wasi::p2::bindings::filesystem::types::{Advice as AdviceOfP2, HostDescriptor as FilesOfP2};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, FsResult, StreamError};
use wasmtime_wasi::p3::bindings::clocks::system_clock::Instant;
use wasmtime_wasi::p3::bindings::filesystem::types::{
    Advice, DescriptorFlags, DescriptorStat, DescriptorType, DirectoryEntry, ErrorCode, Filesize, Host, HostDescriptor,
    HostDescriptorWithStore, MetadataHashValue, NewTimestamp, OpenFlags, PathFlags,
};
use wasmtime_wasi::p3::filesystem::{FilesystemError, FilesystemResult};

use super::directory::{Listing, type_of};
use crate::accounts::background::{CONCURRENT, in_turn};
use crate::files::calls::Call;
use crate::files::claims::{flag_of, open_of, times_of};
use crate::files::devices::Device;
use crate::files::view::descriptors::{Subject, conversions};
use crate::files::view::{Filesystem, FilesystemView, OPERATION_MAX, compared};
use crate::guest::Guest;

/// How much of a file is read or written at a time.
const PIECE_BYTES_MAX: usize = 64 * 1024;

/// How a stream ended, for the guest's future.
pub(super) type Ended = oneshot::Sender<Result<(), ErrorCode>>;

/// Ends an operation that hangs, as in 0.2.
async fn bounded<T, E: Into<FilesystemError>>(operation: impl Future<Output = Result<T, E>>) -> FilesystemResult<T> {
    timeout(OPERATION_MAX, in_turn(&CONCURRENT, operation)).await.map_err(|_| ErrorCode::Io)?.map_err(Into::into)
}

/// The same for an operation of Dhow's own.
async fn done<T>(operation: impl Future<Output = io::Result<T>>) -> FilesystemResult<T> {
    bounded(async { operation.await.map_err(error_of) }).await
}

conversions!(Instant, FilesystemError);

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

type Store = Accessor<Guest, Filesystem>;

impl HostDescriptorWithStore<Guest> for Filesystem {
    async fn sync(store: &Store, fd: Resource<Descriptor>) -> FilesystemResult<()> {
        done(subject(store, &fd)?.sync(Flush::All)).await
    }

    async fn sync_data(store: &Store, fd: Resource<Descriptor>) -> FilesystemResult<()> {
        done(subject(store, &fd)?.sync(Flush::Data)).await
    }

    async fn set_size(store: &Store, fd: Resource<Descriptor>, size: Filesize) -> FilesystemResult<()> {
        done(subject(store, &fd)?.set_size(size)).await
    }

    async fn set_times(
        store: &Store,
        fd: Resource<Descriptor>,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FilesystemResult<()> {
        done(subject(store, &fd)?.set_times(times_of!(accessed, modified))).await
    }

    async fn stat(store: &Store, fd: Resource<Descriptor>) -> FilesystemResult<DescriptorStat> {
        done(subject(store, &fd)?.status()).await.map(stat_of)
    }

    async fn metadata_hash(store: &Store, fd: Resource<Descriptor>) -> FilesystemResult<MetadataHashValue> {
        done(subject(store, &fd)?.status()).await.map(hash_of)
    }

    async fn stat_at(
        store: &Store,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
    ) -> FilesystemResult<DescriptorStat> {
        done(call(store, &fd, path)?.status(flags.contains(PathFlags::SYMLINK_FOLLOW))).await.map(stat_of)
    }

    async fn metadata_hash_at(
        store: &Store,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
    ) -> FilesystemResult<MetadataHashValue> {
        done(call(store, &fd, path)?.status(flags.contains(PathFlags::SYMLINK_FOLLOW))).await.map(hash_of)
    }

    async fn set_times_at(
        store: &Store,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FilesystemResult<()> {
        let times = times_of!(accessed, modified);
        done(call(store, &fd, path)?.set_times(flags.contains(PathFlags::SYMLINK_FOLLOW), times)).await
    }

    async fn readlink_at(store: &Store, fd: Resource<Descriptor>, path: String) -> FilesystemResult<String> {
        done(call(store, &fd, path)?.read_link()).await
    }

    async fn symlink_at(store: &Store, fd: Resource<Descriptor>, target: String, path: String) -> FilesystemResult<()> {
        done(call(store, &fd, path)?.symlink(target)).await
    }

    async fn unlink_file_at(store: &Store, fd: Resource<Descriptor>, path: String) -> FilesystemResult<()> {
        done(call(store, &fd, path)?.remove_file()).await
    }

    async fn advise(
        store: &Store,
        fd: Resource<Descriptor>,
        offset: Filesize,
        len: Filesize,
        advice: Advice,
    ) -> FilesystemResult<()> {
        let action = match advice {
            Advice::Normal => AdviceOfP2::Normal,
            Advice::Sequential => AdviceOfP2::Sequential,
            Advice::Random => AdviceOfP2::Random,
            Advice::WillNeed => AdviceOfP2::WillNeed,
            Advice::DontNeed => AdviceOfP2::DontNeed,
            Advice::NoReuse => AdviceOfP2::NoReuse,
        };
        match store.with(|mut access| access.get().lock(&fd, offset, len, action))?.map_err(error_of)? {
            Some(lock) => done(lock.run()).await,
            None => {
                let store = store.with_getter::<WasiFilesystem>(Guest::filesystem);
                bounded(WasiFilesystem::advise(&store, fd, offset, len, advice)).await
            }
        }
    }

    async fn create_directory_at(store: &Store, fd: Resource<Descriptor>, path: String) -> FilesystemResult<()> {
        let open = store.with(|mut access| access.get().lockable_files(&path));
        done(call(store, &fd, path)?.create_dir(open)).await
    }

    async fn remove_directory_at(store: &Store, fd: Resource<Descriptor>, path: String) -> FilesystemResult<()> {
        done(call(store, &fd, path)?.remove_dir()).await
    }

    async fn get_flags(store: &Store, fd: Resource<Descriptor>) -> FilesystemResult<DescriptorFlags> {
        let sync = flag_of!(store.with(|mut access| access.get().handles.sync(&fd)));
        let store = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        Ok(bounded(WasiFilesystem::get_flags(&store, fd)).await? | sync)
    }

    async fn get_type(store: &Store, fd: Resource<Descriptor>) -> FilesystemResult<DescriptorType> {
        let store = store.with_getter::<WasiFilesystem>(Guest::filesystem);
        bounded(WasiFilesystem::get_type(&store, fd)).await
    }

    async fn open_at(
        store: &Store,
        fd: Resource<Descriptor>,
        path_flags: PathFlags,
        path: String,
        open_flags: OpenFlags,
        flags: DescriptorFlags,
    ) -> FilesystemResult<Resource<Descriptor>> {
        let (open, sync) = open_of!(path_flags, open_flags, flags);
        let opened = done(call(store, &fd, path)?.open(open, sync)).await?;
        Ok(store.with(|mut access| access.get().adopt(opened))?)
    }

    async fn link_at(
        store: &Store,
        fd: Resource<Descriptor>,
        flags: PathFlags,
        path: String,
        to: Resource<Descriptor>,
        new_path: String,
    ) -> FilesystemResult<()> {
        let to = call(store, &to, new_path)?;
        done(call(store, &fd, path)?.link(flags.contains(PathFlags::SYMLINK_FOLLOW), to)).await
    }

    async fn rename_at(
        store: &Store,
        fd: Resource<Descriptor>,
        path: String,
        to: Resource<Descriptor>,
        new_path: String,
    ) -> FilesystemResult<()> {
        let to = call(store, &to, new_path)?;
        done(call(store, &fd, path)?.rename(to)).await
    }

    async fn is_same_object(
        store: &Store,
        fd: Resource<Descriptor>,
        other: Resource<Descriptor>,
    ) -> wasmtime::Result<bool> {
        let one = store.with(|mut access| access.get().subject(&fd))??;
        let other = store.with(|mut access| access.get().subject(&other))??;
        compared(in_turn(&CONCURRENT, async { Ok([one.status().await?, other.status().await?]) })).await
    }

    fn read_directory(
        mut store: Access<'_, Guest, Self>,
        fd: Resource<Descriptor>,
    ) -> wasmtime::Result<(StreamReader<DirectoryEntry>, FutureReader<Result<(), ErrorCode>>)> {
        let (ended, end) = oneshot::channel();
        let reader = match store.get().dir_call(&fd)? {
            Ok(dir) => StreamReader::new(&mut store, Listing::new(dir, ended))?,
            Err(error) => {
                report_end(&mut Some(ended), Err(ErrorCode::from(&error)));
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

fn call(store: &Store, dir: &Resource<Descriptor>, path: String) -> FilesystemResult<Call> {
    Ok(store.with(|mut access| access.get().call(dir, path))??)
}

fn subject(store: &Store, fd: &Resource<Descriptor>) -> FilesystemResult<Subject> {
    Ok(store.with(|mut access| access.get().subject(fd))??)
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
