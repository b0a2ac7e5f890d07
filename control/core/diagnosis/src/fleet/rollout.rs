//! The rollout of an AgentUpdate, or of a DaemonSet with waves, in one form.

use super::Node;
use crate::snapshot::Snapshot;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::{KIND, Operation, PAUSED, Phase, Status};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// The operations, by their names in commands and in the view.
pub const OPERATIONS: [(&str, Operation); 4] = [
    ("approve", Operation::Approve),
    ("pause", Operation::Pause),
    ("resume", Operation::Resume),
    ("undo", Operation::Undo),
];

/// Names a DaemonSet if it has a namespace, and otherwise an AgentUpdate. Displays as arguments of `dhow fleet`.
#[derive(Clone, Debug, Serialize)]
pub struct RolloutName {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
}

impl fmt::Display for RolloutName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "daemonset/{} -n {namespace}", self.name),
            None => write!(f, "agents/{}", self.name),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    pub kind: String,
    #[serde(flatten)]
    pub name: RolloutName,
    /// The agent's version, or the hash of the Pod template.
    pub revision: String,
    /// The agent's version, or the images.
    pub target: String,
    pub phase: Phase,
    pub message: String,
    pub nodes: usize,
    pub updated: usize,
    pub offline: usize,
    pub failed: usize,
    pub skipped: BTreeMap<String, usize>,
    /// The Sites of each wave that has begun.
    pub waves: Vec<Vec<String>>,
    /// The causes by node. Only the first few failures have one.
    pub failures: BTreeMap<String, String>,
    /// The names of the [`OPERATIONS`] that are useful now.
    pub operations: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo_to: Option<String>,
    #[serde(skip)]
    pub(crate) is_stable: bool,
    #[serde(skip)]
    pub(crate) warnings: Vec<String>,
    #[serde(skip)]
    pub(crate) silent: Vec<String>,
}

impl Rollout {
    pub(crate) fn all(cluster: &Snapshot) -> impl Iterator<Item = (&Tree, Self)> {
        cluster.all(KIND).chain(cluster.all("DaemonSet")).filter_map(|object| Some((object, Self::of(object)?)))
    }

    fn of(object: &Tree) -> Option<Self> {
        let is_agents = meta::kind(object) == KIND;
        let mut status = Status::of(object).or_else(|| is_agents.then(Status::default))?;
        let mut operations: Vec<&'static str> = Vec::new();
        if meta::int(object, "status.observedGeneration").unwrap_or(0) < meta::generation(object) {
            // The stored status describes the previous target.
            let message = "its controller has not seen the change yet".to_owned();
            status = Status { message, nodes: status.nodes, ..Status::default() };
        } else {
            operations
                .extend(OPERATIONS.iter().filter(|(_, it)| is_useful(*it, object, &status)).map(|(name, _)| *name));
        }
        let containers = meta::list(object, "spec.template.spec.containers");
        let images: Vec<&str> = containers.iter().map(|container| meta::text(container, "image")).collect();
        let namespace = (!is_agents).then(|| meta::namespace(object).to_owned());
        let Status { phase, message, nodes, updated, offline, failed, skipped, record, warnings, .. } = status;
        Some(Self {
            kind: meta::kind(object).to_owned(),
            name: RolloutName { namespace, name: meta::name(object).to_owned() },
            target: if is_agents { meta::text(object, "spec.version").to_owned() } else { images.join(", ") },
            undo_to: record.undo_target().map(str::to_owned),
            warnings,
            is_stable: record.is_stable(),
            revision: record.revision,
            waves: record.waves.into_iter().filter(|wave| !wave.is_empty()).collect(),
            failures: record.failures,
            silent: record.silent,
            phase,
            message,
            nodes,
            updated,
            offline,
            failed,
            skipped,
            operations,
        })
    }

    /// Describes the part of a Site, if a wave has reached it or one of its nodes has failed.
    pub(super) fn at_site(&self, site: &str, nodes: &[Node]) -> Option<String> {
        let is_here = |name: &String| name == site || (site.is_empty() && name.starts_with("node/"));
        let state = match nodes.iter().filter(|node| self.failures.contains_key(&node.name)).count() {
            0 => format!("wave {}", self.waves.iter().rposition(|wave| wave.iter().any(is_here))? + 1),
            failed => format!("{failed} failed"),
        };
        let kind = if self.name.namespace.is_some() { "daemonset" } else { "agents" };
        Some(format!("{kind}/{} ({state})", self.name.name))
    }
}

fn is_useful(operation: Operation, object: &Tree, status: &Status) -> bool {
    let (phase, is_paused) = (status.phase, meta::annotation(object, PAUSED) == Some("true"));
    match operation {
        Operation::Approve => phase == Phase::AwaitingApproval,
        Operation::Pause => !is_paused && !matches!(phase, Phase::Halted | Phase::Undoing | Phase::Complete),
        Operation::Resume => is_paused || status.can_resume(),
        Operation::Undo => !status.record.undoing && status.record.undo_target().is_some(),
    }
}
