//! Measures an update of a real agent: its bytes, the outage of its Pods, and the time to take a bad version back.
//!
//! Needs `openssl`, `strip`, `tar` and `xz`, besides the tools of `traffic`.

use super::device::{self, Device, NAME};
use super::start_controls;
use crate::cluster::{binary, post};
use crate::store::bench_dir;
use crate::waves::{self, UPDATE};
use crate::{figure, namespace};
use anyhow::{Context as _, ensure};
use dhow_client::Client;
use dhow_fleet::{REPORT_ANNOTATION, Reason, Report};
use dhow_testing::Dhow;
use dhow_trial::signed_release::{Build, CANNOT_CONNECT, EXITS, HANGS, Signer};
use serde_json::json;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// The node port of each Pod's Service.
const PORTS: Range<u16> = 30_081..30_086;
const POLL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(600);
/// A larger binary is a debug build, which would take minutes to compress as a release is.
const OPTIMIZED_BYTES_MAX: u64 = 150_000_000;

pub(crate) struct Options<'a> {
    pub(crate) agent: Option<&'a Path>,
    pub(crate) next_agent: Option<&'a Path>,
    pub(crate) trial_seconds: u64,
    pub(crate) rounds: usize,
}

pub(crate) async fn measure(Options { agent, next_agent, trial_seconds, rounds }: Options<'_>) -> anyhow::Result<()> {
    if !namespace::is_inside() {
        let mut flags = vec![format!("--rounds={rounds}"), format!("--trial-seconds={trial_seconds}")];
        flags.extend(agent.map(|path| format!("--agent-binary={}", path.display())));
        flags.extend(next_agent.map(|path| format!("--next-agent-binary={}", path.display())));
        return namespace::run_inside_with("update", &flags);
    }
    let dir = tempfile::tempdir_in(bench_dir()?)?;
    let old = Build::of(agent.unwrap_or(&binary()?))?;
    let new = next_agent.map_or_else(|| old.successor(dir.path()), Build::of)?;
    let signer = Signer::create(dir.path().join("releases"))?;
    let binary_bytes = std::fs::metadata(&new.path)?.len();
    let level = if binary_bytes > OPTIMIZED_BYTES_MAX { 0 } else { 7 };
    let release = signer.release(&new, level)?;
    figure("the new binary", megabytes(binary_bytes));
    figure(&format!("its archive, with `xz -{level}`"), megabytes(release.archive_bytes));

    device::prepare_network()?;
    let control = start_controls(1)?.remove(0);
    let client = control.client()?;
    control.dhow(&["fleet", "push", &release.folder])?;
    control.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    control.dhow(&["apply", "-f", "samples/shop/site.yaml"])?;
    let token = control.dhow(&["token", "create", "--site", "shop"])?;
    let flags = [format!("--update-key={}", signer.public_key().display())];
    let device = Device::start_with(&control, &token, tempfile::tempdir_in(dir.path())?, Dhow::new(&old.path), &flags)?;
    start_pods(&client).await?;

    let update_to = async |build: &Build| {
        waves::start(&client, &build.version, trial_seconds).await?;
        waves::complete(&client, 1).await
    };
    // This update runs without requests to the Pods, which the interface would count too.
    figure("IP bytes of one update, in both directions", megabytes(device.count(update_to(&new)).await?.total()));
    let mut outages: Vec<Duration> = Vec::new();
    for build in [&old, &new].into_iter().cycle().take(rounds) {
        control.dhow(&["delete", "agentupdate", UPDATE])?;
        outages.push(longest_outage(update_to(build)).await?);
    }
    outages.sort();
    let [median, maximum] = [rounds / 2, rounds - 1].map(|at| outages[at].as_secs_f64());
    figure("Pods unavailable during an update", format!("median {median:.2} s, maximum {maximum:.2} s of {rounds}"));

    let bad = new.successor(dir.path())?;
    for (what, defect, reason) in [
        ("exits", EXITS, Reason::Exited),
        ("hangs", HANGS, Reason::Hung),
        ("cannot connect", CANNOT_CONNECT, Reason::NoContact),
    ] {
        control.dhow(&["delete", "agentupdate", UPDATE])?;
        control.dhow(&["fleet", "push", &signer.release(&bad.launcher(dir.path(), defect)?, 0)?.folder])?;
        let attempt = async {
            waves::start(&client, &bad.version, trial_seconds).await?;
            wait_for_failure(&client, reason).await
        };
        let outage = longest_outage(attempt).await?;
        figure(&format!("a version that {what} is taken back in"), format!("{:.1} s", outage.as_secs_f64()));
    }
    Ok(())
}

async fn start_pods(client: &Client) -> anyhow::Result<()> {
    for port in PORTS {
        let name = format!("web-{port}");
        let metadata = json!({"name": name, "labels": {"app": name}});
        let container =
            json!({"name": "web", "image": "hello-http:1.0", "readinessProbe": {"httpGet": {"port": 8080}}});
        let pod = json!({"nodeName": NAME, "containers": [container]});
        let service =
            json!({"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 8080, "nodePort": port}]});
        for (resource, spec) in [("pods", pod), ("services", service)] {
            let path = format!("/api/v1/namespaces/default/{resource}");
            post(client, &path, &json!({"metadata": metadata, "spec": spec})).await?;
        }
    }
    wait_for_answers().await
}

async fn wait_for_failure(client: &Client, reason: Reason) -> anyhow::Result<()> {
    let mut watch = client.watch(&format!("/api/v1/nodes?fieldSelector=metadata.name%3D{NAME}"));
    loop {
        let node = watch.next().await.into_object().unwrap_or_default();
        let report = node["metadata"]["annotations"][REPORT_ANNOTATION].as_str().context("the Node has no report")?;
        if serde_json::from_str::<Report>(report)?.failure.is_some_and(|failure| failure.reason == reason) {
            return Ok(());
        }
    }
}

/// Runs `work`, and returns the longest time between two rounds in which all Pods answered.
async fn longest_outage(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<Duration> {
    let mut work = std::pin::pin!(timeout(TIMEOUT, work));
    let (mut answered, mut longest) = (Instant::now(), Duration::ZERO);
    loop {
        tokio::select! {
            done = &mut work => {
                done.context("waiting for the update")??;
                wait_for_answers().await?;
                return Ok(longest.max(answered.elapsed()));
            }
            round = wait_for_answers() => round?,
        }
        longest = longest.max(std::mem::replace(&mut answered, Instant::now()).elapsed());
    }
}

async fn wait_for_answers() -> anyhow::Result<()> {
    let began = Instant::now();
    sleep(POLL).await;
    for port in PORTS {
        while !timeout(Duration::from_secs(1), request(port)).await.is_ok_and(|answer| answer.is_ok()) {
            ensure!(began.elapsed() < TIMEOUT, "port {port} does not answer");
            sleep(POLL).await;
        }
    }
    Ok(())
}

async fn request(port: u16) -> anyhow::Result<()> {
    let (mut stream, mut response) = (TcpStream::connect((device::ADDRESS, port)).await?, String::new());
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut response).await?;
    ensure!(response.contains("Hello from"), "unexpected response: {response}");
    Ok(())
}

fn megabytes(bytes: u64) -> String {
    format!("{:.2} MB", bytes as f64 / 1e6)
}
