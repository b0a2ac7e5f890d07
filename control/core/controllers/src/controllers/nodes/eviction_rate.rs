//! Eviction rate: adds the eviction taint to nodes that are not ready, at a rate that depends on the health of their
//! zone. The same taint tells sets of identical Pods to replace those on the node.
//!
//! If many nodes are unresponsive, the control plane's network is the more likely cause, so evictions slow down or
//! stop. The rates and thresholds are those of Kubernetes. Everything is derived from the Node objects, so a new leader
//! continues at the same rate.

use super::node_lifecycle::with_taints;
use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{ConditionStatus, Node, evicts_by_condition, is_condition_taint, taints_of_condition};
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::{ColdSort, Time};
use serde_json::json;
use std::sync::Arc;

/// Between the evictions from two nodes of a zone that works otherwise.
const INTERVAL_MS: u64 = 10_000;
/// Between two nodes of a large zone of which more than half are not ready.
const DISRUPTED_INTERVAL_MS: u64 = 100_000;
/// Zones with at most this many nodes are not evicted from at all while disrupted.
const SMALL_ZONE_MAX: usize = 50;
/// A zone is disrupted if more than two nodes and at least this share of them are not ready.
const DISRUPTED_PERCENT: usize = 55;
/// How soon a zone is looked at again where nodes wait that may not be evicted from now.
const LOOK_AGAIN_MS: u64 = 1_000;
/// Nodes that are looked at in a microsecond.
const NODES_PER_US: u64 = 5;
/// Nodes that get their taint in one round.
const BURST_MAX: usize = 100;

/// Its keys are zones.
pub(crate) const CONTROLLER: Controller = Controller { name: "node-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let (old, new) = seen.views::<Node>();
    let is_old = |new: &Arc<Node>| {
        let state = |node: &Arc<Node>| (node.ready, evicts_by_condition(node).is_some());
        old.is_some_and(|old| zone(old) == zone(new) && old.site() == new.site() && state(old) == state(new))
    };
    // A zone with a node that is not ready is looked at again and again anyway.
    let changed = new.filter(|new| !is_old(new)).into_iter().chain(cache.nodes_of_changed_site(seen));
    for node in changed.filter(|node| !is_ready(node) && cache.profile_of(node).is_none()) {
        let [region, zone] = zone(node);
        wake(Key::new("zones", region, zone));
    }
}

/// Region and zone of a node: a key of this controller.
fn zone(node: &Node) -> [&str; 2] {
    [node.object.index.label("topology.kubernetes.io/region"), node.zone()].map(Option::unwrap_or_default)
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let own = [&*key.namespace, &*key.name];
    let mut nodes = 0;
    let all = ctx.cache.all::<Node>("").inspect(|_| nodes += 1);
    let peers: Vec<&Arc<Node>> = all.filter(|node| zone(node) == own && ctx.cache.profile_of(node).is_none()).collect();
    plan.cost_us = nodes / NODES_PER_US;
    if peers.iter().all(|node| is_ready(node)) {
        return plan;
    }
    plan.again_in(LOOK_AGAIN_MS);
    // No node of the cluster serves. Then no pod is evicted for the condition of its node.
    if !ctx.cache.all::<Node>("").any(|node| serves(ctx, node)) {
        let evicting = peers.iter().filter(|node| evicts_by_condition(node).is_some());
        evicting.for_each(|node| plan.write(Write::Update { tree: without_eviction(node) }));
        return plan;
    }
    // A node that counts as heard again gets its whole grace period, although its condition is still unknown.
    let may_go = |node: &&&Arc<Node>| node.ready != Some(ConditionStatus::Unknown) || ctx.is_lost(node);
    let waiting = peers.iter().filter(|node| !is_ready(node) && evicts_by_condition(node).is_none());
    let mut waiting: Vec<&&Arc<Node>> = waiting.filter(may_go).collect();
    waiting.cold_sort_by_key(|node| (node.ready_changed, &node.object.key.name));
    let zone = Zone {
        nodes: peers.len(),
        not_ready: peers.iter().filter(|node| !serves(ctx, node)).count(),
        last: peers.iter().filter_map(|node| evicts_by_condition(node)?.added).max(),
    };
    for (node, from) in waiting.into_iter().zip(zone.evictions(ctx.now)).take(BURST_MAX) {
        plan.write(Write::Update { tree: with_eviction(node, from) });
    }
    plan
}

/// Returns whether a node is ready and heard. One that has not been heard lately is about to be lost as well.
pub(super) fn serves(ctx: &Ctx<'_>, node: &Node) -> bool {
    is_ready(node) && ctx.has_recent_heartbeat(node)
}

fn is_ready(node: &Node) -> bool {
    node.ready == Some(ConditionStatus::True)
}

/// What the rate of a zone follows from.
#[derive(Clone, Copy, Debug, Default)]
struct Zone {
    nodes: usize,
    not_ready: usize,
    /// From when on pods tolerate the condition of the node that got the taint last.
    last: Option<Time>,
}

impl Zone {
    /// From when on the pods of the next nodes are to tolerate the condition of theirs. All of these nodes get the taint
    /// now, as others run their pods from then on, though they are evicted one node after the other.
    fn evictions(self, now: Time) -> impl Iterator<Item = Time> {
        let Zone { nodes, not_ready, last } = self;
        let is_disrupted = not_ready > 2 && not_ready < nodes && not_ready * 100 >= DISRUPTED_PERCENT * nodes;
        let after = |interval_ms: u64| last.map_or(now, |last| (last + interval_ms).max(now));
        let (first, nodes_max) = match is_disrupted {
            true if nodes <= SMALL_ZONE_MAX => (now, 0),
            true => (now, usize::from(after(DISRUPTED_INTERVAL_MS) == now)),
            false => (after(INTERVAL_MS), usize::MAX),
        };
        std::iter::successors(Some(first), |at| Some(*at + INTERVAL_MS)).take(nodes_max)
    }
}

/// The node with the taint that evicts its pods, by their tolerations from `from` on.
pub(super) fn with_eviction(node: &Node, from: Time) -> Tree {
    let tree = node.object.tree();
    let mut taints = meta::list(&tree, "spec.taints").to_vec();
    let wanted = taints_of_condition(node).into_iter().filter(|(_, effect)| *effect == "NoExecute");
    taints.extend(wanted.map(|(key, effect)| json!({"key": key, "effect": effect, "timeAdded": from.to_rfc3339()})));
    with_taints(tree, taints)
}

/// The node without the taint that evicts its pods.
pub(super) fn without_eviction(node: &Node) -> Tree {
    let tree = node.object.tree();
    let evicts =
        |taint: &Tree| meta::text(taint, "effect") == "NoExecute" && is_condition_taint(meta::text(taint, "key"));
    let taints: Vec<Tree> = meta::list(&tree, "spec.taints").iter().filter(|taint| !evicts(taint)).cloned().collect();
    with_taints(tree, taints)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disrupted_zone_is_evicted_slowly_or_not_at_all() {
        let now = Time::from_secs(1_000);
        for (not_ready, nodes, last_s_ago, wanted) in [
            (1, 2, None, &[0, 10, 20][..]),
            (1, 4, None, &[0, 10, 20]),
            (2, 5, Some(5), &[5, 15, 25]),
            (2, 5, Some(60), &[0, 10, 20]),
            (3, 5, None, &[]),
            (3, 6, None, &[0, 10, 20]),
            (35, 60, None, &[0]),
            (36, 61, Some(5), &[]),
            (36, 61, Some(100), &[0]),
            // All of a zone: others work, or nothing would be evicted.
            (3, 3, None, &[0, 10, 20]),
        ] {
            let last = last_s_ago.map(|s: u64| now - s * 1_000);
            let found = Zone { nodes, not_ready, last }.evictions(now).take(3).map(|at| at.ms_since(now) / 1_000);
            assert_eq!(found.collect::<Vec<_>>(), wanted, "{not_ready} of {nodes}, the last {last_s_ago:?} s ago");
        }
    }
}
