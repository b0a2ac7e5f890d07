//! Measures HTTP handlers in three languages beside `wasmtime serve`, and the time from a changed JavaScript component
//! to its first response.
//!
//! Builds the handlers of `tests/guests` (`tests/guests/toolchains.sh js python` installs the tools), unless
//! `JS_HANDLER` and `PYTHON_HANDLER` name built ones. `languages` needs `wrk`, and `wasmtime` 48 (or `WASMTIME`).

use super::http::{COMPONENT, Peer, ROUNDS, deploy_image, runs, wrk};
use super::median;
use crate::cluster::{Cluster, root};
use crate::figure;
use anyhow::{Context as _, bail, ensure};
use serde_json::json;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// A language whose handler has to be built.
struct Language {
    name: &'static str,
    /// Its directory in `tests/guests`.
    directory: &'static str,
    /// The environment variable that names a built handler.
    variable: &'static str,
}

const JAVASCRIPT: Language = Language { name: "JavaScript", directory: "js", variable: "JS_HANDLER" };
const PYTHON: Language = Language { name: "Python", directory: "python", variable: "PYTHON_HANDLER" };

/// The exit code of a build script whose toolchain is missing.
const NO_TOOLCHAIN: i32 = 77;
/// The memory limit of each container: enough for the 32 concurrent requests of `wrk` in Python.
const MEMORY_LIMIT: &str = "2Gi";
/// Maximum time that optimization may take.
const OPTIMIZE_MAX: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Requests per second with an instance per request, and the memory of one request.
pub(crate) async fn http(seconds: u32) -> anyhow::Result<()> {
    if !runs("wrk", "--version") {
        println!("SKIPPED: HTTP needs `wrk`");
        return Ok(());
    }
    let wasmtime = std::env::var("WASMTIME").unwrap_or_else(|_| "wasmtime".to_owned());
    let wasmtime = runs(&wasmtime, "--version").then_some(wasmtime.as_str());
    if wasmtime.is_none() {
        println!("SKIPPED: the comparison with `wasmtime serve`: install wasmtime 48, or set WASMTIME");
    }
    compare("Rust", &root().join(COMPONENT), wasmtime, seconds).await?;
    for language in [JAVASCRIPT, PYTHON] {
        let dir = tempfile::tempdir()?;
        if let Some(handler) = language.handler(dir.path())? {
            compare(language.name, &handler, wasmtime, seconds).await?;
        }
    }
    Ok(())
}

async fn compare(name: &str, handler: &Path, wasmtime: Option<&str>, seconds: u32) -> anyhow::Result<()> {
    let cluster = Cluster::start()?;
    cluster.dhow(&["push", &handler.to_string_lossy(), "handler:1"])?;
    let port = deploy_image(&cluster, "handler", ("handler:1", MEMORY_LIMIT), json!({})).await?;
    wait_for_optimized_code(&cluster).await?;
    let peer = wasmtime.map(|program| Peer::start(program, &[], handler)).transpose()?;
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        own.push(wrk(port, seconds)?.rate);
        if let Some(peer) = &peer {
            others.push(wrk(peer.port, seconds)?.rate);
        }
    }
    let rate = median(&mut own);
    figure(&format!("{name}, an instance per request"), format!("{rate:.0} requests/s"));
    if peer.is_some() {
        let other = median(&mut others);
        figure(
            &format!("{name}, wasmtime serve"),
            format!("{other:.0} requests/s; Dhow has {:.2} times that", rate / other),
        );
    }
    let mib = request_memory(&cluster).await? as f64 / f64::from(1 << 20);
    figure(&format!("{name}, memory that one request counts toward the limit"), format!("{mib:.1} MiB"));
    Ok(())
}

/// The memory of an instance that has served one request. A container that reuses instances keeps it to be read.
async fn request_memory(cluster: &Cluster) -> anyhow::Result<u64> {
    let reuse = json!({"dhow.dev/http-reuse": "2"});
    let port = deploy_image(cluster, "kept", ("handler:1", MEMORY_LIMIT), reuse).await?;
    // The node may learn the Service's endpoints after the rollout has finished.
    let began = Instant::now();
    while let Err(error) = get(port) {
        ensure!(began.elapsed() < super::TIMEOUT, error);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let client = cluster.client()?;
    let nodes = client.get("/api/v1/nodes").await?;
    let node = nodes["items"][0]["metadata"]["name"].as_str().context("the cluster has a node")?;
    let summary = client.get(&format!("/api/v1/nodes/{node}/proxy/stats/summary")).await?;
    let pods = summary["pods"].as_array().into_iter().flatten();
    let kept = pods.filter(|pod| pod["podRef"]["name"].as_str().is_some_and(|name| name.starts_with("kept-")));
    let bytes = kept.filter_map(|pod| pod["containers"][0]["memory"]["workingSetBytes"].as_u64()).max();
    bytes.filter(|bytes| *bytes > 0).with_context(|| format!("the node reports no memory of the instance: {summary}"))
}

/// Processor time of the cluster, its compiler and `dhow run`, from a changed component to its first response.
pub(crate) async fn change() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(handler) = JAVASCRIPT.handler(dir.path())? else { return Ok(()) };
    let (mut wasm, file) = (std::fs::read(handler)?, dir.path().join("changed.wasm"));
    let cluster = Cluster::start()?;
    let client = cluster.client()?;
    let (mut processor_s, mut wall_s) = (Vec::new(), Vec::new());
    // The first round creates the Deployment and is not counted.
    for round in 0..=ROUNDS {
        // An empty custom section changes the digest, and nothing is reused between digests.
        wasm.extend([0, 1, 0]);
        std::fs::write(&file, &wasm)?;
        let (before, began) = (used(&cluster)?, Instant::now());
        cluster.dhow(&["run", "web", "--image", &file.to_string_lossy()])?;
        let service = client.get("/api/v1/namespaces/default/services/web").await?;
        let port = service["spec"]["ports"][0]["nodePort"].as_u64().context("the service has a node port")?;
        get(u16::try_from(port)?)?;
        if round > 0 {
            wall_s.push(began.elapsed().as_secs_f64());
            processor_s.push(used(&cluster)? - before);
        }
    }
    let size = format!("a changed JavaScript component of {:.1} MB", wasm.len() as f64 / 1e6);
    let (processor, wall) = (median(&mut processor_s), median(&mut wall_s));
    figure(&format!("{size}, to first response"), format!("{processor:.2} processor seconds, {wall:.2} s"));
    let before = used(&cluster)?;
    wait_for_optimized_code(&cluster).await?;
    figure("its optimization in the background", format!("{:.2} processor seconds", used(&cluster)? - before));
    Ok(())
}

impl Language {
    /// The handler's file, built in `dir` if necessary. Reports a skip if the toolchain is missing.
    fn handler(&self, dir: &Path) -> anyhow::Result<Option<PathBuf>> {
        if let Some(file) = std::env::var_os(self.variable) {
            let file = std::fs::canonicalize(file).with_context(|| format!("finding the file in {}", self.variable))?;
            return Ok(Some(file));
        }
        let script = root().join("tests/guests").join(self.directory).join("build.sh");
        let status = Command::new(&script).arg(dir).stdout(Stdio::null()).status().context("building a handler")?;
        if status.code() == Some(NO_TOOLCHAIN) {
            println!("SKIPPED: {}: install its toolchain, or set {}", self.name, self.variable);
            return Ok(None);
        }
        ensure!(status.success(), "`{}` exited with {status}", script.display());
        Ok(Some(dir.join("handler.wasm")))
    }
}

/// Waits until the node has cached code, which is always optimized.
async fn wait_for_optimized_code(cluster: &Cluster) -> anyhow::Result<()> {
    let began = Instant::now();
    while !has_code(cluster.data_dir()) {
        if began.elapsed() > OPTIMIZE_MAX {
            bail!("the node has no optimized code after {OPTIMIZE_MAX:?}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn has_code(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "cwasm")
        || std::fs::read_dir(path).into_iter().flatten().flatten().any(|entry| has_code(&entry.path()))
}

/// Sends one request, which must succeed.
pub(super) fn get(port: u16) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: bench\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 2"), "the handler responded: {response}");
    Ok(response)
}

/// Processor seconds so far of the cluster, its finished compilers, and the commands that this process has run.
fn used(cluster: &Cluster) -> anyhow::Result<f64> {
    // After the name, fields 11 and 12 are the process's own time and 13 and 14 that of its children, in 1/100 s.
    let ticks = |pid: u32, fields: std::ops::Range<usize>| -> anyhow::Result<u64> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let (_, rest) = stat.rsplit_once(')').context("a process has a name")?;
        let values = rest.split_whitespace().take(fields.end).skip(fields.start);
        Ok(values.map(str::parse::<u64>).sum::<Result<u64, _>>()?)
    };
    Ok((ticks(cluster.pid(), 11..15)? + ticks(std::process::id(), 13..15)?) as f64 / 100.0)
}
