//! Tests that a good release passes a shop that has closed and a device that was already broken.

use crate::harness::{eventually, own_address};
use crate::members::Member;
use dhow_fleet::waves::{APPROVED, Phase, Status};

const SITE: &str = "{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: NAME}, spec: {}}";

/// Its Pod crashes on the device `b`.
const TILL: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: till
  annotations:
    {dhow.dev/waves: 'true', dhow.dev/waves-pause: 3s, dhow.dev/waves-batch-size: '1', dhow.dev/waves-approval: 'true'}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till, version: VERSION}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: busybox
        command: [sh, -c, 'test $(NODE) != b && sleep 3600']
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
";

#[test]
fn a_good_release_passes_a_closed_shop_and_a_broken_device() {
    let dir = tempfile::tempdir().unwrap();
    let (server, file) = (Member::launch(dir.path(), "control", &[]), dir.path().join("manifest.yaml"));
    let apply = |manifest: String| {
        std::fs::write(&file, manifest).unwrap();
        server.dhow(&["apply", "-f", file.to_str().unwrap()])
    };
    let until = |args: &[&str], wanted: &str| {
        eventually(|| Some(server.dhow(args)).filter(|found| found.contains(wanted)).ok_or_else(|| server.dhow(args)))
    };
    let set = || server.dhow(&["get", "daemonset", "till", "-o", "json"]);
    let reach = |phase: Phase| {
        eventually(|| match Status::of(&serde_json::from_str(&set()).unwrap()) {
            Some(status) if status.phase == phase => Ok(status),
            other => Err(format!("{other:?}")),
        })
    };
    let [mut first, _broken, _last] = ["a", "b", "c"].map(|name| {
        apply(SITE.replace("NAME", name));
        let (token, data) =
            (server.dhow(&["token", "create", "--site", name]), dir.path().join(format!("device-{name}")));
        server.agent_with(token.trim(), &data, name).flag("--node-ip", own_address(&data).to_string()).start().unwrap()
    });
    apply(TILL.replace("VERSION", "one"));
    until(&["get", "pods"], "CrashLoopBackOff");
    until(&["get", "daemonset", "till", "-o", "jsonpath={.status.numberReady}"], "2");

    apply(TILL.replace("VERSION", "two"));
    reach(Phase::AwaitingApproval);
    first.terminate().unwrap();
    server.dhow(&["fleet", "approve", "daemonset/till"]);
    let status = reach(Phase::Complete);
    assert!(status.updated == 2 && status.message.ends_with("skipped: b"), "{status:?}");
    assert_eq!(server.dhow(&["get", "pods", "-l", "version=two", "-o", "name"]).lines().count(), 3);

    assert!(set().contains(APPROVED));
    apply(TILL.replace("VERSION", "one"));
    assert!(!set().contains(APPROVED));
}
