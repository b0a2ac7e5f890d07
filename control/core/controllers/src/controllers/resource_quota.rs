//! ResourceQuotas: computes a namespace's usage of the resources that its quotas limit.
//!
//! Admission adds the usage of a new object in the transaction that creates it. This controller subtracts deleted
//! objects and computes the initial usage of a new quota.

mod tally;

pub(crate) use tally::Tally;

use crate::cache::{Cache, Seen};
use crate::controllers::workloads::pods::cost_us;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Pod, Quota, resource};
use dhow_api::{Tree, meta};
use dhow_state::Key;
use serde_json::json;
use std::sync::Arc;

/// Between two writes of a quota: each follows a count of all objects that it limits.
const INTERVAL_MS: u64 = 1_000;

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
    let tally = ctx.tally.unwrap_or(&Tally::default()).updated(ctx.cache, quota, &tree, ctx.now);
    if tally.is_partial {
        return Plan { tally: Some(tally), again_in_ms: Some(1), ..plan };
    }
    let used = tally.used();
    plan.cost_us = cost_us(tally.len());
    plan.tally = Some(tally);
    let used = used.iter().map(|(name, amount)| (name.clone(), amount.to_canonical().into()));
    let used = used.collect::<serde_json::Map<String, Tree>>();
    let status = json!({"hard": meta::at(&tree, "spec.hard"), "used": used});
    if meta::at(&tree, "status") != Some(&status) {
        meta::set(&mut tree, "status", status);
        plan.write(Write::UpdateStatus { tree });
    }
    plan
}
