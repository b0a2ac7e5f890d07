//! Reduces a Pod to the few fields that lists show, including why it fails.

use crate::outbox::Item;
use dhow_api::kinds::{POD, pod_requests};
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde::Serialize;
use serde_json::json;

/// Maximum characters of a problem's message in a row. The Pod's own page shows all of it.
const MESSAGE_CHARS_MAX: usize = 400;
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
    cpu: Option<i128>,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory: Option<i128>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Problem<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Problem<'a> {
    reason: &'a str,
    message: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    container: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    exit_code: Option<i64>,
}

impl<'a> PodRow<'a> {
    pub(crate) fn of(pod: &'a Tree) -> Self {
        // The cells of `kubectl get pods`: the name, `1/2`, the status, and `3 (5m ago)`.
        let cells = POD.cells(pod, Time::from_ms(0));
        let number = |cell: usize, at: usize| {
            cells[cell].as_str().and_then(|text| text.split(['/', ' ']).nth(at)?.parse().ok()).unwrap_or(0)
        };
        let problem = problem(pod);
        let health = match meta::text(pod, "status.phase") {
            "Succeeded" => "done",
            _ if problem.is_some() => "failing",
            _ if !meta::is_deleting(pod) && condition(pod, "Ready").is_some_and(|it| it["status"] == "True") => "ok",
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
            cpu: requested(pod, "cpu").map(|amount| amount.milli()),
            memory: requested(pod, "memory").map(|amount| amount.value()),
            problem,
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

pub(crate) fn condition<'a>(pod: &'a Tree, name: &str) -> Option<&'a Tree> {
    meta::list(pod, "status.conditions").iter().find(|condition| condition["type"] == name)
}

fn requested(pod: &Tree, resource: &str) -> Option<Quantity> {
    let of = |tree: &Tree| Quantity::parse(tree["resources"]["requests"][resource].as_str()?).ok();
    let inits = meta::list(pod, "spec.initContainers").iter().map(|init| (init["restartPolicy"].as_str(), of(init)));
    of(&pod["spec"]).or_else(|| pod_requests::effective(inits, meta::list(pod, "spec.containers").iter().map(of)))
}

fn problem(pod: &Tree) -> Option<Problem<'_>> {
    let phase = meta::text(pod, "status.phase");
    if meta::is_deleting(pod) || phase == "Succeeded" {
        return None;
    }
    let unschedulable = condition(pod, "PodScheduled").filter(|it| it["reason"] == "Unschedulable");
    let failed = (phase == "Failed").then(|| &pod["status"]);
    // Dhow sets this condition on a Pod that runs but fails its requests.
    let is_warning = |it: &&Tree| meta::text(it, "type") == "dhow.dev/RequestsFailing" && it["status"] == "True";
    let of_pod = |source| Problem { exit_code: None, ..described(source, "") };
    let evicted = failed.filter(|status| status["reason"].is_string());
    unschedulable
        .or(evicted)
        .map(of_pod)
        .or_else(|| statuses(pod).find_map(container_problem))
        .or_else(|| failed.or_else(|| meta::list(pod, "status.conditions").iter().find(is_warning)).map(of_pod))
}

fn container_problem(status: &Tree) -> Option<Problem<'_>> {
    let (name, waiting) = (meta::text(status, "name"), &status["state"]["waiting"]);
    match (meta::text(waiting, "reason"), status["state"].get("terminated")) {
        (_, Some(ended)) => (meta::int(ended, "exitCode") != Some(0)).then(|| described(ended, name)),
        // The back-off's own message says only how long it lasts.
        (reason @ "CrashLoopBackOff", _) => {
            let last = &status["lastState"]["terminated"];
            let mut problem = described(last, name);
            if problem.message.is_empty() && problem.reason == "OOMKilled" {
                problem.message = "OOMKilled: the container exceeded its memory limit".to_owned();
            }
            Some(Problem { reason, ..problem })
        }
        (reason, _) => (!STARTING.contains(&reason)).then(|| described(waiting, name)),
    }
}

/// Reads the fields that conditions, container states and a Pod's status have in common.
fn described<'a>(source: &'a Tree, container: &'a str) -> Problem<'a> {
    Problem {
        reason: source["reason"].as_str().unwrap_or("Failed"),
        message: meta::text(source, "message").chars().take(MESSAGE_CHARS_MAX).collect(),
        container,
        exit_code: meta::int(source, "exitCode"),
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
        for (status, health, problem) in [
            (json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}), "ok", Tree::Null),
            (json!({"phase": "Succeeded"}), "done", Tree::Null),
            (container(waiting("ContainerCreating"), Tree::Null), "progressing", Tree::Null),
            (
                container(waiting("CrashLoopBackOff"), trap),
                "failing",
                json!({"reason": "CrashLoopBackOff", "message": "wasm trap", "container": "c", "exitCode": 134}),
            ),
            (
                container(waiting("ErrImagePull"), Tree::Null),
                "failing",
                json!({"reason": "ErrImagePull", "message": "wait", "container": "c"}),
            ),
            (
                json!({"phase": "Pending", "conditions": [unschedulable]}),
                "failing",
                json!({"reason": "Unschedulable", "message": "no room"}),
            ),
            (
                json!({"phase": "Failed", "reason": "Evicted", "message": "low on disk"}),
                "failing",
                json!({"reason": "Evicted", "message": "low on disk"}),
            ),
        ] {
            let row = json!(PodRow::of(&json!({"metadata": {"name": "p"}, "status": status})));
            assert_eq!((&row["health"], &row["problem"]), (&json!(health), &problem), "{status}");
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
