//! Node groups: objects whose replicas are nodes, and a provider that makes and removes these.

use crate::world::{World, deployment, serves};
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use serde_json::json;
use std::collections::BTreeMap;

const POOLS: &str = "nodepools.example.com";
const LIMIT: &str = "cluster.x-k8s.io/cluster-api-autoscaler-node-group";
const OPTION: &str = "cluster.x-k8s.io/autoscaling-options";
const CAPACITY: &str = "capacity.cluster-autoscaler.kubernetes.io";
const LEAVING: &str = "dhow.dev/nodes-to-remove";

fn definition() -> Tree {
    let open = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let scale = json!({"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": POOLS},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": "nodepools", "kind": "NodePool"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": open},
                "subresources": {"status": {}, "scale": scale}}],
        },
    })
}

/// A group of up to five nodes without any; `more` are annotations.
fn pool(name: &str, cpu: &str, more: &[(&str, &str)]) -> Tree {
    let mut annotations = json!({
        format!("{LIMIT}-max-size"): "5", format!("{OPTION}-scaledownunneededtime"): "1m",
        format!("{OPTION}-maxnodeprovisiontime"): "1m",
        format!("{CAPACITY}/cpu"): cpu, format!("{CAPACITY}/memory"): "8Gi",
    });
    more.iter().for_each(|(key, value)| annotations[*key] = (*value).into());
    json!({"apiVersion": "example.com/v1", "kind": "NodePool", "spec": {"replicas": 0},
        "metadata": {"name": name, "namespace": "default", "labels": {"dhow.dev/node-group": name},
            "annotations": annotations}})
}

/// Pods that ask for so much of a processor.
fn asking(name: &str, replicas: i64, cpu: &str, spec: Tree) -> Tree {
    let mut tree = deployment(name, replicas, "web:1", json!({}));
    let template = &mut tree["spec"]["template"]["spec"];
    template["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
    for (field, value) in spec.as_object().unwrap() {
        template[field] = value.clone();
    }
    tree
}

/// A world with one node of four processors and these groups.
fn with_pools(seed: u64, pools: Vec<Tree>) -> World {
    let mut world = World::new(seed, &["n1"]);
    world.create(definition());
    world.settle();
    pools.into_iter().for_each(|pool| world.create(pool));
    world
}

fn sizes(world: &World) -> BTreeMap<String, i64> {
    let size = |pool: &Tree| (meta::name(pool).to_owned(), pool["spec"]["replicas"].as_i64().unwrap());
    world.list(POOLS).iter().map(size).collect()
}

fn nodes(world: &World) -> Vec<String> {
    world.list("nodes").iter().map(|node| meta::name(node).to_owned()).collect()
}

/// Does what a provider does: removes the machines that are named, and makes those that are missing.
fn provide(world: &mut World) {
    for pool in world.list(POOLS) {
        let group = meta::name(&pool);
        for name in meta::annotation(&pool, LEAVING).unwrap_or_default().split(',') {
            if world.get("nodes", "", name).is_some() {
                world.dead.insert(name.to_owned());
                world.delete("nodes", "", name, Propagation::Background);
            }
        }
        let cpu = meta::annotation(&pool, &format!("{CAPACITY}/cpu")).unwrap().to_owned();
        let is_own = |node: &Tree| meta::label(node, "dhow.dev/node-group") == Some(group);
        let present = world.list("nodes").iter().filter(|node| is_own(node)).count();
        for _ in present..usize::try_from(pool["spec"]["replicas"].as_i64().unwrap()).unwrap() {
            let name = format!("{group}-{}", world.now.as_ms() + nodes(world).len() as i64);
            world.add_node(&name, json!({"cpu": cpu, "memory": "8Gi", "pods": "110"}));
            world.edit("nodes", &name, |node| meta::set_label(node, "dhow.dev/node-group", group));
        }
    }
}

fn pass(world: &mut World, seconds: u64) {
    for _ in 0..seconds.div_ceil(5) {
        world.pass(5_000);
        provide(world);
    }
}

#[test]
fn nodes_come_for_pods_and_go_when_they_are_not_needed() {
    for seed in 1..4 {
        // However full a node is, it goes if the others have room.
        let full = format!("{OPTION}-scaledownutilizationthreshold");
        let mut world = with_pools(seed, vec![pool("small", "2", &[(&full, "1")])]);
        world.create(asking("web", 10, "900m", json!({})));
        pass(&mut world, 30);
        assert_eq!(sizes(&world)["small"], 3, "four pods are on the first node, two on each of the others");
        assert_eq!(world.pods().iter().filter(|pod| serves(pod)).count(), 10);
        let told = "pod triggered scale-up: [{NodePool/default/small 0->3 (max: 5)}]";
        assert!(world.events("TriggeredScaleUp").iter().any(|event| event == told));
        world.edit("deployments.apps", "web", |tree| tree["spec"]["replicas"] = 3.into());
        pass(&mut world, 40);
        assert_eq!(sizes(&world)["small"], 3, "not at once");
        if seed == 2 {
            world.change_leader();
        }
        pass(&mut world, 400);
        assert_eq!((sizes(&world)["small"], nodes(&world)), (0, vec!["n1".to_owned()]), "seed {seed}");
        assert_eq!(world.pods().iter().filter(|pod| serves(pod)).count(), 3);
        let pool = world.get(POOLS, "default", "small").unwrap();
        assert_eq!(meta::annotation(&pool, LEAVING), None, "names of nodes that are gone are forgotten");
    }
}

#[test]
fn the_group_that_suits_best_grows() {
    let tainted = (&*format!("{CAPACITY}/taints"), "for=batch:NoSchedule");
    let labelled = (&*format!("{CAPACITY}/labels"), "disk=fast");
    let max = (&*format!("{LIMIT}-max-size"), "1");
    let min = (&*format!("{LIMIT}-min-size"), "2");
    let preferred = ("dhow.dev/node-group-priority", "10");
    let anywhere = json!({});
    let apart = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}}]}}});
    for (why, pools, (replicas, cpu, spec), wanted, reason) in [
        ("it leaves less idle", vec![pool("big", "16", &[]), pool("small", "5", &[])], (1, "5", &anywhere), [0, 1], ""),
        (
            "the great one is full",
            vec![pool("big", "15", &[]), pool("small", "8", &[])],
            (3, "5", &anywhere),
            [1, 0],
            "",
        ),
        ("priority", vec![pool("big", "16", &[preferred]), pool("small", "5", &[])], (1, "5", &anywhere), [1, 0], ""),
        ("both", vec![pool("big", "5", &[max]), pool("small", "6", &[])], (3, "5", &anywhere), [1, 2], ""),
        ("one pod a node", vec![pool("big", "16", &[]), pool("small", "2", &[])], (4, "1", &apart), [0, 3], ""),
        (
            "a taint",
            vec![pool("big", "16", &[tainted]), pool("small", "2", &[])],
            (1, "5", &anywhere),
            [0, 0],
            "pod didn't trigger scale-up: 1 Insufficient cpu, 1 node(s) had untolerated taint(s)",
        ),
        (
            "a label",
            vec![pool("big", "16", &[labelled]), pool("small", "16", &[preferred])],
            (1, "1", &json!({"nodeSelector": {"disk": "fast"}})),
            [1, 0],
            "",
        ),
        (
            "the limit",
            vec![pool("big", "5", &[max]), pool("small", "5", &[max])],
            (3, "5", &anywhere),
            [1, 1],
            "pod didn't trigger scale-up: 2 max node group size reached",
        ),
        ("the minimum", vec![pool("big", "5", &[min]), pool("small", "5", &[])], (0, "5", &anywhere), [2, 0], ""),
    ] {
        let mut world = with_pools(1, pools);
        world.create(asking("web", replicas, cpu, spec.clone()));
        world.settle();
        assert_eq!(sizes(&world).into_values().collect::<Vec<_>>(), wanted, "{why}");
        let told = world.events("NotTriggerScaleUp");
        assert_eq!(told.first().map_or("", String::as_str), reason, "{why}: {told:?}");
    }
}

#[test]
fn another_group_grows_if_nodes_do_not_come() {
    let first = ("dhow.dev/node-group-priority", "1");
    let mut world = with_pools(1, vec![pool("broken", "5", &[first]), pool("sound", "5", &[])]);
    world.create(asking("web", 2, "5", json!({})));
    world.pass(50_000);
    assert_eq!(sizes(&world).into_values().collect::<Vec<_>>(), [2, 0]);
    world.pass(40_000);
    assert_eq!(sizes(&world).into_values().collect::<Vec<_>>(), [0, 2]);
    assert_eq!(world.events("ScaleUpTimedOut"), ["2 nodes of NodePool/default/broken did not register within 60 s"]);
}

#[test]
fn a_node_without_pods_is_given_back_as_soon_as_it_is_marked() {
    let mut world = with_pools(1, vec![pool("small", "2", &[])]);
    world.edit(POOLS, "small", |pool| pool["spec"]["replicas"] = 1.into());
    provide(&mut world);
    let is_marked = |node: &Tree| node["spec"]["taints"].to_string().contains("ToBeDeletedByClusterAutoscaler");
    let marked = (0..200).any(|_| {
        world.pass(1_000);
        world.list("nodes").iter().any(is_marked)
    });
    assert!(marked);
    world.pass(2_000);
    assert_eq!(sizes(&world)["small"], 0);
}

#[test]
fn some_pods_keep_their_node() {
    let safe = |value: &str| json!({"cluster-autoscaler.kubernetes.io/safe-to-evict": value});
    let files = json!({"volumes": [{"name": "files", "emptyDir": {}}]});
    let (nothing, memory) = (json!({}), json!({"volumes": [{"name": "files", "emptyDir": {"medium": "Memory"}}]}));
    for (why, annotations, spec, healthy, goes) in [
        ("plain", &nothing, &nothing, 0, true),
        ("not safe", &safe("false"), &nothing, 0, false),
        ("files", &nothing, &files, 0, false),
        ("files in memory", &nothing, &memory, 0, true),
        ("files that nobody needs", &safe("true"), &files, 0, true),
        ("a budget", &safe("true"), &nothing, 1, false),
        ("no other place", &nothing, &json!({"nodeSelector": {"dhow.dev/node-group": "small"}}), 0, false),
    ] {
        let mut world = with_pools(1, vec![pool("small", "2", &[])]);
        world.edit(POOLS, "small", |pool| pool["spec"]["replicas"] = 1.into());
        provide(&mut world);
        world.edit("nodes", "n1", |node| node["spec"]["unschedulable"] = true.into());
        let mut web = asking("web", 1, "100m", spec.clone());
        web["spec"]["template"]["metadata"]["annotations"] = annotations.clone();
        world.create(web);
        world.create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {"minAvailable": healthy, "selector": {"matchLabels": {"app": "web"}}}}));
        world.settle();
        world.edit("nodes", "n1", |node| drop(meta::remove(node, "spec.unschedulable")));
        pass(&mut world, 130);
        assert_eq!(nodes(&world).len(), if goes { 1 } else { 2 }, "{why}");
        assert_eq!(world.pods().iter().filter(|pod| serves(pod)).count(), 1, "{why}");
    }
}

#[test]
fn a_group_that_says_nonsense_is_told_so() {
    let mut wrong = pool("wrong", "2", &[]);
    meta::set_annotation(&mut wrong, &format!("{LIMIT}-max-size"), "many");
    let mut world = with_pools(1, vec![wrong]);
    world.pass(60_000);
    let why = format!("the annotation {LIMIT}-max-size is \"many\", not an integer");
    assert_eq!(world.events("InvalidNodeGroup"), [why]);
}
