//! Tests two nodes, each with a switch, connected by real QUIC links on loopback.

#![allow(clippy::disallowed_methods, reason = "tests have no tenants")]
#![allow(clippy::unwrap_used)]

#[path = "links/pod_streams.rs"]
mod pod_streams;

use bytes::Bytes;
use dhow_mesh::{Update, Workload};
use dhow_quic::{Endpoint, Fabric, KubeletStream, Path, QuicError, Relay, StreamHeader, Tls};
use dhow_switch::{Config, NetError, PodIdentity, PodNet, Switch};
use dhow_types::{NodeName, Uid};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use serde_json::json;
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, watch};

fn at(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Ca {
        let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "test-ca");
        Ca(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn issue(&self, common_name: &str, dns: &str) -> Tls {
        let mut params = CertificateParams::new(vec![dns.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &self.0).unwrap();
        Tls { ca_pem: self.0.pem(), cert_pem: cert.pem(), key_pem: key.serialize_pem() }
    }

    fn endpoint(&self, common_name: &str, dns: &str) -> Endpoint {
        Endpoint::bind(at("127.0.0.1:0"), &self.issue(common_name, dns)).unwrap()
    }
}

/// One node of a cluster of two.
struct Node {
    endpoint: Endpoint,
    switch: Switch,
    fabric: Fabric,
    addr: SocketAddr,
    kubelet: mpsc::Receiver<KubeletStream>,
}

impl Node {
    fn start(ca: &Ca, name: &str) -> Node {
        Node::at(ca, name, at("127.0.0.1:0"))
    }

    fn at(ca: &Ca, name: &str, addr: SocketAddr) -> Node {
        Node::with(&ca.issue(&format!("system:node:{name}"), name), name, addr)
    }

    fn with(identity: &Tls, name: &str, addr: SocketAddr) -> Node {
        let endpoint = Endpoint::bind(addr, identity).unwrap();
        let addr = endpoint.local_addr();
        let switch = Switch::new(Config::new(NodeName::new(name), "192.0.2.1".parse().unwrap()));
        let (sender, kubelet) = mpsc::channel(4);
        let fabric = Fabric::start(endpoint.clone(), switch.clone(), sender);
        Node { endpoint, switch, fabric, addr, kubelet }
    }

    fn learn(&self, nodes: &[(&str, &str, SocketAddr)]) {
        for (name, range, addr) in nodes {
            let meta = json!({"name": name, "annotations": {"dhow.dev/quic-address": addr.to_string()}});
            self.switch.apply(Update::node(&json!({"metadata": meta, "spec": {"podCIDR": range}})).unwrap());
        }
    }

    fn pod(&self, ip: &str) -> PodNet {
        self.switch.add_pod(PodIdentity {
            uid: Uid::new(ip),
            namespace: "default".into(),
            name: ip.into(),
            ips: ip.parse::<IpAddr>().unwrap().into(),
            hostname: ip.into(),
            service_account: "default".into(),
        })
    }

    fn label(&self, pod: &str, app: &str) {
        let labels = vec![("app".to_owned(), app.to_owned())];
        self.switch
            .set_workload(&Uid::new(pod), Workload { namespace: "default".into(), labels, ..Workload::default() });
    }

    /// From now on its pods call, and are called by, pods with this label alone.
    fn allow_only(&self, app: &str) {
        let peers = json!([{"podSelector": {"matchLabels": {"app": app}}}]);
        let spec = json!({
            "podSelector": {}, "policyTypes": ["Ingress", "Egress"], "ingress": [{"from": peers}], "egress": [{"to": peers}],
        });
        let policy = json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec});
        self.switch.apply(Update::policy(&policy).unwrap());
    }

    async fn stop(self) {
        self.switch.close();
        self.fabric.stop().await;
    }
}

fn two(ca: &Ca) -> (Node, Node) {
    let (n1, n2) = (Node::start(ca, "n1"), Node::start(ca, "n2"));
    let nodes = [("n1", "10.64.0.0/18", n1.addr), ("n2", "10.64.64.0/18", n2.addr)];
    n1.learn(&nodes);
    n2.learn(&nodes);
    (n1, n2)
}

#[tokio::test]
async fn pods_of_two_nodes_talk() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let (client, server) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    let listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    let echo = tokio::spawn(async move {
        while let Ok(mut stream) = listener.accept().await {
            assert_eq!(stream.peer_addr().ip(), "10.64.0.2".parse::<IpAddr>().unwrap());
            tokio::spawn(async move {
                let (mut from, mut to) = tokio::io::split(&mut stream);
                tokio::io::copy(&mut from, &mut to).await.ok();
                to.shutdown().await.ok();
            });
        }
    });
    let sent: Vec<u8> = (0..2_000_000u32).map(|i| (i % 251) as u8).collect();
    let calls: Vec<_> = (0..4)
        .map(|_| {
            let (client, sent) = (client.clone(), sent.clone());
            tokio::spawn(async move {
                let mut call = client.connect(at("10.64.64.2:80")).await.unwrap();
                let (mut from, mut to) = tokio::io::split(&mut call);
                let write = async {
                    to.write_all(&sent).await.unwrap();
                    to.shutdown().await.unwrap();
                };
                let mut received = Vec::new();
                let (read, ()) = tokio::join!(from.read_to_end(&mut received), write);
                read.unwrap();
                assert!(received == sent);
            })
        })
        .collect();
    for call in calls {
        call.await.unwrap();
    }
    assert_eq!(client.connect(at("10.64.64.2:81")).await.err(), Some(NetError::Refused));
    assert_eq!(client.connect(at("10.64.64.9:80")).await.err(), Some(NetError::HostUnreachable));
    echo.abort();
    n1.stop().await;
    n2.stop().await;
}

/// Each end decides for its own pod, by what the other end's node says that the peer is.
#[tokio::test]
async fn policies_hold_between_nodes() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let (client, server) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    let listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    let to = at("10.64.64.2:80");
    let name = |node: &Node, ip: &str, app: &str| {
        let labels = vec![("app".to_owned(), app.to_owned())];
        node.switch
            .set_workload(&Uid::new(ip), Workload { namespace: "default".into(), labels, ..Workload::default() });
    };
    name(&n1, "10.64.0.2", "client");
    name(&n2, "10.64.64.2", "server");
    let apply = |name: &str, spec: serde_json::Value| {
        let policy = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
        [&n1, &n2].iter().for_each(|node| node.switch.apply(Update::policy(&policy).unwrap()));
    };
    let selector = |app: &str| json!({"matchLabels": {"app": app}});
    let rule = |peers: &str, app: &str| json!([{peers: [{"podSelector": selector(app)}]}]);
    let mut before = client.connect(to).await.unwrap();
    let _answer = listener.accept().await.unwrap();
    for (name, spec, expected) in [
        ("in", json!({"podSelector": selector("server"), "ingress": rule("from", "other")}), Some(NetError::Denied)),
        ("in", json!({"podSelector": selector("server"), "ingress": rule("from", "client")}), None),
        ("out", json!({"podSelector": selector("client"), "policyTypes": ["Egress"]}), Some(NetError::Denied)),
        (
            "out",
            json!({"podSelector": selector("client"), "policyTypes": ["Egress"], "egress": rule("to", "server")}),
            None,
        ),
    ] {
        apply(name, spec.clone());
        assert_eq!(client.connect(to).await.err(), expected, "{spec}");
    }
    assert!(before.read_u8().await.is_err(), "the first policy ended it");
    let (ear, mouth) = (server.udp_bind(at("0.0.0.0:53")).unwrap(), client.udp_bind(at("0.0.0.0:0")).unwrap());
    let word = Bytes::from_static(b"far");
    assert_eq!(mouth.try_send_to(word.clone(), at("10.64.64.2:53")), Ok(true));
    std::future::poll_fn(|cx| ear.poll_readable(cx)).await;
    let (heard, from) = ear.try_recv().unwrap();
    assert_eq!(heard, word);
    assert_eq!(ear.try_send_to(word.clone(), from), Ok(true));
    std::future::poll_fn(|cx| mouth.poll_readable(cx)).await;
    assert_eq!(mouth.try_recv().unwrap().0, word, "the client takes nobody in, but answers");
    let mut open = client.connect(to).await.unwrap();
    name(&n1, "10.64.0.2", "stranger");
    assert!(open.read_u8().await.is_err(), "a pod that is something else now loses what it had");
    n1.stop().await;
    n2.stop().await;
}

/// A node that is dialled in vain keeps those waiting who want to reach it, and nobody else.
#[tokio::test]
async fn what_a_pod_is_now_is_heard_at_once() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    n1.learn(&[("n0", "10.64.128.0/18", silent.local_addr().unwrap())]);
    let (client, server) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    let listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    n1.label("10.64.0.2", "client");
    n2.allow_only("client");
    let mut call = client.connect(at("10.64.64.2:80")).await.unwrap();
    let _answer = listener.accept().await.unwrap();
    let vain = tokio::spawn(client.connect(at("10.64.128.2:80")));
    // Its first packet shows that the node is being dialled.
    silent.recv(&mut [0; 2000]).await.unwrap();
    n1.label("10.64.0.2", "stranger");
    let ended = tokio::time::timeout(std::time::Duration::from_secs(3), call.read_u8()).await;
    assert!(ended.expect("the news are on their way").is_err());
    vain.abort();
    n1.stop().await;
    n2.stop().await;
}

/// Passes packets on to an address, and back to who sent last. They wait while `is_open` is false, and are lost once it is
/// dropped.
struct Way {
    addr: SocketAddr,
    is_open: watch::Sender<bool>,
}

impl Way {
    async fn to(addr: SocketAddr) -> Way {
        let here = async || tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (near, far) = (here().await, here().await);
        far.connect(addr).await.unwrap();
        let (addr, (is_open, mut open)) = (near.local_addr().unwrap(), watch::channel(true));
        tokio::spawn(async move {
            let (mut there, mut back, mut caller) = (vec![0; 65_536], vec![0; 65_536], None);
            loop {
                let is_open = *open.borrow();
                tokio::select! {
                    biased;
                    changed = open.changed() => if changed.is_err() { return },
                    Ok((len, from)) = near.recv_from(&mut there), if is_open => {
                        caller = Some(from);
                        far.send(&there[..len]).await.unwrap();
                    }
                    Ok(len) = far.recv(&mut back), if is_open => {
                        near.send_to(&back[..len], caller.unwrap()).await.unwrap();
                    }
                }
            }
        });
        Way { addr, is_open }
    }
}

/// Two nodes with a pod each, `10.64.0.2` and `10.64.64.2`. The link that the second one has dialled has died without a word.
async fn two_with_a_silent_link(ca: &Ca) -> (Node, Node) {
    let (n1, n2) = two(ca);
    let way = Way::to(n1.addr).await;
    n2.learn(&[("n1", "10.64.0.0/18", way.addr)]);
    let (a, b) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    n2.label("10.64.64.2", "friend");
    let _listener = a.listen(at("0.0.0.0:80"), 64).unwrap();
    b.connect(at("10.64.0.2:80")).await.unwrap();
    (n1, n2)
}

/// How soon a silent link has to be noticed, on a busy machine too.
const NOTICED: std::time::Duration = std::time::Duration::from_secs(5);

/// What a pod is can be found out by another link.
#[tokio::test]
async fn a_silent_link_makes_no_stranger_of_a_pod() {
    let ca = Ca::new();
    let (n1, n2) = two_with_a_silent_link(&ca).await;
    let server = n2.pod("10.64.64.3");
    let _listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    n2.label("10.64.64.3", "server");
    n1.allow_only("server");
    let client = n1.switch.pod(&Uid::new("10.64.0.2")).unwrap();
    tokio::time::timeout(NOTICED, client.connect(at("10.64.64.3:80"))).await.unwrap().unwrap();
    n1.stop().await;
    n2.stop().await;
}

#[tokio::test]
async fn what_was_said_over_a_dead_link_is_asked_again() {
    let ca = Ca::new();
    let (n1, n2) = two_with_a_silent_link(&ca).await;
    let (client, server) = (n1.switch.pod(&Uid::new("10.64.0.2")), n2.switch.pod(&Uid::new("10.64.64.2")));
    let _listener = server.unwrap().listen(at("0.0.0.0:80"), 64).unwrap();
    n1.allow_only("friend");
    n2.label("10.64.64.2", "stranger");
    let call = client.unwrap().connect(at("10.64.64.2:80")).await;
    assert_eq!(call.err(), Some(NetError::Denied));
    n1.stop().await;
    n2.stop().await;
}

#[tokio::test]
async fn a_link_that_was_given_up_still_tells_what_a_pod_is_now() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let way = Way::to(n1.addr).await;
    n2.learn(&[("n1", "10.64.0.0/18", way.addr)]);
    let (server, client) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    n2.label("10.64.64.2", "friend");
    n1.allow_only("friend");
    let _listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    let mut call = client.connect(at("10.64.0.2:80")).await.unwrap();
    way.is_open.send_replace(false);
    let mut vain = client.connect(at("10.64.0.2:80"));
    assert!(tokio::time::timeout(std::time::Duration::from_millis(100), &mut vain).await.is_err());
    // No new link comes about. The first packet of the attempt shows that the old one is given up.
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    n2.learn(&[("n1", "10.64.0.0/18", silent.local_addr().unwrap())]);
    silent.recv(&mut [0; 2000]).await.unwrap();
    n2.label("10.64.64.2", "stranger");
    way.is_open.send_replace(true);
    let ended = tokio::time::timeout(NOTICED, call.read_u8()).await;
    assert!(ended.expect("the news are on their way").is_err());
    n1.stop().await;
    n2.stop().await;
}

/// The first endpoint is on the other node. Both kinds of flow move to the local one, and an open connection ends.
#[tokio::test]
async fn a_cautious_node_leaves_endpoints_behind_a_cut_link() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let way = Way::to(n2.addr).await;
    n1.learn(&[("n2", "10.64.64.0/18", way.addr)]);
    n1.fabric.set_cautious(true);
    let (client, near, far) = (n1.pod("10.64.0.2"), n1.pod("10.64.0.3"), n2.pod("10.64.64.2"));
    let [near_listener, _far_listener] = [&near, &far].map(|pod| pod.listen(at("0.0.0.0:80"), 64).unwrap());
    let (ear, mouth) = (near.udp_bind(at("0.0.0.0:80")).unwrap(), client.udp_bind(at("0.0.0.0:0")).unwrap());
    let metadata = json!({"name": "web", "namespace": "default", "labels": {"kubernetes.io/service-name": "web"}});
    let ports = json!([{"name": "t", "port": 80}, {"name": "u", "port": 80, "protocol": "UDP"}]);
    let service = json!({"metadata": metadata, "spec": {"clusterIP": "10.43.0.7", "ports": ports}});
    n1.switch.apply(Update::service(&service).unwrap());
    let set_endpoints = |ips: &[&str]| {
        let endpoints: Vec<_> = ips.iter().map(|ip| json!({"addresses": [ip]})).collect();
        n1.switch.apply(Update::slice(&json!({"metadata": metadata, "ports": ports, "endpoints": endpoints})).unwrap());
    };
    let to = at("10.43.0.7:80");
    set_endpoints(&["10.64.64.2"]);
    let mut open = client.connect(to).await.unwrap();
    mouth.try_send_to("far".into(), to).unwrap();

    way.is_open.send_replace(false);
    open.write_all(b"lost").await.unwrap();
    assert!(tokio::time::timeout(NOTICED * 3, open.read_u8()).await.expect("QUIC alone takes 30 s").is_err());
    set_endpoints(&["10.64.64.2", "10.64.0.3"]);
    for _ in 0..20 {
        let _call = tokio::time::timeout(std::time::Duration::ZERO, client.connect(to)).await.unwrap().unwrap();
        assert!(near_listener.try_accept().is_some());
    }
    mouth.try_send_to("near".into(), to).unwrap();
    assert_eq!(ear.try_recv().map(|(payload, _)| payload), Some("near".into()));
    n1.stop().await;
    n2.stop().await;
}

#[tokio::test]
async fn datagrams_leave_a_silent_link() {
    let ca = Ca::new();
    let (n1, n2) = two_with_a_silent_link(&ca).await;
    let client = n1.switch.pod(&Uid::new("10.64.0.2")).unwrap();
    let server = n2.switch.pod(&Uid::new("10.64.64.2")).unwrap();
    let (mouth, ear) = (client.udp_bind(at("0.0.0.0:0")).unwrap(), server.udp_bind(at("0.0.0.0:53")).unwrap());
    let speak = async {
        loop {
            assert_eq!(mouth.try_send_to(Bytes::from_static(b"?"), at("10.64.64.2:53")), Ok(true));
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    let heard = async {
        tokio::select! {
            () = std::future::poll_fn(|cx| ear.poll_readable(cx)) => {}
            () = speak => {}
        }
    };
    tokio::time::timeout(NOTICED, heard).await.unwrap();
    n1.stop().await;
    n2.stop().await;
}

/// A control node that relays, and the links of nodes to it.
struct Control {
    endpoint: Endpoint,
    relay: Relay,
}

impl Control {
    fn start(ca: &Ca) -> Control {
        let (endpoint, relay) = (ca.endpoint("dhow-control", "dhow-control"), Relay::default());
        let (accepting, serving) = (endpoint.clone(), relay.clone());
        tokio::spawn(async move {
            while let Some(link) = accepting.accept().await {
                let relay = serving.clone();
                tokio::spawn(async move { relay.serve(&link).await });
            }
        });
        Control { endpoint, relay }
    }

    async fn link(&self, node: &Node) {
        let link = node.endpoint.connect(self.endpoint.local_addr(), "dhow-control").await.unwrap();
        let fabric = node.fabric.clone();
        tokio::spawn(async move { fabric.serve(link).await });
    }
}

/// The nodes' published addresses lead nowhere, and not all nodes are linked to each control node.
#[tokio::test]
async fn nodes_that_do_not_reach_each_other_meet_through_a_control_node_and_leave_it() {
    let ca = Ca::new();
    let nowhere = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let (n1, n2) = (Node::start(&ca, "n1"), Node::start(&ca, "n2"));
    for node in [&n1, &n2] {
        let addr = nowhere.local_addr().unwrap();
        node.learn(&[("n1", "10.64.0.0/18", addr), ("n2", "10.64.64.0/18", addr)]);
    }
    let (first, second) = (Control::start(&ca), Control::start(&ca));
    tokio::join!(first.link(&n1), second.link(&n1), second.link(&n2));
    let (client, server) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    let listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    let mut paths = n1.fabric.paths();
    let mut call = client.connect(at("10.64.64.2:80")).await.unwrap();
    let mut answer = listener.accept().await.unwrap();
    assert_eq!(second.relay.figures().nodes, 2);
    assert!(second.relay.figures().relayed_packets > 0);
    // One connection all the time: while it is relayed, while the path changes, and afterwards.
    let sent: Vec<u8> = (0..2_000_000u32).map(|i| (i % 251) as u8).collect();
    let mut relayed = Vec::new();
    for _ in 0..2 {
        let before = second.relay.figures().relayed_bytes;
        let mut received = vec![0; sent.len()];
        let (write, read) = tokio::join!(call.write_all(&sent), answer.read_exact(&mut received));
        write.unwrap();
        read.unwrap();
        assert!(received == sent);
        relayed.push(second.relay.figures().relayed_bytes - before);
        for (paths, peer) in [(&mut paths, "n2"), (&mut n2.fabric.paths(), "n1")] {
            let peer = NodeName::new(peer);
            paths.wait_for(|paths| paths.get(&peer) == Some(&Path::Direct)).await.unwrap();
        }
    }
    assert!(relayed[1] < sent.len() as u64 / 10, "{relayed:?}");
    assert_eq!(first.relay.figures().relayed_packets, 0, "the other node is not there");
    let (mouth, ear) = (client.udp_bind(at("0.0.0.0:0")).unwrap(), server.udp_bind(at("0.0.0.0:53")).unwrap());
    for len in [3, 20_000] {
        let word = Bytes::from(vec![7; len]);
        assert_eq!(mouth.try_send_to(word.clone(), at("10.64.64.2:53")), Ok(true));
        std::future::poll_fn(|cx| ear.poll_readable(cx)).await;
        assert_eq!(ear.try_recv().unwrap().0, word);
    }
    n1.stop().await;
    n2.stop().await;
}

/// More streams at once than a link allows at first.
#[tokio::test]
async fn a_link_grows_with_its_streams() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let (client, server) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    let listener = server.listen(at("0.0.0.0:80"), 1000).unwrap();
    let mut open = Vec::new();
    for _ in 0..600 {
        let call = client.connect(at("10.64.64.2:80")).await.unwrap();
        open.push((call, listener.accept().await.unwrap()));
    }
    let (call, answer) = open.last_mut().unwrap();
    call.write_all(b"x").await.unwrap();
    assert_eq!(answer.read_u8().await.unwrap(), b'x');
    n1.stop().await;
    n2.stop().await;
}

/// The bytes of one stream that a link takes before somebody reads them.
const UNREAD_BYTES: usize = 1 << 20;

#[tokio::test]
async fn readers_that_stop_do_not_stop_the_others() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let (client, server) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    let listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    let mut call = client.connect(at("10.64.64.2:80")).await.unwrap();
    let mut answer = listener.accept().await.unwrap();
    let mut stalled = Vec::new();
    let all = async {
        for _ in 0..40 {
            let reader = client.connect(at("10.64.64.2:80")).await.unwrap();
            let mut writer = listener.accept().await.unwrap();
            writer.write_all(&vec![7; UNREAD_BYTES]).await.unwrap();
            stalled.push((reader, writer));
        }
        answer.write_all(&vec![7; 2 * UNREAD_BYTES]).await.unwrap();
    };
    let read = async { call.read_exact(&mut vec![0; 2 * UNREAD_BYTES]).await.unwrap() };
    let done = tokio::time::timeout(std::time::Duration::from_secs(20), async { tokio::join!(all, read) }).await;
    assert!(done.is_ok(), "the link stands still");
    n1.stop().await;
    n2.stop().await;
}

#[tokio::test]
async fn a_pods_end_is_heard_on_the_other_node() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let (client, server) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    let listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
    let mut call = client.connect(at("10.64.64.2:80")).await.unwrap();
    let _answer = listener.accept().await.unwrap();
    n2.switch.remove_pod(&Uid::new("10.64.64.2"));
    assert_eq!(call.read_u8().await.err().map(|e| e.kind()), Some(std::io::ErrorKind::ConnectionReset));
    n1.stop().await;
    n2.stop().await;
}

#[tokio::test]
async fn datagrams_cross_small_and_large() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let (a, b) = (n1.pod("10.64.0.2"), n2.pod("10.64.64.2"));
    let (mouth, ear) = (a.udp_bind(at("0.0.0.0:4000")).unwrap(), b.udp_bind(at("0.0.0.0:53")).unwrap());
    for len in [5, 20_000, 3] {
        let payload = Bytes::from(vec![len as u8; len]);
        assert_eq!(mouth.try_send_to(payload.clone(), at("10.64.64.2:53")), Ok(true));
        std::future::poll_fn(|cx| ear.poll_readable(cx)).await;
        assert_eq!(ear.try_recv(), Some((payload, at("10.64.0.2:4000"))));
    }
    // The answer takes the same link back.
    assert_eq!(ear.try_send_to(Bytes::from_static(b"back"), at("10.64.0.2:4000")), Ok(true));
    std::future::poll_fn(|cx| mouth.poll_readable(cx)).await;
    assert_eq!(mouth.try_recv().unwrap().1, at("10.64.64.2:53"));
    n1.stop().await;
    n2.stop().await;
}

#[tokio::test]
async fn a_node_that_comes_back_is_dialled_anew() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let client = n1.pod("10.64.0.2");
    let serve = |node: &Node| node.pod("10.64.64.2").listen(at("0.0.0.0:80"), 64).unwrap();
    let listener = serve(&n2);
    client.connect(at("10.64.64.2:80")).await.unwrap();
    drop(listener);
    n2.stop().await;
    let n2 = Node::start(&ca, "n2");
    n1.learn(&[("n2", "10.64.64.0/18", n2.addr)]);
    let _listener = serve(&n2);
    client.connect(at("10.64.64.2:80")).await.unwrap();
    n1.stop().await;
    n2.stop().await;
}

/// A node that was killed has said goodbye to nobody. Back on its port, it is talked to at once.
#[test]
fn a_killed_node_is_found_again_on_its_port() {
    let ca = Ca::new();
    let identity = ca.issue("system:node:n2", "n2");
    // Each life of the node has a runtime of its own; with that, it dies without a word.
    let live = |addr: SocketAddr| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let guard = runtime.enter();
        let node = Node::with(&identity, "n2", addr);
        let listener = node.pod("10.64.64.2").listen(at("0.0.0.0:80"), 64).unwrap();
        drop(guard);
        (runtime, node, listener)
    };
    let (first_life, n2, listener) = live(at("127.0.0.1:0"));
    let addr = n2.addr;
    let own = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (n1, mut call) = own.block_on(async {
        let n1 = Node::start(&ca, "n1");
        n1.learn(&[("n1", "10.64.0.0/18", n1.addr), ("n2", "10.64.64.0/18", addr)]);
        let call = n1.pod("10.64.0.2").connect(at("10.64.64.2:80")).await.unwrap();
        (n1, call)
    });
    // First all that could still send something ends, then the socket.
    drop(first_life);
    drop((n2, listener));
    let (_second_life, _n2, _listener) = live(addr);
    own.block_on(async {
        let client = n1.switch.pod(&Uid::new("10.64.0.2")).unwrap();
        client.connect(at("10.64.64.2:80")).await.unwrap();
        assert!(call.read_u8().await.is_err(), "what went through the old link is lost");
        n1.stop().await;
    });
}

#[tokio::test]
async fn strangers_are_refused() {
    let (ca, other) = (Ca::new(), Ca::new());
    let server = ca.endpoint("system:node:n2", "n2");
    // A certificate of a foreign CA: the two do not trust each other.
    let stranger = other.endpoint("system:node:n1", "n1");
    assert!(matches!(stranger.connect(server.local_addr(), "n2").await, Err(QuicError::Connect { .. })));
    server.foreign_peers().wait_for(|count| *count == 1).await.unwrap();
    // One that trusts the cluster's CA, but has an identity of another: refused by the server.
    let forged = Tls { ca_pem: ca.issue("x", "x").ca_pem, ..other.issue("system:node:n1", "n1") };
    let forger = Endpoint::bind(at("127.0.0.1:0"), &forged).unwrap();
    // The client's side of the handshake is done before the server has judged it; a stream is never answered.
    if let Ok(link) = forger.connect(server.local_addr(), "n2").await {
        let closed = tokio::time::timeout(NOTICED * 6, link.closed()).await.expect("the server refuses the link");
        assert!(matches!(closed, QuicError::Lost(_)));
    }
    server.foreign_peers().wait_for(|count| *count == 2).await.unwrap();
    // The right CA, the wrong name.
    let node = ca.endpoint("system:node:n1", "n1");
    assert!(matches!(node.connect(server.local_addr(), "n3").await, Err(QuicError::Connect { .. })));
    // A good one, afterwards: the refusals have not harmed the endpoint.
    let link = node.connect(server.local_addr(), "n2").await.unwrap();
    assert_eq!(link.peer(), "system:node:n2");
    assert_eq!(server.accept().await.unwrap().peer(), "system:node:n1");
    assert_eq!(*server.foreign_peers().borrow(), 2, "a wrong name is no other cluster");
    server.close();
    assert!(server.accept().await.is_none());
    for pem in ["", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
        let broken = Tls { ca_pem: pem.to_owned(), ..ca.issue("a", "a") };
        assert!(matches!(Endpoint::bind(at("127.0.0.1:0"), &broken), Err(QuicError::Identity(_))));
    }
}

#[tokio::test]
async fn an_impostor_does_not_get_a_nodes_traffic() {
    let ca = Ca::new();
    let n1 = Node::start(&ca, "n1");
    // Its certificate is good for the DNS name, but it is another's.
    let impostor = ca.endpoint("somebody", "n2");
    n1.learn(&[("n1", "10.64.0.0/18", n1.addr), ("n2", "10.64.64.0/18", impostor.local_addr())]);
    let refused = n1.pod("10.64.0.2").connect(at("10.64.64.2:80")).await.err();
    assert_eq!(refused, Some(NetError::HostUnreachable));
    n1.stop().await;
}

#[tokio::test]
async fn kubelet_streams_come_from_the_control_node_only() {
    let ca = Ca::new();
    let mut n1 = Node::start(&ca, "n1");
    let control = ca.endpoint("dhow-control", "dhow-control");
    let agent = ca.endpoint("system:node:n1", "n1");
    // The agent dials the control node and serves what that opens.
    let (link, accepted) = tokio::join!(agent.connect(control.local_addr(), "dhow-control"), control.accept());
    let (link, accepted) = (link.unwrap(), accepted.unwrap());
    let fabric = n1.fabric.clone();
    let serving = tokio::spawn(async move { fabric.serve(link).await });
    let mut asked = accepted.open(&StreamHeader::Kubelet).await.unwrap();
    asked.write_all(b"GET").await.unwrap();
    asked.shutdown().await.unwrap();
    let mut got = n1.kubelet.recv().await.unwrap();
    assert_eq!(got.peer, "dhow-control");
    let mut request = Vec::new();
    got.stream.read_to_end(&mut request).await.unwrap();
    assert_eq!(request, b"GET");
    got.stream.write_all(b"200").await.unwrap();
    got.stream.shutdown().await.unwrap();
    let mut response = Vec::new();
    asked.read_to_end(&mut response).await.unwrap();
    assert_eq!(response, b"200");

    // Another node that dials in is served as a node: its kubelet stream is reset.
    let peer = ca.endpoint("system:node:n2", "n2");
    let link = peer.connect(n1.addr, "n1").await.unwrap();
    let mut stream = link.open(&StreamHeader::Kubelet).await.unwrap();
    assert!(stream.read_u8().await.is_err());
    assert!(n1.kubelet.try_recv().is_err());
    // It cannot speak for pods of others either, and garbage does it no good.
    n1.learn(&[("n3", "10.64.128.0/18", at("127.0.0.1:9"))]);
    n1.pod("10.64.0.2");
    let header = StreamHeader::Tcp { from: at("10.64.128.5:1"), to: at("10.64.0.2:80") };
    assert_eq!(link.open(&header).await.unwrap().read_u8().await.unwrap(), 3);
    link.send_datagram(Bytes::from_static(b"garbage")).unwrap();
    assert!(!link.is_closed());
    // Somebody with a good certificate who is no node is sent away.
    let user = ca.endpoint("alice", "alice");
    let link = user.connect(n1.addr, "n1").await.unwrap();
    assert!(matches!(link.closed().await, QuicError::Lost(_)));
    control.close();
    assert!(matches!(serving.await.unwrap(), QuicError::Lost(_)));
    n1.stop().await;
}

#[tokio::test]
async fn a_dropped_stream_is_a_reset_and_a_shut_one_an_end() {
    let ca = Ca::new();
    let (a, b) = (ca.endpoint("system:node:a", "a"), ca.endpoint("system:node:b", "b"));
    let (here, there) = tokio::join!(a.connect(b.local_addr(), "b"), b.accept());
    let (here, there) = (here.unwrap(), there.unwrap());
    for shut in [true, false] {
        let mut stream = here.open(&StreamHeader::Kubelet).await.unwrap();
        let (header, mut other) = there.accept().await.unwrap();
        assert_eq!(header, StreamHeader::Kubelet);
        stream.write_all(b"part").await.unwrap();
        if shut {
            stream.shutdown().await.unwrap();
        }
        drop(stream);
        let mut heard = Vec::new();
        assert_eq!(other.read_to_end(&mut heard).await.is_ok(), shut);
        assert!(!shut || heard == b"part");
    }
}

#[tokio::test]
async fn a_renewed_certificate_is_shown_to_whoever_comes_later() {
    let ca = Ca::new();
    let (a, b) = (ca.endpoint("dhow:control:1", "dhow-control"), ca.endpoint("dhow:control:2", "dhow-control"));
    let (old, accepted) = tokio::join!(a.connect_control(b.local_addr(), "dhow-control"), b.accept());
    let (old, accepted) = (old.unwrap(), accepted.unwrap());
    assert_eq!((old.peer(), accepted.peer()), ("dhow:control:2", "dhow:control:1"));
    assert!(!old.is_in("dhow:control-nodes"));
    a.renew(&ca.issue("dhow:control:1b", "dhow-control")).unwrap();
    b.renew(&ca.issue("dhow:control:2b", "dhow-control")).unwrap();
    let (new, accepted) = tokio::join!(a.connect(b.local_addr(), "dhow-control"), b.accept());
    assert_eq!((new.unwrap().peer(), accepted.unwrap().peer()), ("dhow:control:2b", "dhow:control:1b"));
    assert!(!old.is_closed());
    assert!(a.renew(&Tls { key_pem: String::new(), ..ca.issue("x", "x") }).is_err());
}

/// As it happens to a device on its way: the links that it has dialled go along.
#[tokio::test]
async fn links_follow_an_endpoint_to_another_address() {
    let ca = Ca::new();
    let (device, server) = (ca.endpoint("system:node:a", "a"), ca.endpoint("system:node:b", "b"));
    let (here, there) = tokio::join!(device.connect(server.local_addr(), "b"), server.accept());
    let (here, there) = (here.unwrap(), there.unwrap());
    let mut stream = here.open(&StreamHeader::Kubelet).await.unwrap();
    let (_, mut other) = there.accept().await.unwrap();
    let moved = device.move_to("127.0.0.2".parse().unwrap()).unwrap();
    assert_eq!((moved, moved.ip().to_string().as_str()), (device.local_addr(), "127.0.0.2"));
    stream.write_all(b"from elsewhere").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut heard = Vec::new();
    other.read_to_end(&mut heard).await.unwrap();
    assert_eq!((heard.as_slice(), there.remote_addr()), (&b"from elsewhere"[..], moved));
    assert!(device.move_to("192.0.2.1".parse().unwrap()).is_err(), "this machine has no such address");
}

#[tokio::test]
async fn a_farewell_reaches_the_peer_and_waits_for_nothing_else() {
    let ca = Ca::new();
    let (a, b) = (ca.endpoint("system:node:a", "a"), ca.endpoint("system:node:b", "b"));
    let (here, _there) = tokio::join!(a.connect(b.local_addr(), "b"), b.accept());
    let here = here.unwrap();
    b.close();
    b.drained().await;
    assert!(matches!(here.closed().await, QuicError::Lost(_)));
    // Nobody has to be told.
    let idle = ca.endpoint("system:node:c", "c");
    idle.close();
    idle.drained().await;
}

#[tokio::test]
async fn a_node_is_dialed_by_its_common_name() {
    let (ca, other) = (Ca::new(), Ca::new());
    let caller = ca.endpoint("system:node:n1", "n1");
    let foreign = Tls { ca_pem: ca.0.pem(), ..other.issue("system:node:n2", "unrelated") };
    for (identity, name, want) in [
        (ca.issue("system:node:n2", "unrelated"), "n2", true),
        (ca.issue("system:node:n2", "unrelated"), "dhow-control", false),
        (foreign, "n2", false),
    ] {
        let node = Endpoint::bind(at("127.0.0.1:0"), &identity).unwrap();
        assert_eq!(caller.connect(node.local_addr(), name).await.is_ok(), want, "{name}");
    }
}

#[tokio::test]
async fn links_end_when_a_node_is_removed_or_its_name_gets_another_key() {
    let ca = Ca::new();
    let n1 = Node::start(&ca, "n1");
    let roster = n1.fabric.roster();
    let [old, new] = [(); 2].map(|()| ca.issue("system:node:n2", "n2"));
    let key = |tls: &Tls| Some(dhow_pki::KeyId::of_certificate_pem(&tls.cert_pem).unwrap().to_string());
    let [old_machine, new_machine] = [&old, &new].map(|tls| Endpoint::bind(at("127.0.0.1:0"), tls).unwrap());
    let is_served = async |link: &dhow_quic::Connection| {
        let header = StreamHeader::Tcp { from: at("10.64.64.2:1"), to: at("10.64.0.2:80") };
        let Ok(mut stream) = link.open(&header).await else { return false };
        stream.read_u8().await.is_ok()
    };
    // An agent of an earlier release publishes no key.
    roster.insert(NodeName::new("n2"), None);
    roster.enforce();
    let old_link = old_machine.connect(n1.addr, "n1").await.unwrap();
    assert!(is_served(&old_link).await);
    roster.insert(NodeName::new("n2"), key(&new));
    assert!(!is_served(&old_link).await);
    let new_link = new_machine.connect(n1.addr, "n1").await.unwrap();
    assert!(is_served(&new_link).await);
    roster.insert(NodeName::new("n2"), Some(dhow_pki::NO_KEY.to_owned()));
    assert!(roster.excludes(&NodeName::new("n2")).await && !is_served(&new_link).await);
    roster.insert(NodeName::new("n2"), key(&new));
    let new_link = new_machine.connect(n1.addr, "n1").await.unwrap();
    let (is_served_again, is_excluded) =
        tokio::join!(is_served(&new_link), async { roster.excludes(&NodeName::new("n2")).await });
    assert!(is_served_again && !is_excluded);
    roster.remove(&NodeName::new("n2"));
    assert!(!is_served(&new_link).await);
    assert!(!is_served(&new_machine.connect(n1.addr, "n1").await.unwrap()).await);
    n1.stop().await;
}

#[tokio::test]
async fn a_volume_stream_names_its_sender_by_its_certificate() {
    let ca = Ca::new();
    let (n1, n2) = two(&ca);
    let to = NodeName::new("n2");
    assert_eq!(n1.fabric.open_volume(&to, "pvc-1", 7).await.err(), Some(NetError::Refused));
    assert!(n1.fabric.paths().borrow().contains_key(&to), "a refusal keeps the link");

    let (sender, mut streams) = mpsc::channel(1);
    n2.fabric.accept_volumes(sender);
    let (mut stream, has_lineages) = n1.fabric.open_volume(&to, "pvc-1", 7).await.unwrap();
    assert!(has_lineages);
    let mut offer = streams.recv().await.unwrap();
    assert_eq!((offer.peer.as_str(), offer.volume.as_str(), offer.epoch), ("n1", "pvc-1", 7));
    stream.write_u8(42).await.unwrap();
    assert_eq!(offer.stream.read_u8().await.unwrap(), 42);
    n1.stop().await;
    n2.stop().await;
}
