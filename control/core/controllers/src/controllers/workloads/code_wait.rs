//! Lets the new Pods of a rollout wait for optimized code, as long as that risks no outage and no deadline.
//!
//! Only a controller knows that other Pods serve, and only a node knows whether there is anything to wait for. So the
//! permission is an annotation from the Pod's creation, and is reviewed only while the node reports a wait.

use crate::io::Write;
use crate::plan::{Ctx, Plan};
use crate::views::{Code, Deployment, Pod, ReplicaSet};
use dhow_api::{Tree, meta};
use dhow_health::code::{MAY_WAIT, WAIT_MAX_MS};
use dhow_types::Time;
use std::sync::Arc;

/// The interval of reviews. Changes to the Pods of other sets do not wake a set.
const REVIEW_MS: u64 = 500;
/// Waits that one round ends. The others follow in the next.
const BURST_MAX: usize = 500;
/// A wait takes at most a quarter of a deadline, which leaves the rest for the start.
const DEADLINE_PARTS: u64 = 4;

/// The time that the Pods of a rollout may wait.
#[derive(Clone, Copy)]
pub(super) struct Allowance {
    /// The start of the rollout, so that waits on one node after another do not add up. If `None`, each Pod has its own time.
    pub(super) shared_since: Option<Time>,
    /// The time after which a Pod that is not ready fails the rollout.
    pub(super) deadline_ms: Option<u64>,
}

impl Allowance {
    /// Returns that of a ReplicaSet, while its Deployment has as many working Pods as its strategy requires.
    pub(super) fn of_set(ctx: &Ctx<'_>, set: &ReplicaSet) -> Option<Self> {
        let deployment = deployment_of(ctx, set).filter(|deployment| !deployment.recreate)?;
        let needed = usize::try_from(deployment.replicas - deployment.max_unavailable).ok()?;
        let pods = ctx.cache.sets_of(&deployment.object).flat_map(|set| ctx.cache.pods_of(set.uid()));
        pods.filter(|pod| serves(pod)).nth(needed.checked_sub(1)?)?;
        Some(Self {
            shared_since: deployment.steps.is_none().then_some(set.created),
            deadline_ms: deployment.deadline_s.map(|seconds| seconds.saturating_mul(1000)),
        })
    }

    /// Gives each Pod its own time, for those that are no part of the rollout.
    pub(super) fn for_each_pod(self) -> Self {
        Self { shared_since: None, ..self }
    }

    fn lasts(self, pod_created: Time, now: Time) -> bool {
        let max_ms = self.deadline_ms.map_or(WAIT_MAX_MS, |ms| WAIT_MAX_MS.min(ms / DEADLINE_PARTS));
        now.ms_since(self.shared_since.unwrap_or(pod_created)) < max_ms
    }
}

/// Returns whether a Pod does its work, so that nobody is in a hurry to replace it.
pub(super) fn serves(pod: &Pod) -> bool {
    pod.active() && pod.ready() && !pod.is_failing
}

/// Returns whether the new Pods of a ReplicaSet replace others, instead of adding capacity.
pub(super) fn replaces_pods(ctx: &Ctx<'_>, set: &ReplicaSet) -> bool {
    let sets = deployment_of(ctx, set).into_iter().flat_map(|deployment| ctx.cache.sets_of(&deployment.object));
    let mut old = sets.filter(|other| other.revision < set.revision).flat_map(|other| ctx.cache.pods_of(other.uid()));
    old.any(|pod| !pod.phase.is_terminal())
}

/// Gives a new Pod the permission, if there is time.
pub(super) fn permit(pod: &mut Tree, allowance: Option<Allowance>, now: Time) {
    if allowance.is_some_and(|allowance| allowance.lasts(now, now)) {
        meta::set_annotation(pod, MAY_WAIT, "true");
    }
}

/// Ends the waits among these Pods that are no longer allowed.
pub(super) fn review(pods: &[&Arc<Pod>], allowance: impl FnOnce() -> Option<Allowance>, now: Time, plan: &mut Plan) {
    let waits =
        |pod: &Pod| pod.code == Some(Code::Awaited) && meta::annotation(&pod.object.metadata(), MAY_WAIT).is_some();
    let mut waiting = pods.iter().filter(|pod| pod.active() && waits(pod)).peekable();
    if waiting.peek().is_none() {
        return;
    }
    plan.again_in(REVIEW_MS);
    let allowance = allowance();
    let room = BURST_MAX.saturating_sub(plan.writes.len());
    let may_wait = |pod: &Pod| {
        let own = if pod.replaces.is_some() { allowance.map(Allowance::for_each_pod) } else { allowance };
        own.is_some_and(|it| it.lasts(pod.created, now))
    };
    for pod in waiting.filter(|pod| !may_wait(pod)).take(room) {
        let mut tree = pod.object.tree();
        meta::map_of(&mut tree["metadata"]["annotations"]).remove(MAY_WAIT);
        plan.write(Write::Update { tree });
    }
}

pub(super) fn deployment_of<'a>(ctx: &Ctx<'a>, set: &ReplicaSet) -> Option<&'a Arc<Deployment>> {
    ctx.cache.get::<Deployment>(&ctx.cache.by_uid(set.controller.as_ref()?)?.key)
}
