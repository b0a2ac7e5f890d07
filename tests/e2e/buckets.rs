//! Tests cluster-backed `wasi:keyvalue` buckets, which Pods on different nodes share.

use crate::harness::{Cluster, eventually, http_get};
use std::net::SocketAddr;

/// A counter on each node, and programs that look at what the counters have kept.
const PODS: &str = "
apiVersion: v1
kind: Pod
metadata: {name: one, labels: {app: one}, annotations: {dhow.dev/keyvalue: cluster}}
spec: {nodeName: dhow-1, containers: [{name: c, image: 'counter:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: one}
spec: {type: NodePort, selector: {app: one}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Pod
metadata: {name: two, labels: {app: two}, annotations: {dhow.dev/keyvalue: cluster}}
spec: {nodeName: dhow-2, containers: [{name: c, image: 'counter:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: two}
spec: {type: NodePort, selector: {app: two}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Namespace
metadata: {name: other}
";

/// Each of these: a namespace, the pod's annotations, what it does, and what it says.
const LOOKS: [(&str, &str, &str, &str); 6] = [
    ("default", "dhow.dev/keyvalue: cluster", "get, counts, /there", "Some(\"80\")\n"),
    ("default", "", "get, counts, /there", "None\n"),
    ("other", "dhow.dev/keyvalue: cluster", "get, counts, /there", "None\n"),
    ("other", "dhow.dev/keyvalue: cluster", "key-names, not/a/label", "ok\n"),
    (
        "other",
        "dhow.dev/keyvalue: cluster",
        "store-draft, default",
        "Ok([Some((\"a\", [49])), None])\nOk(42)\n[\"a\"] None\n",
    ),
    // More than a pod may write at a time: it waits.
    ("other", "dhow.dev/keyvalue: cluster", "store, many", "Ok(false), [\"n\"]\n"),
];

#[test]
fn pods_of_two_nodes_count_in_one_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--nodes", "2"]);
    cluster.dhow(&["push", "samples/counter/counter.wasm", "counter:1.0"]);
    cluster.dhow(&["push", "tests/guests/stores.wasm", "stores:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("counters.yaml", PODS)]);
    let ports = ["one", "two"].map(|name| cluster.node_port(name));
    for port in ports {
        http_get(port, "/ready");
    }
    let count = |port: SocketAddr| {
        let said = http_get(port, "/there");
        let number =
            said.split_once("/there was asked for ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        number.unwrap_or_else(|| panic!("{said}"))
    };
    let mut counted: Vec<u32> = std::thread::scope(|scope| {
        // Two clients for each: a pod also has itself to wait for.
        let clients = ports.into_iter().chain(ports);
        let clients: Vec<_> =
            clients.map(|port| scope.spawn(move || (0..20).map(|_| count(port)).collect::<Vec<_>>())).collect();
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    counted.sort_unstable();
    assert_eq!(counted, (1..=80).collect::<Vec<_>>(), "each number is given once");

    let keys = ["get", "configmaps", "-l", "dhow.dev/bucket=counts", "-o", "name"];
    assert_eq!(cluster.dhow(&keys).lines().count(), 2);
    for (number, (namespace, annotations, args, said)) in LOOKS.into_iter().enumerate() {
        let name = format!("look-{number}");
        let pod = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: {namespace}, annotations: {{{annotations}}}}}\n\
             spec: {{restartPolicy: Never, containers: [{{name: c, image: 'stores:1.0', args: [{args}]}}]}}\n"
        );
        cluster.dhow(&["apply", "-f", &cluster.manifest("look.yaml", &pod)]);
        eventually(|| {
            let phase = cluster.dhow(&["get", "pod", &name, "-n", namespace, "-o", "jsonpath={.status.phase}"]);
            if phase.trim() == "Succeeded" { Ok(()) } else { Err(format!("{name}: {phase}")) }
        });
        let log = cluster.dhow(&["logs", &name, "-n", namespace]);
        assert!(log.contains(said), "{name}: {log}");
    }
}
