//! Measures the traffic of a real agent with five Pods among simulated nodes, with and without Sites.
//!
//! Runs itself again in new user and network namespaces, so it needs `unshare`, `nsenter` and `ip`, but not root.

mod device;
mod nodes;

use crate::cluster::{Sum, post, until};
use crate::control::Control;
use crate::store::bench_dir;
use crate::{figure, namespace};
use anyhow::{Context as _, ensure};
use device::{Device, NAME, SERVERS};
use dhow_api::site::{self, Profile};
use dhow_client::{Client, PatchType};
use nodes::{Nodes, is_ready};
use serde_json::{Value as Tree, json};
use std::ffi::OsStr;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const MONTH_S: f64 = 30.0 * 86_400.0;
/// Simulated nodes in one Site.
const GROUP_NODES: usize = 10;
const ROLLOUT_PODS: u64 = 100;
const TIMEOUT: Duration = Duration::from_secs(900);
/// Time for the last events and statuses of a phase; longer than an agent's look at its images.
const SETTLE: Duration = Duration::from_secs(15);
/// Time in which a new agent moves to its preferred control node.
const FIRST_MOVE: Duration = Duration::from_secs(30);
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// The size of a run.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) agents: usize,
    pub(crate) members: usize,
    pub(crate) idle_s: u32,
}

pub(crate) async fn measure(size: Size) -> anyhow::Result<()> {
    ensure!((1..=SERVERS.len()).contains(&size.members), "`--members` must be 1 to {}", SERVERS.len());
    if !namespace::is_inside() {
        let Size { agents, members, idle_s } = size;
        let flags = format!("--agents {agents} --members {members} --idle-seconds {idle_s}");
        return namespace::run_inside("traffic", &flags);
    }
    rlimit::increase_nofile_limit(u64::MAX).context("raising the open-file limit")?;
    device::prepare_network()?;
    for has_sites in [true, false] {
        let (what, Size { agents, members, .. }) = (if has_sites { "with" } else { "without" }, size);
        println!("{what} Sites; simulated nodes: {agents}, control nodes: {members}");
        run(size, has_sites).await?;
    }
    Ok(())
}

async fn run(size: Size, has_sites: bool) -> anyhow::Result<()> {
    let controls = start_controls(size.members)?;
    let client = controls[0].client()?;
    controls[0].dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    let token = async |group: &str| {
        let label = format!("group={group}");
        let mut args = vec!["token", "create", "--agent", "--node-labels", &label];
        if has_sites {
            let site =
                json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": {"name": group}, "spec": {}});
            post(&client, site::PATH, &site).await?;
            args.extend(["--site", group]);
        }
        controls[0].dhow(&args)
    };
    let mut tokens = Vec::new();
    for group in 0..size.agents.div_ceil(GROUP_NODES) {
        tokens.extend(std::iter::repeat_n(token(&format!("depot-{group}")).await?, GROUP_NODES));
    }
    tokens.truncate(size.agents);
    let device = Device::start(&controls[0], &token("shop").await?, tempfile::tempdir_in(bench_dir()?)?)?;
    let mut nodes = Nodes::start_with(&controls, tokens, has_sites.then(Profile::default));
    let all = size.agents as u64 + 1;
    let ready = Sum { wanted: all, patience: TIMEOUT };
    nodes.during(until(&client, "/api/v1/nodes", ready, |node| u64::from(is_ready(node)))).await??;
    nodes.during(roll_out(&client, "shop", 5)).await??;
    nodes.during(sleep(FIRST_MOVE)).await?;

    let idle = Duration::from_secs(size.idle_s.into());
    let traffic = device.count(nodes.during(sleep(idle))).await?;
    figure(
        &format!("  idle for {} s", size.idle_s),
        format!("{} B received, {} B sent", traffic.received, traffic.sent),
    );
    let mut month = traffic.total() as f64 / idle.as_secs_f64() * MONTH_S;

    let pages = nodes.during(device.count(read_pages(&client))).await??.total();

    let begun = Instant::now();
    let traffic = nodes.during(device.count(roll_out(&client, "depot-0", ROLLOUT_PODS))).await??;
    let (bytes, segments, seconds) = (traffic.received, traffic.segments, begun.elapsed().as_secs());
    let received = format!("{bytes} B in {seconds} s, with heartbeats; {segments} TCP segments");
    let place = if has_sites { "in a Site" } else { "without a Site" };
    figure(&format!("  received for a rollout elsewhere, {place}"), received);

    let status_every = Duration::from_millis(Profile::default().status_ms);
    if has_sites && idle < status_every {
        let bytes = nodes.during(status_bytes(&client, &device)).await??;
        figure("  one status report, added to the month once an hour", format!("{bytes} B"));
        month += bytes as f64 / status_every.as_secs_f64() * MONTH_S;
    }
    figure(&format!("  a month of an idle device {place}"), format!("{:.1} MB", month / 1e6));
    if has_sites {
        figure("  the pages that an open dashboard fetches once an hour", format!("{pages} B"));
        figure(
            "  the month with an open dashboard",
            format!("{:.1} MB", (month + pages as f64 * MONTH_S / 3600.0) / 1e6),
        );
    }
    Ok(())
}

/// Fetches the pages that a control node keeps of a calm device for an hour.
async fn read_pages(client: &Client) -> anyhow::Result<()> {
    for path in ["/dhow/v1/traffic?namespace=default", "/dhow/v1/usage?namespace=default"] {
        client.get(path).await?;
    }
    Ok(())
}

fn start_controls(count: usize) -> anyhow::Result<Vec<Control>> {
    let mut controls: Vec<Control> = Vec::new();
    for (number, ip) in SERVERS.iter().take(count).enumerate() {
        let mut flags = format!("--name m{number} --bind {ip}:6443");
        if let Some(first) = controls.first() {
            flags += &format!(" --join {} --token {}", first.url(), first.dhow(&["token", "create", "--control"])?);
        }
        let flags: Vec<&OsStr> = flags.split(' ').map(OsStr::new).collect();
        controls.push(Control::start_with(&bench_dir()?, &flags)?);
    }
    Ok(controls)
}

/// Runs Pods behind a Service on the nodes of a group, and waits until the cluster is at rest.
async fn roll_out(client: &Client, group: &str, replicas: u64) -> anyhow::Result<()> {
    let (metadata, labels) = (json!({"name": group}), json!({"app": group}));
    let spec = json!({"selector": labels, "ports": [{"port": 80, "targetPort": 8080}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
    post(client, "/api/v1/namespaces/default/services", &service).await?;
    let pod = json!({"nodeSelector": {"group": group}, "containers": [{"name": "web", "image": "hello-http:1.0"}]});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    post(
        client,
        DEPLOYMENTS,
        &json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}),
    )
    .await?;
    let path = format!("{DEPLOYMENTS}?fieldSelector=metadata.name%3D{group}");
    let ready = |deployment: &Tree| deployment["status"]["readyReplicas"].as_u64().unwrap_or(0);
    until(client, &path, Sum { wanted: replicas, patience: TIMEOUT }, ready).await?;
    sleep(SETTLE).await;
    Ok(())
}

/// Returns the bytes from one status report to the next at the shortest interval, which may include a heartbeat.
async fn status_bytes(client: &Client, device: &Device) -> anyhow::Result<u64> {
    let patch = json!({"spec": {"statusInterval": "10s"}});
    client.patch(&format!("{}/shop", site::PATH), PatchType::Merge, &patch).await?;
    let mut node = client.watch(&format!("/api/v1/nodes?fieldSelector=metadata.name%3D{NAME}"));
    node.next().await;
    let mut report = async || {
        tokio::time::timeout(TIMEOUT, node.next()).await.context("waiting for a status")?;
        // The Lease follows.
        sleep(Duration::from_secs(2)).await;
        anyhow::Ok(())
    };
    report().await?;
    Ok(device.count(report()).await?.total())
}
