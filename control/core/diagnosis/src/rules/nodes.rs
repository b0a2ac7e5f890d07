//! Nodes: their conditions, links and versions. Nodes with the same fault share one problem.

use super::control::{release, releases};
use super::fleet::update_fault;
use crate::findings::Findings;
use crate::fleet::{State, WantedVersions};
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Snapshot, condition, message};
use crate::text::{count, line, quoted, some};
use dhow_api::enrollment::DEVICE_LABEL;
use dhow_api::{Tree, meta, site};
use std::collections::{BTreeMap, BTreeSet};

/// Conditions with these endings are normal when true. All others are normal when false.
const GOOD_WHEN_TRUE: [&str; 6] = ["Ready", "Reachable", "Connected", "Available", "Healthy", "Synced"];

/// A Site without `maxOffline` may be closed for this long, which covers a weekend, before that is a problem.
const CLOSED_MS_MAX: u64 = 72 * 3_600_000;

/// The words that follow "3 nodes", and the problem of one of them.
type Fault = (String, Problem);

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let control = cluster.control.as_ref().ok().and_then(|status| releases(status).pop_first());
    let silent = cluster.traffic.iter().flat_map(|traffic| meta::list(traffic, "missing"));
    let silent: BTreeSet<&str> = silent.filter_map(Tree::as_str).collect();
    let mut groups: BTreeMap<String, (Problem, Vec<&Tree>)> = BTreeMap::new();
    let wanted = WantedVersions::of(cluster);
    let closed_sites = closed_sites(cluster);
    if !closed_sites.is_empty() && cluster.namespace.is_none() {
        found.needs(cluster, "Site");
    }
    for node in cluster.all("Node") {
        let mut faults = Vec::from_iter(outage(cluster, node, &closed_sites));
        // The other conditions of a node that has stopped reporting are outdated.
        if condition(node, "Ready", "Unknown").is_none() {
            faults.extend(meta::list(node, "status.conditions").iter().filter_map(abnormal));
        }
        faults.extend((is_ready(node) && silent.contains(meta::name(node))).then(unreachable));
        let agent = wanted.node(node);
        faults.extend(update_fault(&agent));
        // A rollout to the control nodes' release ends the skew, or reports its own problem.
        let pending = agent.wanted.filter(|_| !matches!(agent.state, State::Current | State::Newer));
        if pending.and_then(|version| release(version.as_str())) != control {
            faults.extend(control.and_then(|control| skew(node, control)));
        }
        faults.extend(super::code::fault(cluster, node));
        for (words, problem) in faults {
            groups.entry(words).or_insert((problem, Vec::new())).1.push(node);
        }
    }
    for (words, (mut problem, nodes)) in groups {
        let summary = format!("{} {words}", count(nodes.len(), "node"));
        problem.note(&format!("{summary} ({})", some(nodes.iter().map(|node| meta::name(node)))));
        if nodes.len() > 1 {
            problem.title = line(&summary);
        }
        problem.affects.extend(nodes[1..].iter().map(|node| Ref::of(node)));
        problem.sites.extend(nodes.iter().filter_map(|node| site::of_node(node)).map(str::to_owned));
        let is_outage = matches!(problem.code, "NodeNotReady" | "NodeOffline" | "SiteOffline");
        found.add(nodes[0], problem);
        if is_outage {
            found.lead_with(nodes[0], &nodes[1..]);
        }
    }
    found.totals.nodes = cluster.all("Node").map(is_ready).collect();
}

pub(super) fn is_ready(node: &Tree) -> bool {
    condition(node, "Ready", "True").is_some()
}

/// Returns the Sites in which no node reports, each with the time since the last one was lost.
fn closed_sites(cluster: &Snapshot) -> BTreeMap<&str, u64> {
    let mut sites: BTreeMap<&str, Option<u64>> = BTreeMap::new();
    for (name, node) in cluster.all("Node").filter_map(|node| Some((site::of_node(node)?, node))) {
        let ms = condition(node, "Ready", "Unknown").map(|lost| cluster.age_ms(lost, "lastTransitionTime"));
        sites.entry(name).and_modify(|least| *least = ms.min(*least)).or_insert(ms);
    }
    sites.into_iter().filter_map(|(name, ms)| Some((name, ms?))).collect()
}

/// Judges a node of a Site that has been offline for `ms`. `None` if the node has been lost for too long itself.
fn closed(cluster: &Snapshot, name: &str, ms: u64, lost: &Tree) -> Option<Fault> {
    let limit = cluster.get("Site", "", name).map(|site| meta::text(site, "spec.maxOffline")).unwrap_or_default();
    match dhow_types::duration_ms(limit) {
        Some(max) if ms >= max => {
            let problem = Problem::error("SiteOffline", "Its Site has been offline for too long")
                .cause(format!("No node of Site `{name}` has reported within its `maxOffline` of {limit}."))
                .next("Check the Site's uplink and its power.");
            Some(("of Sites that have been offline for too long".into(), problem))
        }
        max if cluster.age_ms(lost, "lastTransitionTime") >= max.unwrap_or(0).max(CLOSED_MS_MAX) => None,
        _ => {
            let problem = Problem::expected("NodeOffline", "Its Site is offline")
                .cause("No node of the Site reports. Its Pods may still run and serve there.")
                .next("If the Site should be online, check its uplink and its power.");
            Some(("of Sites that are offline".into(), problem))
        }
    }
}

fn outage(cluster: &Snapshot, node: &Tree, closed_sites: &BTreeMap<&str, u64>) -> Option<Fault> {
    if node["spec"]["podCIDR"].is_null() {
        let problem = Problem::error("NoPodAddresses", "The node has no Pod addresses")
            .cause("It has not been given a part of the cluster's address ranges, so it cannot run Pods.")
            .next("Add a range to `dhow server --cluster-cidr` on every control node, or delete unused Nodes.");
        return Some(("without Pod addresses".into(), problem));
    }
    if is_ready(node) {
        return None;
    }
    let lost = condition(node, "Ready", "Unknown");
    let at_site = site::of_node(node).zip(lost);
    if let Some((site, lost)) = at_site
        && let Some((words, problem)) = closed_sites.get(site).and_then(|&ms| closed(cluster, site, ms, lost))
    {
        return Some((words, problem.since(meta::time(lost, "lastTransitionTime"))));
    }
    let (words, problem) = match at_site {
        Some(_) => ("offline at a Site", Problem::warning("NodeOffline", "The node is offline")),
        None => ("not ready", Problem::error("NodeNotReady", "The node is not ready")),
    };
    let problem = match (lost, condition(node, "Ready", "False")) {
        (Some(lost), _) if lost["reason"] == dhow_health::start::AGENT_STOPPED => problem.stated_in(lost),
        (Some(lost), _) => problem.stated_in(lost).cause("Its agent has stopped reporting."),
        (None, Some(state)) => problem.stated_in(state),
        (None, None) => problem.cause("Its agent has not reported yet."),
    };
    let name = quoted(meta::name(node));
    let remedy = match lost.is_some_and(|lost| lost["reason"] == dhow_health::restore::UNCONFIRMED) {
        _ if lost.is_some() && meta::label(node, DEVICE_LABEL).is_some() => {
            format!("give a spare its place with `dhow node approve DEVICE --replace {name}`")
        }
        true => format!("join another with a token from `dhow token create --name {name} --once`"),
        false => format!("run `dhow node remove {name}`"),
    };
    let next = format!(
        "Check that its agent runs, can reach a control node, and has the right date. If the machine is gone with its \
         disk, {remedy}."
    );
    Some((words.into(), problem.next(next)))
}

fn abnormal(condition: &Tree) -> Option<Fault> {
    let kind = meta::text(condition, "type");
    let status = meta::text(condition, "status");
    if kind == "Ready" || GOOD_WHEN_TRUE.iter().any(|ending| kind.ends_with(ending)) == (status == "True") {
        return None;
    }
    let (words, problem) = match kind {
        "DiskPressure" => (
            "low on disk".into(),
            Problem::warning("DiskPressure", "The node is low on disk space")
                .cause("It refuses new Pods, and may evict running ones. Claims are never evicted.")
                .next("Free space on the file system of the agent's data directory."),
        ),
        "MemoryPressure" => (
            "low on memory".into(),
            Problem::warning("MemoryPressure", "The node is low on memory")
                .cause("It may evict Pods.")
                .next("Find the largest Pods with `dhow top pods -A`, and set memory limits."),
        ),
        "ClockSkew" => (
            "with a wrong clock".into(),
            Problem::warning("ClockSkew", "The node's clock is wrong")
                .stated_in(condition)
                .next("Run `timedatectl set-ntp true` on the node, or on the control nodes."),
        ),
        "MessagesStranded" => (
            "with stranded MQTT messages".into(),
            Problem::warning("MessagesStranded", "No Pod handles MQTT messages that are set aside")
                .stated_in(condition)
                .next("Run the workload on this node again with the same names, or move or delete those files there."),
        ),
        "ImageDamaged" => (
            "with a damaged image".into(),
            Problem::error("ImageDamaged", "An image on the node is damaged, and cannot be pulled again")
                .stated_in(condition)
                .next("Check the node's disk. Let it reach the registry, or push the image again; the node keeps retrying."),
        ),
        "DutyFailing" => (
            "with a failing duty".into(),
            Problem::warning("DutyFailing", "A duty of the node keeps failing")
                .stated_in(condition)
                .next("Remove that cause on the node. Its agent retries, and its log has the details."),
        ),
        "DuplicateIdentity" => (
            "with a cloned machine".into(),
            Problem::error("NodeCondition", "A clone of the node's machine is running")
                .cause("Two agents use its key. Both run its Pods, and each has its own data in the volumes.")
                .next("Stop the clone, and join it again with an empty data directory and a name of its own."),
        ),
        _ => (
            format!("with {kind}={status}"),
            Problem::warning("NodeCondition", format!("The node reports {kind}={status}"))
                .cause(format!("{kind}: {}", message(condition)))
                .next("Read the node's events and its agent's log."),
        ),
    };
    Some((
        words,
        problem.since(meta::time(condition, "lastTransitionTime")).evidence([message(condition)]).view(View::Events),
    ))
}

fn unreachable() -> Fault {
    let problem = Problem::warning("NodeUnreachable", "The control node cannot reach the node")
        .cause("The node counts as ready, but did not answer on its link. Logs, `exec` and metrics need that link.")
        .next("Check that its agent runs, and that UDP passes from the node to the control nodes' port.");
    ("without a working link".into(), problem)
}

fn skew(node: &Tree, control: (u32, u32)) -> Option<Fault> {
    let (_, version) = meta::text(node, "status.nodeInfo.kubeletVersion").split_once("+dhow.")?;
    let (age, next) = match release(version).filter(|own| *own != control)? > control {
        true => ("newer", "Upgrade the control nodes: they do not support newer agents."),
        false => ("older", "Upgrade the agent. Until then it works, but lacks the newer features."),
    };
    let problem = Problem::warning("VersionSkew", format!("The agent is {age} than the control nodes"))
        .cause(format!("It runs {version}, and the oldest control node runs {}.{}.", control.0, control.1))
        .next(next);
    Some((format!("{age} than the control nodes"), problem))
}
