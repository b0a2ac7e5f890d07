//! Tests that misbehaving guests do not affect their neighbors.

use std::time::Instant;

use dhow_engine::{Container, Io};
use dhow_runtime_contract::{Bounds, ContainerSpec, Exit, ExitReason, HttpServing, LogConfig};
use dhow_testing::Deadline;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::rig::{Net, Rig, cpu_limit, guests, memory_limit, output, request, spec, until, with_data};

/// A node of its own: its threads, its network, its files.
struct Node {
    rig: Rig,
    net: Net,
}

impl Node {
    fn new(workers: usize) -> Self {
        Self { rig: Rig::new(workers), net: Net::of_clients() }
    }

    /// Starts a program in a pod of its own.
    async fn start(&self, name: &str, last: u8, spec: ContainerSpec) -> Container {
        self.rig.start(&self.rig.load(name).await, spec, self.net.pod(last))
    }

    async fn run(&self, name: &str, spec: ContainerSpec) -> (Exit, String) {
        let container = self.start(name, 200, spec).await;
        let exit = container.wait().await;
        (exit, output(&container))
    }

    /// Asks an HTTP container; gives the status.
    async fn ask(&self, last: u8, path: &str) -> u16 {
        self.net.request(&format!("10.64.0.{last}:8080"), path, "").await.0
    }
}

#[tokio::test]
async fn what_cannot_go_on_says_why() {
    let node = Node::new(2);
    let limited = ContainerSpec { bounds: memory_limit(16 << 20), ..spec(&[]) };
    for (name, spec, code, reason, message) in [
        ("recursion.wat", spec(&[]), 139, ExitReason::Error, "call stack exhausted"),
        ("trap-in-init.wat", spec(&[]), 134, ExitReason::Error, "`unreachable` instruction"),
        ("memories.wat", spec(&[]), 128, ExitReason::ContainerCannotRun, "memory count too high"),
        ("allocations.wat", limited, 137, ExitReason::OomKilled, "memory limit of 16777216 bytes"),
    ] {
        let (exit, _) = node.run(name, spec).await;
        assert_eq!((exit.code, exit.reason), (code, reason), "{name}: {exit:?}");
        assert!(exit.message.contains(message), "{name}: {}", exit.message);
    }
}

#[tokio::test]
async fn when_the_node_runs_out_of_memory_who_is_most_over_its_request_ends() {
    let node = Node::new(2);
    node.rig.engine.memory().set_max(64 << 20);
    let good = node
        .start(
            "http",
            2,
            ContainerSpec { bounds: Bounds { memory_request: Some(8 << 20), ..Bounds::default() }, ..spec(&[]) },
        )
        .await;
    good.running().await.unwrap();
    // It takes more and more, without a limit of its own.
    let bad = node.start("allocations.wat", 3, spec(&[])).await;
    let neighbour = async {
        let deadline = Deadline::new("the allocating container to be killed");
        loop {
            deadline.check();
            assert_eq!(node.ask(2, "/").await, 200);
        }
    };
    let exit = tokio::select! {
        exit = bad.wait() => exit,
        () = neighbour => unreachable!("it asks for ever"),
    };
    assert_eq!((exit.code, exit.reason), (137, ExitReason::OomKilled), "{exit:?}");
    assert!(exit.message.starts_with("the node ran out of memory: "), "{}", exit.message);
    // What it held comes back, if not all before its end is known.
    until(|| node.rig.engine.memory().held() == 0).await;
    assert_eq!(good.usage().http_failures, 0);
    good.kill();
    assert_eq!(good.wait().await.reason, ExitReason::Killed);
}

#[tokio::test]
async fn half_a_program_and_compiled_code_are_refused_by_name() {
    let node = Node::new(1);
    let whole = std::fs::read(guests().join("tool.wasm")).unwrap();
    // What `wasmtime compile` writes begins with the head of an ELF file of an operating system of its own.
    let mut compiled = b"\x7fELF\x02\x01\x01\xc8".to_vec();
    compiled.resize(4096, 0);
    for (name, bytes, message) in
        [("half", &whole[..whole.len() / 2], "truncated after"), ("compiled", &compiled, "precompiled code")]
    {
        let error = node.rig.load_bytes(bytes).await.map(|_| ()).unwrap_err();
        assert!(error.to_string().contains(message), "{name}: {error}");
    }
}

#[tokio::test]
async fn nothing_leads_out_of_a_volume_and_to_the_host() {
    let node = Node::new(2);
    let data = node.rig.dir.path().join("data");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(node.rig.dir.path().join("secret"), "secret").unwrap();
    std::os::unix::fs::symlink("../secret", data.join("up")).unwrap();
    std::os::unix::fs::symlink(node.rig.dir.path().join("secret"), data.join("absolute")).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (host, embedded) = (format!("127.0.0.1:{port}"), format!("[::127.0.0.1]:{port}"));
    for args in [
        ["tool", "read", "/data/../secret"].as_slice(),
        &["tool", "read", "/data/up"],
        &["tool", "read", "/data/absolute"],
        &["tool", "read", "/etc/passwd"],
        &["tool", "call", &host, "hello"],
        &["tool", "call", &embedded, "hello"],
    ] {
        let (_, output) = node.run("tool", with_data(&data, false, args)).await;
        assert!(output.starts_with("error: "), "{args:?}: {output}");
    }
    // A directory of a volume may have become a link since it was looked at.
    std::os::unix::fs::symlink("..", data.join("part")).unwrap();
    let mut part = with_data(&data, false, &["tool", "read", "/data/secret"]);
    part.mounts[0].below = "part".into();
    let (exit, _) = node.run("tool", part).await;
    assert_eq!(exit.reason, ExitReason::ContainerCannotRun, "{exit:?}");
}

/// How much more CPU time one container gets than another, both of which want more than there is. What they had in the
/// beginning does not count, nor how slow the machine is: the two share one thread.
async fn ratio(one: &Container, other: &Container) -> f64 {
    let used = || (one.usage().cpu_ns, other.usage().cpu_ns);
    until(|| used().0.min(used().1) >= 50_000_000).await;
    let before = used();
    until(|| used().0 + used().1 >= before.0 + before.1 + 800_000_000).await;
    let after = used();
    (after.0 - before.0) as f64 / (after.1 - before.1) as f64
}

#[tokio::test]
async fn turns_in_the_slow_lane_follow_the_requests() {
    let node = Node::new(1);
    let asks =
        |request| ContainerSpec { bounds: Bounds { cpu_request_m: Some(request), ..Bounds::default() }, ..spec(&[]) };
    let (large, small) = (node.start("spin.wat", 2, asks(300)).await, node.start("spin.wat", 3, asks(100)).await);
    let ratio = ratio(&large, &small).await;
    // Three to one, give or take a slice, which is as long as the machine keeps the ticker waiting.
    assert!((1.5..8.0).contains(&ratio), "{ratio}");
    large.kill();
    small.kill();
    assert_eq!((large.wait().await.code, small.wait().await.code), (137, 137));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_weigh_between_containers_that_answer_quickly() {
    let node = Node::new(1);
    let asks = |request| ContainerSpec {
        bounds: Bounds { cpu_request_m: Some(request), ..Bounds::default() },
        http: HttpServing { reuse: u32::MAX, ..HttpServing::default() },
        ..spec(&[])
    };
    let (large, small) = (node.start("http", 2, asks(300)).await, node.start("http", 3, asks(100)).await);
    large.running().await.unwrap();
    small.running().await.unwrap();
    // Both have more to do than the one thread can, and the same.
    let net = &node.net;
    let clients: Vec<_> = (0..32)
        .map(|number| async move {
            let (mut client, _connection) = net.connect(&format!("10.64.0.{}:8080", 2 + number % 2)).await;
            loop {
                client.ready().await.unwrap();
                let answer = client.send_request(request("/", "")).await.unwrap();
                answer.into_body().collect().await.unwrap();
            }
        })
        .collect();
    // Three to one in the end, if the clients keep the thread busy; one to one if nothing weighed.
    let weighed = async {
        let mut ratios = Vec::new();
        while ratios.last().is_none_or(|ratio| *ratio < 1.5) {
            assert!(ratios.len() < 10, "{ratios:?}");
            ratios.push(ratio(&large, &small).await);
        }
    };
    tokio::select! {
        () = weighed => {}
        _ = futures_util::future::join_all(clients) => unreachable!("they ask for ever"),
    }
}

#[tokio::test]
async fn a_throttled_guest_says_how_often() {
    let node = Node::new(1);
    let held = node.start("spin.wat", 2, ContainerSpec { bounds: cpu_limit(20), ..spec(&[]) }).await;
    until(|| held.usage().cpu_throttled_periods >= 3).await;
    let usage = held.usage();
    assert!(usage.cpu_periods >= usage.cpu_throttled_periods && usage.cpu_throttled_ns > 0, "{usage:?}");
    held.kill();
    held.wait().await;
}

#[tokio::test]
async fn a_flooded_log_has_a_rate_and_a_size() {
    let node = Node::new(2);
    let path = node.rig.dir.path().join("logs/0.log");
    let io = Io::Log(LogConfig { path: path.clone(), max_bytes: 1 << 20, max_files: 3 });
    let began = Instant::now();
    let program = node.rig.load("flood.wat").await;
    let flood = node.rig.engine.start(&program, spec(&[]), io, node.net.pod(2));
    until(|| flood.usage().log_bytes >= 6 << 20).await;
    // A burst of 4 MiB, and 8 MiB a second from then on.
    let (written, elapsed) = (flood.usage().log_bytes, began.elapsed());
    let most = (4 << 20) + (elapsed.as_millis() as u64 + 100) * (8 << 20) / 1000;
    assert!(written <= most, "{written} bytes in {elapsed:?}");
    flood.kill();
    flood.wait().await;
    let files = std::fs::read_dir(path.parent().unwrap()).unwrap().flatten();
    let sizes: Vec<u64> = files.map(|file| file.metadata().unwrap().len()).collect();
    assert!(sizes.len() <= 3 && sizes.iter().sum::<u64>() <= 3 << 20, "{sizes:?}");
}

#[tokio::test]
async fn a_client_that_sends_half_a_request_holds_nobody_up() {
    let node = Node::new(2);
    let web = node.start("http", 2, spec(&[])).await;
    web.running().await.unwrap();
    let mut slow = Vec::new();
    for _ in 0..500 {
        let mut stream = node.net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: te").await.unwrap();
        slow.push(stream);
    }
    assert_eq!(node.ask(2, "/").await, 200);
    // No instance is held for a request that is not there yet.
    assert_eq!(web.usage().http_requests, 1);
    assert!(web.usage().memory_bytes < 64 << 20, "{:?}", web.usage());
}

#[tokio::test]
async fn a_client_that_sends_its_body_slowly_holds_its_own_pod_up_only() {
    let node = Node::new(2);
    let web = node.start("http", 2, spec(&[])).await;
    let good = node.start("http", 3, spec(&[])).await;
    web.running().await.unwrap();
    good.running().await.unwrap();
    // More than one container may work on at a time: the others wait in their connections.
    let mut slow = Vec::new();
    for _ in 0..150 {
        let mut stream = node.net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.unwrap();
        let head = b"POST /upper HTTP/1.1\r\nhost: test\r\nconnection: close\r\ncontent-length: 9\r\n\r\nsome";
        stream.write_all(head).await.unwrap();
        slow.push(stream);
    }
    until(|| web.usage().http_requests == 150).await;
    assert_eq!(node.ask(3, "/").await, 200);
    // Nobody is forgotten: the last one has its turn when the first ones are done.
    for mut stream in slow {
        stream.write_all(b" text").await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("SOME TEXT"), "{answer}");
    }
}

#[tokio::test]
async fn a_request_that_traps_or_spins_costs_its_own_pod_only() {
    let node = Node::new(2);
    let bad = node.start("http", 2, spec(&[])).await;
    let good = node.start("http", 3, spec(&[])).await;
    bad.running().await.unwrap();
    good.running().await.unwrap();
    assert_eq!(node.ask(2, "/panic").await, 500);
    assert_eq!((bad.usage().http_requests, bad.usage().http_failures), (1, 1));
    // More of them than there are threads of any kind.
    let spinning: Vec<_> = (0..8).map(|_| node.ask(2, "/spin")).collect();
    let spinning = futures_util::future::join_all(spinning);
    let neighbour = async {
        until(|| bad.usage().cpu_ns >= 50_000_000).await;
        for _ in 0..20 {
            assert_eq!(node.ask(3, "/").await, 200);
        }
    };
    tokio::select! {
        _ = spinning => panic!("endless loops came to an end"),
        () = neighbour => {}
    }
    assert_eq!(good.usage().http_failures, 0);
    bad.kill();
    assert_eq!(bad.wait().await.code, 137);
}
