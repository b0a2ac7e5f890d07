//! ReplicaSets and ReplicationControllers: maintain the desired number of Pods of a template.

use super::absent::{self, Absent, Presence};
use super::adoption::{Controls, adopted, released, selects, wake_owners};
use super::code_replacement::{Replacements, Replicas, Status};
use super::code_wait::{self, Allowance};
use super::pods;
use crate::cache::{Cache, Seen};
use crate::conditions::{condition, remove_condition, set_condition};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan, status_of};
use crate::views::{Counts, Pod, Quota, ReplicaSet, ReplicationController, Viewed, resource};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use serde_json::json;
use std::sync::Arc;

/// Pods that one round creates or deletes. Large enough that a thousand replicas take a few rounds, small enough that
/// other keys get their turn in between.
const BURST_MAX: usize = 500;
/// The Pods of the first round in a namespace with a quota.
const SLOW_START: usize = 8;
/// A round walks through all Pods of its set. A very large set may therefore create or delete one for every so many
/// that it has, which keeps the total work linear.
const PODS_PER_WRITE: usize = 32;
/// Between two status writes of a set while its numbers are on the move: a thousand pods that become ready one by one
/// are told in a few writes. A status that says "done" is never held back.
const STATUS_INTERVAL_MS: u64 = 200;
/// How soon a set is looked at again whose pods are about to be ready on a node that has come back.
const RETURNING_MS: u64 = 1_000;

pub(crate) const CONTROLLER: Controller =
    Controller { name: "replicaset-controller", wakes: wakes::<ReplicaSet>, reconcile: reconcile::<ReplicaSet> };

pub(crate) const REPLICATION: Controller = Controller {
    name: "replication-controller",
    wakes: wakes::<ReplicationController>,
    reconcile: reconcile::<ReplicationController>,
};

impl Controls for ReplicaSet {
    fn object(&self) -> &Arc<Object> {
        &self.object
    }

    fn selector(&self) -> Option<&LabelSelector> {
        self.selector.as_deref()
    }
}

impl Controls for ReplicationController {
    fn object(&self) -> &Arc<Object> {
        self.as_ref().object()
    }

    fn selector(&self) -> Option<&LabelSelector> {
        self.as_ref().selector()
    }
}

fn wakes<T: Controls>(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    wake_owners::<T>(cache, seen, wake);
    absent::wake_owners(cache, seen, T::RESOURCE, wake);
}

fn reconcile<T: Viewed + AsRef<ReplicaSet>>(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(set) = ctx.cache.get::<T>(key).map(|set| T::as_ref(set)) else { return plan };
    if set.selector.is_none() {
        return plan;
    }
    let wanted = usize::try_from(set.replicas).unwrap_or(0);
    let Own { pods, strays, spare, returns, terminating, replacements } = pods_of(ctx, set, wanted);
    if returns {
        plan.again_in(RETURNING_MS);
    }
    // Terminating Pods are walked through as well, and each one that ends wakes the set.
    let replicas = Replicas { pods: &pods, terminating: usize::try_from(terminating).unwrap_or(0) };
    let cost_us = pods::cost_us(pods.len() + spare.len() + replicas.terminating);
    // The status of a ReplicationController does not have this number.
    let terminating = (T::RESOURCE == resource::REPLICA_SETS).then_some(terminating);
    if !set.deleting() {
        adopt_and_release(ctx, set, &strays, &mut plan);
        if !plan.writes.is_empty() {
            return plan;
        }
        if replacements.plan(ctx, set, &replicas, &mut plan) == Status::Written {
            return plan;
        }
        if pods.len() <= wanted {
            code_wait::review(&pods, || Allowance::of_set(ctx, set), ctx.now, &mut plan);
        }
        if pods.len() < wanted {
            // A quota refuses each surplus Pod separately and at some cost, so under one the rounds start small and double.
            let has_quota = ctx.cache.all::<Quota>(&key.namespace).next().is_some();
            let most = if has_quota { pods.len().clamp(SLOW_START, BURST_MAX) } else { burst(&pods) };
            create(ctx, set, (wanted - pods.len()).min(most), &mut plan);
        } else if pods.len() > wanted {
            shrink(ctx, set, &pods, pods.len() - wanted, &mut plan);
        }
        // Pods that may come back are kept, but no more of them than the set is to have.
        if spare.len() > wanted {
            shrink(ctx, set, &spare, spare.len() - wanted, &mut plan);
        }
    }
    if plan.writes.is_empty() {
        plan.cost_us = cost_us;
    }
    write_status(ctx, set, &pods, terminating, &mut plan);
    plan
}

/// The pods of a set.
#[derive(Default)]
struct Own<'a> {
    /// Those that count.
    pods: Vec<&'a Arc<Pod>>,
    /// Those that it no longer selects.
    strays: Vec<&'a Arc<Pod>>,
    /// Those on nodes that are lost or have just come back, while others have taken their place.
    spare: Vec<&'a Arc<Pod>>,
    /// Whether some of either may be ready in a moment, on a node that has come back.
    returns: bool,
    /// How many are being deleted.
    terminating: i64,
    /// Those that are to be replaced for optimized code, and their extra Pods, which do not count.
    replacements: Replacements<'a>,
}

/// The pods that a set controls. In one walk: there may be thousands, and
/// to look at one is to fetch it from memory.
fn pods_of<'a>(ctx: &Ctx<'a>, set: &ReplicaSet, wanted: usize) -> Own<'a> {
    let mut own = Own::default();
    let mut returning = Vec::new();
    let absent = Absent::of(ctx, set);
    // Most pods share the one copy of their labels.
    let mut selected = None;
    let mut has_quick_code = false;
    for pod in ctx.cache.pods_of(set.uid()) {
        let labels = &pod.object.index.labels;
        if selected.is_some_and(|selected| Arc::ptr_eq(selected, labels)) || selects(set, pod) {
            selected = Some(labels);
        } else if !pod.deleting() {
            own.strays.push(pod);
        }
        if pod.active() && pod.object.key.namespace == set.object.key.namespace {
            match absent.standing(pod) {
                Presence::Usual | Presence::Back => own.pods.push(pod),
                Presence::Returning => returning.push(pod),
                Presence::Lost => own.spare.push(pod),
            }
        }
        own.terminating += i64::from(pod.terminating());
        has_quick_code |= pod.needs_restart();
    }
    if has_quick_code {
        own.replacements = Replacements::take(ctx, set, &mut own.pods);
    }
    own.returns = !returning.is_empty();
    let missing = wanted.saturating_sub(own.pods.len()).min(returning.len());
    own.pods.extend(returning.drain(..missing));
    own.spare.extend(returning);
    own
}

fn adopt_and_release(ctx: &Ctx<'_>, set: &ReplicaSet, strays: &[&Arc<Pod>], plan: &mut Plan) {
    for pod in ctx.cache.orphans(&set.object.key.namespace).filter(|pod| pod.active() && selects(set, pod)) {
        plan.write(Write::Update { tree: adopted(&pod.object, &set.object) });
    }
    for pod in strays {
        plan.write(Write::Update { tree: released(&pod.object, set.uid()) });
    }
    plan.writes.truncate(BURST_MAX);
}

fn burst(pods: &[&Arc<Pod>]) -> usize {
    BURST_MAX.max(pods.len() / PODS_PER_WRITE)
}

fn create(ctx: &Ctx<'_>, set: &ReplicaSet, missing: usize, plan: &mut Plan) {
    // After a refusal one pod tries the way for the others.
    let count = if ctx.history.failures > 0 { 1 } else { missing };
    let mut pod = pods::from_template(&set.object, &set.object.part("spec.template"));
    if code_wait::replaces_pods(ctx, set) {
        code_wait::permit(&mut pod, Allowance::of_set(ctx, set), ctx.now);
    }
    pods::create_many(ctx, &set.object, pod, count, plan);
}

fn shrink(ctx: &Ctx<'_>, set: &ReplicaSet, pods: &[&Arc<Pod>], surplus: usize, plan: &mut Plan) {
    let absent = Absent::of(ctx, set);
    let surplus = surplus.min(burst(pods));
    let is_back = |pod: &&Arc<Pod>| absent.standing(pod) == Presence::Back;
    let (back, others): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) = pods.iter().copied().partition(is_back);
    let mut victims = pods::least_needed(ctx.now, &others, surplus);
    victims.extend(pods::least_needed(ctx.now, &back, surplus - victims.len()));
    victims.into_iter().for_each(|pod| pods::remove(&set.object, pod, plan));
}

fn write_status(ctx: &Ctx<'_>, set: &ReplicaSet, pods: &[&Arc<Pod>], terminating: Option<i64>, plan: &mut Plan) {
    let tree = set.object.only("status");
    let template = set.object.part("spec.template.metadata");
    let count = |test: &dyn Fn(&Pod) -> bool| i64::try_from(pods.iter().filter(|pod| test(pod)).count()).unwrap_or(0);
    let replicas = count(&|_| true);
    let failure = failure(ctx, &tree);
    let available = count(&|pod| pod.available(set.min_ready_s, ctx.now));
    let labels: Vec<(&str, &str)> = meta::texts(&template, "labels").collect();
    let counts = Counts {
        observed: set.generation,
        replicas,
        fully_labeled: count(&|pod| labels.iter().all(|(key, value)| pod.label(key) == Some(value))),
        ready: count(&|pod| pod.ready()),
        available,
        terminating,
        ..Counts::default()
    };
    // Of pods that end one by one, the last one is told at once.
    let only_ending = Counts { terminating: set.status.terminating, ..counts } == set.status;
    let settled = replicas == set.replicas
        && available == set.replicas
        && !(only_ending && terminating.is_some_and(|count| count > 0));
    let is_first = set.status.observed != set.generation;
    // A very large set writes Pods in every round for minutes, so its status would never have its turn.
    let is_long = plan.writes.len() > BURST_MAX;
    if !settled && !is_long && failure.is_none() && plan.defers_status(ctx, is_first, STATUS_INTERVAL_MS) {
        return;
    }
    if counts.ready > counts.available {
        plan.again_in(pods::next_available_ms(ctx.now, set.min_ready_s, pods.iter().copied()));
    }
    if counts != set.status || failure.is_some() {
        plan.write(status_of(&set.object, with_status(tree, counts, failure)));
    }
}

/// The change of the condition `ReplicaFailure`.
enum Failure {
    Add(Tree),
    Clear,
}

fn failure(ctx: &Ctx<'_>, tree: &Tree) -> Option<Failure> {
    let had = condition(tree, "ReplicaFailure");
    match &ctx.history.last_fault {
        Some(why) if had.is_none() && ctx.history.failures > 1 => Some(Failure::Add(json!({
            "type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": why.to_string(),
            "lastTransitionTime": ctx.now.to_rfc3339(),
        }))),
        None if had.is_some() => Some(Failure::Clear),
        _ => None,
    }
}

fn with_status(mut tree: Tree, counts: Counts, failure: Option<Failure>) -> Tree {
    // Zeroes are left out, as Kubernetes leaves them out; `replicas` is required.
    meta::set(&mut tree, "status.replicas", counts.replicas);
    for (field, number) in [
        ("status.fullyLabeledReplicas", counts.fully_labeled),
        ("status.readyReplicas", counts.ready),
        ("status.availableReplicas", counts.available),
        ("status.observedGeneration", counts.observed),
    ] {
        meta::set_or_remove(&mut tree, field, (number != 0).then_some(number));
    }
    if let Some(terminating) = counts.terminating {
        meta::set(&mut tree, "status.terminatingReplicas", terminating);
    }
    match failure {
        Some(Failure::Add(condition)) => set_condition(&mut tree, condition),
        Some(Failure::Clear) => remove_condition(&mut tree, "ReplicaFailure"),
        None => {}
    }
    tree
}
