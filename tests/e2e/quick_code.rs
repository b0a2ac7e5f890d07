//! Tests that the status names a server on quick code, and that its replacement waits for optimized code.

use crate::harness::{Cluster, DHOW, eventually, text};

/// A command that sleeps for hours.
const SERVER: &str = r#"(module
    (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (func (export "_start")
        (i32.store (i32.const 16) (i32.const 1))
        (i64.store (i32.const 24) (i64.const 10_000_000_000_000))
        (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))))"#;

const WEB: &str =
    "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: 'IMAGE'}]}}}}";

#[test]
fn a_replacement_waits_for_optimized_code_and_a_first_start_says_that_it_has_none() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_without_code(dir.path(), &[]);
    let deploy = |version: u8| {
        let (mut wasm, image) = (wat::parse_str(SERVER).unwrap(), format!("web:{version}"));
        // A custom section of 2 MiB makes it large, but not slow to compile.
        wasm.extend([0, 0x80, 0x80, 0x80, 1]);
        wasm.resize(wasm.len() + (2 << 20), version);
        cluster.dhow(&["push", &cluster.file("web.wasm", &wasm), &image]);
        cluster.dhow(&["apply", "-f", &cluster.manifest("web.yaml", &WEB.replace("IMAGE", &image))]);
        cluster.dhow(&["rollout", "status", "deployment/web"]);
    };
    let until = |args: &[&str], wanted: &str| {
        eventually(|| {
            let found = text(&cluster.run(DHOW, args).stdout);
            if found.contains(wanted) { Ok(found) } else { Err(found) }
        })
    };
    deploy(1);
    until(&["status"], "Optimized code is ready: run `dhow rollout restart -n default deployment/web`");
    deploy(2);
    let events = until(&["get", "events"], "Optimizing image \"web:2\"");
    assert!(!events.contains("Optimizing image \"web:1\""), "{events}");
    until(&["get", "pods", "-o", "jsonpath=[{.items[*].spec.containers[0].image}]"], "[web:2]");
    let conditions = cluster.dhow(&["get", "pods", "-o", "jsonpath={.items[*].status.conditions[*].type}"]);
    assert!(!conditions.contains("QuickCode"), "{conditions}");
}
