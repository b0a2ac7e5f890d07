//! Tests of which fields a status write changes and which it preserves.

use super::*;

#[test]
fn a_status_and_the_rest_do_not_touch_each_other() {
    let mut cluster = Cluster::new();
    let created = cluster.create("pods", pod("p")).unwrap();
    let kind = Kinds::built_in().by_group_resource("pods").unwrap();
    let name = Name { namespace: "default", name: "p" };
    let mut new = created.clone();
    new["status"] = json!({"phase": "Running"});
    new["spec"]["containers"][0]["image"] = "other".into();
    let updated = cluster.run(|ctx| update_part(ctx, kind, name, new, Part::Status)).unwrap();
    assert_eq!(meta::text(&updated, "status.phase"), "Running");
    assert_eq!(updated["spec"], created["spec"]);
    let mut new = updated.clone();
    new["status"] = json!({"phase": "Failed"});
    new["metadata"]["labels"] = json!({"a": "b"});
    let updated = cluster.update("pods", "p", new).unwrap();
    assert_eq!(meta::text(&updated, "status.phase"), "Running");
    assert_eq!(meta::label(&updated, "a"), Some("b"));
}

#[test]
fn what_a_binding_and_a_status_leave_alone_keeps_its_text() {
    let mut cluster = Cluster::new();
    let mut odd = cluster.create("pods", pod("p")).unwrap();
    odd["spec"]["x-unknown"] = serde_json::from_str(r#"{"b": 1.50, "a": "\u00e9"}"#).unwrap();
    cluster.store("pods", "p", &odd);
    let (kind, name) = (&dhow_api::kinds::POD, Name { namespace: "default", name: "p" });
    let binding = json!({"metadata": {"annotations": {"a/b": "c"}}, "target": {"name": "n1"}});
    cluster.run(|ctx| bind(ctx, kind, name, &binding)).unwrap();
    let body = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    let patch = Patch { ty: PatchType::Strategic, body: &body, validation: Validation::Strict, of: Part::Status };
    cluster.dry_run = true;
    let would_be = cluster.run(|ctx| super::patch(ctx, kind, name, patch)).unwrap();
    assert_eq!(meta::text(&cluster.get("pods", "p").unwrap(), "status.phase"), "Pending");
    cluster.dry_run = false;
    let mut now = cluster.run(|ctx| super::patch(ctx, kind, name, patch)).unwrap();
    let text = cluster.state.get(&Key::new("pods", "default", "p")).unwrap().json().clone();
    assert!(String::from_utf8_lossy(&text).contains(r#""x-unknown":{"b":1.50,"a":"é"}"#), "{text:?}");
    assert_eq!(meta::text(&now, "spec.nodeName"), "n1");
    assert_eq!(meta::annotation(&now, "a/b"), Some("c"));
    let conditions: Vec<&str> =
        meta::list(&now, "status.conditions").iter().map(|condition| meta::text(condition, "type")).collect();
    assert_eq!(conditions, ["Ready", "PodScheduled"]);
    assert_eq!(now["status"]["conditions"][1]["observedGeneration"], 1);
    assert_eq!(meta::text(&now, "status.qosClass"), "BestEffort");
    meta::set_resource_version(&mut now, meta::resource_version(&would_be));
    assert_eq!(now, would_be);
}

#[test]
fn a_status_may_take_the_last_finalizer_away() {
    let mut cluster = Cluster::new();
    let mut held = pod("p");
    held["metadata"]["finalizers"] = json!(["ex.io/f"]);
    cluster.create("pods", held).unwrap();
    let mut going = cluster.delete("pods", "p", &DeleteOptions::default()).unwrap();
    meta::remove(&mut going, "metadata.finalizers");
    let name = Name { namespace: "default", name: "p" };
    let last = cluster.run(|ctx| update_part(ctx, &dhow_api::kinds::POD, name, going.clone(), Part::Status)).unwrap();
    assert_eq!((cluster.get("pods", "p"), &last["spec"]), (None, &going["spec"]));
}

#[test]
fn a_status_that_was_taken_away_is_not_written_again() {
    let mut cluster = Cluster::new();
    cluster.create("services", service("s", json!({}))).unwrap();
    let (kind, name) =
        (Kinds::built_in().by_group_resource("services").unwrap(), Name { namespace: "default", name: "s" });
    let body = json!({"status": null});
    let patch = Patch { ty: PatchType::Merge, body: &body, validation: Validation::Strict, of: Part::Status };
    let mut take = || cluster.run(|ctx| super::patch(ctx, kind, name, patch)).unwrap();
    assert_eq!(take(), take());
}

#[test]
fn a_status_brings_no_metadata_in_that_others_could_not() {
    let mut cluster = Cluster::new();
    let mut new = cluster.create("pods", pod("p")).unwrap();
    let kind = Kinds::built_in().by_group_resource("pods").unwrap();
    let name = Name { namespace: "default", name: "p" };
    let mut greedy = new.clone();
    new["metadata"]["annotations"] = json!({"dhow.dev/http-reuse": "many"});
    let refused = refusal(cluster.run(|ctx| update_part(ctx, kind, name, new, Part::Status)));
    assert!(refused.contains("metadata.annotations[dhow.dev/http-reuse]: Invalid value: \"many\""), "{refused}");
    greedy["metadata"]["annotations"] = json!({"dhow.dev/keyvalue": "cluster"});
    let updated = cluster.run(|ctx| update_part(ctx, kind, name, greedy, Part::Status)).unwrap();
    assert_eq!(meta::annotation(&updated, "dhow.dev/keyvalue"), None, "a node opens no buckets to itself");
}
