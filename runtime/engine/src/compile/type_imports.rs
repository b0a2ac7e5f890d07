//! Finds the imports of a component that consist only of types, such as a package's `types` interface. The linker needs
//! no definition for them.

use std::collections::BTreeSet;

use wasmparser::{
    BinaryReaderError, ComponentAlias, ComponentExternalKind, ComponentOuterAliasKind, ComponentType, ComponentTypeRef,
    InstanceTypeDeclaration, Payload, TypeBounds,
};

/// Follows the outermost sections of a component.
#[derive(Default)]
pub(crate) struct TypeImports {
    /// For each type index, whether it is the type of an instance that consists only of types.
    types: Vec<bool>,
    pub(crate) names: BTreeSet<String>,
}

impl TypeImports {
    pub(crate) fn note(&mut self, payload: &Payload<'_>) -> Result<(), BinaryReaderError> {
        match payload {
            Payload::ComponentTypeSection(section) => {
                for ty in section.clone() {
                    self.types.push(matches!(ty?, ComponentType::Instance(instance) if has_only_types(&instance)));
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

/// Whether an instance has no functions and defines no resources. An empty one is judged by its name instead.
fn has_only_types(declarations: &[InstanceTypeDeclaration<'_>]) -> bool {
    let is_type = |declaration: &InstanceTypeDeclaration<'_>| match declaration {
        InstanceTypeDeclaration::Export { ty, .. } => matches!(ty, ComponentTypeRef::Type(TypeBounds::Eq(_))),
        _ => true,
    };
    !declarations.is_empty() && declarations.iter().all(is_type)
}
