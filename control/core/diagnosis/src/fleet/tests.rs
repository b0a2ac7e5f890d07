use super::{Fleet, KINDS, Node, State};
use crate::{Gap, Page, Snapshot};
use dhow_api::Tree;
use dhow_fleet::{REPORT_ANNOTATION, REQUEST_ANNOTATION};
use dhow_types::Time;
use serde_json::json;

/// Builds the view at noon. Kinds that `objects` lacks are forbidden.
fn view(objects: &Tree) -> Tree {
    let mut cluster = Snapshot::new(Time::parse("2026-01-01T12:00:00Z").unwrap(), None, Err(Gap::NotFound));
    for (kind, _) in KINDS {
        let list = objects.get(kind.name).map(|items| json!({"metadata": {}, "items": items}).to_string());
        let pages = list.map(|list| vec![Page::parse(kind, kind.versions[0], list.as_bytes()).unwrap()]);
        cluster.add(kind, pages.ok_or(Gap::Forbidden));
    }
    json!(Fleet::of(&cluster))
}

fn node(name: &str, site: &str, ready: &str, version: &str) -> Tree {
    let report = json!({"version": version, "installed": "1.0.0"}).to_string();
    json!({"metadata": {"name": name, "labels": {"dhow.dev/site": site}, "annotations": {REPORT_ANNOTATION: report}},
        "status": {"conditions": [{"type": "Ready", "status": ready}]}})
}

fn status(phase: &str) -> Tree {
    json!({"phase": phase, "record": {"format": 1, "revision": "2.0.0", "completed": ["1.0.0"], "waves": [["a"], []]}})
}

#[test]
fn a_node_shows_the_pod_that_it_keeps() {
    let mut keeper = node("a1", "a", "True", "1.0.0");
    let kept = json!([{"namespace": "a", "daemonSet": "till", "pod": "x", "revision": "2", "images": ["till:2"]}]);
    keeper["metadata"]["annotations"][dhow_fleet::restore::KEPT] = kept.to_string().into();
    let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "till", "uid": "1", "controller": true});
    let fleet = view(&json!({
        "Node": [keeper],
        "DaemonSet": [{"metadata": {"name": "till", "namespace": "a", "uid": "1"}}],
        "Pod": [{"metadata": {"name": "p", "namespace": "a", "uid": "p", "resourceVersion": "1", "ownerReferences": [owner]},
            "spec": {"nodeName": "a1", "containers": [{"name": "main", "image": "till:1"}]},
            "status": {"phase": "Running", "conditions": [{"type": "dhow.dev/Withheld", "status": "True"}]}}],
    }));
    let shown = &fleet["sites"][0]["nodes"][0]["applications"];
    assert_eq!(*shown, json!([{"name": "a/till", "version": "till:2", "healthy": false, "kept": true}]));
}

#[test]
fn a_site_sums_up_its_nodes() {
    let lease = |name: &str, time: &str| json!({"metadata": {"name": name, "namespace": "kube-node-lease"}, "spec": {"renewTime": time}});
    let window = json!({"start": "22:00", "end": "04:00", "timeZone": "UTC"});
    let pod = |node: &str, image: &str, ready: &str| {
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "till", "uid": "1", "controller": true});
        json!({"metadata": {"name": node, "namespace": "a", "uid": node, "resourceVersion": "1", "ownerReferences": [owner]},
            "spec": {"nodeName": node, "containers": [{"name": "main", "image": image}]},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]}})
    };
    let fleet = view(&json!({
        "Pod": [pod("a1", "till:2", "False"), pod("a2", "till:1", "True"), pod("b1", "till:1", "True")],
        "Node": [node("a1", "a", "True", "2.0.0"), node("a2", "a", "Unknown", "1.0.0"), node("b1", "b", "True", "1.0.0")],
        "Lease": [lease("a1", "2026-01-01T11:59:50Z"), lease("a2", "2026-01-01T09:00:00Z")],
        "Site": [{"metadata": {"name": "c"}, "spec": {"updateWindow": window, "holdUpdates": true}}],
        "AgentUpdate": [{"metadata": {"name": "x"}, "spec": {"version": "2.0.0"}, "status": status("Observing")}],
        "DaemonSet": [{"metadata": {"name": "till", "namespace": "a", "uid": "1"}}],
    }));
    let summary = |site: &Tree| json!([site["online"], site["versions"], site["lastContact"], site["rollouts"]]);
    let sites = &fleet["sites"];
    assert_eq!(summary(&sites[0]), json!([1, {"1.0.0": 1, "2.0.0": 1}, "2026-01-01T11:59:50Z", ["agents/x (wave 1)"]]));
    assert_eq!(summary(&sites[1]), json!([1, {"1.0.0": 1}, null, []]));
    assert_eq!(sites[0]["applications"], json!({"a/till": {"till:1": 1, "till:2": 1}}));
    assert_eq!(
        sites[0]["nodes"][0]["applications"],
        json!([{"name": "a/till", "version": "till:2", "healthy": false}])
    );
    assert_eq!((&sites[1]["held"], &sites[2]["held"]), (&Tree::Null, &json!(true)));
    assert_eq!(sites[1]["nodes"][0]["state"], "Waiting");
    assert!(sites[2]["window"].as_str().unwrap().starts_with("closed: 22:00"), "{}", sites[2]);
    assert_eq!((fleet["rollouts"].as_array().unwrap().len(), &fleet["unread"]), (1, &json!([])));
}

#[test]
fn a_user_of_one_namespace_sees_its_rollouts_and_their_operations() {
    for (phase, generation, operations) in [
        ("Progressing", 0, json!(["pause", "undo"])),
        ("AwaitingApproval", 0, json!(["approve", "pause", "undo"])),
        ("Halted", 0, json!(["resume", "undo"])),
        ("Halted", 1, json!([])),
        ("Complete", 0, json!(["undo"])),
    ] {
        let fleet = view(&json!({"DaemonSet": [{
            "metadata": {"name": "x", "namespace": "a", "generation": generation},
            "status": {"conditions": [{"type": "WavesRecord", "message": status(phase).to_string()}]},
        }]}));
        assert_eq!(fleet["rollouts"][0]["operations"], operations, "{phase}");
        assert_eq!(fleet["unread"][0]["what"], "agentupdates, sites, nodes, leases, pods");
    }
}

#[test]
fn the_state_of_a_node_follows_its_report() {
    let failure = |attempt: u64, retrying: bool| json!({"version": "2.0.0", "attempt": attempt, "reason": "Exited", "message": "", "retrying": retrying});
    for (field, value, wanted, expected) in [
        ("phase", json!("Trial"), "2.0.0", State::Trial),
        ("unable", json!("Embedded"), "2.0.0", State::OutOfDate),
        ("unable", json!("Embedded"), "1.0.0", State::Current),
        ("phase", json!("Idle"), "0.9.0", State::Newer),
        ("failure", failure(7, false), "2.0.0", State::Failed),
        ("failure", failure(7, true), "2.0.0", State::Retrying),
        ("failure", failure(6, false), "2.0.0", State::Waiting),
        ("failure", failure(7, false), "1.0.0", State::Current),
        ("version", json!("malformed"), "2.0.0", State::OutOfDate),
    ] {
        let report = json!({"version": "1.0.0", "installed": "1.0.0", field: value}).to_string();
        let request = json!({"version": wanted, "attempt": 7}).to_string();
        let node = json!({"metadata": {"annotations": {REPORT_ANNOTATION: report, REQUEST_ANNOTATION: request}}});
        assert_eq!(Node::of(&node, None).state, expected, "{node}");
    }
}

#[test]
fn an_agent_that_was_rolled_back_by_hand_is_not_shown_as_updated() {
    let annotations = json!({REPORT_ANNOTATION: r#"{"version": "0.4.1", "installed": "0.4.0"}"#});
    for (suffix, expected) in [("", "0.3 or older"), (".0.1.0", "0.3 or older"), (".0.4.2", "0.4.1")] {
        let status = json!({"nodeInfo": {"kubeletVersion": format!("v1.36.0+dhow{suffix}")}});
        let node = json!({"metadata": {"annotations": annotations}, "status": status});
        assert_eq!(Node::of(&node, None).version, expected);
    }
}
