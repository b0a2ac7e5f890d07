//! Measures the latency of writes while the simulated devices of many Sites reconnect to a control node at once.
//!
//! Writes start at a fixed rate on a thread of their own, so that neither a slow write nor the devices' tasks delay the
//! next one. Only those count that start before the last device is back.

use crate::cluster::{Sum, post, until};
use crate::control::{Control, cpu};
use crate::figure;
use crate::store::bench_dir;
use crate::store::nodes::{Nodes, OPENED, is_ready};
use anyhow::{Context as _, ensure};
use dhow_api::site::{self, Profile};
use dhow_client::Client;
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{interval, sleep, timeout};

const SITE_NODES: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(600);
const REST: Duration = Duration::from_secs(5);
const WRITE_EVERY: Duration = Duration::from_millis(20);
const ROUNDS: usize = 3;

pub(crate) async fn measure(devices: usize) -> anyhow::Result<()> {
    rlimit::increase_nofile_limit(u64::MAX).context("raising the open-file limit")?;
    let control = Control::start(&bench_dir()?)?;
    let (client, mut tokens) = (control.client()?, Vec::new());
    for name in (0..devices.div_ceil(SITE_NODES)).map(|number| format!("site-{number}")) {
        let site = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": {}});
        post(&client, site::PATH, &site).await?;
        tokens.extend(std::iter::repeat_n(control.dhow(&["token", "create", "--agent", "--site", &name])?, SITE_NODES));
    }
    tokens.truncate(devices);
    let mut nodes = Nodes::start_with(std::slice::from_ref(&control), tokens, Some(Profile::default()));
    let all = Sum { wanted: devices as u64, patience: TIMEOUT };
    nodes.during(until(&client, "/api/v1/nodes", all, |node| u64::from(is_ready(node)))).await??;
    sleep(REST).await;
    sample(&control, "a write at rest", sleep(REST)).await?;
    for _ in 0..ROUNDS {
        let reconnected = async {
            // Each device opens a link and a feed.
            let wanted = OPENED.load(Ordering::Relaxed) + 2 * devices;
            nodes.reconnect();
            while OPENED.load(Ordering::Relaxed) < wanted {
                sleep(WRITE_EVERY).await;
            }
        };
        sample(&control, &format!("a write while {devices} devices reconnect"), reconnected).await?;
        nodes.during(sleep(REST)).await?;
    }
    Ok(())
}

/// Prints the latency of writes during `phase`, and the processor time that the phase took.
async fn sample(control: &Control, title: &str, phase: impl Future<Output = ()>) -> anyhow::Result<()> {
    let client = control.client()?;
    let ((connected, connection), (end, ended)) = (oneshot::channel::<()>(), oneshot::channel::<()>());
    let writer = spawn_blocking(move || -> anyhow::Result<Vec<Duration>> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            write(client.clone()).await?;
            drop(connected);
            write_until(&client, ended).await
        })
    });
    let _closed = connection.await;
    let (begun, server, own) = (Instant::now(), cpu(control.pid())?, cpu(std::process::id())?);
    timeout(TIMEOUT, phase).await.context("waiting for the devices")?;
    drop(end);
    let length = begun.elapsed();
    let (server, own) = (cpu(control.pid())?.saturating_sub(server), cpu(std::process::id())?.saturating_sub(own));
    let mut times = writer.await??;
    ensure!(!times.is_empty(), "the phase ended before the first write");
    times.sort();
    let [median, maximum] = [times[times.len() / 2], times[times.len() - 1]];
    figure(title, format!("median {median:.1?}, maximum {maximum:.1?}, {} writes in {length:.1?}", times.len()));
    figure("  processor time", format!("control node {server:.2?}, devices {own:.2?}"));
    Ok(())
}

async fn write_until(client: &Client, mut ended: oneshot::Receiver<()>) -> anyhow::Result<Vec<Duration>> {
    let (mut ticks, mut writes) = (interval(WRITE_EVERY), JoinSet::new());
    loop {
        tokio::select! {
            _ = ticks.tick() => drop(writes.spawn(write(client.clone()))),
            _ = &mut ended => break,
        }
    }
    writes.join_all().await.into_iter().collect()
}

async fn write(client: Client) -> anyhow::Result<Duration> {
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "probe-"}});
    let sent = Instant::now();
    client.create("/api/v1/namespaces/default/configmaps", &object).await?;
    Ok(sent.elapsed())
}
