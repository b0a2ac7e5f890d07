//! Tests client certificates, TLS to backends, dedicated addresses, UDP and the routes between Pods.

use crate::world::{ingress, note};
use dhow_ingress::{Authorities, Config, Event, Key, Proxy, Routes};
use dhow_mesh::{Update, Workload};
use dhow_pki::{Ca, Identity, San, Subject, Trust, Usage, foreign_client_config, server_config};
use dhow_routes::gateway::{AssumeResolved, GATEWAY_CONTROLLER, RouteKind};
use dhow_routes::{Frontend, Kind, ObjectName, Objects, Source};
use dhow_switch::{PodIdentity, PodNet, Switch};
use dhow_tasks::now;
use dhow_types::{NodeName, Uid};
use serde_json::{Value as Tree, json};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio_rustls::{TlsAcceptor, TlsConnector};

type Object = (Kind, Tree);

/// A proxy, the Services `one` and `two` with plain Pods, and `secure`, whose Pod has a certificate for `secure.test`.
struct Node {
    switch: Switch,
    proxy: Proxy,
    pods: Vec<PodNet>,
    ca: Ca,
    /// Each version of the routes has a listener with a port of its own, which shows when it is served.
    version: u16,
}

fn issue(ca: &Ca, name: &str) -> Identity {
    let subject = Subject { common_name: name.to_owned(), organizations: vec!["shop".to_owned()] };
    ca.issue(&subject, &[San::Dns(name.to_owned())], Usage::Both, now(), 3_600_000).unwrap()
}

fn add_pod(switch: &Switch, namespace: &str, name: &str, last: u8) -> PodNet {
    let (uid, text) = (Uid::new(name), str::to_owned);
    let ips = IpAddr::from([10, 64, 0, last]).into();
    let (hostname, service_account) = (text(name), text("default"));
    let pod = switch.add_pod(PodIdentity {
        uid: uid.clone(),
        namespace: text(namespace),
        name: text(name),
        ips,
        hostname,
        service_account,
    });
    switch.set_workload(&uid, Workload { namespace: namespace.into(), name: name.into(), ..Workload::default() });
    pod
}

/// Answers each request with a name, the peer's address and the request's head.
async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, name: String) {
    let mut head = Vec::new();
    while stream.read_buf(&mut head).await.is_ok_and(|length| length > 0) {
        if head.ends_with(b"\r\n\r\n") {
            let body = format!("{name}\n{}.", String::from_utf8(std::mem::take(&mut head)).unwrap());
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len() + 1);
            stream.write_all(format!("{response}\n").as_bytes()).await.unwrap();
        }
    }
}

impl Node {
    fn new(ip: Ipv4Addr) -> Self {
        let switch = Switch::new(dhow_switch::Config::new(NodeName::new("n"), Ipv4Addr::LOCALHOST.into()));
        switch
            .apply(Update::node(&json!({"metadata": {"name": "n"}, "spec": {"podCIDRs": ["10.64.0.0/18"]}})).unwrap());
        let ca = Ca::create("ca", now()).unwrap();
        let tls =
            TlsAcceptor::from(Arc::new(server_config(&issue(&ca, "secure.test"), Some(ca.cert_pem()), &[]).unwrap()));
        let mut pods = Vec::new();
        for (last, name) in [(2, "one"), (3, "two"), (4, "secure")] {
            let meta = json!({"name": name, "namespace": "a", "labels": {"kubernetes.io/service-name": name}});
            let ports = json!([{"name": "udp", "port": 80, "protocol": "UDP"}, {"name": "web", "port": 80}]);
            let spec = json!({"clusterIP": format!("10.43.0.{last}"), "ports": ports});
            switch.apply(Update::service(&json!({"metadata": meta, "spec": spec})).unwrap());
            let endpoints = json!([{"addresses": [format!("10.64.0.{last}")]}]);
            switch.apply(Update::slice(&json!({"metadata": meta, "ports": ports, "endpoints": endpoints})).unwrap());
            pods.push(add_pod(&switch, "a", name, last));
            let (listener, tls) = (pods.last().unwrap().listen("0.0.0.0:80".parse().unwrap(), 8).unwrap(), tls.clone());
            tokio::spawn(async move {
                while let Ok(stream) = listener.accept().await {
                    if name != "secure" {
                        let peer = stream.peer_addr().ip();
                        tokio::spawn(respond(stream, format!("{name} for {peer}")));
                    } else if let Ok(stream) = tls.accept(stream).await {
                        let has_certificate = stream.get_ref().1.peer_certificates().is_some();
                        tokio::spawn(respond(stream, format!("secure, client certificate: {has_certificate}")));
                    }
                }
            });
        }
        let ports = [80, 443].into_iter().chain(7000..7100).map(|port| (port, 0)).collect();
        let proxy = Proxy::start(&switch, Config { ports, ..crate::world::config(IpAddr::from(ip).into()) });
        Self { switch, proxy, pods, ca, version: 7000 }
    }

    /// The Secret `key` is signed by the node's CA, which is in `ca`. The Secret `other` has another CA.
    async fn serve(&mut self, all: &[Object]) {
        self.version += 1;
        let mut objects = Objects::default();
        objects.put(
            Kind::IngressClass,
            &json!({"metadata": {"name": "dhow"}, "spec": {"controller": dhow_routes::CONTROLLER}}),
        );
        objects.put(
            Kind::GatewayClass,
            &json!({"metadata": {"name": "dhow"}, "spec": {"controllerName": GATEWAY_CONTROLLER}}),
        );
        objects
            .put(Kind::Gateway, &gateway("marker", &json!({"port": self.version, "protocol": "TCP"}), &Tree::Null).1);
        all.iter().for_each(|(kind, tree)| objects.put(*kind, tree));
        let Identity { cert_pem, key_pem } = issue(&self.ca, "*.x.test");
        let key = Key::parse(cert_pem.as_bytes(), key_pem.as_bytes()).unwrap();
        let authority = |name: &str, ca: &Ca| {
            (
                Source::secret(ObjectName::new("a", name)),
                Arc::new(Authorities::parse(ca.cert_pem().as_bytes(), b"").unwrap()),
            )
        };
        self.proxy.serve(Routes {
            table: objects.build(&AssumeResolved).table,
            keys: [(ObjectName::new("a", "key"), key)].into(),
            authorities: [authority("ca", &self.ca), authority("other", &Ca::create("other", now()).unwrap())].into(),
            ..Routes::default()
        });
        self.port(Frontend::tcp(self.version)).await;
    }

    async fn port(&self, frontend: Frontend) -> u16 {
        let mut ports = self.proxy.ports();
        match &ports.wait_for(|ports| ports.contains_key(&frontend)).await.unwrap()[&frontend] {
            Event::Open { port, .. } => *port,
            Event::Failed(error) => panic!("{frontend}: {error}"),
        }
    }

    async fn connect(&self, port: u16) -> TcpStream {
        TcpStream::connect((Ipv4Addr::LOCALHOST, self.port(Frontend::tcp(port)).await)).await.unwrap()
    }

    async fn get_by_tls(&self, (name, host): (&str, &str), identity: Option<&Identity>) -> String {
        let config = foreign_client_config(Trust::Bundle(self.ca.cert_pem().as_bytes()), identity, &[]).unwrap();
        let connecting =
            TlsConnector::from(Arc::new(config)).connect(name.to_owned().try_into().unwrap(), self.connect(443).await);
        get(&mut connecting.await.unwrap(), host, "/").await
    }
}

/// The response, or `closed`.
async fn get(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), host: &str, path: &str) -> String {
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: {host}\r\nssl-client-verify: FORGED\r\nssl_client-verify: FORGED\r\n\r\n"
    );
    let (mut response, mut is_open) = (Vec::new(), stream.write_all(request.as_bytes()).await.is_ok());
    while is_open && (!response.ends_with(b"\n") || response.ends_with(b"\r\n")) {
        is_open = stream.read_buf(&mut response).await.is_ok_and(|length| length > 0);
    }
    if response.is_empty() { "closed".to_owned() } else { String::from_utf8(response).unwrap() }
}

fn gateway(name: &str, listener: &Tree, tls: &Tree) -> Object {
    let mut listener = listener.clone();
    listener["name"] = json!("l");
    let spec = json!({"gatewayClassName": "dhow", "listeners": [listener], "tls": tls});
    (Kind::Gateway, json!({"metadata": {"namespace": "a", "name": name}, "spec": spec}))
}

fn route(kind: RouteKind, parent: &str, service: &str) -> Object {
    let spec = json!({"parentRefs": [{"name": parent}], "rules": [{"backendRefs": [{"name": service, "port": 80}]}]});
    (Kind::Route(kind), json!({"metadata": {"namespace": "a", "name": parent}, "spec": spec}))
}

fn tls_listener(protocol: &str, host: &str) -> Tree {
    json!({"port": 443, "protocol": protocol, "hostname": host, "tls": {"certificateRefs": [{"name": "key"}]}})
}

#[tokio::test]
async fn a_gateway_admits_the_clients_that_its_validation_allows() {
    let mut node = Node::new(Ipv4Addr::LOCALHOST);
    let (good, bad) = (issue(&node.ca, "ann,O=admins"), issue(&Ca::create("ca", now()).unwrap(), "eve"));
    for (protocol, mode, authority, expected) in [
        ("HTTPS", "AllowValidOnly", "ca", ["ssl-client-verify: SUCCESS", "closed", "closed"]),
        ("HTTPS", "AllowValidOnly", "ca", ["CN=ann\\,O=admins", "closed", "closed"]),
        ("HTTPS", "AllowValidOnly", "gone", ["closed"; 3]),
        ("HTTPS", "AllowInsecureFallback", "ca", ["verify: SUCCESS", "verify: FAILED:", "verify: NONE"]),
        ("TLS", "AllowValidOnly", "ca", ["one for", "closed", "closed"]),
    ] {
        let validation = json!({"mode": mode, "caCertificateRefs": [{"kind": "Secret", "name": authority}]});
        let kind = if protocol == "TLS" { RouteKind::Tls } else { RouteKind::Http };
        let guarded = gateway(
            "g",
            &tls_listener(protocol, "in.x.test"),
            &json!({"frontend": {"default": {"validation": validation}}}),
        );
        let open = gateway("h", &tls_listener("HTTPS", "open.x.test"), &Tree::Null);
        node.serve(&[guarded, route(kind, "g", "one"), open, route(RouteKind::Http, "h", "two")]).await;
        for (identity, expected) in [Some(&good), Some(&bad), None].into_iter().zip(expected) {
            let answer = node.get_by_tls(("in.x.test", "in.x.test"), identity).await;
            assert!(answer.contains(expected), "{protocol} {mode} {authority}: {answer}");
            assert!(protocol == "TLS" || !answer.contains("FORGED"), "{answer}");
        }
        let open = node.get_by_tls(("open.x.test", "open.x.test"), None).await;
        assert!(open.contains("two for") && !open.contains("FORGED"), "{open}");
        assert!(node.get_by_tls(("open.x.test", "in.x.test"), None).await.starts_with("HTTP/1.1 421"));
    }
}

#[tokio::test]
async fn an_ingress_verifies_the_clients_of_all_paths_of_its_host() {
    let mut node = Node::new(Ipv4Addr::LOCALHOST);
    let good = issue(&node.ca, "ann");
    let mut guarded = ingress(&[("in.x.test", "/admin", "two")]);
    guarded["metadata"]["annotations"] =
        note(&[("auth-tls-secret", "a/ca"), ("auth-tls-pass-certificate-to-upstream", "true")]);
    let mut other = ingress(&[("in.x.test", "/", "one"), ("open.x.test", "/", "two")]);
    (other["metadata"]["name"], other["spec"]["tls"]) =
        (json!("other"), json!([{"hosts": ["*.x.test"], "secretName": "key"}]));
    other["metadata"]["annotations"] = note(&[("ssl-redirect", "false")]);
    node.serve(&[(Kind::Ingress, guarded), (Kind::Ingress, other)]).await;
    for (names, identity, expected) in [
        (("in.x.test", "in.x.test"), Some(&good), "ssl-client-cert: -----BEGIN%20CERTIFICATE-----%0A"),
        (("in.x.test", "in.x.test"), None, "closed"),
        (("open.x.test", "open.x.test"), None, "two for"),
        (("open.x.test", "in.x.test"), None, "HTTP/1.1 421"),
    ] {
        let answer = node.get_by_tls(names, identity).await;
        assert!(answer.contains(expected), "{names:?}: {answer}");
    }
    assert!(get(&mut node.connect(80).await, "in.x.test", "/").await.starts_with("HTTP/1.1 403"));
}

#[tokio::test]
async fn a_backend_is_verified_by_the_current_policy() {
    let mut node = Node::new(Ipv4Addr::LOCALHOST);
    let alt_names = |name: &str| json!([{"type": "Hostname", "hostname": name}]);
    for (authority, hostname, alt_names, key, expected) in [
        ("ca", "secure.test", Tree::Null, "gone", "client certificate: false"),
        ("ca", "secure.test", Tree::Null, "key", "client certificate: true"),
        ("other", "secure.test", Tree::Null, "key", "HTTP/1.1 502"),
        ("gone", "secure.test", Tree::Null, "key", "HTTP/1.1 502"),
        ("ca", "wrong.test", Tree::Null, "key", "HTTP/1.1 502"),
        ("ca", "wrong.test", alt_names("secure.test"), "key", "secure,"),
        ("ca", "wrong.test", alt_names("*.test"), "key", "secure,"),
        ("ca", "secure.test", alt_names("wrong.test"), "key", "HTTP/1.1 502"),
    ] {
        let validation = json!({"hostname": hostname, "subjectAltNames": alt_names, "caCertificateRefs": [{"kind": "Secret", "name": authority}]});
        let spec = json!({"targetRefs": [{"kind": "Service", "name": "secure", "sectionName": "web"}], "validation": validation});
        let policy = (Kind::BackendTlsPolicy, json!({"metadata": {"namespace": "a", "name": "p"}, "spec": spec}));
        let tls = json!({"backend": {"clientCertificateRef": {"name": key}}});
        node.serve(&[
            gateway("g", &json!({"port": 80, "protocol": "HTTP"}), &tls),
            route(RouteKind::Http, "g", "secure"),
            policy,
        ])
        .await;
        let answer = get(&mut node.connect(80).await, "x", "/").await;
        assert!(answer.contains(expected), "{validation}: {answer}");
    }
    for (secret, expected) in [("ca", "secure,"), ("other", "HTTP/1.1 502")] {
        let mut tree = ingress(&[("x", "/", "secure")]);
        tree["metadata"]["annotations"] = note(&[
            ("backend-protocol", "HTTPS"),
            ("proxy-ssl-secret", secret),
            ("proxy-ssl-verify", "on"),
            ("proxy-ssl-name", "secure.test"),
        ]);
        node.serve(&[(Kind::Ingress, tree)]).await;
        assert!(get(&mut node.connect(80).await, "x", "/").await.contains(expected), "{secret}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn gateways_with_dedicated_addresses_can_use_the_same_port() {
    // The second node has a socket on all addresses, beside which no other one can listen.
    for (ip, port) in [(Ipv4Addr::LOCALHOST, 15_301), (Ipv4Addr::UNSPECIFIED, 80)] {
        let mut node = Node::new(ip);
        let dedicated = |name: &str, protocol: &str, last: u8| {
            let port = if protocol == "UDP" { 15_302 + u16::from(ip.is_loopback()) } else { port };
            let (kind, mut tree) = gateway(name, &json!({"port": port, "protocol": protocol}), &Tree::Null);
            tree["status"] = json!({"addresses": [{"value": format!("127.0.77.{last}")}],
                "conditions": [{"type": "dhow.dev/DedicatedAddresses", "status": "True"}]});
            let frontend = format!("127.0.77.{last}:{port}{}", if protocol == "UDP" { "/UDP" } else { "" });
            ((kind, tree), frontend.parse::<Frontend>().unwrap())
        };
        let all =
            [dedicated("g", "HTTP", 1), dedicated("h", "HTTP", 2), dedicated("u", "UDP", 1), dedicated("v", "UDP", 2)];
        let routes = [
            (RouteKind::Http, "g", "one"),
            (RouteKind::Http, "h", "two"),
            (RouteKind::Udp, "u", "one"),
            (RouteKind::Udp, "v", "two"),
        ];
        let routes = routes.map(|(kind, parent, service)| route(kind, parent, service));
        node.serve(&all.iter().map(|(object, _)| object.clone()).chain(routes).collect::<Vec<_>>()).await;
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for (at, name) in ["one", "two"].into_iter().enumerate() {
            let (tcp, udp) = (all[at].1, all[at + 2].1);
            let mut stream = TcpStream::connect((tcp.address.unwrap(), node.port(tcp).await)).await.unwrap();
            assert!(get(&mut stream, "x", "/").await.contains(&format!("{name} for")), "{ip} {name}");

            let socket = node.pods[at].udp_bind("0.0.0.0:80".parse().unwrap()).unwrap();
            let to = SocketAddr::new(udp.address.unwrap(), node.port(udp).await);
            client.send_to(b"?", to).await.unwrap();
            std::future::poll_fn(|cx| socket.poll_readable(cx)).await;
            socket.try_send_to(name.into(), socket.try_recv().unwrap().1).unwrap();
            let mut answer = Vec::new();
            assert_eq!((client.recv_buf_from(&mut answer).await.unwrap().1, &answer[..]), (to, name.as_bytes()));
        }
    }
}

#[tokio::test]
async fn a_route_of_a_service_applies_to_pods_and_keeps_their_identity() {
    let mut node = Node::new(Ipv4Addr::LOCALHOST);
    let [friend, stranger] =
        [("a", "friend", 8), ("b", "stranger", 9)].map(|(of, name, last)| add_pod(&node.switch, of, name, last));
    let mesh = |namespace: &str, path: &str, service: &str| {
        let rule = json!({"matches": [{"path": {"value": path}}], "backendRefs": [{"namespace": "a", "name": service, "port": 80}]});
        let spec =
            json!({"parentRefs": [{"group": "", "kind": "Service", "namespace": "a", "name": "one"}], "rules": [rule]});
        (Kind::Route(RouteKind::Http), json!({"metadata": {"namespace": namespace, "name": "r"}, "spec": spec}))
    };
    let service: SocketAddr = "10.43.0.2:80".parse().unwrap();
    let ask = async |pod: &PodNet, to, path| get(&mut pod.connect(to).await.unwrap(), "one", path).await;
    node.serve(&[mesh("a", "/v2", "two")]).await;
    let answer = ask(&friend, service, "/v2").await;
    assert!(answer.contains("two for 10.64.0.8") && !answer.contains("x-"), "{answer}");
    assert!(ask(&stranger, service, "/v2").await.contains("two for 10.64.0.9"));
    assert!(ask(&friend, service, "/").await.starts_with("HTTP/1.1 404"));
    assert!(
        ask(&friend, "10.64.0.2:80".parse().unwrap(), "/v2").await.contains("one for"),
        "a Pod's address has no routes"
    );

    let own_namespace = json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]});
    node.switch
        .apply(Update::policy(&json!({"metadata": {"namespace": "a", "name": "p"}, "spec": own_namespace})).unwrap());
    let mut kept = friend.connect(service).await.unwrap();
    assert!(get(&mut kept, "one", "/v2").await.contains("two for"));
    assert!(ask(&stranger, service, "/v2").await.starts_with("HTTP/1.1 403"));
    node.switch.apply(Update::PolicyGone("a".into(), "p".into()));

    node.serve(&[mesh("a", "/", "one"), mesh("b", "/", "two")]).await;
    assert!(get(&mut kept, "one", "/v2").await.contains("one for"), "an open connection follows changes");
    assert!(ask(&stranger, service, "/").await.contains("two for"), "a consumer's route applies to its namespace");
    node.serve(&[]).await;
    assert_eq!(kept.read(&mut [0]).await.unwrap(), 0, "it is closed after the last route is deleted");
    assert!(ask(&stranger, service, "/").await.contains("one for"));
}

#[tokio::test]
async fn grpc_clients_and_browsers_get_answers_that_they_understand() {
    let mut node = Node::new(Ipv4Addr::LOCALHOST);
    let (kind, mut tree) = route(RouteKind::Http, "g", "gone");
    let cors = json!({"allowOrigins": ["https://a.test"], "allowMethods": ["*"], "allowHeaders": ["*"], "allowCredentials": true});
    tree["spec"]["rules"][0]["filters"] = json!([{"type": "CORS", "cors": cors}]);
    node.serve(&[gateway("g", &json!({"port": 80, "protocol": "HTTP"}), &Tree::Null), (kind, tree)]).await;
    let preflight =
        |origin: &str| format!("OPTIONS / HTTP/1.1\r\nOrigin: {origin}\r\nAccess-Control-Request-Method: PUT\r\n");
    for (request, present, absent) in [
        ("POST /s/m HTTP/1.1\r\nContent-Type: application/grpc\r\n".to_owned(), "grpc-status: 14", "text/plain"),
        (preflight("https://a.test"), "access-control-allow-methods: PUT", "*"),
        (preflight("https://b.test"), "HTTP/1.1 204", "access-control"),
    ] {
        let answer = crate::world::ask(node.port(Frontend::tcp(80)).await, &format!("{request}Host: x\r\n")).await;
        assert!(answer.contains(present) && !answer.contains(absent), "{answer}");
    }
}
