//! Tests HTTP handlers under real traffic: clients that leave, memory that runs out, proxies, failed calls.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use dhow_engine::{Container, Io};
use dhow_runtime_contract::{ContainerSpec, FaultReason, HttpServing, LogConfig, SpinComponent};
use dhow_switch::{Listener, Stream};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::rig::{Net, Rig, idle, load, memory_limit, output, rig, spec, start, until};

/// Each way in which instances serve requests: the program, `reuse` and `concurrency`.
const MODES: [(&str, u32, u32); 4] = [("http", 1, 1), ("http", 100, 1), ("http3", 1, 1), ("http3", 100, 4)];
const QUEUE_MAX: Duration = Duration::from_millis(300);
const CALLEE: &str = "10.64.0.3:7000";

/// An engine with short waits.
fn impatient() -> &'static Rig {
    static RIG: OnceLock<Rig> = OnceLock::new();
    RIG.get_or_init(|| {
        Rig::with(|config| (config.linger_max, config.queue_max) = (Duration::from_millis(100), QUEUE_MAX))
    })
}

fn address() -> SocketAddr {
    "10.64.0.2:8080".parse().unwrap()
}

fn serving(reuse: u32, concurrency: u32) -> ContainerSpec {
    ContainerSpec { http: HttpServing { reuse, concurrency, ..HttpServing::default() }, ..spec(&[]) }
}

fn callee(net: &Net) -> Listener {
    net.pod(3).listen(CALLEE.parse().unwrap(), 16).unwrap()
}

/// Fails the test instead of hanging.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::select! {
        output = future => output,
        () = until(|| false) => unreachable!("the wait ends with a panic"),
    }
}

/// Waits for a call of a handler. The handler blocks until it is passed to [`release`].
async fn called(callee: &Listener) -> Stream {
    let mut stream = soon(callee.accept()).await.unwrap();
    assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
    stream
}

async fn release(mut call: Stream) {
    call.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await.unwrap();
}

async fn send(mut stream: Stream, path: &str, headers: &str) -> Stream {
    let head = format!("GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

async fn client(net: &Net, path: &str) -> Stream {
    send(net.switch.dial_for_client(address()).await.unwrap(), path, "").await
}

async fn response(mut stream: Stream) -> String {
    let mut text = String::new();
    soon(stream.read_to_string(&mut text)).await.unwrap();
    text
}

async fn end(container: Container) {
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn a_handler_runs_to_its_end_after_its_client_has_left_even_if_the_container_stops() {
    for (program, reuse, concurrency) in MODES {
        for is_http2 in [false, true] {
            let net = Net::new();
            let callee = callee(&net);
            let container = start(&load(program).await, serving(reuse, concurrency), net.pod(2));
            container.running().await.unwrap();
            let path = format!("/twice?{CALLEE}/");
            let first = if is_http2 {
                let stream = TokioIo::new(net.switch.dial_for_client(address()).await.unwrap());
                let (mut sender, connection) =
                    hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
                tokio::spawn(connection);
                let get = |path: &str| http::Request::get(format!("http://test{path}")).body(Empty::<Bytes>::new());
                let pending = sender.send_request(get(&path).unwrap());
                let first = called(&callee).await;
                drop(pending);
                sender.send_request(get("/").unwrap()).await.unwrap();
                first
            } else {
                let stream = client(&net, &path).await;
                let first = called(&callee).await;
                stream.reset();
                first
            };
            container.stop(Duration::from_secs(60));
            let early = tokio::time::timeout(Duration::from_millis(50), container.wait()).await;
            assert!(early.is_err(), "{program} {reuse} {is_http2}: it stopped with a handler in progress");
            release(first).await;
            release(called(&callee).await).await;
            assert_eq!(container.wait().await.code, 0, "{program} {reuse} {is_http2}");
            assert!(!output(&container).contains("terminated"), "{}", output(&container));
        }
    }
}

#[tokio::test]
async fn a_handler_that_outlives_its_client_for_too_long_is_terminated_and_logged() {
    for (program, reuse, concurrency) in MODES {
        let (net, rig) = (Net::new(), impatient());
        let callee = callee(&net);
        let container = rig.start(&rig.load(program).await, serving(reuse, concurrency), net.pod(2));
        container.running().await.unwrap();
        let stream = client(&net, &format!("/fetch?{CALLEE}/")).await;
        let _call = called(&callee).await;
        stream.reset();
        let line = "terminated a handler that was still running 100ms after its client had left\n";
        until(|| output(&container) == line).await;
        idle(&container).await;
        let clients = container.clients().read();
        assert_eq!((clients.outcomes.total(), clients.abandoned), (0, 1), "{program} {reuse}");
        end(container).await;
    }
}

#[tokio::test]
async fn work_after_a_complete_response_outlives_its_client_and_delays_a_stop() {
    let rig = Rig::with(|config| {
        config.linger_max = Duration::from_millis(50);
        config.dormant_after = Duration::from_millis(1);
    });
    for (program, reuse, concurrency) in MODES {
        for way in ["http1", "http2", "local"] {
            let net = Net::new();
            let callee = callee(&net);
            let allowed_outbound_hosts = vec!["http://self".to_owned(), format!("http://{CALLEE}")];
            let spin = SpinComponent { routes: vec!["/...".to_owned()], allowed_outbound_hosts, ..Default::default() };
            let spec = ContainerSpec { spin: (way == "local").then(|| Arc::new(spin)), ..serving(reuse, concurrency) };
            let container = rig.start(&rig.load(program).await, spec, net.pod(2));
            container.running().await.unwrap();
            let path = format!("/later?{CALLEE}/");
            if way == "http2" {
                let stream = TokioIo::new(net.switch.dial_for_client(address()).await.unwrap());
                let (mut sender, connection) =
                    hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
                tokio::spawn(connection);
                let request = http::Request::get(format!("http://test{path}")).body(Empty::<Bytes>::new());
                sender.send_request(request.unwrap()).await.unwrap().collect().await.unwrap();
            } else {
                let path = if way == "local" { format!("/fetch?self.alt{path}") } else { path };
                assert!(response(client(&net, &path).await).await.contains("hello\n"));
            }
            let first = called(&callee).await;
            container.stop(Duration::from_secs(60));
            // A handler whose client had given up would be terminated meanwhile.
            let early = tokio::time::timeout(Duration::from_millis(250), container.wait()).await;
            assert!(early.is_err(), "{program} {reuse} {way}: {}", output(&container));
            release(first).await;
            release(called(&callee).await).await;
            assert_eq!(container.wait().await.code, 0, "{program} {reuse} {way}");
            assert_eq!(output(&container), "", "{program} {reuse} {way}");
        }
    }
}

#[tokio::test]
async fn work_that_is_terminated_or_traps_after_its_response_counts_as_failed() {
    let terminated = MODES.map(|mode| (mode, format!("/later?{CALLEE}/"), 50, FaultReason::TimedOut));
    let trapped = (MODES[0], "/last".to_owned(), HttpServing::TIMEOUT_DEFAULT_MS, FaultReason::Trapped);
    for ((program, reuse, concurrency), path, later_work_max_ms, reason) in terminated.into_iter().chain([trapped]) {
        let net = Net::new();
        let _silent = callee(&net);
        let http = HttpServing { reuse, concurrency, later_work_max_ms, ..HttpServing::default() };
        let container = start(&load(program).await, ContainerSpec { http, ..spec(&[]) }, net.pod(2));
        container.running().await.unwrap();
        // A connection that stays open does not extend the limit either.
        let mut stream = net.switch.dial_for_client(address()).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: test\r\n\r\n").as_bytes()).await.unwrap();
        until(|| container.clients().read().outcomes.failed == 1).await;
        assert_eq!(container.usage().http_failures, 1, "{program} {reuse} {path}");
        assert_eq!(container.last_fault().unwrap().reason, reason, "{program} {reuse} {path}");
        idle(&container).await;
        end(container).await;
    }
}

#[tokio::test]
async fn a_request_gets_its_outcome_when_its_response_ends() {
    let net = Net::new();
    let container = start(&load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    let counts = || {
        let clients = container.clients().read();
        [clients.outcomes.succeeded, clients.outcomes.failed, clients.abandoned]
    };
    let upload = "POST /echo HTTP/1.1\r\nhost: test\r\ncontent-length: 2\r\n\r\na";
    for (request, rest, expected) in [
        ("GET / HTTP/1.1\r\nhost: test\r\n\r\n", Some(""), [1, 0, 0]),
        ("HEAD / HTTP/1.1\r\nhost: test\r\n\r\n", Some(""), [2, 0, 0]),
        ("GET /cut HTTP/1.1\r\nhost: test\r\n\r\n", Some(""), [2, 1, 0]),
        (upload, Some("b"), [3, 1, 0]),
        (upload, None, [3, 1, 1]),
    ] {
        let before = counts();
        let mut stream = net.switch.dial_for_client(address()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        soon(stream.read(&mut [0; 1024])).await.unwrap();
        assert!(request != upload || counts() == before, "the response has only begun");
        match rest {
            Some(rest) => stream.write_all(rest.as_bytes()).await.unwrap(),
            None => stream.reset(),
        }
        until(|| counts() != before).await;
        assert_eq!(counts(), expected, "{request} {rest:?}");
    }
    end(container).await;
}

#[tokio::test]
async fn a_queued_request_whose_client_leaves_is_never_started() {
    let net = Net::new();
    let callee = callee(&net);
    let spec = ContainerSpec { http: HttpServing { requests: 1, ..HttpServing::default() }, ..spec(&[]) };
    let container = start(&load("http").await, spec, net.pod(2));
    container.running().await.unwrap();
    let first = client(&net, &format!("/fetch?{CALLEE}/")).await;
    let call = called(&callee).await;
    let queued = client(&net, "/log?queued").await;
    until(|| container.usage().http_requests == 2).await;
    queued.reset();
    // With one request open, the busy time grows no faster than the clock.
    let busy = || Duration::from_micros(container.clients().read().requests.busy_us);
    until(|| {
        let (began, before) = (Instant::now(), busy());
        std::thread::sleep(Duration::from_millis(2));
        busy() - before <= began.elapsed()
    })
    .await;
    release(call).await;
    assert!(response(first).await.starts_with("HTTP/1.1 200 "));
    container.stop(Duration::from_secs(60));
    container.wait().await;
    assert_eq!(output(&container), "");
}

#[tokio::test]
async fn at_the_memory_limit_clients_get_503_and_probes_are_answered() {
    for (program, reuse, concurrency) in MODES {
        let (net, rig) = (Net::new(), impatient());
        let callee = callee(&net);
        // One instance fits.
        let spec = ContainerSpec { bounds: memory_limit(2 << 20), ..serving(reuse, concurrency) };
        let container = rig.start(&rig.load(program).await, spec, net.pod(2));
        container.running().await.unwrap();
        let mut held = Vec::new();
        for _ in 0..concurrency {
            held.push((client(&net, &format!("/fetch?{CALLEE}/")).await, called(&callee).await));
        }
        let (began, waiting) = (Instant::now(), client(&net, "/").await);
        until(|| container.usage().http_requests == u64::from(concurrency) + 1).await;
        for _ in 0..3 {
            assert_eq!(net.request("10.64.0.2:8080", "/count", "").await, (200, "1".to_owned()), "{program} {reuse}");
        }
        let refused = response(waiting).await;
        assert!(refused.starts_with("HTTP/1.1 503 ") && refused.contains("retry-after: 1"), "{program}: {refused}");
        assert!(began.elapsed() >= QUEUE_MAX);
        let fault = container.last_fault().unwrap();
        assert_eq!(fault.reason, FaultReason::NoRoom);
        assert!(fault.message.contains("the memory limit of 2 MiB"), "{fault:?}");
        for (stream, call) in held {
            release(call).await;
            assert!(response(stream).await.starts_with("HTTP/1.1 200 "));
        }
        end(container).await;
    }
}

#[tokio::test]
async fn a_probe_outside_the_memory_limit_is_limited_too() {
    let net = Net::new();
    let callee = callee(&net);
    let container =
        start(&load("http").await, ContainerSpec { bounds: memory_limit(2 << 20), ..spec(&[]) }, net.pod(2));
    container.running().await.unwrap();
    let _held = (client(&net, &format!("/fetch?{CALLEE}/")).await, called(&callee).await);
    assert_eq!(net.request("10.64.0.2:8080", "/hog?2", "").await.0, 500);
    assert_eq!(container.last_fault().unwrap().reason, FaultReason::OomKilled);
    end(container).await;
}

#[tokio::test]
async fn only_the_ingress_proxy_can_make_the_scheme_https() {
    let secure = "x-forwarded-proto: https\r\n";
    for (program, reuse, concurrency) in MODES {
        let net = Net::new();
        let container = start(&load(program).await, serving(reuse, concurrency), net.pod(2));
        container.running().await.unwrap();
        // A Pod can choose a source port of the proxy.
        let forger = net.pod(4).bind("0.0.0.0:2000".parse().unwrap()).unwrap();
        for (from, stream, headers, is_secure) in [
            ("ingress", net.switch.dial_for_ingress(address()), secure, true),
            ("ingress", net.switch.dial_for_ingress(address()), "x-forwarded-proto: http\r\n", false),
            ("client", net.switch.dial_for_client(address()), secure, false),
            ("node", net.switch.dial(address()), secure, false),
            ("pod", forger.connect(address()), secure, false),
        ] {
            let text = response(send(stream.await.unwrap(), "/scheme", headers).await).await;
            let (_, body) = text.split_once("\r\n\r\n").unwrap();
            assert!(body.contains("http") && body.contains("https") == is_secure, "{program} {from}: {text}");
        }
        end(container).await;
    }
}

#[tokio::test]
async fn a_failed_outgoing_request_logs_its_reason() {
    for program in ["http", "http3"] {
        let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
        let _without_listener = net.pod(3);
        let log = LogConfig { path: dir.path().join("0.log"), max_bytes: 1 << 20, max_files: 1 };
        let container = rig().engine.start(&load(program).await, spec(&[]), Io::Log(log.clone()), net.pod(2));
        container.running().await.unwrap();
        net.request("10.64.0.2:8080", &format!("/fetch?{CALLEE}/secret?key=secret"), "").await;
        end(container).await;
        let text = std::fs::read_to_string(log.path).unwrap();
        let line = format!(" stderr F an outgoing request to http://{CALLEE} failed: connection refused");
        assert!(text.contains(&line) && !text.contains("secret"), "{program}: {text}");
    }
}
