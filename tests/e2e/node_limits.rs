//! Tests that an agent follows what the cluster assigns to it: its Pod range, and whether it serves Ingresses.

use std::fs;

use crate::harness::{Cluster, eventually};
use crate::members::Member;

const SLEEPER: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: sleeper}
spec:
  selector: {matchLabels: {app: sleeper}}
  template:
    metadata: {labels: {app: sleeper}}
    spec:
      nodeName: device
      containers: [{name: c, image: 'tool:1.0', args: [sleep]}]
";

const INGRESS: &str = "
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
";

#[test]
fn an_agent_whose_range_was_given_away_restarts_its_pods_in_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let (data, manifest) = (dir.path().join("device"), dir.path().join("manifest.yaml"));
    let mut server = Member::first(dir.path());
    let apply = |text: &str| {
        fs::write(&manifest, text).unwrap();
        server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    };
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let mut agent = server.agent(&data, "device");
    let first = agent.start().unwrap();
    apply(SLEEPER);
    eventually(|| {
        let known = fs::read_to_string(data.join("last-known")).unwrap_or_default();
        if known.contains("\"podIP\":\"10.64.0.") && known.contains("\"Running\"") { Ok(()) } else { Err(known) }
    });
    drop(first);
    server.dhow(&["delete", "node", "device"]);
    apply("{apiVersion: v1, kind: Node, metadata: {name: other}, spec: {podCIDR: 10.64.0.0/18}}");

    // Without a control node, the agent starts its Pod in the range that it knew.
    server.kill();
    let log = dir.path().join("agent.log");
    let _second = agent.stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    eventually(|| {
        let said = fs::read_to_string(&log).unwrap();
        if said.contains("starting the last known Pods offline") { Ok(()) } else { Err(said) }
    });
    server.restart();
    let path = "jsonpath={range .items[*]}{.status.phase} {.status.podIP} {end}";
    eventually(|| match server.try_dhow(&["get", "pods", "-o", path])? {
        pods if pods.contains("Running 10.64.64.") => Ok(()),
        pods => Err(pods),
    });
}

#[test]
fn only_a_selected_node_listens_for_ingresses() {
    let dir = tempfile::tempdir().unwrap();
    let cluster =
        Cluster::start(dir.path(), &["--nodes", "2", "--ingress-http-port", "0", "--ingress-https-port", "0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("ingress.yaml", INGRESS)]);
    let listens = |want: bool| {
        eventually(|| {
            let path = r"jsonpath={.metadata.annotations.dhow\.dev/ingress-ports}";
            let ports = cluster.dhow(&["get", "node", "dhow-1", "-o", path]);
            if ports.contains("80=") == want { Ok(()) } else { Err(ports) }
        });
    };
    listens(true);
    for (node, want) in [("dhow-2", false), ("dhow-1", true)] {
        let labels = "{node-restriction.kubernetes.io/ingress: 'true'}";
        let text = format!("apiVersion: v1\nkind: Node\nmetadata: {{name: {node}, labels: {labels}}}\n");
        cluster.dhow(&["apply", "-f", &cluster.manifest("node.yaml", &text)]);
        listens(want);
    }
}
