//! Operators and conversions.

use super::Row;
use crate::budget::Budget;
use crate::types::Type;
use crate::value::{Moment, Value, compare, equal, format_duration, go_double};
use crate::{Error, failed, no_overload};
use dhow_types::duration_ns;
use std::cmp::Ordering;
use std::rc::Rc;

/// What can be put in an order.
const ORDERED: &[&str] = &[
    "bool, bool -> bool",
    "int, int -> bool",
    "int, double -> bool",
    "int, uint -> bool",
    "uint, uint -> bool",
    "uint, double -> bool",
    "uint, int -> bool",
    "double, double -> bool",
    "double, int -> bool",
    "double, uint -> bool",
    "string, string -> bool",
    "bytes, bytes -> bool",
    "timestamp, timestamp -> bool",
    "duration, duration -> bool",
];

const NUMBERS: &[&str] = &["double, double -> double", "int, int -> int", "uint, uint -> uint"];

pub(super) const ROWS: &[Row] = &[
    // The evaluator chooses one of the two.
    ("_?_:_", &["bool, A, A -> A"], |_, _| Err(no_overload())),
    ("!_", &["bool -> bool"], |args, _| match args {
        [Value::Bool(truth)] => Ok(Value::Bool(!*truth)),
        _ => Err(no_overload()),
    }),
    ("@not_strictly_false", &["bool -> bool"], |args, _| Ok(Value::Bool(!matches!(args, [Value::Bool(false)])))),
    ("-_", &["int -> int", "double -> double", "duration -> duration"], |args, _| match args {
        [Value::Int(int)] => int.checked_neg().map(Value::Int).ok_or_else(overflow),
        [Value::Double(double)] => Ok(Value::Double(-*double)),
        [Value::Duration(nanos)] => nanos.checked_neg().map(Value::Duration).ok_or_else(overflow),
        _ => Err(no_overload()),
    }),
    ("_==_", &["A, A -> bool"], |args, budget| Ok(Value::Bool(equal(&args[0], &args[1], budget)?))),
    ("_!=_", &["A, A -> bool"], |args, budget| Ok(Value::Bool(!equal(&args[0], &args[1], budget)?))),
    ("_<_", ORDERED, |args, _| Ok(Value::Bool(compare(&args[0], &args[1])? == Ordering::Less))),
    ("_<=_", ORDERED, |args, _| Ok(Value::Bool(compare(&args[0], &args[1])? != Ordering::Greater))),
    ("_>_", ORDERED, |args, _| Ok(Value::Bool(compare(&args[0], &args[1])? == Ordering::Greater))),
    ("_>=_", ORDERED, |args, _| Ok(Value::Bool(compare(&args[0], &args[1])? != Ordering::Less))),
    (
        "_+_",
        &[
            "bytes, bytes -> bytes",
            "double, double -> double",
            "duration, duration -> duration",
            "duration, timestamp -> timestamp",
            "timestamp, duration -> timestamp",
            "int, int -> int",
            "list(A), list(A) -> list(A)",
            "string, string -> string",
            "uint, uint -> uint",
        ],
        add,
    ),
    (
        "_-_",
        &[
            "double, double -> double",
            "duration, duration -> duration",
            "int, int -> int",
            "timestamp, duration -> timestamp",
            "timestamp, timestamp -> duration",
            "uint, uint -> uint",
        ],
        |args, _| match args {
            [Value::Int(left), Value::Int(right)] => left.checked_sub(*right).map(Value::Int).ok_or_else(overflow),
            [Value::Uint(left), Value::Uint(right)] => left.checked_sub(*right).map(Value::Uint).ok_or_else(unsigned),
            [Value::Double(left), Value::Double(right)] => Ok(Value::Double(*left - *right)),
            [Value::Duration(left), Value::Duration(right)] => {
                left.checked_sub(*right).map(Value::Duration).ok_or_else(overflow)
            }
            [Value::Timestamp(left), Value::Duration(right)] => {
                Ok(Value::Timestamp(left.plus(right.checked_neg().ok_or_else(overflow)?)?))
            }
            [Value::Timestamp(left), Value::Timestamp(right)] => Ok(Value::Duration(left.since(*right)?)),
            _ => Err(no_overload()),
        },
    ),
    ("_*_", NUMBERS, |args, _| match args {
        [Value::Int(left), Value::Int(right)] => left.checked_mul(*right).map(Value::Int).ok_or_else(overflow),
        [Value::Uint(left), Value::Uint(right)] => left.checked_mul(*right).map(Value::Uint).ok_or_else(unsigned),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(*left * *right)),
        _ => Err(no_overload()),
    }),
    ("_/_", NUMBERS, |args, _| match args {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => Err(failed("division by zero")),
        [Value::Int(left), Value::Int(right)] => left.checked_div(*right).map(Value::Int).ok_or_else(overflow),
        [Value::Uint(left), Value::Uint(right)] => Ok(Value::Uint(*left / *right)),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(*left / *right)),
        _ => Err(no_overload()),
    }),
    ("_%_", &["int, int -> int", "uint, uint -> uint"], |args, _| match args {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => Err(failed("modulus by zero")),
        [Value::Int(left), Value::Int(right)] => left.checked_rem(*right).map(Value::Int).ok_or_else(overflow),
        [Value::Uint(left), Value::Uint(right)] => Ok(Value::Uint(*left % *right)),
        _ => Err(no_overload()),
    }),
    ("type", &["A -> type(A)"], |args, _| Ok(Value::Type(Rc::new(args[0].ty())))),
    ("dyn", &["A -> dyn"], |args, _| Ok(args[0].clone())),
    ("bool", &["bool -> bool", "string -> bool"], |args, _| match args {
        [value @ Value::Bool(_)] => Ok(value.clone()),
        [Value::String(text)] => match &**text {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(Value::Bool(true)),
            "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(Value::Bool(false)),
            _ => Err(no_conversion(&args[0], &Type::Bool)),
        },
        _ => Err(no_overload()),
    }),
    ("bytes", &["bytes -> bytes", "string -> bytes"], |args, budget| match args {
        [value @ Value::Bytes(_)] => Ok(value.clone()),
        [Value::String(text)] => {
            budget.text(text.len())?;
            Ok(Value::Bytes(text.as_bytes().into()))
        }
        _ => Err(no_overload()),
    }),
    ("double", &["double -> double", "int -> double", "string -> double", "uint -> double"], |args, _| match args {
        [value @ Value::Double(_)] => Ok(value.clone()),
        [Value::Int(int)] => Ok(Value::Double(*int as f64)),
        [Value::Uint(uint)] => Ok(Value::Double(*uint as f64)),
        [Value::String(text)] => text.parse().map(Value::Double).map_err(|_| no_conversion(&args[0], &Type::Double)),
        _ => Err(no_overload()),
    }),
    (
        "int",
        &["int -> int", "double -> int", "duration -> int", "string -> int", "timestamp -> int", "uint -> int"],
        |args, _| match args {
            [value @ Value::Int(_)] => Ok(value.clone()),
            [Value::Uint(uint)] => i64::try_from(*uint).map(Value::Int).map_err(|_| overflow()),
            [Value::Double(double)] if *double > i64::MIN as f64 && *double < i64::MAX as f64 => {
                Ok(Value::Int(*double as i64))
            }
            [Value::Double(_)] => Err(overflow()),
            [Value::Duration(nanos)] => Ok(Value::Int(*nanos)),
            [Value::Timestamp(moment)] => Ok(Value::Int(moment.at.as_second())),
            [Value::String(text)] => text.parse().map(Value::Int).map_err(|_| no_conversion(&args[0], &Type::Int)),
            _ => Err(no_overload()),
        },
    ),
    ("uint", &["uint -> uint", "double -> uint", "int -> uint", "string -> uint"], |args, _| match args {
        [value @ Value::Uint(_)] => Ok(value.clone()),
        [Value::Int(int)] => u64::try_from(*int).map(Value::Uint).map_err(|_| unsigned()),
        [Value::Double(double)] if *double >= 0.0 && *double < u64::MAX as f64 => Ok(Value::Uint(*double as u64)),
        [Value::Double(_)] => Err(unsigned()),
        [Value::String(text)] => text.parse().map(Value::Uint).map_err(|_| no_conversion(&args[0], &Type::Uint)),
        _ => Err(no_overload()),
    }),
    (
        "string",
        &[
            "string -> string",
            "bool -> string",
            "bytes -> string",
            "double -> string",
            "duration -> string",
            "int -> string",
            "timestamp -> string",
            "uint -> string",
            "net.IP -> string",
            "net.CIDR -> string",
        ],
        |args, budget| to_text(&args[0], budget),
    ),
    ("duration", &["duration -> duration", "int -> duration", "string -> duration"], |args, _| match args {
        [value @ Value::Duration(_)] => Ok(value.clone()),
        [Value::String(text)] => match duration_ns(text) {
            Some(nanos) => Ok(Value::Duration(nanos)),
            None => Err(no_conversion(&args[0], &Type::Duration)),
        },
        [Value::Int(_)] => Err(no_conversion(&args[0], &Type::Duration)),
        _ => Err(no_overload()),
    }),
    ("timestamp", &["timestamp -> timestamp", "int -> timestamp", "string -> timestamp"], |args, _| match args {
        [value @ Value::Timestamp(_)] => Ok(value.clone()),
        [Value::Int(second)] => Ok(Value::Timestamp(Moment::from_second(*second)?)),
        // A date alone is no time.
        [Value::String(text)] => match Moment::parse(text).filter(|_| text.len() > 10) {
            Some(moment) => Ok(Value::Timestamp(moment)),
            None => Err(no_conversion(&args[0], &Type::Timestamp)),
        },
        _ => Err(no_overload()),
    }),
];

fn overflow() -> Error {
    failed("integer overflow")
}

fn unsigned() -> Error {
    failed("unsigned integer overflow")
}

fn no_conversion(value: &Value<'_>, ty: &Type) -> Error {
    failed(format!("type conversion error from '{}' to '{}'", value.ty().name(), ty.name()))
}

fn add<'a>(args: &mut [Value<'a>], budget: &mut Budget) -> Result<Value<'a>, Error> {
    match args {
        [Value::Int(left), Value::Int(right)] => left.checked_add(*right).map(Value::Int).ok_or_else(overflow),
        [Value::Uint(left), Value::Uint(right)] => left.checked_add(*right).map(Value::Uint).ok_or_else(unsigned),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(*left + *right)),
        [Value::String(left), Value::String(right)] => {
            budget.text(left.len() + right.len())?;
            Ok(Value::made([&**left, &**right].concat()))
        }
        [Value::Bytes(left), Value::Bytes(right)] => {
            budget.text(left.len() + right.len())?;
            Ok(Value::Bytes([&**left, &**right].concat().into()))
        }
        [Value::Duration(left), Value::Duration(right)] => {
            left.checked_add(*right).map(Value::Duration).ok_or_else(overflow)
        }
        [Value::Timestamp(moment), Value::Duration(nanos)] | [Value::Duration(nanos), Value::Timestamp(moment)] => {
            Ok(Value::Timestamp(moment.plus(*nanos)?))
        }
        [left @ Value::List(_), Value::List(right)] => match std::mem::replace(left, Value::Null) {
            Value::List(left) => Ok(Value::List(left.join(right, budget)?)),
            _ => Err(no_overload()),
        },
        _ => Err(no_overload()),
    }
}

/// What `string()` gives.
pub(super) fn to_text<'a>(value: &Value<'a>, budget: &mut Budget) -> Result<Value<'a>, Error> {
    Ok(match value {
        Value::String(_) => value.clone(),
        Value::Bool(truth) => Value::made(truth.to_string()),
        Value::Int(int) => Value::made(int.to_string()),
        Value::Uint(uint) => Value::made(uint.to_string()),
        Value::Double(double) => Value::made(go_double(*double)),
        Value::Duration(nanos) => Value::made(format_duration(*nanos)),
        Value::Timestamp(moment) => Value::made(moment.to_string()),
        Value::Type(ty) => Value::made(ty.name()),
        Value::Opaque(opaque) if opaque.has_text() => Value::made(opaque.to_string()),
        Value::Bytes(bytes) => {
            budget.text(bytes.len())?;
            match std::str::from_utf8(bytes) {
                Ok(text) => Value::made(text),
                Err(_) => return Err(failed("invalid UTF-8 in bytes, cannot convert to string")),
            }
        }
        _ => return Err(no_overload()),
    })
}
