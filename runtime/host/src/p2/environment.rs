//! `wasi:cli/environment`: arguments, variables and working directory. All instances of a container share them, because
//! an HTTP container may create thousands of instances a second and a node may have thousands of containers.

use wasmtime::StoreContextMut;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, Linker};

use crate::guest::Guest;

/// Links it as WASI 0.2 has it.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link(linker, "wasi:cli/environment@0.2.12", "initial-cwd")
}

/// Links it as WASI 0.3 has it.
pub(crate) fn add_p3_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link(linker, "wasi:cli/environment@0.3.0", "get-initial-cwd")
}

/// Whether a component can ask for its working directory.
pub fn imports_working_dir(component: &Component) -> bool {
    let engine = component.engine();
    let component = component.component_type();
    let mut imports = component.imports(engine).filter(|(name, _)| name.starts_with("wasi:cli/environment"));
    imports.any(|(_, import)| match import.ty {
        ComponentItem::ComponentInstance(instance) => {
            instance.exports(engine).any(|(name, _)| name.ends_with("initial-cwd"))
        }
        _ => false,
    })
}

fn link(linker: &mut Linker<Guest>, interface: &str, working_dir: &str) -> wasmtime::Result<()> {
    let mut l = linker.instance(interface)?;
    l.func_wrap("get-environment", |store: StoreContextMut<'_, Guest>, (): ()| {
        Ok((store.data().environment.variables.clone(),))
    })?;
    l.func_wrap("get-arguments", |store: StoreContextMut<'_, Guest>, (): ()| {
        Ok((store.data().environment.args.clone(),))
    })?;
    l.func_wrap(working_dir, |mut store: StoreContextMut<'_, Guest>, (): ()| {
        store.data_mut().handles.has_asked_for_working_dir = true;
        Ok((store.data().environment.working_dir.clone(),))
    })
}
