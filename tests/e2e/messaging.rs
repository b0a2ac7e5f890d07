//! Tests `wasmcloud:messaging` between Pods on different nodes, with no broker.

use crate::harness::{Cluster, eventually, exchange};

/// A publisher on one node, and a group with a member on each.
const PODS: &str = "
apiVersion: v1
kind: Pod
metadata: {name: api, labels: {app: api}}
spec: {nodeName: dhow-1, containers: [{name: c, image: 'brokers:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec: {type: NodePort, selector: {app: api}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: worker}
spec:
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      containers:
        - name: c
          image: subscriber:1.0
          env:
            - {name: subscriptions, value: 'tasks.>'}
            - {name: NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
---
apiVersion: v1
kind: Service
metadata: {name: worker}
spec: {clusterIP: None, selector: {app: worker}, ports: [{port: 4223}]}
";

#[test]
fn a_group_on_two_nodes_shares_the_requests() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--nodes", "2"]);
    cluster.dhow(&["push", "tests/guests/brokers.wasm", "brokers:1.0"]);
    cluster.dhow(&["push", "tests/guests/subscriber.wasm", "subscriber:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("messaging.yaml", PODS)]);
    let api = cluster.node_port("api");
    let script = "request tasks.a big*1000000 60000\n".repeat(4);
    let request = format!("POST / HTTP/1.0\r\ncontent-length: {}\r\n\r\n{script}", script.len());
    eventually(|| {
        let answer = exchange(api, request.as_bytes())?;
        let replies = ["dhow-1", "dhow-2"].map(|node| answer.matches(&format!("Ok(\"{node} big")).count());
        if replies == [2, 2] { Ok(()) } else { Err(answer) }
    });
}
