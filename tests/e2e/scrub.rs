//! Damages the files of a running node, and checks what its scrub makes of that.

use crate::harness::{Cluster, DHOW, eventually, text};
use std::fs;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const WORKLOAD: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: user}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: v, persistentVolumeClaim: {claimName: data}}, {name: i, image: {reference: 'menu:1'}}]
  containers:
  - name: c
    image: dhow.dev/toolbox
    command: [sh, -c, 'echo monday > /v/day; echo started; sleep 3600']
    volumeMounts: [{name: v, mountPath: /v}, {name: i, mountPath: /i}]
";
const SNAPSHOT: &str = "
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: s}
spec: {source: {persistentVolumeClaimName: data}}
";

/// Returns the first entry of a directory that is not the agent's own.
fn entry(dir: &Path) -> PathBuf {
    let mut paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.find(|path| !path.ends_with(".replication")).unwrap()
}

/// Changes a file's first byte, and as a disk does, not its time.
fn damage(path: &Path) {
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
    let file = fs::File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"#", 0).and_then(|()| file.set_modified(modified)).unwrap();
}

#[test]
fn the_scrub_repairs_images_and_names_the_damage_that_it_cannot_repair() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let cluster = Cluster::start(&data, &["--scrub-period", "2s"]);
    let shows = |args: &[&str], awaited: &str| {
        eventually(|| {
            let output = text(&cluster.run(DHOW, args).stdout);
            if output.contains(awaited) { Ok(output) } else { Err(format!("no `{awaited}` in: {output}")) }
        })
    };
    let project = dir.path().join("menu");
    fs::create_dir(&project).unwrap();
    fs::write(project.join("app.wasm"), wat::parse_str(r#"(module (func (export "_start")))"#).unwrap()).unwrap();
    fs::write(project.join("menu.txt"), "soup").unwrap();
    let push = || cluster.dhow(&["push", project.to_str().unwrap(), "menu:1"]);
    push();
    cluster.dhow(&["apply", "-f", &cluster.manifest("workload.yaml", WORKLOAD)]);
    shows(&["logs", "user"], "started");
    cluster.dhow(&["apply", "-f", &cluster.manifest("snapshot.yaml", SNAPSHOT)]);
    let snapshot = ["get", "vs", "s", "-o", "jsonpath={.status.readyToUse}"];
    shows(&snapshot, "true");

    let node = entry(&data.join("nodes"));
    let menu = entry(&node.join("images/files")).join("menu.txt");
    damage(&menu);
    shows(&["exec", "user", "--", "cat", "/i/menu.txt"], "soup");

    // As that of an earlier release, the snapshot has no checksums.
    let checksums = entry(&node.join("snapshot-checksums"));
    fs::remove_file(&checksums).unwrap();
    eventually(|| checksums.exists().then_some(()).ok_or("the snapshot has no checksums".to_owned()));
    shows(&["status"], "problems: none");

    fs::read_dir(data.join("server/registry/blobs")).unwrap().for_each(|blob| damage(&blob.unwrap().path()));
    // Only one of the files is the running program's.
    let compiled: Vec<_> = fs::read_dir(node.join("compiled")).unwrap().map(|entry| entry.unwrap().path()).collect();
    for code in compiled.iter().filter(|path| path.extension().is_some_and(|extension| extension == "cwasm")) {
        fs::remove_file(code).and_then(|()| fs::write(code, "damaged")).unwrap();
    }
    for file in [menu, entry(&node.join("snapshots")).join("day"), entry(&node.join("volumes")).join("day")] {
        damage(&file);
    }
    shows(&snapshot, "false");
    for named in ["\"/menu.txt\" of image `menu:1`", "\"day\" was damaged", "`day`"] {
        shows(&["status", "-o", "yaml"], named);
    }
    shows(&["get", "events"], "CodeDamaged");

    // The advice ends each problem.
    push();
    cluster.dhow(&["delete", "vs", "s"]);
    cluster.dhow(&["exec", "user", "--", "sh", "-c", "cp /v/day /v/day.new && mv /v/day.new /v/day"]);
    shows(&["exec", "user", "--", "cat", "/i/menu.txt"], "soup");
    eventually(|| {
        let status = text(&cluster.run(DHOW, &["status", "-o", "json"]).stdout);
        let is_left = ["ImageDamaged", "ImageRepairFailed", "FileDamaged", "SnapshotUnavailable"]
            .iter()
            .any(|code| status.contains(code));
        if is_left { Err(status) } else { Ok(()) }
    });
    assert!(cluster.stop().success());
}
