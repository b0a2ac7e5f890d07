//! StatefulSets: Pods with stable names and their own claims, created, deleted and updated in order.
//!
//! `scale` creates and deletes Pods, `update` replaces outdated ones, `pod` builds the Pod for an ordinal, `claims`
//! creates its claims and sets their owners, and `status` reports progress.

mod claims;
pub(super) mod pod;
mod scale;
mod status;
mod update;

use super::adoption::{Claimed, Controls, claim_pods, wake_owners};
use super::history::{self, History, Owner};
use super::pods;
use crate::cache::{Cache, Seen};
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Claim, Pod, REVISION_HASH, Revision, StatefulSet, resource};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::ColdSort;
use std::sync::Arc;

/// Writes of one round.
const BURST_MAX: usize = 500;

pub(crate) const CONTROLLER: Controller = Controller { name: "statefulset-controller", wakes, reconcile };

impl Controls for StatefulSet {
    fn object(&self) -> &Arc<Object> {
        &self.object
    }

    fn selector(&self) -> Option<&LabelSelector> {
        self.selector.as_ref()
    }

    fn is_member(&self, pod: &Pod) -> bool {
        self.ordinal(&pod.object.key.name).is_some()
    }
}

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    wake_owners::<StatefulSet>(cache, seen, wake);
    history::wake_owner(cache, seen, resource::STATEFUL_SETS, wake);
    // A claim that is gone may be what a pod of its set waits for.
    if let (Some(claim), None) = seen.views::<Claim>() {
        let sets = cache.all::<StatefulSet>(&claim.object.key.namespace);
        let part = |set: &StatefulSet| format!("-{}-", set.name());
        sets.filter(|set| seen.key.name.contains(&part(set))).for_each(|set| wake(set.object.key.clone()));
    }
}

/// A set with its pods, as one round sees them.
struct Round<'a> {
    ctx: &'a Ctx<'a>,
    set: &'a StatefulSet,
    /// The pod of each place, from the first ordinal on; of the places behind the last pod only the next ones.
    replicas: Vec<Option<&'a Arc<Pod>>>,
    /// Pods beyond the wanted number, the highest ordinal first.
    condemned: Vec<&'a Arc<Pod>>,
    /// The revision that all pods had before the present update, and that of the present template.
    former: &'a Arc<Revision>,
    present: &'a Arc<Revision>,
    claim_templates: Vec<Tree>,
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(set) = ctx.cache.get::<StatefulSet>(key).filter(|set| set.selector.is_some()) else { return plan };
    let Claimed { pods, writes } = claim_pods(ctx, &**set);
    if !writes.is_empty() {
        writes.into_iter().for_each(|write| plan.write(write));
        return plan;
    }
    let owner = Owner {
        object: &set.object,
        selector: set.selector.as_ref(),
        template: &set.template,
        collisions: set.collisions,
    };
    let Some(history) = history::of(ctx, &owner, &mut plan) else { return plan };
    let round = Round::new(ctx, set, pods, &history);
    if !set.object.index.deleting {
        if round.scale(&mut plan) && plan.writes.is_empty() {
            round.update(&mut plan);
        }
        plan.writes.truncate(BURST_MAX);
    }
    if plan.writes.is_empty() {
        plan.cost_us = pods::cost_us(round.pods().count());
        let is_used = |revision: &Revision| {
            revision.name() == round.former.name() || round.pods().any(|pod| revision_of(pod) == revision.name())
        };
        history.forget(is_used, set.history_max, &mut plan);
    }
    round.write_status(&mut plan);
    plan
}

/// The name of the revision that a pod was made from.
fn revision_of(pod: &Pod) -> &str {
    pod.label(REVISION_HASH).unwrap_or_default()
}

impl<'a> Round<'a> {
    fn new(ctx: &'a Ctx<'a>, set: &'a StatefulSet, pods: Vec<&'a Arc<Pod>>, history: &History<'a>) -> Self {
        let place = |pod: &Pod| usize::try_from(set.ordinal(&pod.object.key.name)? - set.start).ok();
        let next = pods.iter().filter_map(|pod| place(pod)).max().map_or(0, |last| last.saturating_add(1));
        // A round starts no more pods than this, however many are asked for.
        let places = usize::try_from(set.replicas).unwrap_or(0).min(next.saturating_add(BURST_MAX));
        let mut replicas = vec![None; places];
        let mut condemned = Vec::new();
        for pod in pods {
            let Some(ordinal) = set.ordinal(&pod.object.key.name) else { continue };
            match place(pod).and_then(|place| replicas.get_mut(place)) {
                Some(place) => *place = Some(pod),
                None => condemned.push((ordinal, pod)),
            }
        }
        condemned.cold_sort_by_key(|(ordinal, _)| std::cmp::Reverse(*ordinal));
        let former = history.revisions.iter().find(|revision| revision.name() == set.current_revision);
        Self {
            ctx,
            set,
            replicas,
            condemned: condemned.into_iter().map(|(_, pod)| pod).collect(),
            former: former.copied().unwrap_or(history.present),
            present: history.present,
            claim_templates: meta::list(&set.object.part("spec"), "volumeClaimTemplates").to_vec(),
        }
    }

    fn pods(&self) -> impl Iterator<Item = &'a Arc<Pod>> + '_ {
        self.replicas.iter().flatten().chain(&self.condemned).copied()
    }

    /// Whether a pod serves, and has for long enough.
    fn is_available(&self, pod: &Pod) -> bool {
        !pod.deleting() && pod.available(self.set.min_ready_s, self.ctx.now)
    }

    /// The ordinal of a place.
    fn ordinal(&self, place: usize) -> i64 {
        self.set.start + i64::try_from(place).unwrap_or(i64::MAX)
    }
}
