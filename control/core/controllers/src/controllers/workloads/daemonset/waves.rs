//! Waves: limits a rolling update to the Sites whose turn it is. The other nodes follow the stable template, also for
//! new Pods and for the choice of nodes.

use super::{Fit, Placement, Round, Spot, config, is_unconfirmed, template};
use crate::controllers::workloads::history::History;
use crate::events::Note;
use crate::plan::Plan;
use crate::views::{ConditionStatus, Node, Phase, Pod, REVISION_HASH};
use crate::waves::{POLL_MS, activity, ails, ended_with_agent, report_faults, site_of, windows};
use dhow_api::site::PREFETCH;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::pods::{self, Health};
use dhow_fleet::waves::{
    self, Activity, Controls, Decision, Member, Order, Progress, Record, Rollout, Settings, Status,
};
use dhow_types::Time;
use std::collections::BTreeSet;

/// The rollout of a set with waves.
pub(super) struct Waves<'a> {
    pub(super) stored: Status,
    pub(super) status: Status,
    pub(super) stable_template: Option<Tree>,
    /// The time that a node has for each step of its update.
    pub(super) timeout_ms: u64,
    /// The nodes that follow the stable template.
    held: BTreeSet<&'a str>,
}

impl Waves<'_> {
    /// Returns whether a new Pod on a node gets the stable template.
    pub(super) fn holds(&self, node: &str) -> bool {
        self.held.contains(node)
    }

    /// Returns whether the status has to be stored before any Pod changes. A Pod may be the only trace of a failure.
    pub(super) fn must_store_first(&self) -> bool {
        let (old, new) = (&self.stored.record, &self.status.record);
        old.attempt != new.attempt || new.failures.keys().any(|node| !old.failures.contains_key(node))
    }
}

impl Round<'_> {
    /// Gives each node its order, if the set asks for waves.
    pub(super) fn plan_waves(&mut self, set: &Tree, history: &History<'_>, plan: &mut Plan) {
        let Some((stored, Decision { status, orders, wake }, timeout_ms)) = self.decide(set) else { return };
        wake.into_iter().for_each(|at| plan.again_in(at.ms_since(self.ctx.now)));
        let stable = status.record.stable().filter(|stable| *stable != self.hash);
        let stable_template = stable.and_then(|hash| {
            let revision = history.revisions.iter().find(|it| it.object.index.label(REVISION_HASH) == Some(hash))?;
            let mut template = template::labelled(revision.template_tree(), hash);
            config::pin(self.ctx.cache, revision, &mut template);
            Some(template)
        });
        if let (Some(hash), None) = (stable, &stable_template) {
            let why = format!("The ControllerRevision {hash} was deleted, so nodes get no new Pod before their wave");
            plan.notes.push(Note::warning(&self.set.object, "StableRevisionMissing", why));
        }
        let placement = stable_template.as_ref().map(|template| Placement::of(&template["spec"]));
        let mut held = BTreeSet::new();
        let mut spots = std::mem::take(&mut self.spots);
        for (spot, order) in spots.iter_mut().zip(orders) {
            let Some(node) = self.ctx.cache.named::<Node>(spot.name) else { continue };
            let has_new = spot.pods.iter().any(|pod| pod.active() && self.is_present(pod));
            // The waves account for these nodes. If they used up `maxUnavailable`, a rollout could not be resumed.
            let is_broken = status.record.failures.contains_key(spot.name)
                || pods::before(&status.record, spot.name) == Health::Down;
            let is_written_off = spot.is_offline || (has_new && is_broken);
            spot.may_update = order == Order::Update && !is_written_off;
            let has_old = spot.pods.iter().any(|pod| !self.is_present(pod));
            if stable.is_some() && !has_new && (order == Order::Hold || (order == Order::Wait && has_old)) {
                spot.fit = placement.as_ref().map_or(Fit::Stays, |placement| placement.fit(node));
                self.desired += i64::from(!spot.is_desired && spot.fit == Fit::Starts);
                spot.is_desired |= spot.fit == Fit::Starts;
                held.insert(spot.name);
            }
        }
        self.spots = spots;
        self.waves = Some(Waves { stored, status, stable_template, timeout_ms, held });
    }

    /// Returns the stored status, the next decision and the timeout.
    fn decide(&self, set: &Tree) -> Option<(Status, Decision, u64)> {
        let mut faults = Vec::new();
        let settings = Settings::of_daemon_set(set, &mut faults)?;
        let mut controls = Controls::of(set, &mut faults);
        controls.paused |= !faults.is_empty();
        let stored = Status::of(set).unwrap_or_default();
        let old = self.spots.iter().flat_map(|spot| &spot.pods).filter(|pod| !self.is_present(pod));
        // A new set has nothing to protect, so its first template is stable at once.
        let baseline = waves::most_common(old.filter_map(|pod| pod.label(REVISION_HASH))).unwrap_or(self.hash);
        let is_stable = stored.record.stable().unwrap_or(baseline) == self.hash;
        let older = stored.record.completed.split(|hash| hash == self.hash).next().unwrap_or_default();
        let is_older = |pod: &Pod| older.iter().any(|hash| pod.label(REVISION_HASH) == Some(hash.as_str()));
        let cache = self.ctx.cache;
        let ailments = self.spots.iter().map(|spot| self.ailments(spot, &stored.record, baseline));
        let ailments: Vec<Vec<String>> = ailments.collect();
        let members = self.spots.iter().zip(&ailments).map(|(spot, ailments)| {
            let node = cache.named::<Node>(spot.name);
            let newest = node.zip(spot.pods.iter().rfind(|pod| pod.active()));
            let activity =
                newest.map_or(Activity::Running, |(node, pod)| activity(self.ctx, node, pod, settings.pause_ms));
            Member {
                name: spot.name,
                site: node.and_then(|node| site_of(cache, node)),
                is_online: node.is_some_and(|node| node.ready == Some(ConditionStatus::True)),
                is_behind: !spot.pods.is_empty() && spot.pods.iter().all(|pod| is_older(pod)),
                activity,
                ailments,
                limits: &[],
                heard: cache.renewed(spot.name),
                progress: node
                    .map_or(Progress::Exempt, |node| self.progress(spot, node, activity, is_stable, &stored.record)),
            }
        });
        let members: Vec<Member<'_>> = members.collect();
        let rollout = Rollout {
            revision: self.hash,
            scope: "",
            leader_since: cache.watched_since,
            baseline: Some(baseline),
            settings: &settings,
            controls: &controls,
            members: &members,
            windows: &windows(cache),
        };
        let mut decision = waves::plan(self.ctx.now, &rollout, &stored.record);
        let is_in_flux = |it: &Member<'_>| {
            it.activity != Activity::Running || (it.progress == Progress::Starting && !it.ailments.is_empty())
        };
        if decision.status.phase != waves::Phase::Complete && members.iter().any(|it| it.is_online && is_in_flux(it)) {
            decision.wake = decision.wake.into_iter().chain([self.ctx.now + POLL_MS]).min();
        }
        decision.status.warnings.clone_from(&stored.warnings);
        report_faults(&mut decision.status, &faults);
        Some((stored, decision, settings.timeout_ms))
    }

    fn ailments(&self, spot: &Spot<'_>, stored: &Record, baseline: &str) -> Vec<String> {
        let is_completed = |hash: &str| {
            stored.completed.iter().any(|it| it == hash) || (stored.completed.is_empty() && hash == baseline)
        };
        let old = spot.pods.last().filter(|pod| !pod.deleting() && !self.is_present(pod));
        let old = old.filter(|pod| pod.label(REVISION_HASH).is_some_and(is_completed));
        pods::ailments(stored, spot.name, old.map(|pod| self.health(pod)))
    }

    fn health(&self, pod: &Pod) -> Health {
        match ails(self.ctx, pod) {
            true if pod.ready() => Health::Failing,
            true if !is_unconfirmed(pod) => Health::Down,
            _ => Health::Good,
        }
    }

    fn progress(&self, spot: &Spot<'_>, node: &Node, activity: Activity, is_stable: bool, stored: &Record) -> Progress {
        let resumed_at = Time::default() + stored.attempt;
        if let Some(new) = spot.pods.iter().rev().find(|pod| self.is_present(pod)) {
            let serves = !new.deleting() && (self.is_available(new) || (spot.is_offline && is_unconfirmed(new)));
            // A crash in the past says little once the template is stable, or an administrator has resumed since.
            // Timestamps are rounded down to seconds.
            let has_recovered = new.created + 1_000 < resumed_at && new.ready_since < Some(resumed_at);
            let is_past = serves && (is_stable || has_recovered);
            let crash = failure(new);
            let health = match activity {
                _ if crash.is_some() && (!is_past || activity == Activity::Recovering) => Health::Down,
                _ if new.is_failing => Health::Failing,
                Activity::Stopped => Health::Good,
                _ => self.health(new),
            };
            let progress = match crash.filter(|_| !is_past).or_else(|| failing_work(new)) {
                Some(cause) => Progress::Failed(cause),
                None if serves => Progress::Updated,
                None if spot.is_offline && new.created > node.ready_changed => Progress::Preparing,
                None => Progress::Starting,
            };
            return pods::compare(stored, spot.name, activity, health, progress);
        }
        let is_fetching =
            spot.requests.iter().any(|pod| pod.label(PREFETCH) == Some(self.hash) && pod.phase != Phase::Succeeded);
        match spot.fit {
            Fit::Starts if spot.pods.is_empty() && is_stable => Progress::Starting,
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

/// Describes why a Pod ended or one of its containers was restarted. A restart of the node does not count.
fn failure(pod: &Pod) -> Option<String> {
    if pod.deleting() || (pod.restarts == 0 && pod.ready()) {
        return None;
    }
    let (name, status) = (&pod.object.key.name, pod.object.part("status"));
    if pod.phase == Phase::Failed {
        return Some(format!("Pod {name} has failed. {}", meta::text(&status, "message")).trim_end().to_owned());
    }
    // Init containers run again, successfully, when their node restarts.
    let inits = meta::list(&status, "initContainerStatuses").iter();
    let inits = inits.filter(|init| meta::int(init, "lastState.terminated.exitCode").is_some_and(|code| code != 0));
    inits.chain(meta::list(&status, "containerStatuses")).find_map(|container| {
        let end = meta::at(container, "lastState.terminated")?;
        let (reason, code) = (meta::text(end, "reason"), meta::int(end, "exitCode").unwrap_or(0));
        let container = meta::text(container, "name");
        (!ended_with_agent(end))
            .then(|| format!("container {container} of Pod {name} exited with code {code} ({reason})"))
    })
}
