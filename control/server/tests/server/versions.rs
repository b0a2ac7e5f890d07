//! Kinds with a conversion webhook: admission, field ownership and scaling across versions.

use crate::rig::{admin, get, request, start};
use crate::webhooks::{CONFIGURATIONS, Hook, register, serve};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_client::Client;
use http::Method;
use serde_json::{Value, json};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The fields of a Pool's spec that `v1` and `v2` name differently.
const NAMES: [[&str; 2]; 2] = [["size", "replicas"], ["tint", "colour"]];

fn pools(version: &str) -> String {
    format!("/apis/example.com/{version}/namespaces/default/pools")
}

/// Converts Pools; fails for those with the note `inconvertible`.
fn convert(review: &Value) -> Option<Value> {
    let to = usize::from(review["desiredAPIVersion"] == "example.com/v2");
    let mut objects = review["objects"].as_array().unwrap().clone();
    for pool in &mut objects {
        assert!(pool["metadata"]["name"].is_string(), "{pool}");
        if pool["spec"]["note"] == "inconvertible" {
            return Some(json!({"result": {"status": "Failure", "message": "no way"}}));
        }
        pool["apiVersion"] = review["desiredAPIVersion"].clone();
        let Some(spec) = pool.get_mut("spec").map(|spec| spec.as_object_mut().unwrap()) else { continue };
        for names in NAMES {
            if let Some(value) = spec.remove(names[1 - to]) {
                spec.insert(names[to].to_owned(), value);
            }
        }
    }
    Some(json!({"result": {"status": "Success"}, "convertedObjects": objects}))
}

async fn define(client: &Client, hook: &Hook) {
    let version = |at: usize| {
        let (count, colour) = (NAMES[0][at], NAMES[1][at]);
        let spec = json!({count: {"type": "integer"}, colour: {"type": "string"}, "note": {"type": "string"}});
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": spec}}});
        let scale = json!({"specReplicasPath": format!(".spec.{count}"), "statusReplicasPath": ".status.count"});
        json!({"name": format!("v{}", at + 1), "served": true, "storage": at == 0,
            "schema": {"openAPIV3Schema": schema}, "subresources": {"scale": scale}})
    };
    let definition = json!({"metadata": {"name": "pools.example.com"}, "spec": {
        "group": "example.com", "scope": "Namespaced", "names": {"plural": "pools", "kind": "Pool"},
        "versions": [version(0), version(1)],
        "conversion": {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"],
            "clientConfig": hook.config()}},
    }});
    client.create(DEFINITIONS, &definition).await.unwrap();
}

/// Applies a Pool. Returns the status code and the message of a refusal.
async fn apply(client: &Client, manager: &str, version: &str, name: &str, spec: Value) -> (u16, String) {
    let config = json!({"apiVersion": format!("example.com/{version}"), "kind": "Pool",
        "metadata": {"name": name, "labels": {manager: "yes"}}, "spec": spec});
    let path = format!("{}/{name}?fieldManager={manager}", pools(version));
    let body = Some(("application/apply-patch+yaml", config.to_string().into()));
    let answer = client.request(Method::PATCH, &path, "application/json", body).await.unwrap();
    let status: Value = serde_json::from_slice(&answer.body).unwrap();
    (answer.status.as_u16(), status["message"].as_str().unwrap_or_default().to_owned())
}

async fn spec_in_v2(client: &Client, name: &str) -> Value {
    get(client, &format!("{}/{name}", pools("v2"))).await["spec"].take()
}

#[tokio::test]
async fn managers_of_different_versions_own_the_same_fields() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = &admin(&server);
    define(client, &serve(convert).await).await;
    let conflict = r#"Apply failed with 1 conflict: conflict with "git": .spec.size"#;
    for (name, manager, version, spec, refusal, want) in [
        // A field that its manager drops while it changes versions is removed.
        ("b", "git", "v1", json!({"size": 2, "tint": "red"}), "", json!({"replicas": 2, "colour": "red"})),
        ("b", "git", "v2", json!({"replicas": 2}), "", json!({"replicas": 2})),
        // Another value is a conflict.
        ("c", "git", "v1", json!({"size": 2}), "", json!({"replicas": 2})),
        ("c", "other", "v2", json!({"replicas": 5}), conflict, json!({"replicas": 2})),
        // A shared field stays until its last manager drops it.
        ("d", "git", "v1", json!({"tint": "red"}), "", json!({"colour": "red"})),
        ("d", "other", "v2", json!({"colour": "red", "note": "x"}), "", json!({"colour": "red", "note": "x"})),
        ("d", "other", "v2", json!({"note": "x"}), "", json!({"colour": "red", "note": "x"})),
        ("d", "git", "v1", json!({"size": 1}), "", json!({"replicas": 1, "note": "x"})),
    ] {
        assert_eq!(apply(client, manager, version, name, spec.clone()).await.1, refusal, "{name} {spec}");
        assert_eq!(spec_in_v2(client, name).await, want, "{name} {spec}");
    }
    // A patch and a scale in `v2` take the field from the applier of `v1`.
    for (name, below, owner) in [("c", "", r#""edit""#), ("d", "/scale", r#""edit" with subresource "scale""#)] {
        let path = format!("{}/{name}{below}?fieldManager=edit", pools("v2"));
        let (code, patched) = request(client, Method::PATCH, &path, Some(json!({"spec": {"replicas": 7}}))).await;
        assert_eq!((code, &patched["spec"]["replicas"]), (200, &json!(7)));
        let pool = get(client, &format!("{}/{name}", pools("v1"))).await;
        assert!(!pool["metadata"]["managedFields"].to_string().contains("f:size"), "{pool}");
        assert_eq!(get(client, &format!("{}/{name}/scale", pools("v1"))).await["spec"]["replicas"], 7);
        let want = format!("Apply failed with 1 conflict: conflict with {owner} using example.com/v2: .spec.replicas");
        assert_eq!(apply(client, "git", "v1", name, json!({"size": 2})).await, (409, want));
    }
    // Without the webhook an apply cannot find its conflicts, but an update of the stored version goes through.
    let note = json!({"note": "inconvertible"});
    let (code, message) = apply(client, "third", "v1", "c", note.clone()).await;
    assert!(code == 500 && message.ends_with("failed: no way"), "{message}");
    let patched = request(client, Method::PATCH, &format!("{}/c", pools("v1")), Some(json!({"spec": note}))).await;
    assert_eq!(patched.0, 200, "{}", patched.1);
    server.stop().await;
}

fn rules_for_v2() -> Value {
    json!([{"operations": ["CREATE", "UPDATE"], "apiGroups": ["example.com"], "apiVersions": ["v2"],
        "resources": ["pools"]}])
}

async fn bind_policy(client: &Client, kind: &str, mut spec: Value, mut binding: Value) {
    spec["matchConstraints"] = json!({"resourceRules": rules_for_v2()});
    binding["policyName"] = "p".into();
    for (resource, spec) in [("admissionpolicies", spec), ("admissionpolicybindings", binding)] {
        let object = json!({"metadata": {"name": "p"}, "spec": spec});
        client.create(&format!("{CONFIGURATIONS}/{kind}{resource}"), &object).await.unwrap();
    }
}

#[tokio::test]
async fn admission_sees_the_version_that_it_is_registered_for() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = &admin(&server);
    define(client, &serve(convert).await).await;
    assert_eq!(apply(client, "git", "v1", "limit", json!({"size": 5})).await.0, 201);
    let validating = json!({"paramKind": {"apiVersion": "example.com/v2", "kind": "Pool"},
        "validations": [{"expression": "object.spec.replicas <= params.spec.replicas", "message": "too many"}]});
    let binding =
        json!({"validationActions": ["Deny"], "paramRef": {"name": "limit", "parameterNotFoundAction": "Deny"}});
    bind_policy(client, "validating", validating, binding).await;
    let at_least_one = "[JSONPatch{op: 'add', path: '/spec/replicas', value: 1}]";
    let mutating = json!({"reinvocationPolicy": "Never",
        "matchConditions": [{"name": "unset", "expression": "!has(object.spec.replicas)"}],
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": at_least_one}}]});
    bind_policy(client, "mutating", mutating, json!({})).await;
    let paint = serve(|review| {
        assert_eq!(
            (&review["kind"]["version"], &review["object"]["apiVersion"]),
            (&json!("v2"), &json!("example.com/v2"))
        );
        let patch = json!([{"op": "add", "path": "/spec/colour", "value": "blue"}]).to_string();
        Some(json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch)}))
    });
    register(client, "MutatingWebhookConfiguration", &paint.await, json!({"rules": rules_for_v2()})).await;
    let grow_only = serve(|review| {
        let [new, old] = ["object", "oldObject"].map(|field| review[field]["spec"]["replicas"].as_i64());
        Some(json!({"allowed": new >= old, "status": {"message": "it shrinks"}}))
    });
    register(client, "ValidatingWebhookConfiguration", &grow_only.await, json!({"rules": rules_for_v2()})).await;

    assert_eq!(apply(client, "git", "v1", "a", json!({"note": "x"})).await, (201, String::new()));
    let stored = get(client, &format!("{}/a", pools("v1"))).await;
    assert_eq!(stored["spec"], json!({"note": "x", "size": 1, "tint": "blue"}));
    for (version, name, spec, code, words) in [
        ("v2", "big", json!({"replicas": 9}), 422, "too many"),
        ("v1", "big", json!({"size": 9}), 422, "too many"),
        ("v1", "b", json!({"size": 3}), 201, ""),
        ("v1", "b", json!({"size": 2}), 400, "it shrinks"),
        ("v1", "c", json!({"size": 9, "note": "inconvertible"}), 403, "failed: no way"),
    ] {
        let (found, message) = apply(client, "git", version, name, spec.clone()).await;
        assert!(found == code && message.ends_with(words), "{spec}: {found} {message}");
    }
    server.stop().await;
}
