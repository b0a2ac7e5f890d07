//! DaemonSets: one Pod on each node that the scheduler would allow.
//!
//! `manage` creates missing Pods and deletes surplus ones, `update` replaces outdated Pods, `template` builds the Pod
//! for a node, `prefetch` has new images fetched first, `waves` limits an update to some Sites, `config` keeps each
//! revision's configuration for that, `images` pins its images, `chooser` and `per_device` give each node its objects,
//! `settings` replaces the Pods whose own objects have changed, and `status` computes the status.

mod chooser;
mod config;
mod images;
mod manage;
mod per_device;
mod prefetch;
mod settings;
mod status;
pub(super) mod template;
mod update;
mod waves;

use super::adoption::{Claimed, Controls, claim_pods, wake_owners};
use super::code_wait::{self, Allowance};
use super::history::{self, Owner};
use super::pods::{self, Names};
use crate::cache::{Cache, Seen};
use crate::conditions::condition;
use crate::events::Note;
use crate::plan::{Controller, Ctx, Plan};
use crate::scheduler::{Fit, Placement};
use crate::views::{ConditionStatus, DaemonSet, Node, Pod, REVISION_HASH, Revision, resource};
use chooser::Choosers;
use dhow_api::kinds::per_device::CONFIGURATION;
use dhow_api::selector::LabelSelector;
use dhow_api::site::PREFETCH;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::config::template_of;
use dhow_fleet::waves::{Settings, Status};
use dhow_state::{Key, Object};
use dhow_types::{ColdSort as _, Time};
use images::Pinned;
use settings::Offer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waves::Waves;

/// Pods that one round starts, and as many that it stops.
const BURST_MAX: usize = 250;
/// Rounds in which Pods wait for a refused write of their configuration. A single refusal may be a conflict.
const REFUSALS_MAX: u32 = 3;

pub(crate) const CONTROLLER: Controller = Controller { name: "daemonset-controller", wakes, reconcile };

impl Controls for DaemonSet {
    fn object(&self) -> &Arc<Object> {
        &self.object
    }

    fn selector(&self) -> Option<&LabelSelector> {
        self.selector.as_ref()
    }

    fn keeps(&self, pod: &Pod) -> bool {
        prefetch::is_request(pod)
    }
}

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    wake_owners::<DaemonSet>(cache, seen, wake);
    history::wake_owner(cache, seen, resource::DAEMON_SETS, wake);
    config::wake_users(cache, seen, wake);
    let rules = |node: &Arc<Node>| (node.taints.clone(), Arc::clone(&node.object.index.labels), node.ready);
    let (old, new) = seen.views::<Node>();
    if old.map(rules) != new.map(rules) || seen.is(resource::SITES) || seen.is(dhow_api::images::RECORDS) {
        cache.everywhere::<DaemonSet>().for_each(|set| wake(set.object.key.clone()));
    }
}

/// A node with the set's pods on it, or on their way to it.
struct Spot<'a> {
    name: &'a str,
    fit: Fit,
    /// True if rollouts pass the node until it returns.
    is_offline: bool,
    /// True if the node is to have a Pod of the present template or, until its wave, of the stable one.
    is_desired: bool,
    /// False if waves exclude the node from the rolling update and its budget.
    may_update: bool,
    /// The change of settings whose rolling update and budget include the node instead.
    change: Option<u64>,
    /// The Pod that this change wants here, until only that is left.
    offer: Option<Offer>,
    pods: Vec<&'a Arc<Pod>>,
    /// The Pods that only prefetch images.
    requests: Vec<&'a Arc<Pod>>,
}

/// A set, as one round sees it.
struct Round<'a> {
    ctx: &'a Ctx<'a>,
    set: &'a DaemonSet,
    /// The label of pods of the present template.
    hash: &'a str,
    /// The number of the present template, if the set counts them.
    generation: Option<String>,
    spots: Vec<Spot<'a>>,
    /// The number of nodes that are to have a pod.
    desired: i64,
    /// The images of the present template.
    images: BTreeSet<String>,
    /// True if nodes of a site fetch them before their old Pod is deleted.
    prefetches: bool,
    /// The name of the wanted revision.
    revision: String,
    /// The [`CONFIGURATION`] of each Pod that has one, by its UID.
    marks: BTreeMap<&'a str, String>,
    /// The revision of each Pod, by its UID, if that is not just its template's hash. Empty if it is not known.
    revisions: BTreeMap<&'a str, String>,
    waves: Option<Waves<'a>>,
    /// Empty without waves.
    pinned: Pinned<'a>,
}

/// The nodes on which a round starts pods, and the pods that it stops.
#[derive(Default)]
struct Changes<'a> {
    start: Vec<&'a str>,
    stop: Vec<&'a Arc<Pod>>,
    /// The nodes that get a request to prefetch.
    prefetch: Vec<&'a str>,
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(set) = ctx.cache.get::<DaemonSet>(key).filter(|set| !set.object.index.deleting) else { return plan };
    let Some(selector) = &set.selector else { return plan };
    if selector.is_everything() {
        let why = "This daemon set is selecting all pods. A non-empty selector is required.";
        plan.notes.push(Note::warning(&set.object, "SelectingAll", why));
        return plan;
    }
    let Claimed { pods, writes } = claim_pods(ctx, &**set);
    if !writes.is_empty() {
        writes.into_iter().for_each(|write| plan.write(write));
        return plan;
    }
    let owner =
        Owner { object: &set.object, selector: Some(selector), template: &set.template, collisions: set.collisions };
    let Some(history) = history::of(ctx, &owner, &mut plan) else { return plan };
    let hash = history.present.object.index.label(REVISION_HASH).unwrap_or_default();
    let tree = set.object.tree();
    let template = template::of(&tree, hash);
    let mut stored = Settings::of_daemon_set(&tree, &mut Vec::new()).map(|_| Status::of(&tree).unwrap_or_default());
    let mut round = Round::new(ctx, set, hash, &template, pods);
    stored.iter().for_each(|_| round.read_marks());
    let choosers = round.keep_configuration((&tree, template), &history, stored.as_mut(), &mut plan);
    if !plan.writes.is_empty() && ctx.history.failures < REFUSALS_MAX {
        return plan;
    }
    if let Some(mut stored) = stored {
        round.pinned = round.find_digests(&history, &stored);
        stored.warnings.extend(round.image_warnings());
        round.identify(&choosers, &stored);
        round.plan_waves(&tree, stored, &choosers, &mut plan);
    }
    if round.waves.as_ref().is_some_and(Waves::must_store_first) {
        round.write_status(&mut plan);
        return plan;
    }
    let mut changes = round.manage(&mut plan);
    if changes.start.is_empty() && changes.stop.is_empty() && !set.on_delete {
        changes = round.update(&mut plan);
    }
    round.follow_devices(&choosers, &mut changes);
    round.prefetch(choosers.present(), &mut changes, &mut plan);
    round.carry_out(&changes, &choosers, history.present.created, &mut plan);
    round.record_digests(&history, &mut plan);
    round.create_claims(&history, &mut plan);
    if plan.writes.is_empty() {
        plan.cost_us = pods::cost_us(round.spots.len());
        let pods = || round.spots.iter().flat_map(|spot| &spot.pods);
        let is_used = |revision: &Revision| {
            let hash = revision.object.index.label(REVISION_HASH);
            let is_needed = |status: &Status| {
                let record = &status.record;
                let earlier = record.completed.iter().rfind(|name| template_of(name) != round.hash);
                let names = earlier.map(String::as_str).into_iter().chain(status.releases_in_use());
                names.chain(record.undo_target()).any(|name| Some(template_of(name)) == hash)
            };
            pods().any(|pod| pod.label(REVISION_HASH) == hash)
                || round.waves.as_ref().is_some_and(|waves| is_needed(&waves.status))
        };
        history.forget(is_used, set.history_max, &mut plan);
    }
    round.write_status(&mut plan);
    plan
}

impl<'a> Round<'a> {
    fn new(ctx: &'a Ctx<'a>, set: &'a DaemonSet, hash: &'a str, template: &Tree, pods: Vec<&'a Arc<Pod>>) -> Self {
        let placement = Placement::of(meta::at(template, "spec").unwrap_or(&Tree::Null));
        let mut by_node: BTreeMap<String, Vec<&Arc<Pod>>> = BTreeMap::new();
        // One that has ended and is being deleted only waits for its finalizers.
        for pod in pods.into_iter().filter(|pod| !(pod.phase.is_terminal() && pod.deleting())) {
            if let Some(node) = template::node_of(pod) {
                by_node.entry(node).or_default().push(pod);
            }
        }
        let mut spots = Vec::new();
        for node in ctx.cache.all::<Node>("") {
            let name = &*node.object.key.name;
            let (requests, mut pods): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) =
                by_node.remove(name).unwrap_or_default().into_iter().partition(|pod| prefetch::is_request(pod));
            pods.cold_sort_by_key(|pod| (pod.node.is_none(), pod.created, pod.object.key.name.clone()));
            let is_offline = node.ready == Some(ConditionStatus::Unknown) || ctx.cache.is_offline_at_site(node);
            let fit = placement.fit(node);
            spots.push(Spot {
                name,
                fit,
                is_offline,
                is_desired: fit == Fit::Starts,
                may_update: true,
                change: None,
                offer: None,
                pods,
                requests,
            });
        }
        // Of nodes that are gone, the garbage collector for pods deletes those that were bound.
        let lost = by_node.into_values().map(|pods| pods.into_iter().filter(|pod| pod.node.is_none()).collect());
        spots.extend(lost.map(|pods| Spot {
            name: "",
            fit: Fit::Never,
            is_offline: false,
            is_desired: false,
            may_update: true,
            change: None,
            offer: None,
            pods,
            requests: Vec::new(),
        }));
        let desired = spots.iter().filter(|spot| spot.is_desired).count();
        let generation = meta::label(template, template::GENERATION.0).map(str::to_owned);
        let desired = i64::try_from(desired).unwrap_or(i64::MAX);
        // With a surge, the old Pod stays until the new one is available anyway.
        let prefetches = !set.on_delete
            && set.max_surge(desired) == 0
            && meta::annotation(&set.object.metadata(), PREFETCH) != Some("false");
        let images = prefetch::images(&template["spec"]);
        let revision = hash.to_owned();
        let marks = BTreeMap::new();
        let revisions = BTreeMap::new();
        Self {
            ctx,
            set,
            hash,
            generation,
            spots,
            desired,
            images,
            prefetches,
            revision,
            marks,
            revisions,
            waves: None,
            pinned: Pinned::default(),
        }
    }

    fn read_marks(&mut self) {
        for pod in self.spots.iter().flat_map(|spot| &spot.pods).copied() {
            let mark = meta::annotation(&pod.object.metadata(), CONFIGURATION).map(str::to_owned);
            self.marks.extend(mark.map(|mark| (pod.object.index.uid.as_str(), mark)));
        }
    }

    /// Finds the revision of each Pod: the newest that gives its node the same template and configuration.
    fn identify(&mut self, choosers: &Choosers<'_>, status: &Status) {
        choosers.wanted().clone_into(&mut self.revision);
        let record = &status.record;
        let names = [&self.revision].into_iter().chain(record.completed.iter().rev()).map(String::as_str);
        let others: BTreeSet<&str> = status.releases_in_use().collect();
        let known: Vec<_> = names.chain(others).filter_map(|name| Some((name, choosers.get(name)?))).collect();
        for (node, pod) in self.spots.iter().flat_map(|spot| spot.pods.iter().copied().map(|pod| (spot.name, pod))) {
            let uid = pod.object.index.uid.as_str();
            let hash = pod.label(REVISION_HASH).unwrap_or_default();
            let mark = self.mark_of(pod, node, choosers);
            let found = known.iter().filter(|(_, chooser)| chooser.hash == hash).find(|(name, chooser)| {
                // A Pod that is replaced at once needs no wave.
                chooser.gives(node, mark.as_deref())
                    || (record.stable() == Some(name) && chooser.is_outdated(pod, node))
            });
            if self.has_abandoned_image(pod) {
                self.revisions.insert(uid, String::new());
            } else if mark.is_some() || found.is_some() {
                self.revisions.insert(uid, found.map(|(name, _)| (*name).to_owned()).unwrap_or_default());
            }
        }
    }

    /// Returns the mark of a Pod. One from before the ledger has that of the first revision of its template.
    fn mark_of(&self, pod: &Pod, node: &str, choosers: &Choosers<'_>) -> Option<String> {
        let own = self.marks.get(pod.object.index.uid.as_str()).cloned();
        own.or_else(|| choosers.get(pod.label(REVISION_HASH)?)?.given_mark(node))
    }

    fn revision_of<'b>(&'b self, pod: &'b Pod) -> &'b str {
        let known = self.revisions.get(pod.object.index.uid.as_str()).map(String::as_str);
        known.or(pod.label(REVISION_HASH)).unwrap_or_default()
    }

    /// Whether a pod has the wanted revision. Its ControllerRevision may be another one that somebody made of the same
    /// template: then the template's number tells.
    fn is_present(&self, pod: &Pod) -> bool {
        let has_number =
            || self.generation.is_some() && pod.label(template::GENERATION.0) == self.generation.as_deref();
        if pod.label(REVISION_HASH) == Some(self.hash) { self.revision_of(pod) == self.revision } else { has_number() }
    }

    fn is_available(&self, pod: &Pod) -> bool {
        pod.available(self.set.min_ready_s, self.ctx.now)
    }

    /// Returns the time that a new Pod may wait for optimized code, while the node's old Pod serves.
    fn allowance(&self, node: &str, begun: Option<Time>) -> Option<Allowance> {
        let spot = self.spots.iter().find(|spot| spot.name == node)?;
        spot.pods.iter().any(|pod| !self.is_present(pod) && code_wait::serves(pod)).then(|| Allowance {
            shared_since: begun.filter(|_| self.waves.is_none()),
            deadline_ms: self.waves.as_ref().map(|waves| waves.timeout_ms),
        })
    }

    /// `begun` is the start of the present rollout.
    fn carry_out(&self, changes: &Changes<'_>, choosers: &Choosers<'_>, begun: Time, plan: &mut Plan) {
        // After a refusal one pod tries the way for the others.
        let burst = if self.ctx.history.failures > 0 { 1 } else { BURST_MAX };
        let mut names = Names::new(self.ctx, &self.set.object);
        let prefix = format!("{}-", self.set.object.key.name);
        for (started, node) in changes.start.iter().take(burst).enumerate() {
            let template = self.chooser_for(choosers, node).template_for(node);
            if started >= crate::weight::pods_max(&template) {
                break;
            }
            let mut pod = pods::from_template(&self.set.object, &template);
            meta::set_name(&mut pod, &names.next(&prefix));
            template::bind_to(&mut pod, node);
            self.pinned.apply(&mut pod);
            code_wait::permit(&mut pod, self.allowance(node, Some(begun)), self.ctx.now);
            pods::create(&self.set.object, pod, plan);
        }
        for node in changes.prefetch.iter().take(burst) {
            let mut pod =
                prefetch::request(&self.set.object, &choosers.present().template_for(node), (self.hash, node));
            meta::set_name(&mut pod, &names.next(&format!("{prefix}prefetch-")));
            self.pinned.apply(&mut pod);
            // Nodes prefetch at the same time, so their waits do not add up.
            code_wait::permit(&mut pod, self.allowance(node, None), self.ctx.now);
            pods::create(&self.set.object, pod, plan);
        }
        changes.stop.iter().take(BURST_MAX).for_each(|pod| pods::remove(&self.set.object, pod, plan));
        for spot in &self.spots {
            code_wait::review(&spot.pods, || self.allowance(spot.name, Some(begun)), self.ctx.now, plan);
            code_wait::review(&spot.requests, || self.allowance(spot.name, None), self.ctx.now, plan);
        }
    }
}

/// Returns whether a Pod is not ready only because its node was silent. It probably serves, and its node will say so.
fn is_unconfirmed(pod: &Pod) -> bool {
    if pod.ready() {
        return false;
    }
    let tree = pod.object.only("status");
    condition(&tree, "ContainersReady").is_some_and(|it| meta::text(it, "status") == "True")
        && condition(&tree, "Ready").is_some_and(|it| meta::text(it, "reason").is_empty())
}
