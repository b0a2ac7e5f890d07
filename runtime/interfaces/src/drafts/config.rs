//! `wasi:config`: serves the container's environment variables as configuration. Values can therefore come from any
//! source of variables: literals, ConfigMaps, Secrets and Pod fields. A Spin component gets its own variables instead.

use dhow_host::{Guest, Wasi};
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Linker, Lower};

use crate::row::Row;

/// Every name under which guests look for it: that of the release candidate, Spin's, and the two of wasmCloud's draft. All
/// are of one shape.
const INTERFACES: &[&str] = &[
    "wasi:config/runtime@0.2.0-draft",
    "wasi:config/store@0.2.0-draft",
    "wasi:config/store@0.2.0-draft-2024-09-27",
    "wasi:config/store@0.2.0-rc.1",
];

pub(crate) const ROWS: &[Row] = &[Row { names: INTERFACES, wasi: Wasi::P2, add_to_linker }];

/// A failure that the guest sees; the environment has none.
#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(dead_code, reason = "the interface defines it")]
enum Error {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
}

/// Links it under all its names.
fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    for interface in INTERFACES {
        let mut l = linker.instance(interface)?;
        l.func_wrap("get", |store: StoreContextMut<'_, Guest>, (key,): (String,)| {
            let guest = store.data();
            let value = match &guest.services.variables {
                Some(variables) => variables.own().get(&key).cloned(),
                None => guest.environment.variables.iter().find(|(name, _)| *name == key).map(|(_, it)| it.clone()),
            };
            Ok((Ok::<_, Error>(value),))
        })?;
        l.func_wrap("get-all", |store: StoreContextMut<'_, Guest>, (): ()| {
            let all = match &store.data().services.variables {
                Some(variables) => variables.own().clone().into_iter().collect(),
                None => store.data().environment.variables.clone(),
            };
            Ok((Ok::<_, Error>(all),))
        })?;
    }
    Ok(())
}
