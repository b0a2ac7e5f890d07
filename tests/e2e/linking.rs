//! Tests Pods whose containers import from each other.

use crate::harness::{Cluster, eventually};

/// A command that succeeds if `check` of another component does.
pub(crate) const MAIN: &str = r#"(component
    (import "acme:shop/stock@1.0.0" (instance $stock (export "check" (func (result (result))))))
    (core func $check (canon lower (func $stock "check")))
    (core module $m (import "" "check" (func $check (result i32))) (func (export "run") (result i32) (call $check)))
    (core instance $m (instantiate $m (with "" (instance (export "check" (func $check))))))
    (func $run (result (result)) (canon lift (core func $m "run")))
    (instance (export "wasi:cli/run@0.2.0") (export "run" (func $run))))"#;

const LIBRARY: &str = r#"(component
    (core module $m (func (export "check") (result i32) (i32.const 0)))
    (core instance $m (instantiate $m))
    (func $check (result (result)) (canon lift (core func $m "check")))
    (instance (export "acme:shop/stock@1.0.0") (export "check" (func $check))))"#;

const PODS: &str = "
apiVersion: v1
kind: Pod
metadata: {name: linked}
spec:
  restartPolicy: Never
  initContainers: [{name: stock, image: 'stock:1.0', restartPolicy: Always, env: [{name: A, value: b}]}]
  containers: [{name: main, image: 'main:1.0'}]
---
apiVersion: v1
kind: Pod
metadata: {name: ambiguous}
spec: {containers: [{name: main, image: 'main:1.0'}, {name: one, image: 'stock:1.0'}, {name: two, image: 'stock:1.0'}]}
---
apiVersion: v1
kind: Pod
metadata: {name: init}
spec: {initContainers: [{name: stock, image: 'stock:1.0'}], containers: [{name: main, image: 'main:1.0'}]}
";

#[test]
fn a_container_imports_what_exactly_one_other_exports() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    for (image, text) in [("main:1.0", MAIN), ("stock:1.0", LIBRARY)] {
        cluster.dhow(&["push", &cluster.file("program.wasm", &wat::parse_str(text).unwrap()), image]);
    }
    cluster.dhow(&["apply", "-f", &cluster.manifest("pods.yaml", PODS)]);
    for (args, expected) in [
        (&["get", "pod", "linked", "-o", "jsonpath={.status.phase}"][..], "Succeeded"),
        (&["get", "events", "-o", "json"], "LibrarySettingsUnused"),
        (&["get", "pod", "ambiguous", "-o", "json"], "which both `one` and `two` export"),
        (&["get", "pod", "init", "-o", "json"], "exports no entry point"),
    ] {
        eventually(|| Some(cluster.dhow(args)).filter(|found| !found.contains(expected)).map_or(Ok(()), Err));
    }
}
