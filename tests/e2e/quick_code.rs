//! Tests that a server on quick code is replaced where that is safe, and that a rollout waits for optimized code.

use crate::harness::{Cluster, DHOW, eventually, exchange, text};

/// A command that sleeps for hours.
const SLEEPER: &str = r#"(module
    (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (func (export "_start")
        (i32.store (i32.const 16) (i32.const 1))
        (i64.store (i32.const 24) (i64.const 10_000_000_000_000))
        (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))))"#;

const ECHO: &[u8] = include_bytes!("../../samples/echo-tcp/echo-tcp.wasm");

/// It has no readiness probe.
const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: 'IMAGE', ports: [{containerPort: 7}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 7}]}}";

#[test]
fn a_first_deployment_ends_on_optimized_code_and_loses_no_connection() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_without_code(dir.path(), &[]);
    deploy(&cluster, ECHO, 1);
    let address = cluster.node_port("web");
    eventually(|| exchange(address, b"first"));
    eventually(|| {
        assert_eq!(exchange(address, b"again"), Ok("again".to_owned()));
        let events = cluster.dhow(&["get", "events"]);
        if events.contains("ReplacedQuickCode") { Ok(()) } else { Err(events) }
    });
    eventually(|| {
        assert_eq!(exchange(address, b"still"), Ok("still".to_owned()));
        let conditions = cluster.dhow(&["get", "pods", "-o", "jsonpath={.items[*].status.conditions[*].type}"]);
        if conditions.contains("QuickCode") { Err(conditions) } else { Ok(()) }
    });
    assert_eq!(cluster.dhow(&["get", "replicasets", "-o", "jsonpath={.items[*].status.replicas}"]), "1");
    let status = text(&cluster.run(DHOW, &["status"]).stdout);
    assert!(!status.contains("unoptimized"), "{status}");
}

#[test]
fn a_rollout_waits_for_optimized_code_and_a_kept_pod_says_that_it_has_none() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_without_code(dir.path(), &[]);
    cluster.keep_pods_on_quick_code();
    let sleeper = wat::parse_str(SLEEPER).unwrap();
    deploy(&cluster, &sleeper, 1);
    until(&cluster, &["status"], "Optimized code is ready: run `dhow rollout restart -n default deployment/web`");
    let annotations = cluster.dhow(&["get", "pods", "-o", "jsonpath={.items[*].metadata.annotations}"]);
    assert!(annotations.contains("safe-to-evict") && !annotations.contains("replaces"), "{annotations}");
    deploy(&cluster, &sleeper, 2);
    let events = until(&cluster, &["get", "events"], "Optimizing image \"web:2\"");
    assert!(!events.contains("Optimizing image \"web:1\""), "{events}");
    until(&cluster, &["get", "pods", "-o", "jsonpath=[{.items[*].spec.containers[0].image}]"], "[web:2]");
    let conditions = cluster.dhow(&["get", "pods", "-o", "jsonpath={.items[*].status.conditions[*].type}"]);
    assert!(!conditions.contains("QuickCode"), "{conditions}");
}

fn deploy(cluster: &Cluster, program: &[u8], version: u8) {
    let image = format!("web:{version}");
    // A custom section of 2 MiB makes it large, but not slow to compile.
    let mut wasm = [program, &[0, 0x80, 0x80, 0x80, 1]].concat();
    wasm.resize(wasm.len() + (2 << 20), version);
    cluster.dhow(&["push", &cluster.file("web.wasm", &wasm), &image]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("web.yaml", &WEB.replace("IMAGE", &image))]);
    cluster.dhow(&["rollout", "status", "deployment/web"]);
}

#[track_caller]
fn until(cluster: &Cluster, args: &[&str], wanted: &str) -> String {
    eventually(|| {
        let found = text(&cluster.run(DHOW, args).stdout);
        if found.contains(wanted) { Ok(found) } else { Err(found) }
    })
}
