//! Drains nodes that are being removed, and deletes their Node objects once their machines are gone.

use super::template::{DRAINED, is_drained};
use super::{group, residents};
use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, delete};
use crate::views::{ConditionStatus, Node, resource};
use dhow_api::meta;
use dhow_state::Key;
use dhow_types::{Time, Uid};
use std::sync::Arc;

/// How long a node may take to be drained. Then it takes pods again.
const DRAIN_MS: u64 = 600_000;
/// Between two tries to evict what a budget has kept, or has not gone yet.
const RETRY_MS: u64 = 5_000;

pub(crate) const CONTROLLER: Controller = Controller { name: "cluster-autoscaler", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.views::<Node>().1.is_some_and(|node| is_drained(node)) {
        wake(seen.key.clone());
    } else if group::is_group(cache, seen) {
        // It may have told nodes to leave.
        cache.all::<Node>("").filter(|node| is_drained(node)).for_each(|node| wake(node.object.key.clone()));
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(node) = ctx.cache.named::<Node>(&key.name).filter(|node| is_drained(node)) else { return plan };
    let groups = group::all(ctx.cache, ctx.now, &mut Vec::new());
    if groups.iter().any(|group| group.leaving.contains(&*key.name)) {
        if node.ready != Some(ConditionStatus::True) {
            let note =
                Note::normal(&node.object, "RemovingNode", "its machine has been released and is not responding");
            plan.write_noted(delete(&node.object, Propagation::Background), note);
        }
        return plan;
    }
    // Others may mark nodes like this, too.
    if !groups.iter().flat_map(|group| &group.nodes).any(|(other, _)| other.object.key == *key) {
        return plan;
    }
    let pods = residents::of(ctx.cache, node);
    if pods.is_empty() {
        return plan;
    }
    if ctx.now.ms_since(since(node)) >= DRAIN_MS {
        let mut tree = node.object.tree();
        let mut taints = meta::list(&tree, "spec.taints").to_vec();
        taints.retain(|taint| meta::text(taint, "key") != DRAINED);
        meta::set(&mut tree, "spec.taints", taints);
        let note = Note::warning(&node.object, "ScaleDownFailed", "failed to drain the node, aborting ScaleDown");
        plan.write_noted(Write::Update { tree }, note);
        return plan;
    }
    for pod in pods.into_iter().filter(|pod| !pod.deleting()) {
        let Key { namespace, name, .. } = &pod.object.key;
        let evict = Write::Evict { namespace: Arc::clone(namespace), pod: Arc::clone(name), uid: Uid::new(pod.uid()) };
        plan.write_noted(evict, Note::normal(&pod.object, "ScaleDown", "deleting pod for node scale down"));
    }
    plan.again_in(RETRY_MS);
    plan
}

/// Since when a node is being drained, in its own words.
fn since(node: &Node) -> Time {
    let taint = node.taints.iter().find(|taint| taint.key == DRAINED);
    let seconds = taint.and_then(|taint| taint.value.parse().ok());
    seconds.map(Time::from_secs).unwrap_or_default()
}

/// Whether a node is drained from now on. If it has no pods, it may go.
pub(super) fn begins(seen: &Seen) -> bool {
    let (old, new) = seen.views::<Node>();
    new.is_some_and(|node| is_drained(node)) && !old.is_some_and(|node| is_drained(node))
}

/// Whether the end of a pod may let a drained node go.
pub(super) fn has_left(cache: &Cache, seen: &Seen) -> bool {
    if !seen.is(resource::PODS) || seen.ended().is_none() {
        return false;
    }
    let pod = seen.old.as_ref().and_then(|side| side.get::<crate::views::Pod>());
    let node = pod.and_then(|pod| cache.named::<Node>(pod.node.as_ref()?.as_str()));
    node.is_some_and(|node| is_drained(node))
}
