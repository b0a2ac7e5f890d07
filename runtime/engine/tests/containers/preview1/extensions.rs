//! Tests sockets, the stop notice and `/dev/urandom`. The Go templates test them with real libraries.

use std::collections::BTreeSet;
use std::time::Duration;

use dhow_engine::Program;
use dhow_runtime_contract::{ContainerSpec, SpinComponent};

use super::{INVAL, NOTSOCK, TRAPPED, call};
use crate::rig::{Net, rig, run, spec, start, with_data};

const ACCES: i32 = 2;
const AFNOSUPPORT: i32 = 5;
const AGAIN: i32 = 6;
const CONNREFUSED: i32 = 14;
const MFILE: i32 = 33;
const NOTCONN: i32 = 53;

/// Addresses in the module of [`script`]. Each of these describes a buffer.
const HI: i32 = 0;
const LOOPBACK: i32 = 8;
const PRINTED: i32 = 16;
const TAGGED: i32 = 24;
/// Receives results that a test ignores.
const OUT: i32 = 128;

type Step = (&'static str, &'static [i32]);

const TCP: Step = ("sock_open", &[1, 2, OUT]);
const UDP: Step = ("sock_open", &[1, 1, OUT]);
const BIND: Step = ("sock_bind", &[3, LOOPBACK, 80]);
const LISTEN: Step = ("sock_listen", &[3, 1]);
const CONNECT: Step = ("sock_connect", &[4, LOOPBACK, 80]);
const LOOK_UP: Step = ("sock_getaddrinfo", &[38, 9, 47, 4, 52, 84, 1, OUT]);

/// A module that exits with the first errno of its calls, or else prints the six bytes at 256.
async fn script(steps: &[Step]) -> Program {
    let steps = [steps, &[("fd_write", &[1, PRINTED, 1, OUT])]].concat();
    let import = |(name, arguments): &Step| {
        let params = " i32".repeat(arguments.len());
        format!(r#"(import "wasi_snapshot_preview1" "{name}" (func ${name} (param{params}) (result i32)))"#)
    };
    let imports: String = steps.iter().map(import).collect::<BTreeSet<_>>().into_iter().collect();
    let calls: String = steps.iter().map(|(name, arguments)| call(name, arguments) + "(call $check)").collect();
    // At 52 is an `addrinfo`, at 84 a pointer to it, and at 88 its `sockaddr`. At 512 are subscriptions for the input of
    // descriptor 5 and for a timer of zero.
    let module = format!(
        r#"(module {imports} (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1)
            (data (i32.const 0) (i32 32 2 34 4 256 6 256 128) "hi\7f\00\00\01localhosthttp")
            (data (i32.const 52) (i32 0x10000 0 0 88 0 0 0 0 52 0 14 256))
            (data (i32.const 512) (i64 0 1 5 0 0 0) (i64 0 0 1 0 0 0))
            (func $check (param i32) (if (local.get 0) (then (call $exit (local.get 0)))))
            (func (export "_start") {calls}))"#
    );
    rig().load_wat(&module).await.unwrap()
}

#[tokio::test]
async fn sockets_work_in_both_versions_of_the_extension() {
    const SEND: Step = ("sock_send", &[4, HI, 1, 0, OUT]);
    const SEND_TO: Step = ("sock_send_to", &[4, HI, 1, LOOPBACK, 80, 0, OUT]);
    const ACCEPT: Step = ("sock_accept", &[3, 0, OUT]);
    const READ: Step = ("fd_read", &[5, PRINTED, 1, OUT]);
    let cases: [(&[Step], i32, &str); 14] = [
        (&[TCP, BIND, LISTEN, TCP, CONNECT, SEND, ACCEPT, READ], 0, "hi"),
        (
            &[
                TCP,
                BIND,
                LISTEN,
                TCP,
                CONNECT,
                SEND,
                ("sock_accept", &[3, OUT]),
                ("sock_recv", &[5, PRINTED, 1, 0, OUT, OUT]),
            ],
            0,
            "hi",
        ),
        (&[TCP, BIND, LISTEN, TCP, CONNECT, ("fd_close", &[4]), TCP, ACCEPT, READ], 0, ""),
        (&[TCP, BIND, LISTEN, TCP, CONNECT, ("sock_accept", &[3, 4, OUT]), READ], AGAIN, ""),
        (&[TCP, BIND, LISTEN, TCP, CONNECT, ("sock_getpeeraddr", &[4, TAGGED, OUT])], 0, "\x01\0\x7f\0\0\x01"),
        (&[TCP, BIND, ("sock_getlocaladdr", &[3, PRINTED, 260, OUT])], 0, "\x7f\0\0\x01\x04"),
        (&[UDP, BIND, UDP, SEND_TO, ("sock_recv_from", &[3, PRINTED, 1, LOOPBACK, 0, OUT, OUT, OUT])], 0, "hi"),
        (&[LOOK_UP], 0, "\0P\x7f\0\0\x01"),
        (&[TCP, TCP, CONNECT], CONNREFUSED, ""),
        (&[TCP, TCP, SEND], NOTCONN, ""),
        (&[TCP, LISTEN], INVAL, ""),
        (&[("sock_listen", &[1, 1])], NOTSOCK, ""),
        (&[("sock_open", &[3, 2, OUT])], AFNOSUPPORT, ""),
        (&[TCP, ("sock_bind", &[3, 65_536, 80])], TRAPPED, ""),
    ];
    for (steps, code, printed) in cases {
        let (exit, output) = run(&script(steps).await, spec(&[]), Net::new().pod(2)).await;
        assert_eq!(exit.code, code, "{steps:?}: {exit:?}");
        assert!(code != 0 || output.trim_end_matches('\0') == printed, "{steps:?}: {output:?}");
    }
}

#[tokio::test]
async fn a_poll_sees_every_change_of_a_connection_that_was_idle() {
    const ACCEPT: Step = ("sock_accept", &[3, 4, OUT]);
    const POLL: Step = ("poll_oneoff", &[512, 1024, 2, 256]);
    const SEND: Step = ("fd_write", &[4, HI, 1, OUT]);
    const READ: Step = ("fd_read", &[5, PRINTED, 1, OUT]);
    let cases: [(&[Step], bool); 7] = [
        (&[], false),
        (&[SEND], true),
        (&[SEND, POLL], true),
        (&[SEND, POLL, READ], false),
        (&[SEND, READ, POLL, SEND], true),
        (&[("fd_close", &[4])], true),
        // Another socket gets its number. One without a connection is always ready.
        (&[("fd_close", &[5]), TCP], true),
    ];
    for (change, is_ready) in cases {
        let steps = [&[TCP, BIND, LISTEN, TCP, CONNECT, ACCEPT, POLL], change, &[POLL]].concat();
        let (_, events) = run(&script(&steps).await, spec(&[]), Net::new().pod(2)).await;
        assert_eq!(events.bytes().next(), Some(1 + u8::from(is_ready)), "{change:?}");
    }
}

#[tokio::test]
async fn a_busy_non_blocking_socket_makes_the_module_poll() {
    const ACCEPT: Step = ("sock_accept", &[3, 4, OUT]);
    const BLOCKING: Step = ("fd_write", &[4, HI, 1, OUT]);
    const NON_BLOCKING: Step = ("fd_write", &[5, HI, 1, OUT]);
    for (write, count, code) in [(BLOCKING, 20, 0), (NON_BLOCKING, 8, 0), (NON_BLOCKING, 9, AGAIN)] {
        let steps = [vec![TCP, BIND, LISTEN, TCP, CONNECT, ACCEPT], vec![write; count]].concat();
        assert_eq!(run(&script(&steps).await, spec(&[]), Net::new().pod(2)).await.0.code, code, "{count}");
    }
}

#[tokio::test]
async fn sockets_need_the_grants_of_a_spin_component() {
    let cases: [(&[Step], &str, i32); 5] = [
        (&[TCP, TCP, CONNECT], "tcp://127.0.0.1:80", CONNREFUSED),
        (&[TCP, TCP, CONNECT], "tcp://127.0.0.1:81", ACCES),
        (&[UDP, ("sock_send_to", &[3, HI, 1, LOOPBACK, 80, 0, OUT])], "udp://0.0.0.0:*", ACCES),
        (&[TCP, BIND], "*://*:*", ACCES),
        (&[LOOK_UP], "tcp://other:80", ACCES),
    ];
    for (steps, host, code) in cases {
        let component = SpinComponent { allowed_outbound_hosts: vec![host.to_owned()], ..SpinComponent::default() };
        let spec = ContainerSpec { spin: Some(component.into()), ..spec(&[]) };
        assert_eq!(run(&script(steps).await, spec, Net::new().pod(2)).await.0.code, code, "{steps:?} {host}");
    }
}

/// A module that exits with the value of `body`. Address 0 describes a buffer of eight bytes at 16.
async fn exiting_with(body: &str) -> Program {
    let module = format!(
        r#"(module (import "dhow_v1" "stop_notice" (func $stop_notice (result i32)))
            (import "wasi_snapshot_preview1" "fd_read" (func $fd_read (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll_oneoff (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1) (data (i32.const 0) (i32 16 8) "urandom")
            (func (export "_start") {body} call $exit))"#
    );
    rig().load_wat(&module).await.unwrap()
}

#[tokio::test]
async fn a_module_that_waits_for_the_stop_notice_ends_by_itself() {
    let subscribe = "(i32.store8 (i32.const 72) (i32.const 1)) (i32.store (i32.const 80) (call $stop_notice))";
    let program = exiting_with(&format!("{subscribe} {}", call("poll_oneoff", &[64, OUT, 1, 16]))).await;
    let container = start(&program, spec(&[]), Net::new().pod(2));
    container.running().await.unwrap();
    container.stop(Duration::from_secs(60));
    assert_eq!(container.wait().await.code, 0);
    let early = exiting_with(&format!("call $stop_notice drop {}", call("fd_read", &[3, 0, 1, OUT]))).await;
    assert_eq!(run(&early, spec(&[]), Net::new().pod(2)).await.0.code, AGAIN);
}

#[tokio::test]
async fn descriptors_are_limited() {
    let body =
        "(loop (br_if 0 (i32.gt_s (call $stop_notice) (i32.const 0)))) (i32.sub (i32.const 0) (call $stop_notice))";
    assert_eq!(run(&exiting_with(body).await, spec(&[]), Net::new().pod(2)).await.0.code, MFILE);
}

#[tokio::test]
async fn only_dev_has_urandom() {
    let body = format!(
        "(call $open (i32.const 3) (i32.const 0) (i32.const 8) (i32.const 7) (i32.const 0) (i64.const 2) (i64.const 0)
            (i32.const 0) (i32.const {OUT})) drop {} drop (i64.eqz (i64.load (i32.const 16)))",
        call("fd_read", &[4, 0, 1, OUT])
    );
    let (dir, program) = (tempfile::tempdir().unwrap(), exiting_with(&body).await);
    for (directory, code) in [("/dev", 0), ("/data", 1)] {
        let mut spec = with_data(dir.path(), true, &[]);
        spec.mounts[0].guest = directory.to_owned();
        assert_eq!(run(&program, spec, Net::new().pod(2)).await.0.code, code, "{directory}");
    }
}
