//! StatefulSets.

use crate::world::{World, template};
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use serde_json::json;

const SETS: &str = "statefulsets.apps";

fn set(replicas: i64, spec: Tree) -> Tree {
    let mut set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": "db", "namespace": "default"}, "spec": {"replicas": replicas, "serviceName": "db",
            "selector": {"matchLabels": {"app": "db"}}, "template": template("db", "db:1")}});
    for (field, value) in spec.as_object().unwrap() {
        set["spec"][field] = value.clone();
    }
    set
}

fn names(world: &World) -> Vec<String> {
    world.pods().iter().map(|pod| meta::name(pod).to_owned()).collect()
}

fn images(world: &World) -> Vec<String> {
    world.pods().iter().map(|pod| meta::text(&pod["spec"]["containers"][0], "image").to_owned()).collect()
}

fn roll(world: &mut World, image: &str) {
    world.edit(SETS, "db", |set| set["spec"]["template"]["spec"]["containers"][0]["image"] = image.into());
}

#[test]
fn pods_come_and_go_in_order() {
    for seed in 0..5 {
        let mut world = World::new(seed, &["n1"]);
        world.create(set(3, json!({})));
        world.settle();
        assert_eq!(world.made, ["db-0", "db-1", "db-2"]);
        let pod = &world.pods()[1];
        assert_eq!((meta::text(pod, "spec.hostname"), meta::text(pod, "spec.subdomain")), ("db-1", "db"));
        assert_eq!(meta::label(pod, "apps.kubernetes.io/pod-index"), Some("1"));
        world.edit(SETS, "db", |set| set["spec"]["replicas"] = 1.into());
        world.settle();
        assert_eq!(names(&world), ["db-0"]);
        let status = &world.get(SETS, "default", "db").unwrap()["status"];
        assert_eq!((&status["replicas"], &status["availableReplicas"]), (&json!(1), &json!(1)));
        assert_eq!(status["currentRevision"], status["updateRevision"]);
    }
}

#[test]
fn a_pod_that_is_not_ready_holds_the_next_one_up_unless_they_are_parallel() {
    for (policy, made) in [("OrderedReady", 1), ("Parallel", 3)] {
        let mut world = World::new(1, &["n1"]);
        world.broken_images.insert("db:1".into());
        world.create(set(3, json!({"podManagementPolicy": policy})));
        world.settle();
        assert_eq!(world.made.len(), made, "{policy}");
    }
}

#[test]
fn a_lost_pod_comes_back_under_its_name() {
    let mut world = World::new(2, &["n1"]);
    world.create(set(3, json!({"ordinals": {"start": 5}})));
    world.settle();
    assert_eq!(names(&world), ["db-5", "db-6", "db-7"]);
    world.delete("pods", "default", "db-6", Propagation::Background);
    world.settle();
    assert_eq!((names(&world).len(), world.made.len()), (3, 4));
    assert_eq!(world.made[3], "db-6");
}

#[test]
fn an_update_goes_from_the_last_pod_to_the_partition() {
    for (strategy, wanted) in [
        (json!({"type": "RollingUpdate"}), ["db:2", "db:2", "db:2"]),
        (json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 2}}), ["db:1", "db:1", "db:2"]),
        (json!({"type": "OnDelete"}), ["db:1", "db:1", "db:1"]),
    ] {
        let mut world = World::new(3, &["n1"]);
        world.create(set(3, json!({"updateStrategy": strategy})));
        world.settle();
        roll(&mut world, "db:2");
        world.pass(30_000);
        assert_eq!(images(&world), wanted, "{strategy}");
        if strategy["type"] == "RollingUpdate" {
            // A pod before the partition comes back as it was.
            world.delete("pods", "default", "db-0", Propagation::Background);
            world.settle();
            assert_eq!(images(&world), wanted, "{strategy}");
        }
        assert_eq!(world.list("controllerrevisions.apps").len(), 2);
    }
}

#[test]
fn an_earlier_template_gets_its_revision_back() {
    let mut world = World::new(4, &["n1"]);
    world.create(set(1, json!({"revisionHistoryLimit": 1})));
    world.settle();
    for image in ["db:2", "db:1", "db:2", "db:3", "db:4"] {
        roll(&mut world, image);
        world.settle();
        assert_eq!(images(&world), [image]);
    }
    let mut numbers: Vec<i64> =
        world.list("controllerrevisions.apps").iter().map(|it| meta::int(it, "revision").unwrap()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [5, 6], "the present one and one before it");
}

#[test]
fn claims_stay_or_go_as_the_policy_says() {
    let claim = json!([{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": "none"}}]);
    for (policy, scaled, deleted) in [
        (json!(null), 2, 2),
        (json!({"whenScaled": "Delete", "whenDeleted": "Retain"}), 1, 1),
        (json!({"whenScaled": "Retain", "whenDeleted": "Delete"}), 2, 0),
    ] {
        let mut world = World::new(5, &["n1"]);
        let mut db = set(2, json!({"volumeClaimTemplates": claim, "podManagementPolicy": "Parallel"}));
        if !policy.is_null() {
            db["spec"]["persistentVolumeClaimRetentionPolicy"] = policy.clone();
        }
        world.create(db);
        world.settle();
        let claims = |world: &World| -> Vec<String> {
            world.list("persistentvolumeclaims").iter().map(|claim| meta::name(claim).to_owned()).collect()
        };
        assert_eq!(claims(&world), ["data-db-0", "data-db-1"]);
        let volume = &world.pods()[0]["spec"]["volumes"][0];
        assert_eq!(volume["persistentVolumeClaim"]["claimName"], "data-db-0");
        world.edit(SETS, "db", |set| set["spec"]["replicas"] = 1.into());
        world.settle();
        assert_eq!(claims(&world).len(), scaled, "{policy}");
        world.delete(SETS, "default", "db", Propagation::Background);
        world.settle();
        assert_eq!(claims(&world).len(), deleted, "{policy}");
    }
}

#[test]
fn parallel_pods_that_never_got_ready_are_replaced_by_an_update() {
    let mut world = World::new(6, &["n1"]);
    world.broken_images.insert("db:1".into());
    world.create(set(3, json!({"podManagementPolicy": "Parallel"})));
    world.settle();
    roll(&mut world, "db:2");
    world.pass(30_000);
    assert_eq!(images(&world), ["db:2"; 3]);
}

#[test]
fn a_pod_that_is_lost_with_its_claim_comes_back_with_a_new_one() {
    let claim = json!([{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": "none"}}]);
    for seed in 0..8 {
        let mut world = World::new(seed, &["n1"]);
        world.create(set(1, json!({"volumeClaimTemplates": claim})));
        world.settle();
        world.delete("persistentvolumeclaims", "default", "data-db-0", Propagation::Background);
        world.delete("pods", "default", "db-0", Propagation::Background);
        world.settle();
        assert_eq!((names(&world), world.made.len()), (vec!["db-0".to_owned()], 2), "seed {seed}");
        assert!(!meta::is_deleting(&world.list("persistentvolumeclaims")[0]));
    }
}

#[test]
fn a_set_without_measure_is_begun_like_any_other() {
    let mut world = World::new(7, &["n1"]);
    world.create(set(2_000_000_000, json!({"podManagementPolicy": "Parallel"})));
    world.stumble(40);
    assert!(!world.made.is_empty());
}

#[test]
fn a_pod_that_fails_at_once_is_replaced_after_a_while() {
    let mut world = World::new(8, &["n1"]);
    world.exit_codes.insert("db:1".into(), 1);
    world.create(set(1, json!({})));
    world.pass(25_000);
    assert_eq!(world.made, ["db-0"; 3]);
}

const CLAIMS: &str = "persistentvolumeclaims";

/// Starts a set of two Pods with a claim each.
fn with_claims(seed: u64, management: &str, retention: Tree) -> World {
    let mut world = World::new(seed, &["n1"]);
    world.create(json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "now"},
        "provisioner": "dhow.dev/local"}));
    let claims = json!([{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": "now"}}]);
    world.create(set(
        2,
        json!({"volumeClaimTemplates": claims, "podManagementPolicy": management,
        "persistentVolumeClaimRetentionPolicy": retention}),
    ));
    world.settle();
    world
}

#[test]
fn a_scale_down_that_is_undone_while_the_pod_terminates_keeps_the_claim() {
    let undos =
        [("spec.replicas", json!(2)), ("spec.persistentVolumeClaimRetentionPolicy.whenScaled", json!("Retain"))];
    for management in ["Parallel", "OrderedReady"] {
        for (field, value) in &undos {
            let mut world = with_claims(9, management, json!({"whenScaled": "Delete"}));
            let claim = |world: &World| world.get(CLAIMS, "default", "data-db-1").unwrap();
            let before = claim(&world);
            // No time passes in `drain`, so no agent removes a Pod.
            world.edit(SETS, "db", |set| set["spec"]["replicas"] = 1.into());
            world.drain();
            assert_eq!(meta::owner_refs(&claim(&world))[0].name, "db-1");
            // An ordered set waits for its first Pod from here on.
            world.delete("pods", "default", "db-0", Propagation::Background);
            world.edit(SETS, "db", |set| meta::set(set, field, value.clone()));
            world.drain();
            world.settle();
            let after = claim(&world);
            assert_eq!(
                (meta::uid(&after), meta::is_deleting(&after)),
                (meta::uid(&before), false),
                "{management} {field}"
            );
        }
    }
}

#[test]
fn a_reference_to_the_set_becomes_a_controller_reference_again() {
    let mut world = with_claims(10, "OrderedReady", json!({"whenDeleted": "Delete"}));
    world.edit(CLAIMS, "data-db-0", |claim| claim["metadata"]["ownerReferences"][0]["controller"] = false.into());
    world.edit(SETS, "db", |set| meta::set_label(set, "touched", "yes"));
    world.settle();
    let claim = world.get(CLAIMS, "default", "data-db-0").unwrap();
    assert_eq!(meta::controller_of(&claim).map(|owner| owner.name).as_deref(), Some("db"));
}

#[test]
fn an_update_that_waits_for_a_broken_pod_names_it() {
    let mut world = World::new(11, &["n1"]);
    world.broken_images.insert("db:1".into());
    world.create(set(2, json!({})));
    world.settle();
    assert_eq!(world.events("UpdateBlocked"), [""; 0]);
    roll(&mut world, "db:2");
    world.settle();
    let events = world.events("UpdateBlocked");
    assert!(events.len() == 1 && events[0].contains("Pod db-0"), "{events:?}");
    world.delete("pods", "default", "db-0", Propagation::Background);
    world.settle();
    assert_eq!(images(&world), ["db:2"; 2]);
}
