//! Links programs for release candidates of WASI to the released interfaces.
//!
//! `0.3.0-rc-2026-03-15` is a pre-release, which the linker matches with no other version. `0.3.0+rc-2026-03-15` is
//! 0.3.0 with build metadata. Changing that one byte moves nothing in the file, and keeps the names distinct in a
//! program that imports both the candidate and the release.

use dhow_host::released_name;
use wasmparser::{BinaryReaderError, Parser, Payload};

/// Renames the candidates among the outermost imports and exports of a component.
pub(crate) fn release(component: &mut [u8]) -> Result<(), BinaryReaderError> {
    let (imports, exports) = names_in_order(component)?;
    let candidates = imports.into_iter().chain(exports).filter(|name| released_name(name) != *name);
    let offset_of_hyphen = |name: &str| name.as_ptr().addr() - component.as_ptr().addr() + released_name(name).len();
    for offset in candidates.map(offset_of_hyphen).collect::<Vec<_>>() {
        component[offset] = b'+';
    }
    Ok(())
}

/// The names of the outermost imports and exports of a component, in the order of their declaration.
pub(crate) fn names_in_order(component: &[u8]) -> Result<(Vec<&str>, Vec<&str>), BinaryReaderError> {
    let mut imports = Vec::new();
    let mut exports = Vec::new();
    let mut depth = 0_u32;
    for payload in Parser::new(0).parse_all(component) {
        match payload? {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(section) if depth == 0 => {
                for import in section {
                    imports.push(import?.name.name);
                }
            }
            Payload::ComponentExportSection(section) if depth == 0 => {
                for export in section {
                    exports.push(export?.name.name);
                }
            }
            _ => {}
        }
    }
    Ok((imports, exports))
}
