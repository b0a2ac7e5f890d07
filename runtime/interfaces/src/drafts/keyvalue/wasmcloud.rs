//! `wasmcloud:keyvalue`, the asynchronous form of `wasi:keyvalue`.

use dhow_host::Guest;
use wasmtime::component::{ComponentType, Lift, Linker, LinkerInstance, Lower, ResourceType};

use super::bucket::Bucket;
use super::listing::{Cursor, KEYS_MAX, Query};
use super::{Handle, KeysDraft2, Of, bucket_of, list, open};
use crate::calls::dropped;
use crate::calls::{bytes_of, turn};
use crate::row::Label;

pub(super) const STORE: &str = "wasmcloud:keyvalue/store@0.2.0";

pub(super) const INTERFACES: &[&str] = &[
    "wasmcloud:keyvalue/atomics@0.2.0",
    "wasmcloud:keyvalue/batch@0.2.0",
    "wasmcloud:keyvalue/cas@0.2.0",
    STORE,
    "wasmcloud:keyvalue/types@0.2.0",
];

#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(dead_code, reason = "the interface defines every variant")]
enum Error {
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "invalid-argument")]
    InvalidArgument,
    #[component(name = "precondition-failed")]
    PreconditionFailed,
    #[component(name = "timeout")]
    Timeout,
    #[component(name = "store-unavailable")]
    StoreUnavailable,
    #[component(name = "quota-exceeded")]
    QuotaExceeded,
    #[component(name = "other")]
    Other(String),
}

impl From<super::Error> for Error {
    fn from(error: super::Error) -> Self {
        match error {
            super::Error::NoSuchStore => Self::NoSuchStore,
            super::Error::AccessDenied => Self::AccessDenied,
            super::Error::Other(why) => Self::Other(why),
        }
    }
}

#[derive(ComponentType, Lift)]
#[component(record)]
struct SetOptions {
    #[component(name = "ttl-ms")]
    ttl_ms: Option<u64>,
    #[component(name = "if-not-exists")]
    if_not_exists: bool,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct Entry {
    value: Vec<u8>,
    version: String,
}

impl From<dhow_host::Entry> for Entry {
    fn from(dhow_host::Entry { value, version }: dhow_host::Entry) -> Self {
        Self { value, version }
    }
}

#[derive(ComponentType, Lift)]
#[component(record)]
struct CasOptions {
    #[component(name = "require-version")]
    version: Option<String>,
    #[component(name = "require-value")]
    value: Option<Vec<u8>>,
}

impl CasOptions {
    fn bytes(&self) -> usize {
        self.version.as_ref().map_or(0, String::len) + self.value.as_ref().map_or(0, Vec::len)
    }
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum CasResult {
    #[component(name = "swapped")]
    Swapped,
    #[component(name = "stale")]
    Stale(Option<Entry>),
}

fn reply<T>(result: Result<T, super::Error>) -> wasmtime::Result<(Result<T, Error>,)> {
    Ok((result.map_err(Error::from),))
}

pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link_types(&mut linker.instance("wasmcloud:keyvalue/types@0.2.0")?)?;
    link_batch(&mut linker.instance("wasmcloud:keyvalue/batch@0.2.0")?)?;
    link_cas(&mut linker.instance("wasmcloud:keyvalue/cas@0.2.0")?)?;
    link_store(&mut linker.instance(STORE)?, None)?;
    let mut atomics = linker.instance("wasmcloud:keyvalue/atomics@0.2.0")?;
    atomics.func_wrap_concurrent("increment", |access, (this, key, delta): (Of, String, i64)| {
        let add = move |old: i64| old.checked_add(delta);
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            reply(bucket_of(access, &this)?.increment(key, add).await)
        })
    })
}

pub(super) fn link_store(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    l.func_wrap_concurrent("open", move |access, (name,): (String,)| {
        let label = label.clone();
        Box::pin(async move {
            let _turn = turn(access, name.len()).await?;
            match access.with(|mut store| open(store.data_mut(), label.as_deref(), name)).await {
                Ok(bucket) => reply(Ok(access.with(|mut store| store.data_mut().table().push(bucket))?)),
                Err(error) => reply(Err(error)),
            }
        })
    })
}

fn link_types(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.resource("bucket", ResourceType::host::<Handle>(), dropped::<Handle>)?;
    l.func_wrap_concurrent("[method]bucket.get", |access, (this, key): (Of, String)| {
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            reply(bucket_of(access, &this)?.get(key).await)
        })
    })?;
    l.func_wrap_concurrent(
        "[method]bucket.set",
        |access, (this, key, value, options): (Of, String, Vec<u8>, Option<SetOptions>)| {
            Box::pin(async move {
                let _turn = turn(access, key.len() + value.len()).await?;
                Ok((set(bucket_of(access, &this)?, key, value, options).await,))
            })
        },
    )?;
    l.func_wrap_concurrent("[method]bucket.delete", |access, (this, key): (Of, String)| {
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            reply(bucket_of(access, &this)?.delete_many(vec![key]).await)
        })
    })?;
    l.func_wrap_concurrent("[method]bucket.exists", |access, (this, key): (Of, String)| {
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            reply(bucket_of(access, &this)?.exists(key).await)
        })
    })?;
    l.func_wrap_concurrent(
        "[method]bucket.list-keys",
        |access, (this, prefix, cursor): (Of, Option<String>, Option<String>)| {
            let bytes = [&prefix, &cursor].into_iter().flatten().map(String::len).sum();
            Box::pin(async move {
                let _turn = turn(access, bytes).await?;
                let Some(cursor) = Cursor::parse(cursor.as_deref()) else { return Ok((Err(Error::InvalidArgument),)) };
                let query = Query { prefix: prefix.unwrap_or_default(), cursor, keys_max: KEYS_MAX };
                reply(access.with(|mut store| list(store.data_mut(), &this, query))?.await.map(KeysDraft2::from))
            })
        },
    )
}

async fn set(bucket: Bucket, key: String, value: Vec<u8>, options: Option<SetOptions>) -> Result<(), Error> {
    #[cfg(feature = "services")]
    if let (Bucket::Redis(redis), Some(SetOptions { ttl_ms: Some(ttl_ms), if_not_exists })) = (&bucket, &options) {
        super::bucket::check_size(&value)?;
        let is_written = redis.set_expiring(&key, &value, *ttl_ms, *if_not_exists).await?;
        return if is_written { Ok(()) } else { Err(Error::PreconditionFailed) };
    }
    match options {
        Some(SetOptions { ttl_ms: Some(_), .. }) => Err(Error::Other("`ttl-ms` is not supported".to_owned())),
        Some(SetOptions { if_not_exists: true, .. }) => {
            let written = bucket.set_if(key, value, |current| current.is_none()).await?;
            written.map_err(|_| Error::PreconditionFailed)
        }
        _ => Ok(bucket.set_many(vec![(key, value)]).await?),
    }
}

fn link_cas(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_concurrent("current", |access, (this, key): (Of, String)| {
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            reply(bucket_of(access, &this)?.entry(key).await.map(|entry| entry.map(Entry::from)))
        })
    })?;
    l.func_wrap_concurrent("swap", |access, (this, key, value, required): (Of, String, Vec<u8>, CasOptions)| {
        Box::pin(async move {
            let _turn = turn(access, key.len() + value.len() + required.bytes()).await?;
            Ok((swap(bucket_of(access, &this)?, key, value, required).await,))
        })
    })
}

async fn swap(bucket: Bucket, key: String, value: Vec<u8>, required: CasOptions) -> Result<CasResult, Error> {
    if required.version.is_none() && required.value.is_none() {
        return Err(Error::InvalidArgument);
    }
    let holds = move |current: Option<&dhow_host::Entry>| {
        current.is_some_and(|current| {
            required.version.as_ref().is_none_or(|version| *version == current.version)
                && required.value.as_ref().is_none_or(|value| *value == current.value)
        })
    };
    Ok(match bucket.set_if(key, value, holds).await? {
        Ok(()) => CasResult::Swapped,
        Err(current) => CasResult::Stale(current.map(Entry::from)),
    })
}

fn link_batch(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_concurrent("get-many", |access, (this, keys): (Of, Vec<String>)| {
        Box::pin(async move {
            let _turn = turn(access, bytes_of(&keys)).await?;
            reply(bucket_of(access, &this)?.get_many(keys).await.map(super::present))
        })
    })?;
    l.func_wrap_concurrent("set-many", |access, (this, pairs): (Of, Vec<(String, Vec<u8>)>)| {
        let bytes = pairs.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len()).sum();
        Box::pin(async move {
            let _turn = turn(access, bytes).await?;
            reply(bucket_of(access, &this)?.set_many(pairs).await)
        })
    })?;
    l.func_wrap_concurrent("delete-many", |access, (this, keys): (Of, Vec<String>)| {
        Box::pin(async move {
            let _turn = turn(access, bytes_of(&keys)).await?;
            reply(bucket_of(access, &this)?.delete_many(keys).await)
        })
    })
}
