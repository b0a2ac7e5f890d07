//! Decides whether a Pod that is not ready is still within the time that it may take to start.

use crate::code;
use crate::phrase::Phrase;
use dhow_api::{Tree, meta};
use dhow_types::Time;

/// The time for a step of the start for which the Pod states none, such as pulling its images or opening its port.
pub const STEP_MS: u64 = 60_000;
/// The time for each init container.
const INIT_MS: u64 = 300_000;
/// The time that a stop can take beyond the Pod's grace period.
const STOP_SLACK_MS: u64 = 10_000;
/// The reason of a container that ended with an agent that did not stop in order.
pub const LOST: &str = "ContainerStatusUnknown";
/// The reason of a Node's condition `Ready` after its agent has stopped in order. The next status replaces it.
pub const AGENT_STOPPED: &str = "AgentStopped";

/// Checks whether the Pod is starting for the first time, and has not used up its time for the present step.
pub fn is_in_time(pod: &Tree, now: Time) -> bool {
    let is_within = |since: Option<Time>, ms: u64| since.is_some_and(|since| now.ms_since(since) < ms);
    if let Some(wait) = meta::condition(pod, code::CONDITION).filter(|it| it["reason"] == code::WAITING) {
        return is_within(meta::time(wait, "lastTransitionTime"), code::WAIT_MAX_MS + STEP_MS);
    }
    let mut runs = false;
    let mut is_in_time = true;
    for (specs, statuses) in [("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")] {
        for status in pod["status"][statuses].as_array().into_iter().flatten().filter(|it| it["ready"] != true) {
            let Some(started) = meta::time(status, "state.running.startedAt") else { continue };
            let spec = pod["spec"][specs].as_array().into_iter().flatten().find(|spec| spec["name"] == status["name"]);
            let spec = spec.unwrap_or(&Tree::Null);
            let allowed_ms = probes_ms(spec).max(if specs == "containers" { STEP_MS } else { INIT_MS });
            runs = true;
            is_in_time &= is_within(Some(started), allowed_ms)
                && !has_been_ready(pod, started)
                && !was_overdue(pod, &status["lastState"]["terminated"], allowed_ms);
        }
    }
    let steps = meta::list(pod, "status.conditions").iter().filter_map(|it| meta::time(it, "lastTransitionTime"));
    if runs { is_in_time } else { is_within(steps.max().or(meta::creation_timestamp(pod)), STEP_MS) }
}

/// Returns the time that the slowest container of a Pod or a template has to become ready.
pub fn allowed_ms(pod: &Tree) -> u64 {
    let specs = ["spec.initContainers", "spec.containers"].into_iter().flat_map(|path| meta::list(pod, path));
    specs.map(probes_ms).fold(STEP_MS, u64::max)
}

/// Checks whether a Pod was already overdue before the last of several restarts, and has not been ready since.
///
/// This is no part of [`is_in_time`], because the time between the runs may be that of a node that was switched off.
pub fn has_outlasted_restarts(pod: &Tree) -> bool {
    let is_overdue = |status: &Tree| {
        let started = meta::time(status, "lastState.terminated.startedAt");
        let unready_ms = started.zip(readiness_changed(pod)).map_or(0, |(started, since)| started.ms_since(since));
        status["ready"] != true && meta::int(status, "restartCount") >= Some(2) && unready_ms > allowed_ms(pod)
    };
    meta::list(pod, "status.containerStatuses").iter().any(is_overdue)
}

/// Returns whether the `terminated` state of a container is due to the end of its agent.
pub fn ended_with_agent(end: &Tree) -> bool {
    end["reason"] == LOST || Phrase::AgentStopped.is_in(meta::text(end, "message"))
}

/// The condition changes after a container's start only if the Pod was ready in between.
fn has_been_ready(pod: &Tree, started: Time) -> bool {
    readiness_changed(pod).is_some_and(|changed| changed.ms_since(started) > 1000)
}

/// Checks whether a container's previous run had used up its time before its stop began. A restart then repairs
/// nothing until the Pod is ready.
fn was_overdue(pod: &Tree, run: &Tree, allowed_ms: u64) -> bool {
    let times = (meta::time(run, "startedAt"), meta::time(run, "finishedAt"), readiness_changed(pod));
    let (Some(started), Some(finished), Some(unready)) = times else { return false };
    let grace_s = pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(30);
    // The condition covers all containers, so the slowest one may have been the cause.
    let allowed_ms = allowed_ms.max(self::allowed_ms(pod));
    let overdue_ms = finished.ms_since(started).saturating_sub(allowed_ms).min(finished.ms_since(unready));
    // Nobody knows when a run ended that was lost with its node.
    run["reason"] != LOST && overdue_ms.saturating_sub(STOP_SLACK_MS) > grace_s.saturating_mul(1000)
}

fn readiness_changed(pod: &Tree) -> Option<Time> {
    meta::time(meta::condition(pod, "ContainersReady")?, "lastTransitionTime")
}

fn probes_ms(container: &Tree) -> u64 {
    probe_ms(&container["startupProbe"]).saturating_add(probe_ms(&container["readinessProbe"]))
}

/// Returns the time after which a probe that has never succeeded counts as failed.
fn probe_ms(probe: &Tree) -> u64 {
    let field = |name: &str, default: u64| probe[name].as_u64().unwrap_or(default);
    let attempts_s = field("periodSeconds", 10).saturating_mul(field("failureThreshold", 3));
    if probe.is_object() { attempts_s.saturating_add(field("initialDelaySeconds", 0)).saturating_mul(1000) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_start_has_the_time_that_its_probes_allow() {
        let at = |second: i64| Time::from_secs(second).to_rfc3339();
        let slow = json!({"startupProbe": {"failureThreshold": 30}});
        for (kind, spec, unready_at, age_s, expected) in [
            ("container", json!({}), 0, 59, true),
            ("container", json!({}), 0, 60, false),
            ("container", slow.clone(), 0, 299, true),
            ("container", slow.clone(), 0, 300, false),
            ("container", slow, 20, 30, false),
            ("container", json!({"readinessProbe": {"initialDelaySeconds": 90}}), 0, 100, true),
            ("initContainer", json!({}), 0, 299, true),
            ("initContainer", json!({}), 0, 300, false),
            ("none", json!({}), 10, 69, true),
            ("none", json!({}), 10, 70, false),
        ] {
            let pod = json!({"spec": {format!("{kind}s"): [spec]}, "status": {
                "conditions": [{"type": "ContainersReady", "lastTransitionTime": at(unready_at)}],
                format!("{kind}Statuses"): [{"state": {"running": {"startedAt": at(0)}}}],
            }});
            assert_eq!(is_in_time(&pod, Time::from_secs(age_s)), expected, "{age_s} {pod}");
        }
    }

    #[test]
    fn a_restart_gives_no_new_time_to_a_container_that_had_used_up_its_own() {
        let at = |second: i64| Time::from_secs(second).to_rfc3339();
        let plain = json!([{}]);
        let slow = json!([{"startupProbe": {"failureThreshold": 30}}]);
        let beside_slow = json!([{}, slow[0]]);
        for (why, specs, grace_s, unready_at, ended_at, reason, expected) in [
            ("it was never ready", &plain, 30, 0, 101, "Error", false),
            ("it was stopped during its start", &plain, 30, 0, 90, "Error", true),
            ("it was stopped during its slow start", &slow, 30, 0, 290, "Error", true),
            ("another container was still starting", &beside_slow, 30, 0, 290, "Error", true),
            ("it had become unready", &plain, 30, 500, 541, "Error", false),
            ("its stop made it unready", &plain, 30, 500, 532, "Error", true),
            ("its long stop made it unready", &plain, 300, 500, 802, "Error", true),
            ("it was ready after that run", &plain, 30, 990, 500, "Error", true),
            ("it lost power during its start", &plain, 30, 0, 999, "ContainerStatusUnknown", true),
        ] {
            let pod = json!({"spec": {"terminationGracePeriodSeconds": grace_s, "containers": specs}, "status": {
                "conditions": [{"type": "ContainersReady", "lastTransitionTime": at(unready_at)}],
                "containerStatuses": [{
                    "state": {"running": {"startedAt": at(1000)}},
                    "lastState": {"terminated": {"startedAt": at(0), "finishedAt": at(ended_at), "reason": reason}},
                }],
            }});
            assert_eq!(is_in_time(&pod, Time::from_secs(1005)), expected, "{why}");
        }
    }
}
