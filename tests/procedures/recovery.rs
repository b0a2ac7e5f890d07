//! Tests the recovery from one survivor or a damaged log, and the fencing of the cluster that was replaced.

use crate::harness::{TIMEOUT, eventually, launcher};
use crate::machine::{Machine, form, runtime, three};
use dhow_client::{Client, Config, Method};
use dhow_testing::CommandExt as _;
use http_body_util::BodyExt as _;

/// Opens a watch on one control node, and checks that it ends after `fault`.
fn ends_watch(member: &Machine, fault: impl FnOnce()) {
    let runtime = runtime();
    let config = Config { others: Vec::new(), ..Config::from_kubeconfig(&member.kubeconfig()).unwrap() };
    let client = Client::new(config).unwrap();
    let watch = client.stream(Method::GET, "/api/v1/secrets?watch=true", "application/json", None);
    let response = runtime.block_on(watch).unwrap();
    assert!(response.status().is_success());
    fault();
    let ended = runtime.block_on(async { tokio::time::timeout(TIMEOUT, response.into_body().collect()).await });
    assert!(ended.is_ok(), "the watch is still open");
}

#[test]
fn a_survivor_becomes_the_cluster_and_old_members_rejoin() {
    let dir = tempfile::tempdir().unwrap();
    let [mut a, mut b, mut c] = form(three(dir.path()));
    let agent = a.agent("n1").started();
    c.push_image(0);
    c.kill();
    let refused = c.try_dhow(&["recover", "--data-dir", c.dir()]).unwrap_err();
    assert!(refused.contains("the cluster still works"), "{refused}");
    c.start();
    c.write("latest");

    ends_watch(&c, || [&mut a, &mut b].into_iter().for_each(Machine::kill));
    c.shows(&["status"], "`dhow recover --data-dir DIR`");
    let refused = c.try_dhow(&["recover", "--data-dir", c.dir()]).unwrap_err();
    assert!(refused.contains("stop it first"), "{refused}");
    c.kill();
    c.dhow(&["recover", "--data-dir", c.dir()]);
    assert!(c.data.join("server/before-recovery-1/store").exists());
    c.start();
    c.has("latest");
    c.runs_pod("after-recovery", &agent);
    c.is_healthy_with(&[&c]);

    // Together they would have a quorum.
    [&mut a, &mut b].into_iter().for_each(Machine::spawn);
    for old in [&mut a, &mut b] {
        let said = old.failure();
        assert!(said.contains("its cluster was replaced"), "{said}");
    }
    c.kill();
    let said = a.start_and_fail();
    assert!(said.contains("its cluster was replaced"), "it stays fenced while the new cluster is down: {said}");
    let refused = a.try_dhow(&["recover", "--data-dir", a.dir()]).unwrap_err();
    assert!(refused.contains("was replaced by the one at"), "{refused}");
    c.start();

    b.destroy();
    for old in [&mut a, &mut b] {
        c.admit(old);
        old.start();
    }
    a.is_healthy_with(&[&a, &b, &c]);
    a.runs_pod("after-growth", &agent);
}

#[test]
fn a_single_control_node_is_salvaged_from_a_damaged_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Machine::server(dir.path(), "single", &[]).started();
    server.write("before");
    let segment = server.data.join("server/store/wal/0000000000000001.log");
    let written = || std::fs::read(&segment).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
    let start = written();
    server.write("lost");
    server.write("after");
    server.kill();
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[start + 30] ^= 1;
    std::fs::write(&segment, &bytes).unwrap();

    let said = server.start_and_fail();
    assert!(said.contains(&format!("`dhow recover --data-dir {}`", server.dir())), "{said}");
    let backup = dir.path().join("backup").display().to_string();
    std::fs::write(&backup, "earlier").unwrap();
    for (args, code) in [(&["backup", &backup][..], 1), (&["recover"], 0)] {
        let output = launcher().command().args(args).args(["--data-dir", server.dir()]).output_in_time().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains("of the log"), "{said}");
    }
    assert_eq!(std::fs::read(&backup).unwrap(), b"earlier");
    assert!(std::fs::exists(format!("{backup}.incomplete")).unwrap());
    let kept = server.data.join("server/before-recovery-1/store/wal/0000000000000001.log");
    assert!(std::fs::read(kept).unwrap() == bytes);
    server.start();
    server.has("before");
    server.has("after");
}

#[test]
fn agents_refuse_the_cluster_from_before_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b, mut c] = form(three(dir.path()));
    let mut agent = a.agent("n1").started();
    c.push_image(0);
    c.write("kept");
    c.kill();
    let backup = dir.path().join("backup").display().to_string();
    c.dhow(&["backup", &backup, "--data-dir", c.dir()]);

    // A rehearsal at another address leaves the real cluster alone.
    let mut restored = Machine::server(dir.path(), "restored", &[]);
    restored.dhow(&["restore", &backup, "--data-dir", restored.dir()]);
    restored.start();
    restored.has("kept");
    a.runs_pod("during-rehearsal", &agent);
    let generation = agent.data.join("generation");
    assert!(!generation.exists());

    agent.set_options(&["--server", &restored.url()]);
    agent.start();
    restored.runs_pod("after-restore", &agent);
    eventually(|| std::fs::read(&generation).map_err(|error| error.to_string()));

    restored.kill();
    agent.set_options(&["--server", &b.url()]);
    agent.spawn();
    agent.logs("belongs to the cluster from before a restore");
    agent.kill();
    std::fs::remove_file(generation).unwrap();
    agent.start();
    b.runs_pod("after-return", &agent);
}
