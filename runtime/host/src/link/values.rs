//! Translates Wasmtime's types and values to those of an embedder's interfaces.

use wasmtime::component::types::{self, ComponentFunc};
use wasmtime::component::{ResourceType, Val};
use wasmtime::{AsContextMut, Result, StoreContextMut, bail};

use super::interfaces::call_of;
use super::streams::Codec;
use crate::device::data::{Data, Object};
use crate::device::types::{Kind, Type};
use crate::guest::Guest;

type Store<'a> = StoreContextMut<'a, Guest>;

/// The resources that a component's imports have introduced so far.
#[derive(Default)]
pub(super) struct Resources(Vec<(ResourceType, Type)>);

impl Resources {
    pub(super) fn contains(&self, resource: &ResourceType) -> bool {
        self.0.iter().any(|(known, _)| known == resource)
    }

    pub(super) fn add(&mut self, resource: ResourceType, ty: Type) {
        self.0.push((resource, ty));
    }

    pub(super) fn function(&self, function: &ComponentFunc) -> Type {
        let parameters = function.params().map(|(_, ty)| self.ty(ty));
        Type::of(Kind::Function, parameters.chain([self.optional(function.results().next())]).collect())
    }

    fn optional(&self, ty: Option<types::Type>) -> Type {
        ty.map_or_else(|| Type::simple(Kind::Unit), |ty| self.ty(ty))
    }

    fn handle(&self, kind: Kind, resource: ResourceType) -> Type {
        let known = self.0.iter().find(|(known, _)| *known == resource);
        Type::of(kind, vec![known.map_or_else(|| Type::resource("resource", None), |(_, ty)| ty.clone())])
    }

    fn ty(&self, ty: types::Type) -> Type {
        use types::Type as Import;
        match ty {
            Import::Bool => Type::simple(Kind::Bool),
            Import::U8 => Type::simple(Kind::U8),
            Import::U16 => Type::simple(Kind::U16),
            Import::U32 => Type::simple(Kind::U32),
            Import::U64 => Type::simple(Kind::U64),
            Import::S8 => Type::simple(Kind::S8),
            Import::S16 => Type::simple(Kind::S16),
            Import::S32 => Type::simple(Kind::S32),
            Import::S64 => Type::simple(Kind::S64),
            Import::Float32 => Type::simple(Kind::F32),
            Import::Float64 => Type::simple(Kind::F64),
            Import::Char => Type::simple(Kind::Char),
            Import::String => Type::simple(Kind::String),
            Import::List(list) => Type::of(Kind::List, vec![self.ty(list.ty())]),
            Import::Map(map) => Type::of(Kind::Map, vec![self.ty(map.key()), self.ty(map.value())]),
            Import::Tuple(tuple) => Type::of(Kind::Tuple, tuple.types().map(|ty| self.ty(ty)).collect()),
            Import::Record(it) => Type::named(Kind::Record, it.fields().map(|it| (it.name, self.ty(it.ty))).collect()),
            Import::Flags(it) => {
                Type::named(Kind::Flags, it.names().map(|it| (it, Type::simple(Kind::Bool))).collect())
            }
            Import::Variant(variant) => {
                Type::named(Kind::Variant, variant.cases().map(|it| (it.name, self.optional(it.ty))).collect())
            }
            Import::Enum(it) => Type::named(Kind::Enum, it.names().map(|it| (it, Type::simple(Kind::Unit))).collect()),
            Import::Option(option) => Type::of(Kind::Option, vec![Type::simple(Kind::Unit), self.ty(option.ty())]),
            Import::Result(it) => Type::of(Kind::Result, vec![self.optional(it.ok()), self.optional(it.err())]),
            Import::Own(resource) => self.handle(Kind::Own, resource),
            Import::Borrow(resource) => self.handle(Kind::Borrow, resource),
            Import::Stream(stream) => Type::of(Kind::Stream, vec![self.optional(stream.ty())]),
            Import::Future(_) => Type::simple(Kind::Unsupported("future")),
            Import::ErrorContext => Type::simple(Kind::Unsupported("error-context")),
            Import::FixedLengthList(_) => Type::simple(Kind::Unsupported("fixed-length list")),
        }
    }
}

/// Converts a guest's value of the type `ty`.
pub(super) fn lift(store: &mut Store<'_>, value: &Val, ty: &Type) -> Result<Data> {
    let position = |case: &str| ty.parts.iter().position(|(name, _)| name == case).unwrap_or_default();
    Ok(match value {
        Val::Bool(value) => Data::Bool(*value),
        Val::U8(value) => Data::Unsigned((*value).into()),
        Val::U16(value) => Data::Unsigned((*value).into()),
        Val::U32(value) => Data::Unsigned((*value).into()),
        Val::U64(value) => Data::Unsigned(*value),
        Val::S8(value) => Data::Signed((*value).into()),
        Val::S16(value) => Data::Signed((*value).into()),
        Val::S32(value) => Data::Signed((*value).into()),
        Val::S64(value) => Data::Signed(*value),
        Val::Float32(value) => Data::Float((*value).into()),
        Val::Float64(value) => Data::Float(*value),
        Val::Char(value) => Data::Char(*value),
        Val::String(value) => Data::Text(value.clone()),
        Val::List(items) if ty.part(0).kind == Kind::U8 => Data::Bytes(
            items.iter().filter_map(|item| if let Val::U8(byte) = item { Some(*byte) } else { None }).collect(),
        ),
        Val::List(items) | Val::Tuple(items) => lift_parts(store, &mut items.iter(), ty)?,
        Val::Record(fields) => lift_parts(store, &mut fields.iter().map(|(_, value)| value), ty)?,
        Val::Map(pairs) => {
            let pairs = pairs.iter().map(|(key, value)| lift_parts(store, &mut [key, value].into_iter(), ty));
            Data::Parts(pairs.collect::<Result<_>>()?)
        }
        Val::Flags(set) => Data::Parts(ty.parts.iter().map(|(name, _)| Data::Bool(set.contains(name))).collect()),
        Val::Variant(case, payload) => lift_case(store, position(case), payload, ty)?,
        Val::Enum(case) => Data::case(position(case), Data::Unit),
        Val::Option(payload) => lift_case(store, payload.is_some().into(), payload, ty)?,
        Val::Result(Ok(payload)) => lift_case(store, 0, payload, ty)?,
        Val::Result(Err(payload)) => lift_case(store, 1, payload, ty)?,
        Val::Resource(handle) => {
            let handle = handle.try_into_resource::<Object>(store.as_context_mut())?;
            let table = &mut store.data_mut().table;
            Data::Resource(Box::new(match handle.owned() {
                true => table.delete(handle)?,
                false => Object::new(table.get_mut(&handle)?.get_mut().clone()),
            }))
        }
        Val::Stream(stream) => (Codec::of(ty)?.lift)(store.as_context_mut(), stream.clone())?,
        _ => bail!("an interface of the node cannot take `{ty}`"),
    })
}

/// Converts values whose types are the parts of `ty`. A list's one part repeats.
fn lift_parts(store: &mut Store<'_>, values: &mut dyn Iterator<Item = &Val>, ty: &Type) -> Result<Data> {
    let parts = values.zip(ty.parts.iter().cycle()).map(|(value, (_, ty))| lift(store, value, ty));
    parts.collect::<Result<_>>().map(Data::Parts)
}

fn lift_case(store: &mut Store<'_>, index: usize, payload: &Option<Box<Val>>, ty: &Type) -> Result<Data> {
    let payload = payload.as_ref().map(|value| lift(store, value, ty.part(index))).transpose()?;
    Ok(Data::case(index, payload.unwrap_or(Data::Unit)))
}

/// Converts a value of the type `ty` for a guest.
pub(super) fn lower(store: &mut Store<'_>, data: Data, ty: &Type) -> Result<Val> {
    let names = ty.parts.iter().map(|(name, _)| name.clone());
    Ok(match (ty.kind, data) {
        (_, Data::Bool(value)) => Val::Bool(value),
        (Kind::U8, Data::Unsigned(value)) => Val::U8(value as u8),
        (Kind::U16, Data::Unsigned(value)) => Val::U16(value as u16),
        (Kind::U32, Data::Unsigned(value)) => Val::U32(value as u32),
        (_, Data::Unsigned(value)) => Val::U64(value),
        (Kind::S8, Data::Signed(value)) => Val::S8(value as i8),
        (Kind::S16, Data::Signed(value)) => Val::S16(value as i16),
        (Kind::S32, Data::Signed(value)) => Val::S32(value as i32),
        (_, Data::Signed(value)) => Val::S64(value),
        (Kind::F32, Data::Float(value)) => Val::Float32(value as f32),
        (_, Data::Float(value)) => Val::Float64(value),
        (_, Data::Char(value)) => Val::Char(value),
        (_, Data::Text(value)) => Val::String(value),
        (_, Data::Bytes(bytes)) => Val::List(bytes.into_iter().map(Val::U8).collect()),
        (Kind::List, Data::Parts(parts)) => Val::List(lower_parts(store, parts, ty)?),
        (Kind::Tuple, Data::Parts(parts)) => Val::Tuple(lower_parts(store, parts, ty)?),
        (Kind::Record, Data::Parts(parts)) => Val::Record(names.zip(lower_parts(store, parts, ty)?).collect()),
        (Kind::Flags, Data::Parts(parts)) => Val::Flags(
            names.zip(parts).filter(|(_, it)| matches!(it, Data::Bool(true))).map(|(name, _)| name).collect(),
        ),
        (Kind::Map, Data::Parts(pairs)) => {
            let alternating = pairs.into_iter().filter_map(Data::into_parts).flatten().collect();
            let mut values = lower_parts(store, alternating, ty)?.into_iter();
            Val::Map(std::iter::from_fn(|| values.next().zip(values.next())).collect())
        }
        (kind, Data::Case(index, payload)) => {
            let (name, part) = &ty.parts[index];
            let payload = (part.kind != Kind::Unit).then(|| lower(store, *payload, part).map(Box::new)).transpose()?;
            match kind {
                Kind::Enum => Val::Enum(name.clone()),
                Kind::Option => Val::Option(payload),
                Kind::Result => Val::Result(if index == 0 { Ok(payload) } else { Err(payload) }),
                _ => Val::Variant(name.clone(), payload),
            }
        }
        (_, Data::Resource(mut object)) => {
            call_of(store.data())?.container().track(&mut object);
            let handle = store.data_mut().table.push(*object)?;
            Val::Resource(handle.try_into_resource_any(store.as_context_mut())?)
        }
        (_, Data::Stream(stream)) => Val::Stream((Codec::of(ty)?.lower)(store.as_context_mut(), stream)?),
        _ => bail!("an interface of the node cannot return `{ty}`"),
    })
}

fn lower_parts(store: &mut Store<'_>, parts: Vec<Data>, ty: &Type) -> Result<Vec<Val>> {
    parts.into_iter().zip(ty.parts.iter().cycle()).map(|(data, (_, ty))| lower(store, data, ty)).collect()
}
