//! Equality and ordering of values.

use super::Value;
use crate::budget::Budget;
use crate::{Error, failed, no_overload};
use std::cmp::Ordering;

/// Whether two values say the same. Values of different kinds differ, but numbers of all kinds are compared as numbers.
pub(crate) fn equal<'a>(left: &Value<'a>, right: &Value<'a>, budget: &mut Budget) -> Result<bool, Error> {
    budget.work(1)?;
    Ok(match (left, right) {
        (Value::Null, Value::Null) => true,
        (Value::Bool(left), Value::Bool(right)) => left == right,
        (Value::String(left), Value::String(right)) => {
            budget.text(left.len().min(right.len()))?;
            **left == **right
        }
        (Value::Bytes(left), Value::Bytes(right)) => {
            budget.text(left.len().min(right.len()))?;
            left == right
        }
        (Value::Timestamp(left), Value::Timestamp(right)) => left.at == right.at,
        (Value::Duration(left), Value::Duration(right)) => left == right,
        (Value::List(left), Value::List(right)) => left.equal(right, budget)?,
        (Value::Map(left), Value::Map(right)) => left.equal(right, budget)?,
        (Value::Optional(left), Value::Optional(right)) => match (left, right) {
            (Some(left), Some(right)) => equal(left, right, budget)?,
            (left, right) => left.is_none() && right.is_none(),
        },
        (Value::Type(left), Value::Type(right)) => left.name() == right.name(),
        (Value::Object(left), Value::Object(right)) => {
            let mut same = left.name == right.name && left.fields.len() == right.fields.len();
            for (name, value) in &left.fields {
                let other = right.fields.iter().find(|(other, _)| other == name);
                same = same && other.is_some_and(|(_, other)| equal(value, other, budget).unwrap_or(false));
            }
            same
        }
        (Value::Opaque(left), Value::Opaque(right)) => left == right,
        _ => numbers(left, right) == Some(Ordering::Equal),
    })
}

/// The order of two values of one kind.
pub(crate) fn compare(left: &Value<'_>, right: &Value<'_>) -> Result<Ordering, Error> {
    match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => Ok(left.cmp(right)),
        (Value::String(left), Value::String(right)) => Ok((**left).cmp(right)),
        (Value::Bytes(left), Value::Bytes(right)) => Ok(left.cmp(right)),
        (Value::Timestamp(left), Value::Timestamp(right)) => Ok(left.at.cmp(&right.at)),
        (Value::Duration(left), Value::Duration(right)) => Ok(left.cmp(right)),
        (Value::Double(double), _) | (_, Value::Double(double)) if double.is_nan() => {
            Err(failed("NaN values cannot be ordered"))
        }
        _ => numbers(left, right).ok_or_else(no_overload),
    }
}

fn numbers(left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
    let whole = |value: &Value<'_>| match value {
        Value::Int(int) => Some(i128::from(*int)),
        Value::Uint(uint) => Some(i128::from(*uint)),
        _ => None,
    };
    match (left, right) {
        (Value::Double(left), Value::Double(right)) => left.partial_cmp(right),
        (Value::Double(left), _) => left.partial_cmp(&(whole(right)? as f64)),
        (_, Value::Double(right)) => (whole(left)? as f64).partial_cmp(right),
        _ => Some(whole(left)?.cmp(&whole(right)?)),
    }
}
