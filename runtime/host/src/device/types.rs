//! One description for the types of Rust functions, of WIT files and of programs' imports, so that they can be compared.

use std::any::{self, Any, TypeId};
use std::fmt;

/// A WIT type, or the type of a function.
#[derive(Clone)]
pub struct Type {
    pub(crate) kind: Kind,
    /// Its fields, cases or parameters. Their names are empty where WIT has none.
    pub(crate) parts: Vec<(String, Type)>,
    pub(crate) codec: Option<StreamCodec>,
}

/// The `Codec` of `link/streams.rs` for a stream's items. Only the codecs of streams in use end up in a binary.
#[derive(Clone, Copy)]
pub struct StreamCodec(pub(crate) &'static (dyn Any + Send + Sync));

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// No result, or no payload.
    Unit,
    Bool,
    U8,
    U16,
    U32,
    U64,
    S8,
    S16,
    S32,
    S64,
    F32,
    F64,
    Char,
    String,
    List,
    Map,
    Tuple,
    Record,
    /// Its parts are `Bool`s.
    Flags,
    Variant,
    /// Its parts are `Unit`s.
    Enum,
    /// Its parts are `Unit` and the payload.
    Option,
    Result,
    /// Its part is a `Resource`.
    Own,
    Borrow,
    /// The Rust type, if an interface has one for it. The name of its one part is for messages only.
    Resource(Option<TypeId>),
    Stream,
    /// Its last part is the result.
    Function,
    /// A type that no Rust type stands for.
    Unsupported(&'static str),
}

impl Type {
    pub fn named(kind: Kind, parts: Vec<(&str, Type)>) -> Self {
        Self { kind, parts: parts.into_iter().map(|(name, ty)| (name.to_owned(), ty)).collect(), codec: None }
    }

    pub(crate) fn of(kind: Kind, parts: Vec<Type>) -> Self {
        Self::named(kind, parts.into_iter().map(|ty| ("", ty)).collect())
    }

    pub(crate) fn simple(kind: Kind) -> Self {
        Self::named(kind, Vec::new())
    }

    pub(crate) fn resource(name: &str, id: Option<TypeId>) -> Self {
        Self::named(Kind::Resource(id), vec![(name, Self::simple(Kind::Unit))])
    }

    pub(crate) fn resource_of<T: 'static>() -> Self {
        Self::resource(any::type_name::<T>(), Some(TypeId::of::<T>()))
    }

    pub(crate) fn part(&self, index: usize) -> &Type {
        &self.parts[index].1
    }

    /// Returns the types of a function's parameters.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = &Type> {
        self.parts[..self.parts.len() - 1].iter().map(|(_, ty)| ty)
    }

    /// Returns the type of a function's result.
    pub(crate) fn result(&self) -> &Type {
        self.part(self.parts.len() - 1)
    }

    /// Whether this Rust type can stand for a type of a WIT file or an import.
    pub(crate) fn implements(&self, declared: &Type) -> bool {
        let kind = match declared.kind {
            Kind::Resource(_) => return self.kind == declared.kind,
            Kind::Flags => Kind::Record,
            Kind::Enum => Kind::Variant,
            kind => kind,
        };
        let mut pairs = self.parts.iter().zip(&declared.parts);
        self.kind == kind
            && self.parts.len() == declared.parts.len()
            && pairs.all(|(own, other)| letters(&own.0).eq(letters(&other.0)) && own.1.implements(&other.1))
    }

    /// Copies the codecs of streams from the Rust type that [`implements`](Self::implements) this one.
    pub(crate) fn adopt_codecs(&mut self, rust: &Type) {
        self.codec = rust.codec;
        self.parts.iter_mut().zip(&rust.parts).for_each(|((_, own), (_, rust))| own.adopt_codecs(rust));
    }

    /// Returns the name of a resource in it that is not declared.
    pub(crate) fn undeclared_resource(&self, is_declared: &dyn Fn(TypeId) -> bool) -> Option<&str> {
        match self.kind {
            Kind::Resource(id) => (!id.is_some_and(is_declared)).then(|| self.parts[0].0.as_str()),
            _ => self.parts.iter().find_map(|(_, part)| part.undeclared_resource(is_declared)),
        }
    }
}

/// Reduces a name to what `NoAck`, `no_ack` and `no-ack` have in common.
fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.trim_start_matches("r#").bytes().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase())
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = &self.parts[..];
        let (open, parts, close) = match self.kind {
            Kind::Unit => ("_", all, ""),
            Kind::Bool => ("bool", all, ""),
            Kind::U8 => ("u8", all, ""),
            Kind::U16 => ("u16", all, ""),
            Kind::U32 => ("u32", all, ""),
            Kind::U64 => ("u64", all, ""),
            Kind::S8 => ("s8", all, ""),
            Kind::S16 => ("s16", all, ""),
            Kind::S32 => ("s32", all, ""),
            Kind::S64 => ("s64", all, ""),
            Kind::F32 => ("f32", all, ""),
            Kind::F64 => ("f64", all, ""),
            Kind::Char => ("char", all, ""),
            Kind::String => ("string", all, ""),
            Kind::List => ("list<", all, ">"),
            Kind::Map => ("map<", all, ">"),
            Kind::Tuple => ("tuple<", all, ">"),
            Kind::Record => ("record { ", all, " }"),
            Kind::Flags => ("flags { ", all, " }"),
            Kind::Variant => ("variant { ", all, " }"),
            Kind::Enum => ("enum { ", all, " }"),
            Kind::Option => ("option<", &all[1..], ">"),
            Kind::Result => ("result<", all, ">"),
            Kind::Own => ("own<", all, ">"),
            Kind::Borrow => ("borrow<", all, ">"),
            Kind::Resource(_) => ("", all, ""),
            Kind::Stream => ("stream<", all, ">"),
            Kind::Function => ("func(", &all[..all.len() - 1], ")"),
            Kind::Unsupported(name) => (name, all, " (not supported)"),
        };
        f.write_str(open)?;
        for (index, (name, ty)) in parts.iter().enumerate() {
            f.write_str(if index == 0 { "" } else { ", " })?;
            match self.kind {
                _ if name.is_empty() => ty.fmt(f),
                Kind::Record => write!(f, "{name}: {ty}"),
                Kind::Variant if ty.kind != Kind::Unit => write!(f, "{name}({ty})"),
                _ => f.write_str(name),
            }?;
        }
        f.write_str(close)?;
        if self.kind == Kind::Function && self.result().kind != Kind::Unit {
            write!(f, " -> {}", self.result())?;
        }
        Ok(())
    }
}
