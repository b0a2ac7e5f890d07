//! Volumes and image names that make the cluster work against its operator.

use std::net::TcpListener;

use super::Teams;

const SPARSE: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sparse}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: sparse}
spec:
  containers: [{name: c, image: 'hello-http:1.0', volumeMounts: [{name: v, mountPath: /v}]}]
  volumes: [{name: v, persistentVolumeClaim: {claimName: sparse}}]
";

pub(super) fn sparse_file_in_a_backup(teams: &Teams) {
    teams.noisy.create_objects(SPARSE);
    teams.noisy.wait_until_ready("sparse");
    let script = "echo | dd of=/v/hole bs=1048576 seek=2048000 count=0 && ls -l /v";
    let listing = teams.noisy.kubectl(&["exec", "sparse", "--", "sh", "-c", script]);
    assert!(listing.contains(&(2000_u64 << 30).to_string()), "{listing}");
    let backup = teams.cluster.file("sparse.dhow-backup", b"");
    teams.cluster.dhow(&["backup", &backup, "--volumes", "--no-images"]);
    let verified = teams.cluster.dhow(&["backup", "verify", &backup]);
    assert!(verified.contains(" volumes in ") && !verified.contains(" 0 volumes"), "{verified}");
    teams.check_quiet_team();
    teams.noisy.kubectl(&["delete", "pod/sparse", "pvc/sparse", "--wait=false"]);
}

/// Also shows that hardening a cluster does not interrupt the quiet team.
pub(super) fn pull_from_the_loopback(teams: &Teams) {
    let label = |args: &[&str]| teams.cluster.ok(teams.noisy.kubectl, &[&["label", "--overwrite"], args].concat());
    label(&["nodes", "--all", "node-restriction.kubernetes.io/ingress=true"]);
    label(&["namespace", "kube-system", "dhow.dev/hardened=true"]);
    teams.check_quiet_team();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    teams.noisy.kubectl(&["run", "probe", "--image", &format!("{}/a:1", listener.local_addr().unwrap())]);
    teams.noisy.wait_for(&["get", "events"], "a hardened cluster pulls from a loopback");
    assert!(listener.accept().is_err(), "the node has connected");
    teams.noisy.kubectl(&["delete", "pod/probe", "--wait=false"]);
    label(&["namespace", "kube-system", "dhow.dev/hardened=false"]);
}
