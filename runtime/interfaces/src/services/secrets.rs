//! `wasmcloud:secrets`: a secret is an environment variable of the container, or a file of the volume `secrets`.

use std::io;
use std::sync::Arc;

use dhow_host::{Charge, Guest, Wasi};
use wasmtime::component::{Accessor, ComponentType, Linker, LinkerInstance, Lower, Resource, ResourceType};

use crate::calls::dropped;
use crate::calls::turn;
use crate::row::{Label, LabeledRow, Row};
use crate::stores::{Stores, blocking};

const STORE: &str = "wasmcloud:secrets/store@2.1.0";
const REVEAL: &str = "wasmcloud:secrets/reveal@2.1.0";
const SECRET: &str = "wasmcloud:secrets/secret@2.1.0";

pub(crate) const ROWS: &[Row] = &[Row { names: &[STORE, REVEAL, SECRET], wasi: Wasi::P3, add_to_linker }];
pub(crate) const LABELED_ROWS: &[LabeledRow] = &[LabeledRow { name: SECRET, link: link_secret }];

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
    link_secret(&mut linker.instance(SECRET)?, None)?;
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

/// The function cannot return an error, so it traps.
fn link_secret(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    l.func_wrap_concurrent("get", move |access, (): ()| {
        let label = label.clone();
        Box::pin(async move {
            let Some(label) = label else { wasmtime::bail!("import `{SECRET}` under the name of a secret") };
            let _turn = turn(access, 0).await?;
            match get(access, label.to_string()).await {
                Ok(secret) => Ok((access.with(|mut store| store.data_mut().table().push(secret))?,)),
                Err(Error::NotFound) => wasmtime::bail!(
                    "the secret `{label}` is not set; give the container a variable of that name, or a volume \
                     `{VOLUME}` with such a file"
                ),
                Err(Error::Io(why) | Error::Upstream(why)) => {
                    wasmtime::bail!("reading the secret `{label}` failed: {why}")
                }
            }
        })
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
