//! Compares an interface with its WIT.

use wit_parser::{Handle, Resolve, TypeDefKind, TypeId, TypeOwner};

use super::Interface;
use super::types::{Kind, Type};

/// The WIT of an interface.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) packages: Vec<String>,
    /// Always [`compare`]. Through this pointer, the parser is linked only into programs that give WIT.
    compare: fn(&[String], &Interface, &[Interface]) -> Vec<String>,
}

impl Source {
    pub(super) fn new() -> Self {
        Self { packages: Vec::new(), compare }
    }

    /// Lists the differences. `all` are the node's interfaces, whose resources this one may use.
    pub(super) fn faults(&self, interface: &Interface, all: &[Interface]) -> Vec<String> {
        (self.compare)(&self.packages, interface, all)
    }
}

fn compare(packages: &[String], interface: &Interface, all: &[Interface]) -> Vec<String> {
    let mut resolve = Resolve::default();
    for (number, text) in (1..).zip(packages) {
        if let Err(error) = resolve.push_source(&format!("wit-{number}"), text) {
            return vec![format!("its WIT has an error: {}", resolve.render_error(&error))];
        }
    }
    let names: Vec<_> = resolve.interfaces.iter().filter_map(|(id, it)| Some((resolve.id_of(id)?, it))).collect();
    let Some((_, declared)) = names.iter().find(|(name, _)| *name == interface.name) else {
        let names: Vec<_> = names.iter().map(|(name, _)| name.as_str()).collect();
        return vec![format!("its WIT has no interface of that name, only: {}", names.join(", "))];
    };
    let mut faults = Vec::new();
    let is_resource = |id: &TypeId| matches!(resolve.types[*id].kind, TypeDefKind::Resource);
    for (name, id) in &declared.types {
        if is_resource(id) && interface.resource_type(name).is_none() {
            faults.push(format!("the WIT's resource `{name}` is not implemented"));
        }
    }
    for (name, _) in &interface.resources {
        if !declared.types.get(name).is_some_and(is_resource) {
            faults.push(format!("the WIT has no resource `{name}`"));
        }
    }
    let reader = Reader { resolve: &resolve, all };
    for (name, function) in &declared.functions {
        let parameters = function.params.iter().map(|parameter| reader.ty(&parameter.ty));
        let wanted = Type::of(Kind::Function, parameters.chain([reader.optional(&function.result)]).collect());
        match interface.functions.iter().find(|own| own.name == *name).map(|own| &own.ty) {
            None => faults.push(format!("the WIT's function `{name}` is not implemented: `{wanted}`")),
            Some(Some(own)) if !own.implements(&wanted) => {
                faults.push(format!("`{name}` is `{wanted}` in the WIT, but `{own}` in Rust"));
            }
            Some(_) => {}
        }
    }
    for function in interface.functions.iter().filter(|own| !declared.functions.contains_key(&own.name)) {
        faults.push(format!("the WIT has no function `{}`", function.name));
    }
    faults
}

struct Reader<'a> {
    resolve: &'a Resolve,
    all: &'a [Interface],
}

impl Reader<'_> {
    fn ty(&self, ty: &wit_parser::Type) -> Type {
        use wit_parser::Type as Wit;
        Type::simple(match ty {
            Wit::Bool => Kind::Bool,
            Wit::U8 => Kind::U8,
            Wit::U16 => Kind::U16,
            Wit::U32 => Kind::U32,
            Wit::U64 => Kind::U64,
            Wit::S8 => Kind::S8,
            Wit::S16 => Kind::S16,
            Wit::S32 => Kind::S32,
            Wit::S64 => Kind::S64,
            Wit::F32 => Kind::F32,
            Wit::F64 => Kind::F64,
            Wit::Char => Kind::Char,
            Wit::String => Kind::String,
            Wit::ErrorContext => Kind::Unsupported("error-context"),
            Wit::Id(id) => return self.defined(*id),
        })
    }

    fn optional(&self, ty: &Option<wit_parser::Type>) -> Type {
        ty.as_ref().map_or_else(|| Type::simple(Kind::Unit), |ty| self.ty(ty))
    }

    fn defined(&self, id: TypeId) -> Type {
        let definition = &self.resolve.types[id];
        match &definition.kind {
            TypeDefKind::Type(ty) => self.ty(ty),
            TypeDefKind::List(item) => Type::of(Kind::List, vec![self.ty(item)]),
            TypeDefKind::Map(key, value) => Type::of(Kind::Map, vec![self.ty(key), self.ty(value)]),
            TypeDefKind::Tuple(tuple) => Type::of(Kind::Tuple, tuple.types.iter().map(|ty| self.ty(ty)).collect()),
            TypeDefKind::Record(record) => {
                Type::named(Kind::Record, record.fields.iter().map(|it| (&*it.name, self.ty(&it.ty))).collect())
            }
            TypeDefKind::Flags(flags) => {
                Type::named(Kind::Flags, flags.flags.iter().map(|it| (&*it.name, Type::simple(Kind::Bool))).collect())
            }
            TypeDefKind::Variant(variant) => {
                Type::named(Kind::Variant, variant.cases.iter().map(|it| (&*it.name, self.optional(&it.ty))).collect())
            }
            TypeDefKind::Enum(cases) => {
                Type::named(Kind::Enum, cases.cases.iter().map(|it| (&*it.name, Type::simple(Kind::Unit))).collect())
            }
            TypeDefKind::Option(some) => Type::of(Kind::Option, vec![Type::simple(Kind::Unit), self.ty(some)]),
            TypeDefKind::Result(it) => Type::of(Kind::Result, vec![self.optional(&it.ok), self.optional(&it.err)]),
            TypeDefKind::Handle(Handle::Own(resource)) => Type::of(Kind::Own, vec![self.defined(*resource)]),
            TypeDefKind::Handle(Handle::Borrow(resource)) => Type::of(Kind::Borrow, vec![self.defined(*resource)]),
            TypeDefKind::Resource => {
                let name = definition.name.as_deref().unwrap_or_default();
                let owner = match definition.owner {
                    TypeOwner::Interface(owner) => self.resolve.id_of(owner),
                    _ => None,
                };
                let mut owners = self.all.iter().filter(|it| owner.as_ref().is_some_and(|owner| it.serves(owner)));
                Type::resource(name, owners.find_map(|it| it.resource_type(name)))
            }
            TypeDefKind::Stream(item) => Type::of(Kind::Stream, vec![self.optional(item)]),
            other => Type::simple(Kind::Unsupported(other.as_str())),
        }
    }
}
