//! Tests when the new Pods of a rollout may wait for optimized code.

use crate::sites::add_site;
use crate::world::{World, deployment, template};
use dhow_api::site::PREFETCH_FEATURE;
use dhow_api::{Tree, meta};
use dhow_health::code::{CONDITION, MAY_WAIT, WAITING};
use serde_json::json;

const DEPLOYMENTS: &str = "deployments.apps";

fn daemons(surge: u8) -> Tree {
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "web", "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": template("web", "v1"),
            "updateStrategy": {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}}}})
}

fn permitted(world: &World) -> usize {
    world.pods().iter().filter(|pod| meta::annotation(pod, MAY_WAIT).is_some()).count()
}

fn report(world: &mut World, image: &str, conditions: &Tree) {
    for mut pod in world.pods().into_iter().filter(|pod| pod["spec"]["containers"][0]["image"] == image) {
        pod["status"]["conditions"] = conditions.clone();
        world.update_status(pod).unwrap();
    }
    world.pass(1_000);
}

/// Returns a cluster 11 s into a rollout whose new Pods wait. Its node is in a Site, so it prefetches.
fn rolling(workload: &Tree) -> World {
    let mut world = World::new(1, &["a"]);
    add_site(&mut world, &["a"], json!({}));
    world.edit("nodes", "a", |node| meta::set_annotation(node, "dhow.dev/volume-features", PREFETCH_FEATURE));
    world.broken_images.insert("v2".to_owned());
    world.create(workload.clone());
    world.settle();
    assert_eq!(permitted(&world), 0, "a first deployment never waits");
    let resource = format!("{}s.apps", meta::kind(workload).to_lowercase());
    world.edit(&resource, "web", |it| it["spec"]["template"]["spec"]["containers"][0]["image"] = "v2".into());
    world.settle();
    report(&mut world, "v2", &json!([{"type": CONDITION, "status": "True", "reason": WAITING}]));
    world
}

#[test]
fn a_replacement_waits_for_a_limited_time_while_old_pods_work() {
    let mut hurried = deployment("web", 1, "v1", json!({}));
    hurried["spec"]["progressDeadlineSeconds"] = 60.into();
    let failing = json!([{"type": "Ready", "status": "True"},
        {"type": dhow_health::work::CONDITION, "status": "True", "reason": "RequestsFailing"}]);
    for (workload, waiting, seconds) in [
        (deployment("web", 1, "v1", json!({})), 1, 150),
        (deployment("web", 4, "v1", json!({})), 2, 150),
        (hurried, 1, 15),
        (deployment("web", 1, "v1", json!({"type": "Recreate"})), 0, 15),
        (deployment("web", 1, "v1", json!({"rollingUpdate": {"maxUnavailable": 1}})), 0, 15),
        (daemons(0), 1, 150),
        (daemons(1), 1, 150),
    ] {
        let mut world = rolling(&workload);
        world.pass((seconds - 13) * 1000);
        assert_eq!(permitted(&world), waiting, "{workload}");
        world.pass(4_000);
        assert_eq!(permitted(&world), 0, "too late: {workload}");
        for conditions in [&failing, &json!([{"type": "Ready", "status": "False"}])] {
            let mut world = rolling(&workload);
            world.broken_images.insert("v1".to_owned());
            report(&mut world, "v1", conditions);
            assert_eq!(permitted(&world), 0, "{conditions}: {workload}");
        }
    }
}

#[test]
fn added_replicas_do_not_wait() {
    let mut world = World::new(1, &["a"]);
    world.create(deployment("web", 8, "v1", json!({})));
    world.settle();
    world.edit(DEPLOYMENTS, "web", |it| it["spec"]["replicas"] = 9.into());
    world.settle();
    assert_eq!((world.pods().len(), permitted(&world)), (9, 0));
}
