//! Generates load, from a Pod or with `wrk`, and reads the counters of the involved processes around it.

use super::{LOAD, NODES, Nodes, host_port};
use crate::store::etcd::free_port;
use crate::usage::Usage;
use anyhow::{Context as _, bail};
use serde_json::json;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// The result of one measurement.
pub(super) struct Sample {
    /// The number of requests.
    pub(super) count: f64,
    pub(super) rate: f64,
    /// With one connection, these are percentiles of a request's latency.
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    pub(super) usage: Usage,
}

/// The parameters of one measurement.
#[derive(Clone, Copy)]
pub(super) struct Load<'a> {
    pub(super) to: &'a str,
    pub(super) connections: u32,
    pub(super) length: Duration,
    /// The processes whose usage is counted.
    pub(super) pids: &'a [u32],
}

/// A Pod on the first node that runs the commands of `benches/guests/load.rs`.
pub(super) struct ClientPod {
    port: u16,
}

impl ClientPod {
    pub(super) async fn start(nodes: &Nodes) -> anyhow::Result<Self> {
        let port = free_port()?;
        let container = json!({"name": "c", "image": LOAD.1, "args": ["drive", "8080"], "ports": [host_port(port)]});
        nodes.serve("client", NODES[0], json!({}), container).await?;
        Ok(Self { port })
    }

    pub(super) async fn run(&self, verb: &str, load: Load<'_>) -> anyhow::Result<Sample> {
        let Load { to, connections, length, pids } = load;
        let command = format!("{verb} {to} {} {connections}", length.as_millis());
        let mut control = BufReader::new(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await?);
        let mut exchange = async |line: &str| {
            control.write_all(format!("{line}\n").as_bytes()).await?;
            let mut reply = String::new();
            let read = tokio::time::timeout(length + super::TIMEOUT, control.read_line(&mut reply)).await;
            if read.context("no reply")?? == 0 || reply.starts_with("error") {
                bail!("{}", if reply.is_empty() { "the connection closed" } else { reply.trim() });
            }
            Ok(reply)
        };
        let context = || format!("running `{command}` in the client Pod");
        exchange(&command).await.with_context(context)?;
        let before = Usage::of(pids)?;
        let report = exchange("go").await.with_context(context)?;
        let usage = Usage::of(pids)? - before;
        let numbers = report.split_whitespace().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
        let [count, nanos, p50, p99] = numbers[..] else { bail!("the client Pod reported `{report}`") };
        Ok(Sample { count, rate: count / nanos * 1e9, p50_us: p50 / 1e3, p99_us: p99 / 1e3, usage })
    }
}

/// Runs `wrk` for whole seconds, and fails if any request did.
pub(super) fn wrk(Load { to, connections, length, pids }: Load<'_>) -> anyhow::Result<Sample> {
    let flags = [format!("-c{connections}"), format!("-d{}s", length.as_secs().max(1)), format!("http://{to}/")];
    let before = Usage::of(pids)?;
    let output = Command::new("wrk").args(["-t1", "--latency"]).args(flags).output().context("running wrk")?;
    let usage = Usage::of(pids)? - before;
    let text = String::from_utf8_lossy(&output.stdout);
    let after = |word: &str| text.lines().find_map(|line| Some(line.trim().strip_prefix(word)?.trim()));
    let micros = |word: &str| {
        let in_unit = |(unit, us): (&str, f64)| Some(after(word)?.strip_suffix(unit)?.parse::<f64>().ok()? * us);
        [("us", 1.0), ("ms", 1e3), ("s", 1e6)].into_iter().find_map(in_unit)
    };
    let parse = || {
        let count: f64 = text.lines().find_map(|line| line.split_once(" requests in "))?.0.trim().parse().ok()?;
        let rate = after("Requests/sec:")?.parse().ok()?;
        let has_failed = count == 0.0 || text.contains("Non-2xx") || text.contains("Socket errors");
        (!has_failed).then_some(Sample { count, rate, p50_us: micros("50%")?, p99_us: micros("99%")?, usage })
    };
    parse().with_context(|| format!("wrk failed:\n{text}{}", String::from_utf8_lossy(&output.stderr)))
}
