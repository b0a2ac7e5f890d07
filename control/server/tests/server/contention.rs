//! Writes without a `resourceVersion` succeed although other writers change the same objects.

use crate::rig::{CONFIG_MAPS, admin, config_map, get, request, start};
use crate::trio::{Trio, acknowledged, answered};
use crate::webhooks::{register, serve};
use dhow_client::{Client, PatchType};
use futures_util::future::join_all;
use http::Method;
use serde_json::{Value, json};

/// More writers than any fixed number of retries would allow for: each round has one winner.
const WRITERS: usize = 40;

/// Sends one request for each writer at the same time, and asserts that all succeed.
async fn all_succeed(client: &Client, method: Method, path: &str, body: impl Fn(usize) -> Value) {
    for (code, answer) in join_all((0..WRITERS).map(|at| request(client, method.clone(), path, Some(body(at))))).await {
        assert!(code < 300, "{path}: {answer}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_of_one_object_or_one_quota_all_succeed() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = &admin(&server);
    let shared = format!("{CONFIG_MAPS}/shared");
    client.create(CONFIG_MAPS, &config_map("shared")).await.unwrap();
    all_succeed(client, Method::PATCH, &shared, |at| json!({"data": {format!("plain-{at}"): ""}})).await;

    // The object changes while the webhook is called.
    let hook = serve(|_| Some(json!({"allowed": true}))).await;
    let rules = json!([{"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]);
    register(client, "ValidatingWebhookConfiguration", &hook, json!({"rules": rules})).await;
    all_succeed(client, Method::PATCH, &shared, |at| json!({"data": {format!("asked-{at}"): ""}})).await;
    assert_eq!(get(client, &shared).await["data"].as_object().unwrap().len(), 1 + 2 * WRITERS);

    let (quotas, secrets) = ("/api/v1/namespaces/default/resourcequotas", "/api/v1/namespaces/default/secrets");
    for name in ["one", "two"] {
        let quota = json!({"metadata": {"name": name}, "spec": {"hard": {"secrets": WRITERS.to_string()}}});
        client.create(quotas, &quota).await.unwrap();
    }
    let secret = |_| json!({"metadata": {"generateName": "s-"}});
    all_succeed(client, Method::POST, secrets, secret).await;
    assert_eq!(request(client, Method::POST, secrets, Some(secret(0))).await.0, 403);

    // A stale version is still a conflict.
    let stale = json!({"metadata": {"resourceVersion": "1"}, "data": {"a": "2"}});
    assert_eq!(request(client, Method::PATCH, &shared, Some(stale)).await.0, 409);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_at_different_members_all_succeed() {
    let trio = Trio::start().await;
    acknowledged(trio.server(0), "shared").await;
    let (clients, shared) = (&[0, 1, 2].map(|at| admin(trio.server(at))), &format!("{CONFIG_MAPS}/shared"));
    let patches = (0..WRITERS).map(|at| async move {
        let patch = json!({"data": {format!("k{at}"): ""}});
        answered("a patch", async || clients[at % 3].patch(shared, PatchType::Merge, &patch).await).await.unwrap();
    });
    join_all(patches).await;
    let stored = answered("a read", async || clients[0].get(shared).await).await.unwrap();
    assert_eq!(stored["data"].as_object().unwrap().len(), 1 + WRITERS);
    trio.stop().await;
}
