//! Bounds what a program declares, before the node reads its imports and exports.
//!
//! That happens in the node's own process, where a small file must not cost much memory or time. Everything else about a
//! program is read only by the compiler process.

use wasmparser::{Parser, Payload};

use crate::compile::program::LoadError;
use crate::compile::type_imports::nests_deeper;

/// Real programs have a few hundred imports at most.
const IMPORTS_MAX: usize = 10_000;
/// The names of all imports together. A module can state a long module name once and use it for every import.
const IMPORT_NAMES_BYTES_MAX: usize = 1 << 20;
/// Imports with a label. The node links an interface once more for each.
const LABELS_MAX: usize = 256;
/// The limit of browsers.
const EXPORTS_MAX: usize = 100_000;
/// One outermost type section of a component. All of WASI takes about 20 KiB.
const TYPE_SECTION_BYTES_MAX: usize = 1 << 20;
/// Levels of components and modules inside a component, and of types inside a type. Validation recurses into types.
const DEPTH_MAX: usize = 100;

/// Refuses a program that exceeds a limit. Damaged parts are left to whatever reads them next.
pub(crate) fn check(wasm: &[u8]) -> Result<(), LoadError> {
    let mut imports = 0;
    let mut names_bytes = 0;
    let mut exports = 0_usize;
    let mut types_bytes = 0;
    let mut depth = 0_usize;
    let mut labels = 0;
    for payload in Parser::new(0).parse_all(wasm).map_while(Result::ok) {
        if let Payload::ComponentTypeSection(section) = &payload
            && nests_deeper(wasm.get(section.range()).unwrap_or_default(), DEPTH_MAX).unwrap_or(false)
        {
            return Err(LoadError::Compile { detail: format!("it has more than {DEPTH_MAX} levels of nested types") });
        }
        let mut import = |bytes: usize| {
            imports += 1;
            names_bytes = bytes.saturating_add(names_bytes);
        };
        match payload {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            _ if depth > 0 => {}
            Payload::ImportSection(section) => {
                let all = section.into_imports().map_while(Result::ok);
                all.for_each(|one| import(one.module.len() + one.name.len()));
            }
            Payload::ComponentImportSection(section) => {
                for one in section.into_iter().map_while(Result::ok) {
                    import(one.name.name.len() + one.name.implements.map_or(0, str::len));
                    labels += usize::from(one.name.implements.is_some());
                }
            }
            Payload::ExportSection(section) => exports = exports.saturating_add(section.count() as usize),
            Payload::ComponentExportSection(section) => exports = exports.saturating_add(section.count() as usize),
            Payload::ComponentTypeSection(section) => types_bytes = section.range().len(),
            _ => {}
        }
        for (found, max, what) in [
            (imports, IMPORTS_MAX, "imports"),
            (names_bytes, IMPORT_NAMES_BYTES_MAX, "bytes in the names of its imports"),
            (labels, LABELS_MAX, "labeled imports"),
            (exports, EXPORTS_MAX, "exports"),
            (types_bytes, TYPE_SECTION_BYTES_MAX, "bytes in a section of component types"),
            (depth, DEPTH_MAX, "levels of nested components"),
        ] {
            if found > max {
                return Err(LoadError::Compile { detail: format!("it has more than {max} {what}") });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use wasm_encoder::{Component, RawSection};

    use crate::describe;

    fn component(id: u8, data: &[u8]) -> Vec<u8> {
        let mut component = Component::new();
        component.section(&RawSection { id, data });
        component.finish()
    }

    #[test]
    fn a_program_that_declares_too_much_is_refused() {
        let module = |field: &str, count| wat::parse_str(format!("(module (func) {})", field.repeat(count))).unwrap();
        let imports = |name: &str, count| {
            wat::parse_str(format!("(module {})", format!(r#"(import "{name}" "f" (func))"#).repeat(count))).unwrap()
        };
        let nested = (0..101).fold(Component::new().finish(), |inner, _| component(4, &inner));
        for (wasm, part) in [
            (imports("m", 10_001), "10000 imports"),
            (imports(&"m".repeat(90_000), 12), "names of its imports"),
            (module(r#"(export "" (func 0))"#, 100_001), "100000 exports"),
            (component(7, &vec![0; (1 << 20) + 1]), "component types"),
            (nested, "100 levels"),
        ] {
            let message = describe(&wasm).unwrap_err().to_string();
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn deeply_nested_types_do_not_overflow_the_stack() {
        // One type: an instance that declares one type, an instance that declares one type, and so on.
        let types = [&[1][..], &[0x42, 1, 1].repeat(200_000), &[0x42, 0]].concat();
        let wasm = component(7, &types);
        for wasm in [component(4, &wasm), wasm] {
            for error in [describe(&wasm).unwrap_err(), crate::compile::features::check(&wasm).unwrap_err()] {
                assert!(error.to_string().contains("100 levels of nested types"), "{error}");
            }
        }
        describe(&component(7, &[&[1][..], &[0x42, 1, 1].repeat(100), &[0x42, 0]].concat())).unwrap();
    }
}
