//! Tests that a node which starts while no control node is reachable runs its Pods from its cached state.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::harness::{ON_FULL_DISKS, eventually};
use crate::members::{Member, Process};

/// A pod that says what a file of its volume holds, whose name its environment has.
const SPEAKER: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: words}
data: {word: a word, name: word}
---
apiVersion: v1
kind: Pod
metadata: {name: speaker}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: words, configMap: {name: words}}]
  containers:
  - name: c
    image: tool:1.0
    imagePullPolicy: Always
    command: [tool, follow, /words/$(NAME)]
    env: [{name: NAME, valueFrom: {configMapKeyRef: {name: words, key: name}}}]
    volumeMounts: [{name: words, mountPath: /words}]
";

/// How many starts of the pod's container have said it, as the agent's logs have them.
fn spoken(data: &Path) -> usize {
    let below = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let logs = below(&data.join("logs")).flat_map(|dir| below(&dir).collect::<Vec<_>>());
    logs.filter(|log| fs::read_to_string(log).is_ok_and(|said| said.contains("a word"))).count()
}

fn is_spoken(data: &Path, starts: usize) {
    eventually(|| match spoken(data) {
        found if found == starts => Ok(()),
        found => Err(format!("{found} of {starts} starts")),
    });
}

#[test]
fn pods_start_with_their_node_though_no_control_node_answers() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("device");
    let mut server = Member::first(dir.path());
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let token = server.dhow(&["token", "create", "--agent"]);
    let agent = |token: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_dhow"));
        command.args(["agent", "--server", &server.url, "--name", "device", "--data-dir"]).arg(&data);
        command.args(ON_FULL_DISKS).args(token);
        command
    };
    let (first, _ready) = Process::start(&mut agent(&["--token", token.trim()]));
    let manifest = dir.path().join("speaker.yaml");
    fs::write(&manifest, SPEAKER).unwrap();
    server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    is_spoken(&data, 1);
    eventually(|| {
        let known = fs::read_to_string(data.join("last-known")).unwrap_or_default();
        if known.contains("\"phase\":\"Running\"") { Ok(()) } else { Err(known) }
    });

    let mut again = agent(&[]);
    server.kill();
    drop(first);
    let _second = Process(again.spawn().unwrap());
    is_spoken(&data, 2);

    // From now on the control node's word holds.
    server.restart();
    let path = "jsonpath={.status.phase} {.status.containerStatuses[0].restartCount}";
    eventually(|| match server.try_dhow(&["get", "pod", "speaker", "-o", path])? {
        state if state.trim() == "Running 1" => Ok(()),
        state => Err(state),
    });
    server.dhow(&["delete", "pod", "speaker"]);
    let gone = || server.try_dhow(&["get", "pod", "speaker"]).err().filter(|why| why.contains("not found"));
    eventually(|| gone().ok_or_else(|| "it is still there".to_owned()));
}
