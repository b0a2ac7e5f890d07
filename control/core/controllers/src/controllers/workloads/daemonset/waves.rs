//! Waves: limits a rolling update to the Sites whose turn it is. The other nodes follow the stable template, also for
//! new Pods and for the choice of nodes.

use super::chooser::{Choosers, Name};
use super::settings;
use super::{Fit, Placement, Round, Spot, is_unconfirmed};
use crate::events::Note;
use crate::plan::Plan;
use crate::views::{ConditionStatus, Node, Phase, Pod, REVISION_HASH, Site};
use crate::waves::{POLL_MS, activity, is_held, is_unhealthy, is_waiting, report_faults, site_of, windows};
use dhow_api::site::PREFETCH;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::changes::{self, Fleet, Seen};
use dhow_fleet::waves::config::{Edit, Ledger};
use dhow_fleet::waves::pods::{self, Health, Waiver};
use dhow_fleet::waves::{
    self, Activity, Controls, Decision, Member, Order, Progress, Record, Rollout, Settings, Status,
};
use dhow_health::clients::{self, Doubt};
use dhow_health::start::{STEP_MS, ended_with_agent, is_in_time};
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};

/// The rollout of a set with waves.
pub(super) struct Waves<'a> {
    pub(super) stored: Status,
    pub(super) status: Status,
    /// The time that a node has for each step of its update.
    pub(super) timeout_ms: u64,
    /// The nodes that follow the stable revision, that of their held Site or that of their offer, with its name.
    kept: BTreeMap<&'a str, String>,
}

/// The rollout for which a Pod is judged.
#[derive(Clone, Copy)]
struct Trial<'a> {
    record: &'a Record,
    is_stable: bool,
    timeout_ms: u64,
}

impl Waves<'_> {
    /// Returns the revision of a new Pod on a node, unless that is the wanted one.
    pub(super) fn revision_kept_by(&self, node: &str) -> Option<&str> {
        self.kept.get(node).map(String::as_str)
    }

    /// Returns whether the status has to be stored before any Pod changes. A Pod may be the only trace of a failure,
    /// or of the release that its node keeps.
    pub(super) fn must_store_first(&self) -> bool {
        let has_news = |old: &Record, new: &Record| {
            old.attempt != new.attempt || new.failures.keys().any(|node| !old.failures.contains_key(node))
        };
        let mut changes = self.status.changes.iter();
        has_news(&self.stored.record, &self.status.record)
            || changes.any(|(number, new)| {
                self.stored.changes.get(number).is_some_and(|old| has_news(&old.record, &new.record))
            })
            || settings::offers(&self.stored).ne(settings::offers(&self.status))
    }
}

impl Round<'_> {
    /// Gives each node its order.
    pub(super) fn plan_waves(&mut self, set: &Tree, mut stored: Status, choosers: &Choosers<'_>, plan: &mut Plan) {
        let mut faults = Vec::new();
        let settings = Settings::of_daemon_set(set, &mut faults).unwrap_or_default();
        let mut controls = Controls::of(set, &mut faults);
        controls.paused |= !faults.is_empty();
        let Settings { timeout_ms, pause_ms, .. } = settings;
        stored.record.held = self.held_sites(&stored.record);
        let Decision { mut status, orders, wake } = self.decide(&settings, &controls, &stored, choosers);
        (status.warnings, status.pending) = (stored.warnings.clone(), stored.pending.clone());
        status.pending_edits.clone_from(&stored.pending_edits);
        self.describe_changes(&mut status, &stored, plan);
        let failing = self.spots.iter().filter(|spot| self.is_failing(spot, &stored, pause_ms));
        status.failing = failing.map(|spot| spot.name.to_owned()).collect();
        // Nothing is written when a Pod runs out of time to start.
        let mut undecided = self.spots.iter().filter(|spot| !spot.is_offline && !status.failing.contains(spot.name));
        if undecided.any(|spot| spot.pods.iter().any(|pod| pod.active() && !pod.ready())) {
            plan.again_in(POLL_MS);
        }
        if let Some(pending) = status.pending.as_ref().filter(|_| status.phase == waves::Phase::Complete) {
            status.phase = waves::Phase::Waiting;
            status.message = format!("{} has changed; waiting for further changes", Name::of(&pending.object));
        }
        report_faults(&mut status, &faults);
        wake.into_iter().for_each(|at| plan.again_in(at.ms_since(self.ctx.now)));
        let stable = status.record.stable().filter(|stable| *stable != self.revision);
        if let Some(name) = stable.filter(|name| choosers.get(name).is_none()) {
            let why = format!("The ControllerRevision {name} was deleted, so nodes get no new Pod before their wave");
            plan.notes.push(Note::warning(&self.set.object, "StableRevisionMissing", why));
        }
        let mut kept = BTreeMap::new();
        let mut placements = BTreeMap::new();
        let mut spots = std::mem::take(&mut self.spots);
        for (spot, order) in spots.iter_mut().zip(orders) {
            let Some(node) = self.ctx.cache.named::<Node>(spot.name) else { continue };
            let has_new = spot.pods.iter().any(|pod| pod.active() && self.is_present(pod));
            // The waves account for these nodes. If they used up `maxUnavailable`, a rollout could not be resumed.
            let device = status.devices.get(spot.name);
            let is_broken = status.record.failures.contains_key(spot.name)
                || device.is_some_and(|device| device.last.is_some() || device.unproven.is_some())
                || pods::before(&status.record, spot.name) == Health::Down;
            let is_written_off = spot.is_offline || (has_new && is_broken);
            let held = node.site().and_then(|site| status.record.held.get(site)).map(String::as_str);
            spot.may_update = order == Order::Update && !is_written_off && held.is_none();
            settings::take_turn(spot, &status, choosers, has_new);
            let has_old = spot.pods.iter().any(|pod| !self.is_present(pod));
            let stable = stable.filter(|_| order == Order::Hold || (order == Order::Wait && has_old));
            let offered = device.and_then(|device| device.offer.as_ref()).map(|offer| offer.release.as_str());
            if let Some(name) = offered.or(held.or(stable).filter(|_| !has_new)).filter(|name| *name != self.revision) {
                let placement = || choosers.get(name).map(|chooser| Placement::of(&chooser.template["spec"]));
                spot.fit =
                    placements.entry(name).or_insert_with(placement).as_ref().map_or(Fit::Stays, |it| it.fit(node));
                self.desired += i64::from(!spot.is_desired && spot.fit == Fit::Starts);
                spot.is_desired |= spot.fit == Fit::Starts;
                kept.insert(spot.name, name.to_owned());
            }
        }
        self.spots = spots;
        self.waves = Some(Waves { stored, status, timeout_ms, kept });
    }

    /// Returns the revision of each held Site: the one that most of its Pods had when the hold began.
    fn held_sites(&self, record: &Record) -> BTreeMap<String, String> {
        let cache = self.ctx.cache;
        // A Site whose only node is being replaced has none for a while.
        let still_held = record.held.keys().filter(|name| cache.named::<Site>(name).is_some_and(|site| site.is_held));
        let mut sites: BTreeMap<&str, Vec<&str>> = still_held.map(|name| (name.as_str(), Vec::new())).collect();
        for spot in &self.spots {
            let site = cache.named::<Node>(spot.name).filter(|node| is_held(cache, node)).and_then(|node| node.site());
            let revisions = spot.pods.iter().map(|pod| self.revision_of(pod)).filter(|name| !name.is_empty());
            site.into_iter().zip([revisions]).for_each(|(site, names)| sites.entry(site).or_default().extend(names));
        }
        let held = sites.into_iter().filter_map(|(site, names)| {
            let name = record.held.get(site).map(String::as_str).or_else(|| waves::most_common(names.into_iter()));
            Some((site.to_owned(), name.or(record.stable())?.to_owned()))
        });
        held.collect()
    }

    fn decide(&self, settings: &Settings, controls: &Controls, status: &Status, choosers: &Choosers<'_>) -> Decision {
        let stored = &status.record;
        let old = self.spots.iter().flat_map(|spot| &spot.pods).filter(|pod| !self.is_present(pod));
        // A new set has nothing to protect, so its first template is stable at once.
        let baseline = waves::most_common(old.filter_map(|pod| pod.label(REVISION_HASH))).unwrap_or(&self.revision);
        let is_stable = stored.stable().unwrap_or(baseline) == self.revision;
        let older = stored.completed.split(|name| *name == self.revision).next().unwrap_or_default();
        let is_older = |pod: &Pod| older.iter().any(|name| self.revision_of(pod) == name);
        let cache = self.ctx.cache;
        let problems: Vec<Vec<String>> = self.spots.iter().map(|spot| self.problems(spot, stored, baseline)).collect();
        let members = self.spots.iter().zip(&problems).map(|(spot, problems)| {
            let node = cache.named::<Node>(spot.name);
            let newest = node.zip(spot.pods.iter().rfind(|pod| pod.active()));
            let activity =
                newest.map_or(Activity::Running, |(node, pod)| activity(self.ctx, node, pod, settings.pause_ms));
            let trial = Trial { record: stored, is_stable, timeout_ms: settings.timeout_ms };
            let progress = |node: &Node| self.progress(spot, node, activity, trial).held_if(is_held(cache, node));
            Member {
                name: spot.name,
                site: node.and_then(|node| site_of(cache, node)),
                is_online: node.is_some_and(|node| node.ready == Some(ConditionStatus::True)),
                is_behind: !spot.pods.is_empty() && spot.pods.iter().all(|pod| is_older(pod)),
                activity,
                problems,
                limits: &[],
                heard: cache.renewed(spot.name),
                progress: node.map_or(Progress::Exempt, |node| progress(node)),
            }
        });
        let members: Vec<Member<'_>> = members.collect();
        let stable =
            stored.stable().and_then(|name| choosers.get(name)).filter(|it| !is_stable && it.hash == self.hash);
        let is_unaffected = |spot: &&Spot<'_>| {
            stable.is_some_and(|stable| stable.mark(spot.name) == choosers.present().mark(spot.name))
                && spot.pods.iter().all(|pod| self.is_present(pod))
        };
        let unaffected: BTreeSet<&str> = self.spots.iter().filter(is_unaffected).map(|spot| spot.name).collect();
        let release = Rollout {
            revision: &self.revision,
            scope: "",
            leader_since: cache.watched_since,
            baseline: Some(baseline),
            settings,
            controls,
            members: &members,
            windows: &windows(cache),
        };
        let judge = |id: usize, record: &Record| {
            let spot = &self.spots[id];
            let pod = spot.pods.iter().rfind(|pod| !pod.deleting()).zip(cache.named::<Node>(spot.name));
            let trial = Trial { record, is_stable: false, timeout_ms: settings.timeout_ms };
            pod.map_or(Progress::Starting, |(pod, node)| self.judge(spot, node, pod, members[id].activity, trial))
        };
        let seen: Vec<Seen<'_>> = self.spots.iter().map(|spot| self.see(spot, status, choosers)).collect();
        let empty = Ledger::default();
        let ledger = choosers.ledger.unwrap_or(&empty);
        let keys = |object: &str, edit: &Edit| self.edited_keys(Name::of(object), edit);
        let choices = &choosers.choices;
        let fleet =
            Fleet { release, unaffected: &unaffected, seen: &seen, ledger, choices, judge: &judge, keys: &keys };
        let mut decision = changes::plan(self.ctx.now, &fleet, status);
        let is_changing = decision.status.changes.values().any(|change| change.phase.is_under_way());
        let is_in_flux = |it: &Member<'_>| {
            it.activity != Activity::Running || (it.progress == Progress::Starting && !it.problems.is_empty())
        };
        let is_active = is_changing || decision.status.phase != waves::Phase::Complete;
        if is_active && members.iter().any(|it| it.is_online && is_in_flux(it)) {
            decision.wake = decision.wake.into_iter().chain([self.ctx.now + POLL_MS]).min();
        }
        decision
    }

    fn problems(&self, spot: &Spot<'_>, stored: &Record, baseline: &str) -> Vec<String> {
        let is_completed = |name: &str| {
            stored.completed.iter().any(|it| it == name) || (stored.completed.is_empty() && name == baseline)
        };
        let old = spot.pods.last().filter(|pod| !pod.deleting() && !self.is_present(pod));
        let old = old.filter(|pod| is_completed(self.revision_of(pod)));
        pods::problems(stored, spot.name, old.map(|pod| self.faults(pod)))
    }

    /// Returns what is wrong with a Pod that is about to be replaced.
    pub(super) fn faults(&self, pod: &Pod) -> (Health, Option<Waiver>) {
        let has_started = pod.ready_since.is_some_and(|since| self.ctx.now.ms_since(since) >= STEP_MS);
        let health = self.health(pod);
        let waiver = match pod.doubt {
            Some(Doubt::NotListening) if has_started => Some(Waiver::NotListening),
            Some(Doubt::ClientsGiveUp) => Some(Waiver::ClientsGiveUp),
            // Nothing shows that the ports of the new Pod are meant to be open.
            _ if health == Health::Down || pod.servers < self.set.servers => Some(Waiver::NotListening),
            _ => None,
        };
        (health, waiver)
    }

    /// Decides whether a node belongs in [`Status::failing`].
    fn is_failing(&self, spot: &Spot<'_>, stored: &Status, pause_ms: u64) -> bool {
        let has_work = spot.is_desired || !spot.pods.is_empty();
        let Some(node) = self.ctx.cache.named::<Node>(spot.name).filter(|_| has_work) else { return false };
        let mut pods = spot.pods.iter().filter(|pod| pod.active());
        if pods.clone().any(|pod| pod.ready()) {
            return pods.all(|pod| !pod.ready() || pod.is_failing);
        }
        // A slow pull or mount is no failure, and the status of a node that has just lost power says nothing.
        let is_overdue = |pod: &Pod| {
            let tree = pod.object.tree();
            let heard = self.ctx.cache.renewed(spot.name);
            pod.phase == Phase::Running && !is_waiting(&tree, "ContainerCreating") && !is_in_time(&tree, heard)
        };
        let fails = |pod: &Pod| {
            self.health(pod) == Health::Down
                && activity(self.ctx, node, pod, pause_ms) == Activity::Running
                && (failure(pod).is_some() || is_overdue(pod))
        };
        stored.failing.contains(spot.name) || (node.ready == Some(ConditionStatus::True) && pods.any(|pod| fails(pod)))
    }

    fn health(&self, pod: &Pod) -> Health {
        match is_unhealthy(self.ctx, pod) {
            true if pod.ready() => Health::Failing,
            true if !is_unconfirmed(pod) => Health::Down,
            _ => Health::Good,
        }
    }

    /// Returns the progress of a node whose Pod has what a rollout wants.
    fn judge(&self, spot: &Spot<'_>, node: &Node, new: &Pod, activity: Activity, trial: Trial<'_>) -> Progress {
        let Trial { record: stored, is_stable, timeout_ms } = trial;
        let resumed_at = Time::default() + stored.attempt;
        if new.is_withheld {
            return Progress::Skipped("it keeps its Pod from before the restore".to_owned());
        }
        let serves = !new.deleting() && (self.is_available(new) || (spot.is_offline && is_unconfirmed(new)));
        // A crash in the past says little once the template is stable, or an administrator has resumed since.
        // Timestamps are rounded down to seconds.
        let has_recovered = new.created + 1_000 < resumed_at && new.ready_since < Some(resumed_at);
        let is_past = serves && (is_stable || has_recovered);
        let crash = failure(new);
        let is_late = !new.ready() && !is_unconfirmed(new) && self.ctx.now >= new.created + timeout_ms;
        let is_still_down = is_late && pods::before(stored, spot.name) == Health::Down;
        let health = match activity {
            _ if crash.is_some() && (!is_past || activity == Activity::Recovering) => Health::Down,
            _ if new.is_failing => Health::Failing,
            Activity::Stopped => Health::Good,
            _ if is_still_down => Health::Down,
            _ => self.health(new),
        };
        // A doubt counts against a revision that is on trial, unless the old Pod had it too.
        let is_new =
            |doubt, waiver| new.doubt == Some(doubt) && !is_stable && !pods::is_waived(stored, spot.name, waiver);
        let slowness = || is_new(Doubt::ClientsGiveUp, Waiver::ClientsGiveUp).then(|| giving_up(new)).flatten();
        let progress = match crash.filter(|_| !is_past).or_else(|| failing_work(new)).or_else(slowness) {
            Some(cause) => Progress::Failed(cause),
            None if serves && !is_new(Doubt::NotListening, Waiver::NotListening) => Progress::Updated,
            None if spot.is_offline && new.created > node.ready_changed => Progress::Preparing,
            None => Progress::Starting,
        };
        pods::compare(stored, spot.name, activity, health, progress)
    }

    fn progress(&self, spot: &Spot<'_>, node: &Node, activity: Activity, trial: Trial<'_>) -> Progress {
        if let Some(new) = spot.pods.iter().rev().find(|pod| self.is_present(pod)) {
            return self.judge(spot, node, new, activity, trial);
        }
        let is_fetching =
            spot.requests.iter().any(|pod| pod.label(PREFETCH) == Some(self.hash) && pod.phase != Phase::Succeeded);
        match spot.fit {
            Fit::Starts if spot.pods.is_empty() && trial.is_stable => Progress::Starting,
            Fit::Stays | Fit::Never if spot.pods.is_empty() => Progress::Exempt,
            Fit::Stays if self.set.max_surge(self.desired) > 0 => {
                Progress::Skipped("a taint keeps new Pods off it".to_owned())
            }
            _ if is_fetching || spot.pods.iter().all(|pod| pod.deleting()) => Progress::Preparing,
            _ => Progress::Outdated,
        }
    }
}

fn failing_work(pod: &Pod) -> Option<String> {
    let tree = (pod.is_failing && !pod.deleting()).then(|| pod.object.only("status"))?;
    Some(format!("in Pod {}, {}", pod.object.key.name, meta::text(dhow_health::work::of_pod(&tree)?.2, "message")))
}

fn giving_up(pod: &Pod) -> Option<String> {
    let tree = (!pod.deleting()).then(|| pod.object.only("status"))?;
    Some(format!(
        "in Pod {}, {}",
        pod.object.key.name,
        meta::text(meta::condition(&tree, clients::CONDITION)?, "message")
    ))
}

/// Describes why a Pod ended or one of its containers was restarted. A restart of the node does not count.
fn failure(pod: &Pod) -> Option<String> {
    if pod.deleting() || (pod.restarts == 0 && pod.ready()) {
        return None;
    }
    let name = &pod.object.key.name;
    let status = pod.object.part("status");
    if pod.phase == Phase::Failed {
        return Some(format!("Pod {name} has failed. {}", meta::text(&status, "message")).trim_end().to_owned());
    }
    // Init containers run again, successfully, when their node restarts.
    let inits = meta::list(&status, "initContainerStatuses").iter();
    let inits = inits.filter(|init| meta::int(init, "lastState.terminated.exitCode").is_some_and(|code| code != 0));
    inits.chain(meta::list(&status, "containerStatuses")).find_map(|container| {
        let end = meta::at(container, "lastState.terminated")?;
        let reason = meta::text(end, "reason");
        let code = meta::int(end, "exitCode").unwrap_or(0);
        let container = meta::text(container, "name");
        (!ended_with_agent(end))
            .then(|| format!("container {container} of Pod {name} exited with code {code} ({reason})"))
    })
}
