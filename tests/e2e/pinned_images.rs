//! Tests that a device keeps the image of its revision when the tag moves.

use crate::harness::{eventually, own_address};
use crate::members::Member;

const TILL: &str = "
{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: till, annotations: {dhow.dev/waves: 'true', dhow.dev/waves-pause: 0s}}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: 'till:1', imagePullPolicy: Always, ports: [{containerPort: 8080}]}]
";

#[test]
fn a_moved_tag_reaches_a_device_only_in_a_rollout() {
    let dir = tempfile::tempdir().unwrap();
    let server = Member::launch(dir.path(), "control", &[]);
    let until = |args: &[&str], wanted: &str| {
        let output = || server.try_dhow(args).unwrap_or_else(|error| error);
        eventually(|| Some(output()).filter(|found| found.contains(wanted)).ok_or_else(output))
    };
    let push = |sample: &str| {
        let file = format!("{}/../samples/{sample}/{sample}.wasm", env!("CARGO_MANIFEST_DIR"));
        server.dhow(&["push", &file, "till:1"]).split_whitespace().last().unwrap().to_owned()
    };
    let first = push("hello-http");
    let manifest = dir.path().join("manifest.yaml");
    std::fs::write(&manifest, TILL).unwrap();
    server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    let token = server.dhow(&["token", "create", "--site", "shop"]);
    let data = dir.path().join("device");
    let start = || {
        server
            .agent_with(token.trim(), &data, "device")
            .flag("--node-ip", own_address(&data).to_string())
            .start()
            .unwrap()
    };
    let mut agent = start();
    let state = "jsonpath={range .items[*].status.containerStatuses[*]}{.ready} {.restartCount} {.imageID}{end}";
    let state = ["get", "pods", "-l", "app=till", "-o", state];
    until(&state, &format!("true 0 till@{first}"));

    let second = push("counter");
    until(&["get", "daemonset", "till", "-o", "json"], "The tag till:1 now names");
    agent.terminate().unwrap();
    let _agent = start();
    let restarted = until(&state, "true 1 ");
    assert!(restarted.contains(&first), "{restarted}");
    until(&["fleet", "status"], &format!("till:1@{}", &first[..19]));

    server.dhow(&["rollout", "restart", "daemonset/till"]);
    until(&state, &format!("true 0 till@{second}"));
}
