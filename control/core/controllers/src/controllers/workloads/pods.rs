//! Creates and deletes the Pods of workloads: builds them from a template with deterministic names, and deletes the
//! least needed first.

use crate::cache::Cache;
use crate::controllers::scaling::vertical;
use crate::events::Note;
use crate::io::{Propagation, Series, Write};
use crate::plan::{Ctx, Plan, Planned, delete, names_from};
use crate::views::{Node, Phase, Pod, controller_ref, resource};
use dhow_api::{Tree, meta};
use dhow_fleet::Version;
use dhow_health::phrase::Phrase;
use dhow_state::{Key, Object};
use dhow_types::{Rng, Time};
use serde_json::json;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// About what looking at one object costs, when thousands are looked at: most of it is fetched from memory.
const COST_PER_OBJECT_US: u64 = 2;

/// The least time between a pod and the one that replaces it if it failed: a node that refuses it would be asked without
/// end.
pub(super) const FAILED_BACKOFF_MS: u64 = 10_000;

/// The first release whose agents report [`NotListening`](dhow_health::clients::Doubt::NotListening).
const REPORTS_LISTENERS: &str = "0.7.0";

/// About what a round costs that looks at so many pods or other objects, and changes none of them. A round that brings its
/// owner forward is worth its cost, and the next one is waited for.
pub(crate) fn cost_us(objects: usize) -> u64 {
    (objects as u64).saturating_mul(COST_PER_OBJECT_US)
}

/// A pod of `owner` from a template, without a name.
pub(crate) fn from_template(owner: &Object, template: &Tree) -> Tree {
    let mut metadata = json!({"name": "", "namespace": &*owner.key.namespace});
    metadata["generateName"] = meta::derived_name(&owner.key.name, "-").into();
    for field in ["labels", "annotations", "finalizers"] {
        if let Some(value) = meta::at(template, "metadata").and_then(|metadata| meta::at(metadata, field)) {
            metadata[field] = value.clone();
        }
    }
    metadata["ownerReferences"] = json!([controller_ref(owner)]);
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
        "spec": meta::at(template, "spec").cloned().unwrap_or(Tree::Null),
    });
    vertical::apply_recommendation(owner, &mut pod);
    pod
}

/// Gives the names of an owner's new pods. The same sight gives the same names, so that an attempt whose result was
/// lost makes no second pod; a change among the pods, or a refusal, gives new ones.
pub(super) struct Names<'a> {
    ctx: &'a Ctx<'a>,
    owner: &'a Object,
    rng: Rng,
    taken: BTreeSet<String>,
}

impl<'a> Names<'a> {
    pub(super) fn new(ctx: &'a Ctx<'a>, owner: &'a Object) -> Self {
        let sight = ctx.cache.group_revision(&owner.index.uid).max(owner.revision);
        let words = [sight.0.to_le_bytes(), u64::from(ctx.history.failures).to_le_bytes()];
        let rng = names_from(owner.index.uid.bytes().chain(words.into_iter().flatten()));
        Self { ctx, owner, rng, taken: BTreeSet::new() }
    }

    /// A free name that begins with `prefix`, within 63 characters, so that the names of its claims fit too.
    pub(super) fn next(&mut self, prefix: &str) -> String {
        let prefix = &prefix[..prefix.floor_char_boundary(63 - 5)];
        loop {
            let name = format!("{prefix}{}", self.rng.name_suffix(5));
            let key = Key::new(resource::PODS, Arc::clone(&self.owner.key.namespace), name.as_str());
            if self.ctx.cache.object(&key).is_none() && self.taken.insert(name.clone()) {
                return name;
            }
        }
    }
}

/// Plans the creation of a pod, and what its owner says about it.
pub(super) fn create(owner: &Arc<Object>, tree: Tree, plan: &mut Plan) {
    let done = Note::normal(owner, "SuccessfulCreate", format!("Created pod: {}", meta::name(&tree)));
    let refused = Note::warning(owner, "FailedCreate", Phrase::PodRefused.to_string());
    plan.writes.push(Planned { write: Write::Create { tree }, done: Some(done), refused: Some(refused) });
}

/// Plans the creation of pods that differ in nothing but their names.
pub(super) fn create_many(ctx: &Ctx<'_>, owner: &Arc<Object>, tree: Tree, count: usize, plan: &mut Plan) {
    let count = count.min(crate::weight::pods_max(&tree));
    let series = Arc::new(Series { tree, first: OnceLock::new() });
    let mut names = Names::new(ctx, owner);
    let prefix = format!("{}-", owner.key.name);
    for _ in 0..count {
        let name: Arc<str> = names.next(&prefix).into();
        let done = Note::normal(owner, "SuccessfulCreate", format!("Created pod: {name}"));
        let refused = Note::warning(owner, "FailedCreate", Phrase::PodRefused.to_string());
        let write = Write::CreateLike { series: Arc::clone(&series), name };
        plan.writes.push(Planned { write, done: Some(done), refused: Some(refused) });
    }
}

/// Plans the deletion of a pod, and what its owner says about it.
pub(super) fn remove(owner: &Arc<Object>, pod: &Pod, plan: &mut Plan) {
    let note = Note::normal(owner, "SuccessfulDelete", format!("Deleted pod: {}", pod.object.key.name));
    plan.write_noted(delete(&pod.object, Propagation::Background), note);
}

/// The pods that are missed least: those without a node, not yet running, not ready, cheap to delete, crowded on one
/// node, ready for the shortest time, often restarted, youngest.
pub(super) fn least_needed<'a>(now: Time, pods: &[&'a Arc<Pod>], count: usize) -> Vec<&'a Arc<Pod>> {
    let mut crowd: BTreeMap<&str, i64> = BTreeMap::new();
    for pod in pods {
        if let Some(node) = &pod.node {
            *crowd.entry(node.as_str()).or_default() += 1;
        }
    }
    let rank = |pod: &'a Arc<Pod>| {
        let phase = match pod.phase {
            Phase::Pending => 0,
            Phase::Unknown => 1,
            _ => 2,
        };
        let neighbours = pod.node.as_ref().and_then(|node| crowd.get(node.as_str())).copied().unwrap_or(0);
        let ready_ms = pod.ready_since.map_or(0, |since| now.ms_since(since));
        (
            (pod.node.is_some(), phase, pod.ready(), pod.deletion_cost, Reverse(neighbours)),
            (magnitude(ready_ms), Reverse(pod.restarts), magnitude(now.ms_since(pod.created))),
            &*pod.object.key.name,
        )
    };
    let mut ranked: Vec<_> = pods.iter().map(|pod| (rank(pod), *pod)).collect();
    if count < ranked.len() {
        ranked.select_nth_unstable_by(count, |one, other| one.0.cmp(&other.0));
        ranked.truncate(count);
    }
    ranked.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    ranked.into_iter().map(|(_, pod)| pod).collect()
}

/// Ages are compared by their order of magnitude, so that the choice among pods of one rollout is not always the same.
fn magnitude(ms: u64) -> u32 {
    u64::BITS - (ms / 1000).leading_zeros()
}

/// Milliseconds until the next ready pod counts as available.
pub(super) fn next_available_ms<'a>(now: Time, min_ready_s: i64, pods: impl Iterator<Item = &'a Arc<Pod>>) -> u64 {
    let wait = u64::try_from(min_ready_s).unwrap_or(0).saturating_mul(1000);
    let left = |pod: &Arc<Pod>| {
        let at = pod.ready_since? + wait;
        (at > now).then(|| at.ms_since(now))
    };
    pods.filter_map(left).min().unwrap_or(0).max(1)
}

/// Returns whether a Pod's node would report that it does not listen on its ports.
pub(super) fn reports_listeners(cache: &Cache, pod: &Pod) -> bool {
    let first: Version = REPORTS_LISTENERS.parse().expect("the constant is a version");
    let node = pod.node.as_ref().and_then(|name| cache.named::<Node>(name.as_str()));
    node.and_then(|node| node.agent.report.as_ref()).is_some_and(|report| report.version >= first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views;
    use bytes::Bytes;
    use dhow_state::Object;
    use dhow_types::Revision;

    fn pod(name: &str, spec: Tree, status: Tree, annotations: Tree) -> Arc<Pod> {
        let tree = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "d", "uid": name,
            "creationTimestamp": "2026-01-01T00:00:00Z", "annotations": annotations}, "spec": spec, "status": status});
        let bytes = Bytes::from(tree.to_string());
        let object = Arc::new(Object::restore(Key::new("pods", "d", name), Revision(1), bytes).unwrap());
        match views::view(&object) {
            views::View::Pod(pod) => pod,
            _ => unreachable!("a pod was parsed"),
        }
    }

    #[test]
    fn the_pods_that_are_missed_least_go_first() {
        let ready = |since: &str| {
            json!({"phase": "Running", "conditions":
                [{"type": "Ready", "status": "True", "lastTransitionTime": since}]})
        };
        let on = json!({"nodeName": "n1"});
        let none = json!({});
        let other = json!({"nodeName": "n2"});
        let cheap = json!({"controller.kubernetes.io/pod-deletion-cost": "-5"});
        let restarted = json!({"phase": "Running", "containerStatuses": [{"restartCount": 3}], "conditions":
            [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:10Z"}]});
        let pods = [
            pod("g-lone", other, ready("2026-01-01T00:00:10Z"), none.clone()),
            pod("f-long-ready", on.clone(), ready("2026-01-01T00:00:10Z"), none.clone()),
            pod("e-restarted", on.clone(), restarted, none.clone()),
            pod("d-cheap", on.clone(), ready("2026-01-01T00:00:10Z"), cheap),
            pod("c-running", on.clone(), json!({"phase": "Running"}), none.clone()),
            pod("b-pending", on, json!({"phase": "Pending"}), none.clone()),
            pod("a-unassigned", none.clone(), json!({"phase": "Pending"}), none),
        ];
        let all: Vec<&Arc<Pod>> = pods.iter().collect();
        let now = Time::parse("2026-01-01T01:00:00Z").unwrap();
        let wanted = ["a-unassigned", "b-pending", "c-running", "d-cheap", "e-restarted", "f-long-ready", "g-lone"];
        for count in 0..=wanted.len() {
            let order = least_needed(now, &all, count).into_iter().map(|pod| &*pod.object.key.name);
            assert_eq!(order.collect::<Vec<_>>(), wanted[..count]);
        }
    }
}
