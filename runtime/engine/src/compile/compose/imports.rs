//! Declares the imports of a composition.
//!
//! A component imports only the functions that it uses, so each interface is the union of what the members import under
//! its name. Compatible versions of an interface share their resources, so that members can pass them to each other.

use std::collections::{BTreeMap, HashMap};

use dhow_host::is_compatible;
use dhow_host::released_name;
use wasm_encoder::{
    Alias, ComponentBuilder, ComponentExportKind, ComponentExternName, ComponentOuterAliasKind, ComponentTypeRef,
    ComponentValType, InstanceType, TypeBounds,
};
use wasmparser::component_types::{
    self as parsed, AliasableResourceId, ComponentAnyTypeId, ComponentDefinedType, ComponentDefinedTypeId,
    ComponentEntityType, ComponentFuncTypeId, ResourceId,
};
use wasmparser::types::Types;

use super::Component;

/// The longest chain of interfaces that use each other's resources; WASI has four. A longer one is refused.
const DEPTH_MAX: usize = 32;

/// An import of the composition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HostImport {
    pub(super) name: String,
    /// The interface, if the name is a label.
    pub(super) implements: Option<String>,
}

impl HostImport {
    pub(super) fn plain(name: &str) -> Self {
        Self { name: name.to_owned(), implements: None }
    }
}

/// A resource of the host.
struct Resource<'a> {
    /// The interface that defines it.
    interface: &'a str,
    name: &'a str,
    /// Its type index in the composition, once an import has declared it.
    index: Option<u32>,
}

/// The imports that have been declared so far.
pub(super) struct Imports<'a> {
    /// The members' requirements for each import.
    expected: BTreeMap<HostImport, Vec<(&'a Types, &'a parsed::ComponentInstanceType)>>,
    resources: Vec<Resource<'a>>,
    /// The entry in `resources` for each resource that a member imports from the host.
    resource_ids: HashMap<ResourceId, usize>,
    /// The instance index of each declared import.
    instances: BTreeMap<HostImport, u32>,
    /// The imports whose types are being written.
    unfinished: Vec<HostImport>,
}

impl<'a> Imports<'a> {
    pub(super) fn new(components: &'a [Component<'a>]) -> Self {
        let mut expected = BTreeMap::<_, Vec<_>>::new();
        let mut resources = Vec::<Resource<'a>>::new();
        let mut resource_ids = HashMap::new();
        for component in components {
            for (import, ty) in &component.imports {
                let ComponentEntityType::Instance(id) = ty else { continue };
                if component.member.providers.contains_key(import) {
                    continue;
                }
                let instance = &component.types[*id];
                let interface = component.member.outside.interface_of(import);
                // A denied or labeled interface takes its resources from the plain one, so both are declared.
                for name in [HostImport::plain(interface), component.host_import(import)] {
                    expected.entry(name).or_default().push((&component.types, instance));
                }
                for (name, item) in &instance.exports {
                    let ComponentEntityType::Type { created: ComponentAnyTypeId::Resource(id), .. } = item.ty else {
                        continue;
                    };
                    resource_ids.entry(id.resource()).or_insert_with(|| {
                        let same = |known: &Resource<'_>| known.name == name && same_track(known.interface, interface);
                        resources.iter().position(same).unwrap_or_else(|| {
                            resources.push(Resource { interface, name, index: None });
                            resources.len() - 1
                        })
                    });
                }
            }
        }
        Self { expected, resources, resource_ids, instances: BTreeMap::new(), unfinished: Vec::new() }
    }

    /// The instance index of an import, which is declared on first use.
    pub(super) fn index_of(&mut self, builder: &mut ComponentBuilder, import: &HostImport) -> Result<u32, String> {
        if let Some(index) = self.instances.get(import) {
            return Ok(*index);
        }
        if self.unfinished.len() == DEPTH_MAX || self.unfinished.contains(import) {
            return Err(format!("the resources of `{}` depend on each other", import.name));
        }
        self.unfinished.push(import.clone());
        let expected = self.expected.get(import).cloned().unwrap_or_default();
        let mut interface = Interface {
            imports: self,
            builder,
            name: &import.name,
            ty: InstanceType::new(),
            exports: BTreeMap::new(),
            values: HashMap::new(),
            resources: HashMap::new(),
            defined: Vec::new(),
        };
        for (types, instance) in expected {
            // The IDs of value types are unique only within one member.
            interface.values.clear();
            for (name, item) in &instance.exports {
                interface.export(types, name, &item.ty)?;
            }
        }
        let Interface { ty, defined, .. } = interface;
        let ty = builder.type_instance(None, &ty);
        let name = ComponentExternName {
            implements: import.implements.as_deref().map(Into::into),
            ..import.name.as_str().into()
        };
        let instance = builder.import(name, ComponentTypeRef::Instance(ty));
        for (resource, _) in defined {
            let resource = &mut self.resources[resource];
            resource.index = Some(builder.alias_export(instance, resource.name, ComponentExportKind::Type));
        }
        self.unfinished.pop();
        self.instances.insert(import.clone(), instance);
        Ok(instance)
    }
}

fn same_track(a: &str, b: &str) -> bool {
    a == b || is_compatible(released_name(a), released_name(b))
}

/// The type of one import while it is being written. All indexes are local to it.
struct Interface<'a, 'b> {
    imports: &'b mut Imports<'a>,
    builder: &'b mut ComponentBuilder,
    name: &'b str,
    ty: InstanceType,
    /// The names that it exports, with the index of those that are types.
    exports: BTreeMap<&'a str, Option<u32>>,
    values: HashMap<ComponentDefinedTypeId, u32>,
    /// The resources that it exports. Methods must refer to the export that they are named after.
    resources: HashMap<AliasableResourceId, u32>,
    /// The entries of [`Imports::resources`] that it defines, and their indexes.
    defined: Vec<(usize, u32)>,
}

impl<'a> Interface<'a, '_> {
    /// Adds an export, unless another member has added one of this name.
    fn export(&mut self, types: &Types, name: &'a str, ty: &ComponentEntityType) -> Result<(), String> {
        if !self.exports.contains_key(name) {
            let export = match *ty {
                ComponentEntityType::Func(id) => ComponentTypeRef::Func(self.function(types, id)?),
                ComponentEntityType::Type { referenced: ComponentAnyTypeId::Defined(id), .. } => {
                    ComponentTypeRef::Type(TypeBounds::Eq(self.defined_type(types, id)?))
                }
                ComponentEntityType::Type { created: ComponentAnyTypeId::Resource(id), .. } => {
                    ComponentTypeRef::Type(self.resource_bounds(name, id)?)
                }
                _ => return Err(format!("`{name}` in `{}` is neither a function nor a type", self.name)),
            };
            let index = matches!(export, ComponentTypeRef::Type(_)).then(|| self.ty.type_count());
            self.ty.export(name, export);
            self.exports.insert(name, index);
        }
        if let ComponentEntityType::Type { created: ComponentAnyTypeId::Resource(id), .. } = *ty {
            self.resources.extend(self.exports[name].map(|index| (id, index)));
        }
        Ok(())
    }

    /// Defines a resource if this is the first import that has it, and otherwise refers to the definition.
    fn resource_bounds(&mut self, name: &str, id: AliasableResourceId) -> Result<TypeBounds, String> {
        let entry = self.entry_of(id)?;
        let resource = &self.imports.resources[entry];
        if resource.index.is_none() && resource.name == name && same_track(resource.interface, self.name) {
            self.defined.push((entry, self.ty.type_count()));
            return Ok(TypeBounds::SubResource);
        }
        self.resource(id).map(TypeBounds::Eq)
    }

    fn entry_of(&self, id: AliasableResourceId) -> Result<usize, String> {
        let entry = self.imports.resource_ids.get(&id.resource()).copied();
        entry.ok_or_else(|| format!("`{}` uses a resource of another component, which the host cannot have", self.name))
    }

    fn resource(&mut self, id: AliasableResourceId) -> Result<u32, String> {
        let entry = self.entry_of(id)?;
        let defined_here = self.defined.iter().find(|(defined, _)| *defined == entry).map(|(_, index)| index);
        if let Some(index) = self.resources.get(&id).or(defined_here) {
            return Ok(*index);
        }
        let Resource { interface, name, index } = self.imports.resources[entry];
        if index.is_none() {
            self.imports.index_of(self.builder, &HostImport::plain(interface))?;
        }
        let index = self.imports.resources[entry].index.ok_or_else(|| format!("`{interface}` lacks `{name}`"))?;
        self.ty.alias(Alias::Outer { kind: ComponentOuterAliasKind::Type, count: 1, index });
        Ok(self.ty.type_count() - 1)
    }

    fn function(&mut self, types: &Types, id: ComponentFuncTypeId) -> Result<u32, String> {
        let function = &types[id];
        let params = function.params.iter().map(|(name, ty)| Ok((name.as_str(), self.value(types, *ty)?)));
        let params = params.collect::<Result<Vec<_>, String>>()?;
        let result = self.optional(types, function.result)?;
        self.ty.ty().function().async_(function.async_).params(params).result(result);
        Ok(self.ty.type_count() - 1)
    }

    fn optional(
        &mut self,
        types: &Types,
        ty: Option<parsed::ComponentValType>,
    ) -> Result<Option<ComponentValType>, String> {
        ty.map(|ty| self.value(types, ty)).transpose()
    }

    fn value(&mut self, types: &Types, ty: parsed::ComponentValType) -> Result<ComponentValType, String> {
        match ty {
            parsed::ComponentValType::Primitive(primitive) => Ok(ComponentValType::Primitive(primitive.into())),
            parsed::ComponentValType::Type(id) => self.defined_type(types, id).map(ComponentValType::Type),
        }
    }

    /// Copies a value type. Value types are compared by structure, so a copy is as good as a reference.
    fn defined_type(&mut self, types: &Types, id: ComponentDefinedTypeId) -> Result<u32, String> {
        use ComponentDefinedType as Type;
        if let Some(index) = self.values.get(&id) {
            return Ok(*index);
        }
        self.write_type(types, &types[id])?;
        if matches!(types[id], Type::Record(_) | Type::Variant(_) | Type::Flags(_) | Type::Enum(_)) {
            // An import may use these kinds of types only through a name.
            let index = self.ty.type_count() - 1;
            self.ty.export(format!("dhow-type{index}"), ComponentTypeRef::Type(TypeBounds::Eq(index)));
        }
        self.values.insert(id, self.ty.type_count() - 1);
        Ok(self.ty.type_count() - 1)
    }

    fn write_type(&mut self, types: &Types, ty: &ComponentDefinedType) -> Result<(), String> {
        use ComponentDefinedType as Type;
        match ty {
            Type::Primitive(primitive) => self.ty.ty().defined_type().primitive((*primitive).into()),
            Type::Flags(names) => self.ty.ty().defined_type().flags(names.iter().map(|name| name.as_str())),
            Type::Enum(names) => self.ty.ty().defined_type().enum_type(names.iter().map(|name| name.as_str())),
            Type::Record(record) => {
                let fields = record.fields.iter().map(|(name, ty)| Ok((name.as_str(), self.value(types, *ty)?)));
                let fields = fields.collect::<Result<Vec<_>, String>>()?;
                self.ty.ty().defined_type().record(fields);
            }
            Type::Variant(variant) => {
                let cases =
                    variant.cases.iter().map(|(name, case)| Ok((name.as_str(), self.optional(types, case.ty)?)));
                let cases = cases.collect::<Result<Vec<_>, String>>()?;
                self.ty.ty().defined_type().variant(cases);
            }
            Type::Tuple(tuple) => {
                let fields = tuple.types.iter().map(|ty| self.value(types, *ty)).collect::<Result<Vec<_>, _>>()?;
                self.ty.ty().defined_type().tuple(fields);
            }
            Type::List { element, .. } => {
                let element = self.value(types, *element)?;
                self.ty.ty().defined_type().list(element);
            }
            Type::FixedLengthList { element, length, .. } => {
                let element = self.value(types, *element)?;
                self.ty.ty().defined_type().fixed_length_list(element, *length);
            }
            Type::Map { key, value, .. } => {
                let key = self.value(types, *key)?;
                let value = self.value(types, *value)?;
                self.ty.ty().defined_type().map(key, value);
            }
            Type::Option { ty, .. } => {
                let ty = self.value(types, *ty)?;
                self.ty.ty().defined_type().option(ty);
            }
            Type::Result { ok, err, .. } => {
                let ok = self.optional(types, *ok)?;
                let err = self.optional(types, *err)?;
                self.ty.ty().defined_type().result(ok, err);
            }
            Type::Future { ty, .. } => {
                let payload = self.optional(types, *ty)?;
                self.ty.ty().defined_type().future(payload);
            }
            Type::Stream { ty, .. } => {
                let payload = self.optional(types, *ty)?;
                self.ty.ty().defined_type().stream(payload);
            }
            Type::Own(resource) => {
                let resource = self.resource(*resource)?;
                self.ty.ty().defined_type().own(resource);
            }
            Type::Borrow(resource) => {
                let resource = self.resource(*resource)?;
                self.ty.ty().defined_type().borrow(resource);
            }
        }
        Ok(())
    }
}
