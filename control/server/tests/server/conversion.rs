//! A conversion webhook in a separate process: objects in both versions, and invalid responses.

use crate::rig::{Program, admin, get, request, start};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use http::Method;
use serde_json::{Value, json};

const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/shelves.example.com";
const V1: &str = "/apis/example.com/v1/namespaces/default/shelves";
const V2: &str = "/apis/example.com/v2/namespaces/default/shelves";

/// Two versions, of which one is stored, and where to convert them.
fn definition(stored: &str, program: &Program) -> Value {
    let version = |name: &str, field: &str, spec: Value| {
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": spec}}});
        json!({"name": name, "served": true, "storage": name == stored, "schema": {"openAPIV3Schema": schema},
            "selectableFields": [{"jsonPath": field}]})
    };
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
    "metadata": {"name": "shelves.example.com"},
    "spec": {
        "group": "example.com", "scope": "Namespaced",
        "names": {"plural": "shelves", "singular": "shelf", "kind": "Shelf", "listKind": "ShelfList"},
        "versions": [
            version("v1", ".spec.size", json!({"size": {"type": "string"}})),
            version("v2", ".spec.width", json!({"width": {"type": "integer"}, "height": {"type": "integer"}})),
        ],
        "conversion": {"strategy": "Webhook", "webhook": {
            "conversionReviewVersions": ["v1"],
            "clientConfig": {"url": at(program, "convert"), "caBundle": STANDARD.encode(&program.ca_pem)},
        }},
    }})
}

/// The version of what is at a path.
fn shown_as(path: &str) -> Value {
    if path == V1 { "example.com/v1".into() } else { "example.com/v2".into() }
}

fn at(program: &Program, path: &str) -> String {
    format!("https://localhost:{}/{path}", program.port)
}

#[tokio::test]
async fn a_program_converts_between_the_versions_of_a_kind() {
    let Some(program) = Program::start("converter.py", "localhost", None) else { return };
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let (definitions, _) = DEFINITION.rsplit_once('/').unwrap();
    assert_eq!(request(&client, Method::POST, definitions, Some(definition("v1", &program))).await.0, 201);

    let shelf =
        json!({"apiVersion": "example.com/v1", "kind": "Shelf", "metadata": {"name": "wide"}, "spec": {"size": "3x4"}});
    assert_eq!(request(&client, Method::POST, V1, Some(shelf)).await.0, 201);
    let (one, two) = (json!({"size": "3x4"}), json!({"width": 3, "height": 4}));
    let is_in_both = async |one: &Value, two: &Value| {
        for (path, spec) in [(V1, one), (V2, two)] {
            let shown = get(&client, &format!("{path}/wide")).await;
            assert_eq!((&shown["apiVersion"], &shown["spec"]), (&shown_as(path), spec));
            assert_eq!(get(&client, path).await["items"], json!([shown]));
        }
    };
    is_in_both(&one, &two).await;
    // What was stored in one version, when the other is the one to store.
    let changed = Some(json!({"spec": definition("v2", &program)["spec"]}));
    assert_eq!(request(&client, Method::PATCH, DEFINITION, changed).await.0, 200);
    is_in_both(&one, &two).await;
    let before = get(&client, V2).await["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    let wider = Some(json!({"spec": {"size": "5x4"}}));
    assert_eq!(request(&client, Method::PATCH, &format!("{V1}/wide"), wider).await.0, 200);
    is_in_both(&json!({"size": "5x4"}), &json!({"width": 5, "height": 4})).await;

    // Fields select objects as their version has them, not as they are stored.
    for (path, field, count) in
        [(V1, "spec.size=5x4", 1), (V1, "spec.size=3x4", 0), (V2, "spec.width=5", 1), (V2, "spec.width=3", 0)]
    {
        let found = get(&client, &format!("{path}?fieldSelector={field}")).await;
        assert_eq!(found["items"].as_array().unwrap().len(), count, "{field}");
    }
    let cases = [(V1, "spec.size=5x4", "ADDED"), (V1, "spec.size=3x4", "DELETED"), (V2, "spec.width=5", "ADDED")];
    let watches = cases.map(|(path, field, seen)| {
        let watch = format!("{path}?watch=1&timeoutSeconds=1&resourceVersion={before}&fieldSelector={field}");
        let client = &client;
        async move {
            let event = get(client, &watch).await;
            assert_eq!((&event["type"], &event["object"]["apiVersion"]), (&json!(seen), &shown_as(path)), "{field}");
        }
    });
    join_all(watches).await;

    for (path, query, code, words) in [
        ("loses-names", "", 500, "returned invalid converted object at index 0: must have the same name: wide != "),
        (
            "keeps-versions",
            "",
            500,
            "returned invalid converted object at index 0: invalid groupVersion (expected example.com/v1, received \
             example.com/v2)",
        ),
        ("loses-objects", "", 500, "returned 0 objects, expected 1"),
        ("refuses", "", 500, "failed: shelves are out of fashion"),
        ("nowhere", "", 500, "the server could not find the requested resource"),
        ("hangs", "?timeout=1s", 504, "Timeout: request did not complete within the allotted timeout"),
    ] {
        let webhook = json!({"clientConfig": {"url": at(&program, path)}});
        let changed = Some(json!({"spec": {"conversion": {"webhook": webhook}}}));
        assert_eq!(request(&client, Method::PATCH, DEFINITION, changed).await.0, 200);
        let (found, told) = request(&client, Method::GET, &format!("{V1}/wide{query}"), None).await;
        let message = told["message"].as_str().unwrap();
        assert!(found == code && message.contains(words), "{path}: {found} {message}");
        assert_eq!(code == 500, message.starts_with("conversion webhook for example.com/v2, Kind=Shelf "), "{message}");
        // The stored version needs no webhook.
        assert_eq!(get(&client, &format!("{V2}/wide")).await["spec"]["width"], 5, "{path}");
    }
    server.stop().await;
}
