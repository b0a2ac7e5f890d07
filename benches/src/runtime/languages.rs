//! Measures HTTP handlers in three languages beside `wasmtime serve`.
//!
//! Builds the handlers of `tests/guests` (`.ci/install componentize-js componentize-py` installs the tools) and the Rust and
//! JavaScript templates of `dhow new`, unless `JS_HANDLER`, `PYTHON_HANDLER`, `AXUM_HANDLER` and `HONO_HANDLER` name
//! built ones. `HANDLERS=axum,hono` selects some of them. `languages` needs `wrk`, and `wasmtime` 48 (or `WASMTIME`).

use super::http::{COMPONENT, Peer, deploy_image, runs, wrk};
use super::median;
use crate::cluster::{Cluster, dhow, root};
use crate::figure;
use anyhow::{Context as _, bail, ensure};
use serde_json::json;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// A program to measure.
struct Handler {
    name: &'static str,
    /// Its name in `HANDLERS`. In capitals and with `_HANDLER`, the environment variable that names a built file.
    key: &'static str,
    source: Source,
}

enum Source {
    /// A built file in the repository.
    Built(&'static str),
    /// The directory of `tests/guests` that is named like the key.
    Guest,
    /// An unchanged project from `dhow new`, and the file that its build writes.
    Template { language: &'static str, output: &'static str },
}

const HANDLERS: [Handler; 5] = [
    Handler { name: "Rust", key: "rust", source: Source::Built(COMPONENT) },
    Handler {
        name: "axum",
        key: "axum",
        source: Source::Template { language: "rust", output: "target/wasm32-wasip2/release/web.wasm" },
    },
    Handler { name: "JavaScript", key: "js", source: Source::Guest },
    Handler { name: "Hono", key: "hono", source: Source::Template { language: "js", output: ".dhow/app.wasm" } },
    Handler { name: "Python", key: "python", source: Source::Guest },
];

/// The peer runs with its default settings, and with a pool that keeps written pages for the next instance.
const PEERS: [(&str, &[&str]); 2] = [
    ("wasmtime serve", &[]),
    (
        "wasmtime serve with a tuned pool",
        &[
            "-Opooling-allocator",
            "-Opooling-pagemap-scan=auto",
            "-Opooling-memory-keep-resident=8388608",
            "-Opooling-table-keep-resident=1048576",
        ],
    ),
];

/// Each server is measured this often, in turns.
const LOAD_ROUNDS: usize = 5;
/// The exit code of a build script whose toolchain is missing.
const NO_TOOLCHAIN: i32 = 77;
/// The memory limit of each container: enough for the 32 concurrent requests of `wrk` in Python.
const MEMORY_LIMIT: &str = "2Gi";
/// Maximum time that optimization may take.
const OPTIMIZE_MAX: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fields of `/proc/PID/stat`, counted from the one after the name.
const MINOR_FAULTS: Range<usize> = 7..8;
const OWN_TICKS: Range<usize> = 11..13;
const TICKS_PER_SECOND: f64 = 100.0;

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
    let known = HANDLERS.map(|handler| handler.key).join(",");
    for key in std::env::var("HANDLERS").as_ref().unwrap_or(&known).split(',') {
        let handler = HANDLERS.iter().find(|handler| handler.key == key);
        let handler = handler.with_context(|| format!("`{key}` in HANDLERS is not one of {known}"))?;
        let dir = tempfile::tempdir()?;
        if let Some(file) = handler.file(dir.path())? {
            compare(handler.name, &file, wasmtime, seconds).await?;
        }
    }
    Ok(())
}

async fn compare(name: &str, handler: &Path, wasmtime: Option<&str>, seconds: u32) -> anyhow::Result<()> {
    let cluster = Cluster::start()?;
    cluster.dhow(&["push", &handler.to_string_lossy(), "handler:1"])?;
    let port = deploy_image(&cluster, "handler", ("handler:1", MEMORY_LIMIT), json!({})).await?;
    wait_for_optimized_code(&cluster).await?;
    let start = |program| PEERS.iter().map(move |(_, settings)| Peer::start(program, settings, handler));
    let peers: Vec<Peer> = wasmtime.into_iter().flat_map(start).collect::<anyhow::Result<_>>()?;
    let mut own = Rounds::default();
    let mut others: Vec<Rounds> = peers.iter().map(|_| Rounds::default()).collect();
    for _ in 0..LOAD_ROUNDS {
        own.measure(port, cluster.pid(), seconds)?;
        for (peer, rounds) in peers.iter().zip(&mut others) {
            rounds.measure(peer.port, peer.pid(), seconds)?;
        }
    }
    figure(&format!("{name}, an instance per request"), own.summary());
    for ((peer, _), other) in PEERS.iter().zip(&mut others) {
        let ratio = median(&mut own.rates) / median(&mut other.rates);
        figure(&format!("{name}, {peer}"), format!("{}; Dhow has {ratio:.2} times that rate", other.summary()));
    }
    let mib = request_memory(&cluster).await? as f64 / f64::from(1 << 20);
    figure(&format!("{name}, memory that one request counts toward the limit"), format!("{mib:.1} MiB"));
    Ok(())
}

/// The results of one server, with an entry for each round.
#[derive(Default)]
struct Rounds {
    rates: Vec<f64>,
    /// For each request, as is `faults`.
    processor_us: Vec<f64>,
    faults: Vec<f64>,
}

impl Rounds {
    fn measure(&mut self, port: u16, pid: u32, seconds: u32) -> anyhow::Result<()> {
        let counters = || anyhow::Ok((stat_sum(pid, OWN_TICKS)?, stat_sum(pid, MINOR_FAULTS)?));
        let (before, load, after) = (counters()?, wrk(port, seconds)?, counters()?);
        let requests = load.rate * f64::from(seconds);
        self.rates.push(load.rate);
        self.processor_us.push((after.0 - before.0) as f64 * 1e6 / TICKS_PER_SECOND / requests);
        self.faults.push((after.1 - before.1) as f64 / requests);
        Ok(())
    }

    fn summary(&mut self) -> String {
        let [rate, us, faults] = [&mut self.rates, &mut self.processor_us, &mut self.faults].map(|all| median(all));
        format!("{rate:.0} requests/s, each with {us:.0} µs of processor time and {faults:.0} page faults")
    }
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

impl Handler {
    /// Returns the handler's file, built in `dir` if necessary. Reports a skip if it cannot be built here.
    fn file(&self, dir: &Path) -> anyhow::Result<Option<PathBuf>> {
        let variable = format!("{}_HANDLER", self.key.to_uppercase());
        if let Some(file) = std::env::var_os(&variable) {
            return Ok(Some(std::fs::canonicalize(file).with_context(|| format!("finding the file in {variable}"))?));
        }
        let file = match self.source {
            Source::Built(file) => Some(root().join(file)),
            Source::Guest => {
                let script = root().join("tests/guests").join(self.key).join("build.sh");
                let status = Command::new(&script).arg(dir).stdout(Stdio::null()).status();
                let status = status.context("building a handler")?;
                ensure!(matches!(status.code(), Some(0 | NO_TOOLCHAIN)), "`{}` exited with {status}", script.display());
                status.success().then(|| dir.join("handler.wasm"))
            }
            Source::Template { language, output } => {
                let launcher = dhow()?;
                let dhow = |args: &[&str]| {
                    let mut command = launcher.command();
                    command.args(args).current_dir(dir).env("CARGO_TARGET_DIR", dir.join("web/target"));
                    anyhow::Ok(command.stdout(Stdio::null()).status().context("running `dhow`")?.success())
                };
                ensure!(dhow(&["new", "web", "--lang", language])?, "`dhow new` failed");
                // `dhow build` says itself which tool is missing.
                dhow(&["build", "web"])?.then(|| dir.join("web").join(output))
            }
        };
        if file.is_none() {
            println!("SKIPPED: {}: install its toolchain, or set {variable}", self.name);
        }
        Ok(file)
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
fn get(port: u16) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: bench\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 2"), "the handler responded: {response}");
    Ok(response)
}

/// Adds up fields of `/proc/PID/stat`.
fn stat_sum(pid: u32, fields: Range<usize>) -> anyhow::Result<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, rest) = stat.rsplit_once(')').context("a process has a name")?;
    let values = rest.split_whitespace().take(fields.end).skip(fields.start);
    Ok(values.map(str::parse::<u64>).sum::<Result<u64, _>>()?)
}
