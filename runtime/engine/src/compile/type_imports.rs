//! Finds the imports of a component that consist only of types, such as a package's `types` interface. The linker needs
//! no definition for them.

use std::collections::BTreeSet;

use wasmparser::{
    BinaryReader, BinaryReaderError, ComponentAlias, ComponentExternalKind, ComponentOuterAliasKind, ComponentType,
    ComponentTypeDeclaration, ComponentTypeRef, Payload, TypeBounds,
};

/// The first byte of a component type, of an instance type, and of a declaration of a type inside one of them.
const COMPONENT_TYPE: u8 = 0x41;
const INSTANCE_TYPE: u8 = 0x42;
const TYPE_DECLARATION: u8 = 0x01;

/// Follows the outermost sections of a component.
#[derive(Default)]
pub(crate) struct TypeImports {
    /// For each type index, whether it is the type of an instance that consists only of types.
    types: Vec<bool>,
    pub(crate) names: BTreeSet<String>,
}

impl TypeImports {
    pub(crate) fn note(&mut self, wasm: &[u8], payload: &Payload<'_>) -> Result<(), BinaryReaderError> {
        match payload {
            Payload::ComponentTypeSection(section) => {
                let range = section.range();
                let mut reader = BinaryReader::new(wasm.get(range.clone()).unwrap_or_default(), range.start);
                for _ in 0..reader.read_var_u32()? {
                    self.types.push(read_type(&mut reader)?);
                }
            }
            Payload::ComponentAliasSection(section) => {
                for alias in section.clone() {
                    if let ComponentAlias::InstanceExport { kind: ComponentExternalKind::Type, .. }
                    | ComponentAlias::Outer { kind: ComponentOuterAliasKind::Type, .. } = alias?
                    {
                        self.types.push(false);
                    }
                }
            }
            Payload::ComponentExportSection(section) => {
                for export in section.clone() {
                    self.types.extend((export?.kind == ComponentExternalKind::Type).then_some(false));
                }
            }
            Payload::ComponentImportSection(section) => {
                for import in section.clone() {
                    let import = import?;
                    let only_types = match import.ty {
                        ComponentTypeRef::Instance(index) => self.types.get(index as usize) == Some(&true),
                        ComponentTypeRef::Type(bounds) => {
                            self.types.push(false);
                            matches!(bounds, TypeBounds::Eq(_))
                        }
                        _ => false,
                    };
                    self.names.extend(only_types.then(|| import.name.name.to_owned()));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Reads a type, and returns whether it is an instance that has no functions and defines no resources. An empty one is
/// judged by its name instead.
///
/// `wasmparser` reads nested types by unbounded recursion, so that a small file would overflow the node's stack.
fn read_type(reader: &mut BinaryReader<'_>) -> Result<bool, BinaryReaderError> {
    let is_instance = reader.clone().read_u8()? == INSTANCE_TYPE;
    let mut declarations = begin_type(reader)?;
    let mut only_types = is_instance && declarations > 0;
    while declarations > 0 {
        declarations -= 1;
        if reader.clone().read_u8()? == TYPE_DECLARATION {
            reader.read_u8()?;
            declarations += begin_type(reader)?;
        } else if let ComponentTypeDeclaration::Export { ty, .. } = reader.read::<ComponentTypeDeclaration<'_>>()? {
            only_types &= matches!(ty, ComponentTypeRef::Type(TypeBounds::Eq(_)));
        }
    }
    Ok(only_types)
}

/// Whether a section of component types nests them more than `max` levels deep.
pub(crate) fn nests_deeper(section: &[u8], max: usize) -> Result<bool, BinaryReaderError> {
    let mut reader = BinaryReader::new(section, 0);
    for _ in 0..reader.read_var_u32()? {
        // The declarations that are left on each level.
        let mut levels = vec![begin_type(&mut reader)?];
        while let Some(left) = levels.pop() {
            let Some(left) = left.checked_sub(1) else { continue };
            levels.push(left);
            if levels.len() > max {
                return Ok(true);
            }
            if reader.clone().read_u8()? == TYPE_DECLARATION {
                reader.read_u8()?;
                levels.push(begin_type(&mut reader)?);
            } else {
                reader.read::<ComponentTypeDeclaration<'_>>()?;
            }
        }
    }
    Ok(false)
}

/// Reads a type up to its declarations, and returns their number.
fn begin_type(reader: &mut BinaryReader<'_>) -> Result<u64, BinaryReaderError> {
    if matches!(reader.clone().read_u8()?, COMPONENT_TYPE | INSTANCE_TYPE) {
        reader.read_u8()?;
        return reader.read_var_u32().map(u64::from);
    }
    reader.read::<ComponentType<'_>>().map(|_| 0)
}
