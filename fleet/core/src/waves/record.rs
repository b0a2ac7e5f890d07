//! The memory of a rollout, which is stored in the status of its object.

use std::collections::{BTreeMap, BTreeSet};

use dhow_types::Time;
use serde::{Deserialize, Serialize};

use super::{Member, Rollout};

/// A record of another format is ignored, so its rollout starts again with the first wave.
pub(super) const FORMAT: u32 = 1;
/// Completed revisions that are remembered, as many as Helm keeps.
const COMPLETED_MAX: usize = 10;
/// The waiver of a node that may exceed its limits.
pub(super) const LIMITS: &str = "limits";
/// In [`Record::started`], for a node that may start but has not. In [`Record::watched`], for one that is not running.
pub(super) const UNTIMED: Time = Time::from_ms(0);

/// The state of a rollout that cannot be derived from its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    pub format: u32,
    /// The wanted version, or the name of the wanted [template and configuration](super::config::Ledger).
    pub revision: String,
    /// See [`Rollout::scope`]. Records of 0.4 have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// Changes with each revision and each resumption. It is a time, so that a recreated object repeats none.
    pub attempt: u64,
    /// The revisions that passed all waves, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub completed: Vec<String>,
    /// True until every node has returned to a completed revision.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub undoing: bool,
    /// The Sites of each wave that has begun.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waves: Vec<Vec<String>>,
    /// The Sites that an abandoned revision may have broken, such as its first wave. They get the next one first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub preferred: Vec<String>,
    /// Since when the nodes that have the revision are healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_since: Option<Time>,
    /// The nodes that have passed the gate and are not healthy yet, with the time at which each began.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub started: BTreeMap<String, Time>,
    /// The nodes that the revision has not harmed so far, with the time since which each is healthy without a break.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub watched: BTreeMap<String, Time>,
    /// The nodes that have left `watched` after a whole pause.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub passed: BTreeSet<String>,
    /// The failed nodes, with the causes of the first few.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failures: BTreeMap<String, String>,
    /// Problems that do not stop the rollout: `NODE` for a failed node, `NODE/limits` for its limits, and `NODE/WHAT`
    /// for a problem that it had when its last update began.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted: BTreeSet<String>,
    /// The nodes whose silence does not stop it.
    #[serde(rename = "excused", skip_serializing_if = "BTreeSet::is_empty")]
    pub waived: BTreeSet<String>,
    /// The first few nodes whose silence stops it or its undo. Each decision derives them again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// The revision of a DaemonSet that each held Site keeps. The caller maintains it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub held: BTreeMap<String, String>,
    /// The last value of [`RESUMED`](super::RESUMED) that was seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resumed: Option<String>,
}

impl Record {
    /// Returns the revision for nodes that no wave has reached.
    pub fn stable(&self) -> Option<&str> {
        self.completed.last().map(String::as_str)
    }

    /// Returns the revision to which an undo returns. If the stable one is replacing an abandoned one in waves, an
    /// undo only hastens that.
    pub fn undo_target(&self) -> Option<&str> {
        if self.is_stable() && !self.preferred.is_empty() {
            return self.stable();
        }
        self.completed.iter().rev().find(|revision| **revision != self.revision).map(String::as_str)
    }

    /// Returns the number of a Site's wave, from 1. A node without a Site is `node/NAME`.
    pub fn wave_of(&self, site: &str) -> Option<usize> {
        self.waves.iter().position(|wave| wave.iter().any(|name| name == site)).map(|index| index + 1)
    }

    /// Returns whether a node had a problem when its last update began.
    pub(super) fn had(&self, node: &str, problem: &str) -> bool {
        !self.accepted.is_empty() && self.accepted.contains(&format!("{node}/{problem}"))
    }

    /// Returns whether a node had any problem when its last update began.
    pub(super) fn has_waiver(&self, node: &str) -> bool {
        self.accepted.iter().any(|waiver| waived_node(waiver) == Some(node))
    }

    /// Returns whether a node has failed, also if an administrator has accepted that.
    pub(super) fn has_failed(&self, node: &str) -> bool {
        self.failures.contains_key(node) || self.accepted.contains(node)
    }

    /// Returns whether the timeout of a node runs.
    pub(super) fn is_timed(&self, node: &str) -> bool {
        self.started.get(node).is_some_and(|since| *since != UNTIMED)
    }

    /// Returns the start of a node's pause, while that runs.
    pub(super) fn watched_since(&self, node: &str) -> Option<Time> {
        self.watched.get(node).copied().filter(|since| *since != UNTIMED)
    }

    /// Returns whether a node's pause is interrupted.
    pub(super) fn is_unwatched(&self, node: &str) -> bool {
        self.watched.get(node) == Some(&UNTIMED) && !self.has_failed(node)
    }

    /// Returns whether an undo applies to a node, which then ignores waves, windows and pauses.
    pub(super) fn returns(&self, member: &Member<'_>) -> bool {
        self.undoing && !member.is_behind
    }

    pub fn is_stable(&self) -> bool {
        self.stable() == Some(self.revision.as_str())
    }

    /// Returns whether the revision has left the first wave.
    pub fn has_spread(&self) -> bool {
        self.is_stable() || self.waves.len() > 1
    }

    /// Forgets revisions. If the wanted one was stable, the one before takes its place without a rollout.
    pub fn forget(&mut self, is_gone: impl Fn(&str) -> bool) {
        let was_stable = self.is_stable();
        self.completed.retain(|revision| !is_gone(revision));
        self.held.retain(|_, revision| !is_gone(revision));
        self.completed.last().filter(|_| was_stable).inspect(|stable| self.revision.clone_from(stable));
    }

    /// Returns the record for the wanted rollout: this one, or a new one.
    pub(super) fn follow(&self, Rollout { revision, scope, controls, .. }: &Rollout<'_>, now: Time) -> Self {
        let earlier = self.completed.iter().position(|completed| completed == revision);
        // The request names the attempt that it undoes, so it counts once.
        let undone = earlier.filter(|_| controls.undone == Some(self.attempt.to_string()));
        let is_rescoped = self.scope.as_ref().is_some_and(|known| known != scope);
        let mut next = self.clone();
        next.waves.retain(|wave| !wave.is_empty());
        if self.revision != *revision || is_rescoped || undone.is_some() {
            next = next.successor(now);
            (next.revision, next.resumed) = ((*revision).to_owned(), controls.resumed.clone());
            if let Some(index) = undone {
                // An undone revision has to pass the waves again.
                next.completed.truncate(index + 1);
                (next.undoing, next.preferred) = (true, Vec::new());
            } else if is_rescoped || !next.is_stable() {
                next.completed.retain(|completed| completed != revision);
            }
        }
        Self { scope: Some((*scope).to_owned()), ..next }
    }

    /// Returns a record without evidence, in which the same revision begins again.
    fn successor(&self, now: Time) -> Self {
        let first = self.waves.first().filter(|_| !self.is_stable());
        Self {
            format: FORMAT,
            revision: self.revision.clone(),
            scope: self.scope.clone(),
            attempt: self.next_attempt(now),
            completed: self.completed.clone(),
            preferred: first.unwrap_or(&self.preferred).clone(),
            accepted: self.accepted.iter().filter(|waiver| waived_node(waiver).is_some()).cloned().collect(),
            held: self.held.clone(),
            resumed: self.resumed.clone(),
            ..Self::default()
        }
    }

    /// Returns the record after a restore, in which the revision has to pass the waves again.
    #[must_use]
    pub fn restored(&self, now: Time) -> Self {
        let mut next = self.successor(now);
        next.completed.retain(|completed| *completed != self.revision);
        next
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
        self.accepted.retain(|waiver| !waiver.contains('/') || waived_node(waiver).is_some());
        self.watched.clear();
        self.passed.clear();
        self.observed_since = None;
        self.waves.clear();
        self.preferred.clear();
    }
}

/// Returns the node of an entry of [`Record::accepted`] that names a problem.
pub(super) fn waived_node(waiver: &str) -> Option<&str> {
    waiver.split_once('/').filter(|(_, what)| *what != LIMITS).map(|(node, _)| node)
}
