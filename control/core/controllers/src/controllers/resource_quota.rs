//! ResourceQuotas: computes a namespace's usage of the resources that its quotas limit.
//!
//! Admission adds the usage of a new object in the transaction that creates it. This controller subtracts deleted
//! objects and computes the initial usage of a new quota.

use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Pod, Quota, resource};
use dhow_api::kinds::pod_requests::Amounts as _;
use dhow_api::quantity::Quantity;
use dhow_api::quota::{self, Usage};
use dhow_api::{Tree, meta};
use dhow_state::Key;
use serde_json::json;
use std::sync::Arc;

/// Between two writes of a quota: each follows a count of all objects that it limits.
const INTERVAL_MS: u64 = 1_000;
/// About what it costs to read one object whole.
const COST_PER_OBJECT_US: u64 = 20;

pub(crate) const CONTROLLER: Controller = Controller { name: "resourcequota-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::QUOTAS) {
        wake(seen.key.clone());
    }
    if changes_use(seen) {
        let quotas = cache.all::<Quota>(&seen.key.namespace);
        let quotas = quotas.filter(|quota| quota.resources.contains(&*seen.key.resource));
        quotas.for_each(|quota| wake(quota.object.key.clone()));
    }
}

/// Whether an object may count for more or less than before. Most changes of pods tell only how they are.
fn changes_use(seen: &Seen) -> bool {
    // A change of the spec, such as `activeDeadlineSeconds`, can move a Pod to another scope.
    let counted = |pod: &Arc<Pod>| (pod.phase.is_terminal(), pod.deleting(), pod.requests.clone(), pod.generation);
    match seen.views::<Pod>() {
        (None, None) => {
            let has_amounts = seen.is(resource::CLAIMS) || seen.is(resource::SERVICES);
            has_amounts || seen.old.is_none() || seen.new.is_none()
        }
        (old, new) => old.map(counted) != new.map(counted),
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(quota) = ctx.cache.get::<Quota>(key).filter(|quota| !quota.object.index.deleting) else { return plan };
    if let Some(ms) = ctx.hold_ms(INTERVAL_MS) {
        plan.again_in(ms);
        return plan;
    }
    let mut tree = quota.object.tree();
    let used = count(ctx, quota, &tree, &mut plan);
    let used = used.iter().map(|(name, amount)| (name.clone(), amount.to_canonical().into()));
    let used = used.collect::<serde_json::Map<String, Tree>>();
    let status = json!({"hard": meta::at(&tree, "spec.hard"), "used": used});
    if meta::at(&tree, "status") != Some(&status) {
        meta::set(&mut tree, "status", status);
        plan.write(Write::UpdateStatus { tree });
    }
    plan
}

/// What is used of all that a quota limits.
fn count(ctx: &Ctx<'_>, quota: &Quota, tree: &Tree, plan: &mut Plan) -> Usage {
    let hard = meta::map(tree, "spec.hard").into_iter().flatten();
    let mut used: Usage = hard.map(|(name, _)| (name.clone(), Quantity::from_milli(0))).collect();
    for resource in &quota.resources {
        for object in ctx.cache.all_of(resource, &quota.object.key.namespace) {
            plan.cost_us += COST_PER_OBJECT_US;
            let object = object.tree();
            if quota::counts(tree, resource, &object) {
                let needs = quota::usage(resource, &object, ctx.now);
                used.add(&needs.into_iter().filter(|(name, _)| used.contains_key(name)).collect());
            }
        }
    }
    used
}
