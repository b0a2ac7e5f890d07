//! Tests that instances and connections that are kept for later requests do not stand in their way.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use dhow_mesh::{Reachability, Update, Workload};
use dhow_runtime_contract::{ContainerSpec, HttpServing};
use dhow_switch::{BoxFuture, Duplex, NetError, Remote};
use dhow_types::NodeName;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;

use crate::rig::{Net, load, memory_limit, spec, start, until};

const HANDLER: &str = "10.64.0.2:8080";
const FETCH: &str = "/fetch?10.64.64.2:80/";

/// Another node, whose connections the test answers.
struct Peer {
    connections: mpsc::Sender<DuplexStream>,
    is_silent: AtomicBool,
}

impl Remote for Peer {
    fn connect(&self, _: &NodeName, _: SocketAddr, _: SocketAddr) -> BoxFuture<Result<Box<dyn Duplex>, NetError>> {
        let (near, far) = tokio::io::duplex(1024);
        self.connections.try_send(far).unwrap();
        Box::pin(async move { Ok(Box::new(near) as Box<dyn Duplex>) })
    }

    fn send_udp(&self, _: &NodeName, _: SocketAddr, _: SocketAddr, _: Bytes) {}

    fn identify(&self, _: &NodeName, _: IpAddr) -> BoxFuture<Option<Workload>> {
        Box::pin(async { None })
    }

    fn tell_changed(&self, _: IpAddr) {}

    fn reachability(&self, _: &NodeName) -> Reachability {
        if self.is_silent.load(Ordering::Relaxed) { Reachability::Doubtful } else { Reachability::Reachable }
    }
}

fn with_peer() -> (Net, Arc<Peer>, mpsc::Receiver<DuplexStream>) {
    let (net, (connections, accepted)) = (Net::of_clients(), mpsc::channel(8));
    let peer = Arc::new(Peer { connections, is_silent: AtomicBool::new(false) });
    net.switch.set_remote(peer.clone());
    for (name, range) in [("n1", "10.64.0.0/18"), ("n2", "10.64.64.0/18")] {
        let node = serde_json::json!({"metadata": {"name": name}, "spec": {"podCIDRs": [range]}});
        net.switch.apply(Update::node(&node).unwrap());
    }
    (net, peer, accepted)
}

/// Has so many instances call the peer at once, each on a new connection. Returns these, still open.
async fn burst(net: &Net, accepted: &mut mpsc::Receiver<DuplexStream>, count: usize) -> Vec<DuplexStream> {
    let mut calls = Vec::new();
    let answer = async {
        while calls.len() < count {
            calls.push(accepted.recv().await.unwrap());
        }
        for call in &mut calls {
            assert!(call.read(&mut [0; 1024]).await.unwrap() > 0);
            call.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        }
    };
    tokio::select! {
        all = join_all((0..count).map(|_| net.request(HANDLER, FETCH, ""))) => {
            assert!(all.iter().all(|(_, text)| text == "200 "), "{all:?}");
        }
        _ = async { tokio::join!(answer, until(|| false)) } => unreachable!("the wait ends with a panic"),
    }
    calls
}

#[tokio::test]
async fn a_connection_to_a_silent_node_gets_no_further_call() {
    let (net, peer, mut accepted) = with_peer();
    let container = start(&load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    let _kept = burst(&net, &mut accepted, 1).await;
    peer.is_silent.store(true, Ordering::Relaxed);
    burst(&net, &mut accepted, 1).await;
    container.kill();
}

#[tokio::test]
async fn idle_instances_end_before_a_request_runs_out_of_memory() {
    let (net, _peer, mut accepted) = with_peer();
    let http = HttpServing { reuse: 100, ..HttpServing::default() };
    let spec = ContainerSpec { http, bounds: memory_limit(20 << 20), ..spec(&[]) };
    let container = start(&load("http").await, spec, net.pod(2));
    container.running().await.unwrap();
    burst(&net, &mut accepted, 8).await;
    // An instance is idle only a moment after its response. Each failure ends just one of them, and five are too many.
    let mut pauses_ms = [100, 3000].into_iter();
    while net.request(HANDLER, "/hog?16", "").await.0 != 200 {
        tokio::time::sleep(std::time::Duration::from_millis(pauses_ms.next().unwrap())).await;
    }
    assert_eq!(net.request(HANDLER, "/hog?30", "").await.0, 500);
    container.kill();
}
