//! Runs a server that gets stuck in its first request.

use crate::harness::{Cluster, DHOW, eventually, text};
use serde_json::json;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};

/// Listens on port 7000, reads one request, and then waits in a loop, as a Rust program does for another thread.
const SERVER: &str = r#"(module
    (import "wasi_snapshot_preview1" "sock_open" (func $open (param i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "sock_bind" (func $bind (param i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "sock_listen" (func $listen (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "sock_accept" (func $accept (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    ;; The buffers of the address 0.0.0.0 and of the request.
    (data (i32.const 16) "\40\00\00\00\04\00\00\00" "\00\01\00\00\00\01\00\00")
    (func $park (loop (br 0)))
    (func $serve (export "_start")
        (drop (call $open (i32.const 1) (i32.const 2) (i32.const 0)))
        (drop (call $bind (i32.load (i32.const 0)) (i32.const 16) (i32.const 7000)))
        (drop (call $listen (i32.load (i32.const 0)) (i32.const 8)))
        (drop (call $accept (i32.load (i32.const 0)) (i32.const 4)))
        (drop (call $read (i32.load (i32.const 4)) (i32.const 24) (i32.const 1) (i32.const 8)))
        (call $park)))"#;

#[test]
fn a_stuck_server_is_reported_with_its_backtrace() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", &cluster.file("web.wasm", &wat::parse_str(SERVER).unwrap()), "web:1"]);
    let at = SocketAddr::from((cluster.address(), cluster.free_port()));
    // The request keeps it from getting only what other tests leave.
    let container = json!({"name": "c", "image": "web:1", "resources": {"requests": {"cpu": "1"}},
        "ports": [{"containerPort": 7000, "hostPort": at.port()}]});
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [container]}});
    cluster.dhow(&["apply", "-f", &cluster.manifest("web", &pod.to_string())]);
    let until = |args: &[&str], wanted: &str| {
        eventually(|| {
            // The first connection may come before the program listens.
            drop(TcpStream::connect(at).and_then(|mut it| it.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")));
            let found = text(&cluster.run(DHOW, args).stdout);
            if found.contains(wanted) { Ok(found) } else { Err(found) }
        })
    };
    let cause = "Container c has computed for over 10 s without calling the host, in `park`";
    let status = until(&["status"], "error: Pod default/web: The server is stuck");
    assert!(status.contains(cause), "{status}");
    until(&["get", "events"], cause);
    let log = until(&["logs", "web"], "without calling the host\nwasm backtrace:\n  0: park\n  1: serve\n");
    assert_eq!(log.matches("the program has computed").count(), 1, "{log}");
}
