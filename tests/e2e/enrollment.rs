//! Tests that devices from one disk image wait without rights, get their names, and take over a dead device's place.

mod refusals;

use crate::harness::{eventually, launcher, own_address, text};
use crate::members::Member;
use dhow_testing::CommandExt as _;

const MANIFEST: &str = "
{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {heartbeatInterval: 1s}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: conf.node.till-1}, data: {WORD: sale}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: till}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata:
      labels: {app: till}
      annotations: {dhow.dev/per-node: 'configmap/conf, volume/data'}
    spec:
      nodeSelector: {role: till}
      terminationGracePeriodSeconds: 0
      initContainers:
      - {name: sell, image: 'tool:1', args: [append, /data/sales, $(WORD)], envFrom: [{configMapRef: {name: conf}}],
         volumeMounts: [{name: data, mountPath: /data}]}
      containers:
      - {name: sales, image: 'tool:1', args: [follow, /data/sales], volumeMounts: [{name: data, mountPath: /data}]}
      volumes:
      - name: data
        ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}
";

#[test]
fn a_spare_from_the_same_image_gets_the_place_and_the_sales_of_a_dead_till() {
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let file = |name: &str, content: &str| {
        std::fs::write(dir.path().join(name), content).unwrap();
        dir.path().join(name).to_str().unwrap().to_owned()
    };
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1"]);
    server.dhow(&["apply", "-f", &file("manifest.yaml", MANIFEST)]);
    let token = server.dhow(&["token", "create", "--pending"]);
    let device = |name: &str| {
        let data = dir.path().join(name);
        server.agent_with(token.trim(), &data, name).flag("--node-ip", own_address(&data).to_string())
    };
    let shows = |args: &[&str], wanted: &str| {
        eventually(|| {
            let shown = text(&server.run(args).stdout);
            if shown.split_whitespace().collect::<Vec<_>>().join(" ").contains(wanted) { Ok(()) } else { Err(shown) }
        });
    };
    let (first, _spare) = (device("sn1").spawn().unwrap(), device("sn2").spawn().unwrap());
    shows(&["status", "-o", "json"], "They have asked as sn1");
    shows(&["node", "list"], "sn2 sn2.");
    assert_eq!(server.dhow(&["get", "nodes", "-o", "name"]), "");
    let bearer = token.trim().splitn(3, '.').nth(2).unwrap();
    let (url, ca) = (&server.url, server.data.join("server/pki/ca.crt").display().to_string());
    let kubeconfig = format!(
        "{{current-context: c, contexts: [{{name: c, context: {{cluster: c, user: c}}}}],
          clusters: [{{name: c, cluster: {{server: '{url}', certificate-authority: '{ca}'}}}}],
          users: [{{name: c, user: {{token: '{bearer}'}}}}]}}"
    );
    let refusal = launcher().client(file("image.yaml", &kubeconfig)).args(["get", "csr"]).try_run().unwrap_err();
    assert!(refusal.contains("nauthorized"), "the token alone authenticates nowhere else: {refusal}");

    let list = file("tills.yaml", "- {device: sn1, name: till-1, site: shop, node-labels: {role: till}}");
    server.dhow(&["node", "approve", "-f", &list]);
    shows(&["logs", "daemonset/till"], "sale");
    drop(first);
    let mut first = device("sn1").start().unwrap();
    assert!(first.ready().starts_with("node till-1"), "{}", first.ready());
    assert!(server.dhow(&["node", "approve", "-f", &list]).contains("already joined"));
    let backup = dir.path().join("backup").to_str().unwrap().to_owned();
    eventually(|| server.try_dhow(&["backup", &backup, "--volumes"]));
    let sales = eventually(|| server.try_dhow(&["logs", "daemonset/till"])).split_whitespace().count();

    let replace = ["node", "approve", "sn2", "--replace", "till-1", "--restore", &backup];
    assert!(server.try_dhow(&replace).unwrap_err().contains("still online"));
    first.end();
    shows(&["node", "list"], "till-1 NotReady");
    let said = server.run(&replace);
    assert!(text(&said.stdout).contains("restored on node till-1"), "{said:?}");
    assert!(!text(&said.stderr).contains("no Pod uses"), "{said:?}");
    shows(&["logs", "daemonset/till"], &vec!["sale"; sales.max(1) + 1].join(" "));
    shows(&["fleet", "status"], "default/till: tool:1@sha256:");
}
