//! Tests of the OpenAPI documents.

use super::*;
use dhow_types::ColdSort as _;

fn document(path: &str) -> Tree {
    serde_json::from_slice(&v3_document(Kinds::built_in(), path).unwrap()).unwrap()
}

/// All texts under a key, anywhere in a tree.
fn find<'a>(tree: &'a Tree, key: &str, found: &mut Vec<&'a Tree>) {
    match tree {
        Tree::Object(map) => {
            found.extend(map.get(key));
            map.values().for_each(|value| find(value, key, found));
        }
        Tree::Array(list) => list.iter().for_each(|value| find(value, key, found)),
        _ => {}
    }
}

#[test]
fn each_group_has_a_document_whose_references_hold() {
    let index = v3_index(Kinds::built_in());
    let paths = index["paths"].as_object().unwrap();
    assert!(paths.contains_key("api/v1") && paths.contains_key("apis/apps/v1"));
    for (path, entry) in paths {
        let url = entry["serverRelativeURL"].as_str().unwrap();
        assert_eq!(url, format!("/openapi/v3/{path}?hash={}", v3_hash(Kinds::built_in(), path).unwrap()));
        let document = document(path);
        let schemas = document["components"]["schemas"].as_object().unwrap();
        let mut references = Vec::new();
        find(&document, "$ref", &mut references);
        assert!(!references.is_empty());
        // A schema of schemas has a field of that name.
        for reference in references.into_iter().filter_map(Tree::as_str) {
            let name = reference.strip_prefix("#/components/schemas/").unwrap();
            assert!(schemas.contains_key(name), "{path}: {name}");
        }
        let mut ids = Vec::new();
        find(&document["paths"], "operationId", &mut ids);
        let count = ids.len();
        ids.cold_sort_by_key(|id| id.as_str());
        ids.dedup();
        assert_eq!(ids.len(), count, "{path}: an operationId stands twice");
    }
    assert!(v3_document(Kinds::built_in(), "apis/none/v1").is_none());
}

#[test]
fn kubectl_finds_what_it_looks_for() {
    let document = document("apis/apps/v1");
    let path = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"];
    let patch = &path["patch"];
    let kind = json!({"group": "apps", "kind": "Deployment", "version": "v1"});
    assert_eq!(patch["x-kubernetes-group-version-kind"], kind);
    assert_eq!(patch["x-kubernetes-action"], "patch");
    let has = |name: &str| patch["parameters"].as_array().unwrap().iter().any(|parameter| parameter["name"] == name);
    assert!(has("fieldValidation") && has("dryRun") && has("fieldManager"));
    assert!(patch["requestBody"]["content"].get("application/strategic-merge-patch+json").is_some());
    let scale = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}/scale"];
    assert_eq!(scale["put"]["x-kubernetes-group-version-kind"]["kind"], "Scale");

    let schemas = &document["components"]["schemas"];
    assert_eq!(schemas["io.k8s.api.apps.v1.Deployment"]["x-kubernetes-group-version-kind"], json!([kind]));
    let containers = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
    assert_eq!(containers["x-kubernetes-patch-merge-key"], "name");
    assert_eq!(containers["x-kubernetes-patch-strategy"], "merge");
    assert_eq!(containers["x-kubernetes-list-map-keys"], json!(["name"]));
    assert_eq!(containers["items"], json!({"allOf": [{"$ref": "#/components/schemas/io.k8s.api.core.v1.Container"}]}));
    let ports = &schemas["io.k8s.api.core.v1.ContainerPort"];
    assert_eq!(ports["required"], json!(["containerPort"]));
    assert_eq!(ports["properties"]["protocol"]["default"], "TCP");
}

#[test]
fn every_type_and_field_has_a_description() {
    let descriptions = Descriptions::unpack();
    assert!(!descriptions.0.is_empty(), "build.rs found no descriptions");
    let mut bare = Vec::new();
    for found in table().types() {
        let schemas = Schemas { descriptions: &descriptions, made: BTreeMap::new(), open: BTreeSet::new() };
        for field in &found.fields {
            let is_bare_upstream =
                matches!(found.short_name(), "JSONSchemaProps" | "ExternalDocumentation" | "GroupResource");
            if !is_bare_upstream && schemas.describe(found, field).is_none() {
                bare.push(format!("{}.{}", found.name, field.json));
            }
        }
    }
    assert!(bare.is_empty(), "{bare:?}");
    let words = descriptions.get("io.k8s.api.core.v1.PodSpec", "containers").unwrap();
    assert!(words.starts_with("List of containers"), "{words}");
    let words = descriptions.get("io.k8s.api.core.v1.ContainerPort", "containerPort").unwrap();
    assert!(!words.contains('\\'), "{words}");
}

/// The v2 document, whose references hold.
fn whole_v2(kinds: &Kinds) -> Tree {
    let document: Tree = serde_json::from_slice(&v2(kinds)).unwrap();
    let definitions = document["definitions"].as_object().unwrap();
    let mut references = Vec::new();
    find(&document, "$ref", &mut references);
    for reference in references.into_iter().filter_map(Tree::as_str) {
        let name = reference.strip_prefix("#/definitions/").unwrap();
        assert!(definitions.contains_key(name), "{name}");
    }
    document
}

#[test]
fn the_v2_document_changes_by_parts() {
    let groups = ["a.example.com", "b.example.com", "c.example.com"];
    let kinds = groups.iter().fold(Kinds::built_in().clone(), |kinds, group| kinds.define(&definition(group, 1)));
    let missing = |kinds: &Kinds| kinds.sources().filter(|(_, parts)| !parts.is_generated()).count();
    let first = v2_protobuf(&kinds);
    assert_eq!(missing(&kinds), 0);

    let changed = kinds.define(&definition(groups[1], 2));
    assert_eq!(missing(&changed), 1, "one definition has changed");
    assert_eq!(v2_protobuf(&changed), first);
    assert_eq!(missing(&kinds.undefine("widgets.a.example.com")), 0, "nothing has to be made after a deletion");
}

#[test]
fn the_v2_document_has_the_same_content() {
    let document = whole_v2(Kinds::built_in());
    let spec = &document["definitions"]["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
    assert_eq!(spec["items"], json!({"$ref": "#/definitions/io.k8s.api.core.v1.Container"}));
    assert_eq!(spec["x-kubernetes-patch-merge-key"], "name");
    let patch = &document["paths"]["/api/v1/namespaces/{namespace}/pods/{name}"]["patch"];
    let names: Vec<_> = patch["parameters"].as_array().unwrap().iter().map(|parameter| &parameter["name"]).collect();
    assert_eq!(names, ["dryRun", "fieldManager", "fieldValidation", "force", "body"]);
    assert!(v2_protobuf(Kinds::built_in()).starts_with(b"\x0a\x032.0"));
}

/// A definition of `widgets.<group>` with a schema that has a bit of everything.
fn definition(group: &str, generation: i64) -> bytes::Bytes {
    let definition = json!({
        "metadata": {"name": format!("widgets.{group}"), "uid": group, "generation": generation},
        "spec": {
            "group": group, "scope": "Namespaced",
            "versions": [{"name": "v1", "served": true, "storage": true,
                "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.port", "statusReplicasPath": ".status.port"}},
                "schema": {"openAPIV3Schema": {
                    "type": "object", "description": "A thing.", "properties": {"spec": {"type": "object", "properties": {
                        "port": {"x-kubernetes-int-or-string": true},
                        "none": {"type": "string", "nullable": true},
                        "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                        "inner": {"type": "object", "x-kubernetes-embedded-resource": true, "properties": {}},
                    }}},
                }},
            }],
        },
        "status": {
            "acceptedNames": {"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"},
            "conditions": [{"type": "Established", "status": "True"}],
        },
    });
    definition.to_string().into()
}

#[test]
fn a_custom_kind_has_the_schema_of_its_definition() {
    let kinds = Kinds::built_in().define(&definition("example.com", 1));
    let document: Tree = serde_json::from_slice(&v3_document(&kinds, "apis/example.com/v1").unwrap()).unwrap();
    let widget = &document["components"]["schemas"]["com.example.v1.Widget"];
    assert_eq!(widget["description"], "A thing.");
    assert_eq!(widget["x-kubernetes-group-version-kind"][0]["kind"], "Widget");
    let spec = &widget["properties"]["spec"]["properties"];
    assert_eq!(spec["port"]["anyOf"], json!([{"type": "integer"}, {"type": "string"}]));
    assert_eq!(spec["inner"]["required"], json!(["apiVersion", "kind"]));
    let patch = &document["paths"]["/apis/example.com/v1/namespaces/{namespace}/widgets/{name}"]["patch"];
    assert!(patch["requestBody"]["content"].get("application/strategic-merge-patch+json").is_none());
    let definitions = &whole_v2(&kinds)["definitions"];
    let spec = &definitions["com.example.v1.Widget"]["properties"]["spec"]["properties"];
    assert_eq!((&spec["none"], &spec["any"]["type"], spec["port"].get("anyOf")), (&json!({}), &Tree::Null, None));
    assert_eq!(definitions["com.example.v1.WidgetList"]["properties"]["items"]["type"], "array");

    let again = kinds.define(&definition("example.com", 1));
    let of = |kinds: &Kinds, path: &str| v3_hash(kinds, path).unwrap().to_owned();
    assert_eq!(of(&again, "apis/example.com/v1"), of(&kinds, "apis/example.com/v1"));
    let changed = kinds.define(&definition("example.com", 2));
    assert_ne!(of(&changed, "apis/example.com/v1"), of(&kinds, "apis/example.com/v1"));
    assert_eq!(of(&changed, "apis/apps/v1"), of(&kinds, "apis/apps/v1"));
}
