//! `wasi:keyvalue` and the key-value interfaces of Spin and wasmCloud: buckets on volumes, in the cluster or in Redis.
//!
//! A bucket is the volume that the container mounts under that name. Other buckets are stored by Redis or the cluster if
//! the Pod opts in, and otherwise in the `default` volume or the container's own directory. Two WASI drafts are supported,
//! `0.2.0-draft2` (Spin) and `0.2.0-draft` (wasmCloud), which differ in number types, cursors and one list. Writes to a
//! key are serialized across all containers that share the bucket.

mod bucket;
mod listing;
#[cfg(feature = "services")]
mod redis;
mod shared;
mod spin;
mod wasmcloud;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use dhow_host::{Grant, Guest, Wasi};
use wasmtime::StoreContextMut;
use wasmtime::component::{Accessor, ComponentType, Linker, LinkerInstance, Lower, Resource, ResourceType};

use crate::calls::dropped;
use crate::row::{Label, LabeledRow, Row};
use crate::stores::Stores;
use crate::stores::external::Place;
use bucket::{Bucket, Swapped, ValueDigest, seen};
use listing::{Cursor, KEYS_MAX, Listing, Page, Query};
use shared::Shared;

/// Every interface that is offered.
const INTERFACES: &[&str] = &[
    "wasi:keyvalue/atomics@0.2.0-draft",
    "wasi:keyvalue/atomics@0.2.0-draft2",
    "wasi:keyvalue/batch@0.2.0-draft",
    "wasi:keyvalue/batch@0.2.0-draft2",
    "wasi:keyvalue/store@0.2.0-draft",
    "wasi:keyvalue/store@0.2.0-draft2",
];

pub(crate) const ROWS: &[Row] = &[
    Row { names: INTERFACES, wasi: Wasi::P2, add_to_linker },
    Row { names: &[spin::UNVERSIONED], wasi: Wasi::P2, add_to_linker: spin::link_unversioned },
    Row { names: &[spin::V2], wasi: Wasi::P2, add_to_linker: spin::link_v2 },
    Row { names: &[spin::V3], wasi: Wasi::P3, add_to_linker: spin::link_v3 },
    Row { names: wasmcloud::INTERFACES, wasi: Wasi::P3, add_to_linker: wasmcloud::add_to_linker },
];

pub(crate) const LABELED_ROWS: &[LabeledRow] = &[
    LabeledRow {
        name: "wasi:keyvalue/store@0.2.0-draft",
        link: |l, label| link_store(l, label).and_then(|()| link_list_draft(l)),
    },
    LabeledRow {
        name: "wasi:keyvalue/store@0.2.0-draft2",
        link: |l, label| link_store(l, label).and_then(|()| link_list_draft2(l)),
    },
    LabeledRow { name: wasmcloud::STORE, link: wasmcloud::link_store },
];

const URL_VARIABLE: &str = "DHOW_KEYVALUE_URL";

/// A failure that the guest sees.
#[derive(ComponentType, Debug, Lower, PartialEq)]
#[component(variant)]
enum Error {
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Self::AccessDenied,
            _ => Self::Other(error.to_string()),
        }
    }
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct KeysDraft {
    keys: Vec<String>,
    cursor: Option<u64>,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct KeysDraft2 {
    keys: Vec<String>,
    cursor: Option<String>,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum CasError {
    #[component(name = "store-error")]
    Store(Error),
    #[component(name = "cas-failed")]
    Failed(Resource<Cas>),
}

impl From<Page> for KeysDraft2 {
    fn from(page: Page) -> Self {
        Self { cursor: page.text_cursor(), keys: page.keys }
    }
}

/// A guest's handle of a bucket.
#[derive(Clone)]
struct Handle {
    bucket: Bucket,
    listing: Arc<Listing>,
}

/// A value as it was seen last, to be replaced if it still is the same. The value itself may be large, and a guest may have
/// many of these.
struct Cas {
    bucket: Bucket,
    key: String,
    seen: ValueDigest,
}

/// What becomes of a value, if it is to change, and what its caller is told.
type Next<T> = (Option<Bytes>, T);

type Store<'a> = StoreContextMut<'a, Guest>;
type Of = Resource<Handle>;

fn opened(store: &mut Store<'_>, this: &Of) -> wasmtime::Result<Bucket> {
    Ok(store.data_mut().table().get(this)?.bucket.clone())
}

fn bucket_of(access: &Accessor<Guest>, this: &Of) -> wasmtime::Result<Bucket> {
    access.with(|mut store| Ok(store.data_mut().table().get(this)?.bucket.clone()))
}

/// Opens a bucket, if the program has a grant for it or for its label.
fn open(
    guest: &Guest,
    label: Option<&str>,
    name: String,
) -> impl Future<Output = Result<Handle, Error>> + Send + use<> {
    let granted = guest.services.dialer.grants.allows(Grant::Store, label.unwrap_or(&name));
    let shared = Shared::of(guest);
    let Place { server, stores, name } =
        Place::find(&guest.environment.variables, URL_VARIABLE, Stores::of(guest), label, &name);
    let external = server.map(|setting| {
        #[cfg(feature = "services")]
        return redis::RedisBucket::new(guest.services.clone(), &setting, &name).map(Bucket::Redis);
        #[cfg(not(feature = "services"))]
        Err(Error::Other(setting.unsupported()))
    });
    async move {
        let bucket = match external {
            _ if !granted => Err(Error::AccessDenied),
            Some(bucket) => bucket,
            None => Bucket::open(stores, shared, name).await,
        };
        Ok(Handle { bucket: bucket?, listing: Arc::default() })
    }
}

/// Lists one page of sorted keys.
fn list(
    guest: &mut Guest,
    this: &Of,
    query: Query,
) -> wasmtime::Result<impl Future<Output = Result<Page, Error>> + Send + use<>> {
    let Handle { bucket, listing } = guest.table().get(this)?.clone();
    let charge = guest.memory.charge();
    Ok(async move { listing.page(query, charge, bucket.keys()).await })
}

/// Replaces each pair that has no value with `None`.
fn present(pairs: Vec<(String, Option<Vec<u8>>)>) -> Vec<Option<(String, Vec<u8>)>> {
    pairs.into_iter().map(|(key, value)| Some((key, value?))).collect()
}

/// Links all drafts.
fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    for draft in ["0.2.0-draft", "0.2.0-draft2"] {
        let mut store = linker.instance(&format!("wasi:keyvalue/store@{draft}"))?;
        link_store(&mut store, None)?;
        if draft == "0.2.0-draft2" {
            link_list_draft2(&mut store)?
        } else {
            link_list_draft(&mut store)?
        }
        let mut batch = linker.instance(&format!("wasi:keyvalue/batch@{draft}"))?;
        link_batch(&mut batch)?;
        if draft == "0.2.0-draft2" {
            link_get_many_draft2(&mut batch)?
        } else {
            link_get_many_draft(&mut batch)?
        }
        let mut atomics = linker.instance(&format!("wasi:keyvalue/atomics@{draft}"))?;
        if draft == "0.2.0-draft2" { link_atomics_draft2(&mut atomics)? } else { link_atomics_draft(&mut atomics)? }
    }
    Ok(())
}

fn link_store(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    l.resource("bucket", ResourceType::host::<Handle>(), dropped::<Handle>)?;
    l.func_wrap_async("open", move |mut store: Store<'_>, (name,): (String,)| {
        let opening = open(store.data(), label.as_deref(), name);
        Box::new(async move {
            Ok((match opening.await {
                Ok(bucket) => Ok(store.data_mut().table().push(bucket)?),
                Err(error) => Err(error),
            },))
        })
    })?;
    l.func_wrap_async("[method]bucket.get", |mut store: Store<'_>, (this, key): (Of, String)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.get(key).await,)) })
    })?;
    l.func_wrap_async("[method]bucket.set", |mut store: Store<'_>, (this, key, value): (Of, String, Vec<u8>)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.set_many(vec![(key, value)]).await,)) })
    })?;
    l.func_wrap_async("[method]bucket.delete", |mut store: Store<'_>, (this, key): (Of, String)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.delete_many(vec![key]).await,)) })
    })?;
    l.func_wrap_async("[method]bucket.exists", |mut store: Store<'_>, (this, key): (Of, String)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.exists(key).await,)) })
    })
}

/// A cursor of `0.2.0-draft` is the number of keys in the earlier pages.
fn link_list_draft(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async("[method]bucket.list-keys", |mut store: Store<'_>, (this, cursor): (Of, Option<u64>)| {
        let begin = usize::try_from(cursor.unwrap_or(0)).unwrap_or(usize::MAX);
        let query = Query { prefix: String::new(), cursor: Cursor::Skip(begin), keys_max: KEYS_MAX };
        let numbered =
            move |Page { keys, has_more }| KeysDraft { cursor: has_more.then(|| (begin + keys.len()) as u64), keys };
        Box::new(async move { Ok((list(store.data_mut(), &this, query)?.await.map(numbered),)) })
    })
}

fn link_list_draft2(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async("[method]bucket.list-keys", |mut store: Store<'_>, (this, cursor): (Of, Option<String>)| {
        Box::new(async move {
            let Some(cursor) = Cursor::parse(cursor.as_deref()) else {
                return Ok((Err(Error::Other("the cursor is not one that `list-keys` returned".to_owned())),));
            };
            // Spin returns all keys and refuses cursors, so its programs do not ask for a second page.
            let keys_max = if store.data().services.dialer.grants.is_spin() { usize::MAX } else { KEYS_MAX };
            let query = Query { prefix: String::new(), cursor, keys_max };
            Ok((list(store.data_mut(), &this, query)?.await.map(KeysDraft2::from),))
        })
    })
}

fn link_batch(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async("set-many", |mut store: Store<'_>, (this, pairs): (Of, Vec<(String, Vec<u8>)>)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.set_many(pairs).await,)) })
    })?;
    l.func_wrap_async("delete-many", |mut store: Store<'_>, (this, keys): (Of, Vec<String>)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.delete_many(keys).await,)) })
    })
}

fn link_get_many_draft(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async("get-many", |mut store: Store<'_>, (this, keys): (Of, Vec<String>)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.get_many(keys).await.map(present),)) })
    })
}

fn link_get_many_draft2(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async("get-many", |mut store: Store<'_>, (this, keys): (Of, Vec<String>)| {
        Box::new(async move { Ok((opened(&mut store, &this)?.get_many(keys).await,)) })
    })
}

fn link_atomics_draft(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async("increment", |mut store: Store<'_>, (this, key, delta): (Of, String, u64)| {
        let add = move |old: u64| old.checked_add(delta);
        Box::new(async move { Ok((opened(&mut store, &this)?.increment(key, add).await,)) })
    })
}

fn link_atomics_draft2(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async("increment", |mut store: Store<'_>, (this, key, delta): (Of, String, i64)| {
        let add = move |old: i64| old.checked_add(delta);
        Box::new(async move { Ok((opened(&mut store, &this)?.increment(key, add).await,)) })
    })?;
    l.resource("cas", ResourceType::host::<Cas>(), dropped::<Cas>)?;
    l.func_wrap_async("[static]cas.new", |mut store: Store<'_>, (this, key): (Of, String)| {
        Box::new(async move {
            let bucket = opened(&mut store, &this)?;
            Ok((match bucket.get(key.clone()).await {
                Ok(value) => Ok(store.data_mut().table().push(Cas { bucket, key, seen: seen(value.as_deref()) })?),
                Err(error) => Err(error),
            },))
        })
    })?;
    l.func_wrap_async("[method]cas.current", |mut store: Store<'_>, (this,): (Resource<Cas>,)| {
        Box::new(async move {
            let Cas { bucket, key, .. } = store.data_mut().table().get(&this)?;
            let bucket = bucket.clone();
            let key = key.clone();
            let value = bucket.get(key).await;
            if let Ok(value) = &value {
                store.data_mut().table().get_mut(&this)?.seen = seen(value.as_deref());
            }
            Ok((value,))
        })
    })?;
    l.func_wrap_async("swap", |mut store: Store<'_>, (this, value): (Resource<Cas>, Vec<u8>)| {
        Box::new(async move {
            let Cas { bucket, key, seen: last } = store.data_mut().table().delete(this)?;
            Ok((match bucket.swap(key.clone(), last, value).await {
                Ok(Swapped::Yes) => Ok(()),
                // The guest goes on from what is there.
                Ok(Swapped::No(seen)) => {
                    Err(CasError::Failed(store.data_mut().table().push(Cas { bucket, key, seen })?))
                }
                Err(error) => Err(CasError::Store(error)),
            },))
        })
    })
}
