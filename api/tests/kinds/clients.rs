//! Checks that an object is unchanged after a round trip through each language's client.

use dhow_api::Tree;
use dhow_api::schema::{Alternative, Field, FieldType, Type, table};
use dhow_types::Rng;
use serde_json::{Map, json};

/// A client library, by how it writes an object that it has read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Client {
    /// Typed structs: what has `omitempty` goes when it is empty, structs and the rest are written in any case.
    Go,
    /// Times as `datetime.isoformat()` writes them; no null.
    Python,
    /// Times as `toISOString()` writes them, and null for what is not there.
    JavaScript,
}

pub(crate) const CLIENTS: [Client; 3] = [Client::Go, Client::Python, Client::JavaScript];

/// What the client sends for an object of this type that it was sent.
pub(crate) fn written_by(client: Client, tree: &Tree, of: &Type) -> Tree {
    let Tree::Object(map) = tree else { return tree.clone() };
    let mut out = Map::new();
    for field in &of.fields {
        let value = map.get(field.json).map(|value| value_by(client, value, &field.ty));
        let value = match (client, value) {
            (Client::Go, value) => by_go(value, field),
            (Client::Python, value) => value,
            (Client::JavaScript, value) => Some(value.unwrap_or(Tree::Null)),
        };
        out.extend(value.map(|value| (field.json.to_owned(), value)));
    }
    Tree::Object(out)
}

fn by_go(value: Option<Tree>, field: &Field) -> Option<Tree> {
    let has_omitempty = !field.required && !field.kept;
    let zero = match &field.ty {
        FieldType::Object(name) if !field.pointer => written_by(Client::Go, &json!({}), table().get(name).unwrap()),
        FieldType::Quantity => "0".into(),
        FieldType::IntOrString => 0.into(),
        // A slice or map that was stored empty comes back as nil.
        _ if field.pointer || has_omitempty => Tree::Null,
        FieldType::String => "".into(),
        FieldType::Bool => false.into(),
        FieldType::Int32 | FieldType::Int64 | FieldType::Double => 0.into(),
        _ => Tree::Null,
    };
    if field.pointer {
        return value.or_else(|| (!has_omitempty).then_some(Tree::Null));
    }
    let is_empty =
        [json!([]), json!({}), json!(""), json!(0), json!(false)].iter().any(|it| Some(it) == value.as_ref());
    match value {
        Some(_) if is_empty && has_omitempty && zero.is_null() => None,
        Some(value) if !matches!((&value, is_empty), (Tree::Array(_), true)) => Some(value),
        _ if has_omitempty && zero.is_null() => None,
        _ => Some(zero),
    }
}

fn value_by(client: Client, value: &Tree, ty: &FieldType) -> Tree {
    match (ty, value) {
        (FieldType::Object(name), _) | (FieldType::ObjectOr(name, _), Tree::Object(_)) => {
            written_by(client, value, table().get(name).unwrap())
        }
        (FieldType::ObjectOr(name, Alternative::Objects), Tree::Array(list)) => {
            list.iter().map(|value| value_by(client, value, &FieldType::Object(name))).collect()
        }
        (FieldType::List(entry), Tree::Array(list)) => {
            list.iter().map(|value| value_by(client, value, entry)).collect()
        }
        (FieldType::Map(entry), Tree::Object(map)) => {
            map.iter().map(|(key, value)| (key.clone(), value_by(client, value, entry))).collect()
        }
        (FieldType::Time | FieldType::MicroTime, Tree::String(text)) => {
            let whole = text.trim_end_matches('Z').trim_end_matches(".000000");
            match client {
                Client::Go => text.clone().into(),
                Client::Python => format!("{whole}+00:00").into(),
                Client::JavaScript if whole.contains('.') => text.clone().into(),
                Client::JavaScript => format!("{whole}.000Z").into(),
            }
        }
        _ => value.clone(),
    }
}

/// How deep objects are made.
const DEPTH_MAX: u32 = 9;

/// Any object of a type, as a careless user writes it: with empty values, other forms of amounts, and so on.
pub(crate) fn any_object(rng: &mut Rng, of: &Type, depth: u32) -> Tree {
    // Deep down only a few fields are set, or objects would be huge.
    let chance = if depth < 2 { 2 } else { 2 + u64::from(depth) };
    let mut map = Map::new();
    for field in &of.fields {
        if rng.below(chance) == 0 {
            map.insert(field.json.to_owned(), any_value(rng, &field.ty, depth));
        }
    }
    Tree::Object(map)
}

fn any_value(rng: &mut Rng, ty: &FieldType, depth: u32) -> Tree {
    let mut one_of = |values: &[Tree]| values[rng.below(values.len() as u64) as usize].clone();
    match ty {
        FieldType::String => one_of(&[json!(""), json!("a"), json!("B c")]),
        FieldType::Bool => one_of(&[json!(false), json!(true)]),
        FieldType::Int32 | FieldType::Int64 | FieldType::Double => one_of(&[json!(0), json!(1), json!(-7)]),
        FieldType::Bytes => one_of(&[json!(""), json!("YWJj"), json!("YW\nJj")]),
        FieldType::Quantity => one_of(&[json!("0"), json!(0.5), json!("1000m"), json!("1.5Gi"), json!("1e3")]),
        FieldType::IntOrString => one_of(&[json!(0), json!(80), json!("http"), json!("")]),
        FieldType::Time => one_of(&[json!("2026-01-02T15:04:05Z"), json!("2026-01-02T16:04:05.9+01:00"), Tree::Null]),
        FieldType::MicroTime => one_of(&[
            json!("2026-01-02T15:04:05.123456Z"),
            json!("2026-01-02T15:04:05.5Z"),
            json!("2026-01-02T15:04:05Z"),
        ]),
        FieldType::Duration => one_of(&[json!("90m"), json!("0s"), json!("1.5s")]),
        FieldType::Raw | FieldType::FieldsV1 => json!({"f:a": {}}),
        FieldType::Json => one_of(&[json!(false), json!("a"), json!({"b": [null]})]),
        FieldType::ObjectOr(_, Alternative::Truth) if rng.below(2) == 0 => (rng.below(2) == 0).into(),
        FieldType::ObjectOr(_, Alternative::Texts) if rng.below(2) == 0 => json!(["a"]),
        FieldType::ObjectOr(name, _) => any_value(rng, &FieldType::Object(name), depth),
        FieldType::Object(name) if depth < DEPTH_MAX => {
            // A schema has schemas in a dozen places.
            let step = if name.ends_with(".JSONSchemaProps") { 3 } else { 1 };
            any_object(rng, table().get(name).unwrap(), depth + step)
        }
        FieldType::Object(_) => json!({}),
        FieldType::List(entry) => (0..rng.below(3)).map(|_| any_value(rng, entry, depth + 1)).collect(),
        FieldType::Map(entry) => {
            (0..rng.below(3)).map(|n| (format!("k{n}"), any_value(rng, entry, depth + 1))).collect()
        }
    }
}
