//! Network policies on one node, tested through guest sockets.

use crate::at;
use bytes::Bytes;
use dhow_mesh::{Proto, Update, Workload};
use dhow_outbound::{Resolver, Settings};
use dhow_switch::{
    Config, HostPort, HostPortEvent, HostPorts, NetError, NodePortEvent, NodePorts, PodIdentity, PodNet, Switch,
    UdpSocket,
};
use dhow_testing::Deadline;
use dhow_types::{NodeName, Uid};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn switch() -> Switch {
    let mut config = Config::new(NodeName::new("n1"), "192.0.2.1".parse().unwrap());
    config.resolver = Resolver::new(Settings { servers: vec![], ..Settings::parse("", "192.0.2.8 gitlab\n") });
    let switch = Switch::new(config);
    let node = json!({"metadata": {"name": "n1"}, "spec": {"podCIDRs": ["10.64.0.0/18"]}});
    switch.apply(Update::node(&node).unwrap());
    switch
}

fn workload(app: &str) -> Workload {
    let labels = vec![("app".to_owned(), app.to_owned())];
    Workload { namespace: "default".into(), name: app.into(), labels, ..Workload::default() }
}

/// A pod whose name is its label `app`, too.
fn pod(switch: &Switch, last: u8, app: &str) -> PodNet {
    let uid = Uid::new(app);
    let net = switch.add_pod(PodIdentity {
        uid: uid.clone(),
        namespace: "default".into(),
        name: app.into(),
        ips: IpAddr::from([10, 64, 0, last]).into(),
        hostname: app.into(),
        service_account: "default".into(),
    });
    switch.set_workload(&uid, workload(app));
    net
}

fn apply(switch: &Switch, name: &str, spec: Value) {
    let meta = json!({"name": name, "namespace": "default"});
    switch.apply(Update::policy(&json!({"metadata": meta, "spec": spec})).unwrap());
}

fn service(switch: &Switch, name: &str, ip: &str, endpoint: SocketAddr) {
    service_with(switch, name, json!({"clusterIP": ip, "ports": [{"port": 80}]}), endpoint);
}

fn service_with(switch: &Switch, name: &str, spec: Value, endpoint: SocketAddr) {
    let meta = json!({"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name}});
    switch.apply(Update::service(&json!({"metadata": meta, "spec": spec})).unwrap());
    let (ports, endpoints) = (json!([{"name": "", "port": endpoint.port()}]), json!([{"addresses": [endpoint.ip()]}]));
    switch.apply(Update::slice(&json!({"metadata": meta, "ports": ports, "endpoints": endpoints})).unwrap());
}

fn selector(app: &str) -> Value {
    json!({"matchLabels": {"app": app}})
}

#[tokio::test]
async fn connections_are_judged_when_they_are_made_and_when_the_policies_change() {
    let switch = switch();
    let [server, friend, stranger] =
        [(2, "server"), (3, "friend"), (4, "stranger")].map(|(n, app)| pod(&switch, n, app));
    let listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    let to = at("10.64.0.2:80");
    let mut old = [friend.connect(to).await.unwrap(), stranger.connect(to).await.unwrap()];
    let mut answers = [listener.accept().await.unwrap(), listener.accept().await.unwrap()];
    apply(
        &switch,
        "p",
        json!({"podSelector": selector("server"), "ingress": [{"from": [{"podSelector": selector("friend")}]}]}),
    );
    assert_eq!(old[1].read_u8().await.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    assert!(answers[1].read_u8().await.is_err());
    old[0].write_all(b"x").await.unwrap();
    assert_eq!(answers[0].read_u8().await.unwrap(), b'x');
    assert_eq!(stranger.connect(to).await.err(), Some(NetError::Denied));
    assert!(friend.connect(to).await.is_ok() && server.connect(to).await.is_ok(), "friends, and the pod itself");
    assert!(switch.dial(to).await.is_ok() && switch.dial_pod(&Uid::new("server"), 80).is_ok(), "the node itself");
    // What a pod is may change as well.
    switch.set_workload(&Uid::new("stranger"), workload("friend"));
    switch.set_workload(&Uid::new("friend"), workload("stranger"));
    assert!(stranger.connect(to).await.is_ok());
    assert!(old[0].read_u8().await.is_err());
    // Egress is the caller's matter, towards services and the world, too.
    apply(&switch, "q", json!({"podSelector": selector("server"), "policyTypes": ["Egress"]}));
    let listener = friend.listen(at("0.0.0.0:80"), 64).unwrap();
    service(&switch, "web", "10.43.0.7", at("10.64.0.3:80"));
    let host = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap();
    switch.allow_egress(host);
    service(&switch, "outside", "10.43.0.8", host);
    for to in ["10.64.0.3:80", "10.43.0.7:80", "10.43.0.8:80", "10.43.0.10:53"] {
        assert_eq!(server.connect(at(to)).await.err(), Some(NetError::Denied), "{to}");
    }
    assert!(stranger.connect(at("10.43.0.7:80")).await.is_ok(), "one who is denied does not close a service to others");
    switch.apply(Update::policy_gone("default", "q"));
    assert!(server.connect(at("10.43.0.7:80")).await.is_ok());
    drop(listener);
}

#[tokio::test]
async fn denials_are_counted_once_by_workload_direction_and_port() {
    let switch = switch();
    let [server, client, caged] = [(2, "server"), (3, "client"), (4, "caged")].map(|(n, app)| pod(&switch, n, app));
    let _listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    service(&switch, "web", "10.43.0.7", at("10.64.0.2:80"));
    assert!(client.connect(at("10.43.0.7:80")).await.is_ok());
    apply(&switch, "server", json!({"podSelector": selector("server"), "policyTypes": ["Ingress"]}));
    apply(&switch, "caged", json!({"podSelector": selector("caged"), "policyTypes": ["Egress"]}));
    for (from, to) in [(&client, "10.43.0.7:80"), (&client, "10.64.0.2:80"), (&caged, "10.64.0.2:80")] {
        assert_eq!(from.connect(at(to)).await.err(), Some(NetError::Denied), "{to}");
    }
    assert_eq!(caged.resolve("web").await.err(), Some(NetError::Denied));
    let socket = client.udp_bind(at("0.0.0.0:4000")).unwrap();
    assert_eq!(socket.try_send_to(Bytes::from_static(b"x"), at("10.64.0.2:514")), Ok(true));
    let counted: Vec<String> = (switch.denials().iter())
        .map(|(it, count)| {
            let (port, proto) = it.port.unwrap();
            format!("{} to {}:{port}/{proto:?} {:?} {count}", it.source.1, it.destination.1, it.direction)
        })
        .collect();
    let expected = [
        "caged to server:80/Tcp Egress 1",
        "caged to kube-dns:53/Udp Egress 1",
        "client to server:80/Tcp Ingress 2",
        "client to server:514/Udp Ingress 1",
    ];
    assert_eq!(counted, expected);
}

/// Says a word and tells whether it was heard.
fn says(from: &UdpSocket, to: SocketAddr, ear: &UdpSocket) -> (Result<bool, NetError>, bool) {
    let sent = from.try_send_to(Bytes::from_static(b"x"), to);
    (sent, ear.try_recv().is_some())
}

#[tokio::test]
async fn datagrams_are_judged_and_answers_pass() {
    let switch = switch();
    let [server, client] = [(2, "server"), (3, "client")].map(|(n, app)| pod(&switch, n, app));
    let ear = server.udp_bind(at("0.0.0.0:53")).unwrap();
    let mouth = client.udp_bind(at("0.0.0.0:4000")).unwrap();
    let (there, back) = (at("10.64.0.2:53"), at("10.64.0.3:4000"));
    // Nobody may call the client, and the server may call nobody.
    apply(&switch, "client", json!({"podSelector": selector("client"), "policyTypes": ["Ingress"]}));
    apply(&switch, "server", json!({"podSelector": selector("server"), "policyTypes": ["Egress"]}));
    assert_eq!(says(&ear, back, &mouth), (Err(NetError::Denied), false));
    assert_eq!(says(&mouth, there, &ear), (Ok(true), true));
    assert_eq!(says(&ear, back, &mouth), (Ok(true), true), "an answer");
    assert_eq!(says(&ear, at("10.64.0.3:4001"), &mouth), (Err(NetError::Denied), false), "another port is no answer");
    switch.apply(Update::policy_gone("default", "server"));
    let other = server.udp_bind(at("0.0.0.0:54")).unwrap();
    assert_eq!(says(&other, back, &mouth), (Ok(true), false), "it leaves the one and is not let in by the other");
    apply(&switch, "server", json!({"podSelector": selector("server"), "policyTypes": ["Ingress"]}));
    assert_eq!(says(&mouth, there, &ear), (Ok(true), false), "a conversation ends with its permission");
}

#[tokio::test]
async fn names_are_for_those_who_may_reach_a_dns_server() {
    let switch = switch();
    let client = pod(&switch, 3, "client");
    apply(&switch, "p", json!({"podSelector": {}, "policyTypes": ["Egress"]}));
    let names = ["gitlab", "client", "localhost", "192.0.2.9"];
    let mut found = Vec::new();
    for name in names {
        found.push(client.resolve(name).await.err());
    }
    assert_eq!(found, [Some(NetError::Denied), None, None, None]);
    let question = client.udp_bind(at("0.0.0.0:0")).unwrap();
    assert_eq!(question.try_send_to(Bytes::from_static(b"?"), at("10.43.0.10:53")), Err(NetError::Denied));
    let dns = json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}});
    let rule = json!([{"to": [dns], "ports": [{"port": 53, "protocol": "UDP"}]}]);
    apply(&switch, "dns", json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": rule}));
    assert!(client.resolve("gitlab").await.is_ok());
    assert_eq!(question.try_send_to(Bytes::from_static(b"?"), at("10.43.0.10:53")), Ok(true));
}

/// A client on the node's own machine is the node, for policies: it always gets in.
#[tokio::test]
async fn node_ports_are_open_to_the_node() {
    let switch = switch();
    let server = pod(&switch, 2, "server");
    let listener = server.listen(at("0.0.0.0:8080"), 64).unwrap();
    let (ports, mut events) = NodePorts::start(&switch, IpAddr::from([127, 0, 0, 1]));
    let port = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap().port();
    apply(&switch, "p", json!({"podSelector": {}, "policyTypes": ["Ingress"]}));
    service_with(
        &switch,
        "web",
        json!({"clusterIP": "10.43.0.7", "ports": [{"port": 80, "nodePort": port}]}),
        at("10.64.0.2:8080"),
    );
    assert!(matches!(events.recv().await, Some(NodePortEvent::Open { .. })));
    let _call = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    assert!(listener.accept().await.is_ok());
    ports.stop().await;
}

#[tokio::test]
async fn a_pod_has_ports_of_the_host_as_long_as_it_lives() {
    let switch = switch();
    let server = pod(&switch, 2, "server");
    let listener = server.listen(at("0.0.0.0:8080"), 64).unwrap();
    let ear = server.udp_bind(at("0.0.0.0:53")).unwrap();
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = |proto, at, target| HostPort { proto, at, target };
    let free = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap();
    let (news, mut heard) = tokio::sync::mpsc::unbounded_channel();
    let ports = vec![
        port(Proto::Tcp, free, 8080),
        port(Proto::Udp, free, 53),
        port(Proto::Tcp, taken.local_addr().unwrap(), 8080),
    ];
    let open =
        HostPorts::open(&server, ports, Default::default(), move |port, event| news.send((port.at, event)).unwrap());
    let (busy, event) = heard.recv().await.unwrap();
    assert!(busy == taken.local_addr().unwrap() && matches!(event, HostPortEvent::Failed(_)));
    let mut call = tokio::net::TcpStream::connect(free).await.unwrap();
    let mut answer = listener.accept().await.unwrap();
    assert_eq!(answer.peer_addr(), call.local_addr().unwrap(), "the client is seen by its own address");
    answer.write_all(b"x").await.unwrap();
    assert_eq!(call.read_u8().await.unwrap(), b'x');
    let client = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    client.send_to(b"?", free).await.unwrap();
    std::future::poll_fn(|cx| ear.poll_readable(cx)).await;
    let (_, from) = ear.try_recv().unwrap();
    assert_eq!(ear.try_send_to(Bytes::from_static(b"!"), from), Ok(true));
    let mut buffer = [0; 8];
    assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (1, free));
    // A pod on the host's network has the host's loopback, as far as it leads to pods.
    let (neighbour, stranger) = (pod(&switch, 3, "neighbour"), pod(&switch, 4, "stranger"));
    neighbour.join_host();
    assert!(matches!(stranger.connect(free).await, Err(NetError::Refused)));
    let call = neighbour.connect(free).await.unwrap();
    assert_eq!(listener.accept().await.unwrap().peer_addr().ip(), neighbour.ip());
    assert_eq!(call.peer_addr(), free);
    let question = neighbour.udp_bind(at("0.0.0.0:0")).unwrap();
    assert_eq!(question.try_send_to(Bytes::from_static(b"?"), free), Ok(true));
    assert_eq!(ear.try_recv().unwrap().1.ip(), neighbour.ip());
    let _own = neighbour.listen(free, 1).unwrap();
    let call = neighbour.connect(free).await.unwrap();
    assert_eq!(call.local_addr().ip(), free.ip(), "its own sockets come first");
    drop(open);
    assert!(answer.write_all(b"y").await.is_ok(), "who has connected stays");
    let deadline = Deadline::new("the host port to close");
    while tokio::net::TcpStream::connect(free).await.is_ok() {
        deadline.check();
        tokio::task::yield_now().await;
    }
}
