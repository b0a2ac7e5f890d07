//! Node ports, and Services that scale from zero on the first connection.

use crate::{Loop, at, echo, endpoints_of, hear, pod, service, switch};
use bytes::Bytes;
use dhow_mesh::{Proto, Update};
use dhow_switch::{HostPort, HostPorts, NetError, NodePort, NodePortEvent, NodePorts, Switch};
use dhow_testing::Deadline;
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn free_port() -> u16 {
    dhow_testing::reserve_address([127, 0, 0, 1]).unwrap().port()
}

fn tcp(number: u16) -> NodePort {
    NodePort { proto: Proto::Tcp, number }
}

fn with_node_port(port: u16) -> Value {
    json!({"clusterIP": "10.43.0.7", "ports": [{"port": 80, "nodePort": port}]})
}

#[tokio::test]
async fn node_ports_follow_the_services() {
    let switch = switch();
    let local: IpAddr = "127.0.0.1".parse().unwrap();
    let (ports, mut events) = NodePorts::start(&switch, local);
    let port = free_port();
    let server = pod(&switch, 2);
    let listener = server.listen(at("0.0.0.0:8080"), 100).unwrap();
    service(&switch, "web", with_node_port(port), &["10.64.0.2:8080"]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port: tcp(port) }));

    let mut client = tokio::net::TcpStream::connect((local, port)).await.unwrap();
    client.write_all(b"ping").await.unwrap();
    let mut accepted = listener.accept().await.unwrap();
    assert_eq!(accepted.peer_addr(), client.local_addr().unwrap(), "the pod sees the client");
    assert_eq!(accepted.local_addr(), at("10.64.0.2:8080"));
    let mut heard = [0; 4];
    accepted.read_exact(&mut heard).await.unwrap();
    assert_eq!(&heard, b"ping");
    accepted.write_all(b"pong").await.unwrap();
    accepted.shutdown().await.unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert_eq!(answer, "pong");

    // Nobody behind the service: the client is refused, not left waiting.
    endpoints_of(&switch, "web", &[]);
    let mut client = tokio::net::TcpStream::connect((local, port)).await.unwrap();
    assert_eq!(client.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);

    // A pod on another node is reached as well.
    let far = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = far.local_addr().unwrap();
    let far = tokio::spawn(echo(far));
    switch.set_remote(Arc::new(Loop { to, asked: Mutex::default(), datagrams: Mutex::default() }));
    endpoints_of(&switch, "web", &["10.64.64.5:8080"]);
    let mut client = tokio::net::TcpStream::connect((local, port)).await.unwrap();
    client.write_all(b"far away").await.unwrap();
    client.shutdown().await.unwrap();
    answer.clear();
    client.read_to_string(&mut answer).await.unwrap();
    assert_eq!(answer, "far away");
    far.abort();

    switch.apply(Update::service_gone("default", "web"));
    assert_eq!(events.recv().await, Some(NodePortEvent::Closed { port: tcp(port) }));
    ports.stop().await;
}

#[tokio::test]
async fn a_client_that_is_cut_off_hears_a_reset() {
    let switch = switch();
    let (ports, mut events) = NodePorts::start(&switch, IpAddr::from([127, 0, 0, 1]));
    let (port, far) = (free_port(), tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
    let to = far.local_addr().unwrap();
    switch.set_remote(Arc::new(Loop { to, asked: Mutex::default(), datagrams: Mutex::default() }));
    service(&switch, "web", with_node_port(port), &["10.64.64.5:8080"]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port: tcp(port) }));
    for is_by_endpoint in [true, false] {
        let mut client = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (mut endpoint, _) = far.accept().await.unwrap();
        endpoint.write_all(b"half").await.unwrap();
        client.read_exact(&mut [0; 4]).await.unwrap();
        if is_by_endpoint {
            endpoint.set_zero_linger().unwrap();
            drop(endpoint);
        } else {
            switch.apply(Update::service_gone("default", "web"));
        }
        assert_eq!(client.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset, "{is_by_endpoint}");
    }
    ports.stop().await;
}

#[tokio::test]
async fn a_client_whose_pod_is_removed_hears_a_reset() {
    let switch = switch();
    let (ports, mut events) = NodePorts::start(&switch, IpAddr::from([127, 0, 0, 1]));
    let (port, server) = (free_port(), pod(&switch, 2));
    let listener = server.listen(at("0.0.0.0:8080"), 100).unwrap();
    service(&switch, "web", with_node_port(port), &["10.64.0.2:8080"]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port: tcp(port) }));
    let mut client = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let mut accepted = listener.accept().await.unwrap();
    accepted.write_all(b"half").await.unwrap();
    client.read_exact(&mut [0; 4]).await.unwrap();
    switch.remove_pod(&server.identity().uid);
    assert_eq!(client.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(accepted.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    ports.stop().await;
}

#[tokio::test]
async fn a_taken_node_port_is_reported_and_tried_again() {
    let switch = switch();
    let local: IpAddr = "127.0.0.1".parse().unwrap();
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = taken.local_addr().unwrap().port();
    let (ports, mut events) = NodePorts::start(&switch, local);
    service(&switch, "web", with_node_port(port), &[]);
    assert!(matches!(events.recv().await, Some(NodePortEvent::Failed { port: failed, .. }) if failed == tcp(port)));
    drop(taken);
    // Any change of the tables makes the next attempt.
    endpoints_of(&switch, "web", &["10.64.0.2:8080"]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port: tcp(port) }));
    ports.stop().await;
    assert!(tokio::net::TcpListener::bind((local, port)).await.is_ok(), "a stopped listener frees its port");
}

/// Ten replicas of which nine have just ended, while the tables still name them all.
#[tokio::test]
async fn pods_that_have_just_ended_cost_no_connection() {
    let switch = switch();
    let local: IpAddr = "127.0.0.1".parse().unwrap();
    let (ports, mut events) = NodePorts::start(&switch, local);
    let port = free_port();
    let endpoints: Vec<String> = (2..12).map(|last| format!("10.64.0.{last}:8080")).collect();
    let endpoints: Vec<&str> = endpoints.iter().map(String::as_str).collect();
    // Some are gone, the others do not listen any more.
    (2..7).for_each(|last| drop(pod(&switch, last)));
    let listener = pod(&switch, 11).listen(at("0.0.0.0:8080"), 1000).unwrap();
    service(&switch, "web", with_node_port(port), &endpoints);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port: tcp(port) }));
    let client = pod(&switch, 99);
    let mut calls = Vec::new();
    for _ in 0..50 {
        calls.push(client.connect(at("10.43.0.7:80")).await.expect("one pod is alive"));
        let outside = tokio::net::TcpStream::connect((local, port)).await.unwrap();
        for _ in 0..2 {
            listener.accept().await.unwrap();
        }
        drop(outside);
    }
    ports.stop().await;
}

/// The slice of a service whose pods come with the first call.
fn asleep(switch: &Switch, service: &str, endpoints: &[&str]) {
    let labels = json!({"kubernetes.io/service-name": service});
    let meta =
        json!({"name": service, "namespace": "default", "labels": labels, "annotations": {"dhow.dev/wakes": "true"}});
    let endpoints: Vec<Value> = endpoints.iter().map(|ip| json!({"addresses": [ip]})).collect();
    let ports = json!([{"name": "", "port": 8080}, {"name": "dns", "port": 5353, "protocol": "UDP"}]);
    switch.apply(Update::slice(&json!({"metadata": meta, "ports": ports, "endpoints": endpoints})).unwrap());
}

#[tokio::test]
async fn calls_wait_for_the_first_pod_of_a_service_that_sleeps() {
    let switch = switch();
    let local: IpAddr = "127.0.0.1".parse().unwrap();
    let (ports, mut events) = NodePorts::start(&switch, local);
    let port = free_port();
    service(&switch, "web", with_node_port(port), &[]);
    asleep(&switch, "web", &[]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port: tcp(port) }));
    let (client, mut waiting) = (pod(&switch, 9), switch.waiting());
    let (inside, given_up) = (client.connect(at("10.43.0.7:80")), client.connect(at("10.43.0.7:80")));
    let mut outside = tokio::net::TcpStream::connect((local, port)).await.unwrap();
    outside.write_all(b"first").await.unwrap();
    waiting.wait_for(|services| services.values().sum::<usize>() == 3).await.unwrap();
    drop(given_up);
    waiting.wait_for(|services| services.values().sum::<usize>() == 2).await.unwrap();
    // A pod that is told of before it listens is no reason to give up.
    let first = pod(&switch, 2);
    asleep(&switch, "web", &["10.64.0.2"]);
    tokio::task::yield_now().await;
    let listener = first.listen(at("0.0.0.0:8080"), 16).unwrap();
    asleep(&switch, "web", &["10.64.0.2"]);
    let (mut one, mut other) = (listener.accept().await.unwrap(), listener.accept().await.unwrap());
    inside.await.unwrap().write_all(b"first").await.unwrap();
    for accepted in [&mut one, &mut other] {
        let mut heard = [0; 5];
        accepted.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"first");
    }
    waiting.wait_for(|services| services.is_empty()).await.unwrap();
    // The last pod ends; then nobody makes pods any more.
    drop(listener);
    let late = client.connect(at("10.43.0.7:80"));
    waiting.wait_for(|services| !services.is_empty()).await.unwrap();
    endpoints_of(&switch, "web", &[]);
    assert_eq!(late.await.err(), Some(NetError::Refused));
    ports.stop().await;
}

/// A port of the host that is free for datagrams at the moment.
async fn free_udp_port() -> u16 {
    tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port()
}

fn with_udp_node_port(port: u16) -> Value {
    let ports = json!([{"name": "dns", "port": 53, "protocol": "UDP", "nodePort": port}]);
    json!({"clusterIP": "10.43.0.53", "ports": ports})
}

/// A client of the host that talks to one address only, as most do.
async fn host_client(port: u16) -> tokio::net::UdpSocket {
    let client = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    client.connect(("127.0.0.1", port)).await.unwrap();
    client
}

async fn answer_to(client: &tokio::net::UdpSocket) -> Bytes {
    let mut buffer = [0; 64];
    let len = client.recv(&mut buffer).await.unwrap();
    Bytes::copy_from_slice(&buffer[..len])
}

#[tokio::test]
async fn datagrams_come_in_through_node_ports_and_answers_find_their_client() {
    let switch = switch();
    let (ports, mut events) = NodePorts::start(&switch, IpAddr::from([127, 0, 0, 1]));
    let number = free_udp_port().await;
    let port = NodePort { proto: Proto::Udp, number };
    let servers = [2, 3].map(|last| pod(&switch, last).udp_bind(at("0.0.0.0:5353")).unwrap());
    service(&switch, "dns", with_udp_node_port(number), &["10.64.0.2:5353"]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port }));
    let clients = [host_client(number).await, host_client(number).await];
    let mut seen = Vec::new();
    for (client, word) in clients.iter().zip(["one", "two"]) {
        client.send(word.as_bytes()).await.unwrap();
        let (heard, from) = hear(&servers[0]).await;
        assert_eq!((heard, from.ip()), (Bytes::from(word), "10.64.0.1".parse().unwrap()), "seen as the node");
        seen.push(from);
    }
    // Answered in the other order, and twice: each client hears its own.
    for at in [1, 0, 1] {
        assert_eq!(servers[0].try_send_to(Bytes::from(format!("for {at}")), seen[at]), Ok(true));
        assert_eq!(answer_to(&clients[at]).await, format!("for {at}"));
    }
    // Nobody else may answer in its place.
    assert_eq!(servers[1].try_send_to(Bytes::from_static(b"no"), seen[0]), Ok(true));
    assert_eq!(servers[0].try_send_to(Bytes::from_static(b"yes"), seen[0]), Ok(true));
    assert_eq!(answer_to(&clients[0]).await, "yes");
    // A client keeps its endpoint while that is one, and gets another one afterwards.
    endpoints_of(&switch, "dns", &["10.64.0.2:5353", "10.64.0.3:5353"]);
    clients[0].send(b"still").await.unwrap();
    assert_eq!(hear(&servers[0]).await, (Bytes::from_static(b"still"), seen[0]));
    endpoints_of(&switch, "dns", &["10.64.0.3:5353"]);
    clients[0].send(b"moved").await.unwrap();
    let (heard, from) = hear(&servers[1]).await;
    assert_eq!(servers[1].try_send_to(heard, from), Ok(true));
    assert_eq!(answer_to(&clients[0]).await, "moved");
    switch.apply(Update::service_gone("default", "dns"));
    assert_eq!(events.recv().await, Some(NodePortEvent::Closed { port }));
    assert_eq!(servers[1].try_send_to(Bytes::from_static(b"late"), from), Ok(true), "lost, as datagrams may be");
    ports.stop().await;
}

#[tokio::test]
async fn datagrams_wait_for_the_first_pod_of_a_service_that_sleeps() {
    let switch = switch();
    let (ports, mut events) = NodePorts::start(&switch, IpAddr::from([127, 0, 0, 1]));
    let number = free_udp_port().await;
    service(&switch, "dns", with_udp_node_port(number), &[]);
    let service = at("10.43.0.53:53");
    assert!(matches!(events.recv().await, Some(NodePortEvent::Open { .. })));
    let (inside, outside) = (pod(&switch, 9).udp_bind(at("0.0.0.0:0")).unwrap(), host_client(number).await);
    assert_eq!(inside.try_send_to(Bytes::from_static(b"lost"), service), Err(NetError::Refused));
    asleep(&switch, "dns", &[]);
    assert_eq!(inside.try_send_to(Bytes::from_static(b"inside"), service), Ok(true));
    outside.send(b"outside").await.unwrap();
    let mut waiting = switch.waiting();
    waiting.wait_for(|services| services.values().sum::<usize>() == 2).await.unwrap();
    let server = pod(&switch, 2).udp_bind(at("0.0.0.0:5353")).unwrap();
    asleep(&switch, "dns", &["10.64.0.2"]);
    for _ in 0..2 {
        let (heard, from) = hear(&server).await;
        assert_eq!(server.try_send_to(heard, from), Ok(true));
    }
    assert_eq!(answer_to(&outside).await, "outside");
    assert_eq!(hear(&inside).await, (Bytes::from_static(b"inside"), service));
    assert!(waiting.wait_for(|services| services.is_empty()).await.is_ok());
    ports.stop().await;
}

/// Answers go by the number of the port alone.
#[tokio::test]
async fn a_port_for_datagrams_is_a_pods_or_a_services() {
    let (switch, number) = (switch(), free_udp_port().await);
    let server = pod(&switch, 2);
    let ear = server.udp_bind(at("0.0.0.0:53")).unwrap();
    let taken = HostPort { proto: Proto::Udp, at: (IpAddr::from([127, 0, 0, 2]), number).into(), target: 53 };
    let _open = HostPorts::open(&server, vec![taken], Default::default(), |_, event| panic!("{event:?}"));
    let client = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let deadline = Deadline::new("a datagram through the host port");
    while ear.try_recv().is_none() {
        deadline.check();
        client.send_to(b"?", taken.at).await.ok();
        tokio::task::yield_now().await;
    }
    let (ports, mut events) = NodePorts::start(&switch, IpAddr::from([127, 0, 0, 1]));
    service(&switch, "dns", with_udp_node_port(number), &["10.64.0.3:5353"]);
    let port = NodePort { proto: Proto::Udp, number };
    assert!(matches!(events.recv().await, Some(NodePortEvent::Failed { port: failed, .. }) if failed == port));
    ports.stop().await;
}

#[tokio::test]
async fn an_endpoint_on_another_node_answers_through_this_one() {
    let switch = switch();
    let remote = Arc::new(Loop { to: at("127.0.0.1:1"), asked: Mutex::default(), datagrams: Mutex::default() });
    switch.set_remote(remote.clone());
    let (ports, mut events) = NodePorts::start(&switch, IpAddr::from([127, 0, 0, 1]));
    let number = free_udp_port().await;
    service(&switch, "dns", with_udp_node_port(number), &["10.64.64.5:53"]);
    assert!(matches!(events.recv().await, Some(NodePortEvent::Open { .. })));
    let client = host_client(number).await;
    client.send(b"far").await.unwrap();
    // What comes next by the same socket is taken after it.
    let deadline = Deadline::new("a datagram for the other node");
    let (peer, to, from) = loop {
        deadline.check();
        if let Some((node, to, payload)) = remote.datagrams.lock().unwrap().first().cloned() {
            assert_eq!((to, payload), (at("10.64.64.5:53"), Bytes::from_static(b"far")));
            break (node, to, at("10.64.0.1:32768"));
        }
        tokio::task::yield_now().await;
    };
    for (endpoint, word) in [(at("10.64.64.6:53"), "not asked"), (to, "near")] {
        switch.accept_remote_udp(&peer, endpoint, from, Bytes::from(word));
    }
    assert_eq!(answer_to(&client).await, "near");
    ports.stop().await;
}

#[tokio::test]
async fn a_taken_udp_node_port_is_reported_and_its_number_is_free_for_tcp() {
    let switch = switch();
    let taken = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let number = taken.local_addr().unwrap().port();
    let (ports, mut events) = NodePorts::start(&switch, IpAddr::from([127, 0, 0, 1]));
    service(&switch, "dns", with_udp_node_port(number), &[]);
    let port = NodePort { proto: Proto::Udp, number };
    assert!(matches!(events.recv().await, Some(NodePortEvent::Failed { port: failed, .. }) if failed == port));
    service(&switch, "web", with_node_port(number), &[]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port: tcp(number) }));
    drop(taken);
    endpoints_of(&switch, "dns", &["10.64.0.2:53"]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port }));
    ports.stop().await;
}

#[tokio::test]
async fn a_client_on_the_machine_of_a_node_does_not_pass_for_the_ingress_proxy() {
    let (switch, local) = (switch(), IpAddr::from([127, 0, 0, 1]));
    let status = json!({"addresses": [{"type": "InternalIP", "address": local}]});
    switch.apply(Update::node(&json!({"metadata": {"name": "n3"}, "status": status})).unwrap());
    let (ports, mut events) = NodePorts::start(&switch, local);
    let port = free_port();
    // A connection that has waited for its Pod arrives in memory, like those of the proxy.
    service(&switch, "web", with_node_port(port), &[]);
    asleep(&switch, "web", &[]);
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port: tcp(port) }));
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    assert!((20_000..21_000).any(|source| socket.bind((local, source).into()).is_ok()));
    let _client = socket.connect((local, port).into()).await.unwrap();
    switch.waiting().wait_for(|services| !services.is_empty()).await.unwrap();
    let server = pod(&switch, 2);
    let listener = server.listen(at("0.0.0.0:8080"), 16).unwrap();
    asleep(&switch, "web", &["10.64.0.2"]);
    assert!(!server.is_from_ingress(&listener.accept().await.unwrap()));
    ports.stop().await;
}

#[tokio::test]
async fn a_gateway_sends_no_datagram_to_a_pod_of_another_namespace() {
    let switch = switch();
    let ear = pod(&switch, 2).udp_bind(at("0.0.0.0:53")).unwrap();
    let backends = ["other", "default"].map(|namespace| {
        let meta = json!({"name": "s", "namespace": namespace, "labels": {"kubernetes.io/service-name": "s"}});
        let ports = json!([{"port": 53, "protocol": "UDP"}]);
        let slice = json!({"metadata": meta, "ports": ports, "endpoints": [{"addresses": ["10.64.0.2"]}]});
        switch.apply(dhow_mesh::Update::service(&json!({"metadata": meta, "spec": {"ports": ports}})).unwrap());
        switch.apply(dhow_mesh::Update::slice(&slice).unwrap());
        switch.service_ports(&dhow_mesh::ServiceId::new(namespace, "s")).remove(0).1
    });
    let clients = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
    let (gateway, own) = (([127, 0, 0, 1], free_udp_port().await).into(), clients[1].local_addr().unwrap());
    let serving = switch.serve_udp(gateway, move |client| Some(backends[usize::from(client == own)].clone())).unwrap();
    clients[0].send_to(b"other", gateway).unwrap();
    clients[1].send_to(b"default", gateway).unwrap();
    tokio::select! {
        () = serving => unreachable!("the socket stays open"),
        (first, _) = crate::hear(&ear) => assert_eq!(first, "default"),
    }
}

#[tokio::test]
async fn a_host_port_gives_way_to_an_earlier_claim_that_arrives_later() {
    let switch = switch();
    let at = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap();
    let (news, mut heard) = tokio::sync::watch::channel(None);
    let (port, since) = (HostPort { proto: Proto::Tcp, at, target: 80 }, dhow_types::Time::from_secs(1));
    let _open = HostPorts::open(&pod(&switch, 2), vec![port], since, move |_, event| drop(news.send(Some(event))));
    let (_ports, _events) = NodePorts::start(&switch, at.ip());
    let deadline = Deadline::new("the host port to open");
    while tokio::net::TcpStream::connect(at)
        .await
        .is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
    {
        deadline.check();
        tokio::task::yield_now().await;
    }
    service(&switch, "first", json!({"type": "LoadBalancer", "ports": [{"port": at.port()}]}), &[]);
    tokio::time::timeout(std::time::Duration::from_secs(60), heard.changed()).await.unwrap().unwrap();
    assert!(format!("{:?}", *heard.borrow()).contains("claimed earlier by Service `first`"));
}
