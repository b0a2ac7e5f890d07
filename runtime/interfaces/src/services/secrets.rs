//! `wasmcloud:secrets`: a secret is an environment variable of the container, or a file of the volume `secrets`.

use std::io;
use std::sync::Arc;

use dhow_host::{Charge, Guest, Wasi};
use wasmtime::component::{Accessor, ComponentType, Linker, Lower, Resource, ResourceType};

use crate::calls::dropped;
use crate::calls::turn;
use crate::row::Row;
use crate::stores::{Stores, blocking};

const STORE: &str = "wasmcloud:secrets/store@2.1.0";
const REVEAL: &str = "wasmcloud:secrets/reveal@2.1.0";

pub(crate) const ROWS: &[Row] = &[Row { names: &[STORE, REVEAL], wasi: Wasi::P3, add_to_linker }];

const VOLUME: &str = "secrets";
/// The limit of a Kubernetes Secret. Reading a larger file fails.
const SECRET_BYTES_MAX: usize = 1 << 20;

#[derive(ComponentType, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "upstream")]
    #[expect(dead_code, reason = "the interface defines it")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
    #[component(name = "not-found")]
    NotFound,
}

#[derive(Clone, ComponentType, Lower)]
#[component(variant)]
enum Value {
    #[component(name = "string")]
    String(Arc<str>),
    #[component(name = "bytes")]
    Bytes(Arc<[u8]>),
}

struct Secret {
    value: Value,
    _charge: Charge,
}

fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut l = linker.instance(STORE)?;
    l.resource("secret", ResourceType::host::<Secret>(), dropped::<Secret>)?;
    l.func_wrap_concurrent("get", |access, (key,): (String,)| {
        Box::pin(async move {
            let _turn = turn(access, key.len()).await?;
            Ok((match get(access, key).await {
                Ok(secret) => Ok(access.with(|mut store| store.data_mut().table().push(secret))?),
                Err(error) => Err(error),
            },))
        })
    })?;
    linker.instance(REVEAL)?.func_wrap_concurrent("reveal", |access, (this,): (Resource<Secret>,)| {
        Box::pin(async move { access.with(|mut store| Ok((store.data_mut().table().get(&this)?.value.clone(),))) })
    })
}

async fn get(access: &Accessor<Guest>, key: String) -> Result<Secret, Error> {
    let (environment, volume, mut charge) = access.with(|mut store| {
        let guest = store.data_mut();
        (guest.environment.clone(), Stores::of(guest).volume(VOLUME), guest.memory.charge())
    });
    let bytes = match (environment.variables.iter().find(|(name, _)| *name == key), volume) {
        (Some((_, value)), _) => value.clone().into_bytes(),
        (None, Some(volume)) => blocking(move || volume.read_file(&key, SECRET_BYTES_MAX)).await.map_err(failed)?,
        (None, None) => return Err(Error::NotFound),
    };
    if !charge.resize(bytes.len()) {
        return Err(Error::Io("the secret exceeds the container's memory limit".to_owned()));
    }
    let value = match String::from_utf8(bytes) {
        Ok(text) => Value::String(text.into()),
        Err(binary) => Value::Bytes(binary.into_bytes().into()),
    };
    Ok(Secret { value, _charge: charge })
}

fn failed(error: io::Error) -> Error {
    if error.kind() == io::ErrorKind::NotFound { Error::NotFound } else { Error::Io(error.to_string()) }
}
