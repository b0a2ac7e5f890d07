//! Gives a module of Spin's first SDKs the names and the type metadata that `wit-bindgen` would give it today.

use std::fmt::Write as _;

use wasm_encoder::reencode::{Reencode, RoundtripReencoder};
use wasm_encoder::{ExportSection, ImportSection, Module, RawSection};
use wasmparser::{Parser, Payload};
use wit_component::{StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use super::constructors::unwrap_allocator;
use super::failed;
use crate::compile::interfaces::{METADATA, spin_export, spin_import};
use crate::compile::program::LoadError;

/// Has the world `imports`, and a world for each export under the export's old name.
const WIT: &str = include_str!("spin.wit");

/// The module with current names, or `None` if it is not one of Spin's first SDKs.
pub(super) fn modernize(module: &[u8]) -> Result<Option<Vec<u8>>, LoadError> {
    let module = &unwrap_allocator(module).map_err(failed)?;
    let mut renamed = Module::new();
    let mut worlds = Vec::new();
    let mut imports_spin = false;
    for payload in Parser::new(0).parse_all(module) {
        match payload.map_err(failed)? {
            Payload::CustomSection(section) if section.name().starts_with(METADATA) => return Ok(None),
            Payload::ImportSection(section) => {
                let mut imports = ImportSection::new();
                for import in section.into_imports() {
                    let import = import.map_err(failed)?;
                    let interface = spin_import(import.module);
                    imports_spin |= interface.is_some();
                    let name = match (import.module, import.name) {
                        ("wasi-outbound-http", "request") => "send-request",
                        (_, name) => name,
                    };
                    let ty = RoundtripReencoder.entity_type(import.ty).map_err(failed)?;
                    imports.import(interface.unwrap_or(import.module), name, ty);
                }
                renamed.section(&imports);
            }
            Payload::ExportSection(section) => {
                let mut exports = ExportSection::new();
                for export in section {
                    let export = export.map_err(failed)?;
                    let current = spin_export(export.name);
                    worlds.extend(current.and(Some(export.name)));
                    let kind = RoundtripReencoder.export_kind(export.kind).map_err(failed)?;
                    exports.export(current.unwrap_or(export.name), kind, export.index);
                }
                renamed.section(&exports);
            }
            payload => {
                if let Some((id, range)) = payload.as_section() {
                    let data = module.get(range).ok_or_else(|| failed("the module is truncated"))?;
                    renamed.section(&RawSection { id, data });
                }
            }
        }
    }
    if worlds.is_empty() && !imports_spin {
        return Ok(None);
    }
    let mut wit = format!("{WIT}\nworld module {{ include imports;");
    for world in worlds {
        write!(wit, " include {world};").map_err(failed)?;
    }
    let mut resolve = Resolve::default();
    let package = resolve.push_str("spin.wit", &(wit + " }")).map_err(failed)?;
    let world = resolve.select_world(&[package], Some("module")).map_err(failed)?;
    let mut renamed = renamed.finish();
    embed_component_metadata(&mut renamed, &resolve, world, StringEncoding::UTF8).map_err(failed)?;
    Ok(Some(renamed))
}
