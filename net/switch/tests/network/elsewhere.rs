//! Connections to Pods on other nodes and to external hosts.

use crate::{Loop, at, echo, pod, service, switch, switch_with};
use bytes::Bytes;
use dhow_switch::{Egress, NetError, ReadError};
use dhow_testing::Deadline;
use dhow_types::{NodeName, Uid};
use serde_json::json;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[tokio::test]
async fn other_nodes_are_reached_through_the_remote() {
    let switch = switch();
    let client = pod(&switch, 3);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = listener.local_addr().unwrap();
    let server = tokio::spawn(echo(listener));
    let remote = Arc::new(Loop { to, asked: Mutex::default(), datagrams: Mutex::default() });
    switch.set_remote(remote.clone());
    service(&switch, "far", json!({"clusterIP": "10.43.0.8", "ports": [{"port": 80}]}), &["10.64.64.5:8080"]);
    let sent: Vec<u8> = (0..300_000u32).map(|i| (i % 253) as u8).collect();
    for target in ["10.64.64.5:8080", "10.43.0.8:80"] {
        let mut call = client.connect(at(target)).await.unwrap();
        let mut received = Vec::new();
        let (mut from, mut to) = tokio::io::split(&mut call);
        let write = async {
            to.write_all(&sent).await.unwrap();
            to.shutdown().await.unwrap();
        };
        let (read, ()) = tokio::join!(from.read_to_end(&mut received), write);
        read.unwrap();
        assert!(received == sent, "{target}");
    }
    assert_eq!(*remote.asked.lock().unwrap(), vec![(NodeName::new("n2"), at("10.64.64.5:8080")); 2]);
    let udp = client.udp_bind(at("0.0.0.0:0")).unwrap();
    let word = Bytes::from_static(b"far");
    assert_eq!(udp.try_send_to(word.clone(), at("10.64.64.5:53")), Ok(true));
    assert_eq!(*remote.datagrams.lock().unwrap(), [(NodeName::new("n2"), at("10.64.64.5:53"), word)]);
    // The caller's pod goes: the carried connection breaks, too.
    let mut call = client.connect(at("10.64.64.5:8080")).await.unwrap();
    switch.remove_pod(&Uid::new("uid-3"));
    assert!(call.read_u8().await.is_err());
    server.abort();
}

#[tokio::test]
async fn callers_of_other_nodes_speak_only_for_themselves() {
    let switch = switch();
    let server = pod(&switch, 2);
    let listener = server.listen(at("0.0.0.0:80"), 16).unwrap();
    let (n2, to) = (NodeName::new("n2"), at("10.64.0.2:80"));
    let call = switch.accept_remote(&n2, at("10.64.64.9:4000"), to).await.unwrap();
    let answer = listener.accept().await.unwrap();
    assert_eq!(answer.peer_addr(), at("10.64.64.9:4000"));
    drop((call, answer));
    let error = async |from, to| switch.accept_remote(&n2, at(from), at(to)).await.err();
    assert_eq!(error("10.64.0.9:4000", "10.64.0.2:80").await, Some(NetError::Denied));
    assert_eq!(error("10.64.64.9:1", "10.64.0.2:81").await, Some(NetError::Refused));
    assert_eq!(error("10.64.64.9:1", "10.64.0.77:80").await, Some(NetError::HostUnreachable));
}

#[tokio::test]
async fn egress_reaches_what_is_allowed() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = listener.local_addr().unwrap();
    let server = tokio::spawn(echo(listener));
    let spec = json!({"clusterIP": "10.43.0.1", "ports": [{"port": 443}]});
    let endpoint = host.to_string();
    // The same service is closed by default, and open where the rule names its endpoint.
    let closed = switch();
    service(&closed, "kubernetes", spec.clone(), &[&endpoint]);
    assert_eq!(pod(&closed, 2).connect(at("10.43.0.1:443")).await.err(), Some(NetError::Denied));
    let open = switch_with(Egress { closed: true, allow: vec![host] });
    service(&open, "kubernetes", spec, &[&endpoint]);
    let client = pod(&open, 2);
    let call = client.connect_host("10.43.0.1", 443).await.unwrap();
    assert_eq!(client.connect_host("nobody", 443).await.err(), Some(NetError::NameNotFound));
    assert_eq!(client.connect(host).await.err(), Some(NetError::Refused), "a pod's loopback is its own");
    // The byte-level calls on a socket of the host, with more than the kernel takes at once.
    let sent = Bytes::from((0..4_000_000u32).map(|i| (i % 249) as u8).collect::<Vec<_>>());
    let (mut left, mut received) = (sent.clone(), Vec::new());
    let deadline = Deadline::new("the echo");
    while received.len() < sent.len() {
        deadline.check();
        let room = call.writable_bytes().min(left.len());
        if room > 0 {
            call.try_write(left.split_to(room)).unwrap();
            if left.is_empty() {
                call.shutdown_write();
            }
        }
        match call.try_read(100_000) {
            Ok(Some(bytes)) => received.extend_from_slice(&bytes),
            Ok(None) => {
                std::future::poll_fn(|cx| {
                    let readable = call.poll_readable(cx);
                    if left.is_empty() || readable.is_ready() { readable } else { call.poll_writable(cx) }
                })
                .await;
            }
            Err(error) => panic!("{error} after {} bytes", received.len()),
        }
    }
    assert!(received == sent[..]);
    std::future::poll_fn(|cx| call.poll_readable(cx)).await;
    assert_eq!(call.try_read(1), Err(ReadError::Eof));
    // A pod's removal breaks its connections to the outside.
    let mut call = client.connect(at("10.43.0.1:443")).await.unwrap();
    let reading = tokio::spawn(async move { call.read_u8().await.map_err(|error| error.kind()) });
    tokio::task::yield_now().await;
    open.remove_pod(&Uid::new("uid-2"));
    assert!(reading.await.unwrap().is_err());
    server.abort();
}

#[tokio::test]
async fn the_ingress_proxy_of_another_node_is_recognized() {
    let switch = switch();
    let status = json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.2"}]});
    let node = json!({"metadata": {"name": "n2"}, "spec": {"podCIDRs": ["10.64.64.0/18"]}, "status": status});
    switch.apply(dhow_mesh::Update::node(&node).unwrap());
    let server = pod(&switch, 2);
    let listener = server.listen(at("0.0.0.0:80"), 16).unwrap();
    for (from, is_ingress) in
        [("192.0.2.2:4000", true), ("192.0.2.2:62000", false), ("10.64.64.9:4000", false), ("192.0.2.77:4000", false)]
    {
        let _call = switch.accept_remote(&NodeName::new("n2"), at(from), at("10.64.0.2:80")).await.unwrap();
        assert_eq!(server.is_from_ingress(&listener.accept().await.unwrap()), is_ingress, "{from}");
    }
}
