//! What the controllers of AgentUpdates and DaemonSets share: the Sites as input to the waves, and their reports.

use crate::cache::Cache;
use crate::conditions::{condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Plan, Planned};
use crate::views::{Node, Site};
use dhow_api::field::Fault;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::{Phase, Status, Window};
use dhow_state::Object;
use dhow_types::Time;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the name of a node's Site, if that exists.
pub(crate) fn site_of<'a>(cache: &Cache, node: &'a Node) -> Option<&'a str> {
    node.site().filter(|_| cache.profile_of(node).is_some())
}

/// Returns the update windows, by Site.
pub(crate) fn windows(cache: &Cache) -> BTreeMap<&str, &Window> {
    cache.all::<Site>("").filter_map(|site| Some((&*site.name, site.window.as_ref()?))).collect()
}

/// Reports settings that did not pass admission, because an earlier release stored them.
pub(crate) fn report_faults(status: &mut Status, faults: &[Fault]) {
    if let Some(fault) = faults.first() {
        (status.phase, status.message) = (Phase::Blocked, fault.to_string());
    }
}

/// Sets the condition that is true once the rollout is complete.
pub(crate) fn set_summary(tree: &mut Tree, kind: &str, status: &Status, now: Time) {
    let truth = if status.phase == Phase::Complete { "True" } else { "False" };
    let unchanged = condition(tree, kind).filter(|old| meta::text(old, "status") == truth);
    let since = unchanged.and_then(|old| meta::time(old, "lastTransitionTime")).unwrap_or(now);
    set_condition(
        tree,
        json!({"type": kind, "status": truth, "reason": status.phase.as_str(), "message": status.message,
            "lastTransitionTime": since.to_rfc3339()}),
    );
}

/// Writes a status, with an event if the rollout has entered a phase that an administrator should know of.
pub(crate) fn write_status(object: &Arc<Object>, tree: Tree, before: Phase, status: &Status, plan: &mut Plan) {
    let message = status.message.clone();
    let done = match status.phase {
        phase if phase == before => None,
        Phase::Halted => Some(Note::warning(object, "RolloutHalted", message)),
        Phase::Blocked => Some(Note::warning(object, "RolloutBlocked", message)),
        Phase::AwaitingApproval => Some(Note::normal(object, "RolloutAwaitingApproval", message)),
        Phase::Undoing => Some(Note::normal(object, "RolloutUndoing", message)),
        Phase::Complete => Some(Note::normal(object, "RolloutComplete", message)),
        Phase::Progressing | Phase::Observing | Phase::Waiting | Phase::Paused => None,
    };
    plan.writes.push(Planned { write: Write::UpdateStatus { tree }, done, refused: None });
}
