//! Compares the store with etcd: durable 1 KiB puts and linearizable reads at several levels of concurrency, with one
//! and three members, on the same disk in the same run. Also measures creates over HTTPS.
//!
//! Needs `etcd` (or `ETCD`), and reports if it is missing. Data is stored in `BENCH_DIR`, or below `target`.

pub(crate) mod etcd;
pub(crate) mod failover;
pub(crate) mod load;
mod ours;

use crate::cluster::root;
use crate::figure;
use anyhow::Context as _;
use etcd::Etcd;
use load::{Outcome, closed_loop, median, value};
use ours::Ours;
use std::path::{Path, PathBuf};
use std::time::Duration;

const CALLERS: [usize; 4] = [1, 16, 128, 1024];
pub(crate) const VALUE_BYTES: usize = 1024;

/// Callers that share one HTTP/2 connection, to etcd or to us.
const CALLERS_PER_CONNECTION: usize = 32;
const CONNECTIONS_MAX: usize = 16;

/// How often etcd and we are measured in turns; what is told is the turn of the median rate.
const TURNS: usize = 3;

/// `only` names members and callers; whatever is named leaves out everything else.
pub(crate) async fn measure(seconds: u32, only: (Option<usize>, Option<usize>)) -> anyhow::Result<()> {
    let length = Duration::from_secs(seconds.into());
    let dir = bench_dir()?;
    let etcd = etcd::program();
    if etcd.is_none() {
        println!("SKIPPED: the comparison with `etcd`: install it, or set ETCD");
    }
    for members in [1, 3].into_iter().filter(|count| only.0.is_none_or(|only| only == *count)) {
        for callers in CALLERS.into_iter().filter(|count| only.1.is_none_or(|only| only == *count)) {
            compare(members, callers, etcd.as_deref(), length, &dir).await?;
        }
    }
    Ok(())
}

/// Creates and returns the parent of all data directories. It is not a temporary directory, which may be in memory.
pub(crate) fn bench_dir() -> anyhow::Result<PathBuf> {
    let dir = std::env::var_os("BENCH_DIR").map_or_else(|| root().join("target"), PathBuf::from);
    std::fs::create_dir_all(&dir).with_context(|| format!("creating `{}`", dir.display()))?;
    Ok(dir)
}

async fn compare(
    members: usize,
    callers: usize,
    etcd: Option<&str>,
    length: Duration,
    dir: &Path,
) -> anyhow::Result<()> {
    let (mut their_puts, mut their_gets) = (Vec::new(), Vec::new());
    let (mut puts, mut gets, mut creates) = (Vec::new(), Vec::new(), Vec::new());
    // In turns, for the machine is faster in one minute than in the next. One cluster at a time is up, so that neither
    // idles beside the other's load.
    for _ in 0..TURNS {
        if let Some(program) = etcd {
            let etcd = Etcd::start(program, members, dir).await?;
            their_puts.push(etcd_puts(&etcd, callers, length).await?);
            their_gets.push(etcd_gets(&etcd, callers, length).await?);
        }
        let ours = Ours::start(members, dir).await?;
        puts.push(our_puts(&ours, callers, length).await?);
        gets.push(our_gets(&ours, callers, length).await?);
        ours.stop().await;
        // On another one: the object database has not caught up with those puts, and etcd's found nothing before them.
        let ours = Ours::start(members, dir).await?;
        creates.push(our_creates(&ours, callers, length).await?);
        ours.stop().await;
    }
    let (their_puts, their_gets) = (median(their_puts), median(their_gets));
    let label = |what: &str| format!("{members} members, {callers} callers: {what}");
    row(&label("puts inside a member"), median(puts), their_puts.as_ref());
    row(&label("linearizable reads inside a member"), median(gets), their_gets.as_ref());
    row(&label("ConfigMap creates over HTTPS"), median(creates), their_puts.as_ref());
    Ok(())
}

fn row(name: &str, ours: Option<Outcome>, theirs: Option<&Outcome>) {
    match (ours, theirs) {
        (Some(ours), Some(theirs)) => {
            figure(name, format!("{ours}   etcd {theirs}   ratio {:.2}", ours.rate / theirs.rate));
        }
        (Some(ours), None) => figure(name, ours),
        (None, _) => {}
    }
}

async fn etcd_clients(etcd: &Etcd, callers: usize) -> anyhow::Result<Vec<etcd::Client>> {
    let mut clients = Vec::new();
    for _ in 0..connections(callers) {
        clients.push(etcd.connect(0).await?);
    }
    Ok(clients)
}

fn connections(callers: usize) -> usize {
    callers.div_ceil(CALLERS_PER_CONNECTION).min(CONNECTIONS_MAX)
}

async fn etcd_puts(etcd: &Etcd, callers: usize, length: Duration) -> anyhow::Result<Outcome> {
    let clients = etcd_clients(etcd, callers).await?;
    closed_loop(callers, length, move |caller, number| {
        let client = clients[caller % clients.len()].clone();
        async move { client.put(&name(number), &value(number, VALUE_BYTES)).await }
    })
    .await
}

async fn etcd_gets(etcd: &Etcd, callers: usize, length: Duration) -> anyhow::Result<Outcome> {
    let clients = etcd_clients(etcd, callers).await?;
    closed_loop(callers, length, move |caller, _| {
        let client = clients[caller % clients.len()].clone();
        async move { client.get(&name(0)).await }
    })
    .await
}

async fn our_puts(ours: &Ours, callers: usize, length: Duration) -> anyhow::Result<Outcome> {
    let replica = ours.replica();
    closed_loop(callers, length, move |_, number| {
        let replica = replica.clone();
        async move { ours::put(&replica, &name(number), &value(number, VALUE_BYTES)).await }
    })
    .await
}

async fn our_gets(ours: &Ours, callers: usize, length: Duration) -> anyhow::Result<Outcome> {
    let replica = ours.replica();
    closed_loop(callers, length, move |_, _| {
        let replica = replica.clone();
        async move { ours::get(&replica, &name(0)).await }
    })
    .await
}

async fn our_creates(ours: &Ours, callers: usize, length: Duration) -> anyhow::Result<Outcome> {
    let clients: Vec<_> = (0..connections(callers)).map(|_| ours.client()).collect::<anyhow::Result<_>>()?;
    closed_loop(callers, length, move |caller, number| {
        let client = clients[caller % clients.len()].clone();
        async move { ours::create(&client, &name(number), &value(number, VALUE_BYTES)).await }
    })
    .await
}

pub(crate) fn name(number: u64) -> String {
    format!("bench-{number:012}")
}
