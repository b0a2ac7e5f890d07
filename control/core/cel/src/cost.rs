//! The runtime cost of calls, as Kubernetes counts it.

use crate::ast::{Call, Expr, Kind, Literal};
use crate::functions::Opaque;
use crate::types::Type;
use crate::value::Value;

/// A constant list costs nothing, any other so much.
pub(crate) const LIST: u64 = 10;
/// A map.
pub(crate) const MAP: u64 = 30;
/// An object.
pub(crate) const OBJECT: u64 = 40;
/// Going once through a text, for each character.
pub(crate) const PER_CHARACTER: f64 = 0.1;
/// A pattern, for each of its characters.
pub(crate) const PER_PATTERN: f64 = 0.25;
/// A question to the authorizer.
pub(crate) const CHECK: u64 = 350_000;

/// What a call costs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Cost {
    /// So much.
    Fixed(u64),
    /// This for each character or entry of what comes out, and so much beside it.
    OfResult(f64, u64),
}

impl Cost {
    pub(crate) fn of_result(factor: f64, beside: u64, result: &Value<'_>) -> u64 {
        scaled(size(result), factor).saturating_add(beside)
    }
}

fn size(value: &Value<'_>) -> u64 {
    value.size().unwrap_or(1) as u64
}

pub(crate) fn scaled(size: u64, factor: f64) -> u64 {
    // Beyond the largest number the conversion stays there.
    (size as f64 * factor).ceil() as u64
}

/// What going through a value costs, entry by entry.
fn traversal(value: &Value<'_>) -> u64 {
    match value {
        Value::String(text) => (text.len() as f64 * PER_CHARACTER) as u64,
        Value::Bytes(bytes) => (bytes.len() as f64 * PER_CHARACTER) as u64,
        Value::List(list) => list.items().map(|item| item.map_or(1, |item| traversal(&item))).sum(),
        Value::Map(map) => map.len() as u64,
        _ => 1,
    }
}

/// The cost of a call whose arguments are known; what it is called on is the first.
pub(crate) fn of(call: &Call, args: &[Value<'_>]) -> Cost {
    let arg = |index: usize| args.get(index).map_or(1, size);
    let text = |index: usize| scaled(arg(index), PER_CHARACTER);
    // Kubernetes knows the types of the arguments only if one signature alone fits.
    let types = || match (&call.resolved.function, &call.resolved.overloads[..]) {
        (Some(function), [only]) => &function.overloads[usize::from(*only)].args[..],
        _ => &[],
    };
    let is_text = || matches!(types(), [Type::String | Type::Bytes, ..]);
    let pattern = || scaled(arg(0).saturating_add(1), PER_CHARACTER).saturating_mul(scaled(arg(1), PER_PATTERN));
    Cost::Fixed(match call.function.as_str() {
        "check" => CHECK,
        "fieldSelector" | "labelSelector" => LIST + text(1) + scaled(scaled(arg(1), 0.5), (LIST + OBJECT) as f64),
        "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => args.first().map_or(1, traversal),
        "url"
        | "lowerAscii"
        | "upperAscii"
        | "substring"
        | "trim"
        | "jsonpatch.escapeKey"
        | "cidr"
        | "isIP"
        | "isCIDR"
        | "quantity"
        | "isQuantity"
        | "semver"
        | "isSemver"
        | "startsWith"
        | "endsWith"
        | "format"
        | "strings.quote" => text(0),
        "bytes" | "string" if is_text() => text(0),
        "ip" if call.target.is_none() => text(0),
        "replace" | "split" | "ip.isCanonical" => scaled(arg(0), 2.0 * PER_CHARACTER),
        "join" => return Cost::OfResult(2.0 * PER_CHARACTER, 0),
        "matches" | "find" | "findAll" => pattern(),
        "contains" => text(0).saturating_mul(text(1)),
        "containsIP" => scaled(2 * arg(0), PER_CHARACTER) + if is_given_as_text(args) { text(1) } else { 0 },
        "containsCIDR" => {
            scaled(2 * arg(0), PER_CHARACTER) + text(0) + 1 + if is_given_as_text(args) { text(1) } else { 0 }
        }
        "validate" => {
            let pattern = match args.first() {
                Some(Value::Opaque(opaque)) => match &**opaque {
                    Opaque::Format(format) => format.pattern_size,
                    _ => 1,
                },
                _ => 1,
            };
            scaled(arg(1).saturating_add(1), PER_CHARACTER).saturating_mul(scaled(pattern, PER_PATTERN))
        }
        "_==_" if matches!(args.first(), Some(Value::Opaque(_))) => 1,
        "_==_" | "_!=_" => scaled(arg(0).min(arg(1)), PER_CHARACTER),
        "_<_" | "_<=_" | "_>_" | "_>=_" if is_text() => scaled(arg(0).min(arg(1)), PER_CHARACTER),
        "_+_" if is_text() => scaled(arg(0).saturating_add(arg(1)), PER_CHARACTER),
        "@in" if call.args.get(1).is_some_and(is_constant) => 0,
        "@in" if matches!(types(), [_, Type::List(_)]) => arg(1),
        "slice" | "lists.range" | "reverse" => return Cost::OfResult(1.0, 1 + LIST),
        "flatten" => {
            let depth = match args.get(1) {
                Some(Value::Int(depth)) => (*depth).max(0) as u64,
                _ => 1,
            };
            arg(0).saturating_mul(depth) + 1 + LIST
        }
        "sort" | "@sortByAssociatedKeys" if types().is_empty() => 1,
        "distinct" | "sort" => to_itself(args.first()),
        "@sortByAssociatedKeys" => to_itself(args.get(1)),
        "sets.contains" | "sets.intersects" => arg(0).saturating_mul(arg(1)).saturating_add(1),
        "sets.equivalent" => arg(0).saturating_mul(arg(1)).saturating_mul(2).saturating_add(1),
        _ => 1,
    })
}

fn is_given_as_text(args: &[Value<'_>]) -> bool {
    matches!(args.get(1), Some(Value::String(_)))
}

/// Comparing each entry of a list to each other.
fn to_itself(value: Option<&Value<'_>>) -> u64 {
    let Some(Value::List(list)) = value else { return 1 };
    let size = list.len() as u64;
    let first = if size > 0 { list.get(0).ok() } else { None };
    let is_text = matches!(first, Some(Value::String(_) | Value::Bytes(_)));
    let factor = if is_text { 2.0 + PER_CHARACTER } else { 2.0 };
    (size.saturating_mul(size) as f64 * factor) as u64 + 1 + LIST
}

/// Whether an expression is a constant, or a list or map of them.
pub(crate) fn is_constant(expr: &Expr) -> bool {
    match &expr.kind {
        Kind::Literal(literal) => !matches!(literal, Literal::Type(_)),
        Kind::List(items) => items.iter().all(|item| !item.optional && is_constant(&item.value)),
        Kind::Map(entries) => entries
            .iter()
            .all(|entry| !entry.item.optional && is_constant(&entry.key) && is_constant(&entry.item.value)),
        _ => false,
    }
}
