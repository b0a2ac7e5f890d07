//! The status of a rollout, and its place in each kind.

use std::collections::{BTreeMap, BTreeSet};

use dhow_api::{Tree, meta};
use serde::{Deserialize, Serialize};

use super::agents::NO_ROOM;
use super::changes::Device;
use super::config::Pending;
use super::record::{FORMAT, Record};

/// The condition of a DaemonSet whose reason is the [`Phase`].
pub const CONDITION: &str = "Waves";
/// The condition of a DaemonSet whose message is the [`Status`] as JSON. The kind's status has no other free field, and
/// tools that apply manifests would remove an annotation or report it as drift.
pub const RECORD_CONDITION: &str = "WavesRecord";

/// The state of a rollout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Progressing,
    /// In the pause after a wave.
    Observing,
    AwaitingApproval,
    /// Waiting for a window, or briefly for a node.
    Waiting,
    /// Nothing has failed, but there is no evidence that the revision works, or the settings are invalid.
    Blocked,
    Paused,
    Halted,
    Undoing,
    /// No online node is left to update.
    Complete,
}

impl Phase {
    /// Returns whether the rollout goes on by itself, in waves.
    pub fn is_under_way(self) -> bool {
        matches!(self, Self::Progressing | Self::Observing | Self::Waiting)
    }

    /// Returns the name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Progressing => "Progressing",
            Self::Observing => "Observing",
            Self::AwaitingApproval => "AwaitingApproval",
            Self::Waiting => "Waiting",
            Self::Blocked => "Blocked",
            Self::Paused => "Paused",
            Self::Halted => "Halted",
            Self::Undoing => "Undoing",
            Self::Complete => "Complete",
        }
    }
}

/// The progress of a rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    pub phase: Phase,
    pub message: String,
    /// The number of waves that have begun; 0 when the rollout is complete.
    pub wave: usize,
    /// All selected nodes, including the skipped ones.
    pub nodes: usize,
    pub updated: usize,
    /// The offline nodes that have yet to update.
    pub offline: usize,
    pub failed: usize,
    /// The number of nodes that cannot follow, by cause.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub skipped: BTreeMap<String, usize>,
    /// Warnings about differences between the configuration of a DaemonSet's Pods and its template.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Changes of a DaemonSet's configuration whose rollout is about to begin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<Pending>,
    /// The same for the settings of its devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_edits: Option<Pending>,
    /// The rollout of each [change](super::config::Change) of those settings. The other fields describe the release.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub changes: BTreeMap<u64, Status>,
    /// In the status of a change, its first few objects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<String>,
    /// In the status of a change, true if it is older than the release.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_earlier: bool,
    /// The nodes whose settings have changed since their last release.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, Device>,
    /// The nodes on which a DaemonSet's Pod has failed, until a Pod works there again. It outlasts the Pod itself.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub failing: BTreeSet<String>,
    pub record: Record,
}

impl Status {
    /// Returns the revisions that new Pods can get, besides the wanted one.
    pub fn releases_in_use(&self) -> impl Iterator<Item = &str> {
        let turns = self.devices.values().flat_map(|device| {
            device.offer.iter().chain(device.last.iter().filter(|last| self.changes.contains_key(&last.change)))
        });
        self.record.held.values().chain(turns.map(|turn| &turn.release)).map(String::as_str).chain(self.record.stable())
    }

    /// Returns whether a resumption has something to accept or to try again.
    pub fn can_resume(&self) -> bool {
        self.failed > 0 || self.skipped.contains_key(NO_ROOM) || !self.record.silent.is_empty() || self.has_stopped()
    }

    pub(super) fn has_stopped(&self) -> bool {
        matches!(self.phase, Phase::Halted | Phase::Blocked)
    }

    /// Reads the status of an AgentUpdate or a DaemonSet. Returns `None` if it has no rollout in waves.
    pub fn of(object: &Tree) -> Option<Self> {
        let conditions = meta::list(object, "status.conditions");
        let status: Self = match conditions.iter().find(|it| meta::text(it, "type") == RECORD_CONDITION) {
            Some(condition) => serde_json::from_str(meta::text(condition, "message")).ok()?,
            None => Self::deserialize(object.get("status")?).ok()?,
        };
        (status.record.format == FORMAT).then_some(status)
    }
}
