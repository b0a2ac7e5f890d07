//! One decision of a rollout: records failures, lets `advance` move the waves, and gives each node its order.

mod advance;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use dhow_types::Time;

use super::{Controls, Phase, Record, Settings, Status, Window};
use crate::wire::printable;

/// Failures that keep their cause, and its length. This bounds the status when a whole fleet fails.
const CAUSES_MAX: usize = 20;
const CAUSE_BYTES_MAX: usize = 256;

/// The input of a decision.
#[derive(Clone, Copy, Debug)]
pub struct Rollout<'a> {
    pub revision: &'a str,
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
    /// Its last heartbeat, by the caller's clock.
    pub heard: Time,
    /// Its last known state, also if it is offline.
    pub progress: Progress,
    /// True if it runs something older than the wanted revision. It then has nothing to undo, and waits for a wave.
    pub is_behind: bool,
}

/// The state of a node with respect to the wanted revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It has nothing to update, and is not counted.
    Exempt,
    /// It cannot update, for this reason.
    Skipped(String),
    Outdated,
    /// It was told to update, but does not run the revision yet.
    Preparing,
    /// It runs the revision, which is not healthy yet.
    Starting,
    Updated,
    Failed(String),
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
}

impl Node<'_> {
    fn is_outdated(&self) -> bool {
        matches!(self.member.progress, Progress::Outdated | Progress::Preparing)
    }

    fn is_unfinished(&self) -> bool {
        self.is_outdated() || self.member.progress == Progress::Starting
    }

    fn is_healthy(&self) -> bool {
        self.member.is_online && self.member.progress == Progress::Updated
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
    wake: Option<Time>,
}

/// Decides the next step of a rollout. The caller stores the new record, and calls again if it has changed.
pub fn plan(now: Time, rollout: &Rollout<'_>, stored: &Record) -> Decision {
    let mut record = if stored.revision == rollout.revision {
        stored.clone()
    } else {
        Record { resumed: rollout.controls.resumed.clone(), ..stored.successor(rollout.revision, now) }
    };
    if record.completed.is_empty() && record.waves.is_empty() && record.preferred.is_empty() {
        record.completed.extend(rollout.baseline.map(str::to_owned));
    }
    let (nodes, wake) = locate(now, rollout, &record);
    let mut round = Round { now, rollout, nodes: &nodes, record, wake };
    if rollout.controls.resumed.is_some() && rollout.controls.resumed != round.record.resumed {
        round.resume();
    }
    round.record_failures();
    let (phase, message) = round.advance();
    let orders = if round.record.attempt == stored.attempt { round.orders() } else { vec![Order::Hold; nodes.len()] };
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
        Node { member, wave: waves.get(&*site).copied(), is_open, is_returning, site }
    });
    (nodes.collect(), windows.filter_map(|(_, window)| window.next_change(now)).min())
}

impl Round<'_> {
    /// Accepts the failures and silences so far, and starts another attempt.
    fn resume(&mut self) {
        let silent = self.nodes.iter().filter(|node| self.is_silent(node));
        let silent: Vec<String> = silent.map(|node| node.member.name.to_owned()).collect();
        let record = &mut self.record;
        record.excused.extend(silent);
        record.accepted.extend(std::mem::take(&mut record.failures).into_keys());
        record.started.clear();
        record.attempt = record.next_attempt(self.now);
        record.resumed.clone_from(&self.rollout.controls.resumed);
        let can_give_evidence = |node: &Node<'_>| node.wave.is_some() && node.member.is_online && node.takes_part();
        if record.is_first_wave() && !self.nodes.iter().any(can_give_evidence) {
            record.waves.iter_mut().for_each(Vec::clear);
        }
    }

    /// Keeps every failure that was not accepted, even if its node recovers, goes offline or is deleted.
    fn record_failures(&mut self) {
        let is_stopped = self.is_halted() || self.is_paused();
        let started = std::mem::take(&mut self.record.started);
        let unhealthy = self.nodes.iter().filter(|node| !node.is_healthy());
        let unhealthy: BTreeSet<&str> = unhealthy.map(|node| node.member.name).collect();
        let Record { failures, accepted, excused, .. } = &mut self.record;
        failures.retain(|name, _| !accepted.contains(name));
        accepted.retain(|name| unhealthy.contains(name.as_str()));
        excused.retain(|name| unhealthy.contains(name.as_str()));
        for node in self.nodes {
            let Member { name, is_online, progress, .. } = node.member;
            let is_timed = *is_online && (node.wave.is_some() || node.is_returning);
            match progress {
                Progress::Failed(cause) => self.fail(node, cause),
                Progress::Preparing if (is_stopped && !node.is_returning) || !node.is_open => {}
                Progress::Preparing | Progress::Starting if is_timed => {
                    let since = started.get(*name).map_or(self.now, |since| self.now.min(*since));
                    self.record.started.insert((*name).to_owned(), since);
                    let timeout_ms = self.rollout.settings.timeout_ms;
                    if self.has_come(since + timeout_ms) {
                        let step = if *progress == Progress::Starting { "become ready" } else { "get the revision" };
                        self.fail(node, &format!("it did not {step} within {}s", timeout_ms / 1000));
                    }
                }
                _ => {}
            }
        }
    }

    fn fail(&mut self, node: &Node<'_>, cause: &str) {
        let name = node.member.name;
        if self.record.failures.contains_key(name) {
            return;
        }
        // A node outside the waves cannot halt them.
        if node.wave.is_none() {
            if !self.record.is_stable() {
                return;
            }
            self.record.accepted.insert(name.to_owned());
        }
        let cause = if self.record.failures.len() < CAUSES_MAX { cause } else { "" };
        self.record.failures.insert(name.to_owned(), printable(cause, CAUSE_BYTES_MAX));
    }

    fn orders(&self) -> Vec<Order> {
        let is_halted = self.is_halted();
        let may_begin = !(self.record.is_first_wave() && self.nodes.iter().any(|node| self.is_silent(node)));
        let mut updating: BTreeMap<&str, usize> = BTreeMap::new();
        for node in self.nodes.iter().filter(|it| self.is_pending(it) && it.member.progress != Progress::Outdated) {
            *updating.entry(&node.site).or_default() += 1;
        }
        let orders = self.nodes.iter().map(|node| {
            if node.is_returning {
                return Order::Update;
            }
            if node.wave.is_none() || is_halted {
                return Order::Hold;
            }
            if self.is_paused() || !node.is_open || !node.member.is_online {
                return Order::Wait;
            }
            if node.member.progress == Progress::Outdated {
                let count = updating.entry(&node.site).or_default();
                if !may_begin || *count >= self.rollout.settings.nodes_per_site {
                    return Order::Wait;
                }
                *count += 1;
            }
            Order::Update
        });
        orders.collect()
    }

    fn into_status(self, phase: Phase, message: String) -> Status {
        let wave = self.record.waves.iter().filter(|wave| !wave.is_empty()).count();
        let mut status = Status { phase, message, wave, failed: self.record.failures.len(), ..Status::default() };
        for node in self.nodes.iter().filter(|node| node.member.progress != Progress::Exempt) {
            status.nodes += 1;
            match &node.member.progress {
                _ if self.has_failed(node) => {}
                Progress::Skipped(why) => *status.skipped.entry(why.clone()).or_default() += 1,
                Progress::Updated => status.updated += 1,
                _ => status.offline += usize::from(!node.member.is_online),
            }
        }
        Status { record: self.record, ..status }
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

    fn is_halted(&self) -> bool {
        let has_spread = self.record.is_stable() || self.record.waves.get(1).is_some_and(|wave| !wave.is_empty());
        self.unaccepted_failures().count() > if has_spread { self.rollout.settings.max_failures } else { 0 }
    }

    fn is_paused(&self) -> bool {
        self.rollout.controls.paused
    }

    fn has_failed(&self, node: &Node<'_>) -> bool {
        self.record.failures.contains_key(node.member.name)
    }

    /// Returns whether an online node has yet to update or fail.
    fn is_pending(&self, node: &Node<'_>) -> bool {
        node.member.is_online && node.is_unfinished() && !self.has_failed(node)
    }

    /// Returns whether a node went offline after it started the revision, which may be the cause.
    fn is_silent(&self, node: &Node<'_>) -> bool {
        node.wave.is_some()
            && !node.member.is_online
            && matches!(node.member.progress, Progress::Starting | Progress::Updated)
            && !self.record.excused.contains(node.member.name)
    }
}
