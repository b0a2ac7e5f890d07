//! Dual-stack Pods and Services.

use crate::at;
use bytes::Bytes;
use dhow_mesh::{Proto, Update};
use dhow_switch::{Config, NetError, NodePort, NodePortEvent, NodePorts, PodIdentity, PodNet, Switch};
use dhow_testing::{Capability, Deadline, skip_unsupported};
use dhow_types::{IpPair, NodeName, Uid};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn switch() -> Switch {
    let switch = Switch::new(Config::new(NodeName::new("n1"), "192.0.2.1".parse().unwrap()));
    let ranges = ["10.64.0.0/18", "fd64:686f:7700:1::a40:0/114"];
    switch.apply(Update::node(&json!({"metadata": {"name": "n1"}, "spec": {"podCIDRs": ranges}})).unwrap());
    switch
}

fn pod(switch: &Switch, last: u8) -> PodNet {
    let second = Ipv6Addr::new(0xfd64, 0x686f, 0x7700, 1, 0, 0, 0xa40, last.into());
    switch.add_pod(PodIdentity {
        uid: Uid::new(format!("uid-{last}")),
        namespace: "default".into(),
        name: format!("pod-{last}"),
        ips: IpPair { first: [10, 64, 0, last].into(), second: Some(second.into()) },
        hostname: format!("host-{last}"),
        service_account: "default".into(),
    })
}

/// A service on TCP and UDP whose endpoint is the second pod.
fn serve(switch: &Switch, node_port: u16) {
    let (name, namespace) = ("web", "default");
    let ports = json!([{"port": 80, "nodePort": node_port}, {"name": "dns", "port": 53, "protocol": "UDP"}]);
    let spec = json!({"clusterIPs": ["10.43.0.7", "fd64:686f:7700:2::7"], "ports": ports});
    switch.apply(Update::service(&json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec})).unwrap());
    let slice = |slice: &str, ip: &str| -> Value {
        let labels = json!({"kubernetes.io/service-name": name});
        json!({"metadata": {"name": slice, "namespace": namespace, "labels": labels}, "endpoints": [{"addresses": [ip]}],
            "ports": [{"name": "", "port": 8080}, {"name": "dns", "port": 5353, "protocol": "UDP"}]})
    };
    for (name, ip) in [("a", "10.64.0.2"), ("b", "fd64:686f:7700:1::a40:2")] {
        switch.apply(Update::slice(&slice(name, ip)).unwrap());
    }
}

#[tokio::test]
async fn each_call_is_of_one_family_from_end_to_end() {
    let switch = switch();
    serve(&switch, 0);
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    let listener = server.listen(at("[::]:8080"), 16).unwrap();
    for (to, from, reached) in [
        ("10.64.0.2:8080", "10.64.0.3", "10.64.0.2:8080"),
        ("[fd64:686f:7700:1::a40:2]:8080", "fd64:686f:7700:1::a40:3", "[fd64:686f:7700:1::a40:2]:8080"),
        ("10.43.0.7:80", "10.64.0.3", "10.64.0.2:8080"),
        ("[fd64:686f:7700:2::7]:80", "fd64:686f:7700:1::a40:3", "[fd64:686f:7700:1::a40:2]:8080"),
    ] {
        let mut call = client.connect(at(to)).await.unwrap();
        let mut answer = listener.accept().await.unwrap();
        assert_eq!((answer.peer_addr().ip(), answer.local_addr()), (from.parse().unwrap(), at(reached)), "{to}");
        assert_eq!(call.peer_addr(), at(to));
        answer.write_all(b"hello").await.unwrap();
        drop(answer);
        let mut heard = String::new();
        call.read_to_string(&mut heard).await.unwrap();
        assert_eq!(heard, "hello", "{to}");
    }
    // Who listens by IPv4 is not there for others.
    drop(listener);
    let _listener = server.listen(at("0.0.0.0:8080"), 16).unwrap();
    assert!(client.connect(at("10.43.0.7:80")).await.is_ok());
    assert_eq!(client.connect(at("[fd64:686f:7700:2::7]:80")).await.err(), Some(NetError::Refused));
    switch.remove_pod(&Uid::new("uid-2"));
    let gone = client.connect(at("[fd64:686f:7700:1::a40:2]:8080")).await.err();
    assert_eq!(gone, Some(NetError::HostUnreachable));
}

#[tokio::test]
async fn datagrams_find_their_way_back_by_either_family() {
    let switch = switch();
    serve(&switch, 0);
    let server = pod(&switch, 2).udp_bind(at("[::]:5353")).unwrap();
    let client = pod(&switch, 3).udp_bind(at("[::]:0")).unwrap();
    for to in ["[fd64:686f:7700:1::a40:2]:5353", "10.43.0.7:53", "[fd64:686f:7700:2::7]:53"] {
        assert_eq!(client.try_send_to(Bytes::from_static(b"ping"), at(to)), Ok(true));
        let (heard, from) = server.try_recv().unwrap();
        assert_eq!((&heard[..], from.is_ipv6()), (&b"ping"[..], at(to).is_ipv6()), "{to}");
        assert_eq!(server.try_send_to(Bytes::from_static(b"pong"), from), Ok(true));
        assert_eq!(client.try_recv(), Some((Bytes::from_static(b"pong"), at(to))));
    }
}

#[tokio::test]
async fn node_ports_are_open_to_both_families() {
    let (first, second) = (IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST));
    let Ok(free) = tokio::net::TcpListener::bind((second, 0)).await else {
        return skip_unsupported(Capability::Ipv6);
    };
    let number = free.local_addr().unwrap().port();
    drop(free);
    let switch = switch();
    let (ports, mut events) = NodePorts::start(&switch, IpPair { first, second: Some(second) });
    let listener = pod(&switch, 2).listen(at("[::]:8080"), 16).unwrap();
    serve(&switch, number);
    let port = NodePort { proto: Proto::Tcp, number };
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port }));
    for (ip, reached) in [(first, "10.64.0.2:8080"), (second, "[fd64:686f:7700:1::a40:2]:8080")] {
        let client = tokio::net::TcpStream::connect((ip, number)).await.unwrap();
        let accepted = listener.accept().await.unwrap();
        assert_eq!((accepted.local_addr(), accepted.peer_addr()), (at(reached), client.local_addr().unwrap()));
    }
    ports.stop().await;
    for ip in [first, second] {
        assert!(tokio::net::TcpListener::bind((ip, number)).await.is_ok(), "{ip} is free again");
    }
}

/// Time passes as soon as everybody waits for it.
#[tokio::test(start_paused = true)]
async fn a_node_port_that_somebody_has_by_one_family_follows() {
    let (first, second) = (IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST));
    let Ok(taken) = tokio::net::TcpListener::bind((second, 0)).await else {
        return skip_unsupported(Capability::Ipv6);
    };
    let (switch, number) = (switch(), taken.local_addr().unwrap().port());
    let (ports, mut events) = NodePorts::start(&switch, IpPair { first, second: Some(second) });
    serve(&switch, number);
    let port = NodePort { proto: Proto::Tcp, number };
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port }));
    drop(taken);
    let deadline = Deadline::new("the port to open on IPv6");
    while tokio::net::TcpStream::connect((second, number)).await.is_err() {
        deadline.check();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    ports.stop().await;
}
