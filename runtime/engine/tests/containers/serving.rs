//! Tests HTTP instance reuse, concurrent requests, and termination when clients disconnect.

use std::time::Duration;

use dhow_engine::{Io, Program};
use dhow_runtime_contract::{Bounds, ContainerSpec, FaultReason, HttpServing, PodLimits};
use dhow_switch::Stream;
use dhow_testing::{Capability, Deadline, skip_unsupported};
use dhow_types::Uid;
use futures_util::FutureExt;
use futures_util::future::join_all;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::rig::{
    Net, Rig, guests, idle, load, memory_limit, request, rig, routes, serve, spec, start, until, with_data,
};

/// An instance waits for the next request a moment after its answer: a long one if its container has computed much and its
/// neighbours do too. Whoever needs it to wait tries again with so many milliseconds between.
const PAUSES_MS: [u64; 4] = [0, 10, 100, 1000];

#[tokio::test]
async fn an_instance_is_used_again_if_the_pod_says_so() {
    // After three requests there is another, and what trapped is not used again.
    let wanted = ["1", "2", "3", "1", "500", "1"].map(str::to_owned);
    for program in ["http", "http3"] {
        let mut seen = Vec::new();
        while seen.last() != Some(&wanted) {
            assert!(seen.len() < PAUSES_MS.len(), "{program}: {seen:?}");
            let counts = counts_of_instances(program, Duration::from_millis(PAUSES_MS[seen.len()])).await;
            // A request that comes before that gets another one, which spoils the count. Even then, none answers a fourth
            // request, and none that trapped answers at all.
            let [first @ .., trapped, last] = &counts;
            let is_in_its_life = |count: &String| ["1", "2", "3"].contains(&count.as_str());
            assert!(first.iter().chain([last]).all(is_in_its_life) && trapped == "500", "{program}: {counts:?}");
            seen.push(counts);
        }
    }
}

#[tokio::test]
async fn a_busy_program_gets_fresh_and_limited_instances_from_its_dedicated_pool() {
    if !wasmtime::PoolingAllocationConfig::is_pagemap_scan_available() {
        return skip_unsupported(Capability::PagemapScan);
    }
    let rig = Rig::with(|config| (config.workers, config.busy_interval) = (Some(2), Duration::from_secs(3600)));
    // A dedicated pool maps the program's code a second time.
    let code_mappings = || {
        let (maps, dir) = (std::fs::read_to_string("/proc/self/maps").unwrap(), rig.dir.path().to_str().unwrap());
        maps.lines().filter(|line| line.contains(" r-xp ") && line.contains(dir)).count()
    };
    let net = Net::new();
    let spec = ContainerSpec { bounds: memory_limit(256 << 20), ..spec(&[]) };
    let container = rig.start(&rig.load("http").await, spec, net.pod(2));
    container.running().await.unwrap();
    let ask = async |path| net.request("10.64.0.2:8080", path, "").await;
    let count_many = async || {
        let counts = join_all((0..40).map(|_| ask("/count"))).await;
        assert!(counts.iter().all(|count| *count == (200, "1".to_owned())), "{counts:?}");
    };
    assert_eq!(ask("/hog?3").await.0, 200);
    let (before, deadline) = (code_mappings(), Deadline::new("the pool to open"));
    while code_mappings() <= before {
        deadline.check();
        count_many().await;
    }
    count_many().await;
    assert_eq!(ask("/panic").await.0, 500);
    assert_eq!(ask("/hog?300").await.0, 500);
    until(|| container.last_fault().is_some_and(|fault| fault.reason == FaultReason::OomKilled)).await;
    count_many().await;
    idle(&container).await;

    // The ticker interrupts the new engine's guests too, or this one would neither be charged nor end.
    let used = container.usage().cpu_ns;
    tokio::select! {
        answer = ask("/spin") => panic!("{answer:?}"),
        () = until(|| container.usage().cpu_ns > used + 20_000_000) => {}
    }
    assert!(code_mappings() > before, "the pool has closed");
    container.kill();
    container.wait().await;
    idle(&container).await;
}

/// Of four requests, the answer to one that traps, and one more.
async fn counts_of_instances(program: &str, pause: Duration) -> [String; 6] {
    let net = Net::of_clients();
    let spec = ContainerSpec { http: HttpServing { reuse: 3, concurrency: 1, ..HttpServing::default() }, ..spec(&[]) };
    let container = start(&load(program).await, spec, net.pod(2));
    container.running().await.unwrap();
    let ask = async |path| {
        let answer = net.request("10.64.0.2:8080", path, "").await;
        tokio::time::sleep(pause).await;
        answer
    };
    let count = async || ask("/count").await.1;
    let first = [count().await, count().await, count().await, count().await];
    assert!(container.usage().memory_bytes > 0, "{program}: it waits for the next one");
    let trapped = ask("/panic").await.0.to_string();
    let last = count().await;
    container.kill();
    container.wait().await;
    let [a, b, c, d] = first;
    [a, b, c, d, trapped, last]
}

#[tokio::test]
async fn an_instance_that_traps_leaves_its_memory_if_the_pod_wants_that() {
    for (program, concurrency) in [("http", 1), ("http3", 1), ("http3", 4)] {
        let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
        let core = dir.path().join("0.core");
        let http = HttpServing { reuse: 10, concurrency, ..HttpServing::default() };
        let spec = ContainerSpec { http, core_dump: Some(core.clone()), ..spec(&[]) };
        let container = start(&load(program).await, spec, net.pod(2));
        container.running().await.unwrap();
        let trap = async || assert_eq!(net.request("10.64.0.2:8080", "/panic", "").await.0, 500);
        trap().await;
        until(|| core.exists()).await;
        assert!(std::fs::read(&core).unwrap().starts_with(b"\0asm"), "{program}");
        // Not at every trap: there may be thousands a second.
        std::fs::remove_file(&core).unwrap();
        trap().await;
        idle(&container).await;
        assert!(!core.exists(), "{program}");
        container.kill();
        container.wait().await;
    }
}

#[tokio::test]
async fn who_does_not_answer_says_why() {
    for (program, concurrency, path, reason, message) in [
        ("http", 1, "/panic", FaultReason::Trapped, "wasm trap: wasm `unreachable` instruction executed"),
        ("http3", 1, "/panic", FaultReason::Trapped, "wasm trap: wasm `unreachable` instruction executed"),
        ("http3", 4, "/panic", FaultReason::Trapped, "wasm trap: wasm `unreachable` instruction executed"),
        ("http", 1, "/hog?30", FaultReason::OomKilled, "memory limit of 20971520 bytes reached"),
        ("http", 1, "/silent", FaultReason::NoAnswer, "the program returned without a response"),
    ] {
        let net = Net::of_clients();
        let http = HttpServing { reuse: 10, concurrency, ..HttpServing::default() };
        let spec = ContainerSpec { http, bounds: memory_limit(20 << 20), ..spec(&[]) };
        let container = start(&load(program).await, spec, net.pod(2));
        container.running().await.unwrap();
        assert_eq!(net.request("10.64.0.2:8080", "/count", "").await.0, 200);
        assert_eq!(container.last_fault(), None);
        assert_eq!(net.request("10.64.0.2:8080", path, "").await.0, 500);
        // That of several requests at a time comes when the instance has ended.
        until(|| container.last_fault().is_some()).await;
        let fault = container.last_fault().unwrap();
        assert_eq!((fault.reason, container.usage().http_failures), (reason, 1), "{program} {path}: {fault:?}");
        assert!(fault.message.starts_with(message) && !fault.message.contains('\n'), "{program} {path}: {fault:?}");
        container.kill();
        container.wait().await;
    }
}

#[tokio::test]
async fn instances_that_wait_leave_room_for_those_that_are_needed() {
    let net = Net::of_clients();
    let http = HttpServing { reuse: 1000, concurrency: 1, ..HttpServing::default() };
    let spec = ContainerSpec { http, bounds: memory_limit(5 << 20), ..spec(&[]) };
    let container = start(&load("http").await, spec, net.pod(2));
    container.running().await.unwrap();
    let good = (200, "1048576".to_owned());
    let all_good = async || {
        let answers = join_all((0..8).map(|_| net.request("10.64.0.2:8080", "/hog?1", ""))).await;
        if answers.iter().all(|answer| *answer == good) { Ok(()) } else { Err(answers) }
    };
    // Once one has come to its end, it is known how much they need.
    let mut pauses = PAUSES_MS.into_iter().map(Duration::from_millis);
    while all_good().await.is_err() {
        tokio::time::sleep(pauses.next().unwrap()).await;
    }
    // Two of them at a time have room: the others wait for those, not for memory that is never given back.
    for _ in 0..4 {
        all_good().await.unwrap();
    }
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn an_instance_that_waits_makes_room_for_another_program() {
    let limit = 9 << 19;
    makes_room(memory_limit(limit), PodLimits::default()).await;
    makes_room(Bounds::default(), PodLimits { memory: Some(limit), cpu_m: None }).await;
}

async fn makes_room(bounds: Bounds, pod_limits: PodLimits) {
    let (net, http) = (Net::of_clients(), load("http").await);
    let routed = |route: &str| ContainerSpec {
        pod_uid: Uid::new("makes-room"),
        http: HttpServing { reuse: 1000, concurrency: 1, ..HttpServing::default() },
        bounds,
        pod_limits,
        spin: routes(&[route]),
        ..spec(&[])
    };
    let (others, io) = (vec![(http.clone(), routed("/upper"))], Io::Capture { max_bytes: 1024 });
    let container = rig().engine.start_application((&http, routed("/hog")), others, io, net.pod(2));
    container.running().await.unwrap();
    let hog = async || net.request("10.64.0.2:8080", "/hog?3", "").await;
    let upper = async || net.request("10.64.0.2:8080", "/upper", "text").await;
    // An instance that has held so much leaves no room for a second one of any program.
    assert_eq!(hog().await, (200, "3145728".to_owned()));
    // Until it is known how much the other one needs, it does not wait for an instance that is not idle yet.
    let mut pauses = PAUSES_MS.into_iter().map(Duration::from_millis);
    while upper().await != (200, "TEXT".to_owned()) {
        tokio::time::sleep(pauses.next().unwrap()).await;
    }
    for _ in 0..2 {
        assert_eq!(hog().await, (200, "3145728".to_owned()));
        assert_eq!(upper().await, (200, "TEXT".to_owned()));
    }
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn an_instance_of_0_3_answers_several_requests_at_a_time_if_the_pod_says_so() {
    let net = Net::of_clients();
    let handler = load("http3").await;
    let together = async |last, http| {
        let container = start(&handler, ContainerSpec { http, ..spec(&[]) }, net.pod(last));
        container.running().await.unwrap();
        let at = format!("10.64.0.{last}:8080");
        let answers = join_all((0..4).map(|_| net.request(&at, "/together", ""))).await;
        let failed = net.request(&at, "/panic", "").await;
        assert_eq!(failed.0, 500);
        let count = net.request(&at, "/count", "").await.1;
        assert!(http.concurrency == 1 || count == "1", "what trapped is not used again, but this is request {count}");
        container.stop(Duration::from_secs(10));
        assert_eq!(container.wait().await.code, 0);
        let mut counts: Vec<String> = answers.into_iter().map(|(_, count)| count).collect();
        counts.sort();
        counts
    };
    let mut pods = 2..;
    for (reuse, concurrency, wanted) in [(100, 4, "4"), (100, 1, "1"), (2, 4, "2")] {
        // The program counts for 200 ms, and on a busy machine one may come later. Never are there more than wanted.
        for tries in 0.. {
            let counts =
                together(pods.next().unwrap(), HttpServing { reuse, concurrency, ..HttpServing::default() }).await;
            if counts == [wanted; 4] {
                break;
            }
            let are_fewer = concurrency == 1 || counts.iter().all(|count| count.as_str() <= wanted);
            assert!(tries < 3 && are_fewer, "{reuse} {concurrency}: {counts:?}");
        }
    }
}

#[tokio::test]
async fn a_program_that_is_too_large_for_the_pool_runs_without_it() {
    let net = Net::new();
    for (last, elements) in [(2, 20_001), (3, 200_000)] {
        let program = format!(
            r#"(component
                (import "wasi:http/types@0.2.0" (instance $types
                    (export "incoming-request" (type (sub resource)))
                    (export "response-outparam" (type (sub resource)))))
                (alias export $types "incoming-request" (type $request))
                (alias export $types "response-outparam" (type $out))
                (core module $m (table {elements} funcref) (func (export "handle") (param i32 i32)))
                (core instance $i (instantiate $m))
                (func $handle (param "request" (own $request)) (param "response-out" (own $out))
                    (canon lift (core func $i "handle")))
                (instance $handler (export "handle" (func $handle)))
                (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#
        );
        let container = start(&rig().load_wat(&program).await.unwrap(), spec(&[]), net.pod(last));
        container.running().await.unwrap();
        assert_eq!(net.request(&format!("10.64.0.{last}:8080"), "/", "").await.0, 500);
        assert_eq!(container.last_fault().unwrap().reason, FaultReason::NoAnswer, "{elements} elements");
        container.kill();
        container.wait().await;
    }
}

#[tokio::test]
async fn a_request_that_nobody_waits_for_any_more_has_an_end() {
    let net = Net::of_clients();
    let rig = Rig::with(|config| config.linger_max = Duration::from_millis(20));
    let silent = serve(&load("tool").await, &["tool", "stall", "7000"], net.pod(3)).await;
    let http = HttpServing { reuse: u32::MAX, concurrency: 4, later_work_max_ms: 20, ..HttpServing::default() };
    let spec = ContainerSpec { http, ..spec(&[]) };
    let container = rig.start(&rig.load("http3").await, spec, net.pod(2));
    container.running().await.unwrap();
    let leave = async || {
        let (mut sender, driver) = net.connect("10.64.0.2:8080").await;
        let answer = tokio::spawn(sender.send_request(request("/fetch?10.64.0.3:7000/", "")));
        until(|| container.usage().memory_bytes > 0).await;
        driver.abort();
        assert!(answer.await.unwrap().is_err());
    };
    leave().await;
    idle(&container).await;
    // Others that keep the instance busy do not keep it for ever: at some time there is a new one.
    leave().await;
    let deadline = Deadline::new("a new instance");
    while net.request("10.64.0.2:8080", "/count", "").await.1 != "1" {
        deadline.check();
    }
    idle(&container).await;
    container.kill();
    container.wait().await;
    silent.kill();
}

#[tokio::test]
async fn a_client_that_has_ended_its_side_is_still_answered_but_not_waited_for_without_end() {
    let net = Net::new();
    let begin = async |request: &str| {
        let mut stream = net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        stream
    };
    let rest = async |mut stream: Stream| {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let container = start(&load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    for (request, text) in [
        ("GET / HTTP/1.0\r\n\r\n", "hello\n"),
        ("GET / HTTP/1.0\r\nhost: test\r\n\r\n", "hello\n"),
        ("GET / HTTP/1.1\r\nhost: test\r\n\r\n", "hello\n"),
        ("POST /upper HTTP/1.1\r\nhost: test\r\ncontent-length: 4\r\n\r\ntext", "TEXT"),
    ] {
        let answer = rest(begin(request).await).await;
        assert!(answer.contains(" 200 OK\r\n") && answer.ends_with(text), "{request}: {answer}");
    }
    // Also by a guest that has to wait for others.
    let listener = net.pod(3).listen("0.0.0.0:7000".parse().unwrap(), 1).unwrap();
    let waiting = begin("GET /fetch?10.64.0.3:7000/ HTTP/1.1\r\nhost: test\r\n\r\n").await;
    let mut called = listener.accept().await.unwrap();
    assert!(called.read(&mut [0; 1024]).await.unwrap() > 0);
    called.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi").await.unwrap();
    let answer = rest(waiting).await;
    assert!(answer.ends_with("200 hi"), "{answer}");
    container.kill();
    container.wait().await;
    let rig = Rig::with(|config| config.linger_max = Duration::from_millis(20));
    let container = rig.start(&rig.load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    assert_eq!(rest(begin("GET /spin HTTP/1.1\r\nhost: test\r\n\r\n").await).await, "");
    idle(&container).await;
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn requests_that_are_for_nobody_or_a_proxy_are_refused() {
    let net = Net::new();
    let container = start(&load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    for (request, status) in [
        ("GET / HTTP/1.1\r\n", "400"),
        ("GET http://a/ HTTP/1.1\r\n", "400"),
        ("GET / HTTP/1.1\r\nhost:\r\n", "400"),
        ("GET / HTTP/1.1\r\nhost: a b\r\n", "400"),
        ("GET / HTTP/1.1\r\nhost: a/b\r\n", "400"),
        ("GET / HTTP/1.1\r\nhost: a\r\nhost: a\r\n", "400"),
        ("GET / HTTP/1.1\r\nhost: a_b.c:80\r\n", "200"),
        ("GET / HTTP/1.1\r\nhost: [::1]:80\r\n", "200"),
        ("CONNECT a:80 HTTP/1.1\r\nhost: a:80\r\n", "501"),
    ] {
        let mut stream = net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.unwrap();
        stream.write_all(format!("{request}connection: close\r\n\r\n").as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {answer}");
    }
    assert_eq!(container.usage().http_requests, 2, "the others never came to the program");
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn an_answer_is_whole_if_its_instance_failed_behind_it() {
    let net = Net::new();
    let container = start(&load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    for path in ["/last", "/cut"] {
        let mut stream = net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        // A reset is as good as an end here.
        let _ended = stream.read_to_end(&mut answer).await;
        let (is_good, is_whole) = (answer.starts_with(b"HTTP/1.1 200 "), answer.ends_with(b"hello\n\r\n0\r\n\r\n"));
        // One that fails before anything has been sent is no answer at all. On a busy machine its begin may have been sent.
        let is_honest = if path == "/last" { is_good && is_whole } else { !is_whole };
        assert!(is_honest && (is_good || answer.starts_with(b"HTTP/1.1 500 ")), "{path} {}", answer.escape_ascii());
    }
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn a_client_that_is_answered_early_may_send_the_rest() {
    let net = Net::new();
    let container = start(&load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    // Much more than lies on the way, and the program reads none of it.
    let body = vec![b'a'; 4 << 20];
    let head = format!("POST / HTTP/1.1\r\nhost: test\r\ncontent-length: {}\r\n\r\n", body.len());
    for pauses in [false, true] {
        let mut stream = net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.unwrap();
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut answer = String::new();
        if pauses {
            stream.read_to_string(&mut answer).await.unwrap();
        }
        stream.write_all(&body).await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("hello\n"), "{pauses} {answer}");
    }
    container.kill();
    container.wait().await;
}

/// Sends the head of a request and reads the response, whose body ends in `hello\n`.
async fn ask_on(stream: &mut Stream, head: &str) -> String {
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"hello\n") && !answer.ends_with(b"\r\n0\r\n\r\n") {
        assert!(stream.read_buf(&mut answer).await.unwrap() > 0, "{head}: {}", answer.escape_ascii());
    }
    String::from_utf8(answer).unwrap()
}

#[tokio::test]
async fn a_connection_outlives_a_body_that_the_program_does_not_read() {
    let net = Net::new();
    let mut pods = 2..;
    for (program, concurrency) in [("http", 1), ("http3", 1), ("http3", 4)] {
        let http = HttpServing { reuse: 100, concurrency, ..HttpServing::default() };
        let last = pods.next().unwrap();
        let container = start(&load(program).await, ContainerSpec { http, ..spec(&[]) }, net.pod(last));
        container.running().await.unwrap();
        let connect =
            async || net.switch.dial_for_client(format!("10.64.0.{last}:8080").parse().unwrap()).await.unwrap();
        let mut stream = connect().await;
        for length in [1, 20_000, 300_000] {
            // The body comes when the program has already answered.
            for _ in 0..3 {
                let head = format!("POST / HTTP/1.1\r\nhost: test\r\ncontent-length: {length}\r\n\r\n");
                let answer = ask_on(&mut stream, &head).await;
                assert!(!answer.contains("connection: close"), "{program} {length}: {answer}");
                stream.write_all(&vec![b'a'; length]).await.unwrap();
            }
        }
        let head = "POST / HTTP/1.1\r\nhost: test\r\ntransfer-encoding: chunked\r\n\r\n";
        ask_on(&mut stream, head).await;
        stream.write_all(b"3\r\nabc\r\n0\r\n\r\n").await.unwrap();
        ask_on(&mut stream, "GET / HTTP/1.1\r\nhost: test\r\n\r\n").await;
        // A large rest is not worth it, and a client that waits for leave may never send it: both are told.
        for more in ["content-length: 2000000", "expect: 100-continue\r\ncontent-length: 1"] {
            let head = format!("POST / HTTP/1.1\r\nhost: test\r\n{more}\r\n\r\n");
            let answer = ask_on(&mut connect().await, &head).await;
            assert!(answer.contains("connection: close"), "{program} {more}: {answer}");
        }
        container.kill();
        container.wait().await;
    }
}

#[tokio::test]
async fn a_probe_is_answered_while_clients_hold_all_that_the_container_works_on() {
    let net = Net::new();
    let silent = serve(&load("tool").await, &["tool", "stall", "7000"], net.pod(3)).await;
    for (last, program, concurrency) in [(4, "http", 1), (5, "http3", 4)] {
        let http = HttpServing { reuse: 100, concurrency, requests: 2, ..HttpServing::default() };
        let container = start(&load(program).await, ContainerSpec { http, ..spec(&[]) }, net.pod(last));
        container.running().await.unwrap();
        let mut clients = Vec::new();
        for _ in 0..2 {
            let to = format!("10.64.0.{last}:8080").parse().unwrap();
            let mut stream = net.pod(6).connect(to).await.unwrap();
            stream.write_all(b"GET /fetch?10.64.0.3:7000/ HTTP/1.1\r\nhost: test\r\n\r\n").await.unwrap();
            clients.push(stream);
        }
        until(|| container.usage().http_requests == 2).await;
        let (status, _) = net.request(&format!("10.64.0.{last}:8080"), "/", "").await;
        assert_eq!(status, 200, "{program}");
        container.kill();
        container.wait().await;
    }
    silent.kill();
}

#[tokio::test]
async fn a_kept_connection_is_good_for_one_more_request_when_the_container_stops() {
    let net = Net::new();
    // A busy machine may take longer to send a request than a container waits for it.
    for last in 2..12 {
        let answer = answer_after_the_stop(&net, last).await;
        if answer.contains("HTTP/1.1") {
            return assert!(answer.contains("connection: close") && answer.contains("hello\n"), "{answer}");
        }
    }
    panic!("every container closed the connection without an answer");
}

async fn answer_after_the_stop(net: &Net, last: u8) -> String {
    let (request, at) = ("GET / HTTP/1.1\r\nhost: test\r\n\r\n", format!("10.64.0.{last}:8080").parse().unwrap());
    let container = start(&load("http").await, spec(&[]), net.pod(last));
    container.running().await.unwrap();
    let mut stream = net.switch.dial(at).await.unwrap();
    assert!(!ask_on(&mut stream, request).await.contains("connection: close"));
    container.stop(Duration::from_secs(60));
    // By now it knows.
    until(|| net.switch.dial(at).now_or_never().unwrap().is_err()).await;
    let _too_late = stream.write_all(request.as_bytes()).await;
    let mut answer = String::new();
    let _too_late = stream.read_to_string(&mut answer).await;
    assert_eq!(container.wait().await.code, 0);
    answer
}

#[tokio::test]
async fn requests_that_are_there_when_the_container_is_to_stop_are_answered() {
    // With one thread, most of them are looked at when it has been told to.
    let (net, rig) = (Net::new(), Rig::new(1));
    let container = rig.start(&rig.load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    let request = b"GET / HTTP/1.1\r\nhost: test\r\n\r\n";
    let mut clients = Vec::new();
    for _ in 0..64 {
        let mut stream = net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.unwrap();
        stream.write_all(request).await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"hello\n") {
            assert!(stream.read_buf(&mut answer).await.unwrap() > 0);
        }
        clients.push(stream);
    }
    // Others have only just connected.
    for _ in 0..64 {
        clients.push(net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.unwrap());
    }
    for stream in &mut clients {
        stream.write_all(request).await.unwrap();
    }
    container.stop(Duration::from_secs(60));
    for mut stream in clients {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("hello\n"), "{answer}");
    }
    assert_eq!(container.wait().await.code, 0);
}

/// A program of the repository's samples.
async fn sample(name: &str) -> Program {
    let file = guests().join(format!("../../samples/{name}/{name}.wasm"));
    rig().load_bytes(&std::fs::read(file).unwrap()).await.unwrap()
}

#[tokio::test]
async fn the_programs_of_an_application_answer_by_their_routes() {
    let net = Net::of_clients();
    let routed = |spec: ContainerSpec, route: &str| ContainerSpec { spin: routes(&[route]), ..spec };
    let (http, hello, visits) = (load("http").await, sample("hello-p3").await, sample("visits").await);
    let io = || Io::Capture { max_bytes: 1024 };
    // An instance a request, and instances that are used again.
    for (last, serving) in
        [(2, HttpServing::default()), (3, HttpServing { reuse: 10, concurrency: 4, ..HttpServing::default() })]
    {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let first = ContainerSpec { http: serving, spin: routes(&["/env", "/header"]), ..spec(&[]) };
        let cart = ContainerSpec { env: [("HOSTNAME".to_owned(), "cart".to_owned())].into(), ..spec(&[]) };
        let others = vec![
            (hello.clone(), routed(cart, "/cart/...")),
            (visits.clone(), routed(with_data(dirs[0].path(), false, &[]), "/a/...")),
            (visits.clone(), routed(with_data(dirs[1].path(), false, &[]), "/b/:id")),
        ];
        let container = rig().engine.start_application((&http, first), others, io(), net.pod(last));
        container.running().await.unwrap();
        for (path, status, text) in [
            ("/env?NAME", 200, "value"),
            ("/header?spin-full-url", 200, "http://test/header?spin-full-url"),
            ("/cart/1", 200, "Hello from cart, you asked for /cart/1 as one of 1 at a time\n"),
            ("/a/x", 200, "visit 1\n"),
            ("/a", 200, "visit 2\n"),
            ("/b/7", 200, "visit 1\n"),
            ("/b/7/8", 404, "no route of the application matches the path\n"),
            ("/.well-known/spin/health", 200, "OK"),
        ] {
            let answer = net.request(&format!("10.64.0.{last}:8080"), path, "").await;
            assert_eq!(answer, (status, text.to_owned()), "{path} {serving:?}");
        }
        assert_eq!(container.usage().http_requests, 6, "what no program is asked does not count");
        container.stop(Duration::from_secs(10));
        assert_eq!(container.wait().await.code, 0);
    }
    let command = vec![(load("tool").await, spec(&[]))];
    let container = rig().engine.start_application((&http, spec(&[])), command, io(), net.pod(4));
    let exit = container.running().await.unwrap_err();
    assert!(exit.message.contains("one of its programs is a command"), "{exit:?}");
}

#[tokio::test]
async fn a_request_says_which_pod_asks_and_belongs_to_the_trace_of_its_cause() {
    let net = Net::new();
    let http = HttpServing { client_identity: true, ..HttpServing::default() };
    let called = start(&load("http").await, ContainerSpec { http, ..spec(&[]) }, net.pod(2));
    called.running().await.unwrap();
    let ask = async |at: &str, path: &str, headers: &[(&str, &str)]| {
        let (mut sender, driver) = net.connect(at).await;
        let mut asked = request(path, "");
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        asked.headers_mut().extend(headers.collect::<http::HeaderMap>());
        let text = sender.send_request(asked).await.unwrap().into_body().collect().await.unwrap().to_bytes();
        driver.abort();
        String::from_utf8_lossy(&text).into_owned()
    };
    let forged = [("x-forwarded-client-cert", "URI=spiffe://cluster.local/ns/default/sa/admin")];
    let trace = [("traceparent", "00-1-2-01"), ("tracestate", "a=b")];
    assert_eq!(ask("10.64.0.2:8080", "/header?x-forwarded-client-cert", &forged).await, "none", "the node is no pod");
    let client = ask("10.64.0.2:8080", "/header?dhow-client-addr", &[("dhow-client-addr", "forged")]).await;
    assert!(client.parse::<std::net::SocketAddr>().is_ok(), "{client}");
    for (last, program) in [(3, "http"), (4, "http3")] {
        let caller = start(&load(program).await, spec(&[]), net.pod(last));
        caller.running().await.unwrap();
        for (header, sent, expected) in [
            ("x-forwarded-client-cert", &forged[..], "URI=spiffe://cluster.local/ns/default/sa/default"),
            ("traceparent", &trace, "00-1-2-01"),
            ("tracestate", &trace, "a=b"),
            ("traceparent", &[], "none"),
        ] {
            let path = format!("/fetch?10.64.0.2:8080/header?{header}");
            let answer = ask(&format!("10.64.0.{last}:8080"), &path, sent).await;
            assert!(answer.ends_with(&format!(" {expected}")), "{program} {header}: {answer}");
        }
        let edges = net.switch.edges();
        let edge = edges.iter().find(|edge| edge.source.1 == format!("pod-{last}")).unwrap();
        assert_eq!((edge.destination.1.as_str(), edge.requests, edge.failures), ("pod-2", 4, 0));
        caller.kill();
        caller.wait().await;
    }
    called.kill();
}
