//! Measures an AgentUpdate of simulated nodes in Sites of ten, with a real control node.

use crate::cluster::{Sum, post, until};
use crate::control::{Control, cpu};
use crate::figure;
use crate::store::bench_dir;
use crate::store::nodes::{Nodes, is_ready, updates};
use anyhow::{Context as _, ensure};
use dhow_api::site::{self, Profile};
use dhow_client::Client;
use dhow_fleet::REPORT_ANNOTATION;
use dhow_fleet::waves::{KIND, PATH, Phase, Status};
use serde_json::{Value as Tree, json};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The name of the AgentUpdate.
pub(crate) const UPDATE: &str = "bench";
const SITE_NODES: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(900);

pub(crate) async fn measure(agents: usize, trial_seconds: u64) -> anyhow::Result<()> {
    rlimit::increase_nofile_limit(u64::MAX).context("raising the open-file limit")?;
    let control = Control::start(&bench_dir()?)?;
    let (client, sites, label) = (control.client()?, agents.div_ceil(SITE_NODES), format!("{}=true", updates::LABEL));
    let mut tokens: Vec<String> = Vec::new();
    for name in (0..sites).map(|number| format!("shop-{number}")) {
        let site = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": {}});
        post(&client, site::PATH, &site).await?;
        let token = control.dhow(&["token", "create", "--agent", "--site", &name, "--node-labels", &label])?;
        tokens.extend(std::iter::repeat_n(token, SITE_NODES));
    }
    tokens.truncate(agents);
    let mut nodes = Nodes::start_with(std::slice::from_ref(&control), tokens, Some(Profile::default()));
    let reports = |node: &Tree| is_ready(node) && node["metadata"]["annotations"][REPORT_ANNOTATION].is_string();
    let all = Sum { wanted: agents as u64, patience: TIMEOUT };
    nodes.during(until(&client, "/api/v1/nodes", all, |node| u64::from(reports(node)))).await??;

    let (began, used) = (Instant::now(), cpu(control.pid())?);
    start(&client, "1.0.1", trial_seconds).await?;
    nodes.during(complete(&client, agents)).await??;
    figure(&format!("an update of {agents} nodes in {sites} Sites"), format!("{:.1} s", began.elapsed().as_secs_f64()));
    let used = cpu(control.pid())?.saturating_sub(used);
    figure("  processor time of the control node", format!("{:.1} s", used.as_secs_f64()));
    Ok(())
}

/// Reports how far a version spreads that loses contact late. Starters, updaters and waves run on a simulated clock.
pub(crate) fn late_failures(agents: usize) -> anyhow::Result<()> {
    for minutes in [1, 15, 120] {
        let found = dhow_sim_tests::late_failure(agents / SITE_NODES, SITE_NODES, minutes * 60_000)
            .map_err(anyhow::Error::msg)?;
        let reached = format!(
            "{} Sites, {} nodes; all back after {} min",
            found.sites,
            found.nodes,
            found.back_after_ms / 60_000
        );
        figure(&format!("a version that fails after {minutes} min"), reached);
    }
    Ok(())
}

/// Creates an AgentUpdate without pauses, in which all nodes of a Site update at once.
pub(crate) async fn start(client: &Client, version: &str, trial_seconds: u64) -> anyhow::Result<()> {
    let update = json!({
        "apiVersion": "dhow.dev/v1alpha1", "kind": KIND, "metadata": {"name": UPDATE},
        "spec": {"version": version, "trialSeconds": trial_seconds, "nodesPerSite": SITE_NODES, "waves": {"pause": "0s"}},
    });
    post(client, PATH, &update).await
}

/// Waits until it has updated this many nodes.
pub(crate) async fn complete(client: &Client, nodes: usize) -> anyhow::Result<()> {
    let mut watch = client.watch(&format!("{PATH}?fieldSelector=metadata.name%3D{UPDATE}"));
    loop {
        let update = timeout(TIMEOUT, watch.next()).await.context("the rollout makes no progress")?.into_object();
        let Some(status) = update.as_ref().and_then(Status::of) else { continue };
        ensure!(status.failed == 0, "the rollout failed: {}", status.message);
        if status.phase == Phase::Complete && status.updated == nodes {
            return Ok(());
        }
    }
}
