//! Making room for a pod by evicting others of lower priority.

use super::account::UsedResources;
use super::filter::{self, Case};
use super::needs::Needs;
use super::pod_topology::{Assumed, ClusterView, PodTopology};
use super::{Act, Attempt, Decided, NAME, Scheduler};
use crate::cache::Cache;
use crate::events::Note;
use crate::plan::disrupt;
use crate::views::{Budget, Pod};
use dhow_state::Key;
use dhow_types::ColdSort as _;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Nodes that are compared; on the others too many pods would have to be tried.
const CANDIDATES_MAX: usize = 100;

/// The pods to evict from a node, so that another one fits there.
#[derive(Debug)]
pub(super) struct Victims {
    pub(super) node: String,
    pub(super) victims: Vec<Arc<Pod>>,
}

impl Scheduler {
    /// Evicts pods of lower priority if that helps; gives the node.
    pub(super) fn make_room(
        &mut self,
        cache: &Cache,
        needs: &Needs,
        pod: &Arc<Pod>,
        decided: &mut Decided,
    ) -> Option<String> {
        let room = room(self.world(cache), needs, pod, &PendingVictims::new())?;
        evict(pod, &room, decided);
        self.nominated.insert(pod.object.key.clone(), (room.node.clone(), Arc::clone(pod)));
        Some(room.node)
    }

    /// Lets others have the room that was made for these pods, which do not fit there, unless more of it comes free.
    pub(super) fn leave_room(&mut self, cache: &Cache, pods: &[Arc<Pod>]) {
        if !pods.iter().any(|pod| is_under_way(self.world(cache), pod)) {
            pods.iter().for_each(|pod| drop(self.nominated.remove(&pod.object.key)));
        }
    }
}

/// Evicts the pods that are in the way of another one.
pub(super) fn evict(pod: &Pod, Victims { node, victims }: &Victims, decided: &mut Decided) {
    for victim in victims.iter().filter(|victim| !victim.deleting()) {
        let words = format!("Preempted by pod {} on node {node}", pod.uid());
        decided.notes.push(Note::normal(&victim.object, "Preempted", words));
        let attempt = Attempt { pod: Arc::clone(victim), act: Act::Tell };
        let why = format!("{NAME}: preempting to accommodate a higher priority pod");
        decided.writes.push((attempt, disrupt(&victim.object, None, "PreemptionByScheduler", why)));
    }
}

/// Victims of the same decision, by their keys.
pub(super) type PendingVictims = BTreeMap<Key, Arc<Pod>>;

/// The node where evicting does the least harm: first to disruption budgets, then to pods of high priority. Those in
/// `leaving` go in any case.
pub(super) fn room(world: ClusterView<'_>, needs: &Needs, pod: &Pod, leaving: &PendingVictims) -> Option<Victims> {
    let may_preempt = pod.preempts && !world.cache.is_extra(pod);
    if !may_preempt || !world.account.has_lower(pod.priority) || is_under_way(world, pod) {
        return None;
    }
    let budgets = world.cache.everywhere::<Budget>().map(|budget| {
        let spent = leaving.values().filter(|victim| covers(budget, victim)).count();
        (&**budget, usize::try_from(budget.allowed).unwrap_or(0).saturating_sub(spent))
    });
    let budgets = budgets.collect();
    let search = Search { world, needs, pod, leaving, budgets, claimed: claimed(world.nominated, pod) };
    let rooms = world.account.nodes().filter_map(|node| search.on(node.name));
    let best = rooms.take(CANDIDATES_MAX).min_by_key(|(room, breaches)| {
        let priorities = room.victims.iter().map(|victim| victim.priority);
        let highest = priorities.clone().max();
        let sum = priorities.sum::<i64>();
        let youngest = room.victims.iter().map(|victim| victim.created).max();
        (*breaches, highest, sum, room.victims.len(), Reverse(youngest), room.node.clone())
    });
    best.map(|(room, _)| room)
}

/// Whether pods are leaving the node that was chosen for this pod. A node that has failed since is not waited for.
pub(super) fn is_under_way(world: ClusterView<'_>, pod: &Pod) -> bool {
    let Some(node) = pod.nominated.as_deref().and_then(|node| world.account.info(node)) else { return false };
    let leaving = |other: &Arc<Pod>| other.terminating() && other.priority < pod.priority;
    world.cache.pods_on(node.name).any(leaving) && filter::takes_when_empty(&Needs::of(pod), &node)
}

/// The pods that room is being made for and that do not have to wait for this one, by node.
pub(super) fn claimed<'a>(nominated: &'a Assumed, pod: &Pod) -> BTreeMap<&'a str, Vec<&'a Arc<Pod>>> {
    let mut claimed: BTreeMap<&str, Vec<&Arc<Pod>>> = BTreeMap::new();
    for (node, other) in nominated.values() {
        if other.priority >= pod.priority && other.uid() != pod.uid() {
            claimed.entry(node).or_default().push(other);
        }
    }
    claimed
}

fn covers(budget: &Budget, pod: &Pod) -> bool {
    budget.object.key.namespace == pod.object.key.namespace && budget.selector.matches_labels(&pod.object.index.labels)
}

/// The search for a node where a pod gets room.
struct Search<'a> {
    world: ClusterView<'a>,
    needs: &'a Needs,
    pod: &'a Pod,
    leaving: &'a PendingVictims,
    /// The disruption budgets, and how many pods each lets go besides those in `leaving`.
    budgets: Vec<(&'a Budget, usize)>,
    claimed: BTreeMap<&'a str, Vec<&'a Arc<Pod>>>,
}

impl Search<'_> {
    /// The fewest victims on one node, and how many disruption budgets they break.
    fn on(&self, node: &str) -> Option<(Victims, usize)> {
        let Self { world, needs, pod, leaving, .. } = self;
        let lower = |other: &&Arc<Pod>| other.priority < pod.priority && !other.phase.is_terminal();
        let mut lower: Vec<&Arc<Pod>> = world.cache.pods_on(node).filter(lower).collect();
        if lower.is_empty() {
            return None;
        }
        let mut taken = world.account.taken(node)?;
        lower.iter().for_each(|other| taken.remove(other));
        let mut gone: BTreeSet<&Key> = lower.iter().map(|other| &other.object.key).chain(leaving.keys()).collect();
        // Room that others wait for is not free, and what leaves already is.
        self.claimed.get(node).into_iter().flatten().for_each(|other| taken.add(other));
        lower.retain(|other| !other.deleting() && !leaving.contains_key(&other.object.key));
        let minds_others = pod.neighbours.is_some() || world.account.has_rules_about(pod);
        let fits = |taken: &UsedResources, gone: &BTreeSet<&Key>| {
            let Some(info) = world.account.info_of(taken) else { return false };
            let suits = |near: &PodTopology| filter::reasons(&Case { needs, near }, &info).is_empty();
            // The pods near a node are many: they are only looked at if nothing else keeps the pod off.
            suits(&PodTopology::default()) && (!minds_others || suits(&PodTopology::of(*world, needs, pod, gone)))
        };
        if !fits(&taken, &gone) {
            return None;
        }
        // Each is let off if the pod fits all the same: first those that a budget protects, then by priority and age.
        let protected = self.breaches(&lower);
        lower.cold_sort_by_key(|other| (!protected.contains(other.uid()), Reverse(other.priority), other.created));
        let mut victims = Vec::new();
        for other in lower {
            taken.add(other);
            gone.remove(&other.object.key);
            if !fits(&taken, &gone) {
                taken.remove(other);
                gone.insert(&other.object.key);
                victims.push(Arc::clone(other));
            }
        }
        let broken = victims.iter().filter(|victim| protected.contains(victim.uid())).count();
        Some((Victims { node: node.to_owned(), victims }, broken))
    }

    /// The pods that no disruption budget lets go, if all of these go.
    fn breaches<'a>(&self, pods: &[&'a Arc<Pod>]) -> BTreeSet<&'a str> {
        let beyond = |(budget, left): &(&Budget, usize)| {
            let covered = pods.iter().filter(|pod| covers(budget, pod));
            covered.skip(*left).map(|pod| pod.uid()).collect::<Vec<_>>()
        };
        self.budgets.iter().flat_map(beyond).collect()
    }
}
