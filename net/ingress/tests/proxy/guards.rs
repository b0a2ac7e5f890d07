//! Tests of what the proxy keeps from backends, and of its precedence over Services.

use crate::world::{self, World, ingress, note};
use dhow_mesh::{Proto, Update, Workload};
use dhow_switch::{BoxFuture, Duplex, NetError, NodePort, NodePortEvent, NodePorts, Remote};
use dhow_types::NodeName;
use serde_json::json;
use std::net::{IpAddr, SocketAddr};

#[tokio::test]
async fn a_refused_request_never_reaches_the_backend() {
    let world = World::new(&["shop"]).await;
    let (many, long) = ("$1$request_uri".repeat(1000), format!("GET /{}", "a".repeat(1000)));
    let locked = [("auth-type", "basic"), ("auth-secret", "users"), ("enable-cors", "true")];
    let (origin, method) = ("Origin: https://any.test\r\n", "Access-Control-Request-Method: PUT\r\n");
    let cases = [
        (&[("auth-snippet", "deny all;")][..], "GET /", String::new(), "503 "),
        (&locked, "OPTIONS /", String::new(), "401 "),
        (&locked, "OPTIONS /", origin.to_owned(), "401 "),
        (&locked, "OPTIONS /", method.to_owned(), "401 "),
        (&locked, "OPTIONS /", format!("{origin}{method}"), "access-control-allow-origin: *\r\n"),
        (&[("rewrite-target", many.as_str())], long.as_str(), String::new(), "414 "),
        (&[("permanent-redirect", many.as_str())], long.as_str(), String::new(), "414 "),
        (&[("rewrite-target", "/a b")], "GET /", String::new(), "500 "),
    ];
    let of_case = |at: usize| {
        let mut tree = ingress(&[(&format!("h{at}"), "/(.*)", "shop")]);
        tree["metadata"]["name"] = json!(format!("i{at}"));
        tree["metadata"]["annotations"] = note(&[cases[at].0, &[("use-regex", "true")]].concat());
        tree
    };
    let port = world.serve(&(0..cases.len()).map(of_case).collect::<Vec<_>>()).await;
    let mut wrong = Vec::new();
    for (at, (_, line, headers, expected)) in cases.iter().enumerate() {
        let response = world::ask(port, &format!("{line} HTTP/1.1\r\nHost: h{at}\r\n{headers}")).await;
        if !response.contains(expected) {
            wrong.push(format!("case {at}: {response:.100}"));
        }
    }
    assert_eq!((wrong, world.counts("shop")), (Vec::new(), (0, 0)));
}

#[tokio::test]
async fn an_ingress_reaches_only_the_namespace_of_its_service() {
    let world = World::new(&["shop"]).await;
    let service = |namespace: &str, name: &str, ip: &str, (address, port): (&str, u16)| {
        let meta = json!({"name": name, "namespace": namespace, "labels": {"kubernetes.io/service-name": name}});
        let service = json!({"metadata": meta, "spec": {"clusterIP": ip, "ports": [{"port": 80}]}});
        let slice = json!({"metadata": meta, "addressType": "IPv4", "ports": [{"port": port}],
            "endpoints": [{"addresses": [address]}]});
        world.switch.apply(Update::service(&service).unwrap());
        world.switch.apply(Update::slice(&slice).unwrap());
    };
    service("a", "front", "10.43.0.7", ("10.64.0.2", 8080));
    service("b", "pod", "None", ("10.64.0.2", 8080));
    service("b", "service", "None", ("10.43.0.7", 80));
    service("b", "inner", "10.43.0.8", ("10.64.0.2", 8080));
    service("b", "outer", "None", ("10.43.0.8", 80));
    let mut other = ingress(&[("pod.test", "/", "pod"), ("service.test", "/", "service"), ("own.test", "/", "outer")]);
    other["metadata"]["namespace"] = json!("b");
    let port = world.serve(&[ingress(&[("shop.test", "/", "shop")]), other]).await;
    // The first request leaves an idle connection to the Pod.
    for (host, status) in [("shop.test", 200), ("pod.test", 503), ("service.test", 503), ("own.test", 503)] {
        let response = world::ask(port, &format!("GET / HTTP/1.1\r\nHost: {host}\r\n")).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{host}: {response}");
    }
    assert_eq!(world.counts("shop"), (1, 1));
}

#[tokio::test]
async fn a_load_balancer_gives_way_to_the_first_ingress() {
    let number = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap().port();
    let world = World::at(number, &["shop"]).await;
    let (_ports, mut events) = NodePorts::start(&world.switch, IpAddr::from([127, 0, 0, 1]));
    let spec = json!({"type": "LoadBalancer", "clusterIP": "10.43.0.7", "ports": [{"port": number}]});
    world.switch.apply(Update::service(&json!({"metadata": {"name": "lb", "namespace": "b"}, "spec": spec})).unwrap());
    let port = NodePort { proto: Proto::Tcp, number };
    assert_eq!(events.recv().await, Some(NodePortEvent::Open { port }), "it has the port while there is no Ingress");
    let rules = [ingress(&[("", "/", "shop")])];
    let served = tokio::time::timeout(std::time::Duration::from_secs(60), world.serve(&rules)).await;
    assert_eq!(served, Ok(number));
    assert!(world::ask(number, "GET / HTTP/1.1\r\nHost: a\r\n").await.contains("shop: GET /"));
    assert_eq!(events.recv().await, Some(NodePortEvent::Closed { port }));
    assert!(matches!(events.recv().await, Some(NodePortEvent::Failed { .. })));
}

/// `externalIPs` have the same kind of socket, but cannot be loopback addresses.
#[tokio::test]
async fn an_address_of_a_service_gives_way_to_the_first_ingress() {
    let at = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap();
    let world = World::at(at.port(), &["shop"]).await;
    let spec = json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/other", "clusterIP": "10.43.0.7",
        "ports": [{"port": at.port()}]});
    let status = json!({"loadBalancer": {"ingress": [{"ip": "127.0.0.1", "ipMode": "VIP"}]}});
    let service = json!({"metadata": {"name": "lb", "namespace": "b"}, "spec": spec, "status": status});
    world.switch.apply(Update::service(&service).unwrap());
    let (_ports, _events) = NodePorts::start(&world.switch, at.ip());
    let served = tokio::time::timeout(std::time::Duration::from_secs(60), async {
        while tokio::net::TcpStream::connect(at).await.is_err() {
            tokio::task::yield_now().await;
        }
        world.serve(&[ingress(&[("", "/", "shop")])]).await
    });
    assert_eq!(served.await, Ok(at.port()));
    assert!(world::ask(at.port(), "GET / HTTP/1.1\r\nHost: a\r\n").await.contains("shop: GET /"));
}

#[tokio::test]
async fn a_listener_gives_way_when_its_port_stands_for_80() {
    let number = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap().port();
    let world = World::at(number, &["shop"]).await;
    let gateway = |ports: &[u16]| {
        let listener = |port: &u16| json!({"name": port.to_string(), "port": port, "protocol": "HTTP"});
        let listeners: Vec<_> = ports.iter().map(listener).collect();
        json!({"metadata": {"namespace": "b", "name": "g"}, "spec": {"gatewayClassName": "dhow", "listeners": listeners}})
    };
    world.serve_gateway(&gateway(&[number]), &[]);
    assert_eq!(world.port(number).await, number);
    world.serve_gateway(&gateway(&[number, 80]), &[]);
    assert_eq!(tokio::time::timeout(std::time::Duration::from_secs(60), world.port(80)).await, Ok(number));
}

/// Another node whose Pods are all in the namespace `b`, and accept no connection.
struct OtherNode;

impl Remote for OtherNode {
    fn connect(&self, _: &NodeName, _: SocketAddr, _: SocketAddr) -> BoxFuture<Result<Box<dyn Duplex>, NetError>> {
        Box::pin(async { Err(NetError::Refused) })
    }

    fn send_udp(&self, _: &NodeName, _: SocketAddr, _: SocketAddr, _: bytes::Bytes) {}

    fn identify(&self, _: &NodeName, _: IpAddr) -> BoxFuture<Option<Workload>> {
        Box::pin(async { Some(Workload { namespace: "b".to_owned(), ..Workload::default() }) })
    }

    fn tell_changed(&self, _: IpAddr) {}
}

#[tokio::test]
async fn the_namespace_of_a_remote_pod_comes_from_its_node() {
    let world = World::new(&[]).await;
    let node = json!({"metadata": {"name": "other"}, "spec": {"podCIDRs": ["10.64.64.0/18"]}});
    world.switch.apply(Update::node(&node).unwrap());
    world.switch.set_remote(std::sync::Arc::new(OtherNode));
    for (address, expected) in [("10.64.64.5:80", Some("b")), ("192.0.2.9:80", None)] {
        assert_eq!(world.switch.namespace_at(address.parse().unwrap()).await.as_deref(), expected, "{address}");
    }
}
