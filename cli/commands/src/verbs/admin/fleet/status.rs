//! `dhow fleet status`: prints the view of the fleet as tables.

use crate::kube::Session;
use crate::listing::Format;
use crate::{escape, output};
use anyhow::bail;
use dhow_api::table::human_duration;
use dhow_cli_core::words::Scope;
use dhow_diagnosis::fleet::{self, Application, Fleet, Node, Rollout, Site};
use dhow_fleet::waves::Phase;
use dhow_types::Time;
use std::collections::BTreeMap;

/// Failures that are printed in full, unless nodes were asked for.
const FAILURES_MAX: usize = 3;

#[derive(clap::Args)]
pub(super) struct Args {
    /// Also list every node, with its last failure
    #[arg(long)]
    nodes: bool,
    /// The same for the nodes of one Site
    #[arg(long, value_name = "NAME")]
    site: Option<String>,
    /// The same for one node
    #[arg(long, value_name = "NAME", conflicts_with = "site")]
    node: Option<String>,
    #[command(flatten)]
    format: Format,
}

pub(super) async fn run(args: &Args, session: &Session) -> anyhow::Result<()> {
    let is_confined = match session.client.get("/apis/apps/v1/daemonsets?limit=1").await {
        Err(error) if !error.is(403) => return Err(error.into()),
        all => all.is_err() || matches!(session.scope, Scope::Given(_)),
    };
    let mut fleet = fleet::read(&session.client, is_confined.then_some(session.namespace.as_str())).await?;
    for gap in &fleet.unread {
        output::note(format!("not shown: {}: {}", gap.what, gap.why));
    }
    args.narrow(&mut fleet)?;
    if args.format.print(&serde_json::to_value(&fleet)?) {
        return Ok(());
    }
    print_rollouts(&fleet);
    if fleet.sites.is_empty() {
        return Ok(());
    }
    if args.node.is_none() {
        output::line("");
        let heading = ["SITE", "ONLINE", "VERSIONS", "LAST CONTACT", "WINDOW", "ROLLOUTS", "APPLICATIONS"];
        table(heading, fleet.sites.iter().map(|site| site_row(site, fleet.now)));
    }
    let nodes = fleet.sites.iter().flat_map(|site| site.nodes.iter().map(move |node| (site, node)));
    if args.nodes || args.site.is_some() || args.node.is_some() {
        output::line("");
        let heading = ["NODE", "SITE", "STATUS", "LAST CONTACT", "VERSION", "WANTED", "UPDATE", "KEYS", "APPLICATIONS"];
        table(heading, nodes.clone().map(|(site, node)| node_row(site, node, fleet.now)));
        nodes.for_each(|(_, node)| print_failure(node));
    } else {
        let mut failed = nodes.filter(|(_, node)| node.current_failure().is_some());
        failed.by_ref().take(FAILURES_MAX).for_each(|(_, node)| print_failure(node));
        if let more @ 1.. = failed.count() {
            output::line(format!("\n{more} more failed; see `dhow fleet status --nodes`"));
        }
    }
    Ok(())
}

impl Args {
    fn narrow(&self, fleet: &mut Fleet) -> anyhow::Result<()> {
        let what = if let Some(name) = &self.site {
            fleet.sites.retain(|site| site.name == *name);
            format!("Site `{name}`")
        } else if let Some(name) = &self.node {
            fleet.sites.iter_mut().for_each(|site| site.nodes.retain(|node| node.name == *name));
            fleet.sites.retain(|site| !site.nodes.is_empty());
            format!("node `{name}`")
        } else {
            return Ok(());
        };
        if fleet.sites.is_empty() {
            bail!("{what} not found\nhint: `dhow fleet status --nodes` lists the Sites and nodes");
        }
        Ok(())
    }
}

fn print_rollouts(Fleet { rollouts, unread, .. }: &Fleet) {
    if rollouts.is_empty() {
        return output::line(if unread.is_empty() {
            "No rollouts in waves"
        } else {
            "No rollouts in waves that you may read"
        });
    }
    table(["ROLLOUT", "TARGET", "PHASE", "WAVE", "UPDATED", "FAILED", "OFFLINE"], rollouts.iter().map(rollout_row));
    for rollout in rollouts {
        let mut notes = Vec::from_iter((rollout.phase != Phase::Complete).then(|| rollout.message.clone()));
        let causes = rollout.failures.iter().filter(|(_, why)| !rollout.message.contains(why.as_str()));
        notes.extend(causes.take(FAILURES_MAX).map(|(node, why)| format!("{node} failed: {why}")));
        notes.extend(rollout.skipped.iter().map(|(why, nodes)| format!("{nodes} skipped: {why}")));
        if !notes.is_empty() {
            print_block(&format!("{}:", title(rollout)), &notes);
        }
    }
}

fn title(rollout: &Rollout) -> String {
    if rollout.settings { format!("{} ({})", rollout.name, rollout.revision) } else { rollout.name.to_string() }
}

fn rollout_row(rollout: &Rollout) -> [String; 7] {
    [
        title(rollout),
        rollout.target.clone(),
        rollout.phase.as_str().to_owned(),
        if rollout.waves.is_empty() { String::new() } else { rollout.waves.len().to_string() },
        format!("{}/{}", rollout.updated, rollout.nodes),
        rollout.failed.to_string(),
        rollout.offline.to_string(),
    ]
}

fn site_row(site: &Site, now: Time) -> [String; 7] {
    let counted = |versions: &BTreeMap<String, usize>| {
        versions.iter().map(|(version, nodes)| format!("{version} ({nodes})")).collect::<Vec<String>>().join(", ")
    };
    let mut exact = BTreeMap::<&str, BTreeMap<String, usize>>::new();
    for application in site.nodes.iter().flat_map(|node| &node.applications) {
        *exact.entry(&application.name).or_default().entry(application.exact_version()).or_default() += 1;
    }
    let applications = exact.iter().map(|(name, versions)| format!("{name}: {}", counted(versions)));
    [
        site.name.clone(),
        format!("{}/{}", site.online, site.nodes.len()),
        counted(&site.versions),
        age(site.last_contact.as_deref(), now),
        if site.held { "held".to_owned() } else { site.window.clone().unwrap_or_default() },
        site.rollouts.join(", "),
        applications.collect::<Vec<String>>().join("; "),
    ]
}

fn node_row(site: &Site, node: &Node, now: Time) -> [String; 9] {
    let is_down = |it: &Application| node.online && !it.healthy;
    let applications = node.applications.iter().map(|it| {
        let kept = if it.kept { " (kept since a restore)" } else { "" };
        let down = if is_down(it) { " (not healthy)" } else { "" };
        format!("{}: {}{kept}{down}", it.name, it.exact_version())
    });
    [
        node.name.clone(),
        site.name.clone(),
        if node.online { "Online" } else { "Offline" }.to_owned(),
        age(node.last_contact.as_deref(), now),
        node.version.clone(),
        node.wanted.as_ref().map(ToString::to_string).unwrap_or_default(),
        format!("{:?}{}", node.state, node.unable.map(|why| format!(" (no updates: {why})")).unwrap_or_default()),
        node.keys.join(","),
        applications.collect::<Vec<String>>().join("; "),
    ]
}

fn print_failure(node: &Node) {
    let Some(failure) = &node.failure else { return };
    let mut lines = vec![failure.message.clone()];
    lines.extend(failure.log.iter().map(|line| format!("| {line}")));
    print_block(&format!("Last failure of {} ({}, {:?}):", node.name, failure.version, failure.reason), &lines);
}

/// The lines come from nodes, so they are escaped like cells and cannot add lines of their own.
fn print_block(title: &str, lines: &[String]) {
    output::line(format!("\n{title}"));
    for line in lines {
        output::line(format!("  {}", escape::cell(line)));
    }
}

fn age(time: Option<&str>, now: Time) -> String {
    let time = time.and_then(|time| Time::parse(time).ok());
    time.map_or_else(|| "<unknown>".to_owned(), |time| human_duration((now.as_ms() - time.as_ms()).max(0)))
}

fn table<const N: usize>(heading: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    let mut all = vec![Vec::from(heading.map(str::to_owned))];
    all.extend(rows.map(|row| Vec::from(row.map(|cell| if cell.is_empty() { "<none>".to_owned() } else { cell }))));
    output::table(&all);
}
