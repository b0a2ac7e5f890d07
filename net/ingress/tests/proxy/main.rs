//! Tests external requests through the proxy to Pods on a switch.
#![allow(clippy::disallowed_methods, reason = "tests have no tenants")]
#![allow(missing_docs, clippy::unwrap_used)]

mod gateways;
mod guards;
mod nginx;
mod world;

use dhow_ingress::{Key, KeyError, Passwords};
use dhow_routes::{ObjectName, challenge_backend};
use dhow_testing::{Capability, Deadline, skip_unsupported};
use http::{HeaderMap, Method, Request, Version};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value as Tree, json};
use std::io::ErrorKind;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use world::{World, ingress, note};

#[tokio::test]
async fn requests_reach_the_pod_of_their_host_and_path() {
    let world = World::new(&["shop", "api"]).await;
    let mut rules = ingress(&[("shop.test", "/", "shop"), ("shop.test", "/api", "api"), ("none.test", "/", "none")]);
    rules["metadata"]["annotations"] = note(&[("proxy-body-size", "10")]);
    let port = world.serve(&[rules]).await;
    for (request, status, part) in [
        ("GET /a?b=c HTTP/1.1\r\nHost: shop.test\r\n", 200, "shop: GET /a?b=c"),
        ("GET /api/x HTTP/1.1\r\nHost: SHOP.test:80\r\n", 200, "api: GET /api/x"),
        ("GET http://shop.test/api HTTP/1.1\r\nHost: other.test\r\n", 200, "host=shop.test"),
        ("GET / HTTP/1.1\r\nHost: shop.test\r\nX-Forwarded-For: 192.0.2.1\r\n", 200, "x-forwarded-for=127.0.0.1\n"),
        ("GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: X-Own\r\nX-Own: 1\r\n", 200, "x-forwarded-proto=http\n"),
        ("GET / HTTP/1.1\r\nHost: other.test\r\n", 404, "no route"),
        ("GET / HTTP/1.1\r\nHost: none.test\r\n", 503, "no service"),
        ("GET / HTTP/1.0\r\n", 400, "no host"),
        ("HEAD / HTTP/1.1\r\nHost: shop.test\r\n", 200, "\r\n\r\n"),
        ("POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 3\r\n\r\nabc", 200, "body=abc"),
        ("POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 11\r\n\r\nabcdefghijk", 413, "size limit"),
        (
            "POST / HTTP/1.1\r\nHost: shop.test\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n",
            200,
            "body=abc",
        ),
        (
            "POST / HTTP/1.1\r\nHost: shop.test\r\nTransfer-Encoding: chunked\r\n\r\nb\r\nabcdefghijk\r\n0\r\n\r\n",
            413,
            "size limit",
        ),
    ] {
        let response = world::ask(port, request).await;
        assert!(
            response.starts_with(&format!("HTTP/1.{} {status} ", if request.contains("/1.0") { 0 } else { 1 })),
            "{request}\n{response}"
        );
        assert!(response.contains(part), "{request}\n{response}");
        assert!(!response.contains("x-own"), "{response}");
    }
}

#[tokio::test]
async fn clients_come_by_both_families() {
    let world = World::new(&["shop"]).await;
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    let addresses = world.addresses(80).await;
    let has_ipv6 = std::net::UdpSocket::bind("[::1]:0").is_ok();
    if !has_ipv6 {
        dhow_testing::skip_unsupported(dhow_testing::Capability::Ipv6);
    }
    assert_eq!(addresses.len(), if has_ipv6 { 2 } else { 1 });
    for at in &addresses {
        assert_eq!(at.port(), port);
        let response = world::ask_at(*at, &format!("GET / HTTP/1.1\r\nHost: {at}\r\n")).await;
        assert!(response.contains(&format!("x-forwarded-for={}\n", at.ip())), "{response}");
    }
    world.serve_nothing().await;
    for at in &addresses {
        assert!(TcpStream::connect(at).await.is_err(), "{at}");
    }
}

#[tokio::test]
async fn a_port_that_somebody_has_by_one_family_follows() {
    let Ok(taken) = TcpListener::bind("[::1]:0").await else { return skip_unsupported(Capability::Ipv6) };
    let world = World::at(taken.local_addr().unwrap().port(), &["shop"]).await;
    let rules = [ingress(&[("", "/", "shop")])];
    world.serve(&rules).await;
    assert_eq!(world.addresses(80).await.len(), 1);
    drop(taken);
    // Any change makes the next attempt.
    world.serve(&rules).await;
    let deadline = Deadline::new("the port to open on both families");
    while world.addresses(80).await.len() < 2 {
        deadline.check();
        tokio::task::yield_now().await;
    }
    world.serve_nothing().await;
}

#[tokio::test]
async fn an_acme_authority_gets_its_answer_whatever_the_host_asks_of_others() {
    let world = World::new(&["shop"]).await;
    let mut rules = ingress(&[("shop.test", "/", "shop")]);
    rules["metadata"]["annotations"] = note(&[("force-ssl-redirect", "true"), ("denylist-source-range", "0.0.0.0/0")]);
    let mut answer = ingress(&[("shop.test", "/.well-known/acme-challenge/t", "")]);
    answer["metadata"]["name"] = json!("answer");
    answer["spec"]["rules"][0]["http"]["paths"][0]["backend"] = challenge_backend("t.key");
    let port = world.serve(&[rules, answer]).await;
    let ask = async |path: &str| world::ask(port, &format!("GET {path} HTTP/1.1\r\nHost: shop.test\r\n")).await;
    let found = ask("/.well-known/acme-challenge/t").await;
    assert!(found.starts_with("HTTP/1.1 200") && found.ends_with("\r\n\r\nt.key"), "{found}");
    assert!(ask("/.well-known/acme-challenge/u").await.starts_with("HTTP/1.1 403"));
}

#[tokio::test]
async fn connections_are_used_again_and_no_request_is_doubled() {
    let world = World::new(&["shop"]).await;
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    for _ in 0..5 {
        assert!(world::ask(port, "GET / HTTP/1.1\r\nHost: a\r\n").await.contains("200 OK"));
    }
    assert_eq!(world.counts("shop"), (1, 5), "connections and requests");
    // The pod closes after this one; the next request takes a new connection.
    assert!(world::ask(port, "GET /close HTTP/1.1\r\nHost: a\r\n").await.contains("200 OK"));
    assert!(world::ask(port, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx").await.contains("body=x"));
    assert_eq!(world.counts("shop"), (2, 7));
    // A request that was read and not answered may have had its effect.
    assert!(world::ask(port, "POST /die HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx").await.contains("502 Bad"));
    assert_eq!(world.counts("shop").1, 8);
}

#[tokio::test]
async fn an_endpoint_that_refuses_is_passed_over() {
    let world = World::new(&["shop"]).await;
    world.add_dead_endpoint("shop");
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    for _ in 0..20 {
        let response = world::ask(port, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx").await;
        assert!(response.contains("body=x"), "{response}");
    }
}

#[tokio::test]
async fn requests_are_sent_again_if_their_route_or_service_asks_for_it() {
    let world = World::new(&["shop"]).await;
    let plain = ingress(&[("plain.test", "/", "shop")]);
    let mut asking = ingress(&[("again.test", "/", "shop")]);
    asking["metadata"]["name"] = json!("again");
    asking["metadata"]["annotations"] = note(&[("proxy-next-upstream", "error http_503")]);
    let port = world.serve(&[plain, asking]).await;
    const BODY: &str = "Content-Length: 3\r\n\r\nabc";
    let chunked = "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n";
    for (host, request, more, status, requests) in [
        ("plain.test", "GET /flaky", "", 503, 1),
        ("again.test", "GET /close", "", 200, 1),
        ("again.test", "GET /flaky", "", 200, 2),
        ("again.test", "PUT /flaky", BODY, 200, 2),
        ("again.test", "POST /flaky", BODY, 503, 1),
        ("again.test", "PUT /flaky", chunked, 200, 1),
        ("again.test", "PUT /flaky", chunked, 503, 1),
        ("again.test", "GET /die", "", 502, 3),
        ("again.test", "POST /die", BODY, 502, 1),
    ] {
        let before = world.counts("shop").1;
        let response = world::ask(port, &format!("{request} HTTP/1.1\r\nHost: {host}\r\n{more}")).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request} at {host}: {response}");
        assert_eq!(world.counts("shop").1 - before, requests, "{request} at {host}");
        assert!(more.is_empty() || status == 502 || response.contains("body=abc"), "{response}");
    }
}

#[tokio::test]
async fn a_service_says_how_long_requests_take_and_how_many_there_are() {
    let world = World::new(&["shop"]).await;
    world.govern("shop", &json!({"timeout.linkerd.io/request": "300ms", "dhow.dev/max-requests": "1"}));
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    let slow = world::ask(port, "GET /slow HTTP/1.1\r\nHost: a\r\n");
    let other = async {
        let deadline = Deadline::new("the slow request to arrive");
        while world.counts("shop").1 < 1 {
            deadline.check();
            tokio::task::yield_now().await;
        }
        world::ask(port, "GET / HTTP/1.1\r\nHost: a\r\n").await
    };
    let (late, refused) = tokio::join!(slow, other);
    assert!(late.contains("504 Gate"), "{late}");
    assert!(refused.contains("503 Serv") && refused.contains("limit of concurrent requests"), "{refused}");
    assert!(world::ask(port, "GET / HTTP/1.1\r\nHost: a\r\n").await.contains("200 OK"));
}

#[tokio::test]
async fn an_upload_may_take_longer_than_an_answer() {
    let world = World::new(&["shop"]).await;
    let mut rules = ingress(&[("", "/", "shop")]);
    rules["metadata"]["annotations"] = note(&[("proxy-read-timeout", "1")]);
    let port = world.serve(&[rules]).await;
    // The endpoint has a second; each part of the request comes in time, if it does.
    let upload = async |parts: usize| {
        let mut socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        socket
            .write_all(b"POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 3\r\n\r\n")
            .await
            .unwrap();
        for _ in 0..parts {
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            socket.write_all(b"x").await.unwrap();
        }
        let mut seen = String::new();
        socket.read_to_string(&mut seen).await.unwrap();
        seen
    };
    let (whole, stalled) = tokio::join!(upload(3), upload(1));
    assert!(whole.contains("200 OK") && whole.ends_with("body=xxx"), "{whole}");
    assert!(stalled.contains("408 Request Timeout"), "{stalled}");
}

#[tokio::test]
async fn a_failed_upload_is_not_blamed_on_the_endpoint() {
    let mut statuses = Vec::new();
    for (service, protocol) in [("shop", "HTTP"), ("grpc", "GRPC")] {
        let world = World::new(&[service]).await;
        let mut rules = ingress(&[("", "/", service)]);
        rules["metadata"]["annotations"] = note(&[("backend-protocol", protocol), ("proxy-body-size", "10")]);
        let port = world.serve(&[rules]).await;
        for (rest, leaves) in [
            ("Content-Length: 9\r\n\r\nabc", true),
            ("Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\nzz\r\n", false),
            ("Transfer-Encoding: chunked\r\n\r\nb\r\nabcdefghijk\r\n0\r\n\r\n", false),
        ] {
            let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            socket.write_all(format!("POST / HTTP/1.1\r\nHost: a\r\n{rest}").as_bytes()).await.unwrap();
            if leaves {
                socket.shutdown().await.unwrap();
            }
            let mut start = [0; 12];
            socket.read_exact(&mut start).await.unwrap();
            statuses.push(String::from_utf8_lossy(&start[9..]).into_owned());
        }
    }
    assert_eq!(statuses, ["400", "400", "413"].repeat(2));
}

#[tokio::test]
async fn only_a_request_that_can_be_sent_again_is_cut_short() {
    let world = World::new(&["shop"]).await;
    let times = json!({"retry.linkerd.io/http": "5xx", "retry.linkerd.io/timeout": "20ms", "timeout.linkerd.io/request": "400ms"});
    world.govern("shop", &times);
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    for (method, is_whole) in [("GET", false), ("POST", true)] {
        let began = std::time::Instant::now();
        let late = world::ask(port, &format!("{method} /slow HTTP/1.1\r\nHost: a\r\n")).await;
        assert!(late.contains("504 Gate"), "{late}");
        assert_eq!(began.elapsed().as_millis() >= 400, is_whole, "{method}: {:?}", began.elapsed());
    }
}

#[tokio::test]
async fn a_request_waits_for_its_service_whatever_becomes_of_other_routes() {
    let world = World::new(&["api", "shop"]).await;
    world.put_to_sleep("shop");
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    let change = async {
        world.called("shop").await;
        world.serve(&[ingress(&[("api.test", "/", "api"), ("", "/", "shop")])]).await;
        assert!(world::ask(port, "GET / HTTP/1.1\r\nHost: api.test\r\n").await.contains("api: GET /"));
        world.wake("shop").await;
    };
    let (answer, ()) = tokio::join!(world::ask(port, "GET /x HTTP/1.1\r\nHost: any\r\n"), change);
    assert!(answer.contains("shop: GET /x"), "{answer}");
}

#[tokio::test]
async fn a_restart_sees_a_request_that_waits_for_its_service_and_answers_it() {
    let world = World::new(&["shop"]).await;
    world.put_to_sleep("shop");
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    let restart = async {
        world.called("shop").await;
        assert!(world.switch.forwards_requests());
        world.switch.hand_over();
    };
    let (answer, ()) = tokio::join!(world::ask(port, "GET / HTTP/1.1\r\nHost: any\r\n"), restart);
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    assert!(!world.switch.forwards_requests());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_share_connections_to_a_pod_get_their_whole_responses() {
    let world = World::new(&["shop"]).await;
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    let client = async |number: usize| {
        for (path, repeats) in [("/", 1), ("/", 300_000), ("/close", 300_000), ("/", 1)] {
            let body = number.to_string().repeat(repeats);
            let request = format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {repeats}\r\n\r\n{body}");
            let response = world::ask(port, &request).await;
            assert!(response.ends_with(&format!("body={body}")), "{path}: {response:.200}");
        }
    };
    futures_util::future::join_all((0..8).map(client)).await;
}

#[tokio::test]
async fn a_connection_changes_to_another_protocol() {
    let world = World::new(&["shop"]).await;
    let port = world.serve(&[ingress(&[("", "/", "shop")])]).await;
    let mut socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let head = "GET /echo HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nfirst";
    socket.write_all(head.as_bytes()).await.unwrap();
    let mut seen = Vec::new();
    while !seen.ends_with(b"first") {
        assert_ne!(socket.read_buf(&mut seen).await.unwrap(), 0, "the connection closed before the echo");
    }
    assert!(seen.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&seen));
    socket.write_all(b" and second").await.unwrap();
    socket.shutdown().await.unwrap();
    socket.read_to_end(&mut seen).await.unwrap();
    assert!(seen.ends_with(b"first and second"));
}

#[tokio::test]
async fn clients_and_pods_speak_http2_too() {
    let world = World::new(&["shop", "grpc"]).await;
    let mut grpc = ingress(&[("grpc.test", "/", "grpc")]);
    grpc["metadata"]["name"] = json!("grpc");
    grpc["metadata"]["annotations"] = note(&[("backend-protocol", "GRPC")]);
    let port = world.serve(&[ingress(&[("shop.test", "/", "shop")]), grpc]).await;
    let socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    for (host, version) in [("shop.test", "HTTP/1.1"), ("grpc.test", "HTTP/2.0")] {
        let request = Request::builder().method(Method::POST).uri(format!("http://{host}/x")).version(Version::HTTP_2);
        let response = sender.send_request(request.body(Full::new(bytes::Bytes::from("abc"))).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200);
        let collected = response.into_body().collect().await.unwrap();
        let trailers = collected.trailers().cloned().unwrap_or_else(HeaderMap::new);
        let text = String::from_utf8(collected.to_bytes().to_vec()).unwrap();
        assert!(text.contains("body=abc") && text.contains(&format!("version={version}")), "{text}");
        assert_eq!(trailers.get("grpc-status").is_some(), version == "HTTP/2.0");
    }
}

#[tokio::test]
async fn a_host_shows_its_own_certificate_and_plain_text_is_sent_there() {
    let world = World::new(&["shop"]).await;
    let mut secure = ingress(&[("shop.test", "/", "shop")]);
    secure["spec"]["tls"] = json!([{"hosts": ["shop.test"], "secretName": "shop-key"}]);
    let made = rcgen::generate_simple_self_signed(vec!["shop.test".to_owned()]).unwrap();
    let key = Key::parse(made.cert.pem().as_bytes(), made.signing_key.serialize_pem().as_bytes()).unwrap();
    let other = rcgen::generate_simple_self_signed(vec!["shop.test".to_owned()]).unwrap();
    let mixed = Key::parse(made.cert.pem().as_bytes(), other.signing_key.serialize_pem().as_bytes());
    assert!(matches!(mixed, Err(KeyError::Mismatch(_))));
    assert_eq!(Key::parse(b"no", b"key").unwrap_err(), KeyError::NoCertificate);
    world.set_key("shop-key", key);
    let port = world.serve(&[secure]).await;
    let https = world.port(443).await;
    let moved = world::ask(port, &format!("GET /a?b HTTP/1.1\r\nHost: shop.test:{port}\r\n")).await;
    assert!(
        moved.contains("308 Perm") && moved.contains(&format!("location: https://shop.test:{https}/a?b\r\n")),
        "{moved}"
    );
    for (name, is_own) in [("shop.test", true), ("other.test", false)] {
        let (shown, response) = world::ask_by_tls(https, name, "GET / HTTP/1.1\r\nHost: shop.test\r\n").await;
        assert_eq!(shown == *made.cert.der(), is_own, "{name}");
        assert!(response.contains("x-forwarded-proto=https\n"), "{response}");
    }
}

#[tokio::test]
async fn a_route_asks_for_passwords_and_keeps_clients_at_their_pod() {
    let world = World::new(&["shop"]).await;
    let mut locked = ingress(&[("locked.test", "/", "shop")]);
    locked["metadata"]["annotations"] = note(&[("auth-type", "basic"), ("auth-secret", "users")]);
    let mut sticky = ingress(&[("sticky.test", "/", "shop")]);
    sticky["metadata"]["name"] = json!("sticky");
    sticky["metadata"]["annotations"] = note(&[("affinity", "cookie"), ("session-cookie-name", "to")]);
    let users = Arc::new(Passwords::from_file("ann:{PLAIN}secret"));
    world.set_passwords(ObjectName::new("a", "users"), users);
    let port = world.serve(&[locked, sticky]).await;
    let locked = async |more: &str| world::ask(port, &format!("GET / HTTP/1.1\r\nHost: locked.test\r\n{more}")).await;
    assert!(locked("").await.contains("401 Unauth"));
    assert!(locked("Authorization: Basic YW5uOndyb25n\r\n").await.contains("401 Unauth"));
    assert!(locked("Authorization: Basic YW5uOnNlY3JldA==\r\n").await.contains("200 OK"));
    let first = world::ask(port, "GET / HTTP/1.1\r\nHost: sticky.test\r\n").await;
    let cookie = first.split("set-cookie: ").nth(1).and_then(|rest| rest.split(';').next()).unwrap().to_owned();
    let second = world::ask(port, &format!("GET / HTTP/1.1\r\nHost: sticky.test\r\nCookie: {cookie}\r\n")).await;
    assert!(cookie.starts_with("to=") && !second.contains("set-cookie"), "{second}");
}

#[tokio::test]
async fn streams_are_passed_on_as_they_are() {
    let world = World::new(&["shop"]).await;
    let route = |kind: &str, name: &str, more: Tree| {
        let rule = json!({"backendRefs": [{"name": "shop", "port": 80}]});
        let mut spec = json!({"parentRefs": [{"name": "g"}], "rules": [rule]});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        (kind.to_owned(), json!({"metadata": {"namespace": "a", "name": name}, "spec": spec}))
    };
    let listeners = json!([
        {"name": "tcp", "port": 7000, "protocol": "TCP"},
        {"name": "tls", "port": 443, "protocol": "TLS", "tls": {"mode": "Passthrough"}},
    ]);
    let gateway = json!({"metadata": {"namespace": "a", "name": "g"},
        "spec": {"gatewayClassName": "dhow", "listeners": listeners}});
    let tls = route("tls", "t", json!({"hostnames": ["plain.test"]}));
    world.put_to_sleep("shop");
    world.serve_gateway(&gateway, &[route("tcp", "r", json!({})), tls]);
    let port = world.port(7000).await;
    let (answer, ()) = tokio::join!(world::ask(port, "GET /x HTTP/1.1\r\nHost: any\r\n"), world.wake("shop"));
    assert!(answer.contains("shop: GET /x"), "a connection wakes its service: {answer}");
    // What a client of TLS says first comes to the pod, which speaks none and closes the connection.
    let https = world.port(443).await;
    let before = world.counts("shop").0;
    assert!(world::greet_by_tls(https, "plain.test").await.is_err());
    assert_eq!(world.counts("shop").0, before + 1);
    assert!(world::greet_by_tls(https, "other.test").await.is_ok(), "it ends here");
    // Who is cut off, or turned away, does not take it for an orderly end.
    let before = world.counts("shop").0;
    let mut client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let deadline = Deadline::new("the connection to reach the Pod");
    while world.counts("shop").0 == before {
        deadline.check();
        tokio::task::yield_now().await;
    }
    world.remove_pod("shop");
    assert_eq!(client.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    let mut late = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    assert_eq!(late.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn tls_never_ends_at_a_port_that_only_passes_it_on() {
    let listeners = json!([{"name": "tls", "port": 7000, "protocol": "TLS", "tls": {"mode": "Passthrough"}}]);
    let gateway = json!({"metadata": {"namespace": "a", "name": "g"},
        "spec": {"gatewayClassName": "dhow", "listeners": listeners}});
    let route = json!({"metadata": {"namespace": "a", "name": "t"}, "spec": {"parentRefs": [{"name": "g"}],
        "hostnames": ["shop.test"], "rules": [{"backendRefs": [{"name": "shop", "port": 80}]}]}});
    for routes in [vec![], vec![("tls".to_owned(), route)]] {
        let world = World::new(&["shop"]).await;
        world.serve_gateway(&gateway, &routes);
        let greeted = world::greet_by_tls(world.port(7000).await, "other.test").await;
        assert!(greeted.is_err(), "with {} routes", routes.len());
    }
}
