//! Pod scheduling.

use crate::world::{World, deployment, pod, reason};
use dhow_api::{Tree, meta};
use dhow_controllers::{Config, EXPLAINED_BY, Propagation, explain};
use dhow_state::State;
use dhow_types::Rng;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

fn requests(cpu: &str, memory: &str) -> Tree {
    json!({"containers": [{"name": "main", "image": "web:1", "resources": {"requests": {"cpu": cpu, "memory": memory}}}]})
}

fn node_of(world: &World, name: &str) -> String {
    meta::text(&world.get("pods", "default", name).unwrap(), "spec.nodeName").to_owned()
}

/// Why a pod has no node, without what is said of preemption.
pub(crate) fn why_not(world: &World, name: &str) -> String {
    let message = refusal(world, name);
    message.split(" preemption: ").next().unwrap().to_owned()
}

fn refusal(world: &World, name: &str) -> String {
    let pod = world.get("pods", "default", name).unwrap();
    assert_eq!(reason(&pod, "PodScheduled"), "Unschedulable", "{name}");
    let condition = meta::list(&pod, "status.conditions").iter().find(|one| meta::text(one, "type") == "PodScheduled");
    let message = meta::text(condition.unwrap(), "message").to_owned();
    assert!(world.events("FailedScheduling").contains(&message));
    message
}

/// Two nodes of four processors: `a` is labelled and `b` tainted.
fn two_nodes(seed: u64) -> World {
    let mut world = World::new(seed, &["a", "b"]);
    world.edit("nodes", "a", |tree| meta::set_label(tree, "disk", "fast"));
    world.edit("nodes", "b", |tree| {
        tree["spec"]["taints"] = json!([{"key": "dedicated", "value": "db", "effect": "NoSchedule"}]);
    });
    world.settle();
    world
}

#[test]
fn a_pod_goes_where_the_rules_let_it_go() {
    let affinity = |operator: &str, values: Tree| {
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms":
            [{"matchExpressions": [{"key": "disk", "operator": operator, "values": values}]}]}}}})
    };
    let tolerating = json!({"tolerations": [{"key": "dedicated", "operator": "Equal", "value": "db",
        "effect": "NoSchedule"}], "nodeSelector": {"kubernetes.io/hostname": "b"}});
    let cases: [(&str, Tree, Result<&str, &str>); 9] = [
        ("plain", json!({}), Ok("a")),
        ("tolerating", tolerating, Ok("b")),
        ("fast", json!({"nodeSelector": {"disk": "fast"}}), Ok("a")),
        ("in", affinity("In", json!(["fast", "slow"])), Ok("a")),
        (
            "not-in",
            affinity("NotIn", json!(["fast"])),
            Err(
                "0/2 nodes are available: 1 node(s) didn't match Pod's node affinity/selector, 1 node(s) had untolerated taint(s).",
            ),
        ),
        (
            "slow",
            json!({"nodeSelector": {"disk": "slow"}, "tolerations": [{"operator": "Exists"}]}),
            Err("0/2 nodes are available: 2 node(s) didn't match Pod's node affinity/selector."),
        ),
        (
            "big",
            requests("5", "1Gi"),
            Err("0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s)."),
        ),
        (
            "huge",
            requests("5", "9Gi"),
            Err(
                "0/2 nodes are available: 1 Insufficient cpu, 1 Insufficient memory, 1 node(s) had untolerated taint(s).",
            ),
        ),
        ("fits", requests("4", "8Gi"), Ok("a")),
    ];
    for (name, spec, wanted) in cases {
        let mut world = two_nodes(1);
        world.create(pod(name, name, spec));
        world.settle();
        match wanted {
            Ok(node) => assert_eq!(node_of(&world, name), node, "{name}"),
            Err(message) => assert_eq!(why_not(&world, name), message),
        }
    }
}

#[test]
fn no_node_is_ever_overbooked() {
    fn booked(state: &State) {
        let mut cpu: BTreeMap<String, i64> = BTreeMap::new();
        for pod in state.list("pods", None) {
            let node = pod.index.field("spec.nodeName").unwrap();
            if !node.is_empty() {
                *cpu.entry(node.to_owned()).or_default() += 300;
            }
        }
        assert!(cpu.values().all(|used| *used <= 4000), "overbooked: {cpu:?}");
    }
    for seed in 0..4 {
        let mut world = World::new(seed, &["a", "b", "c"]);
        world.invariant = Some(booked);
        let mut tree = deployment("web", 60, "web:1", json!({}));
        tree["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "300m"}});
        world.create(tree);
        world.stumble(500);
        world.settle();
        let bound = world.pods().iter().filter(|pod| !meta::text(pod, "spec.nodeName").is_empty()).count();
        assert_eq!(bound, 39, "thirteen to a node");
        // Room that becomes free is used.
        let victim = world.pods().into_iter().find(|pod| !meta::text(pod, "spec.nodeName").is_empty()).unwrap();
        world.delete("pods", "default", meta::name(&victim), Propagation::Background);
        world.pass(20_000);
        let bound = world.pods().iter().filter(|pod| !meta::text(pod, "spec.nodeName").is_empty()).count();
        assert_eq!(bound, 39, "seed {seed}");
    }
}

#[test]
fn replicas_are_spread_over_equal_nodes() {
    let mut world = World::new(3, &["a", "b", "c"]);
    world.create(deployment("web", 9, "web:1", json!({})));
    world.settle();
    for node in ["a", "b", "c"] {
        let here = world.pods().iter().filter(|pod| meta::text(pod, "spec.nodeName") == node).count();
        assert_eq!(here, 3, "{node}");
    }
}

#[test]
fn a_full_node_says_so_and_a_new_one_helps() {
    let mut world = World::new(4, &[]);
    world.create(pod("early", "early", json!({})));
    world.settle();
    assert_eq!(why_not(&world, "early"), "no nodes available to schedule pods");
    world.add_node("small", json!({"cpu": "4", "memory": "8Gi", "pods": "1"}));
    world.pass(20_000);
    assert_eq!(node_of(&world, "early"), "small");
    world.create(pod("late", "late", json!({})));
    world.settle();
    assert_eq!(why_not(&world, "late"), "0/1 nodes are available: 1 Too many pods.");
    world.delete("pods", "default", "early", Propagation::Background);
    world.pass(20_000);
    assert_eq!(node_of(&world, "late"), "small");
}

#[test]
fn what_a_pod_has_counts_until_its_node_has_taken_it_back() {
    fn grant(world: &mut World, cpu: &str) {
        let mut tree = world.get("pods", "default", "shrinking").unwrap();
        tree["status"]["containerStatuses"] = json!([{"name": "main", "allocatedResources": {"cpu": cpu}}]);
        world.update_status(tree).unwrap();
    }
    let mut world = World::new(6, &["a"]);
    world.create(pod("shrinking", "shrinking", requests("1", "1Gi")));
    world.settle();
    grant(&mut world, "3");
    world.create(pod("late", "late", requests("2", "1Gi")));
    world.settle();
    assert_eq!(why_not(&world, "late"), "0/1 nodes are available: 1 Insufficient cpu.");
    grant(&mut world, "1");
    world.pass(20_000);
    assert_eq!(node_of(&world, "late"), "a");
}

#[test]
fn higher_priority_goes_first_and_others_schedulers_pods_are_left_alone() {
    let mut world = World::new(5, &[]);
    world.create(pod("low", "low", json!({})));
    let mut high = pod("high", "high", json!({}));
    high["spec"]["priority"] = 100.into();
    world.create(high);
    world.create(pod("foreign", "foreign", json!({"schedulerName": "mine"})));
    world.settle();
    world.add_node("small", json!({"cpu": "4", "memory": "8Gi", "pods": "1"}));
    world.pass(20_000);
    assert_eq!(node_of(&world, "high"), "small");
    assert_eq!(node_of(&world, "low"), "");
    assert_eq!(reason(&world.get("pods", "default", "foreign").unwrap(), "PodScheduled"), "");
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let run = |seed| {
        let mut world = World::new(seed, &["a", "b", "c"]);
        world.create(deployment("web", 7, "web:1", json!({})));
        world.settle();
        world.state.hash()
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}

#[test]
fn replicas_are_spread_over_zones() {
    for seed in 0..8 {
        let mut world = World::new(seed, &["a1", "a2", "a3", "b1"]);
        for node in ["a1", "a2", "a3", "b1"] {
            world.edit("nodes", node, |tree| meta::set_label(tree, "topology.kubernetes.io/zone", &node[..1]));
        }
        world.create(deployment("web", 6, "web:1", json!({})));
        world.settle();
        let in_b = world.pods().iter().filter(|pod| meta::text(pod, "spec.nodeName") == "b1").count();
        assert_eq!(in_b, 3, "seed {seed}");
    }
}

/// Two zones of two nodes each.
fn two_zones(seed: u64) -> World {
    let mut world = World::new(seed, &["a1", "a2", "b1", "b2"]);
    for node in ["a1", "a2", "b1", "b2"] {
        world.edit("nodes", node, |tree| meta::set_label(tree, "zone", &node[..1]));
    }
    world.settle();
    world
}

fn term(app: &str, key: &str) -> Tree {
    json!([{"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key}])
}

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

#[test]
fn pods_keep_near_each_other_or_apart() {
    for seed in 0..5 {
        let mut world = two_zones(seed);
        world.create(pod("db", "db", json!({"nodeSelector": {"kubernetes.io/hostname": "b1"}})));
        world.settle();
        let near = json!({"affinity": {"podAffinity": {REQUIRED: term("db", "zone")}}});
        world.create(pod("near", "web", near));
        let apart = json!({"affinity": {"podAntiAffinity": {REQUIRED: term("db", "zone")}}});
        world.create(pod("apart", "web", apart));
        let lonely = json!({"affinity": {"podAntiAffinity": {REQUIRED: term("lonely", "kubernetes.io/hostname")}}});
        for name in ["l1", "l2", "l3", "l4", "l5"] {
            world.create(pod(name, "lonely", lonely.clone()));
        }
        // The first of a group has nobody to join.
        let group = json!({"affinity": {"podAffinity": {REQUIRED: term("group", "zone")}}});
        world.create(pod("g1", "group", group.clone()));
        world.create(pod("g2", "group", group));
        world.settle();
        assert!(node_of(&world, "near").starts_with('b'));
        assert!(node_of(&world, "apart").starts_with('a'));
        assert_eq!(node_of(&world, "g1")[..1], node_of(&world, "g2")[..1]);
        let nodes: BTreeMap<String, &str> =
            ["l1", "l2", "l3", "l4", "l5"].into_iter().map(|name| (node_of(&world, name), name)).collect();
        assert_eq!(nodes.len(), 5, "four nodes, and none for the fifth");
        let left = nodes[""];
        assert_eq!(why_not(&world, left), "0/4 nodes are available: 4 node(s) didn't match pod anti-affinity rules.");
        // A pod that others keep away from is kept away, too.
        world.create(pod("late", "db", json!({"nodeSelector": {"zone": "a"}})));
        world.settle();
        assert!(why_not(&world, "late").contains("node(s) didn't satisfy existing pods anti-affinity rules"));
        // Room for the fifth.
        let first = *nodes.values().find(|name| **name != left).unwrap();
        world.delete("pods", "default", first, Propagation::Background);
        world.pass(20_000);
        assert!(!node_of(&world, left).is_empty());
    }
}

#[test]
fn pods_spread_over_domains() {
    for seed in 0..5 {
        let mut world = two_zones(seed);
        let rule = json!([{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": "web"}}}]);
        let mut web = deployment("web", 7, "web:1", json!({}));
        web["spec"]["template"]["spec"]["topologySpreadConstraints"] = rule;
        world.create(web);
        world.settle();
        let mut zones: BTreeMap<String, usize> = BTreeMap::new();
        for pod in world.pods() {
            *zones.entry(meta::text(&pod, "spec.nodeName")[..1].to_owned()).or_default() += 1;
        }
        let mut counts: Vec<usize> = zones.into_values().collect();
        counts.sort_unstable();
        assert_eq!(counts, [3, 4]);
    }
}

#[test]
fn of_many_nodes_all_get_their_share() {
    let names: Vec<String> = (0..250).map(|number| format!("n{number:03}")).collect();
    let mut world = World::new(1, &names.iter().map(String::as_str).collect::<Vec<_>>());
    world.create(deployment("web", 250, "web:1", json!({})));
    world.settle();
    let mut pods: BTreeMap<String, usize> = BTreeMap::new();
    for pod in world.pods() {
        *pods.entry(meta::text(&pod, "spec.nodeName").to_owned()).or_default() += 1;
    }
    assert_eq!(pods.values().sum::<usize>(), 250);
    assert!(pods.values().all(|count| *count <= 2), "{pods:?}");
}

#[test]
fn a_pod_of_high_priority_takes_the_place_of_others() {
    let with = |cpu: &str, priority: i64, policy: &str| {
        let mut spec = requests(cpu, "1Gi");
        spec["priority"] = priority.into();
        spec["preemptionPolicy"] = policy.into();
        spec
    };
    for seed in 0..5 {
        let mut world = World::new(seed, &["a", "b"]);
        for (name, cpu, priority) in [("low", "3", 1), ("mid-1", "2", 5), ("mid-2", "2", 5)] {
            world.create(pod(name, "x", with(cpu, priority, "PreemptLowerPriority")));
            world.settle();
        }
        world.create(pod("polite", "x", with("2", 9, "Never")));
        world.settle();
        assert_eq!(world.pods().len(), 4, "it waits");
        world.create(pod("urgent", "x", with("3", 10, "PreemptLowerPriority")));
        world.pass(20_000);
        assert!(!node_of(&world, "urgent").is_empty());
        assert!(world.get("pods", "default", "low").is_none(), "the least important one had to go");
        assert!(world.get("pods", "default", "mid-1").is_some() && world.get("pods", "default", "mid-2").is_some());
        assert_eq!(world.events("Preempted").len(), 1);
    }
}

#[test]
fn a_new_leader_keeps_the_room_that_is_being_made() {
    let with = |cpu: &str, priority: i64| {
        let mut spec = requests(cpu, "1Gi");
        spec["priority"] = priority.into();
        spec
    };
    let mut world = World::new(6, &["a"]);
    world.create(pod("low", "x", with("3", 1)));
    world.settle();
    // The pod that has to go takes its time.
    world.dead.insert("a".into());
    world.create(pod("urgent", "x", with("4", 10)));
    world.pass(2_000);
    world.change_leader();
    world.create(pod("middle", "x", with("1", 5)));
    world.pass(3_000);
    assert_eq!(node_of(&world, "middle"), "");
    world.dead.clear();
    world.pass(20_000);
    assert_eq!((node_of(&world, "urgent"), node_of(&world, "middle")), ("a".to_owned(), String::new()));
    assert_eq!(world.events("Preempted").len(), 1);
}

#[test]
fn what_keeps_one_pod_waiting_does_not_keep_others() {
    let claim = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "missing"}}]});
    let lonely = json!({"affinity": {"podAffinity": {REQUIRED: term("nobody", "kubernetes.io/hostname")}}});
    for odd in [claim, lonely] {
        for seed in 0..8 {
            let mut world = World::new(seed, &["a"]);
            world.create(pod("a-odd", "x", odd.clone()));
            world.create(pod("plain", "x", json!({})));
            world.settle();
            assert_eq!((node_of(&world, "a-odd"), node_of(&world, "plain")), (String::new(), "a".to_owned()), "{odd}");
        }
    }
}

#[test]
fn a_refusal_tells_what_preemption_would_do() {
    let mut world = two_nodes(1);
    for (name, spec, wanted) in [
        ("big", requests("5", "1Gi"), "0/2 nodes are available: 2 Preemption is not helpful for scheduling."),
        (
            "second",
            requests("3", "1Gi"),
            "0/2 nodes are available: 1 No preemption victims found for incoming pod, 1 Preemption is not helpful for scheduling.",
        ),
    ] {
        world.create(pod("first", "first", requests("2", "1Gi")));
        world.settle();
        world.create(pod(name, name, spec));
        world.settle();
        assert_eq!(refusal(&world, name).split(" preemption: ").nth(1), Some(wanted), "{name}");
        world.delete("pods", "default", "first", Propagation::Background);
        world.delete("pods", "default", name, Propagation::Background);
        world.settle();
    }
    let mut polite = pod("polite", "polite", requests("5", "1Gi"));
    polite["spec"]["preemptionPolicy"] = "Never".into();
    world.create(polite);
    world.settle();
    assert!(refusal(&world, "polite").ends_with(" preemption: not eligible due to preemptionPolicy=Never."));
}

#[test]
fn extended_resources_are_not_overbooked() {
    for seed in 0..3 {
        let mut world = World::new(seed, &["a", "b"]);
        // As a client patches the node's capacity.
        let mut node = world.get("nodes", "", "b").unwrap();
        node["status"]["capacity"]["example.com/dongle"] = "3".into();
        world.update_status(node).unwrap();
        let mut tree = deployment("web", 5, "web:1", json!({}));
        tree["spec"]["template"]["spec"]["containers"][0]["resources"] =
            json!({"requests": {"example.com/dongle": "1"}, "limits": {"example.com/dongle": "1"}});
        world.create(tree);
        world.stumble(300);
        world.settle();
        let on = |node: &str| world.pods().iter().filter(|pod| meta::text(pod, "spec.nodeName") == node).count();
        assert_eq!((on("a"), on("b"), on("")), (0, 3, 2));
        assert!(
            world.events("FailedScheduling")[0]
                .starts_with("0/2 nodes are available: 2 Insufficient example.com/dongle.")
        );
    }
}

#[test]
fn packed_pods_fill_few_nodes_and_foreign_ones_are_left_alone() {
    for (scheduler, nodes) in [("packing-scheduler", 1), ("default-scheduler", 4), ("somebody-else", 0)] {
        let mut world = World::new(1, &["a", "b", "c", "d"]);
        let mut tree = deployment("web", 8, "web:1", json!({}));
        tree["spec"]["template"]["spec"]["schedulerName"] = scheduler.into();
        tree["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
        world.create(tree);
        world.settle();
        let pods = world.pods();
        let used = pods.iter().map(|pod| meta::text(pod, "spec.nodeName")).filter(|node| !node.is_empty());
        assert_eq!(used.collect::<BTreeSet<_>>().len(), nodes, "{scheduler}");
    }
}

#[test]
fn a_node_with_the_image_is_preferred() {
    let mut world = World::new(3, &["a", "b", "c"]);
    let mut node = world.get("nodes", "", "b").unwrap();
    node["status"]["images"] = json!([{"names": ["web:1@sha256:1", "web:1"], "sizeBytes": 1000}]);
    world.update_status(node).unwrap();
    world.create(pod("web", "web", json!({})));
    world.settle();
    assert_eq!(node_of(&world, "web"), "b");
}

/// The pod as one of a group of which so many have to start at a time.
pub(crate) fn in_group(mut pod: Tree, min: usize) -> Tree {
    meta::set_label(&mut pod, "pod-group.scheduling.sigs.k8s.io/name", "train");
    meta::set_label(&mut pod, "pod-group.scheduling.sigs.k8s.io/min-available", &min.to_string());
    pod
}

/// Returns the number of pods of the group that have a node.
pub(crate) fn placed_of_group(world: &World) -> usize {
    let is_placed = |pod: &&Tree| {
        meta::label(pod, "pod-group.scheduling.sigs.k8s.io/name").is_some()
            && !meta::text(pod, "spec.nodeName").is_empty()
    };
    world.pods().iter().filter(is_placed).count()
}

#[test]
fn a_group_takes_the_place_of_others_only_if_that_is_enough_for_it() {
    // Two nodes with room for one pod each.
    for (what, others, members, priority, policy, evicted) in [
        ("both get room", 2, 2, 10, "PreemptLowerPriority", 2),
        ("one has room already", 1, 2, 10, "PreemptLowerPriority", 1),
        ("the third would get none", 2, 3, 10, "PreemptLowerPriority", 0),
        ("the others are as important", 2, 2, 1, "PreemptLowerPriority", 0),
        ("it lets others be", 2, 2, 10, "Never", 0),
    ] {
        let with = |priority: i64, policy: &str| {
            let mut spec = requests("3", "1Gi");
            spec["priority"] = priority.into();
            spec["preemptionPolicy"] = policy.into();
            spec
        };
        let mut world = World::new(1, &["a", "b"]);
        for number in 0..others {
            world.create(pod(&format!("other-{number}"), "x", with(1, "Never")));
        }
        world.settle();
        for number in 0..members {
            world.create(in_group(pod(&format!("member-{number}"), "train", with(priority, policy)), members));
        }
        world.pass(30_000);
        assert_eq!(world.events("Preempted").len(), evicted, "{what}");
        assert_eq!(placed_of_group(&world), if evicted > 0 { members } else { 0 }, "{what}");
    }
}

#[test]
fn a_pod_beyond_what_its_group_needs_waits_for_room_alone() {
    for seed in 0..5 {
        let mut world = World::new(seed, &["a", "b"]);
        // The first one in line is the last one to be placed.
        for (name, priority) in [("one", 0), ("two", 0), ("zero", 5)] {
            let mut spec = urgent("3", priority);
            spec["preemptionPolicy"] = "Never".into();
            world.create(in_group(pod(name, "train", spec), 2));
        }
        world.settle();
        assert_eq!(placed_of_group(&world), 2);
        world.add_node("c", json!({"cpu": "4", "memory": "8Gi", "pods": "10"}));
        world.pass(20_000);
        assert_eq!(placed_of_group(&world), 3, "seed {seed}");
    }
}

#[test]
fn the_pods_of_a_group_start_together_or_not_at_all() {
    for seed in 0..5 {
        let mut world = World::new(seed, &["a", "b"]);
        let member = |name: &str| in_group(pod(name, "train", requests("3", "1Gi")), 3);
        let placed = placed_of_group;
        world.create(member("one"));
        world.create(member("two"));
        world.settle();
        assert_eq!(placed(&world), 0);
        assert_eq!(refusal(&world, "two"), "pod group \"train\" needs 3 pods at a time, but has 2");
        world.create(member("three"));
        world.settle();
        assert_eq!(placed(&world), 0, "two would fit");
        assert!(
            refusal(&world, "three").contains("2 Insufficient cpu. pod group \"train\" needs 3 pods at a time, 2 fit")
        );
        world.add_node("c", json!({"cpu": "4", "memory": "8Gi", "pods": "10"}));
        world.settle();
        assert_eq!(placed(&world), 3);
        world.create(member("four"));
        world.add_node("d", json!({"cpu": "4", "memory": "8Gi", "pods": "10"}));
        world.settle();
        assert_eq!(placed(&world), 4, "a group that runs may grow one by one");
    }
}

#[test]
fn a_pod_is_explained_by_the_rules_that_place_it() {
    let mut world = two_nodes(1);
    world.create(pod("web", "web", requests("1", "1Gi")));
    world.create(pod("big", "big", requests("5", "1Gi")));
    world.settle();
    let explained = |name: &str| {
        let objects: Vec<(&str, Tree)> =
            EXPLAINED_BY.iter().flat_map(|kind| world.list(kind).into_iter().map(move |tree| (*kind, tree))).collect();
        explain(&Config::default(), world.now, &objects, ("default", name)).unwrap()
    };
    let web = explained("web");
    assert_eq!((web.node.as_deref(), web.refusal), (Some("a"), None));
    assert!(web.nodes[0].refusals.is_empty() && web.nodes[0].scores.iter().any(|(rule, _)| *rule == "LeastAllocated"));
    let taint = "node(s) had untolerated taint(s) (dedicated=db:NoSchedule)".to_owned();
    assert_eq!(web.nodes[1].refusals, [("TaintToleration", taint)]);
    let big = explained("big");
    assert_eq!(big.refusal, Some(refusal(&world, "big")));
    assert_eq!(
        big.nodes[0].refusals,
        [("NodeResourcesFit", "Insufficient cpu (requested 5000m, available 3000m)".to_owned())]
    );
    let rules: Vec<&str> = big.nodes[1].refusals.iter().map(|(rule, _)| *rule).collect();
    assert_eq!(rules, ["TaintToleration", "NodeResourcesFit"], "all rules, not only the first that objects");
}

#[test]
fn pods_do_not_share_a_port_of_their_node() {
    let mut world = World::new(3, &["a"]);
    let with = |number: u16, ip: &str, protocol: &str| {
        let port = json!({"containerPort": 80, "hostPort": number, "hostIP": ip, "protocol": protocol});
        json!({"containers": [{"name": "main", "image": "web:1", "ports": [port]}]})
    };
    let none = "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports.";
    for (name, spec, fits) in [
        ("first", with(8080, "127.0.0.1", "TCP"), true),
        ("same", with(8080, "127.0.0.1", "TCP"), false),
        ("everywhere", with(8080, "", "TCP"), false),
        ("another-address", with(8080, "192.0.2.1", "TCP"), true),
        ("another-protocol", with(8080, "", "UDP"), true),
        ("another-port", with(8081, "", "TCP"), true),
    ] {
        world.create(pod(name, name, spec));
        world.settle();
        assert_eq!(node_of(&world, name), if fits { "a" } else { "" }, "{name}");
        if !fits {
            assert_eq!(why_not(&world, name), none);
        }
    }
    world.delete("pods", "default", "first", Propagation::Background);
    world.settle();
    assert_eq!(node_of(&world, "same"), "a", "the port is free again");
}

fn urgent(cpu: &str, priority: i64) -> Tree {
    let mut spec = requests(cpu, "1Gi");
    spec["priority"] = priority.into();
    spec
}

#[test]
fn a_pod_that_changes_while_it_is_bound_is_still_kept_away_from() {
    for steps in 0..40 {
        let mut world = World::new(steps, &["a"]);
        let apart = json!({"affinity": {"podAntiAffinity": {REQUIRED: term("db", "kubernetes.io/hostname")}}});
        world.create(pod("shy", "web", apart));
        world.stumble(steps as usize);
        world.edit("pods", "shy", |tree| meta::set_label(tree, "tier", "front"));
        world.settle();
        assert_eq!(node_of(&world, "shy"), "a");
        world.create(pod("db", "db", json!({})));
        world.settle();
        assert_eq!(node_of(&world, "db"), "", "after {steps} steps");
    }
}

#[test]
fn a_pod_gets_the_room_that_was_made_for_it_though_another_still_waits_for_its_own() {
    for (seed, slow, quick) in [(0, "a", "b"), (1, "b", "a"), (2, "a", "b"), (3, "b", "a")] {
        let mut world = World::new(seed, &["a", "b"]);
        for name in ["low-1", "low-2"] {
            world.create(pod(name, "x", urgent("3", 1)));
        }
        world.settle();
        // What runs there takes its time to end.
        world.dead.insert(slow.into());
        for name in ["first", "second"] {
            world.create(pod(name, "x", urgent("3", 10)));
        }
        world.pass(20_000);
        assert_eq!([node_of(&world, "first"), node_of(&world, "second")].concat(), quick);
    }
}

#[test]
fn a_pod_does_not_wait_for_room_on_a_node_that_has_failed() {
    let mut world = World::new(1, &["a", "b"]);
    for (node, priority) in [("a", 1), ("b", 2)] {
        let mut spec = urgent("3", priority);
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": node});
        world.create(pod(&format!("low-{node}"), "x", spec));
    }
    world.settle();
    world.dead.insert("a".into());
    world.create(pod("urgent", "x", urgent("3", 10)));
    world.pass(2_000);
    assert_eq!(meta::text(&world.get("pods", "default", "urgent").unwrap(), "status.nominatedNodeName"), "a");
    world.lose(&["a"], true);
    world.pass(20_000);
    assert_eq!(node_of(&world, "urgent"), "b");
}

#[test]
fn room_that_is_of_no_use_any_more_is_for_others() {
    let mut world = World::new(1, &["a"]);
    world.create(pod("low", "x", urgent("3", 1)));
    world.settle();
    world.dead.insert("a".into());
    world.create(pod("large", "x", urgent("4", 10)));
    world.pass(2_000);
    let nominated = |world: &World| {
        let pod = world.get("pods", "default", "large").unwrap();
        meta::text(&pod, "status.nominatedNodeName").to_owned()
    };
    assert_eq!(nominated(&world), "a");
    world.create(pod("more-urgent", "x", urgent("2", 20)));
    world.pass(2_000);
    world.dead.clear();
    world.pass(20_000);
    assert_eq!((node_of(&world, "more-urgent"), node_of(&world, "large")), ("a".to_owned(), String::new()));
    world.create(pod("small", "x", urgent("1", 1)));
    world.settle();
    assert_eq!((node_of(&world, "small"), nominated(&world)), ("a".to_owned(), String::new()));
}

#[test]
fn a_group_leaves_room_to_others_that_it_cannot_use() {
    let mut world = World::new(1, &["a", "b"]);
    for name in ["low-1", "low-2"] {
        world.create(pod(name, "x", urgent("3", 1)));
    }
    world.settle();
    world.dead.insert("a".into());
    for name in ["member-1", "member-2"] {
        world.create(in_group(pod(name, "train", urgent("3", 10)), 2));
    }
    world.pass(20_000);
    assert_eq!((world.events("Preempted").len(), placed_of_group(&world)), (2, 0), "it waits for the second node");
    for name in ["late-1", "late-2"] {
        world.create(pod(name, "x", urgent("3", 1)));
    }
    world.settle();
    assert_eq!([node_of(&world, "late-1"), node_of(&world, "late-2")].concat(), "", "the room is the group's");
    world.delete("pods", "default", "member-2", Propagation::Background);
    world.dead.clear();
    world.pass(30_000);
    let nodes = BTreeSet::from([node_of(&world, "late-1"), node_of(&world, "late-2")]);
    assert_eq!(nodes, BTreeSet::from(["a".to_owned(), "b".to_owned()]));
}

#[test]
fn a_group_spares_what_a_budget_protects() {
    let mut world = World::new(1, &["a", "b", "c"]);
    for (name, app, priority) in [("db-1", "db", 1), ("db-2", "db", 1), ("web", "web", 5)] {
        world.create(pod(name, app, urgent("3", priority)));
    }
    world.create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "db", "namespace": "default"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "db"}}}}));
    world.settle();
    for name in ["member-1", "member-2"] {
        world.create(in_group(pod(name, "train", urgent("3", 10)), 2));
    }
    world.pass(30_000);
    let left: Vec<String> = world.pods().iter().map(|pod| meta::name(pod).to_owned()).collect();
    assert!(placed_of_group(&world) == 2 && !left.contains(&"web".to_owned()), "{left:?}");
}

#[test]
fn a_group_that_waits_for_others_starts_when_they_come() {
    let mut world = World::new(1, &["a", "b"]);
    let near = json!({"affinity": {"podAffinity": {REQUIRED: term("db", "kubernetes.io/hostname")}}});
    for name in ["one", "two"] {
        world.create(in_group(pod(name, "train", near.clone()), 2));
    }
    world.settle();
    assert_eq!(placed_of_group(&world), 0);
    world.create(pod("db", "db", json!({})));
    world.pass(20_000);
    assert_eq!(placed_of_group(&world), 2);
}

#[test]
fn a_group_may_become_smaller() {
    let mut world = World::new(1, &["a"]);
    world.create(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "podgroups.scheduling.x-k8s.io"},
        "spec": {"group": "scheduling.x-k8s.io", "scope": "Namespaced",
            "names": {"plural": "podgroups", "singular": "podgroup", "kind": "PodGroup"},
            "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": {"openAPIV3Schema":
                {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}));
    world.settle();
    world.create(json!({"apiVersion": "scheduling.x-k8s.io/v1alpha1", "kind": "PodGroup",
        "metadata": {"name": "train", "namespace": "default"}, "spec": {"minMember": 3}}));
    for name in ["one", "two"] {
        let mut pod = pod(name, "train", json!({}));
        meta::set_label(&mut pod, "scheduling.x-k8s.io/pod-group", "train");
        world.create(pod);
    }
    world.settle();
    assert_eq!((node_of(&world, "one"), node_of(&world, "two")), Default::default());
    world.edit("podgroups.scheduling.x-k8s.io", "train", |tree| tree["spec"]["minMember"] = 2.into());
    world.pass(20_000);
    assert_eq!((node_of(&world, "one"), node_of(&world, "two")), ("a".into(), "a".into()));
}

/// Something happens to a pod or a node.
fn happen(world: &mut World, rng: &mut Rng, number: u64) {
    let pods = world.pods();
    let any = |rng: &mut Rng, names: &[Tree]| {
        let at = usize::try_from(rng.below(names.len().max(1) as u64)).unwrap();
        names.get(at).map(|tree| meta::name(tree).to_owned())
    };
    let nodes = world.list("nodes");
    match rng.below(12) {
        0 | 1 => {
            let hard = if rng.chance(1, 2) { "podAntiAffinity" } else { "podAffinity" };
            let rules = json!({"affinity": {hard: {REQUIRED: term("red", "zone")}}, "priority": rng.below(3)});
            world.create(pod(&format!("p{number}"), if rng.chance(1, 2) { "red" } else { "blue" }, rules));
        }
        2 | 3 => {
            let mut spec = urgent("1", i64::try_from(rng.below(3)).unwrap());
            spec["topologySpreadConstraints"] = json!([{"maxSkew": 1, "topologyKey": "zone",
                "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "red"}}}]);
            world.create(pod(&format!("p{number}"), "red", spec));
        }
        4 => {
            for member in ["a", "b"] {
                let mut one = in_group(pod(&format!("p{number}{member}"), "blue", urgent("2", 2)), 2);
                meta::set_label(&mut one, "pod-group.scheduling.sigs.k8s.io/name", &format!("group-{number}"));
                world.create(one);
            }
        }
        5 | 6 => {
            if let Some(name) = any(rng, &pods) {
                world.edit("pods", &name, |tree| meta::set_label(tree, "app", "blue"));
            }
        }
        7 | 8 => {
            if let Some(name) = any(rng, &pods) {
                world.delete("pods", "default", &name, Propagation::Background);
            }
        }
        9 => {
            if let Some(name) = any(rng, &nodes) {
                let zone = rng.below(3).to_string();
                world.edit("nodes", &name, |tree| meta::set_label(tree, "topology.kubernetes.io/zone", &zone));
                world.edit("nodes", &name, |tree| meta::set_label(tree, "zone", &zone));
            }
        }
        10 if nodes.len() < 4 => {
            world.add_node(&format!("n{number}"), json!({"cpu": "4", "memory": "8Gi", "pods": "10"}));
        }
        _ if rng.chance(1, 3) => world.change_leader(),
        _ => {
            if let Some(name) = any(rng, &nodes) {
                world.delete("nodes", "", &name, Propagation::Background);
                world.delete("leases.coordination.k8s.io", "kube-node-lease", &name, Propagation::Background);
            }
        }
    }
}

/// Whenever it has settled, the world compares the account with one that is made anew.
#[test]
fn the_account_holds_whatever_happens_to_pods_and_nodes() {
    for seed in 0..6 {
        let (mut world, mut rng) = (World::new(seed, &["a", "b", "c"]), Rng::new(seed));
        world.create(deployment("web", 3, "web:1", json!({})));
        for round in 0..10 {
            for step in 0..5 {
                happen(&mut world, &mut rng, round * 5 + step);
                world.stumble(usize::try_from(rng.below(30)).unwrap());
            }
            world.settle();
        }
    }
}

#[test]
fn the_condition_of_an_unschedulable_pod_follows_its_generation() {
    let mut world = World::new(1, &["n1"]);
    world.create(pod("p", "a", json!({"nodeSelector": {"disk": "fast"}})));
    let observed = |world: &World| world.pods()[0]["status"]["conditions"][0]["observedGeneration"].clone();
    world.settle();
    assert_eq!(observed(&world), 1);
    world.edit("pods", "p", |pod| {
        pod["spec"]["tolerations"] = json!([{"key": "x", "operator": "Exists"}]);
        meta::set_generation(pod, 2);
    });
    world.settle();
    assert_eq!(observed(&world), 2);
}
