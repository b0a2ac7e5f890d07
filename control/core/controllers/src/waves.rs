//! Code that the controllers of AgentUpdates and DaemonSets share: reads Sites and Pods for the waves, and writes their status.

use crate::cache::Cache;
use crate::conditions::{condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Ctx, Plan, Planned};
use crate::views::{ConditionStatus, Node, Pod, Site};
use dhow_api::field::Fault;
use dhow_api::{Tree, meta, site};
use dhow_fleet::waves::{Activity, Phase, Status, Window};
use dhow_health::start::{LOST, ended_with_agent, is_in_time};
use dhow_state::Object;
use dhow_types::Time;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The interval at which a rollout looks at Pods whose state changes with time alone.
pub(crate) const POLL_MS: u64 = 5_000;
/// The time in which a node that is back reports its Pods, and in which a Pod shows the faults that it had before.
const RETURN_MS: u64 = 60_000;
/// The reason of a Pod's condition `Ready`, and then of its waiting containers, when the agent stops in order.
const AGENT_STOPPED: &str = "AgentStopped";

/// Returns the name of a node's Site, if that exists.
pub(crate) fn site_of<'a>(cache: &Cache, node: &'a Node) -> Option<&'a str> {
    node.site().filter(|_| cache.profile_of(node).is_some())
}

/// Returns whether a node's Site keeps its versions.
pub(crate) fn is_held(cache: &Cache, node: &Node) -> bool {
    node.site().and_then(|name| cache.named::<Site>(name)).is_some_and(|site| site.is_held)
}

/// Returns the update windows, by Site.
pub(crate) fn windows(cache: &Cache) -> BTreeMap<&str, &Window> {
    cache.all::<Site>("").filter_map(|site| Some((&*site.name, site.window.as_ref()?))).collect()
}

/// Returns whether a Pod that should keep running fails its work, or has had its time to become ready.
pub(crate) fn is_unhealthy(ctx: &Ctx<'_>, pod: &Pod) -> bool {
    if pod.ready() {
        return pod.is_failing;
    }
    let tree = pod.object.tree();
    should_run(&tree) && (pod.restarts > 0 || !is_in_time(&tree, ctx.now))
}

fn should_run(pod: &Tree) -> bool {
    matches!(meta::text(pod, "spec.restartPolicy"), "" | "Always") && !is_waiting(pod, site::WAITING_FOR_SCHEDULE)
}

pub(crate) fn is_waiting(pod: &Tree, reason: &str) -> bool {
    meta::list(pod, "status.containerStatuses").iter().any(|status| status["state"]["waiting"]["reason"] == reason)
}

/// Returns what a Pod shows about the last shutdown of its node's agent. `pause_ms` is that of the rollout.
pub(crate) fn activity(ctx: &Ctx<'_>, node: &Node, pod: &Pod, pause_ms: u64) -> Activity {
    let is_within = |since: Option<Time>, ms: u64| since.is_some_and(|since| ctx.now.ms_since(since) < ms);
    if pod.ready() {
        // A node's clock may be ahead.
        let since = pod.ready_since.filter(|since| pod.restarts > 0 && *since <= ctx.now + RETURN_MS);
        return if is_within(since, pause_ms.min(RETURN_MS)) { Activity::Recovering } else { Activity::Running };
    }
    let tree = pod.object.tree();
    if is_waiting(&tree, AGENT_STOPPED) || condition(&tree, "Ready").is_some_and(|it| it["reason"] == AGENT_STOPPED) {
        return Activity::Stopped;
    } else if node.ready != Some(ConditionStatus::True) || !should_run(&tree) || is_waiting(&tree, "CrashLoopBackOff") {
        return Activity::Running;
    }
    let statuses = meta::list(&tree, "status.containerStatuses").iter();
    let end = statuses.filter_map(|it| meta::at(it, "lastState.terminated")).find(|end| ended_with_agent(end));
    let is_starting = is_within(ctx.cache.ready_seen(&node.object.key.name), RETURN_MS)
        || (end.is_some() && is_in_time(&tree, ctx.now));
    match end {
        _ if !is_starting => Activity::Running,
        Some(end) if end["reason"] != LOST => Activity::Stopped,
        _ => Activity::Recovering,
    }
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
