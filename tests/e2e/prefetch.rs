//! Tests that an agent joins a Site with its token, and that a bad image does not stop its DaemonSet's Pod.

use crate::harness::{eventually, own_address};
use crate::members::Member;

const SITE: &str =
    "{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {replacePodsAfter: Never}}";

const TILL: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: till}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till, dhow.dev/prefetch: 'false'}}
    spec:
      tolerations: [{key: edge, operator: Exists}]
      containers: [{name: c, image: 'IMAGE', ports: [{containerPort: 8080}]}]
";

#[test]
fn a_device_joins_its_site_and_keeps_its_pod_until_it_has_the_new_image() {
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let file = |name: &str, bytes: &[u8]| {
        std::fs::write(dir.path().join(name), bytes).unwrap();
        dir.path().join(name).to_str().unwrap().to_owned()
    };
    let apply = |manifest: &str| server.dhow(&["apply", "-f", &file("manifest.yaml", manifest.as_bytes())]);
    let until = |args: &[&str], wanted: &str| {
        eventually(|| Some(server.dhow(args)).filter(|found| found.contains(wanted)).ok_or_else(|| server.dhow(args)))
    };
    let create =
        ["token", "create", "--site", "shop", "--node-labels", "role=till", "--node-taints", "edge:NoSchedule"];
    assert!(server.try_dhow(&create).unwrap_err().contains("no Site is named `shop`"));
    apply(SITE);
    let (token, data) = (server.dhow(&create), dir.path().join("device"));
    assert!(server.dhow(&["token", "list"]).contains("dhow.dev/site=shop,role=till"));
    // Released control nodes accept a token only with this key.
    assert!(!server.dhow(&["get", "secrets", "-n", "kube-system", "-o", "json"]).contains("usage-bootstrap"));
    // With this flag, it gets no code that other tests have compiled.
    let agent = server.agent_with(token.trim(), &data, "device").flag("--compile", "here");
    let _agent = agent.flag("--node-ip", own_address(&data).to_string()).start().unwrap();
    until(&["get", "nodes", "-l", "dhow.dev/site=shop,role=till", "-o", "jsonpath={.items[*].spec.taints}"], "edge");

    let samples = concat!(env!("CARGO_MANIFEST_DIR"), "/../samples");
    server.dhow(&["push", &format!("{samples}/hello-http/hello-http.wasm"), "till:1"]);
    server.dhow(&["push", &format!("{samples}/counter/counter.wasm"), "other:2"]);
    server.dhow(&["push", &file("bad.wasm", &wat::parse_str(crate::UNKNOWN_IMPORT).unwrap()), "till:bad"]);
    apply(&TILL.replace("IMAGE", "till:1"));
    until(&["get", "daemonset", "till", "-o", "jsonpath={.status.numberAvailable}"], "1");
    let state = "jsonpath={.items[*].metadata.name} {.items[*].status.phase} {.items[*].metadata.deletionTimestamp}";
    let till = || server.dhow(&["get", "pods", "-l", "app=till", "-o", state]);
    let before = till();
    for (image, reason) in [("till:missing", "ImagePullBackOff"), ("till:bad", "CreateContainerError")] {
        apply(&TILL.replace("IMAGE", image));
        until(&["get", "pods", "-l", "dhow.dev/prefetch,!app"], reason);
        assert_eq!(till(), before);
    }
    // No Pod of the node has named this repository before, and the program would never exit if it ran.
    apply(&TILL.replace("IMAGE", "other:2"));
    let images = ["get", "pods", "-o", "jsonpath=[{.items[*].spec.containers[0].image}]"];
    until(&images, "[other:2]");
    until(&["get", "pods", "-l", "app=till", "-o", "jsonpath={.items[*].spec.containers[0].image}"], "other:2");
    let name = server.dhow(&["get", "pods", "-l", "app=till", "-o", "jsonpath={.items[0].metadata.name}"]);
    // Events arrive later than the status.
    let describe = ["describe", "pod", name.trim()];
    until(&describe, "already present");
    let described = until(&describe, "Started container");
    assert!(!described.contains("Compiling"), "{described}");
}
