//! Tests WASI 0.2 and 0.3 sockets over the Pod's network.

use std::time::Duration;

use dhow_mesh::Update;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::rig::{Net, load, run, serve, spec, start, until};

#[tokio::test]
async fn guests_of_both_wasis_talk_over_the_pod_network() {
    let net = Net::new();
    let (old, new) = (load("tool").await, load("tool3").await);
    let server = serve(&new, &["tool", "echo", "7000"], net.pod(2)).await;
    let pod = net.pod(3);
    for (program, args, answer) in [
        (&new, vec!["tool", "call", "10.64.0.2:7000", "hello"], "hello\n"),
        (&old, vec!["tool", "finish", "10.64.0.2:7000", "hello"], "hello\n"),
        (&new, vec!["tool", "call", "10.64.0.2:7001", "hello"], "error: ErrorCode::ConnectionRefused\n"),
        // The host's own loopback is no place for a guest.
        (&new, vec!["tool", "call", "[::127.0.0.1]:80", "hello"], "error: ErrorCode::AccessDenied\n"),
        (&old, vec!["tool", "call", "[::127.0.0.1]:80", "hello"], "error: PermissionDenied\n"),
        (&new, vec!["tool", "udp", "10.64.0.3:5000"], "ping from 10.64.0.3\n"),
        (&new, vec!["tool", "resolve", "10.64.0.9"], "10.64.0.9\n"),
    ] {
        assert_eq!(run(program, spec(&args), pod.clone()).await.1, answer, "{args:?}");
    }
    server.kill();
}

#[tokio::test]
async fn a_socket_of_ipv6_hears_and_reaches_those_of_ipv4() {
    let net = Net::new();
    let (old, new) = (load("tool").await, load("tool3").await);
    let (pod, other) = (net.pod(2), net.pod(3));
    for (program, unreachable) in [(&old, "error: HostUnreachable\n"), (&new, "error: ErrorCode::RemoteUnreachable\n")]
    {
        let server = serve(program, &["tool", "greet", "[::]:7000"], pod.clone()).await;
        for (from, args, answer) in [
            (&other, vec!["tool", "call", "10.64.0.2:7000", "x"], "::ffff:10.64.0.3\n"),
            (&pod, vec!["tool", "call", "[::1]:7000", "x"], "::1\n"),
            (&other, vec!["tool", "call", "[2001:db8::1]:7000", "x"], unreachable),
        ] {
            let (_, said) = run(program, spec(&args), from.clone()).await;
            assert_eq!(said.trim(), answer.trim(), "{args:?}");
        }
        server.kill();
        server.wait().await;
    }
    for program in [&old, &new] {
        for to in ["[::1]:5000", "[::ffff:10.64.0.3]:5000"] {
            let (_, said) = run(program, spec(&["tool", "udp", "[::]:5000", to]), other.clone()).await;
            let from = to.trim_start_matches('[').split(']').next().unwrap();
            assert!(said.contains(from), "{to}: {said}");
        }
    }
}

#[tokio::test]
async fn only_wasi_0_2_connects_to_mapped_addresses_and_neither_listens_on_multicast() {
    let net = Net::new();
    let (old, new) = (load("tool").await, load("tool3").await);
    let server = serve(&old, &["tool", "greet", "[::]:7000"], net.pod(2)).await;
    let call = ["tool", "call", "[::ffff:10.64.0.2]:7000", "x"];
    let listen = ["tool", "greet", "224.0.0.1:7000"];
    for (program, args, part) in [
        (&old, &call[..], "::ffff:10.64.0.3"),
        (&new, &call, "InvalidArgument"),
        (&old, &listen, "InvalidInput"),
        (&new, &listen, "InvalidArgument"),
    ] {
        let (_, output) = run(program, spec(args), net.pod(3)).await;
        assert!(output.contains(part), "{args:?}: {output}");
    }
    server.kill();
}

#[tokio::test]
async fn names_of_services_are_looked_up() {
    let net = Net::new();
    let meta = json!({"name": "web", "namespace": "default"});
    let service = json!({"metadata": meta, "spec": {"clusterIP": "10.43.0.7", "ports": [{"port": 80}]}});
    net.switch.apply(Update::service(&service).unwrap());
    for (program, unknown) in [("tool", "error: "), ("tool3", "error: ErrorCode::NameUnresolvable\n")] {
        let program = load(program).await;
        let pod = net.pod(2);
        for name in ["web", "web.default", "web.default.svc.cluster.local"] {
            let (_, said) = run(&program, spec(&["tool", "resolve", name]), pod.clone()).await;
            assert_eq!(said, "10.43.0.7\n", "{name}");
        }
        let nobody = spec(&["tool", "resolve", "nobody.default.svc.cluster.local"]);
        let (_, said) = run(&program, nobody, pod).await;
        assert!(said.starts_with(unknown), "{said}");
    }
}

#[tokio::test]
async fn one_direction_of_a_connection_ends_before_the_other() {
    let net = Net::new();
    let (old, new) = (load("tool").await, load("tool3").await);
    for (client, action) in [(&old, "finish"), (&new, "call")] {
        let server = serve(&old, &["tool", "collect", "7000"], net.pod(2)).await;
        let (_, said) = run(client, spec(&["tool", action, "10.64.0.2:7000", "some text"]), net.pod(3)).await;
        assert_eq!(said, "9 bytes, the last of them Some('t')\n");
        assert_eq!(server.wait().await.code, 0);
    }
}

#[tokio::test]
async fn a_server_without_the_stop_notice_is_terminated_only_after_its_request() {
    let net = Net::new();
    let server = serve(&load("tool").await, &["tool", "collect", "7000"], net.pod(2)).await;
    let mut client = net.pod(3).connect("10.64.0.2:7000".parse().unwrap()).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    until(|| server.clients().read().requests.begun == 1).await;
    server.stop(Duration::from_secs(3600));
    assert!(timeout(Duration::from_millis(100), server.wait()).await.is_err());
    server.stop(Duration::ZERO);
    assert_eq!(server.wait().await.code, 143);
}

#[tokio::test]
async fn an_unresponsive_server_is_terminated_despite_its_request() {
    let net = Net::new();
    let server = serve(&load("tool").await, &["tool", "collect", "7000"], net.pod(2)).await;
    let mut client = net.pod(3).connect("10.64.0.2:7000".parse().unwrap()).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    until(|| server.clients().read().requests.begun == 1).await;
    server.mark_unresponsive();
    server.stop(Duration::from_secs(3600));
    assert_eq!(server.wait().await.code, 143);
}

#[tokio::test]
async fn a_stalled_client_does_not_keep_a_handler_after_a_hand_over() {
    let net = Net::new();
    let handler = start(&load("http").await, spec(&[]), net.pod(2));
    handler.running().await.unwrap();
    let mut client = net.pod(3).connect("10.64.0.2:8080".parse().unwrap()).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nhost").await.unwrap();
    assert_eq!(net.request("10.64.0.2:8080", "/", "").await.0, 200);
    net.switch.hand_over();
    handler.stop(Duration::from_secs(3600));
    assert_eq!(handler.wait().await.code, 137, "it has not waited for the client to time out");
}

#[tokio::test]
async fn who_does_not_read_holds_up_who_writes() {
    let net = Net::new();
    let tool = load("tool").await;
    let server = serve(&tool, &["tool", "stall", "7000"], net.pod(2)).await;
    let (exit, said) = run(&tool, spec(&["tool", "flood", "10.64.0.2:7000"]), net.pod(3)).await;
    assert_eq!(exit.code, 0, "{said}");
    let sent: usize = said.trim().parse().unwrap();
    assert!((4096..=1 << 20).contains(&sent), "{sent} bytes lie between the two");
    server.kill();
}
