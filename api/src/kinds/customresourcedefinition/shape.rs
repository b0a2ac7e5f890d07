//! Checks that a schema is structural: each field has one type, regardless of `anyOf`, `not` and other conditions.

use serde_json::json;

use crate::field::{Fault, FaultKind, Faults, Path};
use crate::regexp;
use crate::{Tree, meta};

/// Finds where a schema is not structural.
pub(super) fn check(path: &Path<'_>, schema: &Tree, faults: &mut Faults) {
    node(path, schema, Level::Root, faults);
    complete(path, path, schema, schema, faults);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

fn object<'a>(schema: &'a Tree, key: &str) -> Option<&'a Tree> {
    schema.get(key).filter(|value| value.is_object())
}

fn fields(schema: &Tree) -> impl Iterator<Item = (&String, &Tree)> {
    schema.get("properties").and_then(Tree::as_object).into_iter().flatten()
}

fn is_set(schema: &Tree, key: &str) -> bool {
    schema.get(key) == Some(&Tree::Bool(true))
}

fn node(path: &Path<'_>, schema: &Tree, level: Level, faults: &mut Faults) {
    let ty = meta::text(schema, "type");
    match object(schema, "items") {
        Some(items) => node(&path.field("items"), items, Level::Item, faults),
        None if ty == "array" => faults.push(Fault::required(path.field("items"), "must be specified")),
        None => {}
    }
    for (name, field) in fields(schema) {
        node(&path.field("properties").key(name), field, Level::Field, faults);
    }
    let additional = path.field("additionalProperties");
    if schema.get("additionalProperties").is_some() && level == Level::Root {
        faults.push(Fault::forbidden(additional, "must not be used at the root"));
    }
    if let Some(schema) = object(schema, "additionalProperties") {
        node(&additional, schema, Level::Field, faults);
    }
    let is_embedded = is_set(schema, "x-kubernetes-embedded-resource");
    let is_int_or_string = is_set(schema, "x-kubernetes-int-or-string");
    let keeps_unknown = is_set(schema, "x-kubernetes-preserve-unknown-fields");
    for (is_there, field) in
        [(keeps_unknown, "x-kubernetes-preserve-unknown-fields"), (is_embedded, "x-kubernetes-embedded-resource")]
    {
        if is_there && is_int_or_string {
            let words = "must be false if x-kubernetes-int-or-string is true";
            faults.push(Fault::invalid(path.field(field), true, words));
        }
    }
    let both = json!([{"type": "integer"}, {"type": "string"}]);
    let skips = Skips {
        any_of: schema.get("anyOf") == Some(&both),
        first_all_of: meta::list(schema, "allOf").first().and_then(|first| first.get("anyOf")) == Some(&both),
    };
    conditions(path, schema, skips, faults);
    let words = "must be object if x-kubernetes-embedded-resource is true";
    match ty {
        "" if is_embedded => faults.push(Fault::required(path.field("type"), words)),
        ty if is_embedded && ty != "object" => faults.push(Fault::invalid(path.field("type"), ty, words)),
        "" if !is_int_or_string && !keeps_unknown => {
            let words = match level {
                Level::Root => "must not be empty at the root",
                Level::Item => "must not be empty for specified array items",
                Level::Field => "must not be empty for specified object fields",
            };
            faults.push(Fault::required(path.field("type"), words));
        }
        ty if level == Level::Root && !matches!(ty, "" | "object") => {
            faults.push(Fault::invalid(path.field("type"), ty, "must be object at the root"));
        }
        _ => {}
    }
    if is_embedded {
        if schema.get("additionalProperties").is_some() {
            faults.push(Fault::forbidden(additional, "must not be used if x-kubernetes-embedded-resource is set"));
        }
        if !keeps_unknown && fields(schema).next().is_none() {
            let words = "must not be empty if x-kubernetes-embedded-resource is true without \
                         x-kubernetes-preserve-unknown-fields";
            faults.push(Fault::required(path.field("properties"), words));
        }
    }
    if level == Level::Root || is_embedded {
        metadata(&path.field("properties"), schema, level, faults);
    }
}

/// What all objects have may be said again, but not changed.
fn metadata(path: &Path<'_>, schema: &Tree, level: Level, faults: &mut Faults) {
    let field = |name: &str| schema.get("properties")?.get(name);
    for (name, wanted) in [("kind", "string"), ("apiVersion", "string"), ("metadata", "object")] {
        if let Some(ty) = field(name).map(|field| meta::text(field, "type")).filter(|ty| *ty != wanted) {
            faults.push(Fault::invalid(path.key(name).field("type"), ty, format!("must be {wanted}")));
        }
    }
    let Some(Tree::Object(metadata)) = field("metadata").filter(|_| level == Level::Root) else { return };
    let says_more = metadata.iter().any(|(key, value)| match key.as_str() {
        "type" | "default" => false,
        "properties" => value
            .as_object()
            .is_some_and(|fields| fields.keys().any(|name| !matches!(&**name, "name" | "generateName"))),
        _ => true,
    });
    if says_more {
        let words = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        faults.push(Fault::forbidden(path.key("metadata"), words));
    }
}

/// The conditions by which `x-kubernetes-int-or-string` may be said once more.
#[derive(Clone, Copy, Default)]
struct Skips {
    any_of: bool,
    first_all_of: bool,
}

fn conditions(path: &Path<'_>, schema: &Tree, skips: Skips, faults: &mut Faults) {
    for list in ["anyOf", "allOf", "oneOf"] {
        if list == "anyOf" && skips.any_of {
            continue;
        }
        for (index, schema) in meta::list(schema, list).iter().enumerate() {
            let any_of = list == "allOf" && index == 0 && skips.first_all_of;
            condition(&path.field(list).index(index), schema, Skips { any_of, first_all_of: false }, faults);
        }
    }
    if let Some(not) = object(schema, "not") {
        condition(&path.field("not"), not, Skips::default(), faults);
    }
    let pattern = meta::text(schema, "pattern");
    if !pattern.is_empty()
        && let Err(why) = regexp::compile_for_schema(pattern)
    {
        let words = format!("must be a valid regular expression, but isn't: {why}");
        faults.push(Fault { kind: FaultKind::InvalidPattern, ..Fault::invalid(path.field("pattern"), pattern, words) });
    }
}

/// What a condition may not say: all that is not about values.
const FORBIDDEN: &[(&str, &str)] = &[
    ("type", "must be empty to be structural"),
    ("additionalProperties", "must be undefined to be structural"),
    ("default", "must be undefined to be structural"),
    ("title", "must be empty to be structural"),
    ("description", "must be empty to be structural"),
    ("nullable", "must be false to be structural"),
    ("x-kubernetes-preserve-unknown-fields", "must be false to be structural"),
    ("x-kubernetes-embedded-resource", "must be false to be structural"),
    ("x-kubernetes-int-or-string", "must be false to be structural"),
    ("x-kubernetes-list-map-keys", "must be empty to be structural"),
    ("x-kubernetes-list-type", "must be undefined to be structural"),
    ("x-kubernetes-map-type", "must be undefined to be structural"),
    ("x-kubernetes-validations", "must be empty to be structural"),
];

fn condition(path: &Path<'_>, schema: &Tree, skips: Skips, faults: &mut Faults) {
    conditions(path, schema, skips, faults);
    if let Some(items) = object(schema, "items") {
        condition(&path.field("items"), items, Skips::default(), faults);
    }
    for (name, field) in fields(schema) {
        condition(&path.field("properties").key(name), field, Skips::default(), faults);
    }
    for (field, words) in FORBIDDEN {
        if schema.get(*field).is_some_and(|value| !value.is_null() && *value != false) {
            faults.push(Fault::forbidden(path.field(field), *words));
        }
    }
    if schema.get("properties").is_some_and(|fields| fields.get("metadata").is_some()) {
        let path = path.field("properties");
        faults.push(Fault::forbidden(path.key("metadata"), "must not be specified in a nested context"));
    }
}

/// Each field that a condition speaks of must be there outside of conditions too. `schema` is the place there.
fn complete(path: &Path<'_>, said: &Path<'_>, saying: &Tree, schema: &Tree, faults: &mut Faults) {
    for list in ["allOf", "anyOf", "oneOf"] {
        for (index, inner) in meta::list(saying, list).iter().enumerate() {
            complete_condition(path, &said.field(list).index(index), inner, schema, faults);
        }
    }
    if let Some(not) = object(saying, "not") {
        complete_condition(path, &said.field("not"), not, schema, faults);
    }
}

fn complete_condition(path: &Path<'_>, said: &Path<'_>, saying: &Tree, schema: &Tree, faults: &mut Faults) {
    complete(path, said, saying, schema, faults);
    let missing = |path: &Path<'_>, said: &Path<'_>| Fault::required(path, format!("because it is defined in {said}"));
    if let Some(items) = object(saying, "items") {
        let path = path.field("items");
        let said = said.field("items");
        match object(schema, "items") {
            Some(schema) => complete_condition(&path, &said, items, schema, faults),
            None => faults.push(missing(&path, &said)),
        }
    }
    let path = path.field("properties");
    let said = said.field("properties");
    for (name, field) in fields(saying) {
        match schema.get("properties").and_then(|fields| fields.get(name)) {
            Some(schema) => complete_condition(&path.key(name), &said.key(name), field, schema, faults),
            None => faults.push(missing(&path.key(name), &said.key(name))),
        }
    }
}
