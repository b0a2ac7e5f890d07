//! The memory of a rollout, which is stored in the status of its object.

use std::collections::{BTreeMap, BTreeSet};

use dhow_types::Time;
use serde::{Deserialize, Serialize};

use super::Member;

/// A record of another format is ignored, so its rollout starts again with the first wave.
pub(super) const FORMAT: u32 = 1;
/// Completed revisions that are remembered, as many as Helm keeps. A return to an older one goes in waves.
const COMPLETED_MAX: usize = 10;

/// The state of a rollout that cannot be derived from its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    pub format: u32,
    /// The wanted version, or the hash of the wanted Pod template.
    pub revision: String,
    /// Changes with each revision and each resumption. It is a time, so that a recreated object repeats none.
    pub attempt: u64,
    /// The revisions that passed all waves, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub completed: Vec<String>,
    /// True until every node has returned to a completed revision.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub undoing: bool,
    /// The Sites of each wave. All but the last have passed; the last is empty until a Site can begin.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waves: Vec<Vec<String>>,
    /// The first wave of an abandoned revision. These Sites may be broken, so they get the next one first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub preferred: Vec<String>,
    /// The start of the pause after the current wave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_since: Option<Time>,
    /// The time at which each updating node began.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub started: BTreeMap<String, Time>,
    /// The failed nodes, with the causes of the first few.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failures: BTreeMap<String, String>,
    /// The nodes whose failure does not halt the rollout.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted: BTreeSet<String>,
    /// The nodes whose silence does not block it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub excused: BTreeSet<String>,
    /// The last value of [`RESUMED`](super::RESUMED) that was seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resumed: Option<String>,
}

impl Record {
    /// Returns the revision for nodes that no wave has reached.
    pub fn stable(&self) -> Option<&str> {
        self.completed.last().map(String::as_str)
    }

    /// Returns the revision to which an undo returns.
    pub fn undo_target(&self) -> Option<&str> {
        self.completed.iter().rev().find(|revision| **revision != self.revision).map(String::as_str)
    }

    /// Returns the number of a Site's wave, from 1. A node without a Site is `node/NAME`.
    pub fn wave_of(&self, site: &str) -> Option<usize> {
        self.waves.iter().position(|wave| wave.iter().any(|name| name == site)).map(|index| index + 1)
    }

    /// Returns whether an undo applies to a node, which then ignores waves, windows and pauses.
    pub(super) fn returns(&self, member: &Member<'_>) -> bool {
        self.undoing && !member.is_behind
    }

    pub(super) fn is_stable(&self) -> bool {
        self.stable() == Some(self.revision.as_str())
    }

    pub(super) fn is_first_wave(&self) -> bool {
        !self.is_stable() && self.waves.len() <= 1
    }

    /// Returns the record with which the rollout of another revision begins.
    pub(super) fn successor(&self, revision: &str, now: Time) -> Self {
        let earlier = self.completed.iter().position(|completed| completed == revision);
        let first = self.waves.first().filter(|wave| !wave.is_empty() && !self.is_stable());
        Self {
            format: FORMAT,
            revision: revision.to_owned(),
            attempt: self.next_attempt(now),
            // An undone revision has to pass the waves again.
            completed: self.completed[..earlier.map_or(self.completed.len(), |index| index + 1)].to_vec(),
            undoing: earlier.is_some(),
            preferred: if earlier.is_some() { Vec::new() } else { first.unwrap_or(&self.preferred).clone() },
            ..Self::default()
        }
    }

    pub(super) fn next_attempt(&self, now: Time) -> u64 {
        now.ms_since(Time::default()).max(self.attempt.saturating_add(1))
    }

    /// Makes the revision the stable one. Nodes that lack it get new waves when they return.
    pub(super) fn complete(&mut self) {
        if !self.is_stable() {
            self.completed.push(self.revision.clone());
            self.completed.drain(..self.completed.len().saturating_sub(COMPLETED_MAX));
        }
        self.accepted.extend(self.failures.keys().cloned());
        self.observed_since = None;
        self.waves.clear();
        self.preferred.clear();
        self.excused.clear();
    }
}
