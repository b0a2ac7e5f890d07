//! Runs `tests/embedder`, which is built outside the workspace: the one node in the tests that lacks the binary's features.

use crate::harness::eventually;
use crate::members::Member;
use dhow_testing::{ChildExt as _, Process, skip};
use serde_json::json;
use std::process::Command;

/// The path that `.ci/embedder` prints.
const PROGRAM: &str = "DHOW_TEST_EMBEDDER";

#[test]
fn a_program_keeps_its_json_logging_and_sqlite_beside_those_of_its_node() {
    let Some(program) = std::env::var_os(PROGRAM) else {
        return skip(format!("`{PROGRAM}` is not set to the output of `.ci/embedder`"));
    };
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let token = server.dhow(&["token", "create", "--agent"]);
    let mut command = Command::new(program);
    command.args([&server.url, token.trim()]).arg(dir.path());
    let (mut embedder, lines) = Process::with_lines("embedder", &mut command).unwrap();
    assert_eq!(lines.after("parsed "), r#"{"celsius":21.5,"sensor":"roof"}"#);

    server.dhow(&["push", "tests/guests/spin_stores.wasm", "sql:1.0"]);
    // The blob is larger than the heap limit of the program's SQLite.
    let args = ["sql", "default", "SELECT sqrt(9), length(randomblob(3000000))"];
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "sql"}, "spec": {"nodeName": "embedder",
        "restartPolicy": "Never", "containers": [{"name": "c", "image": "sql:1.0", "args": args}]}});
    let manifest = dir.path().join("pod.json");
    std::fs::write(&manifest, pod.to_string()).unwrap();
    eventually(|| server.try_dhow(&["get", "node", "embedder"]));
    server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    eventually(|| {
        let log = server.try_dhow(&["logs", "sql"])?;
        if log.contains("[3.0,3000000]") { Ok(()) } else { Err(log) }
    });

    embedder.signal(libc::SIGINT).unwrap();
    assert_eq!(lines.after("stored "), "21.5, heap limited: true");
    assert!(embedder.wait_in_time().unwrap().success());
}
