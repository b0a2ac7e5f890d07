//! `wasi:blobstore`, the draft `0.2.0-draft`: containers of objects on volumes or in S3.
//!
//! A blob container is the volume that the Pod mounts under that name. Any other name refers to a container in S3 if the
//! environment names a store, else in the `default` volume or the scratch directory of the current run. An object's
//! content is stored before `finish` returns; unfinished objects are discarded.

mod backend;
mod body;
mod container;
#[cfg(feature = "services")]
mod s3;
mod wasmcloud;

use dhow_host::{Charge, FilePermit, FileReader, Guest, Wasi};
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, LinkerInstance, Resource, ResourceType};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};

#[cfg(feature = "services")]
use crate::calls::bytes_of;
use crate::calls::dropped;
use crate::row::{Label, LabeledRow, Row};
use crate::stores::names::ENCODED_BYTES_MAX;
use crate::stores::{Stores, blocking};
use backend::{Backends, Container};
use body::Body;
use container::{ObjectId, Part};

/// Every interface that is offered.
const INTERFACES: &[&str] = &[
    "wasi:blobstore/blobstore@0.2.0-draft",
    "wasi:blobstore/container@0.2.0-draft",
    "wasi:blobstore/types@0.2.0-draft",
];

pub(crate) const ROWS: &[Row] = &[
    Row { names: INTERFACES, wasi: Wasi::P2, add_to_linker },
    Row { names: wasmcloud::INTERFACES, wasi: Wasi::P3, add_to_linker: wasmcloud::add_to_linker },
];

pub(crate) const LABELED_ROWS: &[LabeledRow] = &[
    LabeledRow { name: "wasi:blobstore/blobstore@0.2.0-draft", link: link_blobstore },
    LabeledRow { name: "wasmcloud:blobstore/blobstore@0.1.0", link: wasmcloud::link_blobstore },
];

/// The largest object that is handed over in one piece; a larger one is read as a stream.
const PIECE_BYTES_MAX: u64 = 32 << 20;

/// The failures of this interface are prose.
type Result<T> = std::result::Result<T, String>;

fn prose(error: impl ToString) -> String {
    error.to_string()
}

/// A value on its way in, and where it goes when it is finished.
struct OutgoingValue {
    body: Body,
    taken: bool,
    to: Vec<(Container, String)>,
}

/// A value on its way out. Its open file counts toward the container's limit.
struct IncomingValue(Part, FilePermit);

/// Names of objects that have not been told yet.
struct Names(std::vec::IntoIter<String>, #[expect(dead_code, reason = "dropping it frees the memory")] Charge);

impl Names {
    /// Names count toward the container's memory, except short ones on a volume, which the node's disk bounds.
    fn new(names: Vec<String>, container: &Container, mut charge: Charge) -> Result<Self> {
        let bytes = match container {
            Container::Volume(_) => names.iter().map(String::len).filter(|len| *len > ENCODED_BYTES_MAX).sum(),
            #[cfg(feature = "services")]
            Container::S3(_) => bytes_of(&names),
        };
        if !charge.resize(bytes) {
            return Err(format!("a list of {} names exceeds the container's memory limit", names.len()));
        }
        Ok(Self(names.into_iter(), charge))
    }
}

fn read_whole(part: Part) -> Result<Vec<u8>> {
    if part.len > PIECE_BYTES_MAX {
        return Err(format!("it is {} bytes; use a stream to read more than {PIECE_BYTES_MAX}", part.len));
    }
    part.read(0, part.len).map_err(prose)
}

type Store<'a> = StoreContextMut<'a, Guest>;
type Of = Resource<Container>;

/// Links the draft.
fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link_values(&mut linker.instance("wasi:blobstore/types@0.2.0-draft")?)?;
    let mut container = linker.instance("wasi:blobstore/container@0.2.0-draft")?;
    link_container(&mut container)?;
    link_objects(&mut container)?;
    link_names(&mut container)?;
    link_blobstore(&mut linker.instance("wasi:blobstore/blobstore@0.2.0-draft")?, None)
}

fn opened(store: &mut Store<'_>, this: &Of) -> wasmtime::Result<Container> {
    Ok(store.data_mut().table().get(this)?.clone())
}

/// Gives the guest a handle, if there is something to be had.
fn handed<T: Send + 'static>(store: &mut Store<'_>, found: Result<T>) -> wasmtime::Result<(Result<Resource<T>>,)> {
    Ok((match found {
        Ok(found) => Ok(store.data_mut().table().push(found)?),
        Err(why) => Err(why),
    },))
}

fn link_blobstore(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    let backends = move |store: &Store<'_>| Backends::of(store.data(), label.clone());
    for (function, is_new) in [("create-container", true), ("get-container", false)] {
        let of = backends.clone();
        l.func_wrap_async(function, move |mut store: Store<'_>, (name,): (String,)| {
            let backends = of(&store);
            Box::new(async move {
                let found = if is_new { backends.create(name).await } else { backends.existing(name).await };
                handed(&mut store, found.map_err(prose))
            })
        })?;
    }
    let of = backends.clone();
    l.func_wrap_async("delete-container", move |store: Store<'_>, (name,): (String,)| {
        let backends = of(&store);
        Box::new(async move { Ok((backends.delete(name).await.map_err(prose),)) })
    })?;
    let of = backends.clone();
    l.func_wrap_async("container-exists", move |store: Store<'_>, (name,): (String,)| {
        let backends = of(&store);
        Box::new(async move { Ok((backends.exists(name).await.map_err(prose),)) })
    })?;
    let of = backends.clone();
    l.func_wrap_async("copy-object", move |store: Store<'_>, (from, to): (ObjectId, ObjectId)| {
        let backends = of(&store);
        Box::new(async move { Ok((backends.copy(from, to).await.map(drop).map_err(prose),)) })
    })?;
    l.func_wrap_async("move-object", move |store: Store<'_>, (from, to): (ObjectId, ObjectId)| {
        let backends = backends(&store);
        Box::new(async move { Ok((backends.rename(from, to).await.map_err(prose),)) })
    })
}

fn link_container(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.resource("container", ResourceType::host::<Container>(), dropped::<Container>)?;
    l.func_wrap("[method]container.name", |mut store: Store<'_>, (this,): (Of,)| {
        Ok((Ok::<_, String>(store.data_mut().table().get(&this)?.name().to_owned()),))
    })?;
    l.func_wrap_async("[method]container.info", |mut store: Store<'_>, (this,): (Of,)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.metadata().await.map_err(prose),)) })
    })?;
    l.func_wrap_async("[method]container.list-objects", |mut store: Store<'_>, (this,): (Of,)| {
        Box::new(async move {
            let container = opened(&mut store, &this)?;
            let charge = store.data().memory.charge();
            let names = container.names().await.map_err(prose);
            handed(&mut store, names.and_then(|names| Names::new(names, &container, charge)))
        })
    })?;
    l.func_wrap_async("[method]container.clear", |mut store: Store<'_>, (this,): (Of,)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.clear().await.map_err(prose),)) })
    })
}

fn link_objects(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async(
        "[method]container.get-data",
        |mut store: Store<'_>, (this, name, begin, end): (Of, String, u64, u64)| {
            Box::new(async move {
                let Some(permit) = store.data().file_account.room() else {
                    return Ok((Err(prose("the container has too many open files")),));
                };
                let part = opened(&mut store, &this)?.part(name, begin, end).await.map_err(prose);
                handed(&mut store, part.map(|part| IncomingValue(part, permit)))
            })
        },
    )?;
    l.func_wrap(
        "[method]container.write-data",
        |mut store: Store<'_>, (this, name, value): (Of, String, Resource<OutgoingValue>)| {
            let table = store.data_mut().table();
            let container = table.get(&this)?.clone();
            Ok((match container.check_writable() {
                Ok(()) => {
                    table.get_mut(&value)?.to.push((container, name));
                    Ok(())
                }
                Err(why) => Err(prose(why)),
            },))
        },
    )?;
    l.func_wrap_async("[method]container.delete-object", |mut store: Store<'_>, (this, name): (Of, String)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.remove(vec![name]).await.map_err(prose),)) })
    })?;
    l.func_wrap_async("[method]container.delete-objects", |mut store: Store<'_>, (this, names): (Of, Vec<String>)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.remove(names).await.map_err(prose),)) })
    })?;
    l.func_wrap_async("[method]container.has-object", |mut store: Store<'_>, (this, name): (Of, String)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.has(name).await.map_err(prose),)) })
    })?;
    l.func_wrap_async("[method]container.object-info", |mut store: Store<'_>, (this, name): (Of, String)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.info(name).await.map_err(prose),)) })
    })
}

fn link_names(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    type This = Resource<Names>;
    l.resource("stream-object-names", ResourceType::host::<Names>(), dropped::<Names>)?;
    let take = |names: &mut Names, max: u64| {
        let taken: Vec<String> = names.0.by_ref().take(usize::try_from(max).unwrap_or(usize::MAX)).collect();
        (taken, names.0.len() == 0)
    };
    l.func_wrap(
        "[method]stream-object-names.read-stream-object-names",
        move |mut store: Store<'_>, (this, max): (This, u64)| {
            Ok((Ok::<_, String>(take(store.data_mut().table().get_mut(&this)?, max)),))
        },
    )?;
    l.func_wrap(
        "[method]stream-object-names.skip-stream-object-names",
        move |mut store: Store<'_>, (this, max): (This, u64)| {
            let (skipped, ended) = take(store.data_mut().table().get_mut(&this)?, max);
            Ok((Ok::<_, String>((skipped.len() as u64, ended)),))
        },
    )
}

fn link_values(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    type Outgoing = Resource<OutgoingValue>;
    type Incoming = Resource<IncomingValue>;
    l.resource("outgoing-value", ResourceType::host::<OutgoingValue>(), dropped::<OutgoingValue>)?;
    l.resource("incoming-value", ResourceType::host::<IncomingValue>(), dropped::<IncomingValue>)?;
    l.func_wrap("[static]outgoing-value.new-outgoing-value", |mut store: Store<'_>, (): ()| {
        let body = Body::new(Stores::of(store.data()));
        Ok((store.data_mut().table().push(OutgoingValue { body, taken: false, to: Vec::new() })?,))
    })?;
    l.func_wrap("[method]outgoing-value.outgoing-value-write-body", |mut store: Store<'_>, (this,): (Outgoing,)| {
        let Some(permit) = store.data().file_account.room() else { return Ok((Err(()),)) };
        let table = store.data_mut().table();
        let value = table.get_mut(&this)?;
        if std::mem::replace(&mut value.taken, true) {
            return Ok((Err(()),));
        }
        value.body.permit = Some(permit.into());
        let stream: DynOutputStream = Box::new(value.body.clone());
        // Not a child of the value: wasmCloud's templates call `finish` while they still hold the stream.
        Ok((Ok(table.push(stream)?),))
    })?;
    l.func_wrap_async("[static]outgoing-value.finish", |mut store: Store<'_>, (this,): (Outgoing,)| {
        Box::new(async move {
            let OutgoingValue { body, to, .. } = store.data_mut().table().delete(this)?;
            Ok((body.finish(to).await.map_err(prose),))
        })
    })?;
    l.func_wrap("[method]incoming-value.size", |mut store: Store<'_>, (this,): (Incoming,)| {
        Ok((store.data_mut().table().get(&this)?.0.len,))
    })?;
    l.func_wrap_async(
        "[static]incoming-value.incoming-value-consume-sync",
        |mut store: Store<'_>, (this,): (Incoming,)| {
            Box::new(async move {
                let IncomingValue(value, _permit) = store.data_mut().table().delete(this)?;
                Ok((blocking(move || read_whole(value)).await,))
            })
        },
    )?;
    l.func_wrap("[static]incoming-value.incoming-value-consume-async", |mut store: Store<'_>, (this,): (Incoming,)| {
        let IncomingValue(Part { file, volume, begin, len }, permit) = store.data_mut().table().delete(this)?;
        let stream: DynInputStream = Box::new(FileReader::part(file, volume, begin..begin + len, permit));
        Ok((Result::Ok(store.data_mut().table().push(stream)?),))
    })
}
