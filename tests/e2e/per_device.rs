//! Tests that one DaemonSet gives two devices of a Site their own Secret and claim, also after one is replaced.

use crate::harness::{eventually, find_kubectl, launcher, own_address, text};
use crate::members::Member;
use dhow_testing::CommandExt as _;
use std::process::Command;

const MANIFEST: &str = "
{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: conf}, data: {WORD: default}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: conf.node.one}, data: {WORD: own}}
---
{apiVersion: v1, kind: Secret, metadata: {name: key.node.one}, stringData: {key: key of one}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: gateway, annotations: {dhow.dev/waves: 'true'}}
spec:
  selector: {matchLabels: {app: gateway}}
  template:
    metadata:
      labels: {app: gateway}
      annotations: {dhow.dev/per-node: 'secret/key, configmap/conf, volume/data'}
    spec:
      terminationGracePeriodSeconds: 0
      initContainers:
      - {name: start, image: 'tool:1', args: [append, /data/starts, $(WORD)], envFrom: [{configMapRef: {name: conf}}],
         volumeMounts: [{name: data, mountPath: /data}]}
      containers:
      - {name: key, image: 'tool:1', args: [follow, /key/key], volumeMounts: [{name: key, mountPath: /key}]}
      - {name: starts, image: 'tool:1', args: [follow, /data/starts], volumeMounts: [{name: data, mountPath: /data}]}
      volumes:
      - {name: key, secret: {secretName: key}}
      - name: data
        ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}
";

const LATER: &str = "
{apiVersion: v1, kind: Secret, metadata: {name: key.node.two}, stringData: {key: key of two}}
";

#[test]
fn each_device_has_its_own_objects_and_a_replacement_waits_for_a_decision_about_its_data() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let file = |name: &str, content: &str| {
        std::fs::write(dir.path().join(name), content).unwrap();
        dir.path().join(name).to_str().unwrap().to_owned()
    };
    let apply = |manifest: &str| server.dhow(&["apply", "-f", &file("manifest.yaml", manifest)]);
    let start = |machine: &str, name: &str| {
        let (token, data) = (server.dhow(&["token", "create", "--site", "shop"]), dir.path().join(machine));
        server.agent_with(token.trim(), &data, name).flag("--node-ip", own_address(&data).to_string()).start().unwrap()
    };
    let prints = |node: &str, container: &str, wanted: &str| {
        eventually(|| {
            let on_node = format!("spec.nodeName={node}");
            let pod = server.try_dhow(&["get", "pods", "--field-selector", &on_node, "-o", "name"])?;
            let log = server.try_dhow(&["logs", pod.trim(), "-c", container])?;
            log.split_whitespace().eq(wanted.split(' ')).then_some(()).ok_or(log)
        });
    };
    let status = |wanted: &str| {
        eventually(|| {
            let status = text(&server.run(&["status"]).stdout);
            if status.contains(wanted) { Ok(status) } else { Err(status) }
        })
    };
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1"]);
    apply(MANIFEST);
    let (one, two) = (start("one", "one"), start("two", "two"));
    prints("one", "key", "key of one");
    prints("one", "starts", "own");
    let report = status("Node `two` has no Secret `key.node.two`");
    assert!(!report.contains("New Pods will not start") && !report.contains("`one` has no"), "{report}");
    apply(LATER);
    prints("two", "key", "key of two");
    prints("two", "starts", "default");

    let (identity, url) = (dir.path().join("two/identity"), &server.url);
    let [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map(|name| identity.join(name).display().to_string());
    let kubeconfig = format!(
        "{{current-context: c, contexts: [{{name: c, context: {{cluster: c, user: c}}}}],
          clusters: [{{name: c, cluster: {{server: '{url}', certificate-authority: '{ca}'}}}}],
          users: [{{name: c, user: {{client-certificate: '{cert}', client-key: '{key}'}}}}]}}"
    );
    let as_two = |object: &str| launcher().client(file("two.yaml", &kubeconfig)).args(["get", object]).try_run();
    let secrets = server.dhow(&["get", "secrets", "-o", "name"]);
    let copy = |node: &str| secrets.lines().find(|it| it.starts_with("secret/key-") && it.ends_with(node)).unwrap();
    as_two(copy("two")).unwrap();
    for object in
        [copy("one"), "secret/key.node.one", "configmap/conf.node.one", "pvc/data.gateway.node.one", "secrets"]
    {
        assert!(as_two(object).unwrap_err().contains("forbidden"), "{object}");
    }

    server.dhow(&["delete", "daemonset", "gateway"]);
    apply(MANIFEST);
    prints("one", "starts", "own own");

    drop((one, two));
    let _replacements = ["one", "two"].map(|name| {
        server.dhow(&["node", "remove", name, "--yes"]);
        start(&format!("new-{name}"), name)
    });
    status("Node `two` does not have the data");
    let report = status("Node `one` does not have the data");
    let volume = server.dhow(&["get", "pvc", "data.gateway.node.one", "-o", "jsonpath={.spec.volumeName}"]);
    assert!(report.contains("`kubectl annotate pv "), "{report}");
    let mut annotate = Command::new(kubectl);
    annotate.env("KUBECONFIG", server.data.join("dhow.kubeconfig")).env("HOME", dir.path());
    annotate.args(["annotate", "pv", volume.trim(), "dhow.dev/volume-created-"]).try_run().unwrap();
    server.dhow(&["delete", "pvc", "data.gateway.node.two"]);
    prints("one", "starts", "own");
    prints("one", "key", "key of one");
    prints("two", "starts", "default");
}
