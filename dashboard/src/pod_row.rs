//! Reduces a Pod to the few fields that lists show.

use crate::outbox::Item;
use dhow_api::kinds::POD;
use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde::Serialize;
use serde_json::json;

/// Waiting reasons of a container that is starting normally.
const STARTING: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];
/// Digits of the time that a CronJob appends to the names of its Jobs.
const CRON_DIGITS: usize = 8;
/// The length to which nodes cut the name of a workload.
const WORKLOAD_NAME_BYTES_MAX: usize = 253;

/// `PodRow` of `protocol.ts`.
#[derive(Serialize)]
pub(crate) struct PodRow<'a> {
    uid: &'a str,
    namespace: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    node: &'a str,
    status: Tree,
    health: &'static str,
    ready: u32,
    containers: u32,
    restarts: u32,
    created: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<Tree>,
    workload: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

impl<'a> PodRow<'a> {
    pub(crate) fn of(pod: &'a Tree) -> Self {
        // The cells of `kubectl get pods`: the name, `1/2`, the status, and `3 (5m ago)`.
        let cells = POD.cells(pod, Time::from_ms(0));
        let number = |cell: usize, at: usize| {
            cells[cell].as_str().and_then(|text| text.split(['/', ' ']).nth(at)?.parse().ok()).unwrap_or(0)
        };
        let reason = failure_reason(pod);
        let health = match meta::text(pod, "status.phase") {
            "Succeeded" => "done",
            _ if reason.is_some() => "failing",
            _ if !meta::is_deleting(pod) && meta::condition(pod, "Ready").is_some_and(|it| it["status"] == "True") => {
                "ok"
            }
            _ => "progressing",
        };
        Self {
            uid: meta::uid(pod),
            namespace: meta::namespace(pod),
            name: meta::name(pod),
            node: meta::text(pod, "spec.nodeName"),
            status: cells[2].clone(),
            health,
            ready: number(1, 0),
            containers: number(1, 1),
            restarts: number(3, 0),
            created: meta::creation_timestamp(pod).map_or(0, Time::as_ms),
            owner: meta::controller_of(pod).map(|it| json!({"kind": it.kind, "name": it.name, "uid": it.uid})),
            workload: workload(pod),
            reason,
        }
    }

    pub(crate) fn item(&self) -> Item {
        Item::new(self.uid, self)
    }
}

/// Returns the name under which nodes count a Pod's traffic: that of its Deployment, CronJob or other controller.
pub(crate) fn workload(pod: &Tree) -> String {
    let Some(owner) = meta::controller_of(pod) else { return meta::name(pod).to_owned() };
    let is_generated = |suffix: &str| match owner.kind.as_str() {
        "Job" => suffix.len() == CRON_DIGITS && suffix.bytes().all(|byte| byte.is_ascii_digit()),
        _ => meta::label(pod, "pod-template-hash") == Some(suffix),
    };
    let parent = owner.name.rsplit_once('-').filter(|(_, suffix)| is_generated(suffix));
    cut_name(parent.map_or(owner.name.as_str(), |(name, _)| name))
}

/// Limits the name of a workload. The API accepts owner references with names of any length.
pub(crate) fn cut_name(name: &str) -> String {
    name[..name.floor_char_boundary(WORKLOAD_NAME_BYTES_MAX)].to_owned()
}

/// Returns the statuses of a Pod's init containers and containers.
pub(crate) fn statuses(pod: &Tree) -> impl Iterator<Item = &Tree> {
    meta::list(pod, "status.initContainerStatuses").iter().chain(meta::list(pod, "status.containerStatuses"))
}

/// Returns the word with which a Pod's status reports a failure. The diagnosis explains it.
fn failure_reason(pod: &Tree) -> Option<&str> {
    let phase = meta::text(pod, "status.phase");
    if meta::is_deleting(pod) || phase == "Succeeded" {
        return None;
    }
    let unschedulable = meta::condition(pod, "PodScheduled").filter(|it| it["reason"] == "Unschedulable");
    let failed = (phase == "Failed").then(|| &pod["status"]);
    // An agent before 0.5 has only the second condition.
    let work = meta::condition(pod, "dhow.dev/WorkFailing").or(meta::condition(pod, "dhow.dev/RequestsFailing"));
    let evicted = failed.filter(|status| status["reason"].is_string());
    unschedulable
        .or(evicted)
        .or_else(|| statuses(pod).find_map(failed_state))
        .or(failed)
        .or(work.filter(|it| it["status"] == "True"))
        .map(|source| source["reason"].as_str().unwrap_or("Failed"))
}

fn failed_state(status: &Tree) -> Option<&Tree> {
    match status["state"].get("terminated") {
        Some(ended) => (meta::int(ended, "exitCode") != Some(0)).then_some(ended),
        None => status["state"].get("waiting").filter(|waiting| !STARTING.contains(&meta::text(waiting, "reason"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_says_why_a_pod_fails() {
        let container = |state: Tree, last: Tree| {
            let status = json!({"name": "c", "restartCount": 2, "state": state, "lastState": {"terminated": last}});
            json!({"phase": "Running", "containerStatuses": [status]})
        };
        let waiting = |reason: &str| json!({"waiting": {"reason": reason, "message": "wait"}});
        let trap = json!({"reason": "Error", "exitCode": 134, "message": "wasm trap"});
        let unschedulable = json!({"type": "PodScheduled", "reason": "Unschedulable", "message": "no room"});
        for (status, health, reason) in [
            (json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}), "ok", Tree::Null),
            (json!({"phase": "Succeeded"}), "done", Tree::Null),
            (container(waiting("ContainerCreating"), Tree::Null), "progressing", Tree::Null),
            (container(waiting("CrashLoopBackOff"), trap), "failing", json!("CrashLoopBackOff")),
            (container(waiting("ErrImagePull"), Tree::Null), "failing", json!("ErrImagePull")),
            (json!({"phase": "Pending", "conditions": [unschedulable]}), "failing", json!("Unschedulable")),
            (json!({"phase": "Failed", "reason": "Evicted", "message": "low on disk"}), "failing", json!("Evicted")),
        ] {
            let row = json!(PodRow::of(&json!({"metadata": {"name": "p"}, "status": status})));
            assert_eq!((&row["health"], &row["reason"]), (&json!(health), &reason), "{status}");
        }
    }

    #[test]
    fn a_workload_is_named_as_nodes_name_it() {
        for (kind, owner, expected) in [
            ("ReplicaSet", "web-api-5d8f", "web-api"),
            ("ReplicaSet", "web-api", "web-api"),
            ("Job", "report-29000000", "report"),
            ("Job", "report-2", "report-2"),
            ("StatefulSet", "db", "db"),
        ] {
            let owners = json!([{"kind": kind, "name": owner, "controller": true}]);
            let pod = json!({"metadata": {"labels": {"pod-template-hash": "5d8f"}, "ownerReferences": owners}});
            assert_eq!(workload(&pod), expected);
        }
    }
}
