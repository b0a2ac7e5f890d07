//! Replicated volumes and moves, with simulated nodes that change the record as agents do.

mod formats;
mod placement;
mod repairs;

use crate::scheduling::why_not;
use crate::world::{World, deployment, pod, reason, template};
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use dhow_replication::{
    MOVE_ANNOTATION, PROMOTE_ANNOTATION, RECORD_ANNOTATION, REPORTS_ANNOTATION, RESTORED_ANNOTATION, Record, Request,
};
use dhow_types::{NodeName, Time};
use serde_json::json;
use std::collections::BTreeSet;

const VOLUMES: &str = "persistentvolumes";
const FEATURES: &str = "dhow.dev/volume-features";
const RUNTIME: &str = "status.nodeInfo.containerRuntimeVersion";
const OLD_RUNTIME: &str = "wasmtime://1.0.0";

/// Returns a cluster whose nodes all support replication, with the claim `data` of a class with these parameters.
fn world(seed: u64, nodes: &[&str], parameters: &Tree) -> World {
    let mut world = World::new(seed, nodes);
    for node in nodes {
        world.edit("nodes", node, |node| meta::set_annotation(node, FEATURES, "replication"));
    }
    for (name, parameters) in [("replicated", parameters), ("local", &json!({}))] {
        world.create(json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
            "provisioner": format!("dhow.dev/{name}"), "volumeBindingMode": "WaitForFirstConsumer",
            "parameters": parameters}));
    }
    world.create(claim("data", "replicated"));
    world
}

fn claim(name: &str, class: &str) -> Tree {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "default"},
        "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

fn mounts(claims: &[&str]) -> Tree {
    claims.iter().map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}})).collect()
}

/// Starts the StatefulSet `db`, whose Pod prefers the node `a`.
fn start(world: &mut World, claims: &[&str]) {
    let mut template = template("db", "db:1");
    template["spec"]["volumes"] = mounts(claims);
    template["spec"]["affinity"] = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 100, "preference": {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}}]}});
    world.create(
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "default"},
        "spec": {"serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": template}}),
    );
    run(world, 3);
}

/// Lets the nodes act on the records ten times a second.
fn run(world: &mut World, seconds: u64) {
    for _ in 0..seconds * 10 {
        world.pass(100);
        for mut volume in world.list(VOLUMES) {
            let Some(record) = record_of(&volume) else { continue };
            let Some(request) = next_request(world, &volume, &record) else { continue };
            let next = record.apply(&record.primary, &request).unwrap();
            meta::set_annotation(&mut volume, RECORD_ANNOTATION, &next.to_json());
            world.update(volume).unwrap();
        }
    }
    world.drain();
    assert_eq!(world.controllers.drifted(), Vec::<&str>::new());
}

/// The primary keeps the healthy members in sync, and hands over when it has no Pod.
fn next_request(world: &World, volume: &Tree, record: &Record) -> Option<Request> {
    let runs = |node: &NodeName| {
        let is_old = |node: Tree| meta::text(&node, RUNTIME) == OLD_RUNTIME;
        !world.dead.contains(node.as_str()) && !world.get("nodes", "", node.as_str()).is_some_and(is_old)
    };
    let primary = record.leader().filter(|node| runs(node))?;
    let reports = dhow_replication::Reports::parse(meta::annotation(volume, REPORTS_ANNOTATION));
    let is_healthy = |node: &&NodeName| runs(node) && reports.fault(node).is_none();
    let nodes: BTreeSet<NodeName> = record.members.iter().filter(is_healthy).cloned().collect();
    let version = record.version;
    if !is_healthy(&primary) {
        Some(Request::Leave { version })
    } else if (nodes != record.in_sync || !record.created || record.forced) && nodes.len() >= record.min_copies {
        Some(Request::SetInSync { version, nodes })
    } else {
        let is_idle = !world.pods().iter().any(|pod| pod["spec"]["nodeName"] == primary.as_str());
        record
            .successor
            .as_ref()
            .filter(|to| is_idle && record.in_sync.contains(to))
            .map(|_| Request::HandOver { version })
    }
}

fn record_of(volume: &Tree) -> Option<Record> {
    meta::annotation(volume, RECORD_ANNOTATION).map(|json| Record::parse(json).unwrap())
}

fn volume(world: &World, claim: &str) -> Tree {
    world.list(VOLUMES).into_iter().find(|volume| volume["spec"]["claimRef"]["name"] == claim).unwrap()
}

fn annotate(world: &mut World, claim: &str, key: &str, value: &str) {
    let name = meta::name(&volume(world, claim)).to_owned();
    world.edit(VOLUMES, &name, |volume| meta::set_annotation(volume, key, value));
}

/// Summarises a claim: its members (`*` the primary, `?` not in sync), its Pods' nodes, and the reasons of its conditions.
fn state(world: &World, name: &str) -> String {
    let record = record_of(&volume(world, name)).unwrap();
    let member = |node: &NodeName| {
        let marks = [(*node == record.primary, "*"), (!record.in_sync.contains(node), "?")];
        marks.iter().filter(|(applies, _)| *applies).fold(node.to_string(), |text, (_, mark)| text + mark)
    };
    let members: Vec<String> = record.members.iter().map(member).collect();
    let pods: Vec<String> = world.pods().iter().map(|pod| meta::text(pod, "spec.nodeName").to_owned()).collect();
    let claim = world.get("persistentvolumeclaims", "default", name).unwrap();
    let reasons = format!("{} {}", reason(&claim, "Replicated"), reason(&claim, "Moving"));
    format!("{} | {} | {}", members.join(" "), pods.join(" "), reasons.trim())
}

fn message(world: &World, name: &str) -> String {
    let claim = world.get("persistentvolumeclaims", "default", name).unwrap();
    meta::list(&claim, "status.conditions").iter().map(|condition| meta::text(condition, "message")).collect()
}

/// Returns a cluster of `a`, `b` and `c` with the Pod on `a` and a copy on `b`.
fn running(seed: u64, parameters: &Tree) -> World {
    let mut world = world(seed, &["a", "b", "c"], parameters);
    start(&mut world, &["data"]);
    assert_eq!(state(&world, "data"), "a* b | a | InSync");
    world
}

fn lose(world: &mut World, node: &str) {
    world.lose(&[node], true);
    run(world, 1);
}

fn cordon(world: &mut World, node: &str) {
    world.edit("nodes", node, |node| meta::set(node, "spec.unschedulable", true));
}

#[test]
fn copies_go_to_other_zones_and_only_to_nodes_that_can_hold_them() {
    let mut world = world(1, &["a", "b", "c", "d", "e", "f", "g"], &json!({"copies": "3"}));
    for (node, zone) in [("a", "1"), ("b", "1"), ("c", "2"), ("d", "2"), ("e", "2"), ("f", "2"), ("g", "2")] {
        world.edit("nodes", node, |node| meta::set_label(node, "topology.kubernetes.io/zone", zone));
    }
    world.edit("nodes", "c", |node| meta::set_annotation(node, FEATURES, ""));
    world.edit("nodes", "d", |node| meta::set_label(node, "dhow.dev/volume-copies", "false"));
    cordon(&mut world, "e");
    world.edit("nodes", "g", |node| meta::set_label(node, "topology.kubernetes.io/zone", "3"));
    start(&mut world, &["data"]);
    assert_eq!(state(&world, "data"), "a* f g | a | InSync");
    assert_eq!(message(&world, "data"), "3 of 3 copies in sync. a: primary; f: in sync; g: in sync.");
    world.edit("nodes", "f", |node| meta::set_label(node, "dhow.dev/volume-copies", "false"));
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* b g | a | InSync");
}

#[test]
fn too_few_nodes_are_reported() {
    let mut alone = world(2, &["a"], &json!({}));
    start(&mut alone, &["data"]);
    assert_eq!(state(&alone, "data"), "a* | a | TooFewNodes");
    alone.add_node("b", json!({"pods": "10"}));
    alone.edit("nodes", "b", |node| meta::set_annotation(node, FEATURES, "shared,replication"));
    run(&mut alone, 1);
    assert_eq!(state(&alone, "data"), "a* b | a | InSync");

    let mut strict = world(2, &["a"], &json!({"minCopies": "2"}));
    start(&mut strict, &["data"]);
    assert!(strict.list(VOLUMES).is_empty());
    assert!(strict.events("ProvisioningFailed")[0].contains("minCopies is 2, but only 1 of the nodes"));

    let mut old = world(2, &["a"], &json!({}));
    old.edit("nodes", "a", |node| meta::set_annotation(node, FEATURES, ""));
    start(&mut old, &["data"]);
    assert!(why_not(&old, "db-0").contains("an agent without the volume feature \"replication\""));
}

#[test]
fn a_stateful_pod_follows_its_copy_and_a_new_copy_is_built() {
    for seed in 0..3 {
        let mut world = running(seed, &json!({"rebuildAfterSeconds": "5"}));
        lose(&mut world, "a");
        assert_eq!(state(&world, "data"), "a? b* | b | Degraded", "seed {seed}");
        assert_eq!(world.events("FailedOver"), ["The copy on node b takes over from node a"]);
        world.change_leader();
        run(&mut world, 6);
        assert_eq!(state(&world, "data"), "b* c | b | InSync", "seed {seed}");
    }
}

#[test]
fn a_node_that_returns_in_time_keeps_its_copy() {
    let mut world = running(3, &json!({}));
    lose(&mut world, "b");
    run(&mut world, 5);
    world.bring_back("b");
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* b | a | InSync");
    assert_eq!(world.events("AddingCopy"), Vec::<String>::new());
}

#[test]
fn a_copy_is_replaced_at_once_if_writes_wait_for_it_or_its_node_is_deleted() {
    let mut world = running(4, &json!({"minCopies": "2"}));
    lose(&mut world, "b");
    assert_eq!(state(&world, "data"), "a* c | a | InSync");
    lose(&mut world, "c");
    assert_eq!(state(&world, "data"), "a* c | a | BelowMinimum");

    let mut world = running(4, &json!({}));
    lose(&mut world, "b");
    world.delete("nodes", "", "b", Propagation::Background);
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* c | a | InSync");
}

#[test]
fn a_stale_copy_leads_only_on_request() {
    let mut world = running(5, &json!({}));
    annotate(&mut world, "data", PROMOTE_ANNOTATION, "b");
    lose(&mut world, "b");
    assert_eq!(world.events("PromotionRefused"), ["Did not promote node b: node `a` is ready and has a current copy"]);
    lose(&mut world, "a");
    world.bring_back("b");
    run(&mut world, 3);
    assert_eq!(state(&world, "data"), "a* b? | a | NoCurrentCopy");
    annotate(&mut world, "data", PROMOTE_ANNOTATION, "b");
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a? b* | b | Degraded");
    assert_eq!(world.events("StaleCopyPromoted").len(), 1);
}

#[test]
fn a_copy_that_a_restore_has_missed_is_kept_and_can_be_promoted() {
    let mut world = running(13, &json!({}));
    let restored = Record { restored_from: Some((0, 1)), ..record_of(&volume(&world, "data")).unwrap() };
    annotate(&mut world, "data", RECORD_ANNOTATION, &restored.to_json());
    let reports = json!({"b": {"fault": dhow_replication::DIVERGED}});
    annotate(&mut world, "data", REPORTS_ANNOTATION, &reports.to_string());
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* b? c | a | Diverged");
    annotate(&mut world, "data", PROMOTE_ANNOTATION, "b");
    world.drain();
    assert_eq!(record_of(&volume(&world, "data")).unwrap().primary.as_str(), "b");
}

#[test]
fn a_pod_that_cannot_restart_elsewhere_keeps_its_volume() {
    let forever = json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists"}]);
    let mut tolerant = deployment("db", 1, "db:1", json!({}));
    tolerant["spec"]["template"]["spec"] =
        pod("db", "db", json!({"volumes": mounts(&["data"]), "tolerations": forever}))["spec"].clone();
    for (workload, why) in [
        (Some(pod("db", "db", json!({"volumes": mounts(&["data"])}))), "has no controller"),
        (Some(tolerant), "tolerates an unreachable node"),
        (None, "uses a volume that has no current copy on another node"),
    ] {
        let mut world = world(6, &["a", "b"], &json!({}));
        world.create(claim("disk", "local"));
        match workload {
            Some(workload) => world.create(workload),
            None => start(&mut world, &["data", "disk"]),
        }
        run(&mut world, 2);
        let (before, node) = (state(&world, "data"), record_of(&volume(&world, "data")).unwrap().primary);
        lose(&mut world, node.as_str());
        assert_eq!(state(&world, "data"), before.replace("InSync", "PrimaryLost"));
        assert!(message(&world, "data").contains(why), "{}", message(&world, "data"));
        let name = meta::name(&world.pods()[0]).to_owned();
        world.forget("pods", &name);
        run(&mut world, 1);
        assert_ne!(record_of(&volume(&world, "data")).unwrap().primary, node);
    }
}

#[test]
fn a_failed_copy_loses_its_pod_and_is_replaced() {
    let mut world = running(7, &json!({}));
    annotate(&mut world, "data", REPORTS_ANNOTATION, r#"{"a": {"fault": "the disk is full"}}"#);
    run(&mut world, 3);
    assert_eq!(state(&world, "data"), "b* c | b | InSync");
    assert!(world.events("VolumeFailover")[0].ends_with("on node a has failed: the disk is full"));
}

#[test]
fn a_drain_hands_over_to_a_copy_or_else_to_a_new_node() {
    for (cordoned, want) in [(&["a"][..], "a b* | b | InSync"), (&["a", "b"], "a c* | c | InSync")] {
        // Two cordoned nodes are equally good for the second copy. The order of events, and so the seed, picks one.
        let mut world = running(6, &json!({}));
        cordoned.iter().for_each(|node| cordon(&mut world, node));
        run(&mut world, 1);
        assert_eq!(state(&world, "data"), "a* b | a | InSync");
        world.delete("pods", "default", "db-0", Propagation::Background);
        run(&mut world, 3);
        assert_eq!(state(&world, "data"), want);
        assert_eq!(world.events("FailedOver"), Vec::<String>::new());
    }
}

#[test]
fn pods_that_share_a_claim_share_its_node_and_an_unused_volume_leaves_a_drained_one() {
    let mut world = running(9, &json!({}));
    world.create(pod(
        "second",
        "x",
        json!({"volumes": mounts(&["data"]), "nodeSelector": {"kubernetes.io/hostname": "b"}}),
    ));
    world.create(pod("third", "x", json!({"volumes": mounts(&["data"]), "nodeName": "c"})));
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* b | a  c | InSync MoveBlocked");
    assert!(why_not(&world, "second").contains("another pod uses the replicated volume"));
    ["second", "third"].iter().for_each(|name| world.forget("pods", name));
    world.delete("statefulsets.apps", "default", "db", Propagation::Background);
    cordon(&mut world, "a");
    run(&mut world, 2);
    assert_eq!(state(&world, "data"), "a b* |  | InSync");
}

#[test]
fn a_move_evicts_the_pod_only_when_the_data_has_arrived() {
    let mut world = running(10, &json!({}));
    annotate(&mut world, "data", MOVE_ANNOTATION, "c");
    world.settle();
    assert_eq!(state(&world, "data"), "a* b c? | a | InSync Copying");
    run(&mut world, 3);
    assert_eq!(state(&world, "data"), "a c* | c | InSync");
    assert_eq!(meta::annotation(&volume(&world, "data"), MOVE_ANNOTATION), None);
}

#[test]
fn a_move_of_a_local_volume_can_be_blocked_or_cancelled() {
    let mut world = world(11, &["a", "b", "c"], &json!({}));
    world.edit("nodes", "c", |node| meta::set_annotation(node, FEATURES, ""));
    world.create(claim("disk", "local"));
    start(&mut world, &["disk"]);
    annotate(&mut world, "disk", "dhow.dev/volume-created", "yes");
    annotate(&mut world, "disk", MOVE_ANNOTATION, "c");
    world.settle();
    assert_eq!(
        message(&world, "disk"),
        "The volume cannot be moved: the agent of node c does not support replication."
    );
    assert_eq!(record_of(&volume(&world, "disk")), None);
    annotate(&mut world, "disk", MOVE_ANNOTATION, "b");
    world.settle();
    assert_eq!(state(&world, "disk"), "a* b? | a | Copying");
    annotate(&mut world, "disk", REPORTS_ANNOTATION, r#"{"a": {"blocked": "it is too large"}}"#);
    world.settle();
    assert_eq!(message(&world, "disk"), "The volume cannot be copied to node b: it is too large.");
    annotate(&mut world, "disk", REPORTS_ANNOTATION, "{}");
    // The target has no data yet, so it must not take over.
    world.lose(&["a"], true);
    world.settle();
    assert_eq!(state(&world, "disk"), "a* b? | a | MoveBlocked");
    world.bring_back("a");
    let name = meta::name(&volume(&world, "disk")).to_owned();
    world.edit(VOLUMES, &name, |volume| {
        drop(volume["metadata"]["annotations"].as_object_mut().unwrap().remove(MOVE_ANNOTATION))
    });
    world.settle();
    assert_eq!(state(&world, "disk"), "a* | a | ");
}

#[test]
fn a_deleted_volume_waits_for_all_its_nodes() {
    let mut world = running(12, &json!({}));
    world.delete("statefulsets.apps", "default", "db", Propagation::Background);
    world.delete("persistentvolumeclaims", "default", "data", Propagation::Background);
    world.settle();
    annotate(&mut world, "data", REPORTS_ANNOTATION, r#"{"a": {"removed": true}}"#);
    world.settle();
    assert!(meta::is_deleting(&volume(&world, "data")));
    world.delete("nodes", "", "b", Propagation::Background);
    world.settle();
    assert!(world.list(VOLUMES).is_empty());
}

#[test]
fn a_claim_is_not_replicated_while_a_copy_in_sync_does_not_work() {
    for (reports, want) in [
        (json!({"a": {"silent": ["b"]}}), "BelowMinimum"),
        (json!({"a": {"silent": ["b"], "blocked": "it is too large"}}), "CopyBlocked"),
        (json!({"b": {"fault": "the disk is full"}}), "Degraded"),
    ] {
        let mut world = running(14, &json!({"minCopies": "2"}));
        cordon(&mut world, "c");
        annotate(&mut world, "data", REPORTS_ANNOTATION, &reports.to_string());
        world.settle();
        assert_eq!(state(&world, "data"), format!("a* b | a | {want}"));
    }
}

#[test]
fn a_failed_copy_that_stays_in_sync_is_replaced() {
    let mut world = running(23, &json!({"minCopies": "2"}));
    annotate(&mut world, "data", REPORTS_ANNOTATION, r#"{"b": {"fault": "the disk is full"}}"#);
    run(&mut world, 2);
    assert_eq!(state(&world, "data"), "a* c | a | InSync");
}

#[test]
fn a_claim_without_its_volume_is_not_replicated() {
    let mut world = running(15, &json!({}));
    let name = meta::name(&volume(&world, "data")).to_owned();
    world.delete(VOLUMES, "", &name, Propagation::Background);
    world.edit(VOLUMES, &name, |volume| meta::set(volume, "metadata.finalizers", json!([])));
    world.settle();
    assert_eq!(message(&world, "data"), "");
}

#[test]
fn an_agent_of_an_earlier_release_loses_its_copy() {
    for (node, min_copies, want) in [("a", "1", "b* c | b | InSync"), ("b", "2", "a* c | a | InSync")] {
        let mut world = running(16, &json!({"minCopies": min_copies}));
        let mut rolled_back = world.get("nodes", "", node).unwrap();
        meta::set(&mut rolled_back, RUNTIME, OLD_RUNTIME);
        world.update_status(rolled_back).unwrap();
        run(&mut world, 3);
        assert_eq!(state(&world, "data"), want);
    }
}

#[test]
fn a_pod_with_a_shared_claim_for_one_node_is_not_deleted_by_force() {
    for (mode, want) in [("ReadWriteOncePod", "a* b | a | PrimaryLost"), ("ReadWriteMany", "a? b* | b | Degraded")] {
        let mut world = world(17, &["a", "b"], &json!({}));
        for node in ["a", "b"] {
            world.edit("nodes", node, |node| meta::set_annotation(node, FEATURES, "replication,shared:nfs"));
        }
        world.create(json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "nfs"},
            "provisioner": "dhow.dev/shared", "parameters": {"share": "nfs"}}));
        let mut shared = claim("files", "nfs");
        shared["spec"]["accessModes"] = json!([mode]);
        world.create(shared);
        start(&mut world, &["data", "files"]);
        lose(&mut world, "a");
        assert_eq!(state(&world, "data"), want);
    }
}

/// Returns a cluster of `a` and `b` with the Pod and the local claim `disk` on `a`.
fn with_local_volume(seed: u64) -> World {
    let mut world = world(seed, &["a", "b"], &json!({}));
    world.create(claim("disk", "local"));
    start(&mut world, &["disk"]);
    annotate(&mut world, "disk", "dhow.dev/volume-created", "yes");
    world
}

#[test]
fn a_move_that_has_lost_its_source_ends_only_by_a_promotion() {
    for is_wiped in [false, true] {
        let mut world = with_local_volume(18);
        annotate(&mut world, "disk", MOVE_ANNOTATION, "b");
        world.settle();
        let mut record = record_of(&volume(&world, "disk")).unwrap();
        record.in_sync = record.members.clone();
        if is_wiped {
            record.in_sync.remove(&record.primary);
        } else {
            world.lose(&["a"], true);
        }
        annotate(&mut world, "disk", RECORD_ANNOTATION, &record.to_json());
        world.settle();
        assert_eq!(record_of(&volume(&world, "disk")), Some(record));
        assert!(message(&world, "disk").contains("dhow volume promote"), "{}", message(&world, "disk"));
        annotate(&mut world, "disk", PROMOTE_ANNOTATION, "b");
        run(&mut world, 3);
        assert_eq!(state(&world, "disk"), "b* | b | ", "{is_wiped}");
    }
}

#[test]
fn promoting_a_node_without_data_keeps_the_only_copy() {
    let mut world = with_local_volume(23);
    annotate(&mut world, "disk", MOVE_ANNOTATION, "b");
    world.settle();
    world.lose(&["a"], true);
    world.settle();
    annotate(&mut world, "disk", PROMOTE_ANNOTATION, "b");
    // Node b has not answered yet, so nothing says that it has data.
    world.settle();
    let record = record_of(&volume(&world, "disk")).unwrap();
    let members: Vec<_> = record.members.iter().map(NodeName::as_str).collect();
    assert_eq!((record.primary.as_str(), members), ("b", vec!["a", "b"]));
}

#[test]
fn a_local_volume_that_its_node_has_not_created_yet_can_be_moved() {
    let mut world = world(24, &["a", "b"], &json!({}));
    world.create(claim("disk", "local"));
    start(&mut world, &["disk"]);
    annotate(&mut world, "disk", MOVE_ANNOTATION, "b");
    world.settle();
    assert_eq!(state(&world, "disk"), "a* | a | Copying");
    run(&mut world, 5);
    assert_eq!(state(&world, "disk"), "b* | b | ");
}

#[test]
fn a_move_is_blocked_by_a_lost_node_that_has_not_created_the_volume() {
    let mut world = world(25, &["a", "b"], &json!({}));
    world.create(claim("disk", "local"));
    start(&mut world, &["disk"]);
    world.lose(&["a"], true);
    annotate(&mut world, "disk", MOVE_ANNOTATION, "b");
    world.settle();
    assert_eq!(state(&world, "disk"), "a* | a | MoveBlocked");
    assert!(message(&world, "disk").contains("has to create the volume first"), "{}", message(&world, "disk"));
}

#[test]
fn a_move_keeps_a_failed_target_instead_of_copying_again() {
    let mut world = with_local_volume(19);
    annotate(&mut world, "disk", MOVE_ANNOTATION, "b");
    world.settle();
    annotate(&mut world, "disk", REPORTS_ANNOTATION, r#"{"b": {"fault": "the disk is full"}}"#);
    run(&mut world, 1);
    assert_eq!(state(&world, "disk"), "a* b? | a | MoveBlocked");
}

#[test]
fn a_move_spares_another_volume_with_the_same_directory() {
    let mut world = with_local_volume(22);
    let mut spec = volume(&world, "disk")["spec"].clone();
    spec["claimRef"] = json!({"namespace": "default", "name": "other"});
    spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"] = json!(["b"]);
    world.create(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "twin"}, "spec": spec}));
    annotate(&mut world, "disk", MOVE_ANNOTATION, "b");
    world.settle();
    assert_eq!(message(&world, "disk"), "The volume cannot be moved: volume twin has the same volumeHandle.");
    assert_eq!(record_of(&volume(&world, "disk")), None);
}

#[test]
fn a_move_evicts_no_pod_that_cannot_run_on_its_target() {
    let mut world = with_local_volume(20);
    cordon(&mut world, "b");
    annotate(&mut world, "disk", MOVE_ANNOTATION, "b");
    run(&mut world, 1);
    assert!(message(&world, "disk").contains("Pod db-0 cannot run on node b"), "{}", message(&world, "disk"));
    world.edit("nodes", "b", |node| meta::set(node, "spec.unschedulable", false));
    run(&mut world, 3);
    assert_eq!(state(&world, "disk"), "b* | b | ");
}

#[test]
fn a_restored_local_volume_and_its_pod_go_to_the_node_that_has_the_data() {
    let generation = Time::parse("2100-01-01T00:00:00Z").unwrap().as_ms().unsigned_abs();
    let found = Record { created: true, ..Record::new(NodeName::new("b"), [], 1, generation) }.to_json();
    // Node `a` has reported the move, or it is gone and an administrator names the node.
    for (key, value) in [(RECORD_ANNOTATION, found.as_str()), (PROMOTE_ANNOTATION, "b")] {
        let mut world = with_local_volume(21);
        annotate(&mut world, "disk", RESTORED_ANNOTATION, &generation.to_string());
        if key == PROMOTE_ANNOTATION {
            world.lose(&["a"], true);
        }
        run(&mut world, 1);
        assert_eq!(record_of(&volume(&world, "disk")), None);
        annotate(&mut world, "disk", key, value);
        run(&mut world, 3);
        assert_eq!(state(&world, "disk"), "b* | b | ", "{key}");
        assert_eq!(record_of(&volume(&world, "disk")).unwrap().generation, generation);
    }
}

#[test]
fn a_volume_is_not_given_up_while_its_whole_site_is_offline() {
    let mut world = world(41, &["a", "b", "c"], &json!({}));
    let profile = json!({"replacePodsAfter": "Never", "heartbeatInterval": "1s"});
    crate::sites::add_site(&mut world, &["a", "b", "c"], profile);
    start(&mut world, &["data"]);
    let members = record_of(&volume(&world, "data")).unwrap().members;
    let members: Vec<&str> = members.iter().map(NodeName::as_str).collect();
    for (lost, reason) in [(&members[..], "NoCurrentCopy"), (&["a", "b", "c"], "SiteOffline")] {
        world.lose(lost, true);
        run(&mut world, 90);
        assert!(state(&world, "data").ends_with(reason), "{}", state(&world, "data"));
    }
}

#[test]
fn a_site_delays_the_failover_of_a_pod() {
    let mut world = world(40, &["a", "b", "c"], &json!({"acrossSites": "true"}));
    crate::sites::add_site(&mut world, &["a"], json!({"replacePodsAfter": "1m", "heartbeatInterval": "1s"}));
    start(&mut world, &["data"]);
    world.lose(&["a"], true);
    for (seconds, stays) in [(90, true), (30, false)] {
        run(&mut world, seconds);
        let is_primary = record_of(&volume(&world, "data")).unwrap().primary.as_str() == "a";
        assert_eq!((is_primary, world.pods()[0]["spec"]["nodeName"] == "a"), (stays, stays));
    }
}
