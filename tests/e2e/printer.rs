//! Pods that print a given text and exit.

use crate::harness::{Cluster, eventually};
use serde_json::{Value, json};

/// Writes its only argument `TIMES` times.
const PROGRAM: &str = r#"(module
    (import "wasi_snapshot_preview1" "args_sizes_get" (func $sizes (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "args_get" (func $args (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (func (export "_start") (local $text i32) (local $left i32)
        (drop (call $sizes (i32.const 0) (i32.const 4)))
        (drop (call $args (i32.const 64) (i32.const 128)))
        (local.set $text (i32.load (i32.const 68)))
        (i32.store (i32.const 8) (local.get $text))
        (i32.store (i32.const 12) (i32.sub (i32.add (i32.const 127) (i32.load (i32.const 4))) (local.get $text)))
        (local.set $left (i32.const TIMES))
        (loop $more
            (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 16)))
            (br_if $more (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))))"#;

/// Returns the spec of a Pod that prints a text several times.
pub fn spec(cluster: &Cluster, node: &str, text: &str, times: u32) -> Value {
    let program = wat::parse_str(PROGRAM.replace("TIMES", &times.to_string())).unwrap();
    let image = format!("file://{}", cluster.file(&format!("print-{times}.wasm"), &program));
    json!({"nodeName": node, "restartPolicy": "Never", "containers": [{"name": "c", "image": image, "args": [text]}]})
}

pub fn apply(cluster: &Cluster, object: &Value) {
    cluster.dhow(&["apply", "-f", &cluster.manifest("object.json", &object.to_string())]);
}

pub fn create_namespace(cluster: &Cluster, name: &str) {
    apply(cluster, &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
}

/// Runs a Pod to its end. Its label `app` is its name without the last part.
pub fn run(cluster: &Cluster, (namespace, name): (&str, &str), spec: Value) {
    let labels = json!({"app": name.rsplit_once('-').map_or(name, |(app, _)| app)});
    let metadata = json!({"namespace": namespace, "name": name, "labels": labels});
    apply(cluster, &json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}));
    eventually(|| {
        let phase = cluster.dhow(&["get", "pod", name, "-n", namespace, "-o", "jsonpath={.status.phase}"]);
        if phase == "Succeeded" { Ok(()) } else { Err(phase) }
    });
}
