//! Tests the feeds of the nodes of sites, with the server's real controllers.

use crate::rig::{admin, nobody, node, start, until};
use dhow_api::feed::{Mirror, PATH};
use dhow_api::site;
use dhow_client::{Client, Frames, PatchType};
use dhow_server::Server;
use serde_json::{Value, json};
use std::time::Duration;

const PODS: &str = "/api/v1/namespaces/default/pods";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
/// A frame without lines.
const EMPTY_BYTES: usize = 2;

/// Creates the sites `a` and `b`, each with one node of its name, and the Service `web`.
async fn two_sites(server: &Server) -> Client {
    let admin = admin(server);
    until(&admin, site::PATH, |list| list["items"].is_array()).await;
    for name in ["a", "b"] {
        let site = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": {}});
        admin.create(site::PATH, &site).await.unwrap();
        admin
            .create("/api/v1/nodes", &json!({"metadata": {"name": name, "labels": {site::LABEL: name}}}))
            .await
            .unwrap();
        until(&admin, &format!("/api/v1/nodes/{name}"), |node| node["spec"]["podCIDR"].is_string()).await;
    }
    let service = json!({"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}});
    admin.create("/api/v1/namespaces/default/services", &service).await.unwrap();
    admin
}

/// Runs a Pod of `web`, and waits for its endpoint.
async fn run_pod(admin: &Client, node: &str, number: u8) {
    let (name, ip) = (format!("{node}-{number}"), format!("10.64.0.{number}"));
    let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
    admin.create(PODS, &json!({"metadata": {"name": name, "labels": {"app": "web"}}, "spec": spec})).await.unwrap();
    let status = json!({"status": {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}]}});
    admin.patch(&format!("{PODS}/{name}/status"), PatchType::Merge, &status).await.unwrap();
    until(admin, SLICES, |list| list.to_string().contains(&format!("\"{ip}\""))).await;
}

async fn next(frames: &mut Frames) -> Option<bytes::Bytes> {
    tokio::time::timeout(Duration::from_secs(60), frames.next()).await.unwrap().unwrap()
}

/// Returns the lines of the next frame.
async fn changes(frames: &mut Frames) -> Vec<String> {
    let mut added = Mirror::default();
    added.apply(&next(frames).await.unwrap()).unwrap();
    let all = added.collections().iter();
    all.flat_map(|(plural, objects)| objects.keys().map(move |key| format!("{plural} {key}"))).collect()
}

async fn deny_all(admin: &Client, name: &str) -> Value {
    let policy = json!({"metadata": {"name": name}, "spec": {"podSelector": {}}});
    admin.create("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", &policy).await.unwrap()
}

#[tokio::test]
async fn a_feed_is_silent_about_other_sites_and_resumes_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (admin, agent) = (two_sites(&server).await, node(&server, "a"));
    run_pod(&admin, "a", 2).await;
    let mut mirror = Mirror::default();
    let mut frames = agent.frames(PATH, mirror.request(false, &[])).await.unwrap();
    mirror.apply(&next(&mut frames).await.unwrap()).unwrap();
    assert!(mirror.objects("endpointslices").any(|(_, json)| json.contains("\"10.64.0.2\"")));
    assert!(mirror.objects("pods").all(|(_, json)| !json.contains("managedFields")));

    for number in 3..8 {
        run_pod(&admin, "b", number).await;
    }
    deny_all(&admin, "first").await;
    assert_eq!(changes(&mut frames).await, ["networkpolicies default/first"]);

    // The mirror lacks the policy.
    assert!(agent.frames(PATH, mirror.request(false, &[])).await.is_err_and(|err| err.is(412)));
    assert_eq!(next(&mut frames).await, None, "a node has one feed");
    let mut frames = agent.frames(PATH, mirror.request(true, &[])).await.unwrap();
    let missed = next(&mut frames).await.unwrap();
    assert!(missed.len() < 200, "{} bytes", missed.len());
    mirror.apply(&missed).unwrap();
    let mut frames = agent.frames(PATH, mirror.request(false, &[])).await.unwrap();
    assert_eq!(next(&mut frames).await.unwrap().len(), EMPTY_BYTES);
    drop(frames);

    // A restart loses the whole history, and changes the API's port.
    server.stop().await;
    let server = start(dir.path()).await;
    let mut frames = node(&server, "a").frames(PATH, mirror.request(true, &[])).await.unwrap();
    let missed = changes(&mut frames).await;
    assert!(missed.iter().all(|line| line.ends_with(" default/kubernetes")), "{missed:?}");
    crate::rig::admin(&server).delete(&format!("{}/a", site::PATH), None).await.unwrap();
    // The feed ends, because the node has no site any more.
    while next(&mut frames).await.is_some() {}
    server.stop().await;
}

#[tokio::test]
async fn only_a_registered_node_of_a_site_has_a_feed() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = two_sites(&server).await;
    admin.create("/api/v1/nodes", &json!({"metadata": {"name": "plain"}})).await.unwrap();
    admin.create("/api/v1/nodes", &json!({"metadata": {"name": "lost", "labels": {site::LABEL: "x"}}})).await.unwrap();
    for (client, body, code) in [
        (nobody(&server), "{}", 403),
        (admin, "{}", 400),
        (node(&server, "plain"), "{}", 404),
        (node(&server, "lost"), "{}", 404),
        (node(&server, "new"), "{}", 409),
        (node(&server, "a"), "[", 400),
        (node(&server, "b"), r#"{"have": "xyz"}"#, 400),
    ] {
        let refusal = client.frames(PATH, body.into()).await.err().unwrap();
        assert!(refusal.is(code), "{code}: {refusal}");
    }
    server.stop().await;
}
