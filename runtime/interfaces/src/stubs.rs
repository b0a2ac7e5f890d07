//! Links imports that a program may have but not use, as functions that trap with the reason.
//!
//! There are two kinds: interfaces that Spin links and this build lacks, and interfaces that a Spin dependency does not
//! inherit from its component. The composer renames the latter with [`denied_name`].

use std::sync::Arc;

use dhow_host::Guest;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, InstancePre, Linker, LinkerInstance, ResourceType, Val};

use crate::optional::{find_labeled, is_known_import};
use crate::origins::{is_linked_by_spin, origin_of};

/// The namespace of interfaces that are denied to a dependency.
const DENIED: &str = "dhow-denied:";

/// The key of a Spin manifest that grants the interfaces that start with these prefixes.
const GRANTS: &[(&str, &[&str])] = &[
    ("ai_models", &["fermyon:spin/llm"]),
    (
        "allowed_outbound_hosts",
        &[
            "fermyon:spin/http",
            "fermyon:spin/mqtt",
            "fermyon:spin/mysql",
            "fermyon:spin/postgres",
            "fermyon:spin/redis",
            "spin:mqtt/",
            "spin:mysql/",
            "spin:postgres/",
            "spin:redis/",
            "wasi:http/client",
            "wasi:http/outgoing-handler",
            "wasi:sockets/",
            "wasmcloud:messaging/",
            "wasmcloud:postgres/",
            "dhow:kubernetes/",
        ],
    ),
    ("environment", &["wasi:cli/environment"]),
    (
        "files",
        &[
            "wasi:filesystem/preopens",
            "wasi:blobstore/",
            "wasmcloud:blobstore/",
            "dhow:pod/files",
            "dhow:serial/",
            "dhow:gpio/",
            "dhow:i2c/",
        ],
    ),
    ("key_value_stores", &["fermyon:spin/key-value", "spin:key-value/", "wasi:keyvalue/", "wasmcloud:keyvalue/"]),
    ("sqlite_databases", &["dhow:sqlite/", "fermyon:spin/sqlite", "spin:sqlite/"]),
    (
        "variables",
        &["fermyon:spin/config", "fermyon:spin/variables", "spin:variables/", "wasi:config/", "wasmcloud:secrets/"],
    ),
];

/// The name under which a dependency gets this import, unless one of the `inherited` manifest keys grants it or it needs
/// no grant.
pub fn denied_name(import: &str, inherited: &[String]) -> Option<String> {
    let (key, _) = GRANTS.iter().find(|(_, prefixes)| prefixes.iter().any(|prefix| import.starts_with(prefix)))?;
    let is_inherited = inherited.iter().any(|inherited| inherited == key);
    (!is_inherited).then(|| format!("{DENIED}{}", import.replacen(':', "-", 1)))
}

/// Whether [`instantiate_pre`] links this import as functions that trap.
pub fn is_stubbed_import(import: &str) -> bool {
    import.starts_with(DENIED) || (!is_known_import(import) && is_linked_by_spin(import))
}

/// Resolves the imports of a component, with labels and stubs where they apply.
pub fn instantiate_pre(linker: &Linker<Guest>, component: &Component) -> wasmtime::Result<InstancePre<Guest>> {
    let ty = component.component_type();
    let engine = linker.engine();
    let for_candidate = dhow_host::linker_for_candidate(linker, ty.imports(engine).map(|(name, _)| name))?;
    let linker = for_candidate.as_ref().unwrap_or(linker);
    if !ty.imports(engine).any(|(name, item)| is_stubbed_import(name) || item.implements.is_some()) {
        return linker.instantiate_pre(component);
    }
    let mut linker = linker.clone();
    // A resource that an earlier import has introduced must not be defined again.
    let mut resources = Vec::new();
    for (import, item) in ty.imports(engine) {
        if let Some(row) = item.implements.and_then(find_labeled) {
            (row.link)(&mut linker.instance(import)?, Some(import.into()))?;
        }
        let ComponentItem::ComponentInstance(interface) = item.ty else { continue };
        let mut stubs = is_stubbed_import(import).then(|| linker.instance(import)).transpose()?;
        for (name, item) in interface.exports(engine) {
            match (item.ty, &mut stubs) {
                (ComponentItem::Resource(resource), stubs) if !resources.contains(&resource) => {
                    resources.push(resource);
                    if let Some(stubs) = stubs {
                        stubs.resource(name, ResourceType::host::<Unavailable>(), |_, _| Ok(()))?;
                    }
                }
                (ComponentItem::ComponentFunc(function), Some(stubs)) => match empty_result(import, name) {
                    Some(empty) => stubs.func_new(name, move |_, _, _, results| {
                        results.fill(empty.clone());
                        Ok(())
                    })?,
                    None if function.async_() => trap_async(stubs, name, reason(import, name))?,
                    None => trap(stubs, name, reason(import, name))?,
                },
                _ => {}
            }
        }
    }
    linker.instantiate_pre(component)
}

/// Stands for the resources of stubbed interfaces, of which none is ever created.
struct Unavailable;

/// The result of functions that every C library calls at startup: a dependency sees no variables and no files.
fn empty_result(import: &str, function: &str) -> Option<Val> {
    match function {
        _ if !import.starts_with(DENIED) => None,
        "get-environment" | "get-arguments" | "get-directories" => Some(Val::List(Vec::new())),
        "initial-cwd" | "get-initial-cwd" => Some(Val::Option(None)),
        _ => None,
    }
}

fn reason(import: &str, function: &str) -> Arc<str> {
    let reason = match import.strip_prefix(DENIED) {
        Some(denied) => format!(
            "a dependency called `{function}` of `{}`, which it does not inherit from its component; set \
             `inherit_configuration` for it in `spin.toml`",
            denied.replacen('-', ":", 1)
        ),
        None => format!(
            "the program called `{function}` of `{import}`, which this node does not provide: {}",
            origin_of(import).unwrap_or_default()
        ),
    };
    reason.into()
}

fn trap(stubs: &mut LinkerInstance<'_, Guest>, name: &str, reason: Arc<str>) -> wasmtime::Result<()> {
    stubs.func_new(name, move |_, _, _, _| Err(wasmtime::Error::msg(reason.clone())))
}

fn trap_async(stubs: &mut LinkerInstance<'_, Guest>, name: &str, reason: Arc<str>) -> wasmtime::Result<()> {
    stubs.func_new_concurrent(name, move |_, _, _, _| {
        Box::pin(std::future::ready(Err(wasmtime::Error::msg(reason.clone()))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dependency_reaches_serial_ports_only_if_it_inherits_files() {
        let denied = |key: &str| denied_name("dhow:serial/ports@0.1.0", &[key.to_owned()]);
        assert_eq!(denied("variables").as_deref(), Some("dhow-denied:dhow-serial/ports@0.1.0"));
        assert_eq!(denied("files"), None);
    }
}
