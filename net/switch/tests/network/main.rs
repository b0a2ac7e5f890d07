//! Tests the network of one node through the interface that guests use.

#![allow(clippy::disallowed_methods, reason = "tests have no tenants")]
#![allow(clippy::unwrap_used)]

mod connections;
mod elsewhere;
mod families;
mod loopback;
mod names;
mod node_ports;
mod policies;
mod proxied;
mod record;
mod services;

use bytes::Bytes;
use dhow_mesh::{Update, Workload};
use dhow_outbound::{Resolver, Settings};
use dhow_switch::{BoxFuture, Config, Duplex, Egress, NetError, PodIdentity, PodNet, Remote, Switch, UdpSocket};
use dhow_types::{NodeName, Uid};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use tokio::io::AsyncWriteExt;

fn at(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn switch() -> Switch {
    switch_with(Egress::default())
}

fn switch_with(egress: Egress) -> Switch {
    let mut config = Config::new(NodeName::new("n1"), "192.0.2.1".parse().unwrap());
    config.egress = egress;
    // A machine whose name servers are gone.
    let hosts = "192.0.2.8 gitlab\n169.254.169.254 metadata.example\n\
                 192.0.2.20 db.default.svc.cluster.local\n192.0.2.21 unlisted.default.svc.cluster.local\n\
                 192.0.2.22 mq.shop.svc.cluster.local\n10.43.0.7 overlap.shop.svc.cluster.local\n";
    config.resolver = Resolver::new(Settings { servers: vec![], ..Settings::parse("", hosts) });
    let switch = Switch::new(config);
    for (name, range) in [("n1", "10.64.0.0/18"), ("n2", "10.64.64.0/18")] {
        let tree = json!({"metadata": {"name": name}, "spec": {"podCIDRs": [range]}});
        switch.apply(Update::node(&tree).unwrap());
    }
    switch
}

fn pod(switch: &Switch, last: u8) -> PodNet {
    switch.add_pod(PodIdentity {
        uid: Uid::new(format!("uid-{last}")),
        namespace: "default".into(),
        name: format!("pod-{last}"),
        ips: IpAddr::from([10, 64, 0, last]).into(),
        hostname: format!("host-{last}"),
        service_account: "default".into(),
    })
}

fn service(switch: &Switch, name: &str, spec: Value, endpoints: &[&str]) {
    let meta = json!({"name": name, "namespace": "default"});
    switch.apply(Update::service(&json!({"metadata": meta, "spec": spec})).unwrap());
    endpoints_of(switch, name, endpoints);
}

fn endpoints_of(switch: &Switch, name: &str, endpoints: &[&str]) {
    let by_port = endpoints.iter().fold(BTreeMap::<u16, Vec<Value>>::new(), |mut all, text| {
        all.entry(at(text).port()).or_default().push(json!({"addresses": [at(text).ip().to_string()]}));
        all
    });
    let (port, endpoints) = by_port.into_iter().next().unwrap_or((1, vec![]));
    let labels = json!({"kubernetes.io/service-name": name});
    let tcp_and_udp = json!([{"name": "", "port": port}, {"name": "dns", "port": port, "protocol": "UDP"}]);
    let tree = json!({"metadata": {"name": name, "namespace": "default", "labels": labels}, "ports": tcp_and_udp,
        "endpoints": endpoints});
    switch.apply(Update::slice(&tree).unwrap());
}

/// Waits for a datagram of a pod's socket.
async fn hear(socket: &UdpSocket) -> (Bytes, SocketAddr) {
    loop {
        std::future::poll_fn(|cx| socket.poll_readable(cx)).await;
        if let Some(heard) = socket.try_recv() {
            return heard;
        }
    }
}

/// A way to other nodes that ends in a listener on the host, and notes what was asked.
struct Loop {
    to: SocketAddr,
    asked: Mutex<Vec<(NodeName, SocketAddr)>>,
    datagrams: Mutex<Vec<(NodeName, SocketAddr, Bytes)>>,
}

impl Remote for Loop {
    fn connect(&self, node: &NodeName, _: SocketAddr, to: SocketAddr) -> BoxFuture<Result<Box<dyn Duplex>, NetError>> {
        self.asked.lock().unwrap().push((node.clone(), to));
        let host = self.to;
        Box::pin(async move {
            let socket = tokio::net::TcpStream::connect(host).await.map_err(|_| NetError::Refused)?;
            Ok(Box::new(socket) as Box<dyn Duplex>)
        })
    }

    fn send_udp(&self, node: &NodeName, _: SocketAddr, to: SocketAddr, payload: Bytes) {
        self.datagrams.lock().unwrap().push((node.clone(), to, payload));
    }

    fn identify(&self, _: &NodeName, _: IpAddr) -> BoxFuture<Option<Workload>> {
        Box::pin(async { None })
    }

    fn tell_changed(&self, _: IpAddr) {}
}

async fn echo(listener: tokio::net::TcpListener) {
    while let Ok((mut socket, _)) = listener.accept().await {
        tokio::spawn(async move {
            let (mut from, mut to) = socket.split();
            tokio::io::copy(&mut from, &mut to).await.ok();
            to.shutdown().await.ok();
        });
    }
}
