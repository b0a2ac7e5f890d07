//! Validates the schema of one version, with upstream's messages.

use std::collections::BTreeSet;

use dhow_types::ColdSort;

use super::{paths, shape};
use crate::field::{Fault, Faults, Path, quote};
use crate::structural::{self, Reader, ValueType};
use crate::{Tree, meta};

const TYPES: &[&str] = &["array", "boolean", "integer", "number", "object", "string"];
/// What the schema of a whole object may say if its status is written apart.
const AT_ROOT: &[&str] = &[
    "description",
    "type",
    "format",
    "title",
    "maximum",
    "exclusiveMaximum",
    "minimum",
    "exclusiveMinimum",
    "maxLength",
    "minLength",
    "pattern",
    "maxItems",
    "minItems",
    "uniqueItems",
    "multipleOf",
    "required",
    "items",
    "properties",
    "externalDocs",
    "example",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-validations",
];
const REASONS: &[&str] = &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Finds the faults of a schema.
pub(super) fn check(path: &Path<'_>, schema: &Tree, has_status: bool, faults: &mut Faults) {
    if has_status {
        check_root(path, schema, faults);
    }
    if meta::truth(schema, "nullable") {
        faults.push(Fault::forbidden(path.field("nullable"), "nullable cannot be true at the root"));
    }
    let before = faults.len();
    shape::check(path, schema, faults);
    faults[before..].cold_sort_by_key(ToString::to_string);
    if faults.len() == before {
        check_defaults(path, schema, faults);
    }
    Walk { faults }.schema(path, schema, Place { is_root: true, ..Place::default() });
}

fn check_root(path: &Path<'_>, schema: &Tree, faults: &mut Faults) {
    let ty = meta::text(schema, "type");
    if !matches!(ty, "" | "object") {
        let words =
            "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        return faults.push(Fault::invalid(path.field("type"), ty, words));
    }
    let mut fields = schema.as_object().into_iter().flatten().map(|(field, _)| field.as_str());
    if let Some(field) = fields.find(|field| !AT_ROOT.contains(field)) {
        let words = format!(
            "only [{}] fields are allowed at the root of the schema if the status subresource is enabled",
            AT_ROOT.join(" ")
        );
        faults.push(Fault::invalid(path, field, words));
    }
}

/// What the place of a schema says about it.
#[derive(Clone, Copy, Default)]
struct Place<'a> {
    is_root: bool,
    /// It is a part of `apiVersion`, `kind` or `metadata`.
    is_in_meta: bool,
    /// Why there may be no defaults, if so.
    no_defaults: Option<&'a str>,
}

struct Walk<'a> {
    faults: &'a mut Faults,
}

impl Walk<'_> {
    fn schema(&mut self, path: &Path<'_>, schema: &Tree, place: Place<'_>) {
        self.keywords(path, schema, place);
        let inner = Place { is_root: false, ..place };
        if let Some(additional) = schema.get("additionalProperties") {
            if schema.get("properties").is_some() && *additional != true {
                let words = "additionalProperties and properties are mutual exclusive";
                self.faults.push(Fault::forbidden(path.field("additionalProperties"), words));
            }
            if additional.is_object() {
                let why = "inside additionalProperties applying to object metadata";
                let no_defaults = if place.is_in_meta { Some(why) } else { inner.no_defaults };
                self.schema(&path.field("additionalProperties"), additional, Place { no_defaults, ..inner });
            }
        }
        for (name, field) in schema.get("properties").and_then(Tree::as_object).into_iter().flatten() {
            let is_object = place.is_root || meta::truth(schema, "x-kubernetes-embedded-resource");
            let is_meta = is_object && matches!(name.as_str(), "apiVersion" | "kind" | "metadata");
            let why = format!("in top-level {name}");
            let inner = Place {
                is_in_meta: inner.is_in_meta || is_meta,
                no_defaults: if is_meta && place.is_root { Some(&why) } else { inner.no_defaults },
                ..inner
            };
            self.schema(&path.field("properties").key(name), field, inner);
        }
        for list in ["allOf", "oneOf", "anyOf"] {
            for (index, schema) in meta::list(schema, list).iter().enumerate() {
                self.schema(&path.field(list).index(index), schema, inner);
            }
        }
        for field in ["not", "items"] {
            if let Some(schema) = schema.get(field).filter(|schema| schema.is_object()) {
                self.schema(&path.field(field), schema, inner);
            }
        }
        self.extensions(path, schema);
        self.rules(&path.field("x-kubernetes-validations"), schema);
    }

    fn keywords(&mut self, path: &Path<'_>, schema: &Tree, place: Place<'_>) {
        let ty = meta::text(schema, "type");
        if ty == "null" {
            let words = "type cannot be set to null, use nullable as an alternative";
            self.faults.push(Fault::forbidden(path.field("type"), words));
        }
        if !ty.is_empty() && !TYPES.contains(&ty) {
            self.faults.push(Fault::not_supported(path.field("type"), ty, TYPES));
        }
        if let Some(why) = place.no_defaults.filter(|_| schema.get("default").is_some()) {
            self.faults.push(Fault::forbidden(path.field("default"), format!("must not be set {why}")));
        }
        for name in ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"] {
            if schema.get(name).is_some() {
                self.faults.push(Fault::forbidden(path.field(name), format!("{name} is not supported")));
            }
        }
        if schema.get("$schema").is_some() {
            self.faults.push(Fault::invalid(path, "", "OpenAPIV3Schema 'schema' is not supported"));
        }
        if schema.get("items").is_some_and(Tree::is_array) {
            self.faults.push(Fault::forbidden(path.field("items"), "items must be a schema object and not an array"));
        }
        if place.is_in_meta && meta::truth(schema, "x-kubernetes-embedded-resource") {
            let words = "must not be used inside of resource meta";
            self.faults.push(Fault::forbidden(path.field("x-kubernetes-embedded-resource"), words));
        }
        if meta::truth(schema, "uniqueItems") {
            let words = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
            self.faults.push(Fault::forbidden(path.field("uniqueItems"), words));
        }
    }

    fn extensions(&mut self, path: &Path<'_>, schema: &Tree) {
        if schema.get("x-kubernetes-preserve-unknown-fields") == Some(&Tree::Bool(false)) {
            let path = path.field("x-kubernetes-preserve-unknown-fields");
            self.faults.push(Fault::invalid(path, false, "must be true or undefined"));
        }
        let ty = meta::text(schema, "type");
        let needs_type = |faults: &mut Vec<Fault>, extension: &str, wanted: &str| {
            let words = format!("must be {wanted} if {extension} is specified");
            match ty {
                "" => faults.push(Fault::required(path.field("type"), words)),
                ty if ty != wanted => faults.push(Fault::invalid(path.field("type"), ty, words)),
                _ => return true,
            }
            false
        };
        if let Some(map_type) = schema.get("x-kubernetes-map-type").and_then(Tree::as_str) {
            needs_type(self.faults, "x-kubernetes-map-type", "object");
            if !matches!(map_type, "atomic" | "granular") {
                let path = path.field("x-kubernetes-map-type");
                self.faults.push(Fault::not_supported(path, map_type, &["atomic", "granular"]));
            }
        }
        let list_type = schema.get("x-kubernetes-list-type").and_then(Tree::as_str);
        let keys = meta::list(schema, "x-kubernetes-list-map-keys");
        let Some(list_type) = list_type else {
            if !keys.is_empty() {
                let words = "must be map if x-kubernetes-list-map-keys is non-empty";
                self.faults.push(Fault::required(path.field("x-kubernetes-list-type"), words));
            }
            return;
        };
        let is_list = needs_type(self.faults, "x-kubernetes-list-type", "array");
        let type_path = path.field("x-kubernetes-list-type");
        if !matches!(list_type, "atomic" | "set" | "map") {
            self.faults.push(Fault::not_supported(type_path, list_type, &["atomic", "set", "map"]));
        }
        if !keys.is_empty() && list_type != "map" {
            let words = "must be map if x-kubernetes-list-map-keys is non-empty";
            self.faults.push(Fault::invalid(type_path, list_type, words));
        }
        let Some(items) = schema.get("items").filter(|items| items.is_object()) else {
            if list_type == "map" {
                let words = "must have a schema if x-kubernetes-list-type is map";
                self.faults.push(Fault::required(path.field("items"), words));
            }
            return;
        };
        if matches!(list_type, "set" | "map") && meta::truth(items, "nullable") {
            let words = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
            self.faults.push(Fault::forbidden(path.field("items.nullable"), words));
        }
        match list_type {
            "set" if is_list => self.set_items(path, items),
            "map" => self.map_items(path, items, keys),
            _ => {}
        }
    }

    /// The entries of a set are compared as wholes.
    fn set_items(&mut self, path: &Path<'_>, items: &Tree) {
        let text = |key: &str| items.get(key).and_then(Tree::as_str);
        let list_type = text("x-kubernetes-list-type");
        let map_type = text("x-kubernetes-map-type");
        let (field, found) = match meta::text(items, "type") {
            "array" if list_type.is_some_and(|ty| ty != "atomic") => ("items.x-kubernetes-list-type", list_type),
            "object" if map_type != Some("atomic") => ("items.x-kubernetes-map-type", map_type),
            _ => return,
        };
        let words = "must be atomic as item of a list with x-kubernetes-list-type=set";
        self.faults.push(Fault::invalid(path.field(field), found.map_or(Tree::Null, Tree::from), words));
    }

    fn map_items(&mut self, path: &Path<'_>, items: &Tree, keys: &[Tree]) {
        let keys_path = path.field("x-kubernetes-list-map-keys");
        if keys.is_empty() {
            let words = "must not be empty if x-kubernetes-list-type is map";
            self.faults.push(Fault::required(keys_path, words));
        }
        let ty = meta::text(items, "type");
        if ty != "object" {
            let words = "must be object if parent array's x-kubernetes-list-type is map";
            return self.faults.push(Fault::invalid(path.field("items.type"), ty, words));
        }
        let mut seen = BTreeSet::new();
        for key in keys.iter().filter_map(Tree::as_str) {
            let all = || Tree::from(keys.to_vec());
            if !seen.insert(key) {
                self.faults.push(Fault::invalid(keys_path, all(), "must not contain duplicate entries"));
            }
            let Some(field) = items.get("properties").and_then(|fields| fields.get(key)) else {
                self.faults.push(Fault::invalid(keys_path, all(), "entries must all be names of item properties"));
                continue;
            };
            let path = path.field("items.properties");
            let path = path.key(key);
            if matches!(meta::text(field, "type"), "array" | "object") {
                let words = "must be a scalar type if parent array's x-kubernetes-list-type is map";
                self.faults.push(Fault::invalid(path.field("type"), ty, words));
            }
            if field.get("default").is_none() && !meta::list(items, "required").iter().any(|name| name == key) {
                let words = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required \
                             property";
                self.faults.push(Fault::required(path.field("default"), words));
            }
            if meta::truth(field, "nullable") {
                let words = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
                self.faults.push(Fault::forbidden(path.field("nullable"), words));
            }
        }
    }

    /// What can be said of rules without understanding them.
    fn rules(&mut self, path: &Path<'_>, schema: &Tree) {
        let has_break = |text: &str| text.contains(['\n', '\r']);
        for (index, rule) in meta::list(schema, "x-kubernetes-validations").iter().enumerate() {
            let path = path.index(index);
            let text = |field: &str| rule.get(field).and_then(Tree::as_str).unwrap_or("");
            let condition = text("rule").trim();
            let message = text("message");
            let faults = &mut *self.faults;
            if condition.is_empty() {
                faults.push(Fault::required(path.field("rule"), "rule is not specified"));
            } else if !message.is_empty() && message.trim().is_empty() {
                faults.push(Fault::invalid(path.field("message"), message, "must be non-empty if specified"));
            } else if has_break(message.trim()) {
                faults.push(Fault::invalid(path.field("message"), message, "must not contain line breaks"));
            } else if has_break(condition) && message.is_empty() {
                let words = "message must be specified if rule contains line breaks";
                faults.push(Fault::required(path.field("message"), words));
            }
            let expression = text("messageExpression");
            if !expression.is_empty() && expression.trim().is_empty() {
                let words = "messageExpression must be non-empty if specified";
                faults.push(Fault::required(path.field("messageExpression"), words));
            }
            if let Some(reason) = rule.get("reason").and_then(Tree::as_str).filter(|reason| !REASONS.contains(reason)) {
                faults.push(Fault::not_supported(path.field("reason"), reason, REASONS));
            }
            let field = text("fieldPath");
            if field.is_empty() {
                continue;
            }
            let words = match field {
                field if field.trim().is_empty() => "must be non-empty if specified",
                field if has_break(field) => "must not contain line breaks",
                field if paths::follow(schema, field, true).is_err() => "must be a valid path",
                _ => continue,
            };
            faults.push(Fault::invalid(path.field("fieldPath"), field, words));
        }
    }
}

/// Finds the faults of all defaults: each must be a right value of its field.
fn check_defaults(path: &Path<'_>, schema: &Tree, faults: &mut Faults) {
    if let Some(default) = schema.get("default").filter(|default| !default.is_null()) {
        let node = Reader::default().node(schema);
        let path = path.field("default");
        let mut pruned = default.clone();
        structural::prune_value(&mut pruned, &node);
        if pruned != *default {
            faults.push(Fault::invalid(path, default.clone(), "must not have unknown fields"));
        }
        structural::faults(default, &node, None, Some(&path), faults);
    }
    if let Some(items) = schema.get("items").filter(|items| items.is_object()) {
        check_defaults(&path.field("items"), items, faults);
    }
    for (name, field) in schema.get("properties").and_then(Tree::as_object).into_iter().flatten() {
        check_defaults(&path.field("properties").key(name), field, faults);
    }
}

/// Names the formats that mean nothing.
pub(super) fn warnings(definition: &Tree) -> Vec<String> {
    let mut formats = Vec::new();
    for version in meta::list(definition, "spec.versions") {
        if let Some(schema) = meta::at(version, "schema.openAPIV3Schema") {
            unknown_formats(schema, &mut formats);
        }
    }
    formats.dedup();
    formats.into_iter().map(|format| format!("unrecognized format {}", quote(format))).collect()
}

fn unknown_formats<'a>(schema: &'a Tree, found: &mut Vec<&'a str>) {
    if let Some(format) = schema.get("format").and_then(Tree::as_str).filter(|format| !format.is_empty()) {
        let ty = match schema.get("type").and_then(Tree::as_str) {
            None => None,
            Some("string") => Some(ValueType::String),
            Some("integer") => Some(ValueType::Integer),
            Some("number") => Some(ValueType::Number),
            Some(_) => Some(ValueType::Object),
        };
        if !structural::is_known_format(ty, format) {
            found.push(format);
        }
    }
    let fields = schema.get("properties").and_then(Tree::as_object).into_iter().flat_map(|fields| fields.values());
    let lists = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|list| schema.get(list)?.as_array()).flatten();
    let single = ["items", "additionalProperties", "not"].into_iter().filter_map(|field| schema.get(field));
    for schema in fields.chain(lists).chain(single) {
        unknown_formats(schema, found);
    }
}
