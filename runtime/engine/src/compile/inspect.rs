//! Describes a program without running it: imports, exports, producers, and what its Pod must provide.

use std::collections::{BTreeMap, BTreeSet};

use dhow_runtime_contract::EntryPoint;
use dhow_types::ColdSort as _;
use serde::Serialize;
use wasmparser::{Encoding, KnownCustom, Parser, Payload};

use crate::compile::program::{self, ImportsExports, LoadError};

/// Bytes of one page of memory, unless the module says otherwise.
const PAGE_BYTES_LOG2: u32 = 16;
/// Producers that are listed: each tool of a chain leaves one, in each module of a component.
const PRODUCERS_MAX: usize = 100;

/// What a file of WebAssembly is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    /// `component`, or `module` of preview 1.
    pub kind: &'static str,
    /// The bytes of the file.
    pub size: u64,
    /// How it is entered; `None` if it cannot be.
    pub entry: Option<EntryPoint>,
    /// What it imports on its outermost level, sorted.
    pub imports: Vec<String>,
    /// The labels under which it imports interfaces, each with its interface.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Those imports that no node offers.
    pub missing: Vec<String>,
    /// Those that a device or another container of the Pod may provide.
    pub of_devices: Vec<String>,
    /// What it exports on its outermost level, sorted.
    pub exports: Vec<String>,
    /// The tools that made it, as it says itself: `processed-by: rustc 1.95.0`.
    pub producers: Vec<String>,
    /// The bytes of memory that it cannot start without.
    pub memory_min: u64,
    /// Whether it has the names of its functions, so that a backtrace shows them.
    pub has_names: bool,
    /// Whether it has DWARF, so that a backtrace shows lines.
    pub has_dwarf: bool,
}

/// Describes a program. One that cannot run is described as well, if only it is WebAssembly.
pub fn describe(wasm: &[u8]) -> Result<Description, LoadError> {
    let outside = ImportsExports::read_program(wasm)?;
    let component = outside.encoding == Encoding::Component;
    let (of_devices, missing) = program::missing(&outside).into_iter().partition(|import| may_be_of_a_device(import));
    let imports: BTreeSet<&str> = outside.imports.iter().map(|import| outside.interface_of(import)).collect();
    let mut description = Description {
        kind: if component { "component" } else { "module" },
        size: wasm.len() as u64,
        entry: program::entry_of(&outside),
        imports: imports.into_iter().map(str::to_owned).collect(),
        labels: outside.labels.clone(),
        missing,
        of_devices,
        exports: outside.exports.iter().cloned().collect(),
        producers: Vec::new(),
        memory_min: 0,
        has_names: false,
        has_dwarf: false,
    };
    for payload in Parser::new(0).parse_all(wasm) {
        // The outermost level was read already; what is wrong further in, the compiler says.
        let Ok(payload) = payload else { break };
        description.note(&payload);
    }
    description.producers.cold_sort();
    description.producers.dedup();
    Ok(description)
}

/// Whether an import is an interface that a device or another container may provide: one for hardware, or one of no
/// known origin.
fn may_be_of_a_device(import: &str) -> bool {
    let is_interface = import.split_once(':').is_some_and(|(_, rest)| rest.contains('/'));
    dhow_interfaces::is_hardware_import(import) || (is_interface && dhow_interfaces::origin_of(import).is_none())
}

impl Description {
    /// Explains why the program has no entry point.
    pub fn why_no_entry(&self) -> String {
        let entry_points = ["wasi:http/", "wasi:cli/run", "inbound-http", "fermyon:", "spin:"];
        match self.exports.iter().find(|name| entry_points.iter().any(|prefix| name.starts_with(prefix))) {
            Some(name) if name.contains('#') => {
                format!("it exports `{name}`, but its `component-type` section was stripped")
            }
            Some(name) => format!("no node can call its export `{name}`; rebuild it with a current SDK"),
            None => "it was built as a library, and exports neither a command nor a handler".to_owned(),
        }
    }

    fn note(&mut self, payload: &Payload<'_>) {
        match payload {
            Payload::MemorySection(section) => {
                for memory in section.clone().into_iter().flatten() {
                    let page = memory.page_size_log2.unwrap_or(PAGE_BYTES_LOG2).min(PAGE_BYTES_LOG2);
                    self.memory_min = self.memory_min.saturating_add(memory.initial.saturating_mul(1 << page));
                }
            }
            Payload::CustomSection(section) => match section.as_known() {
                KnownCustom::Producers(fields) => {
                    for field in fields.into_iter().flatten() {
                        for value in field.values.into_iter().flatten() {
                            if self.producers.len() < PRODUCERS_MAX {
                                let line = format!("{}: {} {}", field.name, value.name, value.version);
                                self.producers.push(line.trim_end().to_owned());
                            }
                        }
                    }
                }
                KnownCustom::Name(_) => self.has_names = true,
                _ => self.has_dwarf |= section.name() == ".debug_info",
            },
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_described_with_what_it_needs_and_lacks() {
        let module = r#"(module $app
            (import "wasi_snapshot_preview1" "fd_write" (func (param i32 i32 i32 i32) (result i32)))
            (import "env" "magic" (func))
            (memory (export "memory") 17)
            (func $main (export "_start"))
            (@producers (language "Rust" "1") (processed-by "rustc" "1.95.0")))"#;
        let wasm = wat::parse_str(module).unwrap();
        let found = describe(&wasm).unwrap();
        assert_eq!((found.kind, found.size, found.entry), ("module", wasm.len() as u64, Some(EntryPoint::Command)));
        assert_eq!(found.imports, ["env.magic", "wasi_snapshot_preview1.fd_write"]);
        assert_eq!(found.missing, ["env.magic"]);
        assert_eq!(found.exports, ["_start", "memory"]);
        assert_eq!(found.producers, ["language: Rust 1", "processed-by: rustc 1.95.0"]);
        assert_eq!((found.memory_min, found.has_names, found.has_dwarf), (17 << 16, true, false));

        let component = r#"(component
            (import "wasi:nn/graph@0.2.0" (instance)) (import "wasi:cli/environment@0.2.3" (instance))
            (core module (memory 2) (@custom ".debug_info" "")) (instance $i)
            (export "wasi:http/incoming-handler@0.2.0" (instance $i)))"#;
        let found = describe(&wat::parse_str(component).unwrap()).unwrap();
        assert_eq!((found.kind, found.entry), ("component", Some(EntryPoint::Http)));
        assert_eq!(found.missing, ["wasi:nn/graph@0.2.0"]);
        assert_eq!((found.memory_min, found.has_names, found.has_dwarf), (2 << 16, false, true));
        for import in ["acme:pump/valve@0.1.0", "dhow:gpio/lines@0.1.0"] {
            let device = format!(r#"(component (import "{import}" (instance)))"#);
            let found = describe(&wat::parse_str(device).unwrap()).unwrap();
            assert_eq!((found.of_devices, found.missing), (vec![import.to_owned()], vec![]));
        }

        assert_eq!(describe(&wat::parse_str("(component)").unwrap()).unwrap().entry, None);
        assert!(matches!(describe(b"text"), Err(LoadError::NotWasm { .. })));
    }
}
