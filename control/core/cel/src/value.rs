//! Runtime values. Values read from an object borrow from its tree.

mod compare;
mod convert;
mod list;
mod map;
mod moment;

use crate::functions::{Authorizer, Opaque};
use crate::schema::{Decl, Scalar, Shape};
use crate::types::Type;
use crate::{Error, failed};
use base64::prelude::{BASE64_STANDARD, Engine};
use dhow_api::Tree;
use dhow_types::duration_ns;
use std::fmt;
use std::ops::Deref;
use std::rc::Rc;

pub(crate) use compare::{compare, equal};
pub(crate) use convert::{format_duration, go_double};
pub(crate) use list::List;
pub(crate) use map::{Key, Map};
pub(crate) use moment::Moment;

/// A value.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// `null`
    Null,
    /// `true`, `false`
    Bool(bool),
    /// A whole number
    Int(i64),
    /// A whole number that has no sign
    Uint(u64),
    /// A floating-point number
    Double(f64),
    /// Text
    String(Text<'a>),
    /// Bytes
    Bytes(Rc<[u8]>),
    /// A moment
    Timestamp(Moment),
    /// A span of time in nanoseconds
    Duration(i64),
    /// A list
    List(List<'a>),
    /// A map or an object
    Map(Map<'a>),
    /// A value that may be absent
    Optional(Option<Rc<Value<'a>>>),
    /// A type
    Type(Rc<Type>),
    /// An object that the expression has built by its type's name
    Object(Rc<ObjectLiteral<'a>>),
    /// What only functions look into
    Opaque(Rc<Opaque<'a>>),
}

/// Text of an object or of the expression itself.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    /// Stands somewhere else.
    Borrowed(&'a str),
    /// Made by the expression.
    Made(Rc<str>),
}

/// `Object{spec: Object.spec{replicas: 3}}`
#[derive(Clone, Debug)]
pub struct ObjectLiteral<'a> {
    /// `Object.spec`
    pub(crate) name: &'a str,
    /// In the order of the expression.
    pub(crate) fields: Vec<(&'a str, Value<'a>)>,
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Text::Borrowed(text) => text,
            Text::Made(text) => text,
        }
    }
}

impl<'a> Value<'a> {
    /// Text that lives elsewhere.
    pub fn text(text: &'a str) -> Value<'a> {
        Value::String(Text::Borrowed(text))
    }

    /// Text that has been made.
    pub(crate) fn made(text: impl Into<Rc<str>>) -> Value<'a> {
        Value::String(Text::Made(text.into()))
    }

    pub(crate) fn list(items: Vec<Value<'a>>) -> Value<'a> {
        Value::List(List::Made(Rc::new(items), None))
    }

    pub(crate) fn some(value: Value<'a>) -> Value<'a> {
        Value::Optional(Some(Rc::new(value)))
    }

    pub(crate) fn opaque(opaque: Opaque<'a>) -> Value<'a> {
        Value::Opaque(Rc::new(opaque))
    }

    /// The value `authorizer`.
    pub fn authorizer(authorizer: &'a dyn Authorizer) -> Value<'a> {
        Value::opaque(Opaque::authorizer(authorizer))
    }

    /// A tree without a schema.
    pub fn of(tree: &'a Tree) -> Value<'a> {
        match tree {
            Tree::Null => Value::Null,
            Tree::Bool(truth) => Value::Bool(*truth),
            Tree::Number(number) => match number.as_i64() {
                Some(int) => Value::Int(int),
                None => Value::Double(number.as_f64().unwrap_or(f64::NAN)),
            },
            Tree::String(text) => Value::text(text),
            Tree::Array(items) => Value::List(List::Tree(items, None)),
            Tree::Object(map) => Value::Map(Map::Tree(map, None)),
        }
    }

    /// A tree as its schema says it is meant; an absent schema says nothing.
    pub(crate) fn typed(tree: &'a Tree, decl: Option<&'a Decl>) -> Result<Value<'a>, Error> {
        let Some(decl) = decl else { return Ok(Value::of(tree)) };
        let wrong = |expected: &str| Err(failed(format!("invalid data, expected {expected}, got {tree}")));
        match (&decl.shape, tree) {
            (_, Tree::Null) if decl.nullable => Ok(Value::Null),
            (_, Tree::Null) => Err(failed("invalid data, got null for schema with nullable=false")),
            (Shape::Scalar(Scalar::IntOrString), Tree::String(_) | Tree::Number(_)) => Ok(Value::of(tree)),
            (Shape::Scalar(Scalar::Double), Tree::Number(number)) => {
                Ok(Value::Double(number.as_f64().unwrap_or(f64::NAN)))
            }
            (Shape::Scalar(Scalar::Int), Tree::Number(number)) => match number.as_i64() {
                Some(int) => Ok(Value::Int(int)),
                None => wrong("int"),
            },
            (Shape::Scalar(Scalar::Bool), Tree::Bool(truth)) => Ok(Value::Bool(*truth)),
            (Shape::Scalar(scalar), Tree::String(text)) => match scalar {
                Scalar::String => Ok(Value::text(text)),
                Scalar::Bytes => match BASE64_STANDARD.decode(text) {
                    Ok(bytes) => Ok(Value::Bytes(bytes.into())),
                    Err(error) => Err(failed(format!("Invalid byte formatted string {text}: {error}"))),
                },
                Scalar::Duration => match duration_ns(text) {
                    Some(nanos) => Ok(Value::Duration(nanos)),
                    None => Err(failed(format!("Invalid duration {text}"))),
                },
                Scalar::Date | Scalar::DateTime => match Moment::parse(text) {
                    Some(moment) => Ok(Value::Timestamp(moment)),
                    None => Err(failed(format!("Invalid date-time formatted string {text}"))),
                },
                Scalar::IntOrString | Scalar::Int | Scalar::Double | Scalar::Bool => wrong(decl.ty.name()),
            },
            (Shape::List(list), Tree::Array(items)) => Ok(Value::List(List::Tree(items, Some(list)))),
            (Shape::Map(_) | Shape::Object(_), Tree::Object(map)) => Ok(Value::Map(Map::Tree(map, Some(decl)))),
            _ => wrong(decl.ty.name()),
        }
    }

    /// The type that `type()` gives.
    pub(crate) fn ty(&self) -> Type {
        match self {
            Value::Null => Type::Null,
            Value::Bool(_) => Type::Bool,
            Value::Int(_) => Type::Int,
            Value::Uint(_) => Type::Uint,
            Value::Double(_) => Type::Double,
            Value::String(_) => Type::String,
            Value::Bytes(_) => Type::Bytes,
            Value::Timestamp(_) => Type::Timestamp,
            Value::Duration(_) => Type::Duration,
            Value::List(_) => Type::list(Type::Dyn),
            Value::Map(_) => Type::map(Type::Dyn, Type::Dyn),
            Value::Optional(_) => Type::optional(Type::Dyn),
            Value::Type(_) => Type::Type(None),
            Value::Object(built) => crate::types::ObjectType::of(built.name, []),
            Value::Opaque(opaque) => Type::Opaque(opaque.type_name()),
        }
    }

    /// Whether it is what a field has that was never set.
    pub(crate) fn is_zero(&self) -> bool {
        match self {
            Value::Null | Value::Optional(None) => true,
            Value::Bool(truth) => !truth,
            Value::Int(int) => *int == 0,
            Value::Uint(uint) => *uint == 0,
            Value::Double(double) => *double == 0.0,
            Value::String(text) => text.is_empty(),
            Value::Bytes(bytes) => bytes.is_empty(),
            Value::Duration(nanos) => *nanos == 0,
            Value::List(list) => list.len() == 0,
            Value::Map(map) => map.len() == 0,
            Value::Object(built) => built.fields.is_empty(),
            _ => false,
        }
    }

    /// What `size()` gives, or nothing for what has no size.
    pub(crate) fn size(&self) -> Option<usize> {
        match self {
            Value::String(text) => Some(text.chars().count()),
            Value::Bytes(bytes) => Some(bytes.len()),
            Value::List(list) => Some(list.len()),
            Value::Map(map) => Some(map.len()),
            Value::Optional(Some(value)) => value.size(),
            Value::Opaque(opaque) => opaque.size(),
            _ => None,
        }
    }

    /// The truth that it is, if it is one.
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Value::Bool(truth) => Some(*truth),
            _ => None,
        }
    }

    /// The text that it is, if it is one.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Value::String(text) => Some(text),
            _ => None,
        }
    }
}

/// As messages show a value.
impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => f.write_str("null"),
            Value::Bool(truth) => write!(f, "{truth}"),
            Value::Int(int) => write!(f, "{int}"),
            Value::Uint(uint) => write!(f, "{uint}"),
            Value::Double(double) => f.write_str(&go_double(*double)),
            Value::String(text) => f.write_str(text),
            Value::Bytes(bytes) => f.write_str(&String::from_utf8_lossy(bytes)),
            Value::Timestamp(moment) => write!(f, "{moment}"),
            Value::Duration(nanos) => f.write_str(&format_duration(*nanos)),
            Value::List(list) => {
                f.write_str("[")?;
                for index in 0..list.len() {
                    let comma = if index > 0 { ", " } else { "" };
                    match list.get(index) {
                        Ok(item) => write!(f, "{comma}{item}")?,
                        Err(error) => write!(f, "{comma}{error}")?,
                    }
                }
                f.write_str("]")
            }
            Value::Map(map) => {
                f.write_str("{")?;
                for (index, key) in map.keys().into_iter().enumerate() {
                    let comma = if index > 0 { ", " } else { "" };
                    match map.get(&key) {
                        Ok(Some(value)) => write!(f, "{comma}{key}: {value}")?,
                        _ => write!(f, "{comma}{key}: ")?,
                    }
                }
                f.write_str("}")
            }
            Value::Optional(None) => f.write_str("optional.none()"),
            Value::Optional(Some(value)) => write!(f, "optional({value})"),
            Value::Type(ty) => f.write_str(ty.name()),
            Value::Object(built) => f.write_str(built.name),
            Value::Opaque(opaque) => write!(f, "{opaque}"),
        }
    }
}
