//! Derives CEL types and size bounds from an OpenAPI schema.

use crate::types::{Fields, ObjectType, Type, is_reserved};
use dhow_api::{Tree, meta};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The largest request that costs are estimated for. Definitions that one server takes are taken by all, so this is
/// Kubernetes' number whatever a server's own limit is.
pub(crate) const REQUEST_BYTES_MAX: i64 = 3 << 20;

/// A schema as expressions see it.
#[derive(Debug)]
pub struct Decl {
    pub(crate) ty: Type,
    pub(crate) shape: Shape,
    /// The most entries, or bytes of text, that a value can have.
    pub(crate) size_max: u64,
    /// The fewest bytes of a value in JSON.
    pub(crate) bytes_min: i64,
    pub(crate) nullable: bool,
}

#[derive(Debug)]
pub(crate) enum Shape {
    Scalar(Scalar),
    List(ListDecl),
    Map(Arc<Decl>),
    /// By the names in JSON.
    Object(BTreeMap<String, Arc<Decl>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scalar {
    IntOrString,
    Bool,
    Int,
    Double,
    String,
    Bytes,
    Duration,
    Date,
    DateTime,
}

/// A list as its schema describes it.
#[derive(Debug)]
pub struct ListDecl {
    pub(crate) items: Arc<Decl>,
    pub(crate) order: Order,
}

/// What tells the entries of a list apart.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Their places.
    Plain,
    /// Nothing but themselves.
    Set,
    /// These fields, by their names in expressions.
    Keys(Vec<String>),
}

/// Whether a value is an object with a kind and a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// A whole object of the API.
    Root,
    /// A part of one.
    Part,
}

impl Decl {
    /// Reads a schema; nothing if expressions cannot look at its values. `name` is how messages call the type.
    pub fn of(schema: &Tree, resource: Resource, name: &str) -> Option<Arc<Decl>> {
        let nullable = meta::truth(schema, "nullable");
        let is_root = resource == Resource::Root || meta::truth(schema, "x-kubernetes-embedded-resource");
        if meta::truth(schema, "x-kubernetes-int-or-string") {
            return Some(scalar(Scalar::IntOrString, Type::Dyn, (text_max(schema), 1), nullable));
        }
        match meta::text(schema, "type") {
            "array" => list(schema, name, nullable),
            "object" => match schema.get("additionalProperties").filter(|entry| entry.is_object()) {
                Some(entry) if !is_root => map(schema, entry, name, nullable),
                _ => Some(object(schema, is_root, name, nullable)),
            },
            "string" => Some(string(schema, nullable)),
            "boolean" => Some(scalar(Scalar::Bool, Type::Bool, (0, 4), nullable)),
            "number" => Some(scalar(Scalar::Double, Type::Double, (0, 1), nullable)),
            "integer" => Some(scalar(Scalar::Int, Type::Int, (0, 1), nullable)),
            _ => None,
        }
    }

    /// The type of its values.
    pub fn ty(&self) -> &Type {
        &self.ty
    }

    /// What lies below: the entries of a list or map, or the field of a name in JSON.
    pub(crate) fn child(&self, field: Option<&str>) -> Option<&Arc<Decl>> {
        match (&self.shape, field) {
            (Shape::List(list), None) => Some(&list.items),
            (Shape::Map(entry), None) => Some(entry),
            (Shape::Object(fields), Some(name)) => fields.get(name),
            _ => None,
        }
    }
}

fn scalar(scalar: Scalar, ty: Type, (size_max, bytes_min): (u64, i64), nullable: bool) -> Arc<Decl> {
    Arc::new(Decl { ty, shape: Shape::Scalar(scalar), size_max, bytes_min, nullable })
}

/// A limit of the schema; a negative one allows nothing.
fn limit(schema: &Tree, name: &str) -> Option<u64> {
    meta::int(schema, name).map(|limit| limit.max(0) as u64)
}

/// How long a text can be: a character may have four bytes.
fn text_max(schema: &Tree) -> u64 {
    limit(schema, "maxLength").map_or(REQUEST_BYTES_MAX as u64 - 2, |characters| characters.saturating_mul(4))
}

fn string(schema: &Tree, nullable: bool) -> Arc<Decl> {
    match meta::text(schema, "format") {
        "byte" => {
            let size_max = limit(schema, "maxLength").unwrap_or(REQUEST_BYTES_MAX as u64 - 2);
            scalar(Scalar::Bytes, Type::Bytes, (size_max, 2), nullable)
        }
        "duration" => scalar(Scalar::Duration, Type::Duration, (32, 3), nullable),
        "date" => scalar(Scalar::Date, Type::Timestamp, (12, 12), nullable),
        "date-time" => scalar(Scalar::DateTime, Type::Timestamp, (32, 21), nullable),
        _ => {
            let choices = meta::list(schema, "enum");
            let longest = choices.iter().filter_map(Tree::as_str).map(str::len).max().unwrap_or(0);
            let is_closed = !choices.is_empty() && schema.get("maxLength").is_none();
            let size_max = if is_closed { longest as u64 } else { text_max(schema) };
            scalar(Scalar::String, Type::String, (size_max, 2), nullable)
        }
    }
}

fn list(schema: &Tree, name: &str, nullable: bool) -> Option<Arc<Decl>> {
    let items = Decl::of(schema.get("items")?, Resource::Part, &format!("{name}.@idx"))?;
    let most = (REQUEST_BYTES_MAX - 2) / (items.bytes_min + 1);
    let order = match meta::text(schema, "x-kubernetes-list-type") {
        "set" => Order::Set,
        "map" => {
            let keys = meta::list(schema, "x-kubernetes-list-map-keys").iter().filter_map(Tree::as_str);
            Order::Keys(keys.map(|key| escape(key).unwrap_or_else(|| key.to_owned())).collect())
        }
        _ => Order::Plain,
    };
    Some(Arc::new(Decl {
        ty: Type::list(items.ty.clone()),
        size_max: limit(schema, "maxItems").unwrap_or(most as u64),
        bytes_min: 2,
        nullable,
        shape: Shape::List(ListDecl { items, order }),
    }))
}

fn map(schema: &Tree, entry: &Tree, name: &str, nullable: bool) -> Option<Arc<Decl>> {
    let entry = Decl::of(entry, Resource::Part, &format!("{name}.@elem"))?;
    // A pair has two quotes, a colon, a comma and at least two characters of a key.
    let most = (REQUEST_BYTES_MAX - 2) / (entry.bytes_min + 6);
    Some(Arc::new(Decl {
        ty: Type::map(Type::String, entry.ty.clone()),
        size_max: limit(schema, "maxProperties").unwrap_or(most as u64),
        bytes_min: 2,
        nullable,
        shape: Shape::Map(entry),
    }))
}

fn object(schema: &Tree, is_root: bool, name: &str, nullable: bool) -> Arc<Decl> {
    let mut fields = BTreeMap::new();
    let mut bytes_min = 2;
    let required = meta::list(schema, "required");
    for (field, property) in meta::map(schema, "properties").into_iter().flatten() {
        let Some(decl) = Decl::of(property, Resource::Part, &format!("{name}.{field}")) else { continue };
        if required.iter().any(|required| required == field) && property.get("default").is_none_or(Tree::is_null) {
            // Two quotes, a colon and a comma.
            bytes_min += field.len() as i64 + decl.bytes_min + 4;
        }
        fields.insert(field.clone(), decl);
    }
    if is_root {
        add_meta(&mut fields, name);
    }
    let named = fields.iter().filter_map(|(field, decl)| Some((escape(field)?, decl.ty.clone()))).collect();
    let ty = Type::Object(Arc::new(ObjectType { name: name.to_owned(), fields: Fields::Known(named) }));
    Arc::new(Decl { ty, shape: Shape::Object(fields), size_max: 0, bytes_min, nullable })
}

/// An object of the API has a kind and a name, whatever its schema says.
fn add_meta(fields: &mut BTreeMap<String, Arc<Decl>>, name: &str) {
    let is_text = |decl: Option<&Arc<Decl>>| decl.is_some_and(|decl| decl.ty == Type::String);
    let metadata = fields.get("metadata");
    let of_meta = |field| is_text(metadata.and_then(|metadata| metadata.child(Some(field))));
    if is_text(fields.get("kind")) && is_text(fields.get("apiVersion")) && of_meta("name") && of_meta("generateName") {
        return;
    }
    let text = || string(&Tree::Null, false);
    let of_name = serde_json::json!({"properties": {"name": {"type": "string"}, "generateName": {"type": "string"}}});
    fields.insert("kind".to_owned(), text());
    fields.insert("apiVersion".to_owned(), text());
    fields.insert("metadata".to_owned(), object(&of_name, false, &format!("{name}.metadata"), false));
}

/// The pieces of a field's name that no expression can spell, and what stands for them.
const ESCAPES: [(&str, &str); 4] = [("__", "underscores"), (".", "dot"), ("-", "dash"), ("/", "slash")];

/// A field's name as expressions spell it; nothing if they cannot.
pub fn escape(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if is_reserved(name) {
        return Some(format!("__{name}__"));
    }
    let mut escaped = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(c) = rest.chars().next() {
        match ESCAPES.iter().find(|(piece, _)| rest.starts_with(piece)) {
            Some((piece, word)) => {
                escaped.push_str(&format!("__{word}__"));
                rest = &rest[piece.len()..];
            }
            None if c.is_ascii_alphanumeric() || c == '_' => {
                escaped.push(c);
                rest = &rest[1..];
            }
            None => return None,
        }
    }
    Some(escaped)
}

/// The name in JSON of what an expression spells so.
pub(crate) fn unescape(name: &str) -> Option<Cow<'_, str>> {
    if !name.contains("__") {
        return Some(Cow::Borrowed(name));
    }
    let mut plain = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(begin) = rest.find("__") {
        let word = rest[begin + 2..].split("__").next().unwrap_or_default();
        let is_closed = rest[begin + 2 + word.len()..].starts_with("__");
        if word.is_empty() || word.contains('_') || !is_closed {
            plain.push_str(&rest[..=begin]);
            rest = &rest[begin + 1..];
            continue;
        }
        plain.push_str(&rest[..begin]);
        match ESCAPES.iter().find(|(_, known)| *known == word) {
            Some((piece, _)) => plain.push_str(piece),
            None if is_reserved(word) && word.len() + 4 == name.len() => plain.push_str(word),
            None => return None,
        }
        rest = &rest[begin + word.len() + 4..];
    }
    plain.push_str(rest);
    Some(Cow::Owned(plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_and_back() {
        let names = [
            ("a", Some("a")),
            ("namespace", Some("__namespace__")),
            ("a.b-c/d", Some("a__dot__b__dash__c__slash__d")),
            ("a__b", Some("a__underscores__b")),
            ("_a_b", Some("_a_b")),
            ("1a", None),
            ("a b", None),
            ("é", None),
        ];
        for (plain, escaped) in names {
            assert_eq!(escape(plain).as_deref(), escaped, "{plain}");
            if let Some(escaped) = escaped {
                assert_eq!(unescape(escaped).as_deref(), Some(plain), "{escaped}");
            }
        }
    }
}
