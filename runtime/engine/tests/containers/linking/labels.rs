//! Tests imports under labels, such as `import cache: wasi:keyvalue/store`.

use std::path::Path;

use dhow_runtime_contract::bundle::{Dependency, with_dependencies};
use dhow_runtime_contract::{ContainerSpec, Mount};

use super::only;
use crate::rig::{Net, rig, run, spec};

/// An interface, with a function that takes a string.
struct Interface {
    name: &'static str,
    /// The declarations of its instance type.
    exports: &'static str,
    function: &'static str,
    /// The offset of the text in the function's error.
    error_at: u32,
}

const KEY_VALUE: Interface = Interface {
    name: "wasi:keyvalue/store@0.2.0-draft",
    exports: r#"(export "bucket" (type $bucket (sub resource)))
        (type $cases (variant (case "no-such-store") (case "access-denied") (case "other" string)))
        (export "error" (type $error (eq $cases)))
        (export "open" (func (param "identifier" string) (result (result (own $bucket) (error $error)))))"#,
    function: "open",
    error_at: 8,
};
const BLOBS: Interface = Interface {
    name: "wasi:blobstore/blobstore@0.2.0-draft",
    exports: r#"(export "delete-container" (func (param "name" string) (result (result (error string)))))"#,
    function: "delete-container",
    error_at: 4,
};
const POSTGRES: Interface = Interface {
    name: "wasmcloud:postgres/query@0.1.1-draft",
    exports: r#"(type $cases (variant (case "invalid-params" string) (case "invalid-query" string) (case "unexpected" string)))
        (export "query-error" (type $error (eq $cases)))
        (export "query-batch" (func (param "query" string) (result (result (error $error)))))"#,
    function: "query-batch",
    error_at: 8,
};

/// A command that calls the interface with `x` under the labels `one` and `two`, and logs errors. It imports the log as
/// `log_import`.
fn command(interface: &Interface, log_import: &str) -> Vec<u8> {
    let Interface { name, exports, function, error_at } = interface;
    let options = r#"(memory (core memory $memory "memory")) (realloc (core func $memory "realloc"))"#;
    let text = format!(
        r#"(component
        (import {log_import} (instance $log
            (type $levels (enum "trace" "debug" "info" "warn" "error" "critical")) (export "level" (type $level (eq $levels)))
            (export "log" (func (param "level" $level) (param "context" string) (param "message" string)))))
        (import "one" (implements "{name}") (instance $one {exports}))
        (import "two" (implements "{name}") (instance $two {exports}))
        (core module $memory (memory (export "memory") 1) (data (i32.const 0) "x")
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
        (core instance $memory (instantiate $memory))
        (core func $log (canon lower (func $log "log") {options}))
        (core func $one (canon lower (func $one "{function}") {options}))
        (core func $two (canon lower (func $two "{function}") {options}))
        (core module $m
            (import "" "memory" (memory 1)) (import "" "log" (func $log (param i32 i32 i32 i32 i32)))
            (import "" "one" (func $one (param i32 i32 i32))) (import "" "two" (func $two (param i32 i32 i32)))
            (func $report (if (i32.load8_u (i32.const 16)) (then (call $log (i32.const 2) (i32.const 0) (i32.const 1)
                (i32.load offset={error_at} (i32.const 16)) (i32.load offset={error_at} (i32.const 20))))))
            (func (export "run") (result i32)
                (call $one (i32.const 0) (i32.const 1) (i32.const 16)) (call $report)
                (call $two (i32.const 0) (i32.const 1) (i32.const 16)) (call $report)
                (i32.const 0)))
        (core instance $m (instantiate $m (with "" (instance (export "memory" (memory $memory "memory"))
            (export "log" (func $log)) (export "one" (func $one)) (export "two" (func $two))))))
        (func $run (result (result)) (canon lift (core func $m "run")))
        (instance $run (export "run" (func $run))) (export "wasi:cli/run@0.2.0" (instance $run)))"#
    );
    wat::parse_str(text).unwrap()
}

const PLAIN_LOG: &str = r#""wasi:logging/logging""#;
/// A label that selects nothing, so that the program is composed.
const LABELED_LOG: &str = r#""log" (implements "wasi:logging/logging")"#;

/// Runs a program with the volumes `one` and `default`, and returns its output.
async fn output(wasm: &[u8], root: &Path) -> String {
    let mount = |volume: &str| {
        let host = root.join(volume);
        std::fs::create_dir_all(&host).unwrap();
        let guest = format!("/{volume}");
        Mount {
            host,
            below: Default::default(),
            guest,
            read_only: false,
            volume: Some(volume.to_owned()),
            is_persistent: false,
        }
    };
    let spec = ContainerSpec { mounts: vec![mount("one"), mount("default")], ..spec(&[]) };
    run(&rig().load_bytes(wasm).await.unwrap(), spec, Net::new().pod(2)).await.1
}

#[tokio::test]
async fn a_label_selects_a_volume_or_has_its_own_stores_in_the_default_one() {
    for log_import in [PLAIN_LOG, LABELED_LOG] {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        assert_eq!(output(&command(&KEY_VALUE, log_import), root).await, "");
        assert!(root.join("one/.dhow/keyvalue-named/one%2fx").is_dir());
        assert!(root.join("default/.dhow/keyvalue-named/two%2fx").is_dir());

        let containers =
            ["one/.dhow/containers/one%2fx", "default/.dhow/containers/two%2fx", "default/.dhow/containers/x"];
        containers.iter().for_each(|path| std::fs::create_dir_all(root.join(path)).unwrap());
        assert_eq!(output(&command(&BLOBS, log_import), root).await, "");
        assert_eq!(containers.map(|path| root.join(path).exists()), [false, false, true]);
    }
}

#[tokio::test]
async fn a_label_names_the_variable_of_its_database() {
    let root = tempfile::tempdir().unwrap();
    let output = output(&command(&POSTGRES, LABELED_LOG), root.path()).await;
    assert!(output.contains("set DATABASE_URL_ONE in") && output.contains("set DATABASE_URL_TWO in"), "{output}");
}

#[tokio::test]
async fn a_label_gives_a_dependency_no_access_that_it_does_not_inherit() {
    let main = r#"(component
        (import "next" (instance $next (export "run" (func (result (result))))))
        (core func $next (canon lower (func $next "run")))
        (core module $m (import "" "next" (func $next (result i32))) (func (export "run") (result i32) (call $next)))
        (core instance $m (instantiate $m (with "" (instance (export "next" (func $next))))))
        (func $run (result (result)) (canon lift (core func $m "run")))
        (instance $run (export "run" (func $run))) (export "wasi:cli/run@0.2.0" (instance $run)))"#;
    let wasm = command(&KEY_VALUE, LABELED_LOG);
    for (key, is_denied) in [("key_value_stores", false), ("variables", true)] {
        let dependency =
            Dependency { name: "next", export: Some("wasi:cli/run@0.2.0"), inherits: only(&[key]), wasm: &wasm };
        let root = tempfile::tempdir().unwrap();
        let output = output(&with_dependencies(&wat::parse_str(main).unwrap(), &[dependency], &[]), root.path()).await;
        assert_eq!(output.contains("which it does not inherit"), is_denied, "{output}");
        assert_eq!(root.path().join("one/.dhow").exists(), !is_denied);
    }
}
