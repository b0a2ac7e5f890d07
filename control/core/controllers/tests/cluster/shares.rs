//! Tests shared volumes, and the placement of Pods whose stores are on external servers.

use crate::scheduling::why_not;
use crate::storage::{claim, class, mounting, node_of, state_of};
use crate::world::{World, pod};
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use serde_json::json;

/// Three nodes, of which `b` has the share `nfs`, and a claim `data` of a class with these fields.
fn world(mode: &str, reclaim: &str, parameters: Tree) -> World {
    let mut world = World::new(1, &["a", "b", "c"]);
    for (node, features) in [("b", "shared:nfs"), ("c", "shared:other,external-stores")] {
        let mut node = world.get("nodes", "", node).unwrap();
        meta::set_annotation(&mut node, "dhow.dev/volume-features", features);
        world.update(node).unwrap();
    }
    let mut class = class("nfs", mode, "dhow.dev/shared");
    (class["parameters"], class["reclaimPolicy"]) = (parameters, reclaim.into());
    world.create(class);
    world.create(claim("data", json!({"storageClassName": "nfs", "accessModes": ["ReadWriteMany"]})));
    world.settle();
    world
}

#[test]
fn pods_of_a_shared_claim_go_only_to_nodes_with_its_share() {
    for mode in ["Immediate", "WaitForFirstConsumer"] {
        let mut world = world(mode, "Delete", json!({"share": "nfs"}));
        let mut elsewhere = mounting("elsewhere", "data");
        elsewhere["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "c"});
        world.create(elsewhere);
        for name in ["one", "two", "three"] {
            world.create(mounting(name, "data"));
            world.settle();
            assert_eq!(node_of(&world, name), "b", "{mode}");
        }
        assert!(why_not(&world, "elsewhere").contains("\"shared:nfs\""), "{}", why_not(&world, "elsewhere"));
    }
}

#[test]
fn a_class_that_cannot_be_honored_provisions_nothing() {
    for (parameters, want) in [
        (json!({}), "set the parameter \"share\""),
        (json!({"share": "typo"}), "no node has the share \"typo\""),
        (json!({"share": "nfs", "enforceSize": "true"}), "does not support the parameter \"enforceSize\""),
    ] {
        let world = world("Immediate", "Delete", parameters);
        let events = world.events("ProvisioningFailed");
        assert!(events.iter().any(|event| event.contains(want)), "{events:?}");
        assert!(world.list("persistentvolumes").is_empty());
    }
}

#[test]
fn only_a_volume_whose_data_is_deleted_waits_for_a_node() {
    for (reclaim, waits) in [("Delete", true), ("Retain", false)] {
        let mut world = world("Immediate", reclaim, json!({"share": "nfs"}));
        let (_, volume) = state_of(&world, "data");
        world.delete("persistentvolumeclaims", "default", "data", Propagation::Background);
        world.settle();
        world.delete("persistentvolumes", "", &volume, Propagation::Background);
        world.settle();
        assert_eq!(world.get("persistentvolumes", "", &volume).is_some(), waits, "{reclaim}");
    }
}

#[test]
fn pods_with_external_stores_avoid_agents_that_would_keep_the_data_themselves() {
    let mut world = world("Immediate", "Delete", json!({"share": "nfs"}));
    for (name, variable) in [("x", "DHOW_KEYVALUE_URL"), ("y", "DHOW_BLOBSTORE_URL"), ("z", "DHOW_KEYVALUE_URL_A")] {
        let mut pod = pod(name, name, json!({}));
        pod["spec"]["containers"][0]["env"] = json!([{"name": variable, "value": "url"}]);
        world.create(pod);
        world.settle();
        assert_eq!(node_of(&world, name), "c", "{variable}");
    }
    for (name, kind, reference, prefix, key, is_external) in [
        ("map", "ConfigMap", "configMapRef", "", "DHOW_BLOBSTORE_URL", true),
        ("secret", "Secret", "secretRef", "DHOW_", "KEYVALUE_URL_A", true),
        ("other", "Secret", "secretRef", "APP_", "DHOW_KEYVALUE_URL", false),
    ] {
        let metadata = json!({"name": name, "namespace": "default"});
        world.create(json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "data": {key: "dXJs"}}));
        let mut pod = pod(name, name, json!({}));
        pod["spec"]["containers"][0]["envFrom"] = json!([{"prefix": prefix, reference: {"name": name}}]);
        pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "b"});
        world.create(pod);
        world.settle();
        assert_eq!(node_of(&world, name), if is_external { "" } else { "b" }, "{name}");
    }
    // The search is bounded, so that one Pod cannot stall the scheduler.
    let (metadata, data) = (json!({"name": "large", "namespace": "default"}), json!({"key": "x".repeat(500_000)}));
    world.create(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}));
    for (name, entries, node) in [("few", 16, "b"), ("many", 17, "")] {
        let mut pod = pod(name, name, json!({"nodeSelector": {"kubernetes.io/hostname": "b"}}));
        pod["spec"]["containers"][0]["envFrom"] = json!(vec![json!({"configMapRef": {"name": "large"}}); entries]);
        world.create(pod);
        world.settle();
        assert_eq!(node_of(&world, name), node, "{name}");
    }
}
