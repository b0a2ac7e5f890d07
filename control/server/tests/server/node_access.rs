//! Tests the permissions of a node's certificate, on a running server.

use crate::rig::{admin, nobody, node, request, start, until};
use dhow_client::{Event, PatchType};
use http::Method;
use serde_json::json;

const PODS: &str = "/api/v1/namespaces/default/pods";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

#[tokio::test]
async fn a_node_acts_only_for_the_pods_that_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (admin, agent) = (admin(&server), node(&server, "n1"));
    let own = json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": "10.64.0.0/18"}});
    agent.create("/api/v1/nodes", &own).await.unwrap();
    admin.create(SECRETS, &json!({"metadata": {"name": "s"}, "stringData": {"a": "1"}})).await.unwrap();
    let spec =
        json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}], "imagePullSecrets": [{"name": "s"}]});
    let pod = admin.create(PODS, &json!({"metadata": {"name": "p"}, "spec": spec})).await.unwrap();

    let tell =
        |ip: &str| json!({"namespace": "default", "name": "p", "uid": pod["metadata"]["uid"], "status": {"podIP": ip}});
    let told = agent.create("/dhow/v1/statuses", &json!([tell("10.64.64.2"), tell("10.64.0.2")])).await.unwrap();
    assert!(told[0]["code"] == 422 && told[1].is_null(), "{told}");

    for (node, bound) in [("n1", true), ("n2", false)] {
        let claim = json!({"node": node, "namespace": "default", "serviceAccount": "default", "labels": {}});
        assert_eq!(agent.create("/dhow/v1/workloads", &claim).await.unwrap()["bound"], bound, "{node}");
    }

    // A watch that is open shows no more of a Secret once the Pod is gone.
    let mut secret = agent.watch(&format!("{SECRETS}?fieldSelector=metadata.name%3Ds"));
    let change = async |value: &str| {
        admin.patch(&format!("{SECRETS}/s"), PatchType::Merge, &json!({"stringData": {"a": value}})).await.unwrap()
    };
    assert!(matches!(secret.next().await, Event::Restarted(_)));
    change("2").await;
    assert!(matches!(secret.next().await, Event::Applied(_)));
    assert_eq!(request(&admin, Method::DELETE, &format!("{PODS}/p?gracePeriodSeconds=0"), None).await.0, 200);
    change("3").await;
    let last = secret.next().await;
    assert!(matches!(&last, Event::Deleted(gone) if gone.get("data").is_none()), "{last:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_refused_head_request_has_no_body() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let answer = nobody(&server).request(Method::HEAD, "/v2/a/blobs/sha256:0", "*/*", None).await.unwrap();
    assert_eq!(answer.status, 401);
    server.stop().await;
}

#[tokio::test]
async fn an_agent_hears_only_of_the_network_settings_of_its_peers() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    for (name, range) in [("n1", "10.64.0.0/18"), ("n2", "10.64.64.0/18")] {
        let tree = json!({"metadata": {"name": name, "labels": {"a": "1"}}, "spec": {"podCIDR": range}});
        admin.create("/api/v1/nodes", &tree).await.unwrap();
    }
    let mut nodes = node(&server, "n1").watch("/api/v1/nodes?view=peers");
    let Event::Restarted(list) = nodes.next().await else { panic!("a watch begins with a list") };
    assert_eq!([0_usize, 1].map(|at| list[at]["metadata"]["labels"]["a"].as_str()), [Some("1"), None]);
    assert_eq!(list[1]["spec"]["podCIDR"], "10.64.64.0/18");
    let annotations = json!({"dhow.dev/quic-address": "192.0.2.2:7000", "dhow.dev/ingress-ports": "9000=9000"});
    for metadata in [json!({"labels": {"a": "2"}}), json!({"annotations": annotations})] {
        admin.patch("/api/v1/nodes/n2", PatchType::Merge, &json!({"metadata": metadata})).await.unwrap();
    }
    admin.delete("/api/v1/nodes/n2", None).await.unwrap();
    let mut changes = Vec::new();
    while let Event::Applied(tree) = nodes.next().await {
        changes.extend((tree["metadata"]["name"] == "n2").then(|| tree["metadata"]["annotations"].clone()));
    }
    assert_eq!(changes, [annotations]);
    server.stop().await;
}

#[tokio::test]
async fn an_agent_gets_no_echo_of_a_status_without_news() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (admin, agent) = (admin(&server), node(&server, "n1"));
    let status = |reason: &str, minute: usize| {
        let time = format!("2026-01-01T12:{minute:02}:00Z");
        json!({"conditions": [{"type": "Ready", "status": "True", "reason": reason, "lastHeartbeatTime": time}]})
    };
    let own = json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": "10.64.0.0/18"}, "status": status("A", 0)});
    agent.create("/api/v1/nodes", &own).await.unwrap();
    let mut nodes = agent.watch("/api/v1/nodes?view=peers");
    let mut last = nodes.next().await.into_object().unwrap();
    let reports = [(&agent, "A", 204), (&agent, "B", 204), (&agent, "B", 204), (&admin, "C", 200)];
    for (minute, (client, reason, code)) in (1..).zip(reports) {
        let body = Some(("application/merge-patch+json", json!({"status": status(reason, minute)}).to_string().into()));
        let response = client.request(Method::PATCH, "/api/v1/nodes/n1/status?view=none", "*/*", body).await.unwrap();
        assert_eq!((response.status.as_u16(), response.body.is_empty()), (code, code == 204), "{minute}");
        assert!(response.date().is_some(), "the agent compares its clock with it");
    }
    // Controllers may change other parts of the Node meanwhile.
    let mut echoed = Vec::new();
    while last["status"]["conditions"][0]["reason"] != "C" {
        let now = nodes.next().await.into_object().unwrap();
        if now["spec"] == last["spec"] && now["metadata"]["annotations"] == last["metadata"]["annotations"] {
            echoed.push(now["status"]["conditions"][0]["reason"].clone());
        }
        last = now;
    }
    assert_eq!(echoed, ["B", "C"]);
    server.stop().await;
}

#[tokio::test]
async fn the_watch_of_a_node_ends_with_a_bookmark() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let path = "/api/v1/persistentvolumes?watch=1&allowWatchBookmarks=1&timeoutSeconds=1";
    let mut lines = node(&server, "n1").watch_lines(path).await.unwrap();
    let last: serde_json::Value = serde_json::from_slice(&lines.next().await.unwrap().unwrap()).unwrap();
    assert_eq!(last["type"], "BOOKMARK");
    server.stop().await;
}

#[tokio::test]
async fn the_leader_corrects_the_ranges_that_nodes_read() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (path, name) = ("/api/v1/namespaces/kube-system", "dhow.dev/cluster-cidr");
    let copied = json!({"metadata": {"annotations": {name: "172.24.0.0/16"}}});
    admin(&server).patch(path, PatchType::Merge, &copied).await.unwrap();
    let real = "10.64.0.0/10,fd64:686f:7700:1::/96";
    until(&node(&server, "n1"), path, |tree| tree["metadata"]["annotations"][name] == real).await;
    server.stop().await;
}
