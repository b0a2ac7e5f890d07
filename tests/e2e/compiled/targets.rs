//! Tests programs on agents whose settings differ from the control node's.

use crate::harness::{DHOW, eventually};
use crate::members::Member;
use dhow_testing::{CommandExt as _, Dhow, Node, ON_FULL_DISKS};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Shell words that replace the agent of [`an_agent_runs_every_kind_of_program`], such as a released binary.
const OTHER_AGENT: &str = "DHOW_TEST_AGENT";
/// Starts this build with 512 GiB of address space.
fn small_agent() -> String {
    format!("ulimit -v 536870912 && exec '{DHOW}'")
}

/// Grows beyond a small reservation, and aborts unless the old contents are intact and the new pages usable.
const GROW: &str = "(i32.store (i32.const 8) (i32.const 7))
    (drop (memory.grow (i32.const 2100)))
    (i32.store (i32.const 0x8100000) (i32.add (i32.load (i32.const 8)) (i32.load8_u (i32.const 16))))
    (if (i32.ne (i32.load (i32.const 0x8100000)) (i32.const 8)) (then unreachable))";

struct Device {
    _agent: Node,
    server: Member,
    dir: TempDir,
}

impl Device {
    fn start(shell: &str, compile: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let server = Member::first(dir.path());
        let token = server.dhow(&["token", "create", "--agent"]);
        // The shell takes the launcher's binary for its own name, and `shell` names the real one.
        let dhow = Dhow::new("dhow").wrapped(["sh", "-c", &format!("{shell} \"$@\"")]);
        let help = dhow.command().args(["agent", "--help"]).try_run().unwrap();
        // A binary without a compiler lacks the flag.
        let source: &[&str] = if help.contains("--compile ") { &["--compile", compile] } else { &[] };
        let agent =
            dhow.agent(dir.path().join("device"), &server.url).args(["--name", "device", "--token", token.trim()]);
        let agent = agent.args(source).args(ON_FULL_DISKS).start().unwrap();
        Self { _agent: agent, server, dir }
    }

    /// Runs a file in a Pod, and waits until the JSON of the container's status has all of `expected`.
    fn run(&self, name: &str, wasm: &str, mut container: Value, expected: &[&str]) {
        let image = format!("{name}:1.0");
        self.server.dhow(&["push", wasm, &image]);
        (container["name"], container["image"]) = (json!("c"), json!(image));
        let spec = json!({"nodeName": "device", "restartPolicy": "Never", "containers": [container]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        let file = self.dir.path().join("pod.json");
        std::fs::write(&file, pod.to_string()).unwrap();
        self.server.dhow(&["apply", "-f", file.to_str().unwrap()]);
        self.wait_for(&format!("pod/{name}"), "/status/containerStatuses/0", expected);
    }

    fn wait_for(&self, object: &str, pointer: &str, expected: &[&str]) {
        eventually(|| {
            let tree: Value = serde_json::from_str(&self.server.try_dhow(&["get", object, "-o", "json"])?).unwrap();
            let found = tree.pointer(pointer).map(Value::to_string).unwrap_or_default();
            if expected.iter().all(|part| found.contains(part)) { Ok(()) } else { Err(format!("{object}: {found}")) }
        });
    }

    fn check_memory(&self) {
        let past_end = "(drop (i32.load8_u (i32.shl (memory.size) (i32.const 16))))";
        for (name, body, expected) in [
            ("grows", GROW.to_owned(), "Completed"),
            ("limited", format!("{GROW} (drop (memory.grow (i32.const 1000))) unreachable"), "OOMKilled"),
            ("past-end", format!("{GROW} {past_end}"), "out of bounds"),
            ("far", "(i32.store (i32.const 0x10000000) (i32.const 1))".to_owned(), "out of bounds"),
            ("recurses", "(call $start)".to_owned(), "stack"),
        ] {
            let text = format!(
                r#"(module (import "wasi_snapshot_preview1" "sched_yield" (func (result i32)))
                    (memory (export "memory") 1) (data (i32.const 16) "\01") (func $start (export "_start") {body}))"#
            );
            let file = self.dir.path().join("memory.wasm");
            std::fs::write(&file, wat::parse_str(text).unwrap()).unwrap();
            let container = json!({"resources": {"limits": {"memory": "160Mi"}}});
            self.run(name, file.to_str().unwrap(), container, &["terminated", expected]);
        }
    }
}

#[test]
fn an_agent_runs_every_kind_of_program() {
    let shell = std::env::var(OTHER_AGENT).map_or_else(|_| small_agent(), |words| format!("exec {words}"));
    let device = Device::start(&shell, "control-node");
    let probed = json!({"readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 1}});
    for (name, container, expected) in [
        ("tool1", json!({"args": ["exit", "3"]}), r#""exitCode":3"#),
        ("tool", json!({"args": ["env"]}), "Completed"),
        ("tool3", json!({"args": ["env"]}), "Completed"),
        ("http", probed.clone(), r#""ready":true"#),
        ("http3", probed, r#""ready":true"#),
    ] {
        device.run(name, &format!("tests/guests/{name}.wasm"), container, &[expected]);
    }
    device.check_memory();
    let code = super::names(&device.dir.path().join("device/compiled"));
    assert!(code.len() == 10 && !code.concat().contains("pulley"), "{code:?}");
    let report = String::from_utf8(device.server.run(&["status", "-o", "json"]).stdout).unwrap();
    assert!(report.contains("compilesFor") && !report.contains("cannot compile"), "{report}");
}

#[test]
fn a_compiling_agent_with_a_small_address_space_reports_its_capacity_and_keeps_its_limits() {
    let device = Device::start(&small_agent(), "here");
    device.wait_for("node/device", "/status/allocatable/pods", &[r#""876""#]);
    device.wait_for("node/device", "/metadata/annotations/dhow.dev~1compile", &["here"]);
    device.check_memory();
}
