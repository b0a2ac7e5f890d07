//! Connections and datagrams to services.

use crate::{at, endpoints_of, pod, service, switch};
use bytes::Bytes;
use dhow_mesh::{Reachability, Workload};
use dhow_switch::{BoxFuture, Duplex, NetError, Remote};
use dhow_types::NodeName;
use serde_json::json;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

#[tokio::test]
async fn a_service_spreads_its_calls_and_skips_the_dead() {
    let switch = switch();
    let client = pod(&switch, 9);
    let to = at("10.43.0.7:80");
    let spec = json!({"clusterIP": "10.43.0.7", "ports": [{"port": 80}]});
    service(&switch, "web", spec, &["10.64.0.2:8080", "10.64.0.3:8080", "10.64.0.4:8080"]);
    // The third endpoint is in the table, but nobody listens there.
    let servers: Vec<_> = [2, 3].map(|last| pod(&switch, last).listen(at("0.0.0.0:8080"), 100).unwrap()).into();
    pod(&switch, 4);
    let mut calls = Vec::new();
    for _ in 0..60 {
        let call = client.connect(to).await.expect("one refusal is made good by another endpoint");
        assert_eq!(call.peer_addr(), to);
        calls.push(call);
    }
    let counts: Vec<usize> = servers.iter().map(|l| std::iter::from_fn(|| l.try_accept()).count()).collect();
    assert_eq!(counts.iter().sum::<usize>(), 60);
    assert!(counts.iter().all(|count| *count >= 20), "{counts:?}");
    endpoints_of(&switch, "web", &[]);
    assert_eq!(client.connect(to).await.err(), Some(NetError::Refused));
}

#[tokio::test]
async fn datagrams_find_pods_and_services() {
    let switch = switch();
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    let spec = json!({"clusterIP": "10.43.0.53", "ports": [{"name": "dns", "port": 53, "protocol": "UDP"}]});
    service(&switch, "dns", spec, &["10.64.0.2:5353"]);
    let (ear, mouth) = (server.udp_bind(at("0.0.0.0:5353")).unwrap(), client.udp_bind(at("0.0.0.0:0")).unwrap());
    let word = Bytes::from_static(b"question");
    assert_eq!(mouth.try_send_to(word.clone(), at("10.43.0.53:53")), Ok(true));
    std::future::poll_fn(|cx| ear.poll_readable(cx)).await;
    let (heard, from) = ear.try_recv().unwrap();
    assert_eq!((heard, from.ip()), (word.clone(), client.ip()));
    assert_eq!(ear.try_send_to(Bytes::from_static(b"answer"), from), Ok(true));
    assert_eq!(mouth.try_recv(), Some((Bytes::from_static(b"answer"), at("10.43.0.53:53"))), "the service answers");
    assert_eq!(mouth.try_recv(), None);
    for _ in 0..1000 {
        assert_eq!(mouth.try_send_to(word.clone(), at("10.64.0.2:5353")), Ok(true));
    }
    assert_eq!(std::iter::from_fn(|| ear.try_recv()).count(), 256, "what finds no room is lost");
    assert_eq!(mouth.try_send_to(vec![0; 70_000].into(), at("10.64.0.2:5353")), Err(NetError::MessageTooLarge));
    assert_eq!(mouth.try_send_to(word.clone(), at("10.64.0.2:1")), Ok(true), "nobody there: lost");
    let host = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let host = host.local_addr().unwrap();
    assert_eq!(mouth.try_send_to(word.clone(), host), Ok(true), "the pod's own loopback");
    let within = client.udp_bind(at("127.0.0.1:0")).unwrap();
    assert_eq!(within.try_send_to(word, at("10.64.0.2:5353")), Err(NetError::HostUnreachable));
    assert_eq!(server.udp_bind(at("0.0.0.0:5353")).err(), Some(NetError::AddrInUse));
}

/// A node that never answers, and counts as reachable until it is called.
#[derive(Default)]
struct Silent(AtomicBool);

impl Remote for Silent {
    fn connect(&self, _: &NodeName, _: SocketAddr, _: SocketAddr) -> BoxFuture<Result<Box<dyn Duplex>, NetError>> {
        self.0.store(true, Ordering::Relaxed);
        Box::pin(std::future::pending())
    }

    fn send_udp(&self, _: &NodeName, _: SocketAddr, _: SocketAddr, _: Bytes) {}

    fn identify(&self, _: &NodeName, _: IpAddr) -> BoxFuture<Option<Workload>> {
        Box::pin(async { None })
    }

    fn tell_changed(&self, _: IpAddr) {}

    fn reachability(&self, _: &NodeName) -> Reachability {
        if self.0.load(Ordering::Relaxed) { Reachability::Unreachable } else { Reachability::Reachable }
    }
}

#[tokio::test]
async fn a_pending_connect_leaves_a_node_that_turns_out_to_be_unreachable() {
    let (switch, silent) = (switch(), Arc::new(Silent::default()));
    switch.set_remote(silent.clone());
    let (client, _listener) = (pod(&switch, 9), pod(&switch, 2).listen(at("0.0.0.0:8080"), 100).unwrap());
    let spec = json!({"clusterIP": "10.43.0.7", "ports": [{"port": 80}]});
    service(&switch, "web", spec, &["10.64.0.2:8080", "10.64.64.2:8080"]);
    for _ in 0..20 {
        // Half of the timeout of a connect.
        tokio::time::timeout(Duration::from_secs(5), client.connect(at("10.43.0.7:80"))).await.unwrap().unwrap();
    }
    assert!(silent.0.load(Ordering::Relaxed));
}
