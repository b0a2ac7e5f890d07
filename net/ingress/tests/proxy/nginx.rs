//! Tests of the features for users of ingress-nginx, through the proxy.

use crate::world::{self, World, ingress, note};
use dhow_ingress::{AccessLog, Passwords, Settings};
use dhow_mesh::Update;
use dhow_routes::ObjectName;
use dhow_testing::Deadline;
use serde_json::{Value as Tree, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// An Ingress with the name of its only host.
fn annotated(host: &str, service: &str, annotations: &[(&str, &str)]) -> Tree {
    let mut tree = ingress(&[(host, "/", service)]);
    tree["metadata"]["name"] = json!(host);
    tree["metadata"]["annotations"] = note(annotations);
    tree
}

async fn get(port: u16, host: &str, target: &str, headers: &str) -> String {
    world::ask(port, &format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n{headers}")).await
}

#[track_caller]
fn check(response: &str, parts: &[&str]) {
    for part in parts {
        let holds = part.strip_prefix('!').map_or_else(|| response.contains(part), |part| !response.contains(part));
        assert!(holds, "{part:?} in:\n{response}");
    }
}

fn external_name(world: &World, namespace: &str, name: &str, target: &str) {
    let spec = json!({"type": "ExternalName", "externalName": target});
    world
        .switch
        .apply(Update::service(&json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec})).unwrap());
}

#[tokio::test]
async fn a_server_decides_about_each_request() {
    let world = World::new(&["shop", "sso"]).await;
    let url = ("auth-url", "http://sso.a.svc.cluster.local:8080/verdict");
    let identity = ("auth-response-headers", "X-User, X-Groups, X-Seen");
    let signin = [url, ("auth-signin", "https://$host/start"), ("auth-method", "POST"), identity];
    let any = |range| [url, identity, ("satisfy", "any"), ("allowlist-source-range", range)];
    let basic = [url, ("auth-type", "basic"), ("auth-secret", "users")];
    world.set_passwords(ObjectName::new("a", "users"), Arc::new(Passwords::from_file("u:{PLAIN}p")));
    let all = [
        annotated("plain", "shop", &[url, identity]),
        annotated("signin", "shop", &signin),
        annotated("near", "shop", &any("127.0.0.0/8")),
        annotated("far", "shop", &any("192.0.2.0/24")),
        annotated("both", "shop", &basic),
        annotated("either", "shop", &[&basic[..], &[("satisfy", "any")]].concat()),
        annotated("gone", "shop", &[("auth-url", "http://gone.a.svc.cluster.local/")]),
    ];
    let port = world.serve(&all).await;
    let forged =
        "X-Verdict: 200\r\nX-User: forged\r\nX_Groups: forged\r\nX-Original-URL: forged\r\nX-Forwarded-Uri: forged\r\n";
    let password = "Authorization: Basic dTpw\r\n";
    let mut admitted = 0;
    for (host, headers, parts) in [
        ("plain", "X-Verdict: 401\r\n", &["1.1 401 ", "www-authenticate: Bearer", "!set-cookie"][..]),
        ("plain", "X-Verdict: 403\r\n", &["1.1 403 "]),
        ("plain", "X-Verdict: 302\r\n", &["1.1 500 "]),
        ("plain", forged, &["x-user=ann\n", "!x-user=forged", "!x_groups", "set-cookie: session=1"]),
        ("plain", forged, &["x-seen=GET sso.a.svc.cluster.local http://plain/a?b=c&d GET - -\n"]),
        ("plain:80@other", "X-Verdict: 200\r\n", &["x-seen=GET sso.a.svc.cluster.local http://plain/a?b=c&d "]),
        ("plain", "X-Verdict: 200\r\nConnection: X-User\r\n", &["x-user=ann\n"]),
        (
            "signin",
            "X-Verdict: 401\r\n",
            &["location: https://signin/start?rd=http://signin%2Fa%3Fb%3Dc%26d\r\n", "set-cookie"],
        ),
        ("signin", "X-Verdict: 204\r\n", &["x-seen=POST ", "shop: GET"]),
        ("near", "X-Verdict: 403\r\nX-User: forged\r\n", &["1.1 200 ", "!x-user"]),
        ("far", "X-Verdict: 401\r\n", &["1.1 401 "]),
        ("far", "X-Verdict: 200\r\n", &["1.1 200 "]),
        ("both", "X-Verdict: 200\r\n", &["1.1 401 "]),
        ("both", &format!("{password}X-Verdict: 403\r\n"), &["1.1 403 "]),
        ("either", &format!("{password}X-Verdict: 403\r\n"), &["1.1 200 "]),
        ("either", "X-Verdict: 200\r\n", &["1.1 200 "]),
        ("either", "X-Verdict: 403\r\n", &["1.1 401 ", "Basic realm"]),
        ("gone", "", &["1.1 500 "]),
    ] {
        let response = get(port, host, "/a?b=c&d", headers).await;
        check(&response, parts);
        admitted += usize::from(response.starts_with("HTTP/1.1 200 "));
    }
    assert_eq!((admitted, world.counts("shop").1), (9, 9));
    assert!(world.counts("sso").0 < 3, "connections are reused");
    let upload = "POST / HTTP/1.1\r\nHost: plain\r\nX-Verdict: 200\r\nContent-Length: 3\r\n\r\nabc";
    check(&world::ask(port, upload).await, &["body=abc"]);
}

#[tokio::test]
async fn named_hosts_have_the_reach_of_a_pod_of_the_namespace() {
    let world = World::new(&["shop"]).await;
    let policy = |namespace: &str, spec: Tree| {
        let tree = json!({"metadata": {"namespace": namespace, "name": "p"}, "spec": spec});
        world.switch.apply(Update::policy(&tree).unwrap());
    };
    let from = |namespace: &str| {
        json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "podSelector": {"matchLabels": {"dhow.dev/ingress-proxy": "true"}}})
    };
    policy(
        "a",
        json!({"policyTypes": ["Ingress", "Egress"], "ingress": [{"from": [from("friend"), from("confined")]}]}),
    );
    policy("confined", json!({"policyTypes": ["Egress"]}));
    let cases = [("a", true), ("friend", true), ("stranger", false), ("confined", false)];
    let mut all = Vec::new();
    for (namespace, _) in cases {
        external_name(&world, namespace, "alias", "shop.a.svc.cluster.local");
        let mut backend = annotated(&format!("backend.{namespace}"), "alias", &[]);
        backend["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"]["number"] = json!(8080);
        let auth = [("auth-url", "http://10.64.0.2:8080/"), ("temporal-redirect", "/in")];
        for mut tree in [backend, annotated(&format!("auth.{namespace}"), "none", &auth)] {
            tree["metadata"]["namespace"] = json!(namespace);
            all.push(tree);
        }
    }
    let port = world.serve(&all).await;
    for (namespace, is_reached) in cases {
        let [backend, auth] = if is_reached { ["shop: GET /", "1.1 302 "] } else { ["1.1 503 ", "1.1 500 "] };
        check(&get(port, &format!("backend.{namespace}"), "/", "").await, &[backend]);
        check(&get(port, &format!("auth.{namespace}"), "/", "").await, &[auth]);
    }
    for host in ["backend.a", "auth.a"] {
        check(&get(port, host, "/", "CDN-Loop: dhow, other, dhow\r\nCDN-Loop: dhow\r\n").await, &["1.1 508 "]);
    }
    check(&get(port, "backend.a", "/", "").await, &["cdn-loop=dhow\n", "host=backend.a\n"]);
}

#[tokio::test]
async fn named_hosts_never_reach_the_loopback_of_the_node() {
    let world = World::new(&[]).await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let own = listener.local_addr().unwrap();
    // Both exceptions that Pods can have.
    world.switch.allow_egress(own);
    world.switch.allow_loopback_ports(&[own.port()]);
    external_name(&world, "a", "alias", "localhost");
    let meta = json!({"name": "manual", "namespace": "a", "labels": {"kubernetes.io/service-name": "manual"}});
    let spec = json!({"clusterIP": "10.43.0.7", "ports": [{"port": own.port()}]});
    world.switch.apply(Update::service(&json!({"metadata": meta, "spec": spec})).unwrap());
    let slice = json!({"metadata": meta, "addressType": "IPv4", "ports": [{"port": own.port()}],
        "endpoints": [{"addresses": ["127.0.0.1"]}]});
    world.switch.apply(Update::slice(&slice).unwrap());
    for host in ["127.0.0.1", "0.0.0.0", "::ffff:127.0.0.1", "localhost", "host.dhow.internal", "alias", "manual"] {
        assert!(world.switch.dial_on_behalf("a", host, own.port()).await.is_err(), "{host}");
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}

#[tokio::test]
async fn limits_count_for_each_client_until_the_response_ends() {
    let settings = Settings { trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..Settings::default() };
    let world = World::with(0, &["shop"], settings).await;
    let rate = annotated("rate", "shop", &[("limit-rpm", "1"), ("limit-burst-multiplier", "1")]);
    let all = [rate, annotated("one", "shop", &[("limit-connections", "1")])];
    let port = world.serve(&all).await;
    for (client, status) in [(1, "1.1 200 "), (1, "1.1 200 "), (1, "1.1 503 "), (2, "1.1 200 "), (1, "1.1 503 ")] {
        check(&get(port, "rate", "/", &format!("X-Forwarded-For: 192.0.2.{client}\r\n")).await, &[status]);
        // New routes keep the counts.
        world.serve(&all).await;
    }
    let mut tunnel = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    tunnel.write_all(b"GET /echo HTTP/1.1\r\nHost: one\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n").await.unwrap();
    let mut seen = Vec::new();
    for (end, next) in [(&b"\r\n\r\n"[..], &b"ping"[..]), (b"ping", b"")] {
        while !seen.ends_with(end) {
            seen.push(tunnel.read_u8().await.unwrap());
        }
        tunnel.write_all(next).await.unwrap();
    }
    check(&get(port, "one", "/", "").await, &["1.1 503 ", "limits"]);
    drop(tunnel);
    let deadline = Deadline::new("the request to count no longer");
    while !get(port, "one", "/", "").await.starts_with("HTTP/1.1 200 ") {
        deadline.check();
    }
}

#[tokio::test]
async fn only_a_trusted_load_balancer_speaks_for_its_clients() {
    let (own, other) = ("127.0.0.0/8", "198.51.100.0/24");
    let (header, forwarded) =
        ("PROXY TCP4 192.0.2.7 192.0.2.1 9 ", "X-Forwarded-For: 192.0.2.7\r\nX-Forwarded-Proto: https\r\n");
    let admitted = [
        "x-forwarded-for=192.0.2.7\n",
        "x-forwarded-proto=https\n",
        "x-forwarded-port=443\n",
        "strict-transport-security: max-age=60\r\n",
    ];
    for ([proxies, protocol], start, headers, parts) in [
        ([own, other], String::new(), forwarded, &admitted[..]),
        (
            [own, other],
            String::new(),
            "X-Forwarded-For: 192.0.2.7\r\n",
            &["location: https://shop/\r\n", "!strict-transport"],
        ),
        ([other, other], String::new(), forwarded, &["1.1 403 "]),
        ([other, own], format!("{header}443\r\n"), "", &admitted),
        ([own, own], format!("{header}80\r\n"), forwarded, &["location: https://shop/\r\n"]),
        ([other, own], String::new(), "", &["!HTTP"]),
        ([other, other], format!("{header}443\r\n"), "", &["1.1 400 "]),
    ] {
        let [trusted_proxies, proxy_protocol] = [proxies, protocol].map(|range| vec![range.parse().unwrap()]);
        let settings = Settings { trusted_proxies, proxy_protocol, hsts: "max-age=60".parse().ok(), access_log: None };
        let world = World::with(0, &["shop"], settings).await;
        let guards = [("force-ssl-redirect", "true"), ("allowlist-source-range", "192.0.2.7")];
        let port = world.serve(&[annotated("shop", "shop", &guards)]).await;
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let request = format!("{start}GET / HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        let _may_be_reset = stream.read_to_end(&mut response).await;
        check(&String::from_utf8(response).unwrap(), parts);
    }
}

#[tokio::test]
async fn the_forwarded_port_follows_a_port_mapping() {
    let settings = Settings { trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..Settings::default() };
    let world = World::with(0, &["shop"], settings).await;
    let port = world.serve(&[annotated("shop", "shop", &[])]).await;
    for (host, headers, expected) in [("shop", "", 80), ("shop:1", "", port), ("shop", "X-Forwarded-Port: 81\r\n", 81)]
    {
        check(&get(port, host, "/", headers).await, &[&format!("x-forwarded-port={expected}\n")]);
    }
}

#[tokio::test]
async fn requests_have_an_id_and_a_line_in_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("access.log");
    let settings = Settings { access_log: Some(AccessLog::open(&path).unwrap()), ..Settings::default() };
    let world = World::with(0, &["shop"], settings).await;
    let quiet = annotated("quiet", "shop", &[("enable-access-log", "false")]);
    let port = world.serve(&[annotated("shop", "shop", &[]), quiet]).await;
    let mut ids = BTreeSet::new();
    for _ in 0..3 {
        let response = get(port, "quiet", "/", "").await;
        ids.insert(response.lines().find_map(|line| line.strip_prefix("x-request-id=")).unwrap().to_owned());
    }
    assert!(ids.len() == 3 && ids.iter().all(|id| id.len() == 32), "{ids:?}");
    let response = get(port, "shop", "/a?b", "X-Request-ID: \"mine\"\r\n").await;
    check(&response, &["x-request-id=\"mine\"\n"]);
    let deadline = Deadline::new("a line in the log");
    while !std::fs::read_to_string(&path).unwrap().ends_with('\n') {
        deadline.check();
        tokio::task::yield_now().await;
    }
    let line: Tree = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let fields = ["client", "host", "target", "route", "request_id", "status", "bytes"].map(|name| &line[name]);
    let bytes = response.split_once("\r\n\r\n").unwrap().1.len();
    assert_eq!(json!(fields), json!(["127.0.0.1", "shop", "/a?b", "a/shop", "\"mine\"", 200, bytes]));
}

#[tokio::test]
async fn a_cookie_keeps_a_client_on_its_side_of_a_canary() {
    let world = World::new(&["old", "new"]).await;
    let mut canary =
        annotated("shop", "new", &[("canary", "true"), ("canary-weight", "50"), ("canary-by-header", "x-new")]);
    canary["metadata"]["name"] = json!("canary");
    let port = world.serve(&[annotated("shop", "old", &[("affinity", "cookie")]), canary]).await;
    for (wish, side, opposite) in [("always", "new: ", "never"), ("never", "old: ", "always")] {
        let first = get(port, "shop", "/", &format!("X-New: {wish}\r\n")).await;
        let cookie = first.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next()).unwrap();
        for _ in 0..16 {
            check(&get(port, "shop", "/", &format!("Cookie: {cookie}\r\n")).await, &[side, "!set-cookie"]);
        }
        check(
            &get(port, "shop", "/", &format!("Cookie: {cookie}\r\nX-New: {opposite}\r\n")).await,
            &[&format!("!{side}")],
        );
    }
}
