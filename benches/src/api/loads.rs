//! Load generators for one API server. Each client has its own connection.

use super::sides::{Side, User};
use crate::store::load::{Outcome, closed_loop};
use anyhow::{Context as _, bail};
use dhow_client::{Client, Method};
use http_body_util::BodyExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

pub(super) const CALLERS: usize = 32;

const WATCHERS: usize = 100;
/// Fewer than a server lets one connection have.
const WATCHES_PER_CONNECTION: usize = 50;
const WATCHED_WRITERS: usize = 4;
/// How long events may take until all are delivered.
const TIMEOUT: Duration = Duration::from_secs(120);

/// One request of a load.
#[derive(Clone, Copy)]
pub(super) struct Call {
    pub(super) caller: usize,
    /// Its own among all requests of all loads, so that no two objects have one name.
    pub(super) number: u64,
}

/// The first number of the next load.
fn next_load() -> u64 {
    const REQUESTS_MAX: u64 = 1_000_000_000;
    static LOADS: AtomicU64 = AtomicU64::new(1);
    LOADS.fetch_add(1, Ordering::Relaxed) * REQUESTS_MAX
}

fn clients(side: &Side, user: User, count: usize) -> anyhow::Result<Arc<[Client]>> {
    (0..count).map(|_| side.client(user)).collect()
}

/// Lets all callers send requests for a while, and gives their rate and latencies.
pub(super) async fn load<R>(
    side: &Side,
    user: User,
    length: Duration,
    request: impl Fn(Client, Call) -> R + Clone + Send + 'static,
) -> anyhow::Result<Outcome>
where
    R: Future<Output = anyhow::Result<()>> + Send,
{
    let clients = clients(side, user, CALLERS)?;
    let first = next_load();
    // A handshake is no part of a request's time.
    for client in clients.iter() {
        client.get("/version").await?;
    }
    let outcome = closed_loop(CALLERS, length, move |caller, number| {
        request(clients[caller].clone(), Call { caller, number: first + number })
    });
    outcome.await
}

/// Lets callers send requests with the numbers below `count`, as fast as they can.
pub(super) async fn fill<R>(
    side: &Side,
    callers: usize,
    count: u64,
    request: impl Fn(Client, u64) -> R + Clone + Send + 'static,
) -> anyhow::Result<()>
where
    R: Future<Output = anyhow::Result<()>> + Send,
{
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for client in clients(side, User::Admin, callers)?.iter() {
        let (client, request, next) = (client.clone(), request.clone(), next.clone());
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return anyhow::Ok(());
                }
                request(client.clone(), number).await?;
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

/// Creates objects that many clients watch, and gives how many events were delivered a second. `create` gets a label, by
/// which the watches tell their objects.
pub(super) async fn deliveries<R>(
    side: &Side,
    path: &str,
    writes: u64,
    create: impl Fn(Client, u64, String) -> R + Clone + Send + 'static,
) -> anyhow::Result<f64>
where
    R: Future<Output = anyhow::Result<()>> + Send,
{
    let first = next_load();
    let label = format!("load-{first}");
    let clients = clients(side, User::Admin, WATCHERS.div_ceil(WATCHES_PER_CONNECTION))?;
    // Without a revision, kube-apiserver first waits seconds for its cache to catch up, and then refuses.
    let selected = format!("{path}?labelSelector=bench%3D{label}");
    let list = clients[0].get(&selected).await?;
    let revision = list["metadata"]["resourceVersion"].as_str().context("a list has a revision")?;
    let watch = format!("{selected}&watch=true&resourceVersion={revision}");
    let mut watches = JoinSet::new();
    for watcher in 0..WATCHERS {
        let client = &clients[watcher / WATCHES_PER_CONNECTION];
        let answer = client.stream(Method::GET, &watch, "application/json", None).await?;
        if !answer.status().is_success() {
            bail!("the watch request failed: {}", answer.status());
        }
        watches.spawn(async move {
            let (mut body, mut events) = (answer.into_body(), 0);
            while events < writes {
                let frame = body.frame().await.context("the watch ended")??;
                // Counted, not parsed: an event is a line.
                let lines = frame.data_ref().map_or(0, |data| data.iter().filter(|byte| **byte == b'\n').count());
                events += lines as u64;
            }
            anyhow::Ok(())
        });
    }
    let begun = Instant::now();
    fill(side, WATCHED_WRITERS, writes, move |client, number| create(client, first + number, label.clone())).await?;
    let delivered = async {
        while let Some(watch) = watches.join_next().await {
            watch??;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(TIMEOUT, delivered).await.context("not all events arrived")??;
    Ok((WATCHERS as u64 * writes) as f64 / begun.elapsed().as_secs_f64())
}
