//! `wasmcloud:blobstore`, the asynchronous form of `wasi:blobstore`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use dhow_host::{FilePermit, Guest};
use tokio::sync::oneshot;
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Accessor, ComponentType, Destination, Linker, LinkerInstance, Lower, Resource, ResourceType, Source,
    StreamConsumer, StreamProducer, StreamReader, StreamResult,
};

use super::Of;
use super::backend::{Backends, Container};
use super::body::{Body, WRITE_BYTES_MAX};
use super::container::{self, ObjectId, Part};
use crate::calls::dropped;
use crate::calls::items::Items;
use crate::calls::{bytes_of, charge_arguments, turn};
use crate::row::Label;
use crate::stores::{Stores, blocking};

pub(super) const INTERFACES: &[&str] =
    &["wasmcloud:blobstore/blobstore@0.1.0", "wasmcloud:blobstore/container@0.1.0", "wasmcloud:blobstore/types@0.1.0"];

/// Maximum bytes of an object that are read ahead of the guest.
const READ_BYTES_MAX: u64 = 64 * 1024;

#[derive(ComponentType, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "no-such-container")]
    NoSuchContainer,
    #[component(name = "container-already-exists")]
    ContainerAlreadyExists,
    #[component(name = "no-such-object")]
    NoSuchObject,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "timeout")]
    Timeout,
    #[component(name = "store-unavailable")]
    #[expect(dead_code, reason = "the interface defines it")]
    StoreUnavailable,
    #[component(name = "quota-exceeded")]
    QuotaExceeded,
    #[component(name = "other")]
    Other(String),
}

impl From<container::Error> for Error {
    fn from(error: container::Error) -> Self {
        use container::Error::{ContainerExists, Io, NoSuchContainer, NoSuchObject, ReadOnly};
        match error {
            NoSuchContainer(_) => Self::NoSuchContainer,
            ContainerExists(_) => Self::ContainerAlreadyExists,
            NoSuchObject { .. } => Self::NoSuchObject,
            ReadOnly(_) => Self::AccessDenied,
            Io(error) if error.kind() == io::ErrorKind::StorageFull => Self::QuotaExceeded,
            Io(error) if error.kind() == io::ErrorKind::TimedOut => Self::Timeout,
            other => Self::Other(other.to_string()),
        }
    }
}

type Reply<T> = wasmtime::Result<(Result<T, Error>,)>;

fn reply<T>(result: Result<T, container::Error>) -> Reply<T> {
    Ok((result.map_err(Error::from),))
}

fn backends(access: &Accessor<Guest>, label: Label) -> Backends {
    access.with(|mut store| Backends::of(store.data_mut(), label))
}

fn opened(access: &Accessor<Guest>, this: &Of) -> wasmtime::Result<Container> {
    access.with(|mut store| Ok(store.data_mut().table().get(this)?.clone()))
}

/// Runs `work` on an open container.
async fn contained<T, F: Future<Output = Result<T, container::Error>>>(
    access: &Accessor<Guest>,
    this: Of,
    argument_bytes: usize,
    work: impl FnOnce(Container) -> F,
) -> Reply<T> {
    let _turn = turn(access, argument_bytes).await?;
    reply(work(opened(access, &this)?).await)
}

/// A stream has a file open, which counts toward the container's limit.
fn file_permit(access: &Accessor<Guest>) -> Result<FilePermit, Error> {
    let permit = access.with(|mut store| store.data_mut().file_account.room());
    permit.ok_or_else(|| Error::Other("the container has too many open files".to_owned()))
}

pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance("wasmcloud:blobstore/types@0.1.0")?;
    link_container(&mut linker.instance("wasmcloud:blobstore/container@0.1.0")?)?;
    link_blobstore(&mut linker.instance("wasmcloud:blobstore/blobstore@0.1.0")?, None)
}

pub(super) fn link_blobstore(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    for (function, is_new) in [("create-container", true), ("get-container", false)] {
        let label = label.clone();
        l.func_wrap_concurrent(function, move |access, (name,): (String,)| {
            let label = label.clone();
            Box::pin(async move {
                let _turn = turn(access, name.len()).await?;
                let backends = backends(access, label);
                match if is_new { backends.create(name).await } else { backends.existing(name).await } {
                    Ok(found) => reply(Ok(access.with(|mut store| store.data_mut().table().push(found))?)),
                    Err(error) => reply::<Resource<Container>>(Err(error)),
                }
            })
        })?;
    }
    let own = label.clone();
    l.func_wrap_concurrent("delete-container", move |access, (name,): (String,)| {
        let label = own.clone();
        Box::pin(async move {
            let _turn = turn(access, name.len()).await?;
            reply(backends(access, label).delete(name).await)
        })
    })?;
    let own = label.clone();
    l.func_wrap_concurrent("container-exists", move |access, (name,): (String,)| {
        let label = own.clone();
        Box::pin(async move {
            let _turn = turn(access, name.len()).await?;
            reply(backends(access, label).exists(name).await)
        })
    })?;
    let own = label.clone();
    l.func_wrap_concurrent("copy-object", move |access, (from, to): (ObjectId, ObjectId)| {
        let label = own.clone();
        Box::pin(async move {
            let _turn = turn(access, from.bytes() + to.bytes()).await?;
            reply(backends(access, label).copy(from, to).await.map(drop))
        })
    })?;
    l.func_wrap_concurrent("move-object", move |access, (from, to): (ObjectId, ObjectId)| {
        let label = label.clone();
        Box::pin(async move {
            let _turn = turn(access, from.bytes() + to.bytes()).await?;
            reply(backends(access, label).rename(from, to).await)
        })
    })
}

fn link_container(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.resource("container", ResourceType::host::<Container>(), dropped::<Container>)?;
    l.func_wrap_concurrent("[method]container.name", |access, (this,): (Of,)| {
        Box::pin(async move { reply(Ok(opened(access, &this)?.name().to_owned())) })
    })?;
    l.func_wrap_concurrent("[method]container.info", |access, (this,): (Of,)| {
        Box::pin(contained(access, this, 0, |it| async move { it.metadata().await }))
    })?;
    l.func_wrap_concurrent(
        "[method]container.get-data",
        |access, (this, name, begin, end): (Of, String, u64, u64)| {
            Box::pin(async move {
                let (part,) =
                    contained(access, this, name.len(), |it| async move { it.part(name, begin, end).await }).await?;
                Ok((match part.and_then(|part| Ok(Download::new(part, file_permit(access)?))) {
                    Ok(download) => Ok(access.with(|store| StreamReader::new(store, download))?),
                    Err(error) => Err(error),
                },))
            })
        },
    )?;
    l.func_wrap_concurrent(
        "[method]container.write-data",
        |access, (this, name, data): (Of, String, StreamReader<u8>)| Box::pin(upload(access, this, name, data)),
    )?;
    l.func_wrap_concurrent("[method]container.list-objects", |access, (this,): (Of,)| {
        Box::pin(async move {
            let (names,) = contained(access, this, 0, |it| async move { it.names().await }).await?;
            access.with(|mut store| {
                let charge = store.data_mut().memory.charge();
                Ok((match names.and_then(|names| Items::names(names, charge).map_err(Error::Other)) {
                    Ok(names) => Ok(StreamReader::new(store, names)?),
                    Err(error) => Err(error),
                },))
            })
        })
    })?;
    l.func_wrap_concurrent("[method]container.delete-object", |access, (this, name): (Of, String)| {
        Box::pin(async move {
            let _turn = turn(access, name.len()).await?;
            reply(opened(access, &this)?.remove(vec![name]).await)
        })
    })?;
    l.func_wrap_concurrent("[method]container.delete-objects", |access, (this, names): (Of, Vec<String>)| {
        Box::pin(async move {
            let _turn = turn(access, bytes_of(&names)).await?;
            reply(opened(access, &this)?.remove(names).await)
        })
    })?;
    l.func_wrap_concurrent("[method]container.has-object", |access, (this, name): (Of, String)| {
        Box::pin(contained(access, this, name.len(), |it| async move { it.has(name).await }))
    })?;
    l.func_wrap_concurrent("[method]container.object-info", |access, (this, name): (Of, String)| {
        Box::pin(contained(access, this, name.len(), |it| async move { it.info(name).await }))
    })?;
    l.func_wrap_concurrent("[method]container.clear", |access, (this,): (Of,)| {
        Box::pin(async move {
            let _turn = turn(access, 0).await?;
            reply(opened(access, &this)?.clear().await)
        })
    })
}

/// Spools a stream to disk, and stores it as an object when it ends.
async fn upload(access: &Accessor<Guest>, this: Of, name: String, mut data: StreamReader<u8>) -> Reply<()> {
    // It takes no turn, because it lasts as long as the guest writes.
    let _name = charge_arguments(access, name.len())?;
    let container = opened(access, &this)?;
    let permit = match container.check_writable().map_err(Error::from).and_then(|()| file_permit(access)) {
        Ok(permit) => permit,
        Err(error) => return data.close_with(access).map(|()| (Err(error),)),
    };
    let stores = access.with(|mut store| Stores::of(store.data_mut()));
    let body = Body::new(stores);
    let (ended, end) = oneshot::channel();
    let upload = Upload { body: body.clone(), _ended: ended, _permit: permit };
    access.with(|store| data.pipe(store, upload))?;
    // The only signal is the sender being dropped.
    end.await.ok();
    reply(body.finish(vec![(container, name)]).await)
}

/// Wasmtime drops it when the guest closes its end of the stream.
struct Upload {
    body: Body,
    _ended: oneshot::Sender<()>,
    _permit: FilePermit,
}

impl StreamConsumer<Guest> for Upload {
    type Item = u8;

    fn poll_consume(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        store: StoreContextMut<'_, Guest>,
        source: Source<'_, u8>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        if self.body.poll_settled(cx).is_pending() {
            return if finish { Poll::Ready(Ok(StreamResult::Cancelled)) } else { Poll::Pending };
        }
        let mut source = source.as_direct(store);
        let len = source.remaining().len().min(WRITE_BYTES_MAX);
        if !self.body.append(Bytes::copy_from_slice(&source.remaining()[..len])) {
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        source.mark_read(len);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}

type Reading = Pin<Box<dyn Future<Output = io::Result<Bytes>> + Send>>;

/// A part of an object as a stream.
struct Download {
    part: Arc<Part>,
    sent: u64,
    reading: Option<Reading>,
    _permit: FilePermit,
}

impl Download {
    fn new(part: Part, permit: FilePermit) -> Self {
        Self { part: Arc::new(part), sent: 0, reading: None, _permit: permit }
    }
}

impl StreamProducer<Guest> for Download {
    type Item = u8;
    type Buffer = Bytes;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        _: StoreContextMut<'a, Guest>,
        mut destination: Destination<'a, u8, Bytes>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let part = self.part.clone();
        let sent = self.sent;
        if sent == part.len {
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        let read = move || part.read(sent, (part.len - sent).min(READ_BYTES_MAX)).map(Bytes::from);
        let polled = self.reading.get_or_insert_with(|| Box::pin(blocking(read))).as_mut().poll(cx);
        if polled.is_pending() && finish {
            return Poll::Ready(Ok(StreamResult::Cancelled));
        }
        // The stream cannot report an error, and a trap is better than an object that is silently cut short.
        let bytes = ready!(polled)?;
        self.reading = None;
        self.sent += bytes.len() as u64;
        destination.set_buffer(bytes);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
