//! Applies the YAML 1.1 booleans that Kubernetes accepts (`yes`, `off`) to a tree from the YAML 1.2 reader.
//!
//! An unquoted word stays a string where the schema expects one, although Kubernetes rejects it there.

use super::read;
use crate::Tree;
use crate::schema::{Alternative, FieldType, Schema, Type, table};
use crate::structural::{Additional, Node, ValueType};

/// The value of a word that is a boolean in YAML 1.1 but a string in YAML 1.2.
pub(super) fn boolean(word: &str) -> Option<bool> {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false),
        _ => None,
    }
}

/// Converts the unquoted boolean words in `tree`, which was read from `body`.
pub(super) fn read_booleans(tree: &mut Tree, body: &[u8], schema: Schema<'_>) {
    if !has_boolean_word(tree) {
        return;
    }
    // A tree does not record quotes, so the body is read again. Both trees have the same shape.
    let Some(converted) = read::yaml_with_booleans(body) else { return };
    match schema {
        Schema::Type(expected) => object(tree, &converted, expected),
        Schema::Custom(structural) => custom(tree, &converted, structural.root(), true),
        Schema::Unknown => {}
    }
}

fn has_boolean_word(tree: &Tree) -> bool {
    match tree {
        Tree::String(text) => boolean(text).is_some(),
        Tree::Array(entries) => entries.iter().any(has_boolean_word),
        Tree::Object(map) => map.values().any(has_boolean_word),
        _ => false,
    }
}

fn object(tree: &mut Tree, converted: &Tree, expected: &Type) {
    for (key, value) in tree.as_object_mut().into_iter().flatten() {
        match expected.field(key).map(|field| &field.ty) {
            // `default` and `example` in a CRD have the type that is declared next to them.
            Some(FieldType::Json) if converted["type"] == "boolean" => value.clone_from(&converted[key]),
            Some(ty) => built_in(value, &converted[key], ty),
            None => {}
        }
    }
}

fn built_in(value: &mut Tree, converted: &Tree, ty: &FieldType) {
    match (ty, &mut *value) {
        (FieldType::Bool | FieldType::ObjectOr(_, Alternative::Truth), Tree::String(_)) | (FieldType::Raw, _) => {
            value.clone_from(converted);
        }
        (FieldType::Object(name) | FieldType::ObjectOr(name, _), Tree::Object(_)) => {
            if let Some(expected) = table().get(name) {
                object(value, converted, expected);
            }
        }
        (FieldType::List(entry), Tree::Array(values)) => {
            values.iter_mut().enumerate().for_each(|(index, value)| built_in(value, &converted[index], entry));
        }
        (FieldType::Map(entry), Tree::Object(values)) => {
            values.iter_mut().for_each(|(key, value)| built_in(value, &converted[key], entry));
        }
        _ => {}
    }
}

fn custom(value: &mut Tree, converted: &Tree, node: &Node, is_resource: bool) {
    let child = |value: &mut Tree, converted: &Tree, node: Option<&Node>| match node {
        Some(node) => custom(value, converted, node, node.is_embedded),
        None => value.clone_from(converted),
    };
    match value {
        Tree::Object(map) => {
            let additional = if let Additional::Of(node) = &node.additional { Some(&**node) } else { None };
            for (key, value) in map {
                match key.as_str() {
                    "apiVersion" | "kind" if is_resource => {}
                    "metadata" if is_resource => built_in(value, &converted[key], &OBJECT_META),
                    _ => child(value, &converted[key], node.field(key).or(additional)),
                }
            }
        }
        Tree::Array(values) => {
            for (index, value) in values.iter_mut().enumerate() {
                child(value, &converted[index], node.items.as_deref());
            }
        }
        _ if node.ty == Some(ValueType::String) || node.is_int_or_string => {}
        _ => value.clone_from(converted),
    }
}

const OBJECT_META: FieldType = FieldType::Object("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");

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
