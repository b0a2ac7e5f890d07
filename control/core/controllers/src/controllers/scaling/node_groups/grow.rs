//! Scale-up: selects the groups to grow for unschedulable Pods.

use super::Round;
use super::residents::is_of_daemon_set;
use super::template::Template;
use crate::cache::Cache;
use crate::events::Note;
use crate::scheduler::{Placed, Row, Simulation};
use crate::views::{Node, Pod};
use dhow_types::ColdSort;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Pods that one round finds nodes for; each costs some microseconds for each group. Further ones wait until the nodes
/// for these have come.
const PODS_MAX: usize = 5_000;
/// Pods of a lower priority fill what is free and are no reason for a new node.
const PRIORITY_MIN: i64 = -10;

/// The nodes that a group would get, and the pods that would be on them.
struct Growth {
    group: usize,
    nodes: Vec<Arc<Node>>,
    placed: Vec<Placed>,
    /// The share of the new nodes that nobody would use, in thousandths.
    idle: i64,
}

/// Pods that fit on no node, the greatest first, so that small ones fill the gaps.
fn pending<'a>(cache: &'a Cache, simulation: &Simulation<'_>) -> Vec<&'a Arc<Pod>> {
    let waits = |pod: &&Arc<Pod>| {
        pod.node.is_none()
            && pod.unschedulable.is_some()
            && pod.active()
            && pod.ours_to_schedule
            && pod.priority >= PRIORITY_MIN
            && !is_of_daemon_set(cache, pod)
            && !cache.is_extra(pod)
            && !simulation.gets_room(pod)
    };
    let mut pods: Vec<&Arc<Pod>> = cache.everywhere::<Pod>().filter(waits).collect();
    pods.cold_sort_by_key(|pod| {
        (Reverse(pod.priority), Reverse(pod.requests.cpu_m), Reverse(pod.requests.memory), pod.created)
    });
    pods.truncate(PODS_MAX);
    pods
}

impl Round<'_> {
    /// Lets groups grow for the pods that need it. Whether any does.
    pub(super) fn grow(&mut self, simulation: &mut Simulation<'_>) -> bool {
        let cache = self.ctx.cache;
        let mut left = pending(cache, simulation);
        if left.is_empty() || self.groups.is_empty() {
            return false;
        }
        let mut templates: Vec<_> = self.groups.iter().map(|group| Template::of(cache, group)).collect();
        let mut row = Row::new(cache.all::<Node>("").map(|node| node.object.key.name.to_string()).collect());
        let mut made: Vec<usize> = vec![0; templates.len()];
        for ((group, template), made) in self.groups.iter().zip(&mut templates).zip(&mut made) {
            let Some(template) = template else { continue };
            while i64::try_from(*made).is_ok_and(|made| made < group.upcoming())
                && let Some(node) = template.node(*made)
            {
                simulation.add_node(&node);
                row.push(&node.object.key.name);
                *made += 1;
            }
        }
        left.retain(|pod| simulation.place(pod, &mut row).is_none());
        let mut grown = BTreeSet::new();
        while let Some(growth) = self.best(simulation, &mut templates, &made, &left) {
            let helped: BTreeSet<&str> = growth.placed.iter().map(|(pod, _)| pod.uid()).collect();
            left.retain(|pod| !helped.contains(pod.uid()));
            self.carry_out(&growth);
            growth.nodes.iter().for_each(|node| simulation.add_node(node));
            growth.placed.iter().for_each(|(pod, node)| simulation.put(pod, node));
            made[growth.group] += growth.nodes.len();
            grown.insert(growth.group);
        }
        self.explain(simulation, &mut templates, &made, &left);
        !grown.is_empty()
    }

    fn room(&self, group: usize) -> usize {
        let group = &self.groups[group];
        usize::try_from(group.max - group.wanted).unwrap_or(0)
    }

    fn is_in_backoff(&self, group: usize) -> bool {
        let past = self.memory.groups.get(&self.groups[group].object.key);
        past.is_some_and(|past| past.is_in_backoff(self.ctx.now))
    }

    /// The group that helps best: by its priority, then the one that would leave least idle.
    fn best(
        &self,
        simulation: &mut Simulation<'_>,
        templates: &mut [Option<Template>],
        made: &[usize],
        pods: &[&Arc<Pod>],
    ) -> Option<Growth> {
        let mut all = Vec::new();
        for (at, template) in templates.iter_mut().enumerate() {
            let Some(template) = template.as_mut().filter(|_| !pods.is_empty() && !self.is_in_backoff(at)) else {
                continue;
            };
            let range = made[at]..made[at] + self.room(at);
            all.push(Growth { group: at, ..estimate(simulation, template, range, pods) });
        }
        let helping = all.into_iter().filter(|growth| !growth.placed.is_empty());
        helping.min_by_key(|growth| (Reverse(self.groups[growth.group].priority), growth.idle, growth.group))
    }

    fn carry_out(&mut self, growth: &Growth) {
        let group = &mut self.groups[growth.group];
        let before = group.wanted;
        group.wanted += i64::try_from(growth.nodes.len()).unwrap_or(0);
        let words = format!("{} {before}->{} (max: {})", group.words(), group.wanted, group.max);
        for (pod, _) in &growth.placed {
            self.memory.told.remove(pod.uid());
            let message = format!("pod triggered scale-up: [{{{words}}}]");
            self.plan.notes.push(Note::normal(&pod.object, "TriggeredScaleUp", message));
        }
        self.memory.grown = Some(self.ctx.now);
    }

    /// Tells the pods that no group helps why.
    fn explain(
        &mut self,
        simulation: &mut Simulation<'_>,
        templates: &mut [Option<Template>],
        made: &[usize],
        pods: &[&Arc<Pod>],
    ) {
        let mut samples: Vec<Result<Arc<Node>, &str>> = Vec::new();
        for (at, template) in templates.iter_mut().enumerate() {
            samples.push(match template {
                _ if self.is_in_backoff(at) => Err("in backoff after failed scale-up"),
                _ if self.room(at) == 0 => Err("max node group size reached"),
                Some(template) => template.node(made[at]).ok_or("node group has no node template"),
                None => Err("node group has no node template"),
            });
        }
        samples.iter().flatten().for_each(|node| simulation.add_node(node));
        for pod in pods {
            let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
            for sample in &samples {
                let of_group = match sample {
                    Ok(node) => simulation.refusals(pod, &node.object.key.name),
                    Err(why) => vec![(*why).to_owned()],
                };
                of_group.into_iter().for_each(|reason| *reasons.entry(reason).or_default() += 1);
            }
            let counted: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
            let message = format!("pod didn't trigger scale-up: {}", counted.join(", "));
            self.tell(Note::normal(&pod.object, "NotTriggerScaleUp", message));
        }
        samples.iter().flatten().for_each(|node| simulation.remove_node(&node.object.key.name));
    }
}

/// The nodes of a group, of those with these numbers, that would help pods. The simulation is afterwards as it was.
fn estimate(
    simulation: &mut Simulation<'_>,
    template: &mut Template,
    numbers: std::ops::Range<usize>,
    pods: &[&Arc<Pod>],
) -> Growth {
    let mut row = Row::default();
    let mut numbers = numbers.peekable();
    let mut growth = Growth { group: 0, nodes: Vec::new(), placed: Vec::new(), idle: 0 };
    for pod in pods {
        if let Some(node) = simulation.place(pod, &mut row) {
            growth.placed.push((Arc::clone(pod), node));
            continue;
        }
        let Some(node) = numbers.peek().and_then(|number| template.node(*number)) else { continue };
        simulation.add_node(&node);
        row.push(&node.object.key.name);
        if let Some(name) = simulation.place(pod, &mut row) {
            growth.placed.push((Arc::clone(pod), name));
            growth.nodes.push(node);
            numbers.next();
        } else {
            simulation.remove_node(&node.object.key.name);
            row.pop();
        }
    }
    let idle = |node: &Arc<Node>| 2000 - simulation.load(&node.object.key.name).into_iter().sum::<i64>();
    let idle: i64 = growth.nodes.iter().map(idle).sum();
    growth.idle = idle / 2 / i64::try_from(growth.nodes.len()).unwrap_or(1).max(1);
    simulation.take_back(&growth.placed);
    growth.nodes.iter().for_each(|node| simulation.remove_node(&node.object.key.name));
    growth
}
