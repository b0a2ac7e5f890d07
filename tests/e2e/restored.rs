//! Tests that devices keep their Pods, settings and volumes after a restore, until an administrator decides.

use crate::harness::{eventually, own_address};
use crate::members::Member;

const SITE: &str = "{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: NAME}, spec: {}}";
const PRICE: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: NAME}, data: {PRICE: 'VALUE'}}";

/// Each start adds the version and the price to the device's ledger.
const TILL: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: till, annotations: {dhow.dev/waves: 'true', dhow.dev/waves-pause: 0s}}
spec:
  selector: {matchLabels: {app: till}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 3}}
  template:
    metadata: {labels: {app: till}, annotations: {dhow.dev/per-node: 'configmap/price, volume/ledger'}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: web, image: 'till:VERSION', imagePullPolicy: Always}
      - name: main
        image: busybox
        command: [sh, -c, 'echo VERSION-$(PRICE) >> /data/ledger; sleep 3600']
        envFrom: [{configMapRef: {name: price}}]
        volumeMounts: [{name: ledger, mountPath: /data}]
      volumes:
      - name: ledger
        ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}
";

#[test]
fn devices_keep_what_they_run_until_it_is_adopted_or_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let mut server = Member::launch(dir.path(), "control", &[]);
    let apply = |server: &Member, manifest: String| {
        std::fs::write(path("manifest.yaml"), manifest).unwrap();
        server.dhow(&["apply", "-f", &path("manifest.yaml")]);
    };
    let push = |server: &Member, image: &str| server.dhow(&["push", "samples/hello-http/hello-http.wasm", image]);
    let until = |server: &Member, args: &[&str], is_wanted: &dyn Fn(&str) -> bool| {
        let output = || server.try_dhow(args).unwrap_or_else(|error| error);
        eventually(|| Some(output()).filter(|found| is_wanted(found)).ok_or_else(output))
    };
    let ledger = |device: &str| {
        let volumes = std::fs::read_dir(dir.path().join(device).join("volumes")).into_iter().flatten().flatten();
        let ledgers = volumes.filter_map(|volume| std::fs::read_to_string(volume.path().join("ledger")).ok());
        ledgers.map(|text| text.trim().replace('\n', " ")).collect::<Vec<_>>().join(" | ")
    };
    let reach =
        |device: &str, wanted: &str| eventually(|| (ledger(device) == wanted).then_some(()).ok_or(ledger(device)));
    let settle = |server: &Member| {
        until(server, &["rollout", "status", "daemonset/till", "--timeout", "5s"], &|it| it.contains("successfully"))
    };
    let restore = |server: &mut Member| {
        server.kill();
        std::fs::remove_dir_all(&server.data).unwrap();
        server.dhow(&["restore", &path("backup"), "--data-dir", &path("control")]);
        server.restart();
    };
    let [a, b] = ["a", "b"].map(|site| {
        apply(&server, SITE.replace("NAME", site));
        server.dhow(&["token", "create", "--site", site])
    });
    let start = |server: &Member, name: &str, token: &str| {
        let address = own_address(&dir.path().join(name)).to_string();
        server.agent_with(token.trim(), path(name), name).flag("--node-ip", address).start().unwrap()
    };
    let mut updated = start(&server, "a", &a);
    apply(&server, PRICE.replace("NAME", "price").replace("VALUE", "1"));
    push(&server, "till:v1");
    apply(&server, TILL.replace("VERSION", "v1"));
    reach("a", "v1-1");
    settle(&server);
    server.dhow(&["backup", &path("backup")]);

    push(&server, "till:v2");
    apply(&server, PRICE.replace("NAME", "price.node.a").replace("VALUE", "7"));
    reach("a", "v1-1 v1-7");
    apply(&server, TILL.replace("VERSION", "v2"));
    reach("a", "v1-1 v1-7 v2-7");
    settle(&server);
    let _added = start(&server, "b", &b);
    reach("b", "v2-1");
    updated.terminate().unwrap();

    // One device is running, and the other is off. That one starts its Pod without its image and ConfigMap in the store.
    restore(&mut server);
    let _updated = start(&server, "a", &a);
    let status = until(&server, &["status"], &|it| it.contains("2 devices kept the Pod"));
    assert!(status.contains("till:v2") && status.contains(".node.a"), "{status}");
    reach("a", "v1-1 v1-7 v2-7 v2-7");
    until(&server, &["get", "daemonset", "till", "-o", "jsonpath={.status.numberReady}"], &|it| it == "2");
    assert_eq!(ledger("b"), "v2-1");

    let adopt = ["fleet", "adopt", "daemonset/till"];
    until(&server, &adopt, &|it| it.contains("the registry lacks images that the devices run: till:v2"));
    push(&server, "till:v2");
    server.dhow(&adopt);
    reach("a", "v1-1 v1-7 v2-7 v2-7 v2-7");
    reach("b", "v2-1 v2-1");
    until(&server, &["status"], &|it| it.contains("problems: none"));

    restore(&mut server);
    until(&server, &["status"], &|it| it.contains("2 devices kept the Pod"));
    server.dhow(&["rollout", "restart", "daemonset/till"]);
    reach("a", "v1-1 v1-7 v2-7 v2-7 v2-7 v1-1");
    reach("b", "v2-1 v2-1 v1-1");
    until(&server, &["status"], &|it| it.contains("problems: none"));
}
