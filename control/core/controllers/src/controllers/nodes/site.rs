//! Sites: adds the eviction taint to a site's node once it has been not ready for `replacePodsAfter`.
//!
//! Every controller that replaces the Pods of a silent node waits for that taint. Nodes of a site are expected to be
//! offline, so they belong to no zone of `eviction_rate`: they neither slow down its evictions nor are slowed by it.

use super::eviction_rate::{serves, with_eviction, without_eviction};
use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan, disrupt};
use crate::views::{ConditionStatus, Node, Phase, Pod, evicts_by_condition, resource, stays_on_lost_node, tolerations};
use dhow_api::site::LABEL;
use dhow_state::Key;
use std::sync::Arc;

/// The delay before an overdue node is checked again while its Pods cannot be replaced.
const LOOK_AGAIN_MS: u64 = 10_000;
/// Deletions of one round.
const BURST_MAX: usize = 500;

/// Its keys are nodes.
pub(crate) const CONTROLLER: Controller = Controller { name: "site-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    cache.nodes_of_changed_site(seen).for_each(|node| wake(node.object.key.clone()));
    if let (old, Some(new)) = seen.views::<Node>()
        && new.site().is_some()
        && old.is_none_or(|old| (old.site(), old.ready, &old.taints) != (new.site(), new.ready, &new.taints))
    {
        wake(seen.key.clone());
    }
    // A binding may have been under way when the node was lost.
    if let (Some(old), Some(pod)) = seen.views::<Pod>()
        && old.node.is_none()
        && let Some(node) = pod.node.as_ref().and_then(|node| cache.named::<Node>(node.as_str()))
        && cache.is_offline_at_site(node)
    {
        wake(node.object.key.clone());
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(node) = ctx.cache.named::<Node>(&key.name) else { return plan };
    let Some(profile) = ctx.cache.profile_of(node) else {
        if let Some(site) = node.site() {
            let message = format!("The label {LABEL} names the Site {site}, which does not exist; it has no effect");
            plan.notes.push(Note::warning(&node.object, "SiteNotFound", message));
        }
        return plan;
    };
    if node.ready == Some(ConditionStatus::True) {
        return plan;
    }
    let is_unknown = node.ready == Some(ConditionStatus::Unknown);
    if is_unknown {
        release_unstarted(ctx, node, &mut plan);
    }
    // Only `Unknown` has our own timestamp. A device's clock may be years behind.
    let since = if is_unknown { node.ready_changed } else { ctx.cache.ready_seen(&key.name).unwrap_or(ctx.now) };
    let left_ms = profile.replace_pods_after_ms.map(|ms| (since + ms).ms_since(ctx.now));
    let is_tainted = evicts_by_condition(node).is_some();
    if left_ms != Some(0) {
        left_ms.into_iter().for_each(|ms| plan.again_in(ms));
        if is_tainted {
            plan.write(Write::Update { tree: without_eviction(node) });
        }
    } else if !is_tainted {
        // A new leader grants a whole grace period. If no node is heard, the fault is probably the control plane's.
        if (!is_unknown || ctx.is_lost(node)) && ctx.cache.all::<Node>("").any(|node| serves(ctx, node)) {
            plan.write(Write::Update { tree: with_eviction(node, ctx.now) });
        } else {
            plan.again_in(LOOK_AGAIN_MS);
        }
    }
    plan
}

/// Deletes the replicas that were bound to a node which had already fallen silent. They never served the site, and
/// would otherwise wait for as long as it is offline.
fn release_unstarted(ctx: &Ctx<'_>, node: &Node, plan: &mut Plan) {
    let is_movable_replica = |pod: &Pod| {
        pod.controller.as_ref().and_then(|uid| ctx.cache.by_uid(uid)).is_some_and(|owner| {
            matches!(&*owner.key.resource, resource::REPLICA_SETS | resource::REPLICATION_CONTROLLERS)
                && owner.text("spec.template.spec.nodeName").is_none()
        })
    };
    let is_unstarted = |pod: &&Arc<Pod>| {
        pod.phase == Phase::Pending
            && !pod.deleting()
            && pod.claims.is_empty()
            // A later one was sent there all the same, and so would be its replacement.
            && pod.created <= node.ready_changed
            && is_movable_replica(pod)
            && pod.object.text("status.startTime").is_none()
            && !stays_on_lost_node(&tolerations(&pod.object))
    };
    for pod in ctx.cache.pods_on(&node.object.key.name).filter(is_unstarted) {
        if plan.writes.len() >= BURST_MAX {
            return plan.again_in(1);
        }
        let reason = "NodeOffline";
        let message = "The node went offline before it reported this Pod";
        plan.write_noted(disrupt(&pod.object, None, reason, message), Note::warning(&pod.object, reason, message));
    }
}
