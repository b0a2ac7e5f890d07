//! The built-in definitions of the Gateway API: their defaults, their validation and their upgrade.

use crate::rig::{admin, get, request, start, until};
use dhow_api::meta;
use dhow_client::Client;
use http::Method;
use serde_json::{Value, json};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const GROUP: &str = "gateway.networking.k8s.io";

/// The path of a kind's collection, and an object of it. `kind` may start with a version, as in `v1alpha2/TCPRoute`.
fn object(kind: &str, spec: Value) -> (String, Value) {
    let (version, kind) = kind.split_once('/').unwrap_or(("v1", kind));
    let plural = format!("{}s", kind.to_lowercase()).replace("cys", "cies");
    let tree =
        json!({"apiVersion": format!("{GROUP}/{version}"), "kind": kind, "metadata": {"name": "x"}, "spec": spec});
    (format!("/apis/{GROUP}/{version}/namespaces/default/{plural}"), tree)
}

async fn dry_run(client: &Client, kind: &str, spec: Value) -> (u16, Value) {
    let (path, tree) = object(kind, spec);
    request(client, Method::POST, &format!("{path}?dryRun=All&fieldValidation=Strict"), Some(tree)).await
}

/// Sends a merge patch that must succeed.
async fn patch(client: &Client, path: &str, patch: Value) -> Value {
    let (code, answer) = request(client, Method::PATCH, path, Some(patch)).await;
    assert_eq!(code, 200, "{path}: {answer}");
    answer
}

/// The leader stores them, and those of snapshots, without validating their schemas.
#[tokio::test(flavor = "multi_thread")]
async fn the_definitions_are_valid_and_normalized() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let all = get(&client, DEFINITIONS).await;
    let is_ours = |one: &&Value| [GROUP, "snapshot.storage.k8s.io"].contains(&meta::text(one, "spec.group"));
    let ours: Vec<&Value> = meta::list(&all, "items").iter().filter(is_ours).collect();
    assert_eq!(ours.len(), 13);
    for definition in ours {
        let mut spec = definition["spec"].clone();
        spec["group"] = "example.com".into();
        let name = format!("{}.example.com", meta::text(&spec, "names.plural"));
        let copy = json!({"metadata": {"name": name}, "spec": spec});
        let path = format!("{DEFINITIONS}?dryRun=All&fieldValidation=Strict");
        let (code, created) = request(&client, Method::POST, &path, Some(copy)).await;
        assert_eq!(code, 201, "{created}");
        assert_eq!(created["spec"], spec, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_get_defaults_and_mistakes_are_refused_with_their_paths() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let cases: Value = dhow_yaml::from_str(include_str!("gateway_api.yaml")).unwrap();
    for case in cases.as_array().unwrap() {
        let (code, answer) = dry_run(&client, meta::text(case, "kind"), case["spec"].clone()).await;
        match case["refused"].as_str() {
            Some(fault) => {
                let is_named = meta::text(&answer, "message").contains(fault);
                assert!(matches!(code, 400 | 422) && is_named, "{case}: {}", answer["message"]);
            }
            None => {
                assert_eq!(code, 201, "{case}: {}", answer["message"]);
                assert!(case.get("stored").is_none_or(|stored| *stored == answer["spec"]), "{case}: {answer}");
            }
        }
    }
    let (path, misspelled) = object("HTTPRoute", json!({"rules": [{"matchez": []}]}));
    let body = Some(("application/apply-patch+yaml", misspelled.to_string().into()));
    let applied = client.json(Method::PATCH, &format!("{path}/x?fieldManager=m"), body).await;
    assert!(applied.unwrap_err().to_string().contains(".spec.rules[0].matchez: field not declared"));
    let gateway = json!({"gatewayClassName": "other", "listeners": [{"name": "l", "port": 80, "protocol": "HTTP"}]});
    assert_eq!(dry_run(&client, "Gateway", gateway).await.1["status"]["conditions"][0]["reason"], "Pending");
    let rules = |count| json!({"rules": vec![json!({"matches": vec![json!({}); 43]}); count]});
    assert_eq!(dry_run(&client, "HTTPRoute", rules(2)).await.0, 201);
    assert!(meta::text(&dry_run(&client, "HTTPRoute", rules(3)).await.1, "message").contains("at most 128 matches"));
}

/// Replaces the versions of a definition with ones that have this schema.
async fn redefine(client: &Client, plural: &str, versions: &[&str], schema: &Value) -> Value {
    let version = |name: &&str| {
        json!({"name": name, "served": true, "storage": *name == versions[0], "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": schema}})
    };
    let annotations = json!({format!("{GROUP}/bundle-version"): "v1.4.0"});
    let versions: Value = versions.iter().map(version).collect();
    let change = json!({"metadata": {"annotations": annotations}, "spec": {"versions": versions}});
    patch(client, &format!("{DEFINITIONS}/{plural}.{GROUP}"), change).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_replaces_only_built_in_definitions_and_keeps_their_objects_usable() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let released = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    for (plural, versions) in [("gateways", ["v1", "v1beta1"]), ("httproutes", ["v1", "v1beta1"])] {
        redefine(&client, plural, &versions, &released).await;
    }
    redefine(&client, "tlsroutes", &["v1alpha3", "v1"], &released).await;
    let later = json!({"type": "object", "title": "Built into Dhow, revision 999"});
    let kept = [
        redefine(&client, "grpcroutes", &["v1"], &json!({"type": "object"})).await,
        redefine(&client, "udproutes", &["v1"], &later).await,
        get(&client, &format!("{DEFINITIONS}/tcproutes.{GROUP}")).await,
    ];
    let tls = json!({"frontendValidation": {"caCertificateRefs": [{"name": "ca"}]}});
    let listeners = json!([{"name": "Web_1", "port": 80, "protocol": "HTTP"}, {"name": "tls", "port": 443, "protocol": "HTTPS", "tls": tls}]);
    let parents = json!([{"name": "x", "sectionName": "Web_1"}]);
    let rule =
        json!({"matches": [{"path": {"value": "api"}}], "timeouts": {"request": "30"}, "backendRefs": [{"name": "a"}]});
    let objects = [
        object("Gateway", json!({"gatewayClassName": "dhow", "listeners": listeners})),
        object("HTTPRoute", json!({"parentRefs": parents, "rules": [rule]})),
        object("v1alpha3/TLSRoute", json!({"parentRefs": parents})),
    ];
    for (path, tree) in &objects {
        assert_eq!(request(&client, Method::POST, path, Some(tree.clone())).await.0, 201);
    }
    server.stop().await;

    let server = start(dir.path()).await;
    let client = admin(&server);
    for before in kept {
        let after = get(&client, &format!("{DEFINITIONS}/{}", meta::name(&before))).await;
        assert_eq!(after["metadata"]["generation"], before["metadata"]["generation"], "{}", meta::name(&before));
    }
    let [gateway, http, tls] = objects.map(|(path, _)| format!("{}/x", path.replace("v1alpha3", "v1")));
    assert!(get(&client, &gateway).await["spec"]["listeners"][1]["tls"]["frontendValidation"].is_object());
    assert_eq!(get(&client, &tls).await["spec"]["parentRefs"][0]["kind"], "Gateway");
    // The controller reports on a listener whose name is now invalid.
    patch(&client, &gateway, json!({"spec": {"infrastructure": {"labels": {"a": "b"}}}})).await;
    until(&client, &gateway, |it| it["status"]["listeners"][0]["conditions"][0]["observedGeneration"] == 2).await;
    for route in [&http, &tls] {
        let condition = json!({"type": "Accepted", "status": "True", "reason": "Accepted", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let parent = json!({"parentRef": parents[0], "controllerName": "example.com/c", "conditions": [condition]});
        patch(&client, &format!("{route}/status"), json!({"status": {"parents": [parent]}})).await;
    }
    let (code, _) = request(&client, Method::PATCH, &http, Some(json!({"spec": {"hostnames": ["A"]}}))).await;
    assert_eq!(code, 422, "a new mistake is refused");
    for path in [&gateway, &http, &tls] {
        patch(&client, path, json!({"metadata": {"finalizers": ["example.com/f"]}})).await;
        assert_eq!(request(&client, Method::DELETE, path, None).await.0, 200);
        patch(&client, path, json!({"metadata": {"finalizers": null}})).await;
        assert_eq!(get(&client, path).await["code"], 404);
    }
}
