//! Memory that the host keeps for a guest counts toward its container's limit, and callers cannot turn that against it.

mod cases;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use dhow_engine::{ApiAnswer, ApiCall, ApiKind, ApiSelection, ApiWatch, ClusterApi, Container, HostInterface, Io};
use dhow_runtime_contract::{ContainerSpec, ExitReason, HttpServing, SpinComponent, SpinTrigger};
use dhow_switch::{PodNet, Stream};
use dhow_testing::{Server, ServerKind, ServerOptions};
use dhow_types::Uid;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::brokers::logged;
use crate::rig::{Net, Rig, load, memory_limit, output, rig, spec, until, with_data};
use cases::{CASES, KILLED, PREVIEW1, REQUESTS};

const LIMIT: u64 = 32 << 20;
/// Selects cases, separated by commas, which then run in the test's own process.
const CASE_VARIABLE: &str = "DHOW_TEST_HOARD";
/// The case of an application with many triggers.
const TRIGGERS: &str = "triggers";
const PROCESSES: usize = 4;

/// Resident memory is measured, so the cases run in child processes, one at a time in each.
#[tokio::test]
async fn no_resource_type_grows_the_process_by_twice_the_limit() {
    if let Ok(names) = env::var(CASE_VARIABLE) {
        let rig = Rig::with(|config| {
            config.workers = Some(1);
            config.cluster_api = Some(Arc::new(SilentApi));
            // Opening it creates a new pseudo-terminal.
            config.interfaces.push(HostInterface::serial_port("line", "/dev/ptmx"));
        });
        let _loaded = rig.load("hoard").await;
        for name in names.split(',') {
            if name == TRIGGERS { run_triggers(&rig).await } else { run_case(&rig, name).await }
        }
        return;
    }
    let _compiled = (load("hoard").await, load("hoard_http").await);
    let run = |first: usize| async move {
        let names = CASES.iter().map(|case| case.0).chain([TRIGGERS]);
        let names = names.skip(first).step_by(PROCESSES).collect::<Vec<_>>().join(",");
        let mut child = tokio::process::Command::new(env::current_exe().unwrap());
        child.args(["--exact", "host_memory::no_resource_type_grows_the_process_by_twice_the_limit", "--nocapture"]);
        let output = child.env(CASE_VARIABLE, names).kill_on_drop(true).output().await.unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        // A case without its server must be visible too.
        for line in text.lines().filter(|line| line.contains("SKIPPED ")) {
            dhow_testing::skip(line.rsplit("): ").next().unwrap());
        }
        if text.contains("1 passed") { String::new() } else { text }
    };
    let failures: String = join_all((0..PROCESSES).map(run)).await.concat();
    assert!(failures.is_empty(), "{failures}");
}

#[allow(clippy::print_stderr, reason = "the figures explain a failure")]
async fn run_case(rig: &Rig, name: &str) {
    let (_, expected, _) = CASES.iter().find(|case| case.0 == name).unwrap();
    eprint!("{name}: ");
    let (net, data) = (Net::of_clients(), tempfile::tempdir().unwrap());
    let server = match server_for(name).map(|(kind, options)| Server::start_with(kind, options)) {
        Some(None) => return,
        server => server.flatten(),
    };
    let _cache = server.as_ref().map(|server| net.forward("cache", 6379, server.port()));
    let _web = serve_endless_bodies(&net.pod(3));
    let spec = case_spec(name, data.path(), server.as_ref());
    let program = match name {
        PREVIEW1 => rig.load_wat(include_str!("host_memory/listings.wat")).await.unwrap(),
        REQUESTS => rig.load("hoard_http").await,
        _ => rig.load("hoard").await,
    };

    // Memory that earlier cases have freed would hide growth.
    #[cfg(target_env = "gnu")]
    // SAFETY: it has no preconditions.
    let _trimmed = unsafe { libc::malloc_trim(0) };
    let before = resident_bytes();
    let container = rig.start(&program, spec, net.pod(2));
    let end =
        async { if name == REQUESTS { hoard_requests(&net, &container).await } else { end_of(&container).await } };
    let (mut grown, mut shown) = (0_u64, 0_u64);
    let exceeded = async {
        while grown < 2 * LIMIT {
            grown = grown.max(resident_bytes().saturating_sub(before));
            shown = shown.max(container.usage().memory_bytes);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let end = tokio::select! {
        end = end => end,
        () = exceeded => format!("grew by twice the limit: {}", output(&container)),
    };
    eprintln!("grew by {} MiB, showed {} MiB: {end:?}", grown >> 20, shown >> 20);
    assert!(grown < 2 * LIMIT && grown < shown + LIMIT / 4 && (end.contains(expected) || end.starts_with(KILLED)));
    container.kill();
    container.wait().await;
    until(|| rig.engine.memory().held() == 0).await;
}

fn server_for(case: &str) -> Option<(ServerKind, ServerOptions)> {
    let kind = match case {
        "mysql" => ServerKind::MariaDb,
        "postgres" => ServerKind::Postgres,
        "redis" | "p2-tls" => ServerKind::Redis,
        _ => return None,
    };
    Some((kind, ServerOptions { tls_name: (case == "p2-tls").then_some("cache"), config: "" }))
}

fn case_spec(case: &str, data: &Path, server: Option<&Server>) -> ContainerSpec {
    fs::write(data.join("large"), vec![1; 1 << 20]).unwrap();
    let mut env = vec![("LARGE".to_owned(), "x".repeat(100 << 10))];
    if case.ends_with("listings") {
        fs::create_dir(data.join("names")).unwrap();
        (0..500).for_each(|number| fs::write(data.join(format!("names/{number:0250}")), "").unwrap());
    } else if case == "p2-tls" {
        fs::copy(server.unwrap().ca_file(), data.join("ca")).unwrap();
        env.push(("SSL_CERT_FILE".to_owned(), "/data/ca".to_owned()));
    }
    ContainerSpec {
        env: env.into(),
        bounds: memory_limit(LIMIT),
        stores: Some(data.join("stores")),
        api_access: Some("/api".to_owned()),
        extended_resources: vec!["serial.dhow.dev/line".to_owned()],
        http: HttpServing { reuse: 1_000_000, ..HttpServing::default() },
        ..with_data(data, false, &["hoard", case])
    }
}

/// Waits until the guest has been refused or has ended, and returns why.
async fn end_of(container: &Container) -> String {
    let end = tokio::select! {
        exit = container.wait() => format!("{:?}: {}", exit.reason, exit.message),
        () = until(|| output(container).split_once("refused").is_some_and(|(_, why)| why.ends_with('\n'))) => output(container),
    };
    assert!(output(container).starts_with("created"), "{end}");
    end
}

/// Sends large requests to an instance that keeps them, until one fails.
async fn hoard_requests(net: &Net, container: &Container) -> String {
    container.running().await.unwrap();
    let (path, body) = (format!("/{}", "x".repeat(40 << 10)), "x".repeat(10 << 10));
    while net.request("10.64.0.2:8080", &path, &body).await.0 == 200 {}
    logged(container, "\n").await;
    output(container)
}

fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
}

/// Answers each request with a body that never ends. For trailers, the client reads on, so it pauses after 1 MiB.
fn serve_endless_bodies(pod: &PodNet) -> JoinSet<()> {
    static BODY: [u8; 1 << 20] = [0; 1 << 20];
    let listener = pod.listen((pod.ip(), 80).into(), 4096).unwrap();
    async fn answer(mut stream: Stream) -> std::io::Result<usize> {
        stream.read_u8().await?;
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1000000000\r\n\r\n").await?;
        stream.write_all(&BODY).await?;
        stream.read_to_end(&mut Vec::new()).await
    }
    JoinSet::from_iter([async move {
        let mut answers = JoinSet::new();
        while let Ok(stream) = listener.accept().await {
            answers.spawn(answer(stream));
        }
    }])
}

/// A cluster in which nothing happens.
#[derive(Debug)]
struct SilentApi;

impl ClusterApi for SilentApi {
    fn call(&self, _: &Uid, _: &ApiKind, _: ApiCall) -> ApiAnswer {
        Box::pin(std::future::pending())
    }

    #[allow(clippy::disallowed_methods, reason = "nothing is sent")]
    fn watch(&self, _: &Uid, _: &ApiKind, selection: ApiSelection) -> ApiWatch {
        let (sender, events) = tokio::sync::mpsc::channel(1);
        let follow = async move {
            sender.closed().await;
            drop(selection);
        };
        ApiWatch { events, source: JoinSet::from_iter([follow]) }
    }
}

fn small(args: &[&str]) -> ContainerSpec {
    ContainerSpec { bounds: memory_limit(4 << 20), ..spec(args) }
}

#[tokio::test]
async fn callers_that_do_not_read_cannot_get_a_server_killed() {
    let net = Net::new();
    let server = rig().start(&load("hoard").await, small(&["hoard", "p2-server"]), net.pod(2));
    logged(&server, "listening").await;
    // No guest makes these calls, so the server pays for the buffers, as it does for callers on other nodes.
    let (caller, to, mut open) = (net.pod(3), "10.64.0.2:9000".parse().unwrap(), Vec::new());
    while let Ok(mut stream) = caller.connect(to).await
        && stream.read_u8().await.is_ok()
    {
        open.push(stream);
    }
    let used = server.usage().memory_bytes;
    assert!(open.len() == 2048 && (4 << 20..12 << 20).contains(&used), "{} connections, {used} bytes", open.len());
    let mut probe = net.switch.dial(to).await.unwrap();
    assert_eq!(probe.read_u8().await.unwrap(), b'x');
}

#[tokio::test]
async fn unread_responses_make_clients_wait_but_fail_no_probe() {
    let (queue_max, stall_grace) = (Duration::from_millis(300), Duration::from_secs(75));
    let (rig, net) =
        (Rig::with(|config| (config.queue_max, config.stall_grace) = (queue_max, stall_grace)), Net::new());
    let server = rig.start(&rig.load("hoard_http").await, small(&[]), net.pod(2));
    server.running().await.unwrap();
    assert_eq!(net.request("10.64.0.2:8080", "/fields", "").await.0, 500);
    logged(&server, "handles, headers and buffers").await;
    let caller = net.pod(3);
    let call = async || {
        let (mut stream, mut head) = (caller.connect("10.64.0.2:8080".parse().unwrap()).await.unwrap(), [0; 12]);
        stream.write_all(b"GET /large HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let is_accepted = stream.read_exact(&mut head).await.is_ok() && head.ends_with(b"200");
        // The head comes first. Without this wait, instances overlap, and some trap before they write their body.
        (is_accepted && stream.read_exact(&mut [0; 1024]).await.is_ok()).then_some(stream)
    };
    let mut open = Vec::new();
    for _ in 0..8 {
        open.extend(call().await);
    }
    assert!((3..8).contains(&open.len()) && server.usage().memory_bytes >= 2 << 20, "{}", open.len());
    assert_eq!(net.request("10.64.0.2:8080", "/large", "").await.0, 200, "{}", output(&server));
    drop(open);
    until(|| server.usage().memory_bytes == 0).await;
    assert!(call().await.is_some(), "{}", output(&server));
}

#[tokio::test]
async fn unread_responses_give_way_to_new_requests() {
    let (rig, net) = (Rig::with(|config| config.stall_grace = Duration::from_millis(100)), Net::of_clients());
    let limited = ContainerSpec { bounds: memory_limit(16 << 20), ..spec(&[]) };
    let server = rig.start(&rig.load("hoard_http").await, limited, net.pod(2));
    server.running().await.unwrap();
    let (caller, mut open) = (net.pod(3), Vec::new());
    for _ in 0..40 {
        let (mut stream, mut head) = (caller.connect("10.64.0.2:8080".parse().unwrap()).await.unwrap(), Vec::new());
        stream.write_all(b"GET /large HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
        (&mut stream).take(1024).read_to_end(&mut head).await.unwrap();
        assert!(!head.starts_with(b"HTTP/1.1 503"), "{}", output(&server));
        open.push(stream);
    }
    assert_eq!(net.request("10.64.0.2:8080", "/", "").await.0, 200, "{}", output(&server));
}

#[tokio::test]
async fn a_node_without_memory_kills_the_container_that_holds_handles() {
    let (rig, net) = (Rig::new(1), Net::new());
    rig.engine.memory().set_max(LIMIT);
    let hoarder = rig.start(&rig.load("hoard").await, spec(&["hoard", "p2-bodies"]), net.pod(2));
    let exit = tokio::select! {
        exit = hoarder.wait() => exit,
        () = until(|| hoarder.usage().memory_bytes > 2 * LIMIT) => panic!("it goes on"),
    };
    assert!(exit.reason == ExitReason::OomKilled && exit.message.contains("the node ran out"), "{exit:?}");
    until(|| rig.engine.memory().held() == 0).await;
}

/// Answers each command of a Redis subscriber with a confirmation and more large messages than it can queue.
fn flood_subscribers(pod: &PodNet) -> JoinSet<()> {
    static PAYLOAD: [u8; 3 << 20] = [b'x'; 3 << 20];
    let listener = pod.listen((pod.ip(), 6379).into(), 4096).unwrap();
    async fn flood(mut stream: Stream) -> std::io::Result<()> {
        stream.read_u8().await?;
        stream.write_all(b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n").await?;
        loop {
            stream.write_all(format!("*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n${}\r\n", PAYLOAD.len()).as_bytes()).await?;
            stream.write_all(&PAYLOAD).await?;
            stream.write_all(b"\r\n").await?;
        }
    }
    JoinSet::from_iter([async move {
        let mut floods = JoinSet::new();
        while let Ok(stream) = listener.accept().await {
            floods.spawn(flood(stream));
        }
    }])
}

/// A Redis handler that never returns, so that its messages wait.
const STUCK_HANDLER: &str = r#"(component
    (import "wasi:io/poll@0.2.0" (instance $poll
        (export "pollable" (type $p (sub resource)))
        (export "[method]pollable.block" (func (param "self" (borrow $p))))))
    (alias export $poll "pollable" (type $pollable))
    (import "wasi:clocks/monotonic-clock@0.2.0" (instance $clock
        (export "pollable" (type $p (eq $pollable)))
        (export "subscribe-duration" (func (param "when" u64) (result (own $p))))))
    (core func $block (canon lower (func $poll "[method]pollable.block")))
    (core func $after (canon lower (func $clock "subscribe-duration")))
    (core module $m
        (import "" "block" (func $block (param i32))) (import "" "after" (func $after (param i64) (result i32)))
        (memory (export "memory") 50)
        (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 0))
        (func (export "handle") (param i32 i32) (result i32) (call $block (call $after (i64.const 3600000000000))) unreachable))
    (core instance $m (instantiate $m (with "" (instance (export "block" (func $block)) (export "after" (func $after))))))
    (type $error (enum "success" "error"))
    (func $handle (param "message" (list u8)) (result (result (error $error)))
        (canon lift (core func $m "handle") (memory (core memory $m "memory")) (realloc (core func $m "realloc"))))
    (instance (export "fermyon:spin/inbound-redis") (export "error" (type $error)) (export "handle-message" (func $handle))))"#;

/// Four components with five triggers each.
#[allow(clippy::print_stderr, reason = "the figures explain a failure")]
async fn run_triggers(rig: &Rig) {
    let net = Net::new();
    let _server = flood_subscribers(&net.pod(3));
    let program = rig.load_wat(STUCK_HANDLER).await.unwrap();
    let trigger = SpinTrigger::Redis { address: "redis://10.64.0.3".into(), channel: "c".into() };
    let spin = Some(Arc::new(SpinComponent { triggers: vec![trigger; 5], ..Default::default() }));
    let spec = ContainerSpec { spin, bounds: memory_limit(LIMIT), ..spec(&[]) };
    let others = vec![(program.clone(), spec.clone()); 3];
    let (before, io) = (resident_bytes(), Io::Capture { max_bytes: 64 << 10 });
    let container = rig.engine.start_application((&program, spec), others, io, net.pod(2));
    let (mut grown, mut shown) = (0, 0);
    until(|| {
        (grown, shown) =
            (grown.max(resident_bytes().saturating_sub(before)), shown.max(container.usage().memory_bytes));
        // Messages alone stay below the limit, and the refusals can all come before the first handler has started.
        grown > 4 * LIMIT || (shown >= LIMIT && output(&container).matches("memory limit").count() >= 20)
    })
    .await;
    eprintln!("{TRIGGERS}: grew by {} MiB, showed {} MiB: {:.500}", grown >> 20, shown >> 20, output(&container));
    // Instances, their calls, messages and sockets have a budget each.
    assert!(grown < 4 * LIMIT && (LIMIT..4 * LIMIT).contains(&shown));
    container.kill();
    container.wait().await;
    until(|| rig.engine.memory().held() == 0).await;
}

/// An HTTP handler of 8 MiB that reads its path, writes 1 MiB, and waits for an hour.
const WAITING_HANDLER: &str = r#"(component
    (import "wasi:io/poll@0.2.0" (instance $poll
        (export "pollable" (type $p (sub resource)))
        (export "[method]pollable.block" (func (param "self" (borrow $p))))))
    (alias export $poll "pollable" (type $pollable))
    (import "wasi:clocks/monotonic-clock@0.2.0" (instance $clock
        (export "pollable" (type $p (eq $pollable)))
        (export "subscribe-duration" (func (param "when" u64) (result (own $p))))))
    (import "wasi:http/types@0.2.0" (instance $types
        (export "incoming-request" (type $r (sub resource)))
        (export "response-outparam" (type (sub resource)))
        (export "[method]incoming-request.path-with-query" (func (param "self" (borrow $r)) (result (option string))))))
    (alias export $types "incoming-request" (type $request))
    (alias export $types "response-outparam" (type $out))
    (core module $libc (memory (export "memory") 128)
        (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 16)))
    (core instance $libc (instantiate $libc))
    (alias core export $libc "memory" (core memory $memory))
    (alias core export $libc "realloc" (core func $realloc))
    (core func $block (canon lower (func $poll "[method]pollable.block")))
    (core func $after (canon lower (func $clock "subscribe-duration")))
    (core func $path (canon lower (func $types "[method]incoming-request.path-with-query") (memory $memory) (realloc $realloc)))
    (core module $m
        (import "" "memory" (memory 1)) (import "" "path" (func $path (param i32 i32)))
        (import "" "block" (func $block (param i32))) (import "" "after" (func $after (param i64) (result i32)))
        (func (export "handle") (param i32 i32)
            (call $path (local.get 0) (i32.const 0))
            (memory.fill (i32.const 0) (i32.const 1) (i32.const 0x100000))
            (call $block (call $after (i64.const 3600000000000)))))
    (core instance $m (instantiate $m (with "" (instance (export "memory" (memory $memory))
        (export "path" (func $path)) (export "block" (func $block)) (export "after" (func $after))))))
    (func $handle (param "request" (own $request)) (param "response-out" (own $out)) (canon lift (core func $m "handle")))
    (instance (export "wasi:http/incoming-handler@0.2.0") (export "handle" (func $handle))))"#;

#[tokio::test]
async fn a_waiting_request_is_charged_for_the_pages_that_it_has_written() {
    let (net, mut open) = (Net::new(), Vec::new());
    let limited = ContainerSpec { bounds: memory_limit(23 << 20), ..spec(&[]) };
    let server = rig().start(&rig().load_wat(WAITING_HANDLER).await.unwrap(), limited, net.pod(2));
    server.running().await.unwrap();
    let caller = net.pod(3);
    for count in 1..=3 {
        let before = server.usage().memory_bytes;
        let mut stream = caller.connect("10.64.0.2:8080".parse().unwrap()).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        open.push(stream);
        // Huge pages would round the written part up.
        until(|| (1 << 20..3 << 20).contains(&server.usage().memory_bytes.saturating_sub(before))).await;
        assert_eq!(server.usage().http_requests, count);
    }
    server.kill();
    server.wait().await;
    until(|| server.usage().memory_bytes == 0).await;
}

#[tokio::test]
async fn the_deep_part_of_a_stack_counts_toward_the_limit() {
    let module = r#"(module (memory (export "memory") 1)
        (func $deep (param i32) (result i32) (if (result i32) (local.get 0)
            (then (i32.add (local.get 0) (call $deep (i32.sub (local.get 0) (i32.const 1))))) (else (i32.const 0))))
        (func (export "_start") (drop (call $deep (i32.const 150000))) (loop (br 0))))"#;
    let limited = ContainerSpec { bounds: memory_limit(1 << 20), ..spec(&[]) };
    let container = rig().start(&rig().load_wat(module).await.unwrap(), limited, Net::new().pod(2));
    let exit = tokio::time::timeout(Duration::from_secs(60), container.wait()).await.unwrap();
    assert_eq!(exit.reason, ExitReason::OomKilled, "{exit:?}");
}
