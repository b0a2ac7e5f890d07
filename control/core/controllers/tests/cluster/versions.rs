//! Custom kinds with several versions, as targets of autoscalers and as owners.

use crate::world::{World, pod};
use dhow_api::kinds::DEFINITIONS;
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use serde_json::json;

const POOLS: &str = "pools.example.com";

/// Builds a version that keeps its replica count in this field of `spec`, or has no `scale` subresource.
fn version(name: &str, storage: bool, field: Option<&str>) -> Tree {
    let mut version = json!({"name": name, "served": true, "storage": storage,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}});
    if let Some(field) = field {
        version["subresources"]["scale"] =
            json!({"specReplicasPath": format!(".spec.{field}"), "statusReplicasPath": ".status.count"});
    }
    version
}

/// Defines the kind, and creates a pool of size 2 in the version `v1`. Returns a reference to the pool.
fn pool(world: &mut World, versions: [Tree; 2], is_converted: bool) -> Tree {
    let mut definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": POOLS}, "spec": {"group": "example.com", "scope": "Namespaced",
            "names": {"plural": "pools", "kind": "Pool"}, "versions": versions}});
    if is_converted {
        definition["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"],
            "clientConfig": {"service": {"namespace": "default", "name": "convert"}}}});
    }
    world.create(definition);
    world.settle();
    world.create(json!({"apiVersion": "example.com/v1", "kind": "Pool",
        "metadata": {"name": "p", "namespace": "default"}, "spec": {"size": 2}}));
    let uid = meta::uid(&world.list(POOLS)[0]).to_owned();
    json!({"apiVersion": "example.com/v1", "kind": "Pool", "name": "p", "uid": uid, "controller": true})
}

/// Lists definitions in which the count of an object that is stored as `v1` is `spec.size`.
fn readable() -> [([Tree; 2], bool); 4] {
    [
        ([version("v1", true, Some("size")), version("v2", false, Some("replicas"))], true),
        // The object was written before the storage version changed.
        ([version("v1", false, Some("size")), version("v2", true, Some("replicas"))], true),
        ([version("v1", true, Some("size")), version("v2", false, None)], true),
        ([version("v1", true, None), version("v2", false, Some("size"))], false),
    ]
}

fn autoscaler() -> Tree {
    json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "p", "namespace": "default"}, "spec": {"minReplicas": 3, "maxReplicas": 5,
            "scaleTargetRef": {"apiVersion": "example.com/v2", "kind": "Pool", "name": "p"}}})
}

#[test]
fn an_autoscaler_uses_the_scale_paths_of_the_stored_version() {
    for (case, (versions, is_converted)) in readable().into_iter().enumerate() {
        let mut world = World::new(1, &[]);
        pool(&mut world, versions, is_converted);
        world.create(autoscaler());
        world.settle();
        assert_eq!(world.list(POOLS)[0]["spec"], json!({"size": 3}), "case {case}");
    }
}

#[test]
fn an_autoscaler_reports_a_stored_version_without_scale_paths() {
    let mut world = World::new(1, &[]);
    pool(&mut world, [version("v1", true, None), version("v2", false, Some("replicas"))], true);
    world.create(autoscaler());
    world.settle();
    let status = world.list("horizontalpodautoscalers.autoscaling")[0]["status"].to_string();
    assert!(status.contains("is stored as example.com/v1"), "{status}");
    assert_eq!(world.list(POOLS)[0]["spec"], json!({"size": 2}));
}

#[test]
fn a_budget_uses_the_scale_paths_of_the_stored_version() {
    for (case, (versions, is_converted)) in readable().into_iter().enumerate() {
        let mut world = World::new(2, &["n1"]);
        let owner = pool(&mut world, versions, is_converted);
        for name in ["a", "b"] {
            let mut pod = pod(name, "pool", json!({}));
            pod["metadata"]["ownerReferences"] = json!([owner]);
            world.create(pod);
        }
        world.create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"name": "p", "namespace": "default"},
            "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "pool"}}}}));
        world.settle();
        let status = &world.list("poddisruptionbudgets.policy")[0]["status"];
        assert_eq!((&status["expectedPods"], &status["disruptionsAllowed"]), (&json!(2), &json!(1)), "case {case}");
    }
}

#[test]
fn a_dependent_follows_an_owner_whose_version_was_removed() {
    let mut world = World::new(3, &[]);
    let mut owner = pool(&mut world, [version("v1", true, None), version("v1beta1", false, None)], false);
    owner["apiVersion"] = "example.com/v1beta1".into();
    world
        .edit(DEFINITIONS, POOLS, |definition| meta::set(definition, "spec.versions", vec![version("v1", true, None)]));
    world.create(json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "child", "namespace": "default", "ownerReferences": [owner]}}));
    world.settle();
    assert!(world.get("configmaps", "default", "child").is_some());
    world.delete(POOLS, "default", "p", Propagation::Background);
    world.settle();
    assert!(world.get("configmaps", "default", "child").is_none());
}
