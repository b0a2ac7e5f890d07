//! Node heartbeats: marks and taints a node that has stopped sending them, and marks its pods as not ready.

use crate::cache::{Cache, Seen};
use crate::conditions::{condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{
    ConditionStatus, Node, Pod, evicts_by_condition, is_condition_taint, resource, taints_of_condition,
};
use dhow_api::{Tree, meta};
use dhow_health::start::AGENT_STOPPED;
use dhow_state::Key;
use dhow_types::Time;
use serde_json::json;

/// Pod status writes of one round.
const BURST_MAX: usize = 500;

pub(crate) const CONTROLLER: Controller = Controller { name: "node-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::NODES) {
        return wake(seen.key.clone());
    }
    cache.nodes_of_changed_site(seen).for_each(|node| wake(node.object.key.clone()));
    // An agent that cannot reach us cannot say that its pods are not ready, but one that comes back may say they are.
    if let (_, Some(pod)) = seen.views::<Pod>()
        && let Some(node) = pod.node.as_ref().filter(|_| pod.ready())
        && seen.old.as_ref().is_none_or(|old| old.get::<Pod>().is_some_and(|old| !old.ready() || old.node.is_none()))
        && cache.named::<Node>(node.as_str()).is_some_and(|node| node.ready == Some(ConditionStatus::Unknown))
    {
        wake(Key::new(resource::NODES, "", node.as_str()));
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(node) = ctx.cache.named::<Node>(&key.name) else { return plan };
    let lost = ctx.is_lost(node);
    if !lost {
        plan.again_in(ctx.lost_at(node).ms_since(ctx.now).max(1));
    }
    // One write of the node a round: its status first, the taints that follow from it after.
    if lost && node.ready != Some(ConditionStatus::Unknown) {
        mark_unknown(ctx, node, &mut plan);
        return plan;
    }
    if let Some(tree) = retainted(node, ctx.now) {
        plan.write(Write::Update { tree });
    }
    if lost {
        mark_pods(ctx, node, &mut plan);
    }
    plan
}

pub(in crate::controllers) fn mark_unknown(ctx: &Ctx<'_>, node: &Node, plan: &mut Plan) {
    let mut tree = node.object.tree();
    for kind in ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"] {
        let old = condition(&tree, kind).cloned();
        let (reason, message) = match old {
            Some(_) if node.has_stopped => (AGENT_STOPPED, "The agent was stopped, and has not started again."),
            Some(_) => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
            None => ("NodeStatusNeverUpdated", "Kubelet never posted node status."),
        };
        let now = ctx.now.to_rfc3339();
        let heard = old.as_ref().map(|old| meta::text(old, "lastHeartbeatTime")).filter(|text| !text.is_empty());
        let condition = json!({"type": kind, "status": "Unknown", "lastHeartbeatTime": heard.unwrap_or(&now),
            "lastTransitionTime": now, "reason": reason, "message": message});
        set_condition(&mut tree, condition);
    }
    let message = format!("Node {} status is now: NodeNotReady", node.object.key.name);
    plan.write_noted(Write::UpdateStatus { tree }, Note::normal(&node.object, "NodeNotReady", message));
}

/// The node with the taints of its condition, if it has others. That which evicts its pods stays as it is: when it comes is
/// decided by zone or site.
fn retainted(node: &Node, now: Time) -> Option<Tree> {
    let mut wanted = taints_of_condition(node);
    wanted.retain(|(_, effect)| *effect != "NoExecute" || evicts_by_condition(node).is_some());
    let wants = |taint: &Tree| {
        wanted.iter().any(|(key, effect)| meta::text(taint, "key") == *key && meta::text(taint, "effect") == *effect)
    };
    let tree = node.object.tree();
    let old = meta::list(&tree, "spec.taints").to_vec();
    let mut taints: Vec<Tree> =
        old.iter().filter(|taint| !is_condition_taint(meta::text(taint, "key")) || wants(taint)).cloned().collect();
    for (key, effect) in wanted {
        let has = |taint: &Tree| meta::text(taint, "key") == key && meta::text(taint, "effect") == effect;
        if !taints.iter().any(has) {
            let mut taint = json!({"key": key, "effect": effect});
            if effect == "NoExecute" {
                taint["timeAdded"] = now.to_rfc3339().into();
            }
            taints.push(taint);
        }
    }
    if taints == old {
        return None;
    }
    Some(with_taints(tree, taints))
}

/// A node with exactly these taints.
pub(super) fn with_taints(mut tree: Tree, taints: Vec<Tree>) -> Tree {
    meta::set_or_remove(&mut tree, "spec.taints", (!taints.is_empty()).then_some(taints));
    tree
}

fn mark_pods(ctx: &Ctx<'_>, node: &Node, plan: &mut Plan) {
    for pod in ctx.cache.pods_on(&node.object.key.name).filter(|pod| pod.serves()) {
        if plan.writes.len() >= BURST_MAX {
            plan.again_in(1);
            return;
        }
        let mut tree = pod.object.tree();
        let Some(mut ready) = condition(&tree, "Ready").cloned() else { continue };
        ready["status"] = "False".into();
        meta::remove(&mut ready, "reason");
        ready["lastTransitionTime"] = ctx.now.to_rfc3339().into();
        set_condition(&mut tree, ready);
        let note = Note::warning(&pod.object, "NodeNotReady", "Node is not ready");
        plan.write_noted(Write::UpdateStatus { tree }, note);
    }
}
