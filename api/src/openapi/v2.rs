//! The OpenAPI v2 document of all served kinds, for clients without v3 support: `kubectl` up to 1.28, Argo CD, old
//! Helm.
//!
//! It is assembled from one part for the built-in kinds and one per CRD. A part is generated on first request, from the
//! same trees as the v3 documents, and cached compressed. Sets of kinds share parts, so changing a CRD regenerates only
//! one.
//!
//! Clients request the document as protobuf (gnostic's `openapi.v2.Document`), so the JSON form is generated only on
//! request.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io::Read as _;
use std::sync::OnceLock;

use flate2::read::ZlibDecoder;
use serde_json::{Map, json};

use super::{Descriptions, INT_OR_STRING, QUANTITY, VERSION, by_path, describe, pack};
use crate::Tree;
use crate::kinds::{Kind, Kinds};
use crate::protobuf::Writer;
use crate::schema;

/// What a document is written in.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Json,
    Protobuf,
}

/// What the document has of the kinds that were defined together.
#[derive(Default)]
pub(crate) struct Parts {
    json: OnceLock<Part>,
    protobuf: OnceLock<Part>,
}

/// Packed entries of the document's two maps.
struct Part {
    paths: Vec<u8>,
    definitions: Vec<u8>,
}

/// The whole document.
pub(super) fn document(kinds: &Kinds, form: Form) -> Vec<u8> {
    let descriptions = LazyCell::new(Descriptions::unpack);
    let parts =
        kinds.sources().map(|(kinds, parts)| parts.of(form).get_or_init(|| Part::of(kinds, form, &descriptions)));
    let parts: Vec<&Part> = parts.collect();
    let mut out = form.head();
    parts.iter().for_each(|part| unpack_into(&mut out, &part.paths));
    form.turn_to_definitions(&mut out);
    parts.iter().for_each(|part| unpack_into(&mut out, &part.definitions));
    form.end(&mut out);
    out
}

impl Parts {
    fn of(&self, form: Form) -> &OnceLock<Part> {
        match form {
            Form::Json => &self.json,
            Form::Protobuf => &self.protobuf,
        }
    }

    /// Whether the part of the protobuf form was made.
    #[cfg(test)]
    pub(super) fn is_generated(&self) -> bool {
        self.protobuf.get().is_some()
    }
}

impl Part {
    fn of(kinds: &[Kind], form: Form, descriptions: &Descriptions) -> Part {
        let mut paths = Vec::new();
        let mut definitions = Vec::new();
        let mut seen = BTreeSet::new();
        // One group and version after the other: together they may be too large for trees.
        for kinds in by_path(kinds).values() {
            let (found, mut schemas) = describe(kinds, descriptions);
            // What custom kinds refer to beside their own types is in the part of the binary's kinds.
            if !kinds.iter().any(|kind| kind.is_custom()) {
                schemas.close();
            }
            form.add_paths(&mut paths, found.into_iter().map(|(path, item)| (path, path_item(item))));
            let types = schemas.made.into_iter().filter(|(name, _)| seen.insert(name.clone()));
            form.add_definitions(
                &mut definitions,
                types.map(|(name, schema)| {
                    let schema = definition(&name, schema);
                    (name, schema)
                }),
            );
        }
        Part { paths: pack(&paths), definitions: pack(&definitions) }
    }
}

/// Parts are joined by writing one after the other. In JSON each entry ends with a comma, and the last one is taken away; in
/// protobuf each part has a message of its own, for readers merge them.
impl Form {
    fn head(self) -> Vec<u8> {
        match self {
            Form::Json => {
                let info = json!({"title": "Kubernetes", "version": VERSION});
                format!(r#"{{"swagger":"2.0","info":{info},"paths":{{"#).into_bytes()
            }
            Form::Protobuf => {
                let mut out = Writer::default();
                out.bytes(1, b"2.0");
                out.message(2, |info| {
                    info.bytes(1, b"Kubernetes");
                    info.bytes(2, VERSION.as_bytes());
                });
                out.into_bytes()
            }
        }
    }

    fn turn_to_definitions(self, out: &mut Vec<u8>) {
        if let Form::Json = self {
            out.pop_if(|last| *last == b',');
            out.extend(br#"},"definitions":{"#);
        }
    }

    fn end(self, out: &mut Vec<u8>) {
        if let Form::Json = self {
            out.pop_if(|last| *last == b',');
            out.extend(b"}}");
        }
    }

    fn add_paths(self, out: &mut Vec<u8>, paths: impl Iterator<Item = (String, Tree)>) {
        match self {
            Form::Json => paths.for_each(|(path, item)| add_entry(out, &path, &item)),
            Form::Protobuf => add_message(out, 8, |message| {
                paths.for_each(|(path, item)| named(message, 2, &path, |out| write_path_item(out, &item)));
            }),
        }
    }

    fn add_definitions(self, out: &mut Vec<u8>, types: impl Iterator<Item = (String, Tree)>) {
        match self {
            Form::Json => types.for_each(|(name, schema)| add_entry(out, &name, &schema)),
            Form::Protobuf => add_message(out, 9, |message| {
                types.for_each(|(name, schema)| named(message, 1, &name, |out| write_schema(out, &schema)));
            }),
        }
    }
}

fn add_entry(out: &mut Vec<u8>, name: &str, value: &Tree) {
    out.extend(format!("{}:{value},", Tree::from(name)).into_bytes());
}

fn add_message(out: &mut Vec<u8>, number: u32, write: impl FnOnce(&mut Writer)) {
    let mut message = Writer::default();
    message.message(number, write);
    out.extend(message.into_bytes());
}

fn unpack_into(out: &mut Vec<u8>, packed: &[u8]) {
    ZlibDecoder::new(packed).read_to_end(out).expect("data that we compressed can be decompressed");
}

// ----------------------------------------------------------------------------------------------------- from v3 to v2

fn definition(name: &str, schema: Tree) -> Tree {
    let Tree::Object(mut map) = schema else { return schema };
    match name {
        QUANTITY => {
            map.remove("oneOf");
            map.insert("type".to_owned(), "string".into());
        }
        INT_OR_STRING => {
            map.remove("oneOf");
            map.insert("type".to_owned(), "string".into());
        }
        // Without a type, clients take any content.
        _ if schema::short(name) == "JSON" => drop(map.remove("type")),
        _ if map.contains_key(GROUP_VERSION_KIND) && schema::table().get(name).is_none() => return root_of_custom(map),
        _ => {}
    }
    schema_of(Tree::Object(map))
}

const GROUP_VERSION_KIND: &str = "x-kubernetes-group-version-kind";

/// The schema of a custom kind as far as v2 and its clients understand it.
fn root_of_custom(mut map: Map<String, Tree>) -> Tree {
    if map.get("x-kubernetes-preserve-unknown-fields") == Some(&true.into()) {
        map.retain(|key, _| matches!(key.as_str(), "type" | "description" | GROUP_VERSION_KIND));
        return Tree::Object(map);
    }
    part_of_custom(map)
}

fn part_of_custom(mut map: Map<String, Tree>) -> Tree {
    let mut made = Map::new();
    if let Some(Tree::Array(all)) = map.get_mut("allOf")
        && let [Tree::Object(only)] = all.as_mut_slice()
        && only.contains_key("$ref")
    {
        made.extend(schema_of(Tree::Object(std::mem::take(only))).as_object().cloned().unwrap_or_default());
    }
    let is = |key: &str| map.get(key) == Some(&true.into());
    let dropped: &[&str] = match () {
        // Clients would refuse null, or the fields that nobody knows.
        () if is("nullable") => &["type", "items", "properties", "nullable"],
        () if is("x-kubernetes-preserve-unknown-fields") => &["type", "items", "properties"],
        () => &[],
    };
    map.retain(|key, _| !matches!(key.as_str(), "allOf" | "anyOf" | "oneOf" | "not" | "default"));
    map.retain(|key, _| !dropped.contains(&key.as_str()));
    for (key, value) in map {
        let part = |value: Tree| match value {
            Tree::Object(map) => part_of_custom(map),
            other => other,
        };
        let value = match (key.as_str(), value) {
            ("properties", Tree::Object(fields)) => {
                fields.into_iter().map(|(name, field)| (name, part(field))).collect::<Map<_, _>>().into()
            }
            ("items" | "additionalProperties", value) => part(value),
            (_, value) => value,
        };
        made.insert(key, value);
    }
    Tree::Object(made)
}

/// A schema with v2's references, which stand beside a description.
fn schema_of(schema: Tree) -> Tree {
    let Tree::Object(map) = schema else { return schema };
    let mut made = Map::new();
    for (key, value) in map {
        match (key.as_str(), value) {
            ("$ref", Tree::String(target)) => {
                made.insert(key, target.replace("#/components/schemas/", "#/definitions/").into());
            }
            ("allOf", Tree::Array(mut all)) => {
                if let Some(Tree::Object(only)) = all.pop().map(schema_of) {
                    made.extend(only);
                }
            }
            ("default", _) => {}
            ("properties", Tree::Object(properties)) => {
                let properties: Map<_, _> =
                    properties.into_iter().map(|(name, property)| (name, schema_of(property))).collect();
                made.insert(key, properties.into());
            }
            ("items" | "additionalProperties", value) => drop(made.insert(key, schema_of(value))),
            (_, value) => drop(made.insert(key, value)),
        }
    }
    Tree::Object(made)
}

fn path_item(item: Tree) -> Tree {
    let Tree::Object(map) = item else { return item };
    let made = map.into_iter().map(|(key, value)| {
        let value = if key == "parameters" { parameters(value) } else { operation(value) };
        (key, value)
    });
    Tree::Object(made.collect())
}

fn operation(operation: Tree) -> Tree {
    let Tree::Object(mut map) = operation else { return operation };
    let mut all = match map.remove("parameters").map(parameters) {
        Some(Tree::Array(all)) => all,
        _ => Vec::new(),
    };
    let media = |content: &Tree| -> Tree {
        content.as_object().into_iter().flatten().map(|(media, _)| media.as_str()).collect()
    };
    let schema = |content: &Tree| {
        let first = content.as_object().and_then(|content| content.values().next());
        first.and_then(|first| first.get("schema")).cloned().map(schema_of)
    };
    if let Some(body) = map.remove("requestBody") {
        map.insert("consumes".to_owned(), media(&body["content"]));
        let mut parameter = json!({"in": "body", "name": "body"});
        if let (Some(schema), Tree::Object(map)) = (schema(&body["content"]), &mut parameter) {
            if body["required"] == true {
                map.insert("required".to_owned(), true.into());
            }
            map.insert("schema".to_owned(), schema);
        }
        all.push(parameter);
    }
    if !all.is_empty() {
        map.insert("parameters".to_owned(), all.into());
    }
    if let Some(Tree::Object(responses)) = map.get_mut("responses") {
        let mut produces = None;
        for response in responses.values_mut() {
            let Tree::Object(response) = response else { continue };
            if let Some(content) = response.remove("content") {
                produces.get_or_insert_with(|| media(&content));
                response.extend(schema(&content).map(|schema| ("schema".to_owned(), schema)));
            }
        }
        map.extend(produces.map(|produces| ("produces".to_owned(), produces)));
    }
    Tree::Object(map)
}

fn parameters(parameters: Tree) -> Tree {
    let Tree::Array(list) = parameters else { return parameters };
    let flat = list.into_iter().map(|parameter| match parameter {
        Tree::Object(mut map) => {
            if let Some(Tree::Object(schema)) = map.remove("schema") {
                map.extend(schema);
            }
            Tree::Object(map)
        }
        other => other,
    });
    flat.collect()
}

// ---------------------------------------------------------------------------------------------------------- protobuf

fn write_schema(out: &mut Writer, schema: &Tree) {
    text(out, 1, &schema["$ref"]);
    text(out, 2, &schema["format"]);
    text(out, 4, &schema["description"]);
    for name in schema["required"].as_array().into_iter().flatten() {
        text(out, 19, name);
    }
    if schema["additionalProperties"].is_object() {
        out.message(21, |item| item.message(1, |out| write_schema(out, &schema["additionalProperties"])));
    }
    if schema["type"].is_string() {
        out.message(22, |types| text(types, 1, &schema["type"]));
    }
    if schema["items"].is_object() {
        out.message(23, |items| items.message(1, |out| write_schema(out, &schema["items"])));
    }
    if schema["properties"].is_object() {
        out.message(25, |properties| {
            for (name, property) in fields(&schema["properties"]) {
                named(properties, 1, name, |out| write_schema(out, property));
            }
        });
    }
    write_extensions(out, 31, schema);
}

fn write_path_item(out: &mut Writer, item: &Tree) {
    for (number, method) in [(2, "get"), (3, "put"), (4, "post"), (5, "delete"), (8, "patch")] {
        if item[method].is_object() {
            out.message(number, |out| write_operation(out, &item[method]));
        }
    }
    write_parameters(out, 9, &item["parameters"]);
}

fn write_operation(out: &mut Writer, operation: &Tree) {
    texts(out, 1, &operation["tags"]);
    text(out, 5, &operation["operationId"]);
    texts(out, 6, &operation["produces"]);
    texts(out, 7, &operation["consumes"]);
    write_parameters(out, 8, &operation["parameters"]);
    out.message(9, |responses| {
        for (code, response) in fields(&operation["responses"]) {
            named(responses, 1, code, |value| {
                value.message(1, |out| {
                    text(out, 1, &response["description"]);
                    if response["schema"].is_object() {
                        out.message(2, |item| item.message(1, |out| write_schema(out, &response["schema"])));
                    }
                });
            });
        }
    });
    write_extensions(out, 13, operation);
}

fn write_parameters(out: &mut Writer, number: u32, parameters: &Tree) {
    for parameter in parameters.as_array().into_iter().flatten() {
        // An item is a parameter (1) or a reference; a parameter has a body (1) or none (2); one without a body stands
        // in the header, a form, the query (3) or the path (4).
        out.message(number, |item| {
            item.message(1, |item| match parameter["in"].as_str() {
                Some("body") => item.message(1, |out| {
                    text(out, 2, &parameter["name"]);
                    text(out, 3, &parameter["in"]);
                    flag(out, 4, &parameter["required"]);
                    out.message(5, |out| write_schema(out, &parameter["schema"]));
                }),
                Some("path") => item.message(2, |item| item.message(4, |out| write_simple(out, parameter, 5))),
                _ => item.message(2, |item| item.message(3, |out| write_simple(out, parameter, 6))),
            });
        });
    }
}

fn write_simple(out: &mut Writer, parameter: &Tree, type_number: u32) {
    flag(out, 1, &parameter["required"]);
    text(out, 2, &parameter["in"]);
    text(out, 3, &parameter["description"]);
    text(out, 4, &parameter["name"]);
    text(out, type_number, &parameter["type"]);
}

fn write_extensions(out: &mut Writer, number: u32, of: &Tree) {
    for (key, value) in fields(of).filter(|(key, _)| key.starts_with("x-")) {
        // The value is YAML text, and JSON is YAML.
        named(out, number, key, |any| any.bytes(2, format!("{value}\n").as_bytes()));
    }
}

fn named(out: &mut Writer, number: u32, name: &str, value: impl FnOnce(&mut Writer)) {
    out.message(number, |entry| {
        entry.bytes(1, name.as_bytes());
        entry.message(2, value);
    });
}

fn fields(of: &Tree) -> impl Iterator<Item = (&str, &Tree)> {
    of.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

fn text(out: &mut Writer, number: u32, value: &Tree) {
    if let Some(value) = value.as_str() {
        out.bytes(number, value.as_bytes());
    }
}

fn texts(out: &mut Writer, number: u32, values: &Tree) {
    for value in values.as_array().into_iter().flatten() {
        text(out, number, value);
    }
}

fn flag(out: &mut Writer, number: u32, value: &Tree) {
    if *value == true {
        out.varint(number, 1);
    }
}
