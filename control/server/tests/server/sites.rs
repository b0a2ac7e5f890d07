//! Sites: their validation, and the labels and taints of join tokens.

use crate::identity::{join_as, joiner};
use crate::rig::{admin, get, request, start, with_certificate};
use dhow_api::meta;
use dhow_api::site::{LABEL, PATH, Profile};
use dhow_pki::token::{NODE_LABELS, NODE_TAINTS};
use http::Method;
use serde_json::{Value, json};

const NODES: &str = "/api/v1/nodes";

#[tokio::test(flavor = "multi_thread")]
async fn a_site_gets_defaults_and_mistakes_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let site = |name: &str, spec: Value| json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": spec});
    for (tree, fault) in [
        (site("x", json!({"replacePodsAfter": "never"})), "must be Never, or a duration"),
        (site("x", json!({"replacePodsAfter": "-5m"})), "must be Never, or a duration"),
        (site("x", json!({"heartbeatInterval": "0s"})), "must be a duration from 1s to 600s"),
        (site("x", json!({"heartbeatInterval": "11m"})), "must be a duration from 1s to 600s"),
        (site("x", json!({"statusInterval": "1d"})), "must be a duration from 10s to 86400s"),
        (site("x", json!({"sharedServices": ["db"]})), "must be NAMESPACE/NAME"),
        (site(&"x".repeat(64), json!({})), "at most 63 characters"),
        (site("a", json!({"replacePodsAfter": "Never", "sharedServices": ["a/db", "b/*"]})), ""),
        (site("b", json!({"replacePodsAfter": "720h", "heartbeatInterval": "1m30s"})), ""),
        (site("plain", Value::Null), ""),
    ] {
        let (code, answer) = request(&client, Method::POST, PATH, Some(tree)).await;
        let wanted = if fault.is_empty() { 201 } else { 422 };
        assert!(code == wanted && meta::text(&answer, "message").contains(fault), "{answer}");
    }
    let plain = get(&client, &format!("{PATH}/plain")).await;
    assert_eq!((plain["spec"].as_object().unwrap().len(), Profile::of(&plain)), (3, Profile::default()));

    // The built-in definition was stored without validation.
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/sites.dhow.dev";
    let mut copy = get(&client, path).await;
    copy["metadata"] = json!({"name": "sites.example.com"});
    copy["spec"]["group"] = "example.com".into();
    let (code, answer) = request(&client, Method::POST, path.rsplit_once('/').unwrap().0, Some(copy)).await;
    assert_eq!(code, 201, "{answer}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_in_the_settings_of_waves_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let custom = |kind: &str, spec: Value| {
        let tree = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": kind, "metadata": {"name": "x"}, "spec": spec});
        (format!("/apis/dhow.dev/v1alpha1/{}s", kind.to_lowercase()), tree)
    };
    let update = |spec: Value| custom("AgentUpdate", spec);
    let site =
        |zone: &str| custom("Site", json!({"updateWindow": {"start": "22:00", "end": "4:00", "timeZone": zone}}));
    let set = |key: &str, strategy: &str| {
        let tree = json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
            "metadata": {"name": "x", "annotations": {key: "true"}},
            "spec": {"selector": {"matchLabels": {"a": "b"}}, "updateStrategy": {"type": strategy}, "template": {
                "metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}});
        ("/apis/apps/v1/namespaces/default/daemonsets".to_owned(), tree)
    };
    // The built-in definition was stored without validation.
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let mut copy = get(&client, &format!("{definitions}/agentupdates.dhow.dev")).await;
    copy["metadata"] = json!({"name": "agentupdates.example.com"});
    copy["spec"]["group"] = "example.com".into();
    for ((path, tree), fault) in [
        (update(json!({"version": "latest"})), "must be a version such as"),
        (update(json!({"version": "1.0.0", "nodeSelector": {"role": "till"}})), "put labels under matchLabels"),
        (update(json!({"version": "1.0.0", "waves": {"batchSize": 0}})), "spec.waves.batchSize"),
        (update(json!({"version": "1.0.0", "waves": {"firstSites": ["x"], "pause": "1h"}})), ""),
        (site("Berlin"), "must be an IANA time zone"),
        (site("Europe/Berlin"), ""),
        (set("dhow.dev/waves-approval", "RollingUpdate"), "needs the annotation dhow.dev/waves"),
        (set("dhow.dev/waves", "OnDelete"), "must be RollingUpdate"),
        (set("dhow.dev/waves", "RollingUpdate"), ""),
        ((definitions.to_owned(), copy), ""),
    ] {
        let (code, answer) = request(&client, Method::POST, &path, Some(tree)).await;
        let wanted = if fault.is_empty() { 201 } else { 422 };
        assert!(code == wanted && meta::text(&answer, "message").contains(fault), "{answer}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_keeps_the_site_labels_and_taints_of_its_token() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (admin, own) = (admin(&server), format!("{NODES}/n1"));
    let labels = format!("{LABEL}=shop,role=till,node-role.kubernetes.io/edge=");
    let token = joiner(&server, json!({NODE_LABELS: labels, NODE_TAINTS: "edge=true:NoSchedule"})).await;
    let node = with_certificate(&server, join_as(&token, "n1").await.unwrap());
    let summary = async || {
        let tree = get(&admin, &own).await;
        let mut taints = meta::list(&tree, "spec.taints").to_vec();
        taints.retain(|taint| taint["key"] == "edge");
        (tree["metadata"]["labels"].clone(), taints)
    };
    let labels = json!({LABEL: "shop", "role": "till", "node-role.kubernetes.io/edge": "", "own": "1"});
    let wanted = (labels, vec![json!({"key": "edge", "value": "true", "effect": "NoSchedule"})]);
    // The second time, the agent registers again after its Node was deleted.
    for _ in 0..2 {
        request(&admin, Method::DELETE, &own, None).await;
        let tree = json!({"metadata": {"name": "n1", "labels": {"role": "office", "own": "1"}},
            "spec": {"taints": [{"key": "edge", "value": "false", "effect": "NoSchedule"}]}});
        node.create(NODES, &tree).await.unwrap();
        assert_eq!(summary().await, wanted);
    }
    for (path, patch, code) in [
        ("", json!({"metadata": {"labels": {LABEL: "other", "role": null}}}), 200),
        ("/status", json!({"metadata": {"labels": {LABEL: "other"}}, "spec": {"taints": null}}), 200),
        ("", json!({"spec": {"taints": null}}), 403),
    ] {
        assert_eq!(request(&node, Method::PATCH, &format!("{own}{path}"), Some(patch)).await.0, code);
        assert_eq!(summary().await, wanted);
    }
    let select = |name: &str| format!("?fieldSelector=metadata.name%3D{name}");
    for (rest, code) in
        [(select("shop"), 200), (select("other"), 403), ("/other".to_owned(), 403), (String::new(), 403)]
    {
        assert_eq!(request(&node, Method::GET, &format!("{PATH}{rest}"), None).await.0, code, "{rest}");
    }
    let moved = json!({"metadata": {"labels": {LABEL: "other"}}});
    assert_eq!(request(&admin, Method::PATCH, &own, Some(moved.clone())).await.0, 200);
    let restart = json!({"metadata": {"labels": {LABEL: "shop"}}});
    assert_eq!(request(&node, Method::PATCH, &own, Some(restart)).await.1["metadata"]["labels"][LABEL], "other");

    // A node without a site cannot choose one.
    let plain = with_certificate(&server, join_as(&joiner(&server, json!({})).await, "n2").await.unwrap());
    let refused = plain.create(NODES, &json!({"metadata": {"name": "n2", "labels": {LABEL: "shop"}}})).await;
    assert!(refused.unwrap_err().is(403));
    plain.create(NODES, &json!({"metadata": {"name": "n2"}})).await.unwrap();
    assert_eq!(request(&plain, Method::PATCH, &format!("{NODES}/n2"), Some(moved)).await.0, 403);

    // Nor can it choose its rollout, and another selector needs another approval.
    let (updates, approved) = ("/apis/dhow.dev/v1alpha1/agentupdates", json!({"dhow.dev/rollout-approved": "1.0.0"}));
    let spec = |role| json!({"version": "1.0.0", "nodeSelector": {"matchLabels": {"role": role}}});
    let update = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "AgentUpdate",
        "metadata": {"name": "x", "annotations": approved}, "spec": spec("gateway")});
    admin.create(updates, &update).await.unwrap();
    let labels = json!({"metadata": {"labels": {"role": "gateway", "own": "1"}}});
    let (_, stored) = request(&plain, Method::PATCH, &format!("{NODES}/n2"), Some(labels)).await;
    assert_eq!(stored["metadata"]["labels"], json!({"own": "1"}));
    for (role, is_approved) in [("gateway", true), ("till", false)] {
        let (_, stored) =
            request(&admin, Method::PATCH, &format!("{updates}/x"), Some(json!({"spec": spec(role)}))).await;
        assert_eq!(stored["metadata"]["annotations"] == approved, is_approved, "{stored}");
    }

    let broken = join_as(&joiner(&server, json!({NODE_TAINTS: "edge"})).await, "n3").await.unwrap_err();
    assert!(broken.is(400) && broken.to_string().contains("invalid node taint `edge`"), "{broken}");
    server.stop().await;
}
