//! Measures how fast Pods become Ready, one at a time and a thousand at once, and how fast they are diagnosed.

use crate::cluster::{Cluster, post};
use crate::figure;
use anyhow::bail;
use dhow_client::{Client, Event};
use serde_json::{Value as Tree, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// How long a cluster is left alone before its memory is read.
const SETTLE: Duration = Duration::from_secs(5);

/// When waiting is given up.
const TIMEOUT: Duration = Duration::from_secs(120);

fn deployment(name: &str, replicas: u32) -> Tree {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "c", "image": "hello-http:1.0"}]},
            },
        },
    })
}

fn is_ready(pod: &Tree) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Time from an accepted create of a one-pod Deployment to the pod's Ready condition, as a watcher sees it.
pub(crate) async fn latency(rounds: usize) -> anyhow::Result<()> {
    let cluster = Cluster::start()?;
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    let client = cluster.client()?;
    let mut times = Vec::new();
    for round in 0..=rounds {
        let name = format!("one-{round}");
        let mut watcher = client.watch(&format!("/api/v1/namespaces/default/pods?labelSelector=app%3D{name}"));
        watcher.next().await;
        post(&client, DEPLOYMENTS, &deployment(&name, 1)).await?;
        let start = Instant::now();
        loop {
            match tokio::time::timeout(TIMEOUT, watcher.next()).await? {
                Event::Applied(pod) if is_ready(&pod) => break,
                _ => {}
            }
        }
        // The first round pulls and compiles the image.
        if round > 0 {
            times.push(start.elapsed());
        }
    }
    times.sort();
    let at = |percent: usize| times[(times.len() * percent / 100).min(times.len() - 1)].as_secs_f64() * 1000.0;
    figure("create accepted to pod Ready, p50", format!("{:.1} ms", at(50)));
    figure("create accepted to pod Ready, p99", format!("{:.1} ms", at(99)));
    Ok(())
}

/// Time until all pods of a large Deployment are Ready, and the memory that each of them costs.
pub(crate) async fn replicas(count: u32) -> anyhow::Result<()> {
    let cluster = Cluster::start()?;
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    let client = cluster.client()?;
    post(&client, DEPLOYMENTS, &deployment("first", 1)).await?;
    until_ready(&client, "first", 1).await?;
    tokio::time::sleep(SETTLE).await;
    let before = cluster.resident_kib()?;
    let start = Instant::now();
    post(&client, DEPLOYMENTS, &deployment("many", count)).await?;
    until_ready(&client, "many", count).await?;
    figure(&format!("{count} replicas on one node, all Ready"), format!("{:.2} s", start.elapsed().as_secs_f64()));
    tokio::time::sleep(SETTLE).await;
    let per_pod = cluster.resident_kib()?.saturating_sub(before) as f64 / f64::from(count);
    figure("resident per idle HTTP pod, control node included", format!("{per_pod:.1} KiB"));
    Ok(())
}

/// Time of `dhow status` with this many Pods, in Deployments of ten with a Service each.
pub(crate) async fn status(count: u32) -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--eviction-hard", "memory.available<1Mi"])?;
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    let client = cluster.client()?;
    let names: Vec<String> = (0..count.div_ceil(10)).map(|number| format!("app-{number}")).collect();
    for name in &names {
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"selector": {"app": name}, "ports": [{"port": 8080}]},
        });
        post(&client, DEPLOYMENTS, &deployment(name, 10)).await?;
        post(&client, "/api/v1/namespaces/default/services", &service).await?;
    }
    for name in &names {
        until_ready(&client, name, 10).await?;
    }
    tokio::time::sleep(SETTLE).await;
    let mut times = Vec::new();
    for _ in 0..5 {
        let start = Instant::now();
        // `--check` fails a run that skipped something.
        cluster.dhow(&["status", "--check"])?;
        times.push(start.elapsed().as_secs_f64());
    }
    times.sort_unstable_by(f64::total_cmp);
    let what = format!("`dhow status` with {} Pods, median and slowest of 5", names.len() * 10);
    figure(&what, format!("{:.2} s, {:.2} s", times[2], times[4]));
    let (idle, scraped) =
        (cpu_share(&cluster, 1, None).await?, cpu_share(&cluster, 4, Some("/metrics/problems")).await?);
    figure("share of a core, idle and with the diagnosis scraped", format!("{idle:.1} %, {scraped:.1} %"));
    Ok(())
}

/// Returns the percentage of a core that the process uses, over so many scrape intervals of 30 s.
async fn cpu_share(cluster: &Cluster, intervals: u32, page: Option<&str>) -> anyhow::Result<f64> {
    let seconds = || crate::control::cpu(cluster.pid()).map(|time| time.as_secs_f64());
    let (start, before) = (Instant::now(), seconds()?);
    for _ in 0..intervals {
        page.map(|page| cluster.dhow(&["get", "--raw", page])).transpose()?;
        tokio::time::sleep(Duration::from_secs(30)).await;
    }
    Ok((seconds()? - before) / start.elapsed().as_secs_f64() * 100.0)
}

async fn until_ready(client: &Client, app: &str, count: u32) -> anyhow::Result<()> {
    let mut watcher = client.watch(&format!("/api/v1/namespaces/default/pods?labelSelector=app%3D{app}"));
    let mut ready: BTreeSet<String> = BTreeSet::new();
    let wait = async {
        while ready.len() < count as usize {
            let pods = match watcher.next().await {
                Event::Restarted(pods) => pods,
                Event::Applied(pod) => vec![pod],
                Event::Deleted(_) => continue,
            };
            let names = pods.iter().filter(|pod| is_ready(pod)).filter_map(|pod| pod["metadata"]["name"].as_str());
            ready.extend(names.map(str::to_owned));
        }
    };
    if tokio::time::timeout(TIMEOUT, wait).await.is_err() {
        bail!("{} of {count} pods of `{app}` were Ready within {TIMEOUT:?}", ready.len());
    }
    Ok(())
}
