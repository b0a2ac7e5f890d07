//! The view of a fleet that `dhow fleet status` and the dashboard show: rollouts in waves, Sites and nodes.
//!
//! Its JSON form is a public interface, described in `docs/reference/fleet.md`.

mod node;
mod rollout;
#[cfg(test)]
mod tests;

use crate::report::Unchecked;
use crate::snapshot::Snapshot;
use dhow_api::{Tree, meta, site};
use dhow_fleet::waves::Window;
use dhow_types::Time;
use serde::Serialize;
use std::collections::BTreeMap;

pub use crate::kinds::FLEET_KINDS as KINDS;
pub(crate) use node::WantedVersions;
pub use node::{Application, Node, State};
pub use rollout::{OPERATIONS, Rollout, RolloutName};

pub(crate) const LEASE_NAMESPACE: &str = "kube-node-lease";

#[derive(Clone, Debug, Serialize)]
pub struct Fleet {
    /// The time on the control node's clock.
    #[serde(skip)]
    pub now: Time,
    pub rollouts: Vec<Rollout>,
    pub sites: Vec<Site>,
    /// The kinds that could not be read. The view shows the rest.
    pub unread: Vec<Unchecked>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Site {
    /// Empty for the nodes without a Site.
    pub name: String,
    pub online: usize,
    /// The number of nodes with each version.
    pub versions: BTreeMap<String, usize>,
    /// For each DaemonSet, the number of nodes with each of its [versions](Application::version).
    pub applications: BTreeMap<String, BTreeMap<String, usize>>,
    /// True if rollouts leave it on its versions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// The latest contact of any node, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// Its part in each rollout that has reached it.
    pub rollouts: Vec<String>,
    pub nodes: Vec<Node>,
}

impl Fleet {
    /// Builds the view from a snapshot of the [`KINDS`].
    pub fn of(cluster: &Snapshot) -> Self {
        let rollouts: Vec<Rollout> = Rollout::all(cluster).map(|(_, rollout)| rollout).collect();
        let wanted = WantedVersions::of(cluster);
        let mut members: BTreeMap<&str, Vec<Node>> = BTreeMap::new();
        if cluster.gap("Node").is_none() {
            members.extend(cluster.all("Site").map(|site| (meta::name(site), Vec::new())));
        }
        let mut applications = Application::by_node(cluster);
        for node in cluster.all("Node") {
            let lease = cluster.get("Lease", LEASE_NAMESPACE, meta::name(node));
            let last_contact = lease.and_then(|lease| meta::time(lease, "spec.renewTime")).map(Time::to_rfc3339);
            let nodes = members.entry(site::of_node(node).unwrap_or_default()).or_default();
            let applications = applications.remove(meta::name(node)).unwrap_or_default();
            nodes.push(Node { last_contact, applications, ..wanted.node(node) });
        }
        let sites = members.into_iter().map(|(name, nodes)| Site::of(cluster, name, nodes, &rollouts)).collect();
        Self { now: cluster.now, rollouts, sites, unread: unread(cluster) }
    }
}

impl Site {
    fn of(cluster: &Snapshot, name: &str, nodes: Vec<Node>, rollouts: &[Rollout]) -> Self {
        let mut versions = BTreeMap::new();
        let mut applications = BTreeMap::<String, BTreeMap<String, usize>>::new();
        for node in &nodes {
            *versions.entry(node.version.clone()).or_default() += 1;
            for Application { name, version, .. } in &node.applications {
                *applications.entry(name.clone()).or_default().entry(version.clone()).or_default() += 1;
            }
        }
        Self {
            name: name.to_owned(),
            online: nodes.iter().filter(|node| node.online).count(),
            versions,
            applications,
            held: cluster.get("Site", "", name).is_some_and(site::is_held),
            last_contact: nodes.iter().filter_map(|node| node.last_contact.clone()).max(),
            window: cluster.get("Site", "", name).and_then(|site| window(site, cluster.now)),
            rollouts: rollouts.iter().filter_map(|rollout| rollout.at_site(name, &nodes)).collect(),
            nodes,
        }
    }
}

fn window(site: &Tree, now: Time) -> Option<String> {
    let Ok(window) = Window::of(site) else { return Some("closed: the window is invalid".to_owned()) };
    window.map(|window| format!("{}: {window}", if window.is_open(now) { "open" } else { "closed" }))
}

fn unread(cluster: &Snapshot) -> Vec<Unchecked> {
    let mut by_reason: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (kind, _) in KINDS {
        if let Some(gap) = cluster.gap(kind.name) {
            by_reason.entry(gap.to_string()).or_default().push(kind.plural);
        }
    }
    by_reason.into_iter().map(|(why, kinds)| Unchecked { what: kinds.join(", "), why }).collect()
}
