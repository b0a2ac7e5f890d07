//! Tests `--hardened` on a cluster that already has a Site, a Pod and a join token.

use crate::harness::{Cluster, DHOW, eventually, get_once, http_get, text};

const OBJECTS: &str = "
{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {}}
---
{apiVersion: v1, kind: Node, metadata: {name: dhow-2, labels: {dhow.dev/site: shop}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}, spec: {podSelector: {}}}
---
apiVersion: v1
kind: Pod
metadata: {name: till, labels: {app: till}}
spec: {nodeName: dhow-2, containers: [{name: c, image: 'http:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: till}
spec: {type: NodePort, selector: {app: till}, ports: [{port: 80, targetPort: 8080}]}
";

#[test]
fn hardening_reaches_sites_and_old_tokens_and_outlasts_its_flag() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cluster = Cluster::start(dir.path(), &["--nodes", "2"]);
    assert!(!cluster.dhow(&["status"]).contains("hardened"));
    cluster.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    let objects = cluster.manifest("objects.yaml", OBJECTS);
    eventually(|| {
        let applied = cluster.run(DHOW, &["apply", "-f", &objects]);
        applied.status.success().then_some(()).ok_or_else(|| text(&applied.stderr))
    });
    assert!(cluster.dhow(&["status"]).contains("`--hardened`"));
    let old_token = cluster.dhow(&["token", "create"]);
    cluster.kill();
    Cluster::start(dir.path(), &["--nodes", "2", "--hardened"]).kill();

    let cluster = Cluster::start(dir.path(), &["--nodes", "2"]);
    let status = cluster.dhow(&["status"]);
    assert!(status.contains("hardened: yes") && !status.contains("cannot enforce"), "{status}");
    assert!(cluster.dhow(&["get", "namespaces", "-l", "dhow.dev/isolation=strict"]).contains("default"));

    let (data, bind) = (other.path().to_str().unwrap(), format!("{}:0", cluster.address()));
    let join = ["server", "--data-dir", data, "--bind", &bind, "--join", cluster.url(), "--token"];
    for (token, want) in [(old_token, "admits only agents"), (cluster.dhow(&["token", "create"]), "is for agents")] {
        let refusal = cluster.refused(DHOW, &[&join[..], &[token.trim()]].concat());
        assert!(refusal.contains(want), "{refusal}");
    }

    // This program calls as the node `dhow-1`, which passes the policy in the Site only while it serves Ingresses.
    let till = cluster.node_port("till");
    assert_eq!(http_get(till, "/"), "hello\n");
    let select = |value: &str| {
        let labels = format!("{{node-restriction.kubernetes.io/ingress: '{value}'}}");
        let node = format!("{{apiVersion: v1, kind: Node, metadata: {{name: dhow-1, labels: {labels}}}}}");
        cluster.dhow(&["apply", "-f", &cluster.manifest("node.yaml", &node)]);
    };
    select("false");
    eventually(|| get_once(till, "/").ok().filter(|answer| !answer.is_empty()).map_or(Ok(()), Err));
    select("true");
    assert_eq!(http_get(till, "/"), "hello\n");
}
