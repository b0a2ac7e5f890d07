//! Decides whether the rollout of a workload is complete.

use super::objects::images_of;
use dhow_health::code;
use serde_json::Value as Tree;

/// Checks for a kind whose rollout can be awaited.
pub fn is_workload(object: &Tree) -> bool {
    let kinds = ["Deployment", "StatefulSet", "DaemonSet"];
    object["apiVersion"] == "apps/v1" && kinds.iter().any(|kind| object["kind"] == *kind)
}

/// Checks that all Pods are up to date and available. A rollout that waits for the user counts as complete.
pub fn is_complete(workload: &Tree) -> bool {
    let spec = &workload["spec"];
    let status = &workload["status"];
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let strategy = &spec["updateStrategy"];
    let is_partitioned = strategy["rollingUpdate"]["partition"].as_i64() > Some(0);
    if spec["paused"] == true || strategy["type"] == "OnDelete" || is_partitioned {
        return true;
    }
    let (wanted, fields) = match spec["replicas"].as_i64() {
        Some(replicas) => (replicas, ["replicas", "updatedReplicas", "availableReplicas"]),
        None => {
            (count("desiredNumberScheduled"), ["currentNumberScheduled", "updatedNumberScheduled", "numberAvailable"])
        }
    };
    Some(count("observedGeneration")) >= workload["metadata"]["generation"].as_i64()
        && fields.into_iter().all(|field| count(field) == wanted)
}

/// Checks that a Pod has the images of a workload's template. It may have more, which a webhook added.
pub fn has_images_of(workload: &Tree, pod: &Tree) -> bool {
    images_of(&workload["spec"]["template"]).all(|wanted| images_of(pod).any(|image| image == wanted))
}

/// Checks that a Pod is ready and not terminating.
pub fn is_serving(pod: &Tree) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null() && dhow_api::meta::is_ready(pod)
}

/// Checks that a Pod was created to replace one on quick code. It is no part of a rollout.
pub fn replaces_quick_code(pod: &Tree) -> bool {
    dhow_api::meta::annotation(pod, code::REPLACES).is_some()
}

/// Explains the delay of a Pod that waits for optimized code.
pub fn code_wait(pod: &Tree) -> Option<String> {
    let name = dhow_api::meta::name(pod);
    let max_s = code::WAIT_MAX_MS / 1000;
    (dhow_api::meta::condition(pod, code::CONDITION)?["reason"] == code::WAITING)
        .then(|| format!("Pod {name} waits up to {max_s} s for optimized code, while the old Pods serve"))
}

/// The statuses of a Pod's init containers and containers.
pub fn container_statuses(pod: &Tree) -> impl Iterator<Item = &Tree> {
    ["initContainerStatuses", "containerStatuses"]
        .into_iter()
        .filter_map(|list| pod["status"][list].as_array())
        .flatten()
}

/// Checks that a container of a Pod is running.
pub fn is_running(pod: &Tree) -> bool {
    container_statuses(pod).any(|status| status["state"]["running"].is_object())
}

/// Checks that a container of a Pod has ended with an error, which a Job may retry.
pub fn has_crashed(pod: &Tree) -> bool {
    let is_error = |state: &Tree| state["terminated"]["exitCode"].as_i64().is_some_and(|code| code != 0);
    container_statuses(pod).any(|status| is_error(&status["state"]) || is_error(&status["lastState"]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_container_that_cannot_start_has_neither_run_nor_crashed() {
        let ended = |code: u8| json!({"terminated": {"exitCode": code}});
        for (status, expected) in [
            (json!({"state": {"waiting": {"reason": "CreateContainerConfigError"}}}), (false, false)),
            (json!({"state": {"running": {}}}), (true, false)),
            (json!({"state": ended(0)}), (false, false)),
            (json!({"state": ended(1)}), (false, true)),
            (json!({"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ended(1)}), (false, true)),
        ] {
            let pod = json!({"status": {"containerStatuses": [status]}});
            assert_eq!((is_running(&pod), has_crashed(&pod)), expected, "{pod}");
        }
    }

    #[test]
    fn a_rollout_is_complete_when_only_new_available_pods_remain() {
        let deployment = |observed: u8, [all, updated, available]: [u8; 3]| {
            json!({"metadata": {"generation": 2}, "spec": {"replicas": 1}, "status": {"observedGeneration": observed,
                "replicas": all, "updatedReplicas": updated, "availableReplicas": available}})
        };
        let daemons = |updated: u8| {
            json!({"metadata": {"generation": 1}, "status": {"observedGeneration": 1, "desiredNumberScheduled": 2,
                "currentNumberScheduled": 2, "updatedNumberScheduled": updated, "numberAvailable": 2}})
        };
        for (workload, expected) in [
            (deployment(2, [1, 1, 1]), true),
            (deployment(1, [1, 1, 1]), false),
            (deployment(2, [2, 1, 1]), false),
            (deployment(2, [1, 1, 0]), false),
            (daemons(2), true),
            (daemons(1), false),
            (json!({"spec": {"replicas": 1, "paused": true}}), true),
        ] {
            assert_eq!(is_complete(&workload), expected, "{workload}");
        }
    }
}
