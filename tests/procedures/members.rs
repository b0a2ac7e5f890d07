//! Tests the procedures for one control node that is down, lost or out of disk space.

use crate::harness::has_programs;
use crate::machine::{form, three};
use dhow_testing::{Capability, CommandExt as _, skip_unsupported};
use std::io::Write as _;
use std::process::Command;

#[test]
fn a_control_node_is_restarted_or_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let [mut a, b, c] = form(three(dir.path()));
    a.kill();
    b.shows(&["status"], "control node a is unreachable");
    b.shows(&["get", "events"], "ControlNodeLost");
    b.write("meanwhile");
    a.start();
    b.shows(&["get", "events"], "ControlNodeRecovered");
    b.is_healthy_with(&[&a, &b, &c]);

    a.destroy();
    b.shows(&["status"], "`dhow member add a`");
    b.admit(&mut a);
    a.address.set_port(0);
    a.start();
    a.is_healthy_with(&[&a, &b, &c]);
    a.has("meanwhile");
}

#[test]
fn a_full_disk_is_reported_until_space_is_freed() {
    if !has_programs(&["unshare", "mount"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let [a, b, mut c] = three(dir.path());
    std::fs::create_dir(&c.data).unwrap();
    let script = r#"mount -t tmpfs -o size=300m none "$0" && exec "$@""#;
    c.wrapper = ["unshare", "-Urm", "sh", "-c", script, c.dir()].map(str::to_owned).into();
    if !Command::new("unshare").args(&c.wrapper[1..]).arg("true").output_in_time().unwrap().status.success() {
        return skip_unsupported(Capability::Namespaces);
    }
    let [a, b, mut c] = form([a, b, c]);

    // A disk that fills while the database is rewritten stops the process instead.
    c.logs("the store is encrypted with the cluster's key");
    // Only the control node sees its file system.
    let filler = format!("/proc/{}/root{}/filler", c.pid(), c.dir());
    let (mut file, block) = (std::fs::File::create(&filler).unwrap(), vec![1; 1 << 20]);
    while file.write_all(&block).is_ok() {}
    drop(file);
    a.shows(&["status"], "control node c: its disk is almost full");
    // The log is allocated ahead, so it takes large writes to stop the control node.
    let is_stopped = (1..=1_000).any(|number| {
        let (metadata, data) = (serde_json::json!({"name": format!("large-{number}")}), "v".repeat(200_000));
        a.apply(
            &serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"v": data}}),
        );
        c.log().contains("is out of service")
    });
    assert!(is_stopped, "c took all writes");
    a.shows(&["status"], "control node c: its disk is almost full");

    std::fs::remove_file(filler).unwrap();
    c.logs("is back in service");
    a.is_healthy_with(&[&a, &b, &c]);
}
