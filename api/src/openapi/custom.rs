//! OpenAPI schemas of custom kinds: the CRD's schema plus the fields that every object has.

use serde_json::{Map, json};

use super::{Schemas, type_name};
use crate::Tree;
use crate::kinds::{Custom, Kind};
use crate::schema::META;

/// Adds the type of a kind and that of its lists.
pub(super) fn add(schemas: &mut Schemas<'_>, kind: &Kind, custom: &Custom) {
    let name = type_name(kind);
    let mut schema = custom.source();
    complete(schemas, &mut schema);
    let map = object(&mut schema);
    let properties = object(map.entry("properties").or_insert_with(|| json!({})));
    add_own(schemas, properties);
    let of = |kind: &str, group: &str, version: &str| json!([{"group": group, "kind": kind, "version": version}]);
    let type_of = |name: &str| of(name, kind.group(), kind.version());
    map.insert("x-kubernetes-group-version-kind".to_owned(), type_of(kind.kind()));
    schemas.put(&name, schema);

    let items = schemas.reference(&name);
    let metadata = schemas.reference(&format!("{META}.ListMeta"));
    let mut list = json!({
        "description": format!("{} is a list of {}", kind.list_kind(), kind.kind()),
        "type": "object",
        "required": ["items"],
        "properties": {"items": {
            "description": format!("List of {}.", kind.plural()), "type": "array", "items": {"allOf": [items]},
        }},
    });
    let properties = object(&mut list["properties"]);
    add_own(schemas, properties);
    properties.insert("metadata".to_owned(), json!({"description": "Standard list metadata.", "allOf": [metadata]}));
    list["x-kubernetes-group-version-kind"] = type_of(&kind.list_kind());
    schemas.put(&format!("{name}List"), list);
}

/// Adds what every object has.
fn add_own(schemas: &mut Schemas<'_>, properties: &mut Map<String, Tree>) {
    for field in ["apiVersion", "kind"] {
        let words = schemas.descriptions.get(&format!("{META}.DeleteOptions"), field).unwrap_or_default();
        properties.insert(field.to_owned(), json!({"description": words, "type": "string"}));
    }
    let words = schemas.descriptions.get("io.k8s.api.core.v1.Pod", "metadata").unwrap_or_default().to_owned();
    let metadata = schemas.reference(&format!("{META}.ObjectMeta"));
    properties.insert("metadata".to_owned(), json!({"description": words, "allOf": [metadata]}));
}

/// Says in OpenAPI's own words what the extensions of a schema mean.
fn complete(schemas: &mut Schemas<'_>, schema: &mut Tree) {
    let Tree::Object(map) = schema else { return };
    if map.get("x-kubernetes-int-or-string") == Some(&true.into()) && !map.contains_key("anyOf") {
        map.insert("anyOf".to_owned(), json!([{"type": "integer"}, {"type": "string"}]));
    }
    for part in ["items", "additionalProperties"] {
        map.get_mut(part).into_iter().for_each(|part| complete(schemas, part));
    }
    let properties = map.get_mut("properties").and_then(Tree::as_object_mut);
    properties.into_iter().flatten().for_each(|(_, property)| complete(schemas, property));
    if map.get("x-kubernetes-embedded-resource") == Some(&true.into()) {
        add_own(schemas, object(map.entry("properties").or_insert_with(|| json!({}))));
        if let Tree::Array(required) = map.entry("required").or_insert_with(|| json!([])) {
            for field in ["apiVersion", "kind"].map(Tree::from) {
                if !required.contains(&field) {
                    required.push(field);
                }
            }
        }
    }
}

fn object(tree: &mut Tree) -> &mut Map<String, Tree> {
    crate::meta::map_of(tree)
}
