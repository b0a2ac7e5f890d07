//! The normal form of an object: what survives a round trip through a Kubernetes API server's Go types.
//!
//! Clients read an object, modify it and write it back, each with its own quirks: Go omits empty values and adds empty
//! structs, and Python and JavaScript format times differently. Normalization makes the results equal. The rules are
//! those of the Go types, as recorded in the schema table:
//!
//! - unknown and null fields are dropped;
//! - an empty value (`false`, `0`, `""`, `[]`, `{}`) is dropped, unless the field is a pointer or always serialized;
//! - fields that are always serialized are added: structs, quantities, required values;
//! - times, durations, quantities and base64 each have one canonical form.
//!
//! A value of the wrong type is left for `check` to report.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use dhow_types::Time;

use super::{base64_bytes, go_duration};
use crate::Tree;
use crate::quantity::Quantity;
use crate::schema::{Alternative, Field, FieldType, Type, table};
use dhow_types::duration_ns;

/// Go's zero time, which it writes as null.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// Gives the values that are there their one text, and keeps empty ones: what a client applies owns each field that it
/// names.
pub(super) fn values(tree: &mut Tree, of: &Type) {
    for (key, value) in tree.as_object_mut().into_iter().flatten() {
        if let Some(field) = of.field(key) {
            settle(value, &field.ty, values);
        }
    }
}

/// Puts a whole object into normal form.
pub(super) fn object(tree: &mut Tree, of: &Type) {
    present(tree, of);
    if let Tree::Object(map) = tree {
        for field in of.fields.iter().filter(|field| field.is_written()) {
            if !map.contains_key(field.json) {
                let empty = empty_value(&field.ty);
                map.extend(empty.map(|value| (field.json.to_owned(), value)));
            }
        }
    }
}

/// Puts the fields that are there into normal form and adds none beside them.
pub(super) fn present(tree: &mut Tree, of: &Type) {
    let Tree::Object(map) = tree else { return };
    map.retain(|key, value| of.field(key).is_some_and(|field| keep(value, field)));
}

/// Normalises a field's value; tells whether it stays.
fn keep(value: &mut Tree, field: &Field) -> bool {
    settle(value, &field.ty, object);
    let is_opaque = matches!(field.ty, FieldType::Raw | FieldType::Json | FieldType::FieldsV1);
    !value.is_null() && (field.pointer || field.is_written() || is_opaque || !is_empty(value))
}

/// Settles a value; `inner` does so for the objects in it.
fn settle(value: &mut Tree, ty: &FieldType, inner: fn(&mut Tree, &Type)) {
    match (ty, &mut *value) {
        (FieldType::Object(name) | FieldType::ObjectOr(name, _), Tree::Object(_)) => {
            if let Some(of) = table().get(name) {
                inner(value, of);
            }
        }
        (FieldType::ObjectOr(name, Alternative::Objects), Tree::Array(entries)) => {
            let entry = FieldType::Object(name);
            entries.iter_mut().for_each(|value| settle(value, &entry, inner));
        }
        (FieldType::List(entry), Tree::Array(entries)) => {
            entries.iter_mut().for_each(|value| settle_entry(value, entry, inner));
        }
        (FieldType::Map(entry), Tree::Object(entries)) => {
            entries.values_mut().for_each(|value| settle_entry(value, entry, inner));
        }
        (FieldType::Quantity, Tree::String(text)) => {
            let canonical = Quantity::parse(text).map(|quantity| quantity.to_canonical());
            replace(value, canonical.ok());
        }
        (FieldType::Quantity, Tree::Number(number)) => {
            let canonical = Quantity::parse(&number.to_string()).map(|quantity| quantity.to_canonical());
            replace(value, canonical.ok());
        }
        (FieldType::Time | FieldType::MicroTime, Tree::String(text)) => match time(text, ty) {
            Some(text) if text.starts_with(&ZERO_TIME[..ZERO_TIME.len() - 1]) => *value = Tree::Null,
            text => replace(value, text),
        },
        (FieldType::Duration, Tree::String(text)) => {
            let canonical = duration_ns(text).map(go_duration);
            replace(value, canonical);
        }
        (FieldType::Bytes, Tree::String(text)) if text.contains(['\r', '\n']) => {
            let canonical = base64_bytes(text).map(|bytes| BASE64.encode(bytes));
            replace(value, canonical.ok());
        }
        _ => {}
    }
}

fn replace(value: &mut Tree, text: Option<String>) {
    if let Some(text) = text
        && value.as_str() != Some(&text)
    {
        *value = text.into();
    }
}

/// A null entry of a list or map is the entry type's empty value.
fn settle_entry(value: &mut Tree, ty: &FieldType, inner: fn(&mut Tree, &Type)) {
    if value.is_null() {
        *value = match ty {
            FieldType::Bool => false.into(),
            FieldType::Int32 | FieldType::Int64 | FieldType::Double => 0.into(),
            FieldType::String | FieldType::Bytes => "".into(),
            FieldType::Duration => "0s".into(),
            FieldType::FieldsV1 => Tree::Object(serde_json::Map::new()),
            ty => empty_value(ty).unwrap_or(Tree::Null),
        };
    }
    settle(value, ty, inner);
}

/// What Go writes of a field that is not a pointer and was never set; nothing where that is null.
fn empty_value(ty: &FieldType) -> Option<Tree> {
    Some(match ty {
        FieldType::String | FieldType::Bytes => "".into(),
        FieldType::Bool => false.into(),
        FieldType::Int32 | FieldType::Int64 | FieldType::Double | FieldType::IntOrString => 0.into(),
        FieldType::Quantity => "0".into(),
        FieldType::Duration => "0s".into(),
        // Go writes null for an empty list or map once it was stored. Clients of other languages refuse that where the
        // field is required.
        FieldType::List(_) => Tree::Array(Vec::new()),
        FieldType::Map(_) => Tree::Object(serde_json::Map::new()),
        FieldType::Object(name) => {
            let mut empty = Tree::Object(serde_json::Map::new());
            object(&mut empty, table().get(name)?);
            empty
        }
        FieldType::Time | FieldType::MicroTime | FieldType::Raw | FieldType::Json => return None,
        FieldType::FieldsV1 | FieldType::ObjectOr(..) => return None,
    })
}

/// Whether Go would leave the value out.
pub(crate) fn is_empty(value: &Tree) -> bool {
    match value {
        Tree::Null => true,
        Tree::Bool(value) => !value,
        Tree::Number(number) => number.as_f64() == Some(0.0),
        Tree::String(text) => text.is_empty(),
        Tree::Array(list) => list.is_empty(),
        Tree::Object(map) => map.is_empty(),
    }
}

/// A time as upstream writes it: UTC, whole seconds or six digits below them.
fn time(text: &str, ty: &FieldType) -> Option<String> {
    let seconds = Time::parse(text).ok()?.as_ms().div_euclid(1000);
    let mut canonical = Time::from_secs(seconds).to_rfc3339();
    if *ty == FieldType::MicroTime {
        let fraction = text.split_once('.').map_or("", |(_, rest)| rest);
        let digits = fraction.bytes().take_while(u8::is_ascii_digit).count().min(6);
        canonical.truncate(canonical.len() - 1);
        canonical.push_str(&format!(".{:0<6}Z", &fraction[..digits]));
    }
    Some(canonical)
}
