//! Tests the standard features of WebAssembly, and that they stay within a container's limits.

use dhow_engine::{Code, check};
use dhow_runtime_contract::{ContainerSpec, Exit, ExitReason, FaultReason};

use crate::rig::{Net, Rig, idle, memory_limit, rig, spec, start};

const LIMIT: u64 = 4 << 20;

/// Allocates 64 KiB a thousand times, and keeps what `KEPT` refers to.
const ALLOCATE: &str = r#"
    (type $bytes (array i8))
    (type $node (struct (field (ref $bytes)) (field (ref null $node))))
    (func $main (local $list (ref null $node)) (local $count i32)
        (loop $again
            (local.set $list (struct.new $node (array.new_default $bytes (i32.const 65536)) KEPT))
            (br_if $again (i32.ne (local.tee $count (i32.add (local.get $count) (i32.const 1))) (i32.const 1000)))))"#;

/// The high half of (2^64 - 1) * 8 + 1 - 1, which is 7.
const WIDE: &str = "(block (result i32) (i64.mul_wide_u (i64.const -1) (i64.const 8))
    (i64.add128 (i64.const 1) (i64.const 0)) (i64.sub128 (i64.const 1) (i64.const 0))
    (i32.wrap_i64) (br 0))";

fn garbage() -> String {
    ALLOCATE.replace("KEPT", "(ref.null $node)")
}

fn leak() -> String {
    ALLOCATE.replace("KEPT", "(local.get $list)")
}

/// Definitions with a function `$main`, as a module.
fn module(definitions: &str) -> String {
    format!(r#"(module {definitions} (export "_start" (func $main)))"#)
}

/// The same as a command component.
fn component(definitions: &str) -> String {
    format!(
        r#"(component
            (core module $m {definitions} (func (export "run") (result i32) (call $main) (i32.const 0)))
            (core instance $i (instantiate $m))
            (func $run (result (result)) (canon lift (core func $i "run")))
            (instance $command (export "run" (func $run)))
            (export "wasi:cli/run@0.2.0" (instance $command)))"#
    )
}

/// The same as an HTTP handler that never answers.
fn handler(definitions: &str) -> String {
    format!(
        r#"(component
            (import "wasi:http/types@0.2.0" (instance $types
                (export "incoming-request" (type (sub resource)))
                (export "response-outparam" (type (sub resource)))))
            (alias export $types "incoming-request" (type $request))
            (alias export $types "response-outparam" (type $out))
            (core module $m {definitions} (func (export "handle") (param i32 i32) (call $main)))
            (core instance $i (instantiate $m))
            (func $handle (param "request" (own $request)) (param "response-out" (own $out))
                (canon lift (core func $i "handle")))
            (instance $handler (export "handle" (func $handle)))
            (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#
    )
}

fn limited() -> ContainerSpec {
    ContainerSpec { bounds: memory_limit(LIMIT), ..spec(&[]) }
}

async fn run_on(rig: &Rig, text: &str, spec: ContainerSpec) -> Exit {
    check(&wat::parse_str(text).unwrap()).unwrap();
    rig.start(&rig.load_wat(text).await.unwrap(), spec, Net::new().pod(2)).wait().await
}

#[tokio::test]
async fn standard_features_run_in_modules_and_components() {
    let pulley = Rig::with(|config| config.code = Code::Pulley);
    let seven = |definitions: &str, value: &str| {
        format!("{definitions} (func $main (if (i32.ne {value} (i32.const 7)) (then unreachable)))")
    };
    let caught = "(block $caught (result i32) (try_table (catch $e $caught) (throw $e (i32.const 7))) (i32.const 0))";
    let atomic = "(drop (i32.atomic.rmw.add (i32.const 0) (i32.const 7))) (i32.atomic.load (i32.const 0))";
    for definitions in [
        seven("(tag $e (param i32))", caught),
        seven("(type $s (struct (field i32)))", "(struct.get $s 0 (struct.new $s (i32.const 7)))"),
        seven("(table 7 externref)", "(table.grow (ref.null extern) (i32.const 1))"),
        seven("(func $f (result i32) i32.const 7) (func $g (result i32) return_call $f)", "(call $g)"),
        seven("(memory 1) (memory $wide i64 7)", "(i32.wrap_i64 (memory.size $wide))"),
        seven("", "(i32x4.extract_lane 0 (i32x4.relaxed_trunc_f32x4_s (f32x4.splat (f32.const 7))))"),
        seven("(memory 1)", atomic),
        seven("", WIDE),
        garbage(),
    ] {
        for text in [module(&definitions), component(&definitions)] {
            let exit = run_on(rig(), &text, limited()).await;
            assert_eq!(exit.code, 0, "{text}: {exit:?}");
        }
        // Pulley has no atomics.
        if !definitions.contains("atomic") {
            assert_eq!(run_on(&pulley, &module(&definitions), limited()).await.code, 0, "{definitions}");
        }
    }
}

#[tokio::test]
async fn a_component_of_wasi_0_2_may_use_async_built_ins() {
    let text = component("(func $main)").replacen("(component", "(component (core func (canon waitable-set.new))", 1);
    assert_eq!(run_on(rig(), &text, limited()).await.code, 0);
}

#[tokio::test]
async fn what_a_node_refuses_is_refused_before_it_is_pushed() {
    for (definitions, part) in [
        ("(memory 1 1 shared) (func $main)", "shared memory"),
        ("(func $main try catch_all end)", "legacy"),
        ("(memory 1 (pagesize 1)) (func $main)", "custom page sizes"),
        ("(type $f (func)) (type (cont $f)) (func $main)", "stack switching"),
    ] {
        for text in [module(definitions), component(definitions)] {
            let before = check(&wat::parse_str(&text).unwrap()).unwrap_err();
            let on_node = rig().load_wat(&text).await.err().unwrap();
            assert!([&before, &on_node].iter().all(|error| error.to_string().contains(part)), "{before}\n{on_node}");
        }
    }
}

#[tokio::test]
async fn failures_have_their_exit_codes() {
    let wait = "(memory 1) (func $main (drop (memory.atomic.wait32 (i32.const 0) (i32.const 0) (i64.const -1))))";
    // Growth that overflows fails without having been counted, so nothing may be released for it.
    let overflow = "(memory 1) (table $t i64 1 funcref) (func $main (local $count i32)
        (loop $again
            (drop (memory.grow (i32.const 16)))
            (drop (table.grow $t (ref.null func) (i64.const -1)))
            (br_if $again (i32.ne (local.tee $count (i32.add (local.get $count) (i32.const 1))) (i32.const 8)))))";
    for (definitions, code, reason, part) in [
        ("(tag $e) (func $main (throw $e))", 134, ExitReason::Error, "uncaught exception"),
        (wait, 139, ExitReason::Error, "atomic wait on non-shared memory"),
        (&leak(), 137, ExitReason::OomKilled, "garbage-collected heap"),
        (overflow, 137, ExitReason::OomKilled, "memory limit"),
    ] {
        for text in [module(definitions), component(definitions)] {
            let exit = run_on(rig(), &text, limited()).await;
            assert_eq!((exit.code, exit.reason), (code, reason), "{text}: {exit:?}");
            assert!(exit.message.contains(part), "{exit:?}");
        }
    }
}

#[tokio::test]
async fn the_heap_of_a_pooled_instance_counts_towards_the_limit() {
    for (definitions, reason) in [(garbage(), FaultReason::NoAnswer), (leak(), FaultReason::OomKilled)] {
        let net = Net::new();
        let container = start(&rig().load_wat(&handler(&definitions)).await.unwrap(), limited(), net.pod(2));
        container.running().await.unwrap();
        net.request("10.64.0.2:8080", "/", "").await;
        assert_eq!(container.last_fault().unwrap().reason, reason);
        idle(&container).await;
        container.kill();
        container.wait().await;
    }
}

#[tokio::test]
async fn a_module_gets_a_core_dump_unless_a_global_holds_exceptions() {
    for (global, is_written) in [("anyref (ref.null any)", true), ("exnref (ref.null exn)", false)] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("core");
        let text = module(&format!(r#"(memory 1) (global (export "g") {global}) (func $main unreachable)"#));
        let exit = run_on(rig(), &text, ContainerSpec { core_dump: Some(path.clone()), ..spec(&[]) }).await;
        assert_eq!((exit.code, path.exists()), (134, is_written), "{global}: {exit:?}");
    }
}
