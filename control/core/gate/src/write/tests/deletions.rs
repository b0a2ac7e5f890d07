//! Tests of immediate and deferred deletion.

use super::*;
use crate::options::Propagation;

#[test]
fn a_running_pod_is_deleted_gracefully() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("waiting")).unwrap();
    cluster.delete("pods", "waiting", &DeleteOptions::default()).unwrap();
    assert_eq!(cluster.get("pods", "waiting"), None, "a pod that no node has goes at once");

    cluster.create("pods", pod("p")).unwrap();
    let kind = Kinds::built_in().by_group_resource("pods").unwrap();
    let name = Name { namespace: "default", name: "p" };
    let binding = json!({"target": {"kind": "Node", "name": "n1"}});
    cluster.run(|ctx| bind(ctx, kind, name, &binding)).unwrap();
    assert_eq!(
        refusal(cluster.run(|ctx| bind(ctx, kind, name, &binding))),
        "409 Conflict Operation cannot be fulfilled on pods/binding \"p\": pod p is already assigned to node \"n1\""
    );
    let going = cluster.delete("pods", "p", &DeleteOptions::default()).unwrap();
    assert_eq!(meta::text(&going, "metadata.deletionTimestamp"), "2026-01-01T12:00:30Z");
    assert_eq!(meta::int(&going, "metadata.deletionGracePeriodSeconds"), Some(30));
    let again = cluster.delete("pods", "p", &DeleteOptions::default()).unwrap();
    assert_eq!(again, going, "a second wish changes nothing");
    let longer = DeleteOptions { grace_s: Some(60), ..DeleteOptions::default() };
    assert_eq!(cluster.delete("pods", "p", &longer).unwrap(), going, "time is never added");
    let shorter = DeleteOptions { grace_s: Some(5), ..DeleteOptions::default() };
    let going = cluster.delete("pods", "p", &shorter).unwrap();
    assert_eq!(meta::text(&going, "metadata.deletionTimestamp"), "2026-01-01T12:00:05Z");
    let now = DeleteOptions { grace_s: Some(0), ..DeleteOptions::default() };
    cluster.delete("pods", "p", &now).unwrap();
    assert_eq!(cluster.get("pods", "p"), None);

    cluster.create("pods", pod("p")).unwrap();
    cluster.run(|ctx| bind(ctx, kind, name, &binding)).unwrap();
    let never = DeleteOptions { grace_s: Some(i64::MAX), ..DeleteOptions::default() };
    let going = cluster.delete("pods", "p", &never).unwrap();
    assert!(meta::deletion_timestamp(&going).is_some(), "a time that clients can read");
}

#[test]
fn only_the_cluster_deletes_the_copies_of_a_daemon_set() {
    let mut cluster = Cluster::new();
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod("p")["spec"]});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    let set = cluster.create("daemonsets.apps", json!({"metadata": {"name": "till"}, "spec": spec})).unwrap();
    let user = User { name: "ann".into(), groups: Vec::new(), ..super::nodes::agent("n1") };
    for (resource, uid, annotation, is_user, is_refused) in [
        ("configmaps", meta::uid(&set), "dhow.dev/copy-of", true, true),
        ("secrets", meta::uid(&set), "dhow.dev/copy-of", true, true),
        ("configmaps", meta::uid(&set), "dhow.dev/revisions-of", true, true),
        ("configmaps", meta::uid(&set), "dhow.dev/copy-of", false, false),
        ("configmaps", meta::uid(&set), "example.com/other", true, false),
        ("configmaps", "an-earlier-set", "dhow.dev/copy-of", true, false),
    ] {
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "till", "uid": uid, "controller": true});
        let metadata = json!({"generateName": "c-", "annotations": {annotation: "c"}, "ownerReferences": [owner]});
        let copy = cluster.create(resource, json!({"metadata": metadata})).unwrap();
        cluster.user = is_user.then(|| user.clone());
        for (change, is_content) in [
            (json!({"data": {"a": "YQ=="}}), true),
            (json!({"immutable": true}), true),
            (json!({"metadata": {"annotations": {"example.com/note": "a"}, "labels": {"a": "b"}}}), false),
            (json!({"metadata": {"ownerReferences": null}}), true),
            (json!({"metadata": {"annotations": {annotation: null}}}), true),
        ] {
            let code = cluster.merge(resource, meta::name(&copy), change.clone()).err().map(|it| it.code);
            assert_eq!(code, (is_refused && is_content).then_some(403), "{resource} {uid} {annotation} {change}");
        }
        let code = cluster.delete(resource, meta::name(&copy), &DeleteOptions::default()).err().map(|it| it.code);
        assert_eq!(code, is_refused.then_some(403), "{resource} {uid} {annotation} {is_user}");
        cluster.user = None;
    }
}

#[test]
fn only_the_controller_of_daemon_sets_pins_images() {
    let pins = |digit: &str| json!({dhow_api::images::PINNED: format!("till:1@sha256:{}", digit.repeat(64))});
    let user = User { name: "ann".into(), groups: Vec::new(), ..super::nodes::agent("n1") };
    for (kind, is_user, is_kept) in [("DaemonSet", false, true), ("DaemonSet", true, false), ("Job", false, false)] {
        let mut cluster = Cluster::new();
        let mut new = pod("p");
        new["metadata"]["annotations"] = pins("1");
        new["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": kind, "name": "till", "uid": "1", "controller": true}]);
        cluster.user = is_user.then(|| user.clone());
        let created = dhow_api::images::pins(&cluster.create("pods", new).unwrap());
        assert_eq!(created.len(), usize::from(is_kept), "{kind} {is_user}");
        cluster.user = Some(user.clone());
        for annotations in [pins("2"), json!(null)] {
            let changed = cluster.merge("pods", "p", json!({"metadata": {"annotations": annotations}})).unwrap();
            assert_eq!(dhow_api::images::pins(&changed), created, "{kind} {is_user}");
        }
    }
}

#[test]
fn finalizers_keep_an_object() {
    let mut cluster = Cluster::new();
    cluster.create("configmaps", json!({"metadata": {"name": "a", "finalizers": ["ex.io/f"]}})).unwrap();
    let going = cluster.delete("configmaps", "a", &DeleteOptions::default()).unwrap();
    assert_eq!(meta::int(&going, "metadata.deletionGracePeriodSeconds"), Some(0));
    assert_eq!(
        refusal(cluster.merge("configmaps", "a", json!({"metadata": {"finalizers": ["ex.io/f", "ex.io/g"]}}))),
        "422 Invalid ConfigMap \"a\" is invalid: metadata.finalizers: Forbidden: no new finalizers can be added if the \
         object is being deleted, found new finalizers []string{\"ex.io/g\"}"
    );
    let last = cluster.merge("configmaps", "a", json!({"metadata": {"finalizers": null}})).unwrap();
    assert_eq!(meta::kind(&last), "ConfigMap");
    assert_eq!(meta::resource_version(&last), meta::resource_version(&going), "the last form keeps its version");
    assert_eq!(cluster.get("configmaps", "a"), None);

    cluster.create("configmaps", config_map("b")).unwrap();
    let foreground = DeleteOptions { propagation: Some(Propagation::Foreground), ..DeleteOptions::default() };
    let going = cluster.delete("configmaps", "b", &foreground).unwrap();
    assert_eq!(meta::finalizers(&going), ["foregroundDeletion"]);
    let background = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
    let status = cluster.delete("configmaps", "b", &background).unwrap();
    assert_eq!(meta::kind(&status), "Status");
    assert_eq!(cluster.get("configmaps", "b"), None);
}

#[test]
fn deletions_know_their_preconditions() {
    let mut cluster = Cluster::new();
    let tree = cluster.create("configmaps", config_map("a")).unwrap();
    let uid = DeleteOptions { uid: Some("x".to_owned()), ..DeleteOptions::default() };
    assert_eq!(
        refusal(cluster.delete("configmaps", "a", &uid)),
        format!(
            "409 Conflict Operation cannot be fulfilled on ConfigMap \"a\": the UID in the precondition (x) does not \
             match the UID in record ({}). The object might have been deleted and then recreated",
            meta::uid(&tree)
        )
    );
    let version = DeleteOptions { resource_version: Some("1".to_owned()), ..DeleteOptions::default() };
    assert_eq!(
        refusal(cluster.delete("configmaps", "a", &version)),
        "409 Conflict Operation cannot be fulfilled on ConfigMap \"a\": the ResourceVersion in the precondition (1) \
         does not match the ResourceVersion in record (2). The object might have been modified"
    );
    let bad = delete_options(&Query::parse("propagationPolicy=Foo"), None).unwrap_err();
    assert_eq!(
        bad.message,
        "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Unsupported value: \"Foo\": supported values: \
         \"Foreground\", \"Background\", \"Orphan\", \"nil\""
    );
    cluster.dry_run = true;
    cluster.delete("configmaps", "a", &DeleteOptions::default()).unwrap();
    assert!(cluster.get("configmaps", "a").is_some(), "a dry run deletes nothing");
}

#[test]
fn a_body_goes_before_the_query_of_a_deletion() {
    let query = "propagationPolicy=Orphan&gracePeriodSeconds=3";
    for (query, body, want) in [
        (query, None, (Some(Propagation::Orphan), Some(3), false)),
        (query, Some(json!({})), (None, None, false)),
        (query, Some(json!({"gracePeriodSeconds": 1})), (None, Some(1), false)),
        ("dryRun=All", Some(json!({})), (None, None, true)),
        ("", Some(json!({"dryRun": ["All"], "orphanDependents": true})), (Some(Propagation::Orphan), None, true)),
    ] {
        let found = delete_options(&Query::parse(query), body.as_ref()).unwrap();
        assert_eq!((found.propagation, found.grace_s, found.dry_run), want, "{query} {body:?}");
    }
}

#[test]
fn who_lets_dependents_go_hears_that_the_object_stays() {
    let mut cluster = Cluster::new();
    cluster.create("configmaps", json!({"metadata": {"name": "a", "finalizers": ["ex.io/f"]}})).unwrap();
    cluster.create("configmaps", config_map("b")).unwrap();
    let kind = Kinds::built_in().by_group_resource("configmaps").unwrap();
    for (name, query, want) in [
        ("a", "", 200),
        ("a", "orphanDependents=true", 200),
        ("a", "propagationPolicy=Background", 200),
        ("a", "orphanDependents=false", 202),
        ("b", "orphanDependents=false", 200),
    ] {
        let options = delete_options(&Query::parse(query), None).unwrap();
        let plan = delete(&context(&cluster.state), kind, Name { namespace: "default", name }, &options).unwrap();
        assert_eq!(plan.code, want, "{name} {query}");
    }
}

#[test]
fn a_namespace_goes_when_its_content_is_gone() {
    let mut cluster = Cluster::new();
    let kind = Kinds::built_in().by_group_resource("namespaces").unwrap();
    assert_eq!(
        refusal(cluster.delete("namespaces", "default", &DeleteOptions::default())),
        "403 Forbidden namespaces \"default\" is forbidden: this namespace may not be deleted"
    );
    cluster.create("namespaces", json!({"metadata": {"name": "harbour"}})).unwrap();
    let name = Name { namespace: "", name: "harbour" };
    let going = cluster.delete("namespaces", "harbour", &DeleteOptions::default()).unwrap();
    assert_eq!(meta::text(&going, "status.phase"), "Terminating");
    assert_eq!(meta::list(&going, "spec.finalizers"), [json!("kubernetes")]);
    let mut done = going.clone();
    done["spec"]["finalizers"] = json!([]);
    cluster.run(|ctx| update_part(ctx, kind, name, done, Part::Finalize)).unwrap();
    assert_eq!(cluster.get("namespaces", "harbour"), None);
}
