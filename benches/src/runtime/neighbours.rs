//! Measures the latency of an HTTP container next to programs that spin or flood their log.
//!
//! Neither neighbor has a limit. Requests are sent one at a time at a steady rate, each on a new connection, so the
//! container itself is nearly idle. The cases are measured alternately.

use super::{PODS, http, is_running, median, pod, until, watch};
use crate::cluster::{Cluster, post, root};
use crate::figure;
use anyhow::{Context as _, bail};
use dhow_client::Event;
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::MissedTickBehavior;

/// Who is beside the container: what they are called, their program, and how many there are.
const CASES: [(&str, &str, usize); 4] = [
    ("nobody", "", 0),
    ("1 endless loop", "spin", 1),
    ("4 endless loops", "spin", 4),
    ("a flood of lines", "flood", 1),
];

const ROUNDS: usize = 5;
const REQUESTS: usize = 1_000;
const PACE: Duration = Duration::from_millis(4);

/// Programs that come or go are there, or gone, and what they had saved up is spent.
const SETTLE: Duration = Duration::from_secs(1);

pub(crate) async fn measure() -> anyhow::Result<()> {
    let cluster = Cluster::start()?;
    cluster.dhow(&["push", http::COMPONENT, "hello-http:1.0"])?;
    for program in ["spin", "flood"] {
        let file = tempfile::Builder::new().suffix(".wasm").tempfile()?;
        std::fs::write(file.path(), wat::parse_file(root().join(format!("tests/guests/hostile/{program}.wat")))?)?;
        cluster.dhow(&[
            "push",
            file.path().to_str().context("the path is not valid UTF-8")?,
            &format!("{program}:1.0"),
        ])?;
    }
    let port = http::deploy(&cluster, "neighbour", json!({})).await?;
    let client = cluster.client()?;
    latencies(port).await?;
    let mut found = vec![Vec::new(); CASES.len()];
    for _ in 0..ROUNDS {
        for ((_, program, count), found) in CASES.iter().zip(&mut found) {
            let names: Vec<String> = (0..*count).map(|number| format!("{program}-{number}")).collect();
            for name in &names {
                let mut watcher = watch(&client, name);
                post(&client, PODS, &pod(name, json!({"name": "c", "image": format!("{program}:1.0")}))).await?;
                until(&mut watcher, |event| matches!(event, Event::Applied(pod) if is_running(pod))).await?;
            }
            tokio::time::sleep(SETTLE).await;
            let times = latencies(port).await?;
            found.push([times[REQUESTS / 2], times[REQUESTS * 99 / 100]]);
            for name in &names {
                client.delete(&format!("{PODS}/{name}"), Some(&json!({"gracePeriodSeconds": 0}))).await?;
            }
            tokio::time::sleep(SETTLE).await;
        }
    }
    let mut alone = None;
    for ((who, ..), found) in CASES.iter().zip(found) {
        let [p50, p99] = [0, 1].map(|at| median(&mut found.iter().map(|times| times[at]).collect::<Vec<_>>()));
        let times = p99 / *alone.get_or_insert(p99);
        figure(
            &format!("requests to an HTTP container next to {who}"),
            format!("p50 {p50:.2} ms   p99 {p99:.2} ms, {times:.2} times"),
        );
    }
    Ok(())
}

/// What requests took, in milliseconds, sorted.
async fn latencies(port: u16) -> anyhow::Result<Vec<f64>> {
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut times = Vec::new();
    for _ in 0..REQUESTS {
        pace.tick().await;
        let begun = Instant::now();
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: bench\r\nconnection: close\r\n\r\n").await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        if !answer.starts_with(b"HTTP/1.1 200 ") {
            bail!("unexpected response from the container: `{}`", String::from_utf8_lossy(&answer));
        }
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    times.sort_unstable_by(f64::total_cmp);
    Ok(times)
}
