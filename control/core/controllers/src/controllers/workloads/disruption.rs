//! PodDisruptionBudgets: computes how many Pods may be evicted. Each eviction decrements that number itself.

use crate::cache::{Cache, Seen};
use crate::conditions::{condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Budget, Deployment, Pod, ReplicaSet, custom_scale, resource};
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::Time;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Time for which an evicted pod counts as gone although its deletion has not been seen.
const DELETION_MS: u64 = 120_000;

pub(crate) const CONTROLLER: Controller = Controller { name: "controllermanager", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::BUDGETS) {
        wake(seen.key.clone());
        return;
    }
    let (old, new) = seen.views::<Pod>();
    let health = |pod: &Arc<Pod>| (pod.ready(), pod.deleting(), Arc::clone(&pod.object.index.labels));
    if old.map(health) == new.map(health) {
        return;
    }
    for budget in cache.all::<Budget>(&seen.key.namespace) {
        if [old, new].into_iter().flatten().any(|pod| budget.selector.matches_labels(&pod.object.index.labels)) {
            wake(budget.object.key.clone());
        }
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(budget) = ctx.cache.get::<Budget>(key).filter(|budget| !budget.object.index.deleting) else {
        return plan;
    };
    let pods = ctx.cache.pods_selected(&key.namespace, &budget.selector);
    if pods.is_empty() {
        plan.notes.push(Note::normal(&budget.object, "NoPods", "No matching pods found"));
    }
    let disrupted = disrupted(ctx.now, budget, &pods, &mut plan);
    let is_healthy = |pod: &&&Arc<Pod>| {
        pod.ready() && !pod.deleting() && !disrupted.contains_key(&*pod.object.key.name) && !ctx.cache.is_extra(pod)
    };
    let healthy = length(pods.iter().filter(is_healthy).count());
    let expected = if budget.needs_scale() { scale(ctx.cache, &pods) } else { Ok(length(pods.len())) };
    let old = budget.object.tree();
    let mut tree = old.clone();
    match expected {
        Ok(expected) => {
            let desired = budget.desired(expected);
            let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
            for (field, number) in [
                ("status.currentHealthy", healthy),
                ("status.desiredHealthy", desired),
                ("status.expectedPods", expected),
                ("status.disruptionsAllowed", allowed),
                ("status.observedGeneration", budget.generation),
            ] {
                meta::set(&mut tree, field, number);
            }
            let (status, reason) = if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
            tell(&mut tree, ctx.now, budget.generation, (status, reason, ""));
        }
        // Nothing is evicted while it is not known how many pods there should be.
        Err(why) => {
            meta::set(&mut tree, "status.disruptionsAllowed", 0);
            tell(&mut tree, ctx.now, budget.generation, ("False", "SyncFailed", &why));
            plan.notes.push(Note::warning(
                &budget.object,
                "CalculateExpectedPodCountFailed",
                format!("Failed to calculate the number of expected pods: {why}"),
            ));
        }
    }
    if disrupted.is_empty() {
        meta::remove(&mut tree, "status.disruptedPods");
    } else {
        let times: BTreeMap<&str, String> = disrupted.iter().map(|(pod, at)| (*pod, at.to_rfc3339())).collect();
        meta::set(&mut tree, "status.disruptedPods", json!(times));
    }
    if tree != old {
        plan.write(Write::UpdateStatus { tree });
    }
    plan
}

/// The pods that are about to be deleted by an eviction, and since when.
fn disrupted<'a>(now: Time, budget: &'a Budget, pods: &[&Arc<Pod>], plan: &mut Plan) -> BTreeMap<&'a str, Time> {
    let mut disrupted = BTreeMap::new();
    for (name, at) in &budget.disrupted {
        let Some(pod) = pods.iter().find(|pod| *pod.object.key.name == **name && !pod.deleting()) else { continue };
        let left_ms = (*at + DELETION_MS).ms_since(now);
        if left_ms == 0 {
            let key = &budget.object.key;
            let words = format!("Pod was expected by PDB {}/{} to be deleted but it wasn't", key.namespace, key.name);
            plan.notes.push(Note::warning(&pod.object, "NotDeleted", words));
            continue;
        }
        plan.again_in(left_ms);
        disrupted.insert(name.as_str(), *at);
    }
    disrupted
}

/// Returns the expected number of pods: the sum of their controllers' replicas. Pods without a controller do not
/// count.
fn scale(cache: &Cache, pods: &[&Arc<Pod>]) -> Result<i64, String> {
    let mut scales: BTreeMap<&str, i64> = BTreeMap::new();
    for pod in pods {
        let Some(uid) = pod.controller.as_deref().filter(|uid| !scales.contains_key(uid)) else { continue };
        let unknown = || format!("found no controllers for pod {:?}", &*pod.object.key.name);
        let owner = top(cache, cache.by_uid(uid).ok_or_else(unknown)?);
        let replicas = match custom_scale(cache.kinds(), owner) {
            Some((_, scale)) => meta::int(&owner.tree(), &scale.spec_replicas),
            None => meta::int(&owner.part("spec"), "replicas"),
        };
        let replicas = replicas.ok_or_else(unknown)?;
        // Several replica sets of one deployment count once.
        scales.insert(&owner.index.uid, replicas);
        if owner.index.uid != uid {
            scales.insert(uid, 0);
        }
    }
    Ok(scales.into_values().sum())
}

/// The deployment of a replica set, or the controller itself.
fn top<'a>(cache: &'a Cache, owner: &'a Arc<Object>) -> &'a Arc<Object> {
    let deployment = cache.get::<ReplicaSet>(&owner.key).and_then(|set| cache.by_uid(set.controller.as_ref()?));
    deployment.filter(|found| cache.get::<Deployment>(&found.key).is_some()).unwrap_or(owner)
}

fn tell(tree: &mut Tree, now: Time, generation: i64, (status, reason, message): (&str, &str, &str)) {
    const KIND: &str = "DisruptionAllowed";
    let old = condition(tree, KIND).filter(|old| meta::text(old, "status") == status);
    let since = old.map(|old| meta::text(old, "lastTransitionTime").to_owned());
    set_condition(
        tree,
        json!({"type": KIND, "status": status, "reason": reason, "message": message,
        "observedGeneration": generation, "lastTransitionTime": since.unwrap_or_else(|| now.to_rfc3339())}),
    );
}

fn length(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}
