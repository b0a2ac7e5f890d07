//! Simulates scheduling with nodes added or removed, on top of the scheduler's account.

use super::account::Account;
use super::filter::{self, Case, Reason};
use super::needs::Needs;
use super::pod_topology::{Assumed, ClusterView, PodTopology, TopologyCache};
use super::volumes::{self, Binding};
use super::{Scheduler, preemption};
use crate::cache::Cache;
use crate::views::{Node, Pod};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A copy of the scheduler's account.
pub(crate) struct Simulation<'a> {
    cache: &'a Cache,
    binding: &'a Binding,
    nominated: &'a Assumed,
    account: Account,
    assumed: Assumed,
    known: TopologyCache,
}

/// Nodes that are filled in their order.
#[derive(Debug, Default)]
pub(crate) struct Row {
    nodes: Vec<String>,
    /// The nodes from the beginning that are full for pods with these needs.
    full: BTreeMap<Needs, usize>,
}

impl Row {
    pub(crate) fn new(nodes: Vec<String>) -> Self {
        Self { nodes, full: BTreeMap::new() }
    }

    pub(crate) fn push(&mut self, node: &str) {
        self.nodes.push(node.to_owned());
    }

    pub(crate) fn pop(&mut self) {
        self.nodes.pop();
    }

    /// Looks at all of its nodes again: pods have left some.
    pub(crate) fn reset_rows(&mut self) {
        self.full.clear();
    }
}

/// A pod with the node where it would be.
pub(crate) type Placed = (Arc<Pod>, String);

impl Scheduler {
    /// Begins a simulation with things as they are.
    pub(crate) fn simulate<'a>(&'a self, cache: &'a Cache) -> Simulation<'a> {
        Simulation {
            cache,
            binding: &self.binding,
            nominated: &self.nominated,
            account: self.account.clone(),
            assumed: self.assumed.clone(),
            known: TopologyCache::default(),
        }
    }
}

impl Simulation<'_> {
    pub(crate) fn add_node(&mut self, node: &Arc<Node>) {
        self.account.set_node(&node.object.key.name, Some(Arc::clone(node)));
        self.known.clear_nodes();
    }

    /// Takes a node away.
    pub(crate) fn remove_node(&mut self, name: &str) {
        self.account.set_node(name, None);
        self.known.clear_nodes();
    }

    /// Places a pod on the first node of a row where it fits, and gives that node.
    pub(crate) fn place(&mut self, pod: &Arc<Pod>, row: &mut Row) -> Option<String> {
        let needs = self.needs(pod).ok()?;
        // For others the nodes do not only get fuller.
        let is_plain = pod.neighbours.is_none() && !self.account.has_rules_about(pod);
        let from = row.full.get(&needs).copied().filter(|_| is_plain).unwrap_or(0);
        let near = self.near(&needs, pod);
        let case = Case { needs: &needs, near: &near };
        let found = (from..row.nodes.len()).find(|at| self.reasons(&case, &row.nodes[*at]).is_empty());
        self.known.keep(&needs, pod, near);
        if is_plain {
            row.full.insert(needs, found.unwrap_or(row.nodes.len()));
        }
        let node = row.nodes[found?].clone();
        self.put(pod, &node);
        Some(node)
    }

    /// Counts a pod on a node.
    pub(crate) fn put(&mut self, pod: &Arc<Pod>, node: &str) {
        self.account.add(node, pod);
        self.assumed.insert(pod.object.key.clone(), (node.to_owned(), Arc::clone(pod)));
        if let Some(node) = self.account.info(node) {
            self.known.count_placed(self.cache, &node, pod);
        }
    }

    /// Takes pods off their node, so that other places can be found for them.
    pub(crate) fn lift(&mut self, pods: &[&Arc<Pod>], node: &str) {
        pods.iter().for_each(|pod| self.account.remove(node, pod));
        self.known.clear();
    }

    /// Puts them on it again.
    pub(crate) fn put_back(&mut self, pods: &[&Arc<Pod>], node: &str) {
        pods.iter().for_each(|pod| self.account.add(node, pod));
        self.known.clear();
    }

    /// Takes back what [`place`](Self::place) did.
    pub(crate) fn take_back(&mut self, placed: &[Placed]) {
        for (pod, node) in placed {
            self.account.remove(node, pod);
            self.assumed.remove(&pod.object.key);
        }
        self.known.clear();
    }

    /// Why a pod cannot be on a node.
    pub(crate) fn refusals(&mut self, pod: &Arc<Pod>, node: &str) -> Vec<String> {
        let needs = match self.needs(pod) {
            Ok(needs) => needs,
            Err(why) => return vec![why],
        };
        let near = self.near(&needs, pod);
        let reasons = self.reasons(&Case { needs: &needs, near: &near }, node);
        self.known.keep(&needs, pod, near);
        reasons.iter().map(Reason::to_string).collect()
    }

    /// Returns the shares of processor and memory, in thousandths, that pods request of a node.
    pub(crate) fn load(&self, node: &str) -> [i64; 2] {
        let Some(info) = self.account.info(node) else { return [0, 0] };
        let has = &info.node.allocatable;
        let used = info.used;
        [(used.cpu_m, has.cpu_m), (used.memory, has.memory)].map(|(used, has)| {
            let share = i128::from(used.max(0)) * 1000 / i128::from(has.max(1));
            i64::try_from(share).unwrap_or(i64::MAX)
        })
    }

    /// Whether pods are leaving a node to make room for this one.
    pub(crate) fn gets_room(&self, pod: &Pod) -> bool {
        preemption::is_under_way(self.world(), pod)
    }

    fn world(&self) -> ClusterView<'_> {
        let Self { cache, account, assumed, nominated, .. } = self;
        ClusterView { cache, account, assumed, nominated }
    }

    fn needs(&self, pod: &Pod) -> Result<Needs, String> {
        let mut needs = Needs::of(pod);
        needs.volumes = volumes::wanted(self.cache, self.binding, &self.assumed, pod)?;
        Ok(needs)
    }

    fn near(&mut self, needs: &Needs, pod: &Pod) -> PodTopology {
        let Self { cache, account, assumed, nominated, .. } = self;
        self.known.take(ClusterView { cache, account, assumed, nominated }, needs, pod)
    }

    fn reasons(&self, case: &Case<'_>, node: &str) -> Vec<Reason> {
        match self.account.info(node) {
            Some(info) => filter::reasons(case, &info),
            None => vec!["node(s) no longer exist".into()],
        }
    }
}
