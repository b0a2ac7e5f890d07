//! Tests `ReadWriteMany` claims on a directory that all nodes have.

use crate::harness::{Cluster, DHOW, eventually, text};
use serde_json::json;
use std::fs;

const CLAIMS: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: nfs}
provisioner: dhow.dev/shared
parameters: {share: nfs}
---
apiVersion: v1
kind: Namespace
metadata: {name: other}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: nfs, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Pi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: other}
spec: {storageClassName: nfs, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
";

const EXISTING: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: existing}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  csi: {driver: dhow.dev/shared, volumeHandle: photos, volumeAttributes: {share: nfs}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: other}
spec: {storageClassName: '', accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
";

/// Starts a Pod that runs `tool` with the claim at `/data`.
fn start(cluster: &Cluster, place: [&str; 3], args: &[&str]) {
    start_with(cluster, place, args, json!([{"name": "data", "mountPath": "/data"}]));
}

fn start_with(cluster: &Cluster, [namespace, name, node]: [&str; 3], args: &[&str], mounts: serde_json::Value) {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": namespace}, "spec": {
        "restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "nodeSelector": {"kubernetes.io/hostname": node},
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "containers": [{"name": "c", "image": "tool:1.0", "args": args, "volumeMounts": mounts}],
    }});
    cluster.dhow(&["apply", "-f", &cluster.manifest("pod.json", &pod.to_string())]);
}

/// Waits until a command's output contains `wanted`, and returns it.
#[track_caller]
fn shows(cluster: &Cluster, command: &str, wanted: &str) -> String {
    eventually(|| {
        let output = cluster.run(DHOW, &command.split(' ').collect::<Vec<_>>());
        let output = text(&output.stdout) + &text(&output.stderr);
        if output.contains(wanted) { Ok(output) } else { Err(format!("{command}: {output}")) }
    })
}

#[test]
fn pods_on_two_nodes_share_a_claim_and_an_unmounted_share_is_never_used() {
    let dir = tempfile::tempdir().unwrap();
    let (share, away) = (dir.path().join("share"), dir.path().join("away"));
    fs::create_dir(&share).unwrap();
    fs::write(share.join(".dhow-share"), "").unwrap();
    let setting = format!("nfs={}", share.display());
    let cluster = Cluster::start(&dir.path().join("cluster"), &["--nodes", "2", "--share", &setting]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("claims.yaml", CLAIMS)]);
    let volume_of =
        |namespace| shows(&cluster, &format!("get pvc data -n {namespace} -o jsonpath={{.spec.volumeName}}"), "pvc-");
    let [ours, theirs] = ["default", "other"].map(|namespace| volume_of(namespace).trim().to_owned());

    start(&cluster, ["default", "first", "dhow-1"], &["write", "/data/word", "first"]);
    shows(&cluster, "get pod first", "Completed");
    start(&cluster, ["default", "reader", "dhow-1"], &["follow", "/data/word"]);
    shows(&cluster, "logs reader", "first");
    start(&cluster, ["default", "second", "dhow-2"], &["write", "/data/word", "second"]);
    shows(&cluster, "logs reader", "second");
    assert_eq!(fs::read_to_string(share.join(&ours).join("word")).unwrap(), "second");
    shows(&cluster, &format!("get pv {ours} -o yaml"), "dhow.dev/volume-created");

    let file = json!([{"name": "data", "mountPath": "/etc/word", "subPath": "word"}]);
    start_with(&cluster, ["default", "file", "dhow-2"], &["write", "/etc/word", "third"], file);
    shows(&cluster, "logs file", "written");
    assert_eq!(fs::read_to_string(share.join(&ours).join("word")).unwrap(), "third");

    start(&cluster, ["other", "link", "dhow-2"], &["link", &format!("../{ours}"), "/data/link"]);
    shows(&cluster, "get pod link -n other", "Completed");
    assert!(share.join(&theirs).join("link/word").exists(), "the link leads to the other claim");
    for (name, path) in [("by-link", "/data/link/word".to_owned()), ("by-dots", format!("/data/../{ours}/word"))] {
        start(&cluster, ["other", name, "dhow-2"], &["read", &path]);
        shows(&cluster, &format!("logs {name} -n other"), "error: NotFound");
    }

    // An unmount leaves an empty directory.
    fs::rename(&share, &away).unwrap();
    fs::create_dir(&share).unwrap();
    start(&cluster, ["default", "late", "dhow-2"], &["read", "/data/word"]);
    cluster.dhow(&["delete", "pods", "--all", "-n", "other"]);
    cluster.dhow(&["delete", "pvc", "data", "-n", "other"]);
    shows(&cluster, &format!("get pv {theirs}"), "Terminating");
    shows(&cluster, "get events", "the share `nfs` is not mounted on this node");
    // It replaces only an empty directory.
    fs::rename(&away, &share).unwrap();
    shows(&cluster, "logs late", "third");
    shows(&cluster, &format!("get pv {theirs}"), "not found");
    let mut left: Vec<_> = fs::read_dir(&share).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    left.sort();
    assert_eq!(left, [".dhow-share", &ours]);

    cluster.dhow(&["apply", "-f", &cluster.manifest("existing.yaml", EXISTING)]);
    start(&cluster, ["other", "existing", "dhow-1"], &["write", "/data/word", "found"]);
    shows(&cluster, "get events -n other", "has no directory `photos`");
    fs::create_dir(share.join("photos")).unwrap();
    shows(&cluster, "logs existing -n other", "written");
}
