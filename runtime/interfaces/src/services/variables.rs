//! Spin's interfaces for variables. A component reads those that its manifest gives it; a program without a manifest
//! reads the container's `SPIN_VARIABLE_*`.

use dhow_host::{Guest, Wasi};
use dhow_spin::{Variables, is_variable_name};
use wasmtime::StoreContextMut;
use wasmtime::component::{Accessor, ComponentType, Linker, Lower};

use crate::row::Row;

const V1: &str = "fermyon:spin/config";
const V2: &str = "fermyon:spin/variables@2.0.0";
const V3: &str = "spin:variables/variables@3.0.0";
/// The longest name that an error repeats.
const NAME_BYTES_MAX: usize = 256;

pub(crate) const ROWS: &[Row] = &[
    Row { names: &[V1, V2], wasi: Wasi::P2, add_to_linker },
    Row { names: &[V3], wasi: Wasi::P3, add_to_linker: add_async_to_linker },
];

#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(dead_code, reason = "the interface defines all cases")]
enum Error {
    #[component(name = "invalid-name")]
    InvalidName(String),
    #[component(name = "undefined")]
    Undefined(String),
    #[component(name = "provider")]
    Provider(String),
    #[component(name = "other")]
    Other(String),
}

#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(dead_code, reason = "the interface defines all cases")]
enum ErrorV1 {
    #[component(name = "provider")]
    Provider(String),
    #[component(name = "invalid-key")]
    InvalidKey(String),
    #[component(name = "invalid-schema")]
    InvalidSchema(String),
    #[component(name = "other")]
    Other(String),
}

fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(V1)?.func_wrap("get-config", |store: StoreContextMut<'_, Guest>, (name,): (String,)| {
        Ok((get(store.data(), &name).map_err(|error| match error {
            Error::InvalidName(why) => ErrorV1::InvalidKey(why),
            Error::Undefined(why) | Error::Provider(why) | Error::Other(why) => ErrorV1::Provider(why),
        }),))
    })?;
    linker
        .instance(V2)?
        .func_wrap("get", |store: StoreContextMut<'_, Guest>, (name,): (String,)| Ok((get(store.data(), &name),)))
}

fn add_async_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(V3)?.func_wrap_concurrent("get", |store: &Accessor<Guest>, (name,): (String,)| {
        Box::pin(async move { Ok((store.with(|mut access| get(access.get(), &name)),)) })
    })
}

fn get(guest: &Guest, name: &str) -> Result<String, Error> {
    let shown = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    if !is_variable_name(name) {
        let rule = "a variable's name consists of lowercase letters, digits and single underscores";
        return Err(Error::InvalidName(format!("`{shown}`: {rule}")));
    }
    let value = match &guest.services.variables {
        Some(variables) => variables.own().get(name).cloned(),
        None => {
            let variables = || Variables::from_environment(&guest.environment.variables);
            guest.services.state.get_or_init(variables).own().get(name).cloned()
        }
    };
    value.ok_or_else(|| Error::Undefined(format!("the component has no variable `{shown}`")))
}
