//! The built-in definitions of volume snapshots: their validation, and a user's own definitions in their place.

use crate::rig::{admin, get, request, start};
use dhow_api::meta;
use http::Method;
use serde_json::{Value, json};

const API: &str = "/apis/snapshot.storage.k8s.io/v1";

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_refused_and_sources_are_immutable() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let (snapshots, contents) = ("namespaces/default/volumesnapshots", "volumesnapshotcontents");
    let of_claim = json!({"persistentVolumeClaimName": "data"});
    let content = |reference: Value, policy: &str| {
        json!({"driver": "example.com", "deletionPolicy": policy, "source": {"snapshotHandle": "h"},
            "volumeSnapshotRef": reference})
    };
    let named = json!({"namespace": "default", "name": "s"});
    for (path, spec, fault) in [
        (snapshots, json!({"source": {}}), "exactly one of"),
        (
            snapshots,
            json!({"source": {"persistentVolumeClaimName": "a", "volumeSnapshotContentName": "b"}}),
            "exactly one",
        ),
        (snapshots, json!({"source": of_claim, "volumeSnapshotClassName": ""}), "must not be empty"),
        (snapshots, json!({"source": of_claim}), ""),
        (contents, content(json!({"name": "s"}), "Delete"), "name and namespace are required"),
        (contents, content(named.clone(), "Keep"), "spec.deletionPolicy"),
        (contents, content(named, "Retain"), ""),
    ] {
        let kind = if path == snapshots { "VolumeSnapshot" } else { "VolumeSnapshotContent" };
        let tree =
            json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": kind, "metadata": {"name": "x"}, "spec": spec});
        let (code, answer) = request(&client, Method::POST, &format!("{API}/{path}"), Some(tree)).await;
        assert!(
            code == if fault.is_empty() { 201 } else { 422 } && meta::text(&answer, "message").contains(fault),
            "{answer}"
        );
    }
    for source in [
        json!({"persistentVolumeClaimName": "b"}),
        json!({"persistentVolumeClaimName": null, "volumeSnapshotContentName": "b"}),
    ] {
        let patch = Some(json!({"spec": {"source": source}}));
        let (_, answer) = request(&client, Method::PATCH, &format!("{API}/{snapshots}/x"), patch).await;
        assert!(meta::text(&answer, "message").contains("persistentVolumeClaimName is immutable"), "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_definition_is_never_replaced() {
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/volumesnapshots.snapshot.storage.k8s.io";
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let patch = json!({"spec": {"versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
    let (code, own) = request(&admin(&server), Method::PATCH, path, Some(patch)).await;
    assert_eq!(code, 200, "{own}");
    server.stop().await;
    let server = start(dir.path()).await;
    assert_eq!(get(&admin(&server), path).await["spec"], own["spec"]);
}
