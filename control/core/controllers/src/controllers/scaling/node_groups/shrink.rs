//! Scale-down: finds nodes whose Pods would fit elsewhere.

use super::Round;
use super::group::{Group, MemberState, machine, mark_machine};
use super::residents;
use super::template::{DRAINED, is_drained};
use crate::cache::Cache;
use crate::events::Note;
use crate::io::Write;
use crate::scheduler::{Placed, Row, Simulation};
use crate::views::{Node, Pod, Volume};
use dhow_api::{Tree, meta};
use dhow_replication::LastCopy;
use dhow_types::{ColdSort, Time};
use serde_json::json;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Nodes whose pods one round tries to place elsewhere: each pod is compared with every node.
const TRIED_MAX: usize = 30;
/// Nodes without pods that are given back at a time. Of the others it is one after the other.
const EMPTY_MAX: usize = 10;
/// On a node: it stays.
const DISABLED: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";

/// A node that may not be needed.
struct Candidate<'a> {
    group: usize,
    node: &'a Arc<Node>,
    pods: Vec<&'a Arc<Pod>>,
    since: Time,
    wait_ms: u64,
}

impl<'a> Round<'a> {
    /// Lets groups shrink by the nodes that have been drained.
    pub(super) fn release_drained(&mut self) {
        let cache = self.ctx.cache;
        let now = self.ctx.now;
        for group in &mut self.groups {
            let is_done =
                |node: &Node| is_drained(node) && residents::of(cache, node).is_empty() && !has_last_copy(cache, node);
            let drained: Vec<&Arc<Node>> =
                group.nodes.iter().map(|(node, _)| *node).filter(|node| is_done(node)).collect();
            for node in drained.into_iter().take(usize::try_from(group.wanted - group.min).unwrap_or(0)) {
                // First it has to be known which machine goes.
                if let Some(write) = machine(cache, node).and_then(|machine| mark_machine(machine, now)) {
                    self.plan.write(write);
                    continue;
                }
                let name = &node.object.key.name;
                group.wanted -= 1;
                group.leaving.insert(name.to_string());
                group.nodes.retain(|(other, _)| other.object.key.name != *name);
                self.plan.notes.push(Note::normal(&node.object, "ScaleDown", "node removed by cluster autoscaler"));
            }
        }
    }

    /// Finds the nodes that are not needed, and begins to drain those that have not been for long enough.
    pub(super) fn shrink(&mut self, simulation: &mut Simulation<'_>) {
        let unneeded = self.unneeded(simulation);
        let now = self.ctx.now;
        let drained = self.groups.iter().flat_map(|group| &group.nodes).filter(|(node, _)| is_drained(node));
        let mut drains = drained.map(|(node, _)| residents::of(self.ctx.cache, node)).any(|pods| !pods.is_empty());
        let mut empty = 0;
        for Candidate { group, node, pods, since, wait_ms } in &unneeded {
            let cooled = self.memory.grown.is_none_or(|at| now.ms_since(at) >= self.groups[*group].options.unneeded_ms);
            let may = if pods.is_empty() { empty < EMPTY_MAX } else { !drains };
            if !cooled || !may || now.ms_since(*since) < *wait_ms {
                continue;
            }
            empty += usize::from(pods.is_empty());
            drains |= !pods.is_empty();
            let note = Note::normal(&node.object, "ScaleDown", "marked the node as toBeDeleted/unschedulable");
            self.plan.write_noted(drain(node, now), note);
        }
        let seen = unneeded.iter().map(|found| (found.node.object.key.name.to_string(), found.since));
        self.memory.unneeded = seen.collect();
    }

    /// The nodes whose pods would all fit on the others, if all of them went.
    fn unneeded(&mut self, simulation: &mut Simulation<'_>) -> Vec<Candidate<'a>> {
        let mut spare: Vec<i64> = self.groups.iter().map(spare).collect();
        let mut row = self.row(simulation);
        let mut found = Vec::new();
        let mut tried = 0;
        let mut receives = BTreeSet::new();
        for (group, node, standing) in self.order(simulation, &spare) {
            if tried >= TRIED_MAX {
                break;
            }
            if spare[group] <= 0 || receives.contains(&*node.object.key.name) {
                continue;
            }
            let candidate = self.candidate(group, node, standing);
            tried += usize::from(!candidate.pods.is_empty());
            if is_kept(node)
                || self.ctx.cache.is_in_offline_grace(node)
                || has_current_copy(self.ctx.cache, node)
                || has_last_copy(self.ctx.cache, node)
                || candidate.pods.iter().any(|pod| residents::holds(self.ctx.cache, pod))
            {
                continue;
            }
            if let Some(placed) = vacate(simulation, &candidate, &mut row) {
                receives.extend(placed.into_iter().map(|(_, node)| node));
                spare[group] -= 1;
                found.push(candidate);
            }
        }
        found
    }

    /// The nodes that little is asked of: first those that have not been needed for longest, then the emptiest. If they are
    /// too many for one round, the others take turns.
    fn order(&mut self, simulation: &Simulation<'_>, spare: &[i64]) -> Vec<(usize, &'a Arc<Node>, MemberState)> {
        let mut known = Vec::new();
        let mut others = Vec::new();
        for (at, group) in self.groups.iter().enumerate().filter(|(at, _)| spare[*at] > 0) {
            for (node, standing) in group.nodes.iter().copied() {
                let name = &*node.object.key.name;
                let load = simulation.load(name).into_iter().max().unwrap_or(0);
                let is_used = standing == MemberState::Ready && load >= group.options.load_max && load > 0;
                if is_used || standing == MemberState::Starting || is_drained(node) {
                    continue;
                }
                match self.memory.unneeded.get(name) {
                    Some(since) => known.push((*since, name, (at, node, standing))),
                    None => others.push((load, name, (at, node, standing))),
                }
            }
        }
        known.cold_sort_by_key(|(since, name, _)| (*since, *name));
        others.cold_sort_by_key(|(load, name, _)| (*load, *name));
        if others.len() > TRIED_MAX {
            let turn = self.memory.turn % others.len();
            others.rotate_left(turn);
            self.memory.turn = turn + TRIED_MAX;
        }
        known.into_iter().map(|(.., node)| node).chain(others.into_iter().map(|(.., node)| node)).collect()
    }

    fn candidate(&self, group: usize, node: &'a Arc<Node>, standing: MemberState) -> Candidate<'a> {
        let options = &self.groups[group].options;
        let (since, wait_ms) = match standing {
            MemberState::Broken => (node.ready_changed, options.unready_ms),
            _ => {
                let since = self.memory.unneeded.get(&*node.object.key.name).copied();
                (since.unwrap_or(self.ctx.now), options.unneeded_ms)
            }
        };
        Candidate { group, node, pods: residents::of(self.ctx.cache, node), since, wait_ms }
    }

    /// All nodes, the fullest first: pods that move go where nodes stay.
    fn row(&self, simulation: &Simulation<'_>) -> Row {
        let names = self.ctx.cache.all::<Node>("").map(|node| node.object.key.name.to_string());
        let mut loads: Vec<(Reverse<i64>, String)> =
            names.map(|name| (Reverse(simulation.load(&name).into_iter().sum()), name)).collect();
        loads.cold_sort();
        Row::new(loads.into_iter().map(|(_, name)| name).collect())
    }
}

/// Returns the number of nodes that a group could do without. One that waits for nodes has none to give.
fn spare(group: &Group<'_>) -> i64 {
    let drained = group.nodes.iter().filter(|(node, _)| is_drained(node)).count();
    if group.upcoming() > 0 { 0 } else { group.wanted - group.min - i64::try_from(drained).unwrap_or(0) }
}

fn is_kept(node: &Node) -> bool {
    meta::annotation(&node.object.metadata(), DISABLED) == Some("true")
}

/// Returns whether a replicated volume relies on the node. Otherwise, all its copies could be removed at once.
fn has_current_copy(cache: &Cache, node: &Node) -> bool {
    let name = node.name();
    cache.all::<Volume>("").any(|volume| volume.record.as_ref().is_some_and(|record| record.in_sync.contains(&name)))
}

/// Returns whether a replicated volume would lose data with the node, which can also become true during its drain.
fn has_last_copy(cache: &Cache, node: &Node) -> bool {
    let name = &*node.object.key.name;
    let node_named = |other: &str| cache.named::<Node>(other).map(|node| node.object.tree());
    let held = cache.all::<Volume>("").filter(|volume| volume.holders().any(|holder| holder == name));
    held.filter_map(|volume| LastCopy::on(name, &volume.object.tree(), node_named)).any(|copy| copy.is_replicated)
}

/// Takes a node away and places its pods elsewhere. If one has no place, everything is as before.
fn vacate(simulation: &mut Simulation<'_>, candidate: &Candidate<'_>, row: &mut Row) -> Option<Vec<Placed>> {
    let node = candidate.node;
    let name = &*candidate.node.object.key.name;
    simulation.lift(&candidate.pods, name);
    simulation.remove_node(name);
    let mut placed: Vec<Placed> = Vec::new();
    for pod in &candidate.pods {
        if let Some(node) = simulation.place(pod, row) {
            placed.push((Arc::clone(pod), node));
            continue;
        }
        simulation.take_back(&placed);
        simulation.add_node(node);
        simulation.put_back(&candidate.pods, name);
        // What it was full of has been taken back.
        row.reset_rows();
        return None;
    }
    Some(placed)
}

/// The write by which a node takes no pods any more and its pods are evicted.
fn drain(node: &Node, now: Time) -> Write {
    let mut tree = node.object.tree();
    let mut taints: Vec<Tree> = meta::list(&tree, "spec.taints").to_vec();
    let since = (now.as_ms() / 1000).to_string();
    taints.push(json!({"key": DRAINED, "value": since, "effect": "NoSchedule"}));
    meta::set(&mut tree, "spec.taints", taints);
    Write::Update { tree }
}
