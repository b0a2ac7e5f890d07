//! Tests a rotation of the CA with real control nodes, a witness and agents, some of which are offline.

use crate::compiled::{agent, deploy};
use crate::harness::{eventually, text};
use crate::members::Member;
use std::path::Path;

const FINISH: [&str; 3] = ["certificate", "rotate-ca", "--finish"];

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

fn until_trusts(dir: &Path, node: &str, bundle: &str) {
    eventually(|| {
        let trusted = read(&dir.join(node).join("identity/ca.crt"));
        if trusted == bundle { Ok(()) } else { Err(format!("{node} trusts {trusted}")) }
    });
}

fn until_all_vote(server: &Member) {
    eventually(|| {
        let list = server.try_dhow(&["member", "list"])?;
        if list.contains("learner") { Err(list) } else { Ok(()) }
    });
}

fn bundle(server: &Member) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    text(&runtime.block_on(dhow_client::bootstrap_get(&server.url, "/cacerts")).unwrap())
}

#[test]
fn the_ca_is_rotated_while_members_and_agents_are_offline() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut a = Member::first(dir);
    let mut b = Member::join(dir, "b", &a, &[]);
    let mut witness = Member::join(dir, "w", &a, &["--witness"]);
    until_all_vote(&a);
    let _online = agent(&a, dir, "online", &[]);
    drop(agent(&a, dir, "offline", &[]));
    a.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let copied = dir.join("copied.kubeconfig");
    std::fs::copy(a.data.join("dhow.kubeconfig"), &copied).unwrap();
    let with_copy = ["--kubeconfig", copied.to_str().unwrap(), "get", "nodes"];

    b.kill();
    a.dhow(&["certificate", "rotate-ca"]);
    until_trusts(dir, "online", &bundle(&a));
    a.dhow(&with_copy);
    let record = a.data.join("server/pki/ca.json");
    let overlapping = read(&record);
    eventually(|| match a.try_dhow(&FINISH).unwrap_err() {
        refusal if refusal.contains("have not switched to the new CA: b") => Ok(()),
        refusal => Err(refusal),
    });

    // It is repaired with the certificate that it had before the rotation.
    std::fs::remove_dir_all(b.data.join("server/store")).unwrap();
    let complaint = b.fail();
    b.rebuild(&complaint);
    until_all_vote(&a);
    // A running witness would take up to a minute.
    witness.kill();
    witness.restart();
    eventually(|| a.try_dhow(&FINISH));
    let current = bundle(&a);
    assert_eq!(current.matches("BEGIN CERTIFICATE").count(), 1);
    assert!(a.try_dhow(&with_copy).is_err());
    let _returned = agent(&a, dir, "offline", &[]);
    let _new = agent(&a, dir, "new", &[]);
    for node in ["online", "offline", "new"] {
        until_trusts(dir, node, &current);
        deploy(&a, dir, node, "tool:1.0");
        a.dhow(&["rollout", "status", &format!("deployment/{node}")]);
    }

    let backup = dir.join("backup");
    a.dhow(&["backup", backup.to_str().unwrap()]);
    a.kill();
    let manifest = dir.join("namespace.yaml");
    std::fs::write(&manifest, "{apiVersion: v1, kind: Namespace, metadata: {name: without-a}}").unwrap();
    eventually(|| b.try_dhow(&["apply", "-f", manifest.to_str().unwrap()]));
    // As after a crash between the write to the state and that to the file.
    let saved = read(&record);
    std::fs::write(&record, overlapping).unwrap();
    a.restart();
    assert_eq!(read(&record), saved);
    let joined = Member::join(dir, "c", &b, &[]);
    eventually(|| joined.try_dhow(&["get", "namespace", "without-a"]));
    assert!(read(&joined.data.join("server/member.json")).contains(r#""version": 2"#));

    a.dhow(&["restore", backup.to_str().unwrap(), "--data-dir", dir.join("restored").to_str().unwrap()]);
    assert_eq!(bundle(&Member::launch(dir, "restored", &[])), current);
}
