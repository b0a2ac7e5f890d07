//! Measures how CPU requests divide contended processors between spinning containers and an HTTP container with short
//! polls that `wrk` keeps busy. Uses the node's accounting, as `kubectl top` does.

use super::{PODS, http, is_running, pod, until, watch};
use crate::cluster::{Cluster, post, root};
use crate::figure;
use anyhow::Context as _;
use dhow_client::{Client, Event};
use serde_json::json;
use std::time::Duration;

const SUMMARY: &str = "/api/v1/nodes/dhow-1/proxy/stats/summary";

/// Names and requests, in thousandths of a CPU. The HTTP container has two replicas of 10m.
const HTTP: (&str, u32) = ("busy", 20);
const COMPUTING: [(&str, u32); 3] = [("small", 20), ("other", 20), ("large", 40)];

/// The shares are found by then.
const SETTLE: Duration = Duration::from_secs(5);
const MEASURED: Duration = Duration::from_secs(10);

pub(crate) async fn measure() -> anyhow::Result<()> {
    if !http::runs("wrk", "--version") {
        println!("SKIPPED: CPU requests need `wrk`");
        return Ok(());
    }
    let cluster = Cluster::start()?;
    cluster.dhow(&["push", http::COMPONENT, "hello-http:1.0"])?;
    let file = tempfile::Builder::new().suffix(".wasm").tempfile()?;
    std::fs::write(&file, wat::parse_file(root().join("tests/guests/hostile/spin.wat"))?)?;
    cluster.dhow(&["push", file.path().to_str().context("the path is not valid UTF-8")?, "spin:1.0"])?;
    let port = http::deploy(&cluster, HTTP.0, json!({})).await?;
    let client = cluster.client()?;
    for (name, request_m) in COMPUTING {
        let resources = json!({"requests": {"cpu": format!("{request_m}m")}});
        let mut watcher = watch(&client, name);
        let container = json!({"name": "c", "image": "spin:1.0", "resources": resources});
        post(&client, PODS, &pod(name, container)).await?;
        until(&mut watcher, |event| matches!(event, Event::Applied(pod) if is_running(pod))).await?;
    }
    let seconds = (SETTLE + MEASURED).as_secs() as u32 + 2;
    let load = tokio::task::spawn_blocking(move || http::wrk(port, seconds));
    tokio::time::sleep(SETTLE).await;
    let before = used(&client).await?;
    tokio::time::sleep(MEASURED).await;
    let after = used(&client).await?;
    load.await??;
    let rows = [HTTP].into_iter().chain(COMPUTING).zip(before.into_iter().zip(after));
    for ((name, request_m), (before, after)) in rows {
        let percent = (after - before) / MEASURED.as_secs_f64() / 1e7;
        let kind = if name == HTTP.0 { "an HTTP container under load" } else { "a spinning container" };
        figure(&format!("{kind}, {request_m}m requested"), format!("{percent:.0} % of a core"));
    }
    Ok(())
}

/// CPU nanoseconds of the HTTP container's pods together, and of each that computes.
async fn used(client: &Client) -> anyhow::Result<Vec<f64>> {
    let summary = client.get(SUMMARY).await?;
    let pods = summary["pods"].as_array().context("the summary has pods")?;
    let of = |(name, _): (&str, u32)| {
        let own = pods.iter().filter(|pod| pod["podRef"]["name"].as_str().is_some_and(|pod| pod.starts_with(name)));
        own.filter_map(|pod| pod["cpu"]["usageCoreNanoSeconds"].as_f64()).sum()
    };
    Ok([HTTP].into_iter().chain(COMPUTING).map(of).collect())
}
