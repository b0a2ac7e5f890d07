//! Eviction: a deletion that the Pod's disruption budget must allow. The budget is charged in the same transaction, so
//! two evictions cannot both use the last allowed disruption.

use super::admission::volumes::last_copy;
use super::consult::{self, SubresourceWrite};
use super::{Context, Name, Plan, Reply, delete, encode, existing};
use crate::options::{self, DeleteOptions, Disruption};
use crate::request::Query;
use dhow_api::kinds::{Kind, Subresource};
use dhow_api::selector::LabelSelector;
use dhow_api::status::{ApiError, Cause, Details, Reason, success};
use dhow_api::{Tree, meta};
use dhow_state::{Expect, Object, Op};
use serde_json::json;
use std::sync::Arc;

/// Where disruption budgets are stored.
const BUDGETS: &str = "poddisruptionbudgets.policy";
/// Evictions that a budget may have allowed without having seen their pods go.
const DISRUPTED_MAX: usize = 2000;
/// When to ask again if the budget is not up to date.
const RETRY_S: u32 = 10;

/// Plans an eviction.
pub fn evict(
    ctx: &Context<'_>,
    kind: &Kind,
    name: Name<'_>,
    eviction: &Tree,
    query: &Query<'_>,
) -> Result<Plan, ApiError> {
    let given = meta::name(eviction);
    if !given.is_empty() && given != name.name {
        return Err(ApiError::bad_request("name in URL does not match name in Eviction object"));
    }
    let asked = SubresourceWrite { subresource: Subresource::Eviction, name, scales: None, new: eviction };
    let eviction = &*consult::below(ctx, kind, asked)?;
    let mut options: DeleteOptions = options::delete_options(query, meta::at(eviction, "deleteOptions"))?;
    options.disruption =
        Some(Disruption { reason: "EvictionByEvictionAPI".into(), message: "Eviction API: evicting".into() });
    // Webhooks have been asked about the eviction, which is no deletion to them.
    let ctx = Context { dry_run: ctx.dry_run || options.dry_run, ..ctx.unasked() };
    let pod = existing(&ctx, kind, name)?;
    last_copy::check_eviction(ctx.view, &pod)?;
    let charge = charge(&ctx, &pod)?;
    let mut plan = delete(&ctx, kind, name, &options)?;
    plan.reply = Reply::Tree(success(&Details::default()));
    plan.code = 201;
    Ok(plan.with(charge.into_iter().collect()))
}

/// What the eviction of a pod does to its disruption budget; an error if the budget does not allow it.
fn charge(ctx: &Context<'_>, pod: &Object) -> Result<Option<Op>, ApiError> {
    let status = pod.part("status");
    // These serve nobody any more, or not yet.
    if pod.index.deleting || matches!(meta::text(&status, "phase"), "Succeeded" | "Failed" | "Pending" | "") {
        return Ok(None);
    }
    let budgets = ctx.view.list_in(BUDGETS, &pod.key.namespace);
    let mut budgets = budgets.into_iter().filter(|budget| selects(budget, pod));
    let Some(budget) = budgets.next() else { return Ok(None) };
    if budgets.next().is_some() {
        let words = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        return Err(ApiError::new(500, Reason::InternalError, words));
    }
    let mut tree = budget.tree();
    let number = |field: &str| meta::int(&tree, field).unwrap_or(0);
    let healthy = number("status.currentHealthy");
    let desired = number("status.desiredHealthy");
    if !is_ready(&status) {
        // It does not count as healthy, so its end disrupts nothing.
        let always = meta::text(&tree, "spec.unhealthyPodEvictionPolicy") == "AlwaysAllow";
        if always || (healthy >= desired && desired > 0) {
            return Ok(None);
        }
    }
    let name = &budget.key.name;
    if number("status.observedGeneration") < meta::generation(&tree) {
        return Err(refused(RETRY_S, format!("The disruption budget {name} is still being processed by the server.")));
    }
    let allowed = number("status.disruptionsAllowed");
    if allowed <= 0 {
        return Err(refused(0, why_not(&tree, name, healthy, desired)));
    }
    if meta::map(&tree, "status.disruptedPods").is_some_and(|pods| pods.len() > DISRUPTED_MAX) {
        let why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        return Err(ApiError::refused(BUDGETS, name, why));
    }
    meta::set(&mut tree, "status.disruptionsAllowed", allowed - 1);
    let mut pods = meta::at(&tree, "status.disruptedPods").cloned().unwrap_or_else(|| json!({}));
    pods[&*pod.key.name] = ctx.now.to_rfc3339().into();
    meta::set(&mut tree, "status.disruptedPods", pods);
    let key = budget.key.clone();
    let expect = Expect::At(budget.revision);
    Ok(Some(Op::Put { key, value: encode(&tree)?, expect, expires: None }))
}

fn selects(budget: &Arc<Object>, pod: &Object) -> bool {
    let spec = budget.part("spec");
    let selector = meta::at(&spec, "selector").and_then(|selector| LabelSelector::from_tree(selector).ok());
    selector.is_some_and(|selector| selector.matches_labels(&pod.index.labels))
}

fn is_ready(status: &Tree) -> bool {
    let is_ready = |it: &Tree| meta::text(it, "type") == "Ready" && meta::text(it, "status") == "True";
    meta::list(status, "conditions").iter().any(is_ready)
}

fn why_not(budget: &Tree, name: &str, healthy: i64, desired: i64) -> String {
    let conditions = meta::list(budget, "status.conditions").iter();
    let mut told = conditions.filter(|it| meta::text(it, "reason") == "SyncFailed").map(|it| meta::text(it, "message"));
    match told.next() {
        Some(why) => {
            format!("The disruption budget {name} does not allow evicting pods currently because it failed sync: {why}")
        }
        None if healthy <= desired => {
            format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently")
        }
        None => format!("The disruption budget {name} does not allow evicting pods currently"),
    }
}

fn refused(retry_after_s: u32, why: String) -> ApiError {
    let cause = Cause { reason: "DisruptionBudget".into(), message: why, field: String::new() };
    let details = Details {
        causes: vec![cause],
        retry_after_seconds: (retry_after_s > 0).then_some(retry_after_s),
        ..Details::default()
    };
    let words = "Cannot evict pod as it would violate the pod's disruption budget.";
    ApiError::new(429, Reason::TooManyRequests, words).with_details(details)
}
