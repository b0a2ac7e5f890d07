//! Volume snapshots, and claims that are restored from them or cloned.

use crate::storage::{by_hand, claim, class, mounting, node_of, node_of_volume, state_of};
use crate::world::World;
use dhow_api::{Tree, meta};
use dhow_controllers::{Propagation, SNAPSHOT_GROUP, WriteFault};
use dhow_replication::transfer::{Place, SnapshotHandle, Source, Transfer};
use serde_json::json;

const SNAPSHOTS: &str = "volumesnapshots.snapshot.storage.k8s.io";
const CONTENTS: &str = "volumesnapshotcontents.snapshot.storage.k8s.io";
const CLAIMS: &str = "persistentvolumeclaims";

/// A world with the bound claim `data`.
fn world(seed: u64) -> World {
    let mut world = crate::storage::world(seed);
    for name in ["a", "b", "c"] {
        let mut node = world.get("nodes", "", name).unwrap();
        meta::set_annotation(&mut node, "dhow.dev/volume-features", "replication,snapshots");
        world.update(node).unwrap();
    }
    for (kind, plural, scope) in [
        ("VolumeSnapshot", "volumesnapshots", "Namespaced"),
        ("VolumeSnapshotContent", "volumesnapshotcontents", "Cluster"),
        ("VolumeSnapshotClass", "volumesnapshotclasses", "Cluster"),
    ] {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
        let annotations = json!({"api-approved.kubernetes.io": "unapproved, for a test"});
        world.create(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{SNAPSHOT_GROUP}"), "annotations": annotations},
            "spec": {"group": SNAPSHOT_GROUP, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": [version]}}));
    }
    add(&mut world, claim("data", json!({"storageClassName": "now"})));
    world
}

fn add(world: &mut World, tree: Tree) {
    world.create(tree);
    world.settle();
}

fn remove(world: &mut World, resource: &str, name: &str) {
    world.delete(resource, if resource == CONTENTS { "" } else { "default" }, name, Propagation::Background);
    world.settle();
}

fn object(kind: &str, metadata: Tree, mut rest: Tree) -> Tree {
    rest["apiVersion"] = format!("{SNAPSHOT_GROUP}/v1").into();
    (rest["kind"], rest["metadata"]) = (kind.into(), metadata);
    rest
}

fn snapshot(name: &str, spec: Tree) -> Tree {
    object("VolumeSnapshot", json!({"name": name, "namespace": "default"}), json!({"spec": spec}))
}

fn of_claim(name: &str, claim: &str) -> Tree {
    snapshot(name, json!({"source": {"persistentVolumeClaimName": claim}}))
}

fn snapshot_class(name: &str, is_default: bool, fields: Tree) -> Tree {
    let annotations = json!({"snapshot.storage.kubernetes.io/is-default-class": is_default.to_string()});
    let mut class = json!({"driver": "dhow.dev/local", "deletionPolicy": "Retain"});
    meta::map_of(&mut class).extend(fields.as_object().unwrap().clone());
    object("VolumeSnapshotClass", json!({"name": name, "annotations": annotations}), class)
}

fn from_snapshot(name: &str) -> Tree {
    json!({"apiGroup": SNAPSHOT_GROUP, "kind": "VolumeSnapshot", "name": name})
}

fn status(world: &World, name: &str) -> Tree {
    world.get(SNAPSHOTS, "default", name).unwrap()["status"].clone()
}

fn volume(world: &World, claim: &str) -> Tree {
    world.get("persistentvolumes", "", &state_of(world, claim).1).unwrap()
}

fn only_handle(world: &World) -> SnapshotHandle {
    let [content] = &world.list(CONTENTS)[..] else { panic!("{:?}", world.list(CONTENTS)) };
    SnapshotHandle::parse(meta::text(content, "status.snapshotHandle")).unwrap()
}

#[test]
fn a_snapshot_is_taken_restored_and_removed_across_changes_of_the_leader() {
    for seed in 0..6 {
        let mut world = world(seed);
        world.create(of_claim("s", "data"));
        world.stumble(seed as usize * 8);
        world.change_leader();
        world.settle();
        let ready = status(&world, "s");
        assert_eq!((&ready["readyToUse"], &ready["restoreSize"]), (&json!(true), &json!("1Gi")), "{ready}");
        let handle = only_handle(&world);
        assert_eq!(handle.node, node_of_volume(&volume(&world, "data")));
        assert_eq!(meta::finalizers(&world.get(CLAIMS, "default", "data").unwrap()), ["kubernetes.io/pvc-protection"]);

        add(&mut world, claim("copy", json!({"storageClassName": "local", "dataSource": from_snapshot("s")})));
        remove(&mut world, SNAPSHOTS, "s");
        assert_eq!(only_handle(&world), handle, "a pending claim keeps the snapshot");
        world.transfers.clear();
        add(&mut world, mounting("reader", "copy"));
        let made = volume(&world, "copy");
        assert!(meta::annotation(&made, "dhow.dev/volume-created").is_some());
        let copy = Transfer::Copy {
            from_node: handle.node.clone(),
            from: Source { place: Place::Snapshot(handle.name.clone()), is_unused: false },
            to_node: node_of(&world, "reader"),
            to: Place::Volume(meta::name(&made).to_owned()),
        };
        assert_eq!(world.transfers[0], copy);
        assert_eq!(world.transfers.last(), Some(&Transfer::RemoveSnapshot(handle)));
        assert!(world.list(SNAPSHOTS).is_empty() && world.list(CONTENTS).is_empty());
    }
}

#[test]
fn nothing_is_ready_or_bound_until_its_copy_succeeds() {
    let mut world = world(1);
    world.refuse_transfers = Some(WriteFault::Other("the disk is full".into()));
    let source = json!({"kind": "PersistentVolumeClaim", "name": "data"});
    world.create(claim("clone", json!({"storageClassName": "now", "dataSourceRef": source})));
    world.create(mounting("reader", "clone"));
    world.create(of_claim("s", "data"));
    world.pass(5_000);
    world.delete(CLAIMS, "default", "data", Propagation::Background);
    world.pass(60_000);
    let failed = status(&world, "s");
    assert_eq!((&failed["readyToUse"], &failed["error"]["message"]), (&json!(false), &json!("the disk is full")));
    assert_eq!((state_of(&world, "clone").0.as_str(), node_of(&world, "reader").as_str()), ("Pending", ""));
    assert_eq!(world.events("ProvisioningFailed"), ["copying the data source failed: the disk is full"]);
    assert!(world.transfers.len() < 60, "retries back off: {}", world.transfers.len());
    let source_node = node_of_volume(&volume(&world, "data"));

    world.refuse_transfers = None;
    world.pass(40_000);
    assert_eq!((&status(&world, "s")["readyToUse"], status(&world, "s").get("error")), (&json!(true), None));
    assert_eq!(node_of(&world, "reader"), source_node);
    assert!(world.get(CLAIMS, "default", "data").is_none(), "the source is released");
}

#[test]
fn a_data_source_that_cannot_be_used_leaves_the_claim_pending() {
    let other = json!({"kind": "PersistentVolumeClaim", "name": "data", "namespace": "other"});
    let small = json!({"requests": {"storage": "1Mi"}});
    let this = json!({"kind": "PersistentVolumeClaim", "name": "data"});
    for (mut spec, why) in [
        (json!({"dataSourceRef": other}), "must be in the claim's namespace"),
        (json!({"dataSource": this, "dataSourceRef": from_snapshot("s")}), "must match"),
        (json!({"dataSource": {"kind": "VolumeSnapshot", "name": "s"}}), "set apiGroup"),
        (json!({"dataSource": from_snapshot("none")}), "VolumeSnapshot \"none\" not found"),
        (json!({"dataSource": from_snapshot("thief")}), "VolumeSnapshot \"thief\" is not ready"),
        (json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "new"}}), "\"new\" is not bound"),
        (json!({"dataSource": from_snapshot("s"), "resources": small}), "request at least 1Gi"),
        (json!({"dataSource": this, "resources": small}), "request at least 1Gi"),
        (json!({"dataSourceRef": {"apiGroup": "example.com", "kind": "Seed", "name": "x"}}), "populator of Seed"),
    ] {
        let mut world = world(2);
        add(&mut world, of_claim("s", "data"));
        let content = status(&world, "s")["boundVolumeSnapshotContentName"].clone();
        add(&mut world, snapshot("thief", json!({"source": {"volumeSnapshotContentName": content}})));
        assert!(meta::text(&status(&world, "thief"), "error.message").contains("bound to a different snapshot"));
        world.transfers.clear();
        spec["storageClassName"] = "now".into();
        add(&mut world, claim("new", spec));
        let told = [world.events("ProvisioningFailed"), world.events("Provisioning")].concat();
        assert!(told.iter().any(|event| event.contains(why)), "{why}: {told:?}");
        assert_eq!((state_of(&world, "new").0.as_str(), world.transfers.len()), ("Pending", 0));
        remove(&mut world, SNAPSHOTS, "thief");
        assert!(!meta::is_deleting(&world.list(CONTENTS)[0]));
    }
}

#[test]
fn a_retained_snapshot_can_be_bound_again_but_only_by_the_snapshot_that_its_content_names() {
    let mut world = world(3);
    add(&mut world, snapshot_class("keep", true, json!({})));
    add(&mut world, of_claim("s", "data"));
    assert_eq!(world.get(SNAPSHOTS, "default", "s").unwrap()["spec"]["volumeSnapshotClassName"], "keep");
    let (handle, content) = (only_handle(&world), world.list(CONTENTS).remove(0));
    let taken = status(&world, "s");
    world.transfers.clear();
    remove(&mut world, SNAPSHOTS, "s");
    assert!(world.list(SNAPSHOTS).is_empty() && only_handle(&world) == handle);
    remove(&mut world, CONTENTS, meta::name(&content));
    assert!(world.list(CONTENTS).is_empty() && world.transfers.is_empty());

    for (name, namespace) in [("ours", "default"), ("theirs", "other")] {
        add(&mut world, snapshot(name, json!({"source": {"volumeSnapshotContentName": name}})));
        let spec = json!({"driver": "dhow.dev/local", "deletionPolicy": "Retain",
            "source": {"snapshotHandle": handle.to_string()}, "volumeSnapshotRef": {"namespace": namespace, "name": name}});
        add(&mut world, object("VolumeSnapshotContent", json!({"name": name}), json!({"spec": spec})));
        assert_eq!(status(&world, name)["readyToUse"], namespace == "default");
    }
    assert_eq!(world.transfers[0], Transfer::FindSnapshot(handle));
    for field in ["creationTime", "restoreSize"] {
        assert_eq!(status(&world, "ours")[field], taken[field]);
    }
}

#[test]
fn a_snapshot_is_ready_only_while_its_data_exists_and_is_never_taken_again() {
    let mut world = world(8);
    add(&mut world, of_claim("s", "data"));
    let (handle, taken) = (only_handle(&world), status(&world, "s"));
    let is_unready = |world: &World, why: &str| {
        let status = status(world, "s");
        assert!(status["readyToUse"] == false && meta::text(&status, "error.message").contains(why), "{status}");
    };
    world.transfers.clear();
    world.lose(&[&handle.node], true);
    world.settle();
    is_unready(&world, "which is not ready");
    world.bring_back(&handle.node);
    world.settle();
    assert_eq!(status(&world, "s"), taken);

    world.refuse_transfers = Some(WriteFault::Other("the node is not connected yet".into()));
    world.change_leader();
    world.settle();
    assert_eq!(status(&world, "s"), taken);
    world.refuse_transfers = None;
    world.pass(40_000);
    world.refuse_transfers = Some(WriteFault::SnapshotMissing("node n1 has no snapshot".into()));
    world.pass(600_000);
    is_unready(&world, "has no snapshot");
    world.refuse_transfers = None;
    world.pass(40_000);
    assert_eq!(status(&world, "s"), taken);

    let mut report = |damaged: Tree| {
        let mut node = world.get("nodes", "", &handle.node).unwrap();
        meta::set_annotation(&mut node, dhow_replication::damaged_snapshots::ANNOTATION, &damaged.to_string());
        world.update(node).unwrap();
        world.settle();
        status(&world, "s")
    };
    let damaged = report(json!({&handle.name: "the file `day`"}));
    assert!(damaged["readyToUse"] == false && meta::text(&damaged, "error.message").ends_with("`day`"), "{damaged}");
    assert_eq!(report(json!({"another": "the file `day`"})), taken);

    world.dead.insert(handle.node.clone());
    world.delete("nodes", "", &handle.node, Propagation::Background);
    world.settle();
    is_unready(&world, "which is not in the cluster");
    assert!(world.transfers.iter().all(|transfer| *transfer == Transfer::FindSnapshot(handle.clone())));
    assert_eq!(meta::finalizers(&world.get(CLAIMS, "default", "data").unwrap()), ["kubernetes.io/pvc-protection"]);
}

#[test]
fn a_snapshot_that_cannot_be_taken_says_why() {
    for (claim, class, why) in [
        ("none", None, "persistentvolumeclaim \"none\" not found"),
        ("host", None, "only local and replicated volumes can"),
        ("data", Some("none"), "VolumeSnapshotClass \"none\" not found"),
        ("data", Some("foreign"), "is for \"csi.example.com\""),
        ("data", Some("tuned"), "unsupported parameter \"type\""),
        ("data", None, "several default VolumeSnapshotClasses"),
    ] {
        let mut world = world(4);
        world.create(by_hand("disk", "1Gi", json!({})));
        world.create(crate::storage::claim("host", json!({"storageClassName": ""})));
        world.create(snapshot_class("foreign", false, json!({"driver": "csi.example.com"})));
        world.create(snapshot_class("tuned", true, json!({"parameters": {"type": "bak"}})));
        add(&mut world, snapshot_class("second", true, json!({})));
        let mut tree = of_claim("s", claim);
        class.into_iter().for_each(|class| tree["spec"]["volumeSnapshotClassName"] = class.into());
        add(&mut world, tree);
        assert!(meta::text(&status(&world, "s"), "error.message").contains(why), "{why}: {}", status(&world, "s"));
        remove(&mut world, SNAPSHOTS, "s");
        assert!(world.list(SNAPSHOTS).is_empty() && world.list(CONTENTS).is_empty());
        assert_eq!(meta::finalizers(&world.get(CLAIMS, "default", "data").unwrap()).len(), 1);
    }
}

#[test]
fn the_objects_of_another_driver_are_left_alone() {
    let mut world = world(5);
    let mut volume = by_hand("csi", "1Gi", json!({"csi": {"driver": "csi.example.com", "volumeHandle": "v"}}));
    meta::remove(&mut volume, "spec.hostPath");
    world.create(volume);
    add(&mut world, claim("foreign", json!({"storageClassName": ""})));
    world.create(class("csi", "Immediate", "csi.example.com"));
    add(&mut world, claim("new", json!({"storageClassName": "csi", "dataSource": from_snapshot("s")})));
    world.forget_counts();
    add(&mut world, of_claim("s", "foreign"));
    let uid = meta::uid(&world.list(SNAPSHOTS)[0]).to_owned();
    let spec = json!({"driver": "csi.example.com", "deletionPolicy": "Delete", "source": {"volumeHandle": "v"},
        "volumeSnapshotRef": {"namespace": "default", "name": "s", "uid": uid}});
    add(
        &mut world,
        object("VolumeSnapshotContent", json!({"name": format!("snapcontent-{uid}")}), json!({"spec": spec})),
    );
    assert!(world.counts.keys().all(|(_, write)| *write == "Event"), "{:?}", world.counts);
    assert_eq!(world.events("ExternalSnapshotting").len(), 1);
    assert_eq!(world.events("ExternalProvisioning").len(), 1);
}

#[test]
fn a_restore_avoids_agents_without_snapshots_and_a_removed_node_keeps_no_snapshot() {
    let mut world = world(6);
    add(&mut world, of_claim("s", "data"));
    world.add_node("old", json!({"cpu": "4", "memory": "8Gi", "pods": "100"}));
    world.create(claim("copy", json!({"storageClassName": "local", "dataSource": from_snapshot("s")})));
    let mut pod = mounting("reader", "copy");
    pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "old"});
    add(&mut world, pod);
    assert!(world.events("FailedScheduling").concat().contains("without the volume feature \"snapshots\""));
    remove(&mut world, CLAIMS, "copy");

    let node = only_handle(&world).node;
    world.refuse_transfers = Some(WriteFault::Other("the node is not connected".into()));
    world.delete(SNAPSHOTS, "default", "s", Propagation::Background);
    world.pass(5_000);
    assert_eq!((world.list(SNAPSHOTS).len(), world.events("SnapshotDeleteError").len()), (1, 1));
    world.dead.insert(node.clone());
    world.delete("nodes", "", &node, Propagation::Background);
    world.pass(40_000);
    assert!(world.list(SNAPSHOTS).is_empty() && world.list(CONTENTS).is_empty());
}

#[test]
fn a_claim_with_a_data_source_binds_to_a_free_volume_with_a_warning() {
    for class in ["now", "local"] {
        let mut world = world(7);
        add(&mut world, by_hand("free", "1Gi", json!({"storageClassName": class})));
        let source = json!({"kind": "PersistentVolumeClaim", "name": "data"});
        for name in ["first", "second"] {
            world.create(claim(name, json!({"storageClassName": class, "dataSource": source})));
            add(&mut world, mounting(name, name));
            assert_eq!(state_of(&world, name).0, "Bound");
        }
        assert_eq!(state_of(&world, "first").1, "free");
        let [warning] = &world.events("DataSourceIgnored")[..] else { panic!("{class}") };
        assert!(warning.contains("\"free\""), "{warning}");
    }
}

#[test]
fn a_snapshot_reads_only_its_own_volume_among_those_with_the_same_handle() {
    let mut world = world(8);
    for (node, namespace, name) in [("a", "other", "own"), ("b", "default", "beside"), ("c", "default", "own")] {
        let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
        let spec = json!({"csi": {"driver": "dhow.dev/local", "volumeHandle": "v"},
            "claimRef": {"namespace": namespace, "name": name}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        let mut volume = by_hand(node, "1Gi", spec);
        meta::remove(&mut volume, "spec.hostPath");
        world.create(volume);
    }
    add(&mut world, claim("own", json!({"storageClassName": ""})));
    add(&mut world, of_claim("s", "own"));
    assert_eq!(only_handle(&world).node, "c");

    for (namespace, why) in [("default", "several"), ("third", "no PersistentVolume")] {
        let spec = json!({"driver": "dhow.dev/local", "deletionPolicy": "Delete", "source": {"volumeHandle": "v"},
            "volumeSnapshotRef": {"namespace": namespace, "name": "by-hand"}});
        add(&mut world, object("VolumeSnapshotContent", json!({"name": namespace}), json!({"spec": spec})));
        let content = world.get(CONTENTS, "", namespace).unwrap();
        assert!(meta::text(&content, "status.error.message").contains(why), "{content}");
    }
}

#[test]
fn a_snapshot_that_is_deleted_without_its_finalizers_leaves_no_data() {
    let mut world = world(9);
    add(&mut world, of_claim("s", "data"));
    let handle = only_handle(&world);
    world.forget(SNAPSHOTS, "s");
    world.settle();
    assert!(world.list(SNAPSHOTS).is_empty() && world.list(CONTENTS).is_empty());
    assert_eq!(world.transfers.last(), Some(&Transfer::RemoveSnapshot(handle)));
}
