//! Tests the safe defaults, a user of one namespace, and a cluster of three machines that run `dhow up`.

use crate::harness::{Cluster, DHOW, eventually, exchange, text};
use std::net::SocketAddr;

const WEB: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: 'http:1.0', ports: [{containerPort: 8080}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 8080}}}}
";

const TEAM: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: dev, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: dev}]
";

fn pod(name: &str, ports: &str) -> String {
    let container = format!("{{name: c, image: 'http:1.0', ports: [{ports}]}}");
    format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{containers: [{container}]}}}}")
}

#[test]
fn a_cluster_previews_the_defaults_adopts_them_and_keeps_them() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let host_port = "{containerPort: 8080, hostPort: 18099}";
    cluster.dhow(&["apply", "-f", &cluster.manifest("old.yaml", &pod("old", host_port))]);
    let label = |version: &str| {
        let metadata = format!("{{name: kube-system, labels: {{dhow.dev/defaults: '{version}'}}}}");
        cluster.manifest("system.yaml", &format!("{{apiVersion: v1, kind: Namespace, metadata: {metadata}}}"))
    };
    assert!(cluster.refused(DHOW, &["apply", "-f", &label("9.9")]).contains("does not know the defaults `9.9`"));
    let preview = text(&cluster.run(DHOW, &["apply", "--dry-run=server", "-f", &label("0.6")]).stderr);
    assert!(preview.contains("old: hostPort") && preview.contains("no memory limit"), "{preview}");
    assert!(!cluster.dhow(&["status"]).contains("defaults") && !dir.path().join("audit.log").exists());
    let address = dir.path().join("address.json");
    assert!(!address.exists());
    cluster.dhow(&["apply", "-f", &label("0.6")]);
    // The first restart needs it already.
    let remembered = eventually(|| std::fs::read_to_string(&address).map_err(|error| error.to_string()));
    assert!(remembered.contains(&cluster.address().to_string()), "{remembered}");
    eventually(|| {
        let trusted = cluster.dhow(&["get", "nodes", "-l", "node-restriction.kubernetes.io/ingress=true"]);
        if trusted.contains("dhow-1") { Ok(()) } else { Err(trusted) }
    });
    cluster.kill();

    let cluster = Cluster::start(dir.path(), &[]);
    let status = cluster.dhow(&["status"]);
    assert!(status.contains("defaults: 0.6") && status.contains("hardened: yes"), "{status}");
    let refusal = cluster.refused(DHOW, &["apply", "-f", &cluster.manifest("new.yaml", &pod("new", host_port))]);
    assert!(refusal.contains("baseline"), "{refusal}");
    cluster.dhow(&["apply", "-f", &cluster.manifest("new.yaml", &pod("new", ""))]);
    assert_eq!(
        cluster.dhow(&["get", "pod", "new", "-o", "jsonpath={.spec.containers[0].resources.limits.memory}"]),
        "1Gi"
    );
    eventually(|| {
        let log = std::fs::read_to_string(dir.path().join("audit.log")).unwrap();
        if log.contains("\"name\":\"new\"") { Ok(()) } else { Err(log) }
    });
    assert!(std::fs::read_to_string(dir.path().join("address.json")).unwrap().contains(&cluster.address().to_string()));
}

#[test]
fn a_user_with_edit_works_within_the_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--defaults", "0.6"]);
    cluster.dhow(&["push", "tests/guests/http.wasm", "private:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("team.yaml", TEAM)]);
    let issued = cluster.dhow(&["certificate", "issue", "jane", "--group", "dev", "-n", "shop"]);
    let jane = format!("--kubeconfig={}", cluster.manifest("jane.kubeconfig", &issued));

    let refusal = cluster.refused(DHOW, &[&jane, "push", "tests/guests/http.wasm", "web:1.0"]);
    assert!(refusal.contains("push `shop/web:1.0`"), "{refusal}");
    cluster.dhow(&[&jane, "push", "tests/guests/http.wasm", "shop/web:1.0"]);
    let images = cluster.dhow(&[&jane, "image", "list"]);
    assert!(images.contains("shop/web:1.0") && !images.contains("private"), "{images}");
    cluster.refused(DHOW, &[&jane, "image", "list", "-n", "default"]);

    let spec = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}";
    let claim = format!("{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data}}, spec: {spec}}}");
    cluster.dhow(&[&jane, "apply", "-f", &cluster.manifest("claim.yaml", &claim)]);
    assert!(cluster.dhow(&[&jane, "volume", "list"]).contains("data "));

    cluster.refused(DHOW, &[&jane, "certificate", "issue", "john"]);
    cluster.refused(DHOW, &["certificate", "issue", "john", "--group", "system:masters"]);
}

#[test]
fn three_machines_keep_the_api_and_the_ingress_without_the_first() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let port = ["--ingress-http-port", "18098"];
    std::fs::write(dirs[0].path().join("config.yaml"), "defaults: '0.6'\nname: a\n").unwrap();
    let first = Cluster::start(dirs[0].path(), &port);
    first.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    first.dhow(&["apply", "-f", &first.manifest("web.yaml", WEB)]);
    let others = [("b", &dirs[1]), ("c", &dirs[2])].map(|(name, dir)| {
        let token = first.dhow(&["token", "create", "--control"]);
        let join = ["--name", name, "--join", first.url(), "--token", token.trim()];
        Cluster::start(dir.path(), &[&join[..], &port].concat())
    });
    first.dhow(&["rollout", "status", "daemonset/web"]);
    eventually(|| {
        let members = first.dhow(&["member", "list"]);
        if members.matches("voter").count() == 2 { Ok(()) } else { Err(members) }
    });
    assert!(first.dhow(&["get", "configmap", "dhow-options.a", "-n", "kube-system", "-o", "yaml"]).contains("0.6"));
    first.kill();
    for cluster in &others {
        let request = b"GET / HTTP/1.1\r\nhost: web\r\nconnection: close\r\n\r\n";
        eventually(|| {
            let answer = exchange(SocketAddr::new(cluster.address(), 18098), request)?;
            if answer.contains("hello") { Ok(()) } else { Err(answer) }
        });
        eventually(|| {
            let scaled = cluster.run(DHOW, &["apply", "-f", &cluster.manifest("team.yaml", TEAM)]);
            scaled.status.success().then_some(()).ok_or_else(|| text(&scaled.stderr))
        });
    }
}
