//! Judges API responses and logs.

use anyhow::{bail, ensure};
use serde_json::Value;
use std::collections::BTreeSet;

use super::fault::{AGENTS, SERVERS};

/// Checks that there is a leader, and that every server is a reachable voter.
pub(super) fn members_are_healthy(response: &Value) -> anyhow::Result<()> {
    ensure!(!response["leader"].is_null(), "there is no leader");
    for server in SERVERS {
        let member = list(&response["members"]).find(|member| member["name"] == server.to_string());
        let Some(member) = member else { bail!("{server} is not a member") };
        ensure!(member["reachable"] == true, "{server} is unreachable");
        ensure!(member["role"] == "leader" || member["role"] == "voter", "{server} has the role {}", member["role"]);
    }
    Ok(())
}

pub(super) fn nodes_are_ready(nodes: &Value) -> anyhow::Result<()> {
    for agent in AGENTS {
        let Some(node) = item(nodes, &agent.to_string()) else { bail!("{agent} has no Node") };
        let ready = list(&node["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
        let ready = ready.unwrap_or(&Value::Null);
        ensure!(ready["status"] == "True", "{agent} is not Ready: {}", ready["message"]);
    }
    Ok(())
}

/// Checks that the latest rollout is complete.
pub(super) fn deployment_is_available(deployment: &Value) -> anyhow::Result<()> {
    let (status, wanted) = (&deployment["status"], &deployment["spec"]["replicas"]);
    ensure!(status["observedGeneration"] == deployment["metadata"]["generation"], "the Deployment's status is stale");
    for field in ["replicas", "updatedReplicas", "availableReplicas"] {
        let count = status[field].as_u64().unwrap_or(0);
        ensure!(*wanted == count, "the Deployment has {count} `{field}` instead of {wanted}");
    }
    Ok(())
}

/// Checks that a Job has succeeded whose name is not in `earlier`.
pub(super) fn new_job_has_succeeded(jobs: &Value, earlier: &Value) -> anyhow::Result<()> {
    let is_new = |job: &&Value| job["metadata"]["name"].as_str().is_some_and(|name| item(earlier, name).is_none());
    let new: Vec<&Value> = list(&jobs["items"]).filter(is_new).collect();
    ensure!(!new.is_empty(), "the CronJob has created no new Job");
    ensure!(new.iter().any(|job| job["status"]["succeeded"] == 1), "no new Job of the CronJob has succeeded");
    Ok(())
}

/// Returns the acknowledged ConfigMaps that are missing or have the wrong content.
pub(super) fn lost_writes<'a>(config_maps: &Value, acknowledged: &'a [String]) -> Vec<&'a str> {
    let intact = list(&config_maps["items"]).filter(|item| item["data"]["name"] == item["metadata"]["name"]);
    let intact: BTreeSet<&str> = intact.filter_map(|item| item["metadata"]["name"].as_str()).collect();
    acknowledged.iter().map(String::as_str).filter(|name| !intact.contains(name)).collect()
}

/// Returns the location and message of the first panic in a log.
pub(super) fn first_panic(log: &str) -> Option<String> {
    let lines: Vec<&str> = log.lines().skip_while(|line| !line.contains("panicked at")).take(2).collect();
    (!lines.is_empty()).then(|| lines.join(" "))
}

pub(super) fn item<'a>(objects: &'a Value, name: &str) -> Option<&'a Value> {
    list(&objects["items"]).find(|item| item["metadata"]["name"] == name)
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Checks that `good` passes, and that each replacement of one value makes it fail.
    fn check(judge: impl Fn(&Value) -> anyhow::Result<()>, good: &Value, defects: &[(&str, Value)]) {
        judge(good).unwrap();
        for (pointer, value) in defects {
            let mut bad = good.clone();
            *bad.pointer_mut(pointer).unwrap() = value.clone();
            assert!(judge(&bad).is_err(), "{pointer}");
        }
    }

    #[test]
    fn an_unhealthy_member_is_found() {
        let members = SERVERS.map(|server| json!({"name": server.to_string(), "role": "voter", "reachable": true}));
        let defects = [
            ("/leader", Value::Null),
            ("/members/2", Value::Null),
            ("/members/1/reachable", json!(false)),
            ("/members/1/role", json!("learner")),
        ];
        check(members_are_healthy, &json!({"leader": 1, "members": members}), &defects);
    }

    #[test]
    fn a_node_that_is_not_ready_is_found() {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let nodes = AGENTS.map(|agent| json!({"metadata": {"name": agent.to_string()}, "status": status}));
        let defects = [("/items/0", Value::Null), ("/items/2/status/conditions/0/status", json!("Unknown"))];
        check(nodes_are_ready, &json!({"items": nodes}), &defects);
    }

    #[test]
    fn an_incomplete_rollout_is_found() {
        let status = json!({"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "availableReplicas": 3});
        let good = json!({"metadata": {"generation": 2}, "spec": {"replicas": 3}, "status": status});
        let defects = [
            ("/metadata/generation", json!(3)),
            ("/status/replicas", json!(4)),
            ("/status/availableReplicas", Value::Null),
        ];
        check(deployment_is_available, &good, &defects);
    }

    #[test]
    fn only_a_new_job_counts() {
        let job = |name: &str| json!({"metadata": {"name": name}, "status": {"succeeded": 1}});
        let (earlier, good) = (json!({"items": [job("old")]}), json!({"items": [job("old"), job("new")]}));
        let defects = [("/items/1", Value::Null), ("/items/1/status", Value::Null)];
        check(|jobs| new_job_has_succeeded(jobs, &earlier), &good, &defects);
    }

    #[test]
    fn missing_and_changed_writes_are_lost() {
        let items = [("a", "a"), ("b", "x"), ("unacknowledged", "unacknowledged")];
        let items = items.map(|(name, content)| json!({"metadata": {"name": name}, "data": {"name": content}}));
        assert_eq!(lost_writes(&json!({"items": items}), &["a", "b", "c"].map(String::from)), ["b", "c"]);
    }

    #[test]
    fn a_panic_is_found() {
        assert_eq!(first_panic("ready\nthread 'a' panicked at b:\nc\nd").unwrap(), "thread 'a' panicked at b: c");
        assert_eq!(first_panic("ready\n"), None);
    }
}
