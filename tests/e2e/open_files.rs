//! Tests that a node runs no more Pods than its limit of open files is enough for.

use std::path::Path;

use dhow_testing::CommandExt as _;
use serde_json::{Value, json};

use crate::harness::{Cluster, eventually, exchange, http_get, launcher, own_address};

/// `dhow up` has a pool of 512 descriptors with this limit, and so offers 128 Pods with commands.
const LIMITED: [&str; 3] = ["sh", "-c", r#"ulimit -n 1024 && exec "$0" "$@""#];
/// Far more than the node offers. Each further one would only cost the controllers time.
const REPLICAS: usize = 250;
/// So many mounts use up a namespace's share of the pool before the node is full.
const VOLUMES: [&str; 4] = ["a", "b", "c", "d"];

/// Socket servers with a probe, and a hook that uses the container's own files.
fn servers(namespace: &str, replicas: usize, volumes: &[&str]) -> Value {
    let mounts: Vec<_> = volumes.iter().map(|name| json!({"name": name, "mountPath": format!("/{name}")})).collect();
    let volumes: Vec<_> = volumes.iter().map(|name| json!({"name": name, "emptyDir": {}})).collect();
    let container = json!({
        "name": "c", "image": "tool:1.0", "args": ["echo", "7"],
        "readinessProbe": {"tcpSocket": {"port": 7}},
        "lifecycle": {"postStart": {"exec": {"command": ["cat", "/etc/hosts"]}}},
        "volumeMounts": mounts,
    });
    let labels = json!({"app": "echo"});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "echo", "namespace": namespace},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": labels}, "strategy": {"type": "Recreate"},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"terminationGracePeriodSeconds": 0, "containers": [container], "volumes": volumes},
            },
        },
    })
}

fn start(data: &Path) -> Cluster {
    Cluster::start_with(&launcher().wrapped(LIMITED), own_address(data), data, &[])
}

/// Waits until each Pod of the namespace `big` runs or says why it waits, and checks the other namespace.
fn check(cluster: &Cluster, volumes: &[&str]) {
    eventually(|| {
        let list = cluster.client().args(["get", "pods", "-n", "big", "-o", "json"]).try_run()?;
        let list: Value = serde_json::from_str(&list).unwrap();
        let count = |path: &str, text: &str| {
            let values = list["items"].as_array().unwrap().iter().filter_map(|pod| pod["status"].pointer(path));
            values.filter(|value| value.to_string().contains(text)).count()
        };
        let running = count("/containerStatuses/0/ready", "true");
        let refused = count("/containerStatuses/0/state/waiting/message", "raise the agent's limit of open files");
        // The last containers that get their mounts can leave no descriptor for their hooks.
        let containers = list["items"].as_array().unwrap().iter().map(|pod| &pod["status"]["containerStatuses"][0]);
        let unexplained = containers.filter(|it| it["ready"] == false && !it["state"].to_string().contains("raise"));
        let is_backing_off =
            |it: &&Value| !volumes.is_empty() && it["state"]["waiting"]["reason"] == "CrashLoopBackOff";
        let backing_off = unexplained.clone().filter(is_backing_off).count();
        let unscheduled = count("/conditions", "Too many pods");
        let is_settled = running + refused + backing_off + unscheduled == REPLICAS && running >= 64 && unscheduled > 0;
        let is_settled = is_settled && (refused == 0) == volumes.is_empty();
        is_settled.then_some(()).ok_or_else(|| {
            let other = unexplained.clone().find(|it| !is_backing_off(it));
            let counts = format!("{running} run, {refused} are refused, {backing_off} back off");
            format!("{counts}, {unscheduled} are unscheduled; another has {other:?}")
        })
    });
    assert!(http_get(cluster.node_port("hello-http"), "/x").contains("you asked for /x"));
    let echo = cluster.node_port("echo");
    eventually(|| exchange(echo, b"hello\n").and_then(|answer| answer.contains("hello").then_some(()).ok_or(answer)));
    assert_eq!(cluster.dhow(&["exec", "deployment/echo", "--", "sh", "-c", "echo text >/a/f && cat /a/f"]), "text\n");
}

#[test]
fn too_many_replicas_wait_and_leave_the_api_and_other_namespaces_working() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path());
    let apply = |object: Value| cluster.dhow(&["apply", "-f", &cluster.manifest("object.json", &object.to_string())]);
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.sample("samples/hello-http/hello-http.yaml")]);
    apply(servers("default", 1, &VOLUMES));
    apply(json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "echo"},
        "spec": {"type": "NodePort", "selector": {"app": "echo"}, "ports": [{"port": 7}]},
    }));
    for name in ["deployment/hello-http", "deployment/echo"] {
        cluster.dhow(&["rollout", "status", name]);
    }

    apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "big"}}));
    for volumes in [&[][..], &VOLUMES] {
        apply(servers("big", REPLICAS, volumes));
        check(&cluster, volumes);
    }
    assert!(cluster.stop().success());

    let cluster = start(dir.path());
    check(&cluster, &VOLUMES);
    cluster.dhow(&["scale", "-n", "big", "deployment/echo", "--replicas", "1"]);
    cluster.dhow(&["rollout", "status", "-n", "big", "deployment/echo"]);
    assert!(cluster.stop().success());
}
