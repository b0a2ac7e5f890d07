//! Spin's key-value interfaces, in which a store is a bucket.

use dhow_host::Guest;
use wasmtime::component::{ComponentType, FutureReader, Lift, Linker, Lower, Resource, ResourceType, StreamReader};

use super::bucket::Bucket;
use super::{Handle, Of, Store, bucket_of, open, opened};
use crate::calls::dropped;
use crate::calls::items::Items;
use crate::calls::turn;

pub(super) const UNVERSIONED: &str = "fermyon:spin/key-value";
pub(super) const V2: &str = "fermyon:spin/key-value@2.0.0";
pub(super) const V3: &str = "spin:key-value/key-value@3.0.0";

#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "store-table-full")]
    StoreTableFull,
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum UnversionedError {
    #[component(name = "store-table-full")]
    #[expect(dead_code, reason = "the interface defines it")]
    StoreTableFull,
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "invalid-store")]
    InvalidStore,
    #[component(name = "no-such-key")]
    NoSuchKey,
    #[component(name = "io")]
    Io(String),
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

impl From<super::Error> for UnversionedError {
    fn from(error: super::Error) -> Self {
        match error {
            super::Error::NoSuchStore => Self::NoSuchStore,
            super::Error::AccessDenied => Self::AccessDenied,
            super::Error::Other(why) => Self::Io(why),
        }
    }
}

fn reply<T>(result: Result<T, super::Error>) -> wasmtime::Result<(Result<T, Error>,)> {
    Ok((result.map_err(Error::from),))
}

pub(super) fn link_v2(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut l = linker.instance(V2)?;
    l.resource("store", ResourceType::host::<Handle>(), dropped::<Handle>)?;
    l.func_wrap_async("[static]store.open", |mut store: Store<'_>, (label,): (String,)| {
        Box::new(async move {
            match open(store.data(), None, label).await {
                Ok(bucket) => reply(Ok(store.data_mut().table().push(bucket)?)),
                Err(error) => reply(Err(error)),
            }
        })
    })?;
    l.func_wrap_async("[method]store.get", |mut store: Store<'_>, (this, key): (Of, String)| {
        Box::new(async move { reply(opened(&mut store, &this)?.get(key).await) })
    })?;
    l.func_wrap_async("[method]store.set", |mut store: Store<'_>, (this, key, value): (Of, String, Vec<u8>)| {
        Box::new(async move { reply(opened(&mut store, &this)?.set_many(vec![(key, value)]).await) })
    })?;
    l.func_wrap_async("[method]store.delete", |mut store: Store<'_>, (this, key): (Of, String)| {
        Box::new(async move { reply(opened(&mut store, &this)?.delete_many(vec![key]).await) })
    })?;
    l.func_wrap_async("[method]store.exists", |mut store: Store<'_>, (this, key): (Of, String)| {
        Box::new(async move { reply(opened(&mut store, &this)?.exists(key).await) })
    })?;
    l.func_wrap_async("[method]store.get-keys", |mut store: Store<'_>, (this,): (Of,)| {
        Box::new(async move { reply(opened(&mut store, &this)?.keys().await) })
    })
}

pub(super) fn link_v3(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut l = linker.instance(V3)?;
    l.resource("store", ResourceType::host::<Handle>(), dropped::<Handle>)?;
    l.func_wrap_concurrent("[static]store.open", |access, (label,): (String,)| {
        Box::pin(async move {
            let _turn = turn(access, label.len()).await?;
            match access.with(|mut store| open(store.data_mut(), None, label)).await {
                Ok(bucket) => reply(Ok(access.with(|mut store| store.data_mut().table().push(bucket))?)),
                Err(error) => reply(Err(error)),
            }
        })
    })?;
    l.func_wrap_concurrent("[method]store.get", |access, (this, key): (Of, String)| {
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            reply(bucket_of(access, &this)?.get(key).await)
        })
    })?;
    l.func_wrap_concurrent("[method]store.set", |access, (this, key, value): (Of, String, Vec<u8>)| {
        Box::pin(async move {
            let _turn = turn(access, key.len() + value.len()).await?;
            reply(bucket_of(access, &this)?.set_many(vec![(key, value)]).await)
        })
    })?;
    l.func_wrap_concurrent("[method]store.delete", |access, (this, key): (Of, String)| {
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            reply(bucket_of(access, &this)?.delete_many(vec![key]).await)
        })
    })?;
    l.func_wrap_concurrent("[method]store.exists", |access, (this, key): (Of, String)| {
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            reply(bucket_of(access, &this)?.exists(key).await)
        })
    })?;
    l.func_wrap_concurrent("[method]store.get-keys", |access, (this,): (Of,)| {
        Box::pin(async move {
            let _turn = turn(access, 0).await?;
            let keys = bucket_of(access, &this)?.keys().await.map_err(Error::from);
            access.with(|mut store| {
                let charge = store.data_mut().memory.charge();
                let (keys, end) = match keys.and_then(|keys| Items::names(keys, charge).map_err(Error::Other)) {
                    Ok(keys) => (StreamReader::new(&mut store, keys)?, Ok(())),
                    Err(error) => (StreamReader::new(&mut store, Vec::<String>::new())?, Err(error)),
                };
                Ok(((keys, FutureReader::new(&mut store, async { wasmtime::error::Ok(end) })?),))
            })
        })
    })
}

/// A store of the unversioned interface, whose handles are plain numbers. The separate type keeps a guest from closing
/// a resource by its number.
struct Numbered(Bucket);

/// Calls `work` with the store that has this number.
async fn numbered<T, F: Future<Output = Result<T, UnversionedError>>>(
    mut store: Store<'_>,
    number: u32,
    work: impl FnOnce(Bucket) -> F,
) -> wasmtime::Result<(Result<T, UnversionedError>,)> {
    let bucket = store.data_mut().table().get(&Resource::<Numbered>::new_borrow(number)).map(|found| found.0.clone());
    Ok((match bucket {
        Ok(bucket) => work(bucket).await,
        Err(_) => Err(UnversionedError::InvalidStore),
    },))
}

pub(super) fn link_unversioned(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut l = linker.instance(UNVERSIONED)?;
    l.func_wrap_async("open", |mut store: Store<'_>, (label,): (String,)| {
        Box::new(async move {
            Ok((match open(store.data(), None, label).await {
                Ok(Handle { bucket, .. }) => Ok(store.data_mut().table().push(Numbered(bucket))?.rep()),
                Err(error) => Err(UnversionedError::from(error)),
            },))
        })
    })?;
    l.func_wrap_async("get", |store: Store<'_>, (this, key): (u32, String)| {
        Box::new(numbered(
            store,
            this,
            |bucket| async move { bucket.get(key).await?.ok_or(UnversionedError::NoSuchKey) },
        ))
    })?;
    l.func_wrap_async("set", |store: Store<'_>, (this, key, value): (u32, String, Vec<u8>)| {
        Box::new(numbered(store, this, |bucket| async move { Ok(bucket.set_many(vec![(key, value)]).await?) }))
    })?;
    l.func_wrap_async("delete", |store: Store<'_>, (this, key): (u32, String)| {
        Box::new(numbered(store, this, |bucket| async move { Ok(bucket.delete_many(vec![key]).await?) }))
    })?;
    l.func_wrap_async("exists", |store: Store<'_>, (this, key): (u32, String)| {
        Box::new(numbered(store, this, |bucket| async move { Ok(bucket.exists(key).await?) }))
    })?;
    l.func_wrap_async("get-keys", |store: Store<'_>, (this,): (u32,)| {
        Box::new(numbered(store, this, |bucket| async move { Ok(bucket.keys().await?) }))
    })?;
    l.func_wrap("close", |mut store: Store<'_>, (this,): (u32,)| {
        let table = store.data_mut().table();
        let this = Resource::<Numbered>::new_own(this);
        // `delete` removes an entry of any type before it checks the type.
        if table.get(&this).is_ok() {
            table.delete(this)?;
        }
        Ok(())
    })
}
