//! Converts a YAML body to a tree, as Kubernetes does, with one exception: a boolean word (`yes`, `off`) stays a string
//! where the schema expects one. Kubernetes rejects it there.

use super::Read;
use crate::Tree;
use crate::field::quote;
use crate::schema::{Alternative, FieldType, Schema, Type, table};
use crate::structural::{self, Additional, ValueType};
use dhow_yaml::{Document, Duplicate, Node, Value};

const OBJECT_META: FieldType = FieldType::Object("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");

pub(super) fn read(body: &[u8], schema: Schema<'_>) -> Result<Read, String> {
    let text = dhow_types::decode_text(body).map_err(|error| format!("yaml: {error}"))?;
    let Document { root, duplicates, .. } = dhow_yaml::document(&text).map_err(|error| format!("yaml: {error}"))?;
    let tree = match schema {
        Schema::Type(expected) => object(&root, expected),
        Schema::Custom(structural) => custom(&root, structural.root(), true),
        Schema::Unknown => root.to_tree(),
    };
    let place = |Duplicate { line, key, .. }: &Duplicate| format!("line {line}: key {} already set in map", quote(key));
    let first_duplicate = duplicates.first().map(place);
    Ok(Read { tree, duplicates: duplicates.into_iter().map(|duplicate| duplicate.path).collect(), first_duplicate })
}

fn object(node: &Node, expected: &Type) -> Tree {
    let declares_boolean = || node.get("type").and_then(Node::as_scalar).is_some_and(|ty| ty.text() == "boolean");
    node.to_tree_with(&|key, child| match key.and_then(|key| expected.field(key)).map(|field| &field.ty) {
        // `default` and `example` in a CRD have the type that is declared next to them.
        Some(FieldType::Json) if declares_boolean() => child.to_tree(),
        Some(ty) => built_in(child, ty),
        None => child.to_tree(),
    })
}

fn built_in(node: &Node, ty: &FieldType) -> Tree {
    match (ty, &node.value) {
        (FieldType::Bool | FieldType::ObjectOr(_, Alternative::Truth), Value::Scalar(_)) | (FieldType::Raw, _) => {
            node.to_tree()
        }
        (FieldType::Object(name) | FieldType::ObjectOr(name, _), Value::Map(_)) => match table().get(name) {
            Some(expected) => object(node, expected),
            None => node.to_tree(),
        },
        (FieldType::List(entry), Value::List(_)) | (FieldType::Map(entry), Value::Map(_)) => {
            node.to_tree_with(&|_, child| built_in(child, entry))
        }
        _ => with_words(node),
    }
}

fn custom(node: &Node, schema: &structural::Node, is_resource: bool) -> Tree {
    if node.as_scalar().is_some() && (schema.ty == Some(ValueType::String) || schema.is_int_or_string) {
        return with_words(node);
    }
    let additional = if let Additional::Of(schema) = &schema.additional { Some(&**schema) } else { None };
    node.to_tree_with(&|key, child| {
        let schema = match key {
            Some("apiVersion" | "kind") if is_resource => return with_words(child),
            Some("metadata") if is_resource => return built_in(child, &OBJECT_META),
            Some(key) => schema.field(key).or(additional),
            None => schema.items.as_deref(),
        };
        schema.map_or_else(|| child.to_tree(), |schema| custom(child, schema, schema.is_embedded))
    })
}

/// Converts a node in which boolean words are strings.
fn with_words(node: &Node) -> Tree {
    match node.as_scalar() {
        Some(scalar) if scalar.is_boolean_word() => scalar.text().into(),
        _ => node.to_tree_with(&|_, child| with_words(child)),
    }
}

#[cfg(test)]
mod tests {
    use crate::decode::{Media, Validation, decode, decode_apply};
    use crate::schema::Schema;
    use crate::structural::{Reader, Structural};
    use serde_json::json;

    #[test]
    fn unquoted_words_are_booleans_unless_a_string_is_expected() {
        let pod = Schema::from("io.k8s.api.core.v1.Pod");
        for (word, expected) in [
            ("yes", Some(true)),
            ("Off", Some(false)),
            ("y", Some(true)),
            ("'yes'", None),
            ("\"no\"", None),
            ("!!str yes", None),
            ("yEs", None),
        ] {
            let body = format!(
                "metadata: {{labels: {{a: on}}}}\nspec:\n  enableServiceLinks: {word}\n  containers: [{{args: [no]}}]"
            );
            let created = decode(body.as_bytes(), Media::Yaml, pod, Validation::Strict);
            assert_eq!(created.is_ok(), expected.is_some(), "{word}");
            for decoded in created.into_iter().chain([decode_apply(body.as_bytes(), pod, Validation::Strict).unwrap()])
            {
                assert_eq!(decoded.tree["spec"]["enableServiceLinks"].as_bool(), expected, "{word}");
                assert_eq!(decoded.tree["metadata"]["labels"]["a"], "on");
                assert_eq!(decoded.tree["spec"]["containers"][0]["args"][0], "no");
            }
        }
    }

    #[test]
    fn merge_keys_are_resolved() {
        let pod = Schema::from("io.k8s.api.core.v1.Pod");
        let body = b"spec:
  containers:
  - &first {name: a, args: [no], stdin: yes, resources: {limits: {memory: 64Mi}}}
  - {<<: *first, name: b}";
        let expected = json!({"name": "b", "args": ["no"], "stdin": true, "resources": {"limits": {"memory": "64Mi"}}});
        for decoded in [decode(body, Media::Yaml, pod, Validation::Strict), decode_apply(body, pod, Validation::Strict)]
        {
            assert_eq!(decoded.unwrap().tree["spec"]["containers"][1], expected);
        }
    }

    #[test]
    fn custom_resources_follow_their_schema() {
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {
            "flags": {"type": "array", "items": {"type": "boolean"}},
            "names": {"type": "object", "additionalProperties": {"type": "string"}},
            "port": {"x-kubernetes-int-or-string": true},
        }});
        let structural = Structural::new("a.test/v1".into(), "A".into(), Reader::default().node(&schema));
        let body = "{apiVersion: a.test/v1, kind: A, metadata: {name: no}, flags: [on, n], names: {a: no}, port: on, free: [yes, 'yes']}";
        let tree = decode(body.as_bytes(), Media::Yaml, Schema::Custom(&structural), Validation::Strict).unwrap().tree;
        let expected = json!({
            "apiVersion": "a.test/v1", "kind": "A", "metadata": {"name": "no"},
            "flags": [true, false], "names": {"a": "no"}, "port": "on", "free": [true, "yes"],
        });
        assert_eq!(tree, expected);
    }
}
