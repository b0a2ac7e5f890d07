//! Taint eviction: deletes pods from nodes with a `NoExecute` taint that they do not tolerate, or no longer.

use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::plan::{Controller, Ctx, Plan, disrupt};
use crate::views::{NOT_READY, Node, Pod, Taint, Toleration, UNREACHABLE, tolerations};
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::Time;

/// Seconds that a pod without a matching toleration stays on a node that is unreachable or not ready. Admission writes
/// this into each new pod; here it covers pods that came another way.
const DEFAULT_TOLERATION_S: u64 = 300;

pub(crate) const CONTROLLER: Controller = Controller { name: "taint-eviction-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if let Some(new) = seen.new.as_ref().and_then(|side| side.get::<Node>()) {
        let evicts = |taint: &Taint| taint.effect == "NoExecute";
        let same = seen.old.as_ref().and_then(|side| side.get::<Node>()).is_some_and(|old| old.taints == new.taints);
        if !same && new.taints.iter().any(evicts) {
            for pod in cache.pods_on(&seen.key.name) {
                wake(pod.object.key.clone());
            }
        }
    }
    if let (old, Some(pod)) = seen.views::<Pod>()
        && old.is_none_or(|old| old.node != pod.node)
        && let Some(node) = pod.node.as_ref().and_then(|node| cache.named::<Node>(node.as_str()))
        && node.taints.iter().any(|taint| taint.effect == "NoExecute")
    {
        wake(seen.key.clone());
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(pod) = ctx.cache.get::<Pod>(key).filter(|pod| !pod.deleting()) else { return plan };
    let Some(node) = pod.node.as_ref().and_then(|node| ctx.cache.named::<Node>(node.as_str())) else { return plan };
    let taints = node.taints.iter().filter(|taint| taint.effect == "NoExecute");
    let tolerations = tolerations(&pod.object);
    let bound = bound(pod);
    let Some(left_ms) = taints.filter_map(|taint| left_ms(ctx, bound, taint, &tolerations)).min() else { return plan };
    if left_ms > 0 {
        plan.again_in(left_ms);
        return plan;
    }
    let message = format!("Marking for deletion Pod {}/{}", key.namespace, key.name);
    plan.write_noted(
        disrupt(&pod.object, None, "DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint"),
        Note::normal(&pod.object, "TaintManagerEviction", message),
    );
    plan
}

/// Since when the pod is on its node.
fn bound(pod: &Pod) -> Time {
    let status = pod.object.part("status");
    let is_bound = |it: &&Tree| meta::text(it, "type") == "PodScheduled" && meta::text(it, "status") == "True";
    let scheduled = meta::list(&status, "conditions").iter().find(is_bound);
    scheduled.and_then(|condition| meta::time(condition, "lastTransitionTime")).unwrap_or(pod.created)
}

/// Milliseconds that a pod bound at `bound` may stay under a taint; `None` if there is no limit.
fn left_ms(ctx: &Ctx<'_>, bound: Time, taint: &Taint, tolerations: &[Toleration]) -> Option<u64> {
    // The first matching toleration counts, as in Kubernetes.
    let seconds = match tolerations.iter().find(|toleration| toleration.covers(taint)) {
        Some(toleration) => toleration.seconds()?,
        None if matches!(taint.key.as_str(), NOT_READY | UNREACHABLE) => DEFAULT_TOLERATION_S,
        None => 0,
    };
    let from = taint.added.unwrap_or(bound).max(bound);
    Some((from + seconds.saturating_mul(1000)).ms_since(ctx.now))
}
