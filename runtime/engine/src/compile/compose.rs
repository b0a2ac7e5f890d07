//! Composes the members of a bundle into one component.
//!
//! The result instantiates each member once, with the exports of its providers and with imports of its own for the rest,
//! and exports what the last member exports. Calls between members therefore never pass through the host.

mod imports;

use std::borrow::Cow;
use std::collections::BTreeMap;

use dhow_interfaces::{denied_name, depends_on_label};
use dhow_runtime_contract::bundle::{Inherits, Part};
use wasm_encoder::{ComponentBuilder, ComponentExportKind};
use wasmparser::component_types::ComponentEntityType;
use wasmparser::types::Types;
use wasmparser::{Encoding, Validator, WasmFeatures};

use crate::compile::adapt::adapt;
use crate::compile::bundle::{Member, unlinkable};
use crate::compile::candidates::names_in_order;
use crate::compile::program::{ImportsExports, LoadError};
use imports::{HostImport, Imports};

/// A member as a validated component.
struct Component<'a> {
    member: &'a Member<'a>,
    wasm: Cow<'a, [u8]>,
    types: Types,
    /// In the order of their declaration.
    imports: Vec<(String, ComponentEntityType)>,
    exports: Vec<(String, ComponentEntityType)>,
}

/// Makes a component import interfaces under their own names where their labels select nothing. The linker finds an
/// import only by its name.
pub(crate) fn resolve_labels(wasm: Vec<u8>) -> Result<Vec<u8>, LoadError> {
    let outside = ImportsExports::read_one(&wasm)?;
    if outside.labels.values().all(|interface| depends_on_label(interface)) {
        return Ok(wasm);
    }
    let part = Part { label: "the component".to_owned(), links: Vec::new(), inherits: Inherits::All };
    compose(&[Member { part, wasm: &wasm, outside, providers: BTreeMap::new() }])
}

pub(crate) fn compose(members: &[Member<'_>]) -> Result<Vec<u8>, LoadError> {
    let in_member = |member: &Member<'_>, why: String| unlinkable(format!("{}: {why}", member.part.label));
    let components = members.iter().map(|member| Component::new(member).map_err(|why| in_member(member, why)));
    let components = components.collect::<Result<Vec<_>, _>>()?;
    let mut builder = ComponentBuilder::default();
    let mut imports = Imports::new(&components);
    let mut instances = Vec::new();
    for component in &components {
        let mut arguments = Vec::new();
        for (name, ty) in &component.imports {
            let kind = kind_of(ty);
            let index = match (component.member.providers.get(name), ty) {
                (Some((provider, export)), _) => builder.alias_export(instances[*provider], export, kind),
                (None, ComponentEntityType::Instance(_)) => {
                    let index = imports.index_of(&mut builder, &component.host_import(name));
                    index.map_err(|why| in_member(component.member, why))?
                }
                (None, _) => {
                    let why = format!("its import `{name}` is not an interface; move it into one");
                    return Err(in_member(component.member, why));
                }
            };
            arguments.push((name, kind, index));
        }
        let nested = builder.component_raw(None, &component.wasm);
        instances.push(builder.instantiate(None, nested, arguments));
    }
    if let Some((program, instance)) = components.last().zip(instances.last()) {
        for (name, ty) in &program.exports {
            let index = builder.alias_export(*instance, name, kind_of(ty));
            builder.export(name, kind_of(ty), index, None);
        }
    }
    let composed = builder.finish();
    validate(&composed).map_err(|why| unlinkable(format!("{why}; build them from the same WIT")))?;
    Ok(composed)
}

impl<'a> Component<'a> {
    fn new(member: &'a Member<'a>) -> Result<Self, String> {
        let wasm = match member.outside.encoding {
            Encoding::Component => Cow::Borrowed(member.wasm),
            Encoding::Module => Cow::Owned(adapt(member.wasm).map_err(|error| error.to_string())?),
        };
        let types = validate(&wasm)?;
        let (imports, exports) = names_in_order(&wasm).map_err(|error| error.to_string())?;
        let import = |name: &str| Some((name.to_owned(), types.component_item_for_import(name)?.ty));
        let export = |name: &str| Some((name.to_owned(), types.component_item_for_export(name)?.ty));
        let imports = imports.into_iter().filter_map(import).collect();
        let exports = exports.into_iter().filter_map(export).collect();
        Ok(Self { member, wasm, types, imports, exports })
    }

    /// The import of the composition that satisfies one of this component's.
    fn host_import(&self, import: &str) -> HostImport {
        let interface = self.member.outside.interface_of(import);
        if let Inherits::Only(inherited) = &self.member.part.inherits
            && let Some(denied) = denied_name(interface, inherited)
        {
            return HostImport::plain(&denied);
        }
        if interface != import && depends_on_label(interface) {
            return HostImport { name: import.to_owned(), implements: Some(interface.to_owned()) };
        }
        HostImport::plain(interface)
    }
}

/// Checks types only. The compiler validates function bodies, with the features that a node has.
fn validate(wasm: &[u8]) -> Result<Types, String> {
    let mut validator = Validator::new_with_features(WasmFeatures::all());
    let mut outermost = None;
    for payload in wasmparser::Parser::new(0).parse_all(wasm) {
        match payload.and_then(|payload| validator.payload(&payload)) {
            Ok(wasmparser::ValidPayload::End(types)) => outermost = Some(types),
            Ok(_) => {}
            Err(error) => return Err(error.message().replace('\n', ": ")),
        }
    }
    outermost.ok_or_else(|| "it is truncated".to_owned())
}

fn kind_of(ty: &ComponentEntityType) -> ComponentExportKind {
    match ty {
        ComponentEntityType::Module(_) => ComponentExportKind::Module,
        ComponentEntityType::Func(_) => ComponentExportKind::Func,
        ComponentEntityType::Value(_) => ComponentExportKind::Value,
        ComponentEntityType::Type { .. } => ComponentExportKind::Type,
        ComponentEntityType::Instance(_) => ComponentExportKind::Instance,
        ComponentEntityType::Component(_) => ComponentExportKind::Component,
    }
}
