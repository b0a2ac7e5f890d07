//! Derives the status of the objects that configure the API server itself: FlowSchemas and ServiceCIDRs.
//!
//! The functions return the next form of an object. The leader writes it and asks again after every change.

use crate::fairness::FLOW_RESOURCES;
use crate::view::View;
use crate::write::{DEFAULT_SERVICE_CIDR, Part, SERVICE_CIDRS, ServiceRanges};
use dhow_api::field::quote;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::Time;
use serde_json::json;

/// The resources whose changes can make an [`Update`] necessary.
pub const SOURCES: [&str; 3] = [FLOW_RESOURCES[0], FLOW_RESOURCES[1], SERVICE_CIDRS];

/// Keeps a ServiceCIDR while Services have addresses from it.
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// The time that a deleted ServiceCIDR stays in any case: a write that was planned before may still allocate from it.
const DELETION_GRACE_MS: u64 = 10_000;

/// The next form of an object, and the part of it that changes.
pub type Update = (Tree, Part);

/// Returns the updates that are due.
pub fn plan_updates(view: &dyn View, ranges: &ServiceRanges, now: Time) -> Vec<Update> {
    let schemas = view.list(FLOW_RESOURCES[0]).into_iter().filter_map(|schema| flow_schema(schema.tree(), view, now));
    // Start-up maintains the default one.
    let further = view.list(SERVICE_CIDRS).into_iter().filter(|cidr| *cidr.key.name != *DEFAULT_SERVICE_CIDR);
    schemas.chain(further.filter_map(|cidr| service_cidr(cidr.tree(), view, ranges, now))).collect()
}

/// Whether updates can become due without a change of [`SOURCES`], because a ServiceCIDR waits for its Services to go.
pub fn is_waiting(view: &dyn View) -> bool {
    view.list(SERVICE_CIDRS).iter().any(|cidr| cidr.index.deleting)
}

fn flow_schema(tree: Tree, view: &dyn View, now: Time) -> Option<Update> {
    let level = meta::text(&tree, "spec.priorityLevelConfiguration.name");
    let (status, reason, verb) = match view.get(&Key::new(FLOW_RESOURCES[1], "", level)) {
        Some(_) => ("False", "Found", "exists"),
        None => ("True", "NotFound", "does not exist"),
    };
    let message = format!("The PriorityLevelConfiguration {} {verb}", quote(level));
    with_condition(tree, json!({"type": "Dangling", "status": status, "reason": reason, "message": message}), now)
}

fn service_cidr(mut tree: Tree, view: &dyn View, ranges: &ServiceRanges, now: Time) -> Option<Update> {
    let mut finalizers = meta::list(&tree, "metadata.finalizers").to_vec();
    let is_protected = finalizers.iter().any(|name| name == FINALIZER);
    match meta::deletion_timestamp(&tree) {
        None if is_protected => {
            let condition = match ranges.faults(&tree, view).first() {
                Some(fault) => ready("False", "Invalid", &fault.to_string()),
                None => ready("True", "", "Service addresses are allocated from this range"),
            };
            return with_condition(tree, condition, now);
        }
        None => finalizers.push(FINALIZER.into()),
        Some(_) if !is_protected => return None,
        Some(_) if ranges.is_needed(&tree, view) => {
            let why =
                "Services still have addresses from this range: delete them, or cover them with another ServiceCIDR";
            return with_condition(tree, ready("False", "Terminating", why), now);
        }
        Some(deleted) if now < deleted + DELETION_GRACE_MS => return None,
        Some(_) => finalizers.retain(|name| name != FINALIZER),
    }
    meta::set(&mut tree, "metadata.finalizers", finalizers);
    Some((tree, Part::Main))
}

fn ready(status: &str, reason: &str, message: &str) -> Tree {
    json!({"type": "Ready", "status": status, "reason": reason, "message": message})
}

/// Replaces the condition of the same type; `None` if it says the same already.
fn with_condition(mut tree: Tree, mut wanted: Tree, now: Time) -> Option<Update> {
    let mut conditions = meta::list(&tree, "status.conditions").to_vec();
    let at = conditions.iter().position(|condition| condition["type"] == wanted["type"]);
    let is_same = |field: &str| at.is_some_and(|at| meta::text(&conditions[at], field) == meta::text(&wanted, field));
    if ["status", "reason", "message"].into_iter().all(is_same) {
        return None;
    }
    wanted["lastTransitionTime"] = now.to_rfc3339().into();
    match at {
        Some(at) => conditions[at] = wanted,
        None => conditions.push(wanted),
    }
    meta::set(&mut tree, "status.conditions", conditions);
    Some((tree, Part::Status))
}
