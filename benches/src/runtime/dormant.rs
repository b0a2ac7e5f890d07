//! Measures idle HTTP Pods on one agent: the time to start and delete them, their cost on the agent and on the control
//! node, and the latency of the first request to one. Each program has one Deployment.
//!
//! The requests come from a Pod of the same node (`dormant/guest`), each on a new connection.

use super::{NODE, PODS, Pair, median, pod};
use crate::cluster::{post, root};
use crate::control::{Resident, bytes_below, cpu};
use crate::figure;
use crate::usage::until_compiled;
use anyhow::{Context as _, bail, ensure};
use dhow_client::{Event, Method, PatchType, escape};
use serde_json::{Value as Tree, json};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Deadline for the deletion of all Pods.
const DELETION_MAX: Duration = Duration::from_secs(900);

/// A rollout fails when no further Pod has become Ready for this long.
const STALL_MAX: Duration = Duration::from_secs(180);

/// Longest wait for the events of a rollout. The controllers queue up to 32,768, and write 100 a second.
const EVENTS_WAIT_MAX: Duration = Duration::from_secs(360);

/// Pods that get a request in one round.
const CALLED: usize = 1000;

/// Time without a request after which a Pod is dormant again, with a margin.
const DORMANT_AFTER: Duration = Duration::from_secs(10);

/// Period over which idle processor time is measured. It includes the agent's periodic housekeeping.
const IDLE: Duration = Duration::from_secs(30);

/// Runs `pods` Pods of `programs` programs; by default of one, and then of 1,000.
pub(crate) async fn measure(pods: usize, programs: Option<usize>, rounds: usize) -> anyhow::Result<()> {
    for programs in programs.map_or(vec![1, 1000], |programs| vec![programs]) {
        ensure!(0 < programs && programs < pods, "--programs must be at least 1, and less than --pods");
        println!("{pods} idle HTTP Pods of {programs} program(s)");
        run(pods, programs, rounds).await?;
    }
    Ok(())
}

async fn run(pods: usize, programs: usize, rounds: usize) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let pair = Pair::start(dir.path()).await?;
    // The client needs a place, too.
    let pods = pods.min(capacity(&pair).await?.saturating_sub(1));
    ensure!(programs < pods, "the node has room for only {pods} Pods");
    ensure!(rounds <= pods, "--pods must be at least --rounds, because each round calls other Pods");
    let (empty, begun) = (Usage::of(&pair)?, Instant::now());
    deploy(&pair, programs).await?;
    figure("programs pushed, started and compiled", format!("{:.0} s", begun.elapsed().as_secs_f64()));
    let before = Usage::of(&pair)?;
    report_each("program with its first Pod", programs, &empty, &before);

    let (begun, used) = (Instant::now(), processor_times(&pair)?);
    scale(&pair, programs, pods).await?;
    until_ready(&pair, pods).await?;
    report_step(&pair, &format!("{pods} Pods Ready"), begun, used)?;
    report_each("further Pod, just after the rollout", pods - programs, &before, &Usage::of(&pair)?);
    until_events_end(&pair).await?;
    let (begun, used) = (Instant::now(), processor_times(&pair)?);
    tokio::time::sleep(IDLE).await;
    let idle = processor_times(&pair)?;
    let share = |at: usize| (idle[at] - used[at]).as_secs_f64() / begun.elapsed().as_secs_f64() * 100.0;
    figure("idle, % of a core: agent; control node", format!("{:.3}; {:.3}", share(0), share(1)));
    let after = Usage::of(&pair)?;
    report_each("further Pod", pods - programs, &before, &after);
    report_each("Pod with its share of the programs", pods, &empty, &after);
    after.report();

    first_requests(&pair, rounds).await?;
    delete(&pair, programs).await
}

/// Calls other Pods in each round, and then those of the first rounds again.
async fn first_requests(pair: &Pair, rounds: usize) -> anyhow::Result<()> {
    let sets = spread(&addresses(pair).await?, rounds);
    let (mut p50, mut p99) = (Vec::new(), Vec::new());
    for (round, addresses) in sets.iter().enumerate() {
        let first = call(pair, addresses, &format!("never called, round {}", round + 1)).await?;
        p50.push(first[0]);
        p99.push(first[1]);
    }
    let medians = format!("{:.2} ms; {:.2} ms", median(&mut p50), median(&mut p99));
    figure(&format!("first request, median of {rounds} rounds: p50; p99"), medians);

    tokio::time::sleep(DORMANT_AFTER).await;
    println!("after the called Pods have been idle again:");
    Usage::of(pair)?.report();
    call(pair, &sets[0], "idle again").await?;
    if let Some(addresses) = sets.get(1) {
        let (called, ()) = tokio::join!(call(pair, addresses, "while statistics are read"), read_statistics(pair));
        called?;
    }
    Ok(())
}

/// Reads the usage of all Pods as an autoscaler does, shortly after the client has started.
async fn read_statistics(pair: &Pair) {
    tokio::time::sleep(Duration::from_secs(1)).await;
    let path = format!("/api/v1/nodes/{NODE}/proxy/stats/summary?only_cpu_and_memory=true");
    let begun = Instant::now();
    let outcome = match pair.client.request(Method::GET, &path, "application/json", None).await {
        Ok(response) => format!("{}, {:.1} MB", response.status, response.body.len() as f64 / 1e6),
        Err(error) => format!("FAILED: {error}"),
    };
    figure("statistics of all Pods", format!("{outcome}, after {:.2} s", begun.elapsed().as_secs_f64()));
}

async fn delete(pair: &Pair, programs: usize) -> anyhow::Result<()> {
    let (begun, used) = (Instant::now(), processor_times(pair)?);
    for program in 0..programs {
        pair.client.delete(&format!("{DEPLOYMENTS}/app-{program}"), None).await?;
    }
    while pair.client.get(&format!("{PODS}?limit=1")).await?["items"][0].is_object() {
        ensure!(begun.elapsed() < DELETION_MAX, "Pods are left {DELETION_MAX:?} after their Deployments were deleted");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    report_step(pair, "Deployments deleted, all Pods gone", begun, used)
}

async fn capacity(pair: &Pair) -> anyhow::Result<usize> {
    let node = pair.client.get(&format!("/api/v1/nodes/{NODE}")).await?;
    let pods = node["status"]["capacity"]["pods"].as_str().context("the node does not report its Pod capacity")?;
    let maps = fs::read_to_string("/proc/sys/vm/max_map_count")?;
    figure("Pod capacity of the node", format!("{pods}, with vm.max_map_count={}", maps.trim()));
    Ok(pods.replace('k', "000").parse()?)
}

/// Starts one Pod of each program, and waits until the agent has finished compiling.
async fn deploy(pair: &Pair, programs: usize) -> anyhow::Result<()> {
    let client = root().join("benches/src/runtime/dormant/guest/first.wasm");
    pair.control.dhow(&["push", client.to_str().context("the path is not valid UTF-8")?, "first:1.0"])?;
    crate::programs::push(&pair.control.kubeconfig(), programs)?;
    for program in 0..programs {
        let (name, image) = (format!("app-{program}"), crate::programs::image(program));
        let labels = json!({"app": name});
        let container = json!({"name": "c", "image": image, "ports": [{"containerPort": 8080}]});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
        post(&pair.client, DEPLOYMENTS, &json!({"metadata": {"name": name}, "spec": spec})).await?;
    }
    until_ready(pair, programs).await?;
    until_compiled(&[pair.agent.pid()]).await;
    Ok(())
}

/// Spreads `pods` replicas evenly over the Deployments.
async fn scale(pair: &Pair, programs: usize, pods: usize) -> anyhow::Result<()> {
    for program in 0..programs {
        let patch = json!({"spec": {"replicas": pods / programs + usize::from(program < pods % programs)}});
        pair.client.patch(&format!("{DEPLOYMENTS}/app-{program}"), PatchType::Merge, &patch).await?;
    }
    Ok(())
}

/// Waits until this many Pods are Ready, and prints the progress twice a minute.
async fn until_ready(pair: &Pair, pods: usize) -> anyhow::Result<()> {
    let (mut most, mut grown, mut printed) = (0, Instant::now(), Instant::now());
    loop {
        let list = pair.client.get(DEPLOYMENTS).await?;
        let deployments = list["items"].as_array().into_iter().flatten();
        let ready: u64 = deployments.filter_map(|deployment| deployment["status"]["readyReplicas"].as_u64()).sum();
        if ready >= pods as u64 {
            return Ok(());
        }
        if ready > most {
            (most, grown) = (ready, Instant::now());
        }
        ensure!(grown.elapsed() < STALL_MAX, "{ready} of {pods} Pods are Ready, and no more for {STALL_MAX:?}");
        if printed.elapsed() > Duration::from_secs(30) {
            println!("  {ready} of {pods} Pods are Ready");
            printed = Instant::now();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Waits until the controllers have written their queued events, which are part of the control node's memory.
async fn until_events_end(pair: &Pair) -> anyhow::Result<()> {
    let (begun, mut before) = (Instant::now(), None);
    loop {
        let page = pair.client.get("/api/v1/events?limit=1").await?;
        let events = page["metadata"]["remainingItemCount"].as_u64().unwrap_or(0) + 1;
        let has_ended = before.replace(events).is_some_and(|before| events <= before);
        if has_ended || begun.elapsed() > EVENTS_WAIT_MAX {
            let state = if has_ended { "the last one" } else { "STILL GROWING" };
            figure("events", format!("{events}; {state} after {:.0} s", begun.elapsed().as_secs_f64()));
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

/// Returns the processor times of the agent and the control node.
fn processor_times(pair: &Pair) -> anyhow::Result<[Duration; 2]> {
    Ok([cpu(pair.agent.pid())?, cpu(pair.control.pid())?])
}

fn report_step(pair: &Pair, what: &str, begun: Instant, used: [Duration; 2]) -> anyhow::Result<()> {
    let (took, now) = (begun.elapsed().as_secs_f64(), processor_times(pair)?);
    let [agent, control] = [0, 1].map(|at| (now[at] - used[at]).as_secs_f64());
    figure(what, format!("{took:.1} s; processor time: agent {agent:.1} s, control node {control:.1} s"));
    Ok(())
}

/// The resources that the two processes hold.
struct Usage {
    agent: Resident,
    control: Resident,
    mappings: usize,
    open_files: usize,
    files: usize,
    disk_bytes: [u64; 2],
}

impl Usage {
    fn of(pair: &Pair) -> anyhow::Result<Self> {
        let pid = pair.agent.pid();
        Ok(Self {
            agent: Resident::of(pid)?,
            control: Resident::of(pair.control.pid())?,
            mappings: fs::read_to_string(format!("/proc/{pid}/maps"))?.lines().count(),
            open_files: fs::read_dir(format!("/proc/{pid}/fd"))?.count(),
            files: entries_below(pair.agent.dir()),
            disk_bytes: [bytes_below(pair.agent.dir())?, bytes_below(pair.control.dir())?],
        })
    }

    fn report(&self) {
        let Self { agent, control, mappings, open_files, files, disk_bytes } = self;
        let [agent_disk, control_disk] = disk_bytes.map(|bytes| bytes as f64 / 1e6);
        figure("the agent, resident", agent);
        figure("the control node, resident", control);
        figure("the agent's mappings; open files; files and directories", format!("{mappings}; {open_files}; {files}"));
        figure("on disk: agent; control node", format!("{agent_disk:.0} MB; {control_disk:.0} MB"));
    }
}

/// Prints the growth of resident memory for each of `count` things.
fn report_each(what: &str, count: usize, before: &Usage, after: &Usage) {
    let each = |before: &Resident, after: &Resident| (after.now - before.now) * 1e6 / 1024.0 / count as f64;
    let (agent, control) = (each(&before.agent, &after.agent), each(&before.control, &after.control));
    figure(&format!("each {what}: agent; control node"), format!("{agent:.1} KiB; {control:.1} KiB"));
}

fn entries_below(dir: &Path) -> usize {
    let below = |entry: fs::DirEntry| match entry.file_type().is_ok_and(|kind| kind.is_dir()) {
        true => entries_below(&entry.path()),
        false => 0,
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| 1 + below(entry)).sum()
}

/// Returns the addresses of all Pods, in the order of their names.
async fn addresses(pair: &Pair) -> anyhow::Result<Vec<String>> {
    let (mut all, mut next) = (Vec::new(), String::new());
    loop {
        let page = pair.client.get(&format!("{PODS}?limit=500&continue={}", escape(&next))).await?;
        for pod in page["items"].as_array().into_iter().flatten() {
            all.push(format!("{}:8080", pod["status"]["podIP"].as_str().context("a Ready Pod has no address")?));
        }
        page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
        if next.is_empty() {
            return Ok(all);
        }
    }
}

/// Picks up to [`CALLED`] evenly spaced items for each round. No item is in two rounds.
fn spread<T: Clone>(all: &[T], rounds: usize) -> Vec<Vec<T>> {
    let step = (all.len() / CALLED).max(rounds);
    (0..rounds).map(|round| all.iter().skip(round).step_by(step).take(CALLED).cloned().collect()).collect()
}

/// Sends two requests to each address, and prints their latencies. Returns p50 and p99 of the first ones, in ms.
async fn call(pair: &Pair, addresses: &[String], state: &str) -> anyhow::Result<[f64; 2]> {
    let name = "client";
    let mut watcher = super::watch(&pair.client, name);
    post(&pair.client, PODS, &pod(name, json!({"name": "c", "image": "first:1.0", "args": addresses}))).await?;
    let is_over = |pod: &Tree| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    super::until(&mut watcher, |event| matches!(event, Event::Applied(pod) if is_over(pod))).await?;
    let output = pair.control.dhow(&["logs", name])?;
    pair.client.delete(&format!("{PODS}/{name}"), Some(&json!({"gracePeriodSeconds": 0}))).await?;
    let percentiles = |column: usize| {
        let nanos = output.lines().map(|line| line.split(' ').nth(column)?.parse::<u64>().ok());
        let mut nanos = nanos.collect::<Option<Vec<_>>>().filter(|nanos| nanos.len() == addresses.len())?;
        nanos.sort_unstable();
        Some([50, 99].map(|percent| nanos[nanos.len() * percent / 100] as f64 / 1e6))
    };
    let Some((first, second)) = percentiles(0).zip(percentiles(1)) else { bail!("the client failed: {output}") };
    let [one, two] = [first, second].map(|[p50, p99]| format!("{p50:.2} ms; {p99:.2} ms"));
    figure(&format!("{} Pods, {state}: p50; p99", addresses.len()), format!("first request {one}, second {two}"));
    Ok(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_pod_is_called_in_two_rounds() {
        for (pods, each) in [(5, 1), (3000, 600), (100_000, CALLED)] {
            let sets = spread(&(0..pods).collect::<Vec<usize>>(), 5);
            assert_eq!(sets.iter().map(Vec::len).collect::<Vec<_>>(), [each; 5]);
            assert_eq!(sets.concat().into_iter().collect::<BTreeSet<_>>().len(), 5 * each);
        }
    }
}
