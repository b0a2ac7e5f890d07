//! Tests of entries that the API adds to lists that clients replace.

use super::*;

#[test]
fn a_pod_with_tolerations_of_its_own_can_be_applied_again() {
    let mut cluster = Cluster::new();
    let tolerations = json!([{"key": "gpu", "operator": "Exists", "effect": "NoSchedule"}]);
    let mut manifest = pod("p");
    manifest["spec"]["tolerations"] = tolerations.clone();
    let created = cluster.create("pods", manifest).unwrap();
    assert_eq!(meta::list(&created, "spec.tolerations").len(), 3);
    let again = cluster.patch("pods", "p", PatchType::Strategic, json!({"spec": {"tolerations": tolerations}}));
    assert_eq!(again.unwrap(), created);
}

#[test]
fn a_taint_that_drives_pods_away_says_since_when() {
    let mut cluster = Cluster::new();
    cluster.create("nodes", json!({"metadata": {"name": "n"}})).unwrap();
    let mut taint = |taints: Tree| {
        cluster.now = cluster.now + 60_000;
        let node = cluster.merge("nodes", "n", json!({"spec": {"taints": taints}})).unwrap();
        let since = |taint: &Tree| meta::text(taint, "timeAdded").to_owned();
        meta::list(&node, "spec.taints").iter().map(since).collect::<Vec<_>>()
    };
    let (first, second) = (json!({"key": "a", "effect": "NoExecute"}), json!({"key": "b", "effect": "NoExecute"}));
    assert_eq!(taint(json!([first, {"key": "c", "effect": "NoSchedule"}])), ["2026-01-01T12:01:00Z", ""]);
    assert_eq!(taint(json!([second, first])), ["2026-01-01T12:02:00Z", "2026-01-01T12:01:00Z"]);
    let new = cluster.create("nodes", json!({"metadata": {"name": "m"}, "spec": {"taints": [first]}})).unwrap();
    assert_eq!(meta::text(&meta::list(&new, "spec.taints")[0], "timeAdded"), "2026-01-01T12:02:00Z");
}

#[test]
fn a_pod_that_is_held_back_says_why() {
    let mut cluster = Cluster::new();
    let mut gated = pod("p");
    gated["spec"]["schedulingGates"] = json!([{"name": "ex.io/quota"}]);
    let created = cluster.create("pods", gated).unwrap();
    let reasons = meta::list(&created, "status.conditions").iter().map(|condition| meta::text(condition, "reason"));
    assert_eq!(reasons.collect::<Vec<_>>(), ["SchedulingGated"]);
}
