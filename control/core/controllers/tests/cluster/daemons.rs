//! DaemonSets.

use crate::world::{World, template};
use dhow_api::{Tree, meta};
use serde_json::json;
use std::collections::BTreeSet;

const SETS: &str = "daemonsets.apps";
const REVISIONS: &str = "controllerrevisions.apps";

fn set(spec: Tree) -> Tree {
    let mut set = json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
        "metadata": {"name": "log", "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": "log"}}, "template": template("log", "log:1")}});
    for (field, value) in spec.as_object().unwrap() {
        set["spec"][field] = value.clone();
    }
    set
}

fn nodes(world: &World) -> Vec<String> {
    let mut nodes: Vec<String> = world.pods().iter().map(|pod| meta::text(pod, "spec.nodeName").to_owned()).collect();
    nodes.sort_unstable();
    nodes
}

fn images(world: &World) -> BTreeSet<String> {
    world.pods().iter().map(|pod| meta::text(&pod["spec"]["containers"][0], "image").to_owned()).collect()
}

#[test]
fn each_node_that_fits_has_one_pod() {
    let mut world = World::new(1, &["n1", "n2", "n3"]);
    world.edit("nodes", "n2", |node| meta::set_label(node, "disk", "ssd"));
    world.create(set(json!({})));
    world.settle();
    assert_eq!(nodes(&world), ["n1", "n2", "n3"]);
    world.add_node("n4", json!({"cpu": "4", "memory": "8Gi", "pods": "100"}));
    world.settle();
    assert_eq!(nodes(&world), ["n1", "n2", "n3", "n4"]);
    let status = &world.get(SETS, "default", "log").unwrap()["status"];
    assert_eq!((&status["desiredNumberScheduled"], &status["numberAvailable"]), (&json!(4), &json!(4)), "{status}");
    // A cordoned node keeps its pod; one with a taint of its own does not, and one that is not selected neither.
    world.edit("nodes", "n1", |node| node["spec"]["unschedulable"] = true.into());
    world.edit("nodes", "n3", |node| node["spec"]["taints"] = json!([{"key": "own", "effect": "NoExecute"}]));
    world.settle();
    assert_eq!(nodes(&world), ["n1", "n2", "n4"]);
    world.edit(SETS, "log", |set| set["spec"]["template"]["spec"]["nodeSelector"] = json!({"disk": "ssd"}));
    world.pass(30_000);
    assert_eq!(nodes(&world), ["n2"]);
}

#[test]
fn an_update_keeps_as_many_pods_as_it_must() {
    for (rolling, least, most) in [
        (json!({"maxUnavailable": 1}), 3, 4),
        (json!({"maxUnavailable": "50%"}), 2, 4),
        (json!({"maxSurge": 1, "maxUnavailable": 0}), 4, 5),
    ] {
        let mut world = World::new(2, &["n1", "n2", "n3", "n4"]);
        world.create(set(json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": rolling}})));
        world.settle();
        world.edit(SETS, "log", |set| set["spec"]["template"]["spec"]["containers"][0]["image"] = "log:2".into());
        let mut seen = BTreeSet::new();
        for _ in 0..400 {
            world.pass(100);
            seen.insert(world.pods().iter().filter(|pod| crate::world::serves(pod)).count());
        }
        assert_eq!(images(&world), ["log:2".to_owned()].into(), "{rolling}");
        assert!(*seen.first().unwrap() >= least && *seen.last().unwrap() <= most, "{rolling}: {seen:?}");
    }
}

#[test]
fn a_revision_name_is_not_cut_after_a_dot() {
    let mut world = World::new(1, &["n1"]);
    let (mut tree, start) = (set(json!({})), "a".repeat(222));
    meta::set_name(&mut tree, &format!("{start}.b"));
    world.create(tree);
    world.settle();
    assert!(meta::name(&world.list("controllerrevisions.apps")[0]).starts_with(&format!("{start}-")));
    assert_eq!(nodes(&world), ["n1"]);
}

#[test]
fn on_delete_waits_for_the_user() {
    let mut world = World::new(3, &["n1"]);
    world.create(set(json!({"updateStrategy": {"type": "OnDelete"}})));
    world.settle();
    world.edit(SETS, "log", |set| set["spec"]["template"]["spec"]["containers"][0]["image"] = "log:2".into());
    world.settle();
    assert_eq!(images(&world), ["log:1".to_owned()].into());
    let pod = meta::name(&world.pods()[0]).to_owned();
    world.delete("pods", "default", &pod, dhow_controllers::Propagation::Background);
    world.settle();
    assert_eq!(images(&world), ["log:2".to_owned()].into());
}

#[test]
fn pods_stay_when_somebody_makes_their_revision_anew() {
    let mut world = World::new(4, &["n1", "n2"]);
    world.create(set(json!({})));
    world.settle();
    let mut copy = world.list(REVISIONS)[0].clone();
    let first = meta::name(&copy).to_owned();
    meta::set_name(&mut copy, "log-copy");
    meta::set_label(&mut copy, "controller-revision-hash", "copy");
    meta::set(&mut copy, "revision", 2);
    meta::remove(&mut copy, "metadata.resourceVersion");
    world.create(copy);
    world.settle();
    world.delete(REVISIONS, "default", &first, dhow_controllers::Propagation::Background);
    world.settle();
    assert_eq!(world.made.len(), 2, "{:?}", world.made);
    world.edit(SETS, "log", |set| set["spec"]["template"]["spec"]["containers"][0]["image"] = "log:2".into());
    world.settle();
    let numbers: Vec<_> = world.list(REVISIONS).iter().map(|it| meta::int(it, "revision")).collect();
    assert_eq!((images(&world), numbers.iter().max()), (["log:2".to_owned()].into(), Some(&Some(3))));
}
