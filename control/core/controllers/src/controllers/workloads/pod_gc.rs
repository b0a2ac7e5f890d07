//! Pod garbage collection: deletes Pods bound to a missing or out-of-service node, terminating Pods that were never
//! scheduled, and the oldest finished Pods above a threshold.

use crate::cache::{Cache, Seen};
use crate::conditions::set_condition;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, delete_within};
use crate::views::{ConditionStatus, Node, Pod, resource};
use dhow_api::{Tree, meta};
use dhow_state::Key;
use serde_json::json;
use std::sync::Arc;

/// Deletions of one round.
const BURST_MAX: usize = 500;
/// Milliseconds until the pods of a missing node are deleted: the node may only be registering again.
const QUARANTINE_MS: u64 = 40_000;
/// The taint by which an administrator vouches that a node is off: its pods need not be heard of any more.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

pub(crate) const CONTROLLER: Controller = Controller { name: "pod-garbage-collector", wakes, reconcile };

/// The key that stands for all pods that have ended.
fn finished() -> Key {
    Key::new(resource::PODS, "", "")
}

/// Keys are nodes, existing or not; the pod's own key stands for one without a node.
fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::NODES) && seen.views::<Node>().1.is_none_or(|node| is_off(node)) {
        wake(seen.key.clone());
    }
    if let (old, Some(pod)) = seen.views::<Pod>() {
        if pod.phase.is_terminal() && old.is_none_or(|old| !old.phase.is_terminal()) {
            wake(finished());
        }
        match &pod.node {
            Some(node) if cache.named::<Node>(node.as_str()).is_none_or(|node| is_off(node)) => {
                wake(Key::new(resource::NODES, "", node.as_str()));
            }
            None if pod.deleting() => wake(seen.key.clone()),
            _ => {}
        }
    }
}

fn is_off(node: &Node) -> bool {
    node.ready != Some(ConditionStatus::True) && node.taints.iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    if *key == finished() {
        let surplus = ctx.cache.finished_pods_beyond(ctx.config.finished_pods_max);
        give_up_all(surplus.filter(|pod| !pod.deleting()), None, &mut plan);
        return plan;
    }
    if &*key.resource == resource::PODS {
        if let Some(pod) = ctx.cache.get::<Pod>(key).filter(|pod| pod.deleting() && pod.node.is_none()) {
            give_up_all(std::iter::once(pod), None, &mut plan);
        }
        return plan;
    }
    if let Some(node) = ctx.cache.named::<Node>(&key.name) {
        let ending = ctx.cache.pods_on(&key.name).filter(|pod| is_off(node) && pod.deleting());
        give_up_all(ending, None, &mut plan);
        return plan;
    }
    let Some(since) = ctx.cache.missing_since(&key.name) else { return plan };
    let until = since + QUARANTINE_MS;
    if until > ctx.now {
        plan.again_in(until.ms_since(ctx.now));
        return plan;
    }
    let why = json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC",
        "message": "PodGC: node no longer exists", "lastTransitionTime": ctx.now.to_rfc3339()});
    give_up_all(ctx.cache.pods_on(&key.name), Some(&why), &mut plan);
    plan
}

/// Gives pods up, as many as a round may. No change tells of those that are left.
fn give_up_all<'a>(pods: impl Iterator<Item = &'a Arc<Pod>>, why: Option<&Tree>, plan: &mut Plan) {
    for pod in pods {
        if plan.writes.len() >= BURST_MAX {
            plan.again_in(1);
            return;
        }
        give_up(pod, why, plan);
    }
}

/// Deletes a pod at once. One that a finalizer keeps is marked as failed before, as its job waits for that, and is told
/// why.
pub(crate) fn give_up(pod: &Arc<Pod>, why: Option<&Tree>, plan: &mut Plan) {
    if !pod.has_finalizers {
        plan.write(delete_within(&pod.object, Propagation::Background, Some(0)));
    } else if !pod.phase.is_terminal() {
        let mut tree = pod.object.tree();
        meta::set(&mut tree, "status.phase", "Failed");
        if let Some(mut why) = why.cloned() {
            why["observedGeneration"] = meta::generation(&tree).into();
            set_condition(&mut tree, why);
        }
        plan.write(Write::UpdateStatus { tree });
    } else if !pod.deleting() {
        plan.write(delete_within(&pod.object, Propagation::Background, Some(0)));
    }
}
