//! The rollouts of one DaemonSet: its release, and each change of the settings of devices. Each has its own [`Record`],
//! and the same machine decides for all. This module chooses what each of them sees of a node.
//!
//! Two rules keep them apart. A node is on trial for one rollout at a time. Its faults count against the rollout that
//! last replaced its Pod. `docs/internals/waves.md` has the invariants that follow.

mod device;
mod limit;
mod repair;

use std::collections::{BTreeMap, BTreeSet};

use dhow_types::Time;

use super::config::{Change, Choice, Edit, Edits, Ledger};
use super::pods::{self, Health, Waiver};
use super::record::UNTIMED;
use super::{Activity, Controls, Decision, Member, Order, Phase, Progress, Record, Rollout, Settings, Status};
pub use device::{Device, Layer, Turn};
pub use limit::CHANGES_MAX;

/// The objects that the status of a change names.
const OBJECTS_MAX: usize = 3;
/// The interval at which a rollout looks whether a node's trial for another one is over.
const ENGAGED_POLL_MS: u64 = 5_000;
const AWAITS_RELEASE: &str = "it needs the next release first";
const HAS_OTHER_SETTINGS: &str = "its own settings have changed since";

/// The input of [`plan`].
#[derive(Clone, Copy)]
pub struct Fleet<'a> {
    /// The rollout of the release, as if settings never changed.
    pub release: Rollout<'a>,
    /// The nodes to which the release gives the same as the stable one.
    pub unaffected: &'a BTreeSet<&'a str>,
    /// One for each member of the release.
    pub seen: &'a [Seen<'a>],
    pub ledger: &'a Ledger,
    /// The choices of the wanted template.
    pub choices: &'a [Choice],
    /// Returns the progress of a member's newest Pod, which is on trial in the rollout with this record.
    pub judge: &'a dyn Fn(usize, &Record) -> Progress,
    /// Returns the keys that an edit of an object changes, by names that are the same for all devices.
    pub keys: &'a dyn Fn(&str, &Edit) -> Vec<String>,
}

/// The facts about a node's Pods that changes need.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    /// The newest release that its Pod has, unless that was abandoned.
    pub release: Option<&'a str>,
    /// True if its Pod has the release of [`Device::last`].
    pub has_last: bool,
    pub replacement: Replacement,
    /// The reason for which it takes no change now.
    pub obstacle: Option<&'a str>,
    /// The state of its Pod. `None` if it has none that is meant to stay.
    pub faults: Option<(Health, Option<Waiver>)>,
    /// True if it has no such Pod, and the stable release can give it one. It matters only for a [`Device`].
    pub takes_stable: bool,
}

/// The state of a node's Pods with respect to its [`Device::offer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    NotBegun,
    /// The old Pod is going or gone, and no new one exists.
    Begun,
    /// The new Pod exists beside the old one.
    Overlapping,
    Done,
}

struct Round<'a> {
    now: Time,
    fleet: &'a Fleet<'a>,
    /// The next status. A rollout that has not decided yet has its stored one.
    status: Status,
    /// The choices of each node, if there are changes.
    choices: BTreeMap<&'a str, Vec<&'a Choice>>,
    /// The keys that each change edits.
    keys: BTreeMap<u64, BTreeSet<String>>,
    /// The members as the release has seen them.
    members: Vec<Member<'a>>,
    /// True if the release has completed, and works on more nodes than it fails on.
    is_vouched_for: bool,
    orders: Vec<Order>,
    wake: Option<Time>,
}

/// Decides the next step of all rollouts. The orders are those of the release. A node with an offer in the returned
/// status is to replace its Pod, once that status is stored.
pub fn plan(now: Time, fleet: &Fleet<'_>, stored: &Status) -> Decision {
    let mut round = Round::new(now, fleet, stored);
    round.keep_absent(stored);
    round.correct_release();
    round.plan_release();
    for (number, change) in &fleet.ledger.changes {
        round.plan_change(*number, change);
    }
    round.status.devices.retain(|_, device| *device != Device::default());
    Decision { status: round.status, orders: round.orders, wake: round.wake }
}

impl<'a> Round<'a> {
    fn new(now: Time, fleet: &'a Fleet<'a>, stored: &Status) -> Self {
        let mut status = Status { record: stored.record.clone(), phase: stored.phase, ..Status::default() };
        let changes = stored.changes.iter().filter(|(number, _)| fleet.ledger.changes.contains_key(number));
        status.changes = changes.map(|(number, change)| (*number, change.clone())).collect();
        for (id, (member, seen)) in fleet.release.members.iter().zip(fleet.seen).enumerate() {
            let Some(mut device) = stored.devices.get(member.name).cloned() else { continue };
            // A trial outlasts an undo and the loss of the Pod. Its change would otherwise try another first Site.
            let is_on_trial = device.unproven.is_some();
            let seen = Seen { has_last: seen.has_last || is_on_trial, ..*seen };
            let is_taken = stored.record.started.contains_key(member.name)
                && member.progress != Progress::Outdated
                && !(is_on_trial && stored.record.returns(member));
            device.observe(&seen, fleet.ledger, is_taken || member.progress == Progress::Exempt);
            if let Some(since) = device.unproven {
                let is_healthy = member.is_online && (fleet.judge)(id, &Record::default()) == Progress::Updated;
                let since = if since == UNTIMED && is_healthy { now } else { since };
                // The end of the pause causes no decision, so the next one may be that about a later fault.
                let is_proven = since != UNTIMED && member.heard >= since + fleet.release.settings.pause_ms;
                device.unproven = (!is_proven).then_some(if is_healthy { since } else { UNTIMED });
            }
            status.devices.insert(member.name.to_owned(), device);
        }
        let mut choices = BTreeMap::<&str, Vec<&Choice>>::new();
        for choice in fleet.choices.iter().filter(|_| !fleet.ledger.changes.is_empty()) {
            choice.node.iter().for_each(|node| choices.entry(node).or_default().push(choice));
        }
        let progress = fleet.release.members.iter().map(|member| &member.progress);
        let failed_count = progress.clone().filter(|it| matches!(it, Progress::Failed(_))).count();
        let is_vouched_for =
            stored.record.is_stable() && progress.filter(|it| **it == Progress::Updated).count() > failed_count;
        let keys = limit::keys(fleet);
        Self { now, fleet, status, choices, keys, members: Vec::new(), is_vouched_for, orders: Vec::new(), wake: None }
    }

    /// Puts edits in the place of the settings that the release has yet to bring to their nodes. Those for many nodes
    /// would miss their own first wave, so they qualify only if the release has failed or has its first wave ahead.
    fn correct_release(&mut self) {
        let Fleet { release, ledger, seen, .. } = self.fleet;
        let Some(wanted) = ledger.revisions.get(&ledger.wanted) else { return };
        let record = &self.status.record;
        let is_doubtful = (record.waves.is_empty() && !record.is_stable())
            || release.members.iter().any(|member| record.has_failed(member.name));
        let mut corrections = Vec::new();
        for change in ledger.changes.values().filter(|change| is_doubtful || change.edits.len() == 1) {
            for (member, seen) in release.members.iter().zip(*seen) {
                let running = seen.release.and_then(|name| ledger.revisions.get(name));
                let Some(running) = running.filter(|_| !record.started.contains_key(member.name)) else { continue };
                for object in self.lacking(member.name, change).into_iter().flat_map(Choice::own) {
                    let from = wanted.get(object).filter(|from| running.get(object) != Some(from));
                    let Some((from, edit)) = from.zip(change.edits.get(object)) else { continue };
                    corrections.push((member.name, object, Edit { from: from.clone(), to: edit.to.clone() }));
                }
            }
        }
        for (node, object, edit) in corrections {
            let edits = &mut self.status.devices.entry(node.to_owned()).or_default().edits;
            // An edit for another version describes the Pod that it runs.
            if edits.get(object).is_none_or(|known| known.from == edit.from) {
                edits.insert(object.clone(), edit);
            }
        }
    }

    fn plan_release(&mut self) {
        let Fleet { release, unaffected, .. } = self.fleet;
        let mut settings = release.settings.clone();
        // The stored record may be that of another release, whose verdicts say nothing about this one.
        let record = self.status.record.follow(release, self.now);
        let mut members: Vec<Member<'a>> = (0..release.members.len()).map(|id| self.for_release(id, &record)).collect();
        if !unaffected.is_empty() {
            pods::narrow(&mut members, &mut settings, unaffected);
        }
        // Settings that have not worked yet may explain any fault, even if the old Pod has an abandoned release.
        let all_faults = pods::problems(&Record::default(), "", Some((Health::Down, None)));
        let seen = members.iter().map(|member| match member.is_outdated() && self.is_unproven(member.name) {
            true => Member { problems: &all_faults, ..member.clone() },
            false => member.clone(),
        });
        let rollout = Rollout { settings: &settings, members: &seen.collect::<Vec<Member<'_>>>(), ..*release };
        let mut stored = std::mem::take(&mut self.status.record);
        self.prefer_broken(&mut stored, rollout.members);
        let Decision { mut status, mut orders, .. } = self.decide(&rollout, &stored);
        // A failure that an administrator has accepted must not halt the next revision on a node that it does not change.
        status.record.accepted.extend(stored.accepted.into_iter().filter(|name| unaffected.contains(name.as_str())));
        status.changes = std::mem::take(&mut self.status.changes);
        status.devices = std::mem::take(&mut self.status.devices);
        for (member, order) in members.iter().zip(&mut orders).filter(|(member, _)| member.is_outdated()) {
            let Some(device) = status.devices.get_mut(member.name) else { continue };
            let is_on_trial =
                device.unproven.and(device.last.as_ref()).is_some_and(|it| it.release != release.revision);
            match order {
                Order::Update => device.offer = None,
                // A lost Pod must not come back with a second thing to try.
                Order::Wait if is_on_trial => *order = Order::Hold,
                Order::Wait | Order::Hold => {}
            }
        }
        self.status = status;
        self.members = members;
        self.orders = orders;
    }

    /// Lets the ailing nodes that fail with an abandoned release replace a first wave that gives no evidence. Their
    /// settings may be the only ones that work, and cannot show that before the next release.
    fn prefer_broken(&self, record: &mut Record, members: &[Member<'_>]) {
        if record.waves.is_empty() || record.has_spread() {
            return;
        }
        for (member, seen) in members.iter().zip(self.fleet.seen) {
            let is_ailing = member.is_outdated() && !member.problems.is_empty();
            let is_abandoned = !record.completed.iter().any(|name| Some(name.as_str()) == seen.release);
            let is_failing = seen.faults.is_some_and(|(health, _)| health != Health::Good);
            if is_ailing && is_abandoned && is_failing && !record.preferred.contains(&member.wave_name()) {
                record.preferred.push(member.wave_name());
            }
        }
    }

    /// Returns a node as the release sees it.
    fn for_release(&self, id: usize, record: &Record) -> Member<'a> {
        let mut member = self.fleet.release.members[id].clone();
        let seen = &self.fleet.seen[id];
        let device = self.status.devices.get(member.name);
        let offer = device.and_then(|it| it.offer.as_ref()).filter(|_| seen.replacement == Replacement::Begun);
        let release = offer.map(|offer| offer.release.as_str()).or(seen.release);
        let release = release.or_else(|| Some(&device?.last.as_ref()?.release));
        let has_release = release == Some(self.fleet.release.revision);
        if offer.is_some() {
            member.progress = match seen.obstacle {
                _ if has_release => Progress::Starting,
                Some(why) => Progress::Skipped(why.to_owned()),
                None => Progress::Outdated,
            };
        }
        let suspect = device.and_then(|device| device.suspect(seen));
        let is_unproven = self.is_unproven(member.name);
        let is_on_trial = suspect
            .is_some_and(|number| is_unproven || offer.is_some() || self.fleet.ledger.changes.contains_key(&number));
        if member.is_outdated() {
            // A fault with both would count against neither, and the release would go on to another first Site.
            let is_proving = !record.has_spread() && self.is_proving(id);
            member.activity = if is_proving { Activity::Engaged } else { self.activity(id, None) };
        } else if has_release && (is_on_trial || (is_unproven && !record.has_waiver(member.name))) {
            mask_progress(&mut member, record);
        } else if suspect.is_some() && self.is_vouched_for && matches!(member.progress, Progress::Failed(_)) {
            member.progress = Progress::Skipped(HAS_OTHER_SETTINGS.to_owned());
        }
        member
    }

    fn plan_change(&mut self, number: u64, change: &Change) {
        let release = &self.fleet.release;
        let mut stored = self.status.changes.remove(&number).unwrap_or_default();
        let parts =
            (0..release.members.len()).filter_map(|id| Some((id, self.part(id, number, change, &stored.record)?)));
        let parts: Vec<(usize, Part)> = parts.collect();
        let members = parts.iter().map(|(id, part)| Member {
            progress: part.progress.clone(),
            activity: part.activity,
            problems: &part.problems,
            is_behind: false,
            ..release.members[*id].clone()
        });
        let members: Vec<Member<'_>> = members.collect();
        if stored.record.is_stable() {
            // The ledger has yet to close it.
            self.status.changes.insert(number, stored);
            return;
        }
        // A node that can no longer get the change must be free for the release, which it needs first.
        for (id, _) in parts.iter().filter(|(_, part)| part.progress == Progress::Outdated && part.turn.is_none()) {
            stored.record.started.remove(release.members[*id].name);
        }
        self.forget_repaired(number, change, &mut stored.record);
        self.choose_first_wave(number, &mut stored.record, &members);
        let is_limited = stored.record.waves.is_empty() && !change.is_undo;
        let wait = is_limited.then(|| self.check_limit(number, &members)).flatten();
        let name = format!("change {number}");
        let controls = Controls {
            paused: !change.is_undo && (release.controls.paused || wait.is_some()),
            approved: change.is_approved.then(|| name.clone()),
            resumed: Some(attempt_name(number, &stored.record))
                .filter(|it| release.controls.changes.resumed.contains(it)),
            is_restored: release.controls.is_restored,
            ..Controls::default()
        };
        let rollout = Rollout {
            revision: &name,
            baseline: None,
            settings: &settings_for(change, release.settings, &members),
            controls: &controls,
            members: &members,
            windows: if change.is_undo { &BTreeMap::new() } else { release.windows },
            ..*release
        };
        let Decision { mut status, orders, .. } = self.decide(&rollout, &stored.record);
        self.watch_failed(number, &stored.record, &mut status);
        if let Some((phase, message)) = wait.filter(|_| status.phase == Phase::Paused && !release.controls.paused) {
            status.phase = phase;
            status.message = message;
        } else if status.phase == Phase::Blocked {
            unblock(&mut status, &members);
        }
        status.objects = change.edits.keys().take(OBJECTS_MAX).cloned().collect();
        status.is_earlier = change.is_earlier;
        self.status.changes.insert(number, status);
        for ((id, part), order) in parts.into_iter().zip(orders) {
            let is_taken = self.orders[id] == Order::Update && self.members[id].is_outdated();
            if part.progress == Progress::Outdated && order == Order::Update && !is_taken && part.turn.is_some() {
                self.status.devices.entry(release.members[id].name.to_owned()).or_default().offer = part.turn;
            }
        }
    }

    /// Returns the part of a node in a change, if it has one.
    fn part(&self, id: usize, number: u64, change: &Change, record: &Record) -> Option<Part> {
        let member = &self.fleet.release.members[id];
        let seen = &self.fleet.seen[id];
        let device = self.status.devices.get(member.name);
        let lacking = self.lacking(member.name, change);
        let is_suspect = device.and_then(|device| device.suspect(seen)) == Some(number);
        let is_replaced = is_suspect && device.is_some_and(|it| it.offer.is_some()) && seen.faults.is_none();
        let mut old = None;
        let mut activity = member.activity;
        let mut turn = None;
        let progress = if is_replaced {
            Progress::Preparing
        } else if is_suspect && seen.replacement == Replacement::Overlapping {
            (self.fleet.judge)(id, record)
        } else if !lacking.is_empty() {
            turn = self.turn(id, number, change, &lacking);
            // Faults that earlier settings have caused are not waived for the next, so it need not wait for them.
            let is_repair = self.has_bad_settings(member.name);
            old = if is_repair { Some((Health::Good, None)) } else { seen.faults };
            activity = match self.activity(id, Some(number)) {
                Activity::Recovering if is_repair || change.is_undo => Activity::Running,
                other => other,
            };
            match seen.obstacle {
                _ if member.progress == Progress::Exempt => return None,
                Some(why) => Progress::Skipped(why.to_owned()),
                None if turn.is_none() && activity != Activity::Engaged => Progress::Skipped(AWAITS_RELEASE.to_owned()),
                None => Progress::Outdated,
            }
        } else if is_suspect {
            (self.fleet.judge)(id, record)
        } else {
            // Its evidence lasts, whatever has happened to it since.
            activity = Activity::Stopped;
            record.passed.contains(member.name).then_some(Progress::Updated)?
        };
        Some(Part { progress, activity, problems: pods::problems(record, member.name, old), turn })
    }

    /// Returns the choices of a node to which a change would give other contents.
    fn lacking(&self, node: &str, change: &Change) -> Vec<&'a Choice> {
        let Some(wanted) = self.fleet.ledger.revisions.get(&self.fleet.ledger.wanted) else { return Vec::new() };
        let choices = self.choices.get(node).into_iter().flatten().copied();
        let choices = choices.filter(|choice| choice.own().iter().any(|object| change.edits.contains_key(object)));
        choices.filter(|choice| choice.lacks(wanted, self.status.devices.get(node), &change.edits)).collect()
    }

    /// Returns whether a node is about to get a change from before the release, which may depend on it.
    fn awaits_earlier_change(&self, id: usize) -> bool {
        let node = self.fleet.release.members[id].name;
        let mut earlier = self.fleet.ledger.changes.iter().filter(|(_, change)| change.is_earlier);
        earlier.any(|(number, change)| {
            let lacking = self.lacking(node, change);
            let status = self.status.changes.get(number);
            !lacking.is_empty()
                && self.fleet.seen[id].obstacle.is_none()
                && !status.is_some_and(|it| it.has_stopped() || it.record.has_failed(node))
                && self.turn(id, *number, change, &lacking).is_some()
        })
    }

    /// Returns the edits of a change for the release that a node runs. `None` if that release has other versions of
    /// the objects than the wanted one, for which they were written, or if its Pod would then lack an object.
    fn turn(&self, id: usize, number: u64, change: &Change, choices: &[&Choice]) -> Option<Turn> {
        let ledger = self.fleet.ledger;
        let device = self.status.devices.get(self.fleet.release.members[id].name);
        let release = self.fleet.seen[id].release?;
        let pins = ledger.revisions.get(release)?;
        let wanted = ledger.revisions.get(&ledger.wanted)?;
        let mut edits = Edits::new();
        for choice in choices {
            (choice.is_optional || choice.select(pins, device, &change.edits).is_some()).then_some(())?;
            for (object, edit) in choice.own().iter().filter_map(|object| change.edits.get_key_value(object)) {
                let from = pins.get(object).filter(|from| wanted.get(object) == Some(from))?;
                edits.insert(object.clone(), Edit { from: from.clone(), to: edit.to.clone() });
            }
        }
        Some(Turn { change: number, release: release.to_owned(), edits })
    }

    /// Runs the machine for a rollout that is not in `self.status`, and takes the nodes that start from the others.
    fn decide(&mut self, rollout: &Rollout<'_>, stored: &Record) -> Decision {
        let decision = super::plan(self.now, rollout, stored);
        let is_engaged = rollout.members.iter().any(|it| it.is_online && it.activity == Activity::Engaged);
        let poll = is_engaged.then_some(self.now + ENGAGED_POLL_MS);
        self.wake = [self.wake, decision.wake, poll].into_iter().flatten().min();
        let has_started =
            |name: &str| decision.status.record.started.contains_key(name) && !stored.started.contains_key(name);
        for member in rollout.members.iter().filter(|it| it.progress == Progress::Outdated && has_started(it.name)) {
            let changes = self.status.changes.values_mut().map(|change| &mut change.record);
            for record in changes.chain([&mut self.status.record]) {
                record.started.remove(member.name);
                if record.watched_since(member.name).is_some() && !is_watching(record, member, &self.fleet.release) {
                    record.watched.remove(member.name);
                    record.passed.insert(member.name.to_owned());
                }
            }
        }
        decision
    }

    /// Returns the activity of a node that a change, or else the release, has yet to update.
    fn activity(&self, id: usize, change: Option<u64>) -> Activity {
        let member = &self.fleet.release.members[id];
        let seen = &self.fleet.seen[id];
        let device = self.status.devices.get(member.name);
        let is_holding = |(number, status): (&u64, &Status)| {
            let is_suspect = device.and_then(|device| device.suspect(seen)) == Some(*number);
            // A skipped node does not resume its pause by itself, and may need the release for that.
            let is_returning = status.record.is_unwatched(member.name)
                && !status.record.has_waiver(member.name)
                && !matches!((self.fleet.judge)(id, &status.record), Progress::Skipped(_));
            has_begun(status, member.name)
                || (is_suspect && (is_returning || is_watching(&status.record, member, &self.fleet.release)))
        };
        let mut holders = self.status.changes.iter().filter(|it| is_holding(*it)).map(|(number, _)| *number).peekable();
        let is_engaged = if change.is_none() {
            holders.peek().is_some() || self.awaits_earlier_change(id)
        } else {
            let is_awaited = self.is_awaited(id, holders.peek().is_some() || self.is_proving(id));
            // An edit of the same objects need not wait for the trial of the edit that it replaces.
            is_awaited || seen.faults.is_none() || holders.any(|number| self.still_edits(number, member.name))
        };
        if is_engaged && member.is_online { Activity::Engaged } else { member.activity }
    }

    /// Returns whether the release has a node on trial, or is about to. Edits at any pace must not keep it from there.
    fn is_awaited(&self, id: usize, is_on_trial: bool) -> bool {
        let member = &self.members[id];
        let Status { phase, record, .. } = &self.status;
        let is_next = record.wave_of(&member.wave_name()).is_some() || (*phase == Phase::Waiting && is_on_trial);
        let is_due = member.is_outdated() && !record.has_failed(member.name) && !self.awaits_earlier_change(id);
        has_begun(&self.status, member.name)
            || is_watching(record, member, &self.fleet.release)
            || (is_due && (record.returns(member) || (phase.is_under_way() && is_next)))
    }

    fn still_edits(&self, number: u64, node: &str) -> bool {
        let mut objects = self.choices.get(node).into_iter().flatten().flat_map(|choice| choice.own());
        self.fleet.ledger.changes.get(&number).is_some_and(|it| objects.any(|object| it.edits.contains_key(object)))
    }

    fn is_unproven(&self, node: &str) -> bool {
        self.status.devices.get(node).is_some_and(|device| device.unproven.is_some())
    }

    /// Returns whether the settings of an online node have neither worked for a pause nor shown a fault.
    fn is_proving(&self, id: usize) -> bool {
        let member = &self.fleet.release.members[id];
        let seen = &self.fleet.seen[id];
        let device = self.status.devices.get(member.name).filter(|it| it.unproven.is_some() && member.is_online);
        let Some(device) = device else { return false };
        let Some(faults) = seen.faults else { return device.last.is_some() && seen.takes_stable };
        match (self.fleet.judge)(id, &Record::default()) {
            Progress::Updated => true,
            Progress::Starting => faults == (Health::Good, None),
            _ => false,
        }
    }

    /// Returns whether a node has failed with a change that it still has.
    fn has_bad_settings(&self, node: &str) -> bool {
        let last = self.status.devices.get(node).and_then(|device| device.last.as_ref()).map(|last| last.change);
        let mut changes = self.status.changes.iter().filter(|(_, change)| change.record.has_failed(node));
        changes.any(|(number, _)| last == Some(*number) || self.still_edits(*number, node))
    }

    /// Begins with the Sites that earlier settings have broken, and begins again if later edits have emptied the wave.
    fn choose_first_wave(&self, number: u64, record: &mut Record, members: &[Member<'_>]) {
        let is_empty = || !members.iter().any(|member| record.wave_of(&member.wave_name()).is_some());
        let is_awaited = |device: &Device| device.absent.is_some() && device.change() == Some(number);
        let has_ended = || is_empty() && !self.status.devices.values().any(is_awaited);
        if !record.has_spread() && record.failures.is_empty() && has_ended() {
            record.waves.clear();
            let broken = members.iter().filter(|member| self.has_bad_settings(member.name));
            record.preferred = broken.take(CHANGES_MAX).map(Member::wave_name).collect();
        }
    }
}

/// The state of a node with respect to one change.
struct Part {
    progress: Progress,
    activity: Activity,
    problems: Vec<String>,
    /// The offer that it gets when it may update.
    turn: Option<Turn>,
}

/// Returns the name of the present attempt of a change in [`Requests`](super::Requests).
pub(super) fn attempt_name(number: u64, record: &Record) -> String {
    format!("{number}.{}", record.attempt)
}

/// Hides from the release what has happened to a node since its settings changed. The verdict before that stands.
fn mask_progress(member: &mut Member<'_>, record: &Record) {
    let is_healthy = member.progress == Progress::Updated && member.is_online;
    let is_off =
        member.activity == Activity::Stopped && matches!(member.progress, Progress::Starting | Progress::Updated);
    let is_outside = record.is_stable() && record.wave_of(&member.wave_name()).is_none();
    if is_healthy || is_off {
        return;
    }
    if record.has_failed(member.name) {
        let cause = record.failures.get(member.name).map_or("its Pod does not work", String::as_str);
        member.progress = Progress::Failed(cause.to_owned());
    } else if record.passed.contains(member.name) || is_outside {
        member.progress = Progress::Updated;
        member.activity = Activity::Stopped;
    } else {
        member.progress = Progress::Skipped(HAS_OTHER_SETTINGS.to_owned());
    }
}

fn settings_for(change: &Change, settings: &Settings, members: &[Member<'_>]) -> Settings {
    let mut settings = settings.clone();
    pods::confine(members.iter(), &mut settings);
    if change.is_undo {
        settings.first_sites.clear();
        return Settings { first_size: members.len(), pause_ms: 0, approval: false, ..settings };
    }
    settings
}

/// A change is blocked only if that keeps it from further Sites, or if it has lost a node.
fn unblock(status: &mut Status, members: &[Member<'_>]) {
    let record = &mut status.record;
    let is_kept = |it: &Member<'_>| it.is_online && it.is_outdated() && record.wave_of(&it.wave_name()).is_none();
    if !record.silent.is_empty() || members.iter().any(is_kept) {
        return;
    }
    let is_settled = |it: &Member<'_>| matches!(it.progress, Progress::Skipped(_)) || record.has_failed(it.name);
    let is_over = members.iter().all(is_settled);
    status.phase = Phase::Waiting;
    if is_over && !record.waves.is_empty() {
        record.complete();
        status.phase = Phase::Complete;
    } else if let Some(why) = status.skipped.keys().next().filter(|_| is_over) {
        status.message = format!("no node can take it now: {why}");
    }
}

/// Returns whether a rollout has let a node start, and still waits for the result.
fn has_begun(status: &Status, node: &str) -> bool {
    let record = &status.record;
    let is_active = record.is_timed(node) || (status.phase.is_under_way() && record.started.contains_key(node));
    is_active && !record.has_failed(node)
}

/// Returns whether a node is healthy with a rollout's revision, but not yet for a whole pause.
fn is_watching(record: &Record, member: &Member<'_>, release: &Rollout<'_>) -> bool {
    let since = record.watched_since(member.name).filter(|_| !record.has_failed(member.name));
    since.is_some_and(|since| member.heard < since.max(release.leader_since) + release.settings.pause_ms)
}
