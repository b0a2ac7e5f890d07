//! The rollout of an AgentUpdate, of a DaemonSet with waves, or of a change of its devices' settings, in one form.

use super::Node;
use crate::snapshot::Snapshot;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::{KIND, Operation, PAUSED, Phase, Status, subject};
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
    /// The agent's version, the hash of the Pod template, or `change NUMBER`.
    pub revision: String,
    /// The agent's version, the images, or the first few objects of a change.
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
    /// True for a change of settings. It follows the entry of its DaemonSet's release.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub settings: bool,
    /// The names of the operations whose commands apply to this rollout, and not to another one of its DaemonSet.
    #[serde(skip)]
    pub(crate) commands: Vec<&'static str>,
    #[serde(skip)]
    pub(crate) is_stable: bool,
    #[serde(skip)]
    pub(crate) warnings: Vec<String>,
    #[serde(skip)]
    pub(crate) silent: Vec<String>,
}

impl Rollout {
    pub(crate) fn all(cluster: &Snapshot) -> impl Iterator<Item = (&Tree, Self)> {
        cluster.all(KIND).chain(cluster.all("DaemonSet")).flat_map(|object| {
            let mut release = Status::of(object).or_else(|| (meta::kind(object) == KIND).then(Status::default));
            let changes = release.as_mut().map(|status| std::mem::take(&mut status.changes)).unwrap_or_default();
            // Later edits have replaced a change without objects.
            let changes = changes.into_values().filter(|it| !it.objects.is_empty() && it.phase != Phase::Complete);
            release.into_iter().chain(changes).map(move |status| (object, Self::of(object, status)))
        })
    }

    fn of(object: &Tree, mut status: Status) -> Self {
        let is_agents = meta::kind(object) == KIND;
        let settings = !status.objects.is_empty();
        let mut operations: Vec<&'static str> = Vec::new();
        if !settings && meta::int(object, "status.observedGeneration").unwrap_or(0) < meta::generation(object) {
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
        let Status { phase, message, nodes, updated, offline, failed, skipped, record, warnings, objects, .. } = status;
        let commands = OPERATIONS.iter().filter(|(name, operation)| {
            operations.contains(name) && subject(*operation, object).split(", ").any(|it| it == record.revision)
        });
        let target = match is_agents {
            true => meta::text(object, "spec.version").to_owned(),
            false if settings => objects.join(", "),
            false => images.join(", "),
        };
        Self {
            commands: commands.map(|(name, _)| *name).collect(),
            settings,
            kind: meta::kind(object).to_owned(),
            name: RolloutName { namespace, name: meta::name(object).to_owned() },
            target,
            undo_to: record.undo_target().map(str::to_owned),
            warnings,
            is_stable: record.is_stable(),
            revision: record.revision,
            waves: record.waves.into_iter().filter(|wave| !wave.is_empty()).collect(),
            failures: record.failures,
            silent: record.silent,
            phase,
            message,
            // A failure lasts when its node has left the rollout.
            nodes: nodes.max(failed),
            updated,
            offline,
            failed,
            skipped,
            operations,
        }
    }

    /// Describes the part of a Site, if a wave has reached it or one of its nodes has failed.
    pub(super) fn at_site(&self, site: &str, nodes: &[Node]) -> Option<String> {
        let is_here = |name: &String| name == site || (site.is_empty() && name.starts_with("node/"));
        let state = match nodes.iter().filter(|node| self.failures.contains_key(&node.name)).count() {
            0 => format!("wave {}", self.waves.iter().rposition(|wave| wave.iter().any(is_here))? + 1),
            failed => format!("{failed} failed"),
        };
        let kind = if self.name.namespace.is_some() { "daemonset" } else { "agents" };
        let change = if self.settings { format!("{}: ", self.revision) } else { String::new() };
        Some(format!("{kind}/{} ({change}{state})", self.name.name))
    }
}

fn is_useful(operation: Operation, object: &Tree, status: &Status) -> bool {
    let phase = status.phase;
    let is_paused = meta::annotation(object, PAUSED) == Some("true");
    let is_change = !status.objects.is_empty();
    match operation {
        Operation::Pause if is_change => false,
        Operation::Resume if is_change => !is_paused && matches!(phase, Phase::Halted | Phase::Blocked),
        Operation::Undo if is_change => matches!(phase, Phase::Halted | Phase::Blocked | Phase::AwaitingApproval),
        Operation::Approve => phase == Phase::AwaitingApproval,
        Operation::Pause => !is_paused && !matches!(phase, Phase::Halted | Phase::Undoing | Phase::Complete),
        Operation::Resume => is_paused || status.can_resume(),
        Operation::Undo => !status.record.undoing && status.record.undo_target().is_some(),
    }
}
