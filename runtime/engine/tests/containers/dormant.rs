//! Tests that HTTP containers go dormant, wake, and lose nothing in between.

mod memory;

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dhow_engine::{Container, Io, Program};
use dhow_runtime_contract::{ContainerSpec, Exit, ExitReason, HttpServing, LogConfig, Mount, Scratch, SpinComponent};
use dhow_switch::PodNet;
use dhow_testing::Deadline;
use futures_util::FutureExt;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Full};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

use crate::rig::{Net, Rig, load, memory_limit, output, rig, spec, until, with_data};

const APP: &str = "10.64.0.2:8080";
const GRACE: Duration = Duration::from_secs(600);

/// An engine whose containers go dormant at the next tick of its timer. It runs the programs of [`rig`], which saves
/// compiling them again.
fn drowsy() -> &'static Rig {
    static RIG: OnceLock<Rig> = OnceLock::new();
    RIG.get_or_init(|| Rig::with(|config| (config.workers, config.dormant_after) = (Some(2), Duration::ZERO)))
}

async fn start(program: &Program, spec: ContainerSpec, net: PodNet) -> Container {
    let container = drowsy().start(program, spec, net);
    container.running().await.unwrap();
    container
}

async fn dormant(container: &Container) {
    until(|| container.is_dormant()).await;
}

/// Waits until another container has gone dormant a few times, which `container` would have done too if it could.
async fn assert_stays_awake(container: &Container, why: &str) {
    let net = Net::new();
    let other = start(&load("http").await, spec(&[]), net.pod(2)).await;
    for _ in 0..5 {
        net.request(APP, "/", "").await;
        dormant(&other).await;
    }
    other.kill();
    assert!(!container.is_dormant(), "{why}");
}

/// Counts the wake-ups of a container, and receives its exit.
fn watch(container: &Container) -> (Arc<AtomicUsize>, oneshot::Receiver<Exit>) {
    let (wakes, (sender, exit)) = (Arc::new(AtomicUsize::new(0)), oneshot::channel());
    let counted = wakes.clone();
    container.on_wake(move || _ = counted.fetch_add(1, Ordering::Relaxed));
    container.on_exit(move |exit| drop(sender.send(exit)));
    (wakes, exit)
}

fn open_files_in(dir: &Path) -> usize {
    let targets = fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
    let dir = dir.canonicalize().unwrap();
    targets.filter(|target| target.starts_with(&dir)).count()
}

async fn get(net: &Net, path: &str) -> (u16, String) {
    let (mut sender, _driver) = net.connect(APP).await;
    let request = http::Request::get(path).header("host", "test").body(Full::default()).unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    (head.status.as_u16(), String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()).into_owned())
}

#[tokio::test]
async fn a_container_keeps_its_environment_log_counters_and_limits() {
    let (dir, net) = (tempfile::tempdir().unwrap(), Net::new());
    let (path, spec) = (dir.path().join("logs/0.log"), with_data(dir.path(), true, &[]));
    let io = Io::Log(LogConfig { path: path.clone(), max_bytes: 1 << 20, max_files: 2 });
    let container = drowsy().engine.start(&load("http").await, spec.clone(), io, net.pod(2));
    container.running().await.unwrap();
    assert!(container.is_dormant() && fs::read_dir(dir.path()).unwrap().count() == 0 && open_files_in(dir.path()) == 0);
    let (wakes, exit) = watch(&container);
    let (stdout, mut attached) = tokio::io::duplex(1024);
    let mut attach = Box::pin(container.attach(Box::new(stdout), Box::new(tokio::io::sink())));
    assert!(attach.as_mut().now_or_never().is_none());
    for word in ["one", "two"] {
        assert_eq!(net.request(APP, &format!("/log?{word}"), "").await.0, 200);
        dormant(&container).await;
        until(|| fs::read_to_string(&path).is_ok_and(|log| log.contains(&format!("to stderr: {word}")))).await;
        until(|| open_files_in(dir.path()) == 0).await;
    }
    assert_eq!(fs::read_to_string(&path).unwrap().lines().count(), 4);
    let usage = container.usage();
    assert!(usage.http_requests == 2 && usage.cpu_ns > 0 && usage.memory_bytes == 0, "{usage:?}");
    assert_eq!(container.env(), spec.env);
    container.resize(&memory_limit(4 << 20)).unwrap();
    assert_eq!(wakes.load(Ordering::Relaxed), 2, "only connections wake it");
    assert_eq!(net.request(APP, "/env?NAME", "").await, (200, "value".to_owned()));
    assert_eq!(net.request(APP, "/hog?8", "").await.0, 500);
    dormant(&container).await;
    assert!(container.last_fault().is_some());
    container.stop(GRACE);
    assert_eq!(exit.await.unwrap().code, 0);
    attach.await.unwrap();
    let mut heard = String::new();
    attached.read_to_string(&mut heard).await.unwrap();
    assert_eq!(heard, "to stdout: one\nto stdout: two\n");
    assert_eq!(watch(&container).1.try_recv().unwrap().code, 0, "an observer that comes late is told at once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_connection_is_lost_while_a_container_goes_dormant() {
    let (dir, net, program) = (tempfile::tempdir().unwrap(), Net::new(), load("http").await);
    let call = async |last: u8| {
        let spec = if last.is_multiple_of(2) { spec(&[]) } else { with_data(dir.path(), true, &[]) };
        let container = start(&program, ContainerSpec { http_ports: vec![80, 81], ..spec }, net.pod(last)).await;
        let (wakes, _) = watch(&container);
        for round in 0..100 {
            let to = format!("10.64.0.{last}:{}", 80 + round % 2);
            assert_eq!(net.request(&to, "/", "").await, (200, "hello\n".to_owned()));
            // The container's timer ticks each millisecond, so these pauses end before, at and after its decision.
            let pause = Duration::from_micros(round * 37 % 1500);
            tokio::task::spawn_blocking(move || std::thread::sleep(pause)).await.unwrap();
        }
        dormant(&container).await;
        assert!(container.usage().http_requests == 100 && wakes.load(Ordering::Relaxed) > 0);
        container.kill();
    };
    join_all((2..6).map(call)).await;
}

#[tokio::test]
async fn a_dormant_container_ends_like_any_other_and_frees_its_port() {
    let (net, program) = (Net::new(), load("http").await);
    for (cause, code, reason) in
        [("stop", 0, ExitReason::Completed), ("kill", 137, ExitReason::Killed), ("network", 137, ExitReason::Error)]
    {
        let pod = net.pod(2);
        let container = start(&program, spec(&[]), pod.clone()).await;
        assert!(container.is_dormant());
        match cause {
            "stop" => container.stop(Duration::ZERO),
            "kill" => container.kill(),
            _ => net.switch.remove_pod(&pod.identity().uid),
        }
        let exit = container.wait().await;
        assert_eq!((exit.code, exit.reason, pod.listeners().len()), (code, reason, 0), "{cause}");
    }
}

#[tokio::test]
async fn a_request_that_wakes_a_container_is_answered_within_its_grace_period() {
    let (dir, net, program) = (tempfile::tempdir().unwrap(), Net::new(), load("http").await);
    for _ in 0..10 {
        let container = start(&program, with_data(dir.path(), true, &[]), net.pod(2)).await;
        let mut stream = net.switch.dial(APP.parse().unwrap()).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n").await.unwrap();
        container.stop(GRACE);
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("hello\n"), "{answer}");
        assert_eq!(container.wait().await.code, 0);
    }
}

#[tokio::test]
async fn a_connection_waits_while_the_mounts_cannot_be_opened() {
    let (dir, net) = (tempfile::tempdir().unwrap(), Net::new());
    let host = dir.path().join("volume");
    fs::create_dir(&host).unwrap();
    let container = start(&load("http").await, with_data(&host, true, &[]), net.pod(2)).await;
    fs::remove_dir(&host).unwrap();
    let repair = async {
        until(|| output(&container).contains("cannot wake: mounting `/data` failed")).await;
        fs::create_dir(&host).unwrap();
    };
    assert_eq!(tokio::join!(net.request(APP, "/", ""), repair).0, (200, "hello\n".to_owned()));
    container.kill();
}

#[tokio::test]
async fn a_container_stays_awake_while_anything_runs_in_it() {
    let net = Net::new();
    let container = start(&load("http").await, spec(&[]), net.pod(2)).await;
    let connection = net.switch.dial(APP.parse().unwrap()).await.unwrap();
    assert_stays_awake(&container, "a silent connection").await;
    drop(connection);
    dormant(&container).await;

    let (tool, io) = (load("tool").await, Io::Capture { max_bytes: 0 });
    let command = drowsy().engine.exec(&container, &tool, spec(&["tool", "sleep"]), io, net.pod(2));
    assert_stays_awake(&container, "a command").await;
    command.kill();
    dormant(&container).await;
    container.kill();

    let silent = net.pod(9).listen("0.0.0.0:7000".parse().unwrap(), 8).unwrap();
    for (last, program, concurrency) in [(3, "http", 1), (4, "http3", 4)] {
        let http = HttpServing { reuse: 100, concurrency, ..HttpServing::default() };
        let container = start(&load(program).await, ContainerSpec { http, ..spec(&[]) }, net.pod(last)).await;
        let mut client = net.switch.dial(([10, 64, 0, last], 8080).into()).await.unwrap();
        client.write_all(b"GET /fetch?10.64.0.9:7000/ HTTP/1.1\r\nhost: test\r\n\r\n").await.unwrap();
        let _unanswered = silent.accept().await.unwrap();
        client.reset();
        assert_stays_awake(&container, "a handler whose client has left").await;
        container.kill();
    }
}

#[tokio::test]
async fn clients_and_kept_instances_keep_a_container_awake_longer_than_probes() {
    // A probed container is dormant after 1.2 s, and the others after a minute or more.
    let (rig, net) = (Rig::with(|config| config.dormant_after = Duration::from_secs(60)), Net::of_clients());
    let (program, http) = (load("http").await, HttpServing { reuse: 2, ..HttpServing::default() });
    let called = rig.start(&program, spec(&[]), net.pod(2));
    let reusing = rig.start(&program, ContainerSpec { http, ..spec(&[]) }, net.pod(3));
    let probed = rig.start(&program, ContainerSpec { http, ..spec(&[]) }, net.pod(4));
    for container in [&called, &reusing, &probed] {
        container.running().await.unwrap();
    }
    drop(net.switch.dial_for_client(APP.parse().unwrap()).await.unwrap());
    assert_eq!(net.request("10.64.0.3:8080", "/", "").await.0, 200);
    assert_eq!(net.probe("10.64.0.4:8080", "/").await.0, 200);
    dormant(&probed).await;
    assert!(!called.is_dormant() && !reusing.is_dormant());
    rig.engine.shutdown().await;
    assert_eq!((probed.wait().await.code, rig.engine.dormant_containers()), (137, 0));
}

#[tokio::test]
async fn probes_use_the_instances_of_clients_but_keep_none() {
    for (program, concurrency) in [("http", 1), ("http3", 4)] {
        let (net, http) = (Net::of_clients(), HttpServing { reuse: u32::MAX, concurrency, ..HttpServing::default() });
        let container = start(&load(program).await, ContainerSpec { http, ..spec(&[]) }, net.pod(2)).await;
        let _keeps_it_awake = net.switch.dial(APP.parse().unwrap()).await.unwrap();
        let deadline = Deadline::new("a probe to leave no instance, and another to find a client's");
        loop {
            deadline.check();
            assert_eq!(net.probe(APP, "/").await.0, 200);
            // The period of the probe.
            tokio::time::sleep(Duration::from_millis(50)).await;
            if container.usage().memory_bytes == 0 {
                break;
            }
        }
        assert_eq!(net.request(APP, "/count", "").await.1, "1", "{program}");
        while net.probe(APP, "/count").await.1 == "1" {
            deadline.check();
        }
        container.kill();
    }
}

#[tokio::test]
async fn frequent_probes_do_not_keep_a_container_awake_after_a_client() {
    let (rig, net) = (Rig::with(|config| config.dormant_after = Duration::from_millis(500)), Net::new());
    let container = rig.start(&load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    drop(net.switch.dial_for_client(APP.parse().unwrap()).await.unwrap());
    let deadline = Deadline::new("the container to go dormant between two probes");
    while !container.is_dormant() {
        deadline.check();
        assert_eq!(net.request(APP, "/", "").await.0, 200);
        // The period of the probe.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    rig.engine.shutdown().await;
}

#[tokio::test]
async fn a_container_with_a_sub_path_or_host_path_keeps_it_open() {
    let (dir, net) = (tempfile::tempdir().unwrap(), Net::new());
    fs::create_dir(dir.path().join("sub")).unwrap();
    let mut sub_path = with_data(dir.path(), false, &[]);
    sub_path.mounts[0].below = "sub".into();
    let host_path = ContainerSpec { foreign_files: true, ..with_data(dir.path(), false, &[]) };
    for spec in [sub_path, host_path] {
        let container = start(&load("http").await, spec, net.pod(2)).await;
        assert_eq!(net.request(APP, "/", "").await.0, 200);
        assert_stays_awake(&container, "its directory could be replaced").await;
        container.stop(GRACE);
        assert_eq!(container.wait().await.code, 0);
    }
}

#[tokio::test]
async fn scratch_files_are_created_once_and_closed_while_dormant() {
    let (dir, net) = (tempfile::tempdir().unwrap(), Net::new());
    let (host, files) = (dir.path().join("own"), ["a", "b"].map(|name| (name.to_owned(), name.to_owned())).to_vec());
    let scratch = vec![Scratch { host: host.clone(), guest: "/own".to_owned(), files, read_only: false }];
    let spec = ContainerSpec { scratch, env: [("STATIC_ROOT".to_owned(), "/own".to_owned())].into(), ..spec(&[]) };
    let program = rig().load_bytes(&dhow_toolbox::static_server::wasm()).await.unwrap();
    let container = start(&program, spec, net.pod(2)).await;
    assert!(!host.exists());
    assert_eq!(get(&net, "/a").await, (200, "a".to_owned()));
    dormant(&container).await;
    until(|| open_files_in(dir.path()) == 0).await;
    fs::remove_file(host.join("a")).unwrap();
    assert_eq!((get(&net, "/a").await.0, get(&net, "/b").await), (404, (200, "b".to_owned())));
    container.kill();
}

#[tokio::test]
async fn a_database_is_closed_while_dormant_and_migrated_only_at_the_start() {
    let (dir, net) = (tempfile::tempdir().unwrap(), Net::new());
    let (host, volume) = (dir.path().join("migrations"), Some("default-migrations".to_owned()));
    fs::create_dir(&host).unwrap();
    fs::write(host.join("1.sql"), "CREATE TABLE rows (id INTEGER PRIMARY KEY, data); INSERT INTO rows VALUES (1, 0)")
        .unwrap();
    let mount = Mount {
        host: host.clone(),
        below: "".into(),
        guest: "/m".to_owned(),
        read_only: true,
        volume,
        is_persistent: false,
    };
    let spec = ContainerSpec { mounts: vec![mount], stores: Some(dir.path().join("own")), ..spec(&[]) };
    let container = start(&load("ledger").await, spec, net.pod(2)).await;
    assert_eq!(get(&net, "/append/2").await.0, 200);
    dormant(&container).await;
    until(|| open_files_in(dir.path()) == 0 && container.usage().memory_bytes == 0).await;
    fs::write(host.join("2.sql"), "DELETE FROM rows").unwrap();
    assert_eq!(get(&net, "/rows").await, (200, "1 2".to_owned()));
    container.kill();
}

#[tokio::test]
async fn a_burst_after_a_wake_up_waits_for_memory() {
    let net = Net::new();
    let spec = ContainerSpec { bounds: memory_limit(5 << 20), ..spec(&[]) };
    let container = start(&load("http").await, spec, net.pod(2)).await;
    assert_eq!(net.request(APP, "/hog?2", "").await.0, 200);
    dormant(&container).await;
    // The first instance that waits for this body holds as much memory as the largest one did.
    let mut stream = net.switch.dial(APP.parse().unwrap()).await.unwrap();
    stream.write_all(b"POST /upper HTTP/1.1\r\nhost: test\r\ncontent-length: 1\r\n\r\n").await.unwrap();
    until(|| container.usage().memory_bytes > 0).await;
    assert!(container.usage().memory_bytes > 3 << 20, "{:?}", container.usage());
    container.kill();
}

#[tokio::test]
async fn the_components_of_an_application_call_each_other_after_each_wake_up() {
    let (net, program) = (Net::new(), load("http").await);
    let spec_of = |component| ContainerSpec { spin: Some(Arc::new(component)), ..spec(&[]) };
    let front = SpinComponent {
        id: "front".to_owned(),
        routes: vec!["/fetch".to_owned()],
        allowed_outbound_hosts: vec!["http://*.spin.internal".to_owned()],
        ..SpinComponent::default()
    };
    let back = spec_of(SpinComponent { id: "back".to_owned(), private_route: true, ..SpinComponent::default() });
    let back = ContainerSpec { env: [("NAME".to_owned(), "back".to_owned())].into(), ..back };
    let (others, io) = (vec![(program.clone(), back)], Io::Capture { max_bytes: 0 });
    let container = drowsy().engine.start_application((&program, spec_of(front)), others, io, net.pod(2));
    for _ in 0..2 {
        dormant(&container).await;
        assert_eq!(net.request(APP, "/fetch?back.spin.internal/env?NAME", "").await.1, "200 back");
    }
    container.kill();
}

#[tokio::test]
async fn a_denial_is_not_logged_again_after_a_wake_up() {
    let net = Net::new();
    let component = SpinComponent { id: "web".to_owned(), routes: vec!["/...".to_owned()], ..SpinComponent::default() };
    let spec = ContainerSpec { spin: Some(Arc::new(component)), ..spec(&[]) };
    let container = start(&load("http").await, spec, net.pod(2)).await;
    for _ in 0..2 {
        net.request(APP, "/fetch?10.64.0.9:7000/", "").await;
        dormant(&container).await;
    }
    assert_eq!(output(&container).matches("was denied access").count(), 1, "{}", output(&container));
    container.kill();
}

#[tokio::test]
async fn only_a_probe_that_uses_nothing_outside_its_instance_is_self_contained() {
    let net = Net::of_clients();
    let container = crate::brokers::running(&net, 2, "http", spec(&[])).await;
    net.request("10.64.0.2:8080", "/", "").await;
    for path in ["/fetch?10.64.0.9:80/", "/panic", "/"] {
        net.probe("10.64.0.2:8080", path).await;
    }
    crate::rig::until(|| container.usage().memory_bytes == 0).await;
    assert_eq!(container.request_counts(), Some(dhow_engine::RequestCounts { self_contained: 1, others: 3 }));
    let command =
        rig().engine.exec(&container, &load("tool").await, spec(&["tool"]), Io::Capture { max_bytes: 99 }, net.pod(2));
    command.wait().await;
    crate::rig::until(|| container.request_counts().is_some_and(|counts| counts.others == 4)).await;
}
