//! Converts a Secret's `stringData` to `data`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Tree, json};

/// Turns a Secret's `stringData` into `data`, as the API server does. Only `data` is stored, so a key that a later manifest
/// leaves out of `stringData` can be removed only there.
pub fn encode_string_data(manifest: &mut Tree) {
    if manifest["kind"] != "Secret" || manifest["apiVersion"] != "v1" {
        return;
    }
    let Some(Tree::Object(plain)) = manifest.as_object_mut().and_then(|fields| fields.shift_remove("stringData"))
    else {
        return;
    };
    if !manifest["data"].is_object() {
        manifest["data"] = json!({});
    }
    for (key, value) in plain {
        // A value that is no text is refused by the server, which needs to see it.
        manifest["data"][key] = value.as_str().map_or_else(|| value.clone(), |text| json!(STANDARD.encode(text)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_encoded_and_win_over_data() {
        let secret = |fields: Tree| {
            let mut tree = json!({"apiVersion": "v1", "kind": "Secret"});
            tree.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            tree
        };
        for (before, after) in [
            (json!({"stringData": {"a": "x"}}), json!({"data": {"a": "eA=="}})),
            (
                json!({"stringData": {"a": "x"}, "data": {"a": "eQ==", "b": "eg=="}}),
                json!({"data": {"a": "eA==", "b": "eg=="}}),
            ),
            (json!({"stringData": {"a": 1}}), json!({"data": {"a": 1}})),
            (json!({"data": {"a": "eQ=="}}), json!({"data": {"a": "eQ=="}})),
        ] {
            let mut tree = secret(before);
            encode_string_data(&mut tree);
            assert_eq!(tree, secret(after));
        }
        let mut other = json!({"apiVersion": "v1", "kind": "ConfigMap", "stringData": {"a": "x"}});
        encode_string_data(&mut other);
        assert!(other["stringData"].is_object());
    }
}
