//! Tests that a good release passes a shop that has closed and a device that was already broken, and that
//! the settings of one device have no effect on a release.

use crate::harness::{eventually, own_address};
use crate::members::Member;
use dhow_fleet::waves::{APPROVED, Phase, Status};
use serde_json::json;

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

/// Version `bad` crashes in the shop `b`, and any version crashes with the mode `wrong`. Such a Pod is never ready, so
/// the rollout needs no pause, which would wait for heartbeats.
const CONFIGURED_TILL: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: till
  annotations: {dhow.dev/waves: 'true', dhow.dev/waves-pause: 0s, dhow.dev/waves-batch-size: '1'}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till, version: VERSION}, annotations: {dhow.dev/per-node: configmap/device}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: busybox
        command: [sh, -c, 'test $(MODE) != wrong && test VERSION-$(NODE) != bad-b && touch /tmp/ok && sleep 3600']
        readinessProbe: {exec: {command: [test, -e, /tmp/ok]}, periodSeconds: 1}
        envFrom: [{configMapRef: {name: device}}]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
";

#[test]
fn the_settings_of_one_till_neither_lift_a_halt_nor_stop_a_release() {
    let dir = tempfile::tempdir().unwrap();
    let server = Member::launch(dir.path(), "control", &[]);
    let file = dir.path().join("manifest.yaml");
    let apply = |manifest: String| {
        std::fs::write(&file, manifest).unwrap();
        server.dhow(&["apply", "-f", file.to_str().unwrap()])
    };
    let configure = |name: &str, mode: &str| {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"MODE": mode}});
        apply(map.to_string())
    };
    let reach = |is_reached: &dyn Fn(&Status) -> bool| {
        eventually(|| {
            let set = serde_json::from_str(&server.dhow(&["get", "daemonset", "till", "-o", "json"])).unwrap();
            let status = Status::of(&set).unwrap_or_default();
            if is_reached(&status) { Ok(status) } else { Err(format!("{status:?}")) }
        })
    };
    let nodes_with = |version: &str| {
        let list = "jsonpath={.items[*].spec.nodeName}";
        let nodes = server.dhow(&["get", "pods", "-l", &format!("version={version}"), "-o", list]);
        nodes.split_whitespace().collect::<std::collections::BTreeSet<&str>>().into_iter().collect::<String>()
    };
    let _tills = ["a", "b", "c"].map(|name| {
        apply(SITE.replace("NAME", name));
        let token = server.dhow(&["token", "create", "--site", name]);
        let data = dir.path().join(format!("device-{name}"));
        server.agent_with(token.trim(), &data, name).flag("--node-ip", own_address(&data).to_string()).start().unwrap()
    });
    configure("device", "usual");
    apply(CONFIGURED_TILL.replace("VERSION", "first"));
    reach(&|status| status.updated == 3);

    apply(CONFIGURED_TILL.replace("VERSION", "bad"));
    let halted = reach(&|status| status.phase == Phase::Halted);
    configure("device.node.a", "special");
    let edited =
        reach(&|status| status.devices.get("a").is_some_and(|it| it.last.is_some()) && status.changes.is_empty());
    assert_eq!((edited.phase, &edited.record.failures), (Phase::Halted, &halted.record.failures));
    assert_eq!(nodes_with("bad"), "ab");

    configure("device.node.c", "wrong");
    reach(&|status| status.changes.values().any(|change| change.phase == Phase::Halted));
    apply(CONFIGURED_TILL.replace("VERSION", "good"));
    let complete = reach(&|status| status.phase == Phase::Complete);
    assert_eq!((complete.failed, nodes_with("good").as_str()), (0, "abc"), "{complete:?}");
    let fleet = server.dhow(&["fleet", "status"]);
    assert!(fleet.lines().any(|line| line.contains("ConfigMap device.node.c") && line.contains("Halted")), "{fleet}");
}
