//! One decision of a rollout: records failures, lets `advance` move the waves, and gives each node its order.

mod advance;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use dhow_types::Time;

use super::pods::READINESS;
use super::record::{LIMITS, UNTIMED};
use super::{Controls, Phase, Record, Settings, Status, Window};
use crate::wire::printable;

/// Failures that keep their cause, and its length. This bounds the status when a whole fleet fails.
const CAUSES_MAX: usize = 20;
const CAUSE_BYTES_MAX: usize = 256;
/// Names in [`Record::silent`].
const SILENT_MAX: usize = 20;
/// Beyond this many waivers, a workload that failed before its node's update counts against the revision.
const WAIVERS_MAX: usize = 2000;

/// The input of a decision.
#[derive(Clone, Copy, Debug)]
pub struct Rollout<'a> {
    pub revision: &'a str,
    /// Identifies the node selector. A different value starts a new rollout of the same revision.
    pub scope: &'a str,
    /// Since when the caller has watched the nodes without interruption.
    pub leader_since: Time,
    /// The revision that ran before the first rollout. It counts as completed.
    pub baseline: Option<&'a str>,
    pub settings: &'a Settings,
    pub controls: &'a Controls,
    pub members: &'a [Member<'a>],
    /// The windows, by Site.
    pub windows: &'a BTreeMap<&'a str, &'a Window>,
}

/// A node of a rollout.
#[derive(Clone, Debug)]
pub struct Member<'a> {
    pub name: &'a str,
    pub site: Option<&'a str>,
    pub is_online: bool,
    pub activity: Activity,
    /// Its last heartbeat, by the caller's clock.
    pub heard: Time,
    /// Its last known state, also if it is offline.
    pub progress: Progress,
    /// True if it runs something older than the wanted revision. It then has nothing to undo, and waits for a wave.
    pub is_behind: bool,
    /// Its workloads that are not healthy.
    pub problems: &'a [String],
    pub limits: &'a [Limit],
}

impl Member<'_> {
    /// Returns its entry in [`Record::waves`].
    pub(super) fn wave_name(&self) -> String {
        self.site.map_or_else(|| format!("node/{}", self.name), str::to_owned)
    }

    pub(super) fn is_outdated(&self) -> bool {
        matches!(self.progress, Progress::Outdated | Progress::Preparing)
    }
}

/// What a node's Pods show about the last shutdown of its agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Nothing: they run, or the node is lost.
    Running,
    /// They have started too recently to show their problems.
    Recovering,
    /// The agent has stopped them in order, and they are not back yet.
    Stopped,
    /// It is outdated, but on trial in another rollout of the same DaemonSet.
    Engaged,
}

/// Something that a node's update takes away from for a while, such as a disruption budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    pub name: String,
    pub needed: usize,
    pub left: usize,
}

/// The state of a node with respect to the wanted revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It has nothing to update, and is not counted.
    Exempt,
    /// It cannot update, or cannot show whether the revision works, for this reason.
    Skipped(String),
    Outdated,
    /// It was told to update, but does not run the revision yet.
    Preparing,
    /// It runs the revision, which is not healthy yet.
    Starting,
    Updated,
    Failed(String),
}

impl Progress {
    /// Returns the progress of a node whose Site may be held. What already runs the revision is judged as usual.
    #[must_use]
    pub fn held_if(self, is_held: bool) -> Self {
        match self {
            Self::Outdated | Self::Preparing if is_held => Self::Skipped("its Site is held".to_owned()),
            other => other,
        }
    }
}

/// What a node may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Update,
    /// Its wave has begun, but it must not replace what it runs now.
    Wait,
    /// It must not get the revision.
    Hold,
}

/// The result of [`plan`].
#[derive(Clone, Debug)]
pub struct Decision {
    pub status: Status,
    /// One order for each member.
    pub orders: Vec<Order>,
    /// The time of the next decision if no input changes.
    pub wake: Option<Time>,
}

/// A member with the facts about its Site.
struct Node<'a> {
    member: &'a Member<'a>,
    site: Cow<'a, str>,
    /// The index of its wave in the stored record.
    wave: Option<usize>,
    is_open: bool,
    /// True if an undo applies to it.
    is_returning: bool,
    /// True if it is switched off or starting, and the revision is not a suspect.
    is_resting: bool,
}

impl Node<'_> {
    fn is_up(&self) -> bool {
        self.member.is_online && !self.is_resting
    }

    /// Returns whether it has shut down in order with the revision.
    fn rests_updated(&self) -> bool {
        self.is_resting && matches!(self.member.progress, Progress::Starting | Progress::Updated)
    }

    fn is_outdated(&self) -> bool {
        self.member.is_outdated()
    }

    fn waiver(&self, what: &str) -> String {
        format!("{}/{what}", self.member.name)
    }

    fn takes_part(&self) -> bool {
        !matches!(self.member.progress, Progress::Exempt | Progress::Skipped(_))
    }
}

struct Round<'a> {
    now: Time,
    rollout: &'a Rollout<'a>,
    nodes: &'a [Node<'a>],
    record: Record,
    /// The stored start of the pause. Only a transition that finds the nodes healthy puts it back into the record.
    observed_since: Option<Time>,
    wake: Option<Time>,
}

/// Decides the next step of a rollout. The caller stores the new record, and calls again if it has changed.
pub fn plan(now: Time, rollout: &Rollout<'_>, stored: &Record) -> Decision {
    let mut record = stored.follow(rollout, now);
    if record.completed.is_empty() && record.waves.is_empty() && record.preferred.is_empty() {
        record.completed.extend(rollout.baseline.map(str::to_owned));
    }
    let (nodes, wake) = locate(now, rollout, &record);
    let observed_since = record.observed_since.take();
    let mut round = Round { now, rollout, nodes: &nodes, record, observed_since, wake };
    let (phase, message) = if rollout.controls.resumed.is_some() && rollout.controls.resumed != round.record.resumed {
        // The progress of the members is that of the last attempt.
        round.resume();
        (Phase::Progressing, "resuming".to_owned())
    } else {
        round.record_failures();
        round.record_health();
        advance::advance(&mut round)
    };
    let orders =
        if round.record.attempt == stored.attempt { round.orders(stored) } else { vec![Order::Hold; nodes.len()] };
    Decision { orders, wake: round.wake, status: round.into_status(phase, message) }
}

/// Returns the most frequent revision; of equally frequent ones, the first in alphabetical order.
pub fn most_common<'a>(revisions: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    revisions.for_each(|revision| *counts.entry(revision).or_default() += 1);
    counts.into_iter().min_by_key(|(_, count)| Reverse(*count)).map(|(revision, _)| revision)
}

/// Finds each member's wave and window, and the next change of a window. Only Sites with outdated nodes can be closed.
fn locate<'a>(now: Time, rollout: &Rollout<'a>, record: &Record) -> (Vec<Node<'a>>, Option<Time>) {
    let waves = record.waves.iter().enumerate();
    let waves: BTreeMap<&str, usize> =
        waves.flat_map(|(index, sites)| sites.iter().map(move |site| (site.as_str(), index))).collect();
    let outdated = rollout.members.iter().filter(|it| matches!(it.progress, Progress::Outdated | Progress::Preparing));
    let sites: BTreeSet<&str> = outdated.filter(|it| !record.returns(it)).filter_map(|member| member.site).collect();
    let windows = rollout.windows.iter().filter(|(site, _)| sites.contains(**site));
    let closed: BTreeSet<&str> = windows.clone().filter(|(_, it)| !it.is_open(now)).map(|(site, _)| *site).collect();
    let nodes = rollout.members.iter().map(|member| {
        let site = member.site.map_or_else(|| Cow::Owned(format!("node/{}", member.name)), Cow::Borrowed);
        let is_returning = record.returns(member);
        let is_open = is_returning || !closed.contains(&*site);
        let wave = waves.get(&*site).copied();
        let is_resting = !is_returning && is_resting(member, wave, record);
        Node { member, wave, is_open, is_returning, is_resting, site }
    });
    (nodes.collect(), windows.filter_map(|(_, window)| window.next_change(now)).min())
}

fn is_resting(member: &Member<'_>, wave: Option<usize>, record: &Record) -> bool {
    match (&member.progress, member.activity) {
        (_, Activity::Running) | (Progress::Failed(_), _) => false,
        // The update of an agent stops its Pods too.
        (Progress::Outdated | Progress::Preparing, _) => !record.started.contains_key(member.name),
        (_, Activity::Recovering) => false,
        _ if wave.is_none() => record.is_stable(),
        _ => record.passed.contains(member.name) || record.watched.contains_key(member.name),
    }
}

impl Round<'_> {
    /// Accepts what has stopped the rollout, and starts another attempt.
    fn resume(&mut self) {
        let lost = self.nodes.iter().filter(|node| self.is_silent(node) || self.is_stranded(node));
        let lost: Vec<String> = lost.map(|node| node.member.name.to_owned()).collect();
        let limited = self.nodes.iter().filter(|it| it.is_outdated() && self.exceeded(it, &[].into()).is_some());
        let limited = limited.filter(|_| lost.is_empty() && !self.is_halted());
        let limited: Vec<String> = limited.map(|node| node.waiver(LIMITS)).collect();
        let record = &mut self.record;
        record.waived.extend(lost);
        record.accepted.extend(limited.into_iter().chain(std::mem::take(&mut record.failures).into_keys()));
        record.started.clear();
        record.attempt = record.next_attempt(self.now);
        record.resumed.clone_from(&self.rollout.controls.resumed);
        let has_passed = |node: &Node<'_>| node.is_resting && record.passed.contains(node.member.name);
        let can_give_evidence =
            |node: &Node<'_>| node.wave.is_some() && node.takes_part() && (node.member.is_online || has_passed(node));
        if !record.has_spread() && !self.nodes.iter().any(can_give_evidence) {
            record.waves.clear();
        }
    }

    /// Until the revision is stable, a failure counts even if its node recovers, goes offline or is deleted.
    fn record_failures(&mut self) {
        let is_stopped = self.is_halted() || self.rollout.controls.paused;
        let is_stable = self.record.is_stable();
        let started = std::mem::take(&mut self.record.started);
        let health: BTreeMap<&str, bool> = self.nodes.iter().map(|it| (it.member.name, self.is_healthy(it))).collect();
        let is_unhealthy = |name: &str| health.get(name) == Some(&false);
        let Record { failures, accepted, waived, .. } = &mut self.record;
        waived.retain(|name| is_unhealthy(name));
        failures.retain(|name, _| !is_stable && !accepted.contains(name));
        accepted.retain(|waiver| {
            waiver.split_once('/').map_or(is_unhealthy(waiver), |(node, _)| health.contains_key(node))
        });
        for node in self.nodes {
            let Member { name, progress, .. } = node.member;
            let known = started.get(*name).copied();
            let problem = self.problem(node);
            let may_start = known.is_some() && node.is_open && self.exceeded(node, &[].into()).is_none();
            let step = match (progress, problem) {
                (Progress::Failed(cause), _) => {
                    self.fail(node, cause);
                    continue;
                }
                _ if !node.is_up() || !(node.wave.is_some() || node.is_returning) => continue,
                (Progress::Preparing, _) if node.is_returning || (may_start && !is_stopped) => "get the revision",
                (Progress::Outdated | Progress::Preparing, _) if may_start => {
                    self.record.started.insert((*name).to_owned(), UNTIMED);
                    continue;
                }
                (Progress::Starting, _) => "become ready",
                (_, Some(workload)) => &format!("get {workload} healthy"),
                _ => continue,
            };
            let since = known.filter(|since| *since != UNTIMED).map_or(self.now, |since| self.now.min(since));
            self.record.started.insert((*name).to_owned(), since);
            let timeout_ms = self.rollout.settings.timeout_ms;
            // The caller skips a node whose new Pod is as unready as the old one. That may take longer than the timeout.
            let is_waived = *progress == Progress::Starting && self.record.had(name, READINESS);
            if self.has_come(since + timeout_ms) && !is_waived {
                self.fail(node, &format!("it did not {step} within {}s", timeout_ms / 1000));
            }
        }
    }

    /// Notes which nodes are no worse with the revision. A node that has stopped can no longer show that.
    fn record_health(&mut self) {
        for node in self.nodes.iter().filter(|node| node.wave.is_some()) {
            let name = node.member.name;
            let is_healthy = self.is_healthy(node);
            let Record { watched, passed, .. } = &mut self.record;
            let since = watched.get(name).copied();
            let next = match node.member.progress {
                _ if !node.is_up() => since.map(|_| UNTIMED),
                _ if is_healthy && passed.contains(name) => None,
                _ if is_healthy => Some(since.filter(|it| *it != UNTIMED).map_or(self.now, |it| it.min(self.now))),
                Progress::Skipped(_) => Some(UNTIMED),
                _ => None,
            };
            if node.is_up() && !is_healthy {
                passed.remove(name);
            }
            if next != since {
                watched.remove(name);
                watched.extend(next.map(|since| (name.to_owned(), since)));
            }
        }
    }

    fn fail(&mut self, node: &Node<'_>, cause: &str) {
        // A node outside the waves cannot halt them.
        if !self.has_failed(node) && (node.wave.is_some() || self.record.is_stable()) {
            let cause = if self.record.failures.len() < CAUSES_MAX { cause } else { "" };
            self.record.failures.insert(node.member.name.to_owned(), printable(cause, CAUSE_BYTES_MAX));
        }
    }

    fn orders(&self, stored: &Record) -> Vec<Order> {
        let is_halted = self.is_halted();
        let is_stopped = self.rollout.controls.paused || self.is_silenced();
        // Offline nodes have their own count, so that they neither hold up their Site nor all go down when they return.
        let mut returning: BTreeMap<(Option<&str>, bool), usize> = BTreeMap::new();
        let has_begun = |node: &&Node<'_>| matches!(node.member.progress, Progress::Preparing | Progress::Starting);
        for node in self.nodes.iter().filter(|it| it.is_returning && !self.has_failed(it)).filter(has_begun) {
            *returning.entry((node.member.site, node.member.is_online)).or_default() += 1;
        }
        let orders = self.nodes.iter().map(|node| {
            let Member { name, is_online, progress, .. } = node.member;
            let may_start = || [stored, &self.record].iter().all(|record| record.started.contains_key(*name));
            let may_update = match progress {
                Progress::Outdated if node.is_returning => {
                    let count = returning.entry((node.member.site, *is_online)).or_default();
                    *count += 1;
                    *count <= self.rollout.settings.nodes_per_site
                }
                _ if node.is_returning => true,
                _ if node.wave.is_none() || is_halted => return Order::Hold,
                Progress::Outdated | Progress::Preparing => !is_stopped && may_start(),
                _ => node.is_up() && !self.rollout.controls.paused,
            };
            if may_update { Order::Update } else { Order::Wait }
        });
        orders.collect()
    }

    fn into_status(self, phase: Phase, message: String) -> Status {
        let wave = self.record.waves.len();
        let mut status = Status { phase, message, wave, failed: self.record.failures.len(), ..Status::default() };
        for node in self.nodes.iter().filter(|node| node.member.progress != Progress::Exempt) {
            status.nodes += 1;
            match &node.member.progress {
                _ if self.has_failed(node) => {}
                Progress::Skipped(why) => *status.skipped.entry(why.clone()).or_default() += 1,
                Progress::Updated => status.updated += 1,
                _ if node.rests_updated() => status.updated += 1,
                _ => status.offline += usize::from(!node.member.is_online),
            }
        }
        let is_silenced = self.is_silenced();
        let silent = self.nodes.iter().filter(|node| (is_silenced && self.is_silent(node)) || self.is_stranded(node));
        let silent = silent.take(SILENT_MAX).map(|node| node.member.name.to_owned()).collect();
        Status { record: Record { silent, ..self.record }, ..status }
    }

    /// Returns whether a time has come, and asks for a decision at that time if not.
    fn has_come(&mut self, at: Time) -> bool {
        if self.now < at {
            self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
        }
        at <= self.now
    }

    fn unaccepted_failures(&self) -> impl Iterator<Item = (&String, &String)> {
        self.record.failures.iter().filter(|(name, _)| !self.record.accepted.contains(*name))
    }

    /// Returns the number of failed or silent nodes that do not stop the rollout.
    fn tolerated(&self) -> usize {
        if self.record.has_spread() { self.rollout.settings.max_failures } else { 0 }
    }

    fn is_halted(&self) -> bool {
        self.unaccepted_failures().count() > self.tolerated()
    }

    fn is_silenced(&self) -> bool {
        let silent = self.nodes.iter().filter(|node| self.is_silent(node) && !self.has_failed(node));
        silent.count() + self.unaccepted_failures().count() > self.tolerated()
    }

    /// Returns a workload that has stopped working on an updated node of this rollout.
    fn problem<'n>(&self, node: &Node<'n>) -> Option<&'n String> {
        let mut all = node.member.problems.iter().filter(|_| node.wave.is_some() && node.is_up());
        all.find(|it| node.member.progress == Progress::Updated && !self.record.had(node.member.name, it))
    }

    fn is_healthy(&self, node: &Node<'_>) -> bool {
        node.is_up() && node.member.progress == Progress::Updated && self.problem(node).is_none()
    }

    fn is_evidence(&self, node: &Node<'_>) -> bool {
        let has_passed = node.rests_updated() && self.record.passed.contains(node.member.name);
        node.wave.is_some() && (has_passed || self.is_healthy(node)) && !self.has_failed(node)
    }

    /// Returns a limit that has no room for a node's update, beside what others have `used`.
    fn exceeded<'n>(&self, node: &Node<'n>, used: &BTreeMap<&str, usize>) -> Option<&'n Limit> {
        let mut limits = node.member.limits.iter();
        let limit = limits.find(|limit| used.get(&*limit.name).unwrap_or(&0) + limit.needed > limit.left);
        limit.filter(|_| !self.record.accepted.contains(&node.waiver(LIMITS)))
    }

    fn has_failed(&self, node: &Node<'_>) -> bool {
        self.record.failures.contains_key(node.member.name)
    }

    /// Returns whether an online node has yet to update or fail.
    fn is_pending(&self, node: &Node<'_>) -> bool {
        let is_unfinished = node.is_outdated() || node.member.progress == Progress::Starting;
        node.is_up() && (is_unfinished || self.problem(node).is_some()) && !self.has_failed(node)
    }

    /// Returns whether a node went offline after it started the revision, which may be the cause.
    fn is_silent(&self, node: &Node<'_>) -> bool {
        node.wave.is_some()
            && !node.member.is_online
            && !node.is_resting
            && matches!(node.member.progress, Progress::Starting | Progress::Updated)
            && !self.record.waived.contains(node.member.name)
    }

    /// Returns whether an undo has not reached an offline node.
    fn is_stranded(&self, node: &Node<'_>) -> bool {
        let Member { name, is_online, progress, .. } = node.member;
        let is_unfinished = node.is_outdated() || *progress == Progress::Starting;
        node.is_returning && !is_online && is_unfinished && !self.record.waived.contains(*name)
    }
}
