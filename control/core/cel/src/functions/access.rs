//! Indexing and field selection on lists, maps and optionals.

use super::Row;
use crate::value::{Key, Value};
use crate::{Error, failed, no_overload};
use std::rc::Rc;

pub(super) const ROWS: &[Row] = &[
    (
        "_[_]",
        &[
            "list(A), int -> A",
            "map(A, B), A -> B",
            "optional_type(list(V)), int -> optional_type(V)",
            "optional_type(map(K, V)), K -> optional_type(V)",
        ],
        |args, _| match &args[0] {
            Value::Optional(_) => optional(&args[0], |of| item(of, &args[1])),
            of => item(of, &args[1])?.ok_or_else(|| missing(of, &args[1])),
        },
    ),
    (
        "_[?_]",
        &[
            "list(V), int -> optional_type(V)",
            "optional_type(list(V)), int -> optional_type(V)",
            "map(K, V), K -> optional_type(V)",
            "optional_type(map(K, V)), K -> optional_type(V)",
        ],
        |args, _| optional(&args[0], |of| item(of, &args[1])),
    ),
    ("@in", &["A, list(A) -> bool", "A, map(A, B) -> bool"], |args, budget| match &args[1] {
        Value::List(list) => Ok(Value::Bool(list.contains(&args[0], budget)?)),
        Value::Map(map) => {
            let Some(key) = Key::of(&args[0]) else { return Ok(Value::Bool(false)) };
            Ok(Value::Bool(map.get(&key)?.is_some()))
        }
        _ => Err(no_overload()),
    }),
    (
        "size",
        &[
            "bytes -> int",
            ".bytes -> int",
            "list(A) -> int",
            ".list(A) -> int",
            "map(A, B) -> int",
            ".map(A, B) -> int",
            "string -> int",
            ".string -> int",
        ],
        |args, _| match &args[0] {
            value @ (Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_)) => {
                Ok(Value::Int(value.size().unwrap_or(0) as i64))
            }
            _ => Err(no_overload()),
        },
    ),
    ("optional.none", &["-> optional_type(V)"], |_, _| Ok(Value::Optional(None))),
    ("optional.of", &["V -> optional_type(V)"], |args, _| Ok(Value::some(args[0].clone()))),
    ("optional.ofNonZeroValue", &["V -> optional_type(V)"], |args, _| {
        Ok(if args[0].is_zero() { Value::Optional(None) } else { Value::some(args[0].clone()) })
    }),
    ("optional.unwrap", &["list(optional_type(V)) -> list(V)"], |args, _| unwrap(&args[0])),
    ("unwrapOpt", &[".list(optional_type(V)) -> list(V)"], |args, _| unwrap(&args[0])),
    ("value", &[".optional_type(V) -> V"], |args, _| match &args[0] {
        Value::Optional(Some(value)) => Ok((**value).clone()),
        Value::Optional(None) => Err(failed("optional.none() dereference")),
        _ => Err(no_overload()),
    }),
    ("hasValue", &[".optional_type(V) -> bool"], |args, _| match &args[0] {
        Value::Optional(value) => Ok(Value::Bool(value.is_some())),
        _ => Err(no_overload()),
    }),
    // The evaluator looks at the other one only if it is needed.
    ("or", &[".optional_type(V), optional_type(V) -> optional_type(V)"], |_, _| Err(no_overload())),
    ("orValue", &[".optional_type(V), V -> V"], |_, _| Err(no_overload())),
];

fn unwrap<'a>(list: &Value<'a>) -> Result<Value<'a>, Error> {
    let Value::List(list) = list else { return Err(no_overload()) };
    let mut found = Vec::new();
    for item in list.items() {
        match item? {
            Value::Optional(None) => {}
            Value::Optional(Some(value)) => found.push((*value).clone()),
            _ => return Err(no_overload()),
        }
    }
    Ok(Value::list(found))
}

/// What is found in a value, or in the one that an optional holds.
fn optional<'a>(
    of: &Value<'a>,
    find: impl Fn(&Value<'a>) -> Result<Option<Value<'a>>, Error>,
) -> Result<Value<'a>, Error> {
    let inner = match of {
        Value::Optional(None) => return Ok(Value::Optional(None)),
        Value::Optional(Some(inner)) => inner,
        other => other,
    };
    Ok(Value::Optional(find(inner)?.map(Rc::new)))
}

/// The entry of a list or a map, if it is there.
pub(crate) fn item<'a>(of: &Value<'a>, index: &Value<'a>) -> Result<Option<Value<'a>>, Error> {
    match of {
        Value::List(list) => {
            let Some(Key::Int(at)) = Key::of(index).map(|key| match key {
                Key::Uint(at) => Key::Int(i64::try_from(at).unwrap_or(-1)),
                key => key,
            }) else {
                return Err(failed(format!("unsupported index type '{}' in list", index.ty().name())));
            };
            usize::try_from(at).ok().filter(|at| *at < list.len()).map(|at| list.get(at)).transpose()
        }
        Value::Map(map) => match Key::of(index) {
            Some(key) => map.get(&key),
            None => Ok(None),
        },
        Value::Object(built) => {
            Ok(built.fields.iter().find(|(name, _)| Some(*name) == index.as_str()).map(|(_, value)| value.clone()))
        }
        _ => Ok(None),
    }
}

fn missing(of: &Value<'_>, index: &Value<'_>) -> Error {
    match of {
        Value::List(_) => failed(format!("index out of bounds: {index}")),
        _ => failed(format!("no such key: {index}")),
    }
}

/// The field of an object or map, if it is there.
pub(crate) fn field<'a>(of: &Value<'a>, name: &'a str) -> Result<Option<Value<'a>>, Error> {
    match of {
        Value::Map(map) => map.field(name),
        Value::Object(_) => item(of, &Value::text(name)),
        _ => Ok(None),
    }
}
