//! Tests the measurement of programs that compute without calling the host.

use std::time::Duration;

use tokio::io::AsyncWriteExt;

use crate::rig::{Net, Rig, output, rig, spec, start, until};

/// Computes twice as long before each call to the host.
const DOUBLING: &str = r#"(module
    (import "wasi_snapshot_preview1" "sched_yield" (func $yield (result i32)))
    (memory (export "memory") 1)
    (func $count (param $left i64)
        (loop (br_if 0 (i64.ne (local.tee $left (i64.sub (local.get $left) (i64.const 1))) (i64.const 0)))))
    (func $main (export "_start") (local $steps i64)
        (local.set $steps (i64.const 1))
        (loop
            (call $count (local.tee $steps (i64.shl (local.get $steps) (i64.const 1))))
            (drop (call $yield))
            (br 0))))"#;

#[tokio::test]
async fn a_computation_has_a_backtrace_and_ends_with_a_call_to_the_host() {
    let container = start(&rig().load_wat(DOUBLING).await.unwrap(), spec(&[]), Net::new().pod(2));
    let mut found = None;
    until(|| {
        found = container.computation();
        found.is_some()
    })
    .await;
    let found = found.unwrap();
    assert_eq!(found.function.as_deref(), Some("count"));
    assert!(found.to_string().ends_with("calling the host\nwasm backtrace:\n  0: count\n  1: main"), "{found}");
    assert!((1000..=container.usage().cpu_ns / 1_000_000 + 50).contains(&found.cpu_ms), "{found:?}");
    until(|| container.computation().is_none()).await;
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn a_handler_that_is_terminated_in_a_computation_leaves_a_backtrace() {
    let rig = Rig::with(|config| config.linger_max = Duration::from_millis(100));
    let net = Net::new();
    let container = rig.start(&rig.load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    let mut stream = net.pod(3).connect("10.64.0.2:8080".parse().unwrap()).await.unwrap();
    stream.write_all(b"GET /spin HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    until(|| container.computation().is_some()).await;
    stream.reset();
    until(|| output(&container).contains("after its client had left; an instance has computed for")).await;
    assert!(output(&container).contains("\nwasm backtrace:\n  0: "), "{}", output(&container));
    until(|| container.computation().is_none()).await;
    container.kill();
    container.wait().await;
}
