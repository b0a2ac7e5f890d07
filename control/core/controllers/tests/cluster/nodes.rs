//! Nodes that are lost, return or never existed.

use crate::sites::add_site;
use crate::world::{World, condition, deployment, numbers, pod, reason, replica_set, serves, template};
use dhow_api::{Tree, meta};
use dhow_controllers::{Config, In, Propagation};
use dhow_types::{Machine, NodeName};
use serde_json::json;
use std::collections::BTreeSet;

fn taints(node: &Tree) -> Vec<String> {
    let taint = |taint: &Tree| format!("{}:{}", meta::text(taint, "key"), meta::text(taint, "effect"));
    meta::list(node, "spec.taints").iter().map(taint).collect()
}

fn on(world: &World, node: &str) -> Vec<Tree> {
    world.pods().into_iter().filter(|pod| meta::text(pod, "spec.nodeName") == node).collect()
}

#[test]
fn each_node_gets_its_own_range() {
    let mut world = World::new(1, &["n1", "n2", "n3"]);
    world.settle();
    world.add_node("n4", json!({"cpu": "1", "memory": "1Gi", "pods": "10"}));
    world.settle();
    let ranges: BTreeSet<String> =
        world.list("nodes").iter().map(|node| meta::text(node, "spec.podCIDR").to_owned()).collect();
    let wanted = ["10.64.0.0/18", "10.64.64.0/18", "10.64.128.0/18", "10.64.192.0/18"];
    assert_eq!(ranges, wanted.map(str::to_owned).into());
    let second = json!(["10.64.0.0/18", "fd64:686f:7700:1::a40:0/114"]);
    assert!(world.list("nodes").iter().any(|node| node["spec"]["podCIDRs"] == second));
    world.delete("nodes", "", "n2", Propagation::Background);
    world.add_node("n5", json!({"cpu": "1", "memory": "1Gi", "pods": "10"}));
    world.settle();
    assert!(ranges.contains(meta::text(&world.get("nodes", "", "n5").unwrap(), "spec.podCIDR")));
}

#[test]
fn nodes_get_small_ranges_once_a_quarter_of_the_addresses_is_taken() {
    let mut world = World::new(1, &[]);
    for number in 0..70 {
        world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("n{number}")}}));
    }
    world.settle();
    let ranges: BTreeSet<String> =
        world.list("nodes").iter().map(|node| meta::text(node, "spec.podCIDR").to_owned()).collect();
    let with = |prefix: &str| ranges.iter().filter(|range| range.ends_with(prefix)).count();
    assert_eq!((with("/18"), with("/24")), (64, 6));
}

#[test]
fn a_crowded_node_gets_extra_ranges_until_none_is_left() {
    let config = Config { cluster_cidr: "10.64.0.0/24".to_owned(), node_mask: Some(28), ..Config::default() };
    let mut world = World::with(config, &[]);
    world.add_node("n1", json!({"cpu": "100", "memory": "100Gi", "pods": "500"}));
    let extra = |world: &World| {
        world.get("nodes", "", "n1").unwrap()["metadata"]["annotations"]["dhow.dev/extra-pod-cidrs"].clone()
    };
    world.create(replica_set("web", 12, "web:1"));
    world.settle();
    assert_eq!(extra(&world), Tree::Null);
    world.edit("replicasets.apps", "web", |set| set["spec"]["replicas"] = 13.into());
    world.settle();
    assert_eq!(extra(&world), "10.64.0.64/26");
    assert_eq!(world.events("CIDRNotAvailable"), [""; 0]);
    world.edit("replicasets.apps", "web", |set| set["spec"]["replicas"] = 70.into());
    world.settle();
    assert!(world.events("CIDRNotAvailable")[0].contains("add a range to --cluster-cidr"));
}

#[test]
fn pods_that_have_ended_do_not_count_for_extra_ranges() {
    let mut world = World::with(Config { node_mask: Some(28), ..Config::default() }, &["n1"]);
    let bind = |world: &mut World, numbers: std::ops::Range<usize>| {
        for number in numbers {
            world.create(pod(&format!("p{number}"), "p", json!({"nodeName": "n1"})));
        }
        world.settle();
        meta::annotation(&world.get("nodes", "", "n1").unwrap(), "dhow.dev/extra-pod-cidrs").is_some()
    };
    assert!(!bind(&mut world, 0..12));
    world.dead.insert("n1".into());
    for mut pod in world.pods() {
        meta::set(&mut pod, "status.phase", "Succeeded");
        world.update_status(pod).unwrap();
    }
    world.settle();
    assert!(!bind(&mut world, 12..24));
    assert!(bind(&mut world, 24..25));
}

#[test]
fn no_range_is_allocated_that_overlaps_another() {
    let mut world = World::new(1, &[]);
    for (name, range) in [("wide", "10.64.0.0/17"), ("narrow", "10.64.128.4/30")] {
        let spec = json!({"podCIDR": range});
        world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": spec}));
    }
    world.add_node("new", json!({"cpu": "1", "memory": "1Gi", "pods": "10"}));
    world.settle();
    assert_eq!(meta::text(&world.get("nodes", "", "new").unwrap(), "spec.podCIDR"), "10.64.192.0/18");
}

#[test]
fn only_a_node_whose_lan_is_allocated_gets_a_warning() {
    let mut world = World::new(1, &[]);
    for (name, address, warnings) in [("first", "10.100.5.2:7000", 0), ("second", "10.64.5.2:7000", 1)] {
        let metadata = json!({"name": name, "annotations": {"dhow.dev/quic-address": address}});
        world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}));
        world.settle();
        let events = world.events("AddressInPodRange");
        assert_eq!(events.len(), warnings, "{name}");
        assert!(events.iter().all(|message| message.contains("delete Node first")), "{events:?}");
    }
}

#[test]
fn a_lost_node_is_marked_and_its_pods_are_evicted_after_their_toleration() {
    let mut world = World::new(2, &["n1", "n2"]);
    world.create(deployment("web", 4, "web:1", json!({})));
    world.settle();
    assert_eq!(on(&world, "n2").len(), 2);
    world.lose(&["n2"], false);
    world.pass(30_000);
    assert_eq!(condition(&world.get("nodes", "", "n2").unwrap(), "Ready"), "True");
    world.pass(25_000);
    let node = world.get("nodes", "", "n2").unwrap();
    assert_eq!(condition(&node, "Ready"), "Unknown");
    assert_eq!(reason(&node, "Ready"), "NodeStatusUnknown");
    let unreachable = "node.kubernetes.io/unreachable";
    assert_eq!(taints(&node), [format!("{unreachable}:NoSchedule"), format!("{unreachable}:NoExecute")]);
    assert!(on(&world, "n2").iter().all(|pod| condition(pod, "Ready") == "False"));
    // Others serve in their place, and nothing is torn down early.
    let web = world.get("deployments.apps", "default", "web").unwrap();
    assert_eq!((numbers(&web), on(&world, "n1").len()), ([4, 4, 4, 4], 4));
    world.pass(200_000);
    assert!(on(&world, "n2").iter().all(|pod| !meta::is_deleting(pod)));
    world.pass(110_000);
    assert!(on(&world, "n2").iter().all(meta::is_deleting));
    assert_eq!(world.made.len(), 6);
    // The agent comes back, ends what it was told to end, and the node serves again.
    world.bring_back("n2");
    world.settle();
    assert_eq!(taints(&world.get("nodes", "", "n2").unwrap()), Vec::<String>::new());
    assert_eq!(condition(&world.get("nodes", "", "n2").unwrap(), "Ready"), "True");
    assert!(on(&world, "n2").is_empty());
}

#[test]
fn a_node_that_falls_silent_on_its_link_is_lost_at_once_and_goes_on_when_it_is_back() {
    for (seed, workload) in [
        (1, deployment("web", 4, "web:1", json!({}))),
        (2, replica_set("web", 4, "web:1")),
        (
            3,
            json!({"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"replicas": 4, "selector": {"app": "web"}, "template": template("web", "web:1")}}),
        ),
    ] {
        let mut world = World::new(seed, &["n1", "n2"]);
        world.create(workload);
        world.settle();
        let before: BTreeSet<String> = world.made.iter().cloned().collect();
        world.lose(&["n2"], true);
        world.pass(1_500);
        assert_eq!(condition(&world.get("nodes", "", "n2").unwrap(), "Ready"), "Unknown");
        assert_eq!(on(&world, "n1").iter().filter(|pod| serves(pod)).count(), 4, "seed {seed}");
        world.pass(120_000);
        assert_eq!((on(&world, "n2").len(), world.made.len()), (2, 6));
        world.bring_back("n2");
        world.pass(20_000);
        let names: BTreeSet<String> = world.pods().iter().map(|pod| meta::name(pod).to_owned()).collect();
        assert_eq!(names, before, "those that were there first go on");
        assert_eq!((world.pods().len(), world.made.len()), (4, 6));
        assert!(world.pods().iter().all(serves));
    }
}

#[test]
fn a_pod_that_is_back_goes_on_instead_of_the_one_that_replaced_it() {
    for seed in 0..4 {
        let mut world = World::new(seed, &["n1", "n2"]);
        world.create(deployment("web", 1, "web:1", json!({})));
        world.settle();
        let first = world.pods().remove(0);
        let node = meta::text(&first, "spec.nodeName").to_owned();
        world.lose(&[&node], true);
        world.pass(60_000);
        assert_eq!(world.pods().iter().filter(|pod| serves(pod)).count(), 1);
        world.bring_back(&node);
        world.pass(20_000);
        let left: Vec<String> = world.pods().iter().map(|pod| meta::name(pod).to_owned()).collect();
        assert_eq!(left, [meta::name(&first)], "seed {seed}");
    }
}

/// Ends a node's agent, which records that on its Node.
fn stop_in_order(world: &mut World, node: &str) {
    world.lose(&[node], false);
    let mut tree = world.get("nodes", "", node).unwrap();
    meta::set(
        &mut tree,
        "status.conditions",
        vec![json!({"type": "Ready", "status": "True", "reason": "AgentStopped"})],
    );
    world.update_status(tree).unwrap();
}

#[test]
fn a_new_leader_learns_of_stopped_agents_and_replaces_pods_only_if_they_stay_away() {
    for returns in [true, false] {
        let mut world = World::new(1, &["device", "n1", "n2"]);
        add_site(&mut world, &["device"], json!({}));
        world.create(deployment("web", 3, "web:1", json!({})));
        world.settle();
        assert_eq!(on(&world, "n2").len(), 1);
        stop_in_order(&mut world, "device");
        stop_in_order(&mut world, "n2");
        world.change_leader();
        world.pass(1_000);
        assert_eq!(world.controllers.stopped_nodes().collect::<Vec<_>>(), ["n2"]);
        assert_eq!((taints(&world.get("nodes", "", "n2").unwrap()), world.made.len()), (Vec::new(), 3));

        if returns {
            world.bring_back("n2");
        } else {
            world.lose(&["n2"], true);
        }
        world.pass(1_500);
        assert_eq!(world.controllers.stopped_nodes().count(), 0);
        let node = world.get("nodes", "", "n2").unwrap();
        let expected = if returns { ("True", "", 3) } else { ("Unknown", "AgentStopped", 4) };
        assert_eq!((&*condition(&node, "Ready"), &*reason(&node, "Ready"), world.made.len()), expected);
    }
}

#[test]
fn a_new_leader_replaces_nothing_again() {
    for seed in 0..4 {
        let mut world = World::new(seed, &["n1", "n2"]);
        world.create(deployment("web", 4, "web:1", json!({})));
        world.settle();
        let names = |pods: Vec<Tree>| pods.iter().map(|pod| meta::name(pod).to_owned()).collect::<Vec<_>>();
        let before = names(on(&world, "n2"));
        world.lose(&["n2"], true);
        world.pass(5_000);
        world.change_leader();
        world.pass(100_000);
        assert_eq!((world.pods().len(), world.made.len()), (6, 6), "seed {seed}");
        world.bring_back("n2");
        world.pass(20_000);
        assert_eq!((names(on(&world, "n2")), world.pods().len()), (before, 4), "seed {seed}");
    }
}

#[test]
fn pods_that_have_replaced_others_stay_when_no_node_is_heard_any_more() {
    let mut world = World::new(1, &["n1", "n2", "n3"]);
    world.create(deployment("web", 6, "web:1", json!({})));
    world.settle();
    world.lose(&["n2"], true);
    world.settle();
    let serving = |world: &World| {
        let names = world.pods().into_iter().filter(serves).map(|pod| meta::name(&pod).to_owned());
        names.collect::<BTreeSet<String>>()
    };
    let before = serving(&world);
    assert_eq!(before.len(), 6);
    world.dead.extend(["n1".to_owned(), "n3".to_owned()]);
    world.pass(120_000);
    assert!(serving(&world).is_empty());
    for node in ["n1", "n3"] {
        world.bring_back(node);
    }
    world.pass(20_000);
    assert_eq!(serving(&world), before);
    assert_eq!(world.made.len(), 8);
}

#[test]
fn a_lost_node_that_is_deleted_leaves_no_surplus() {
    let mut world = World::new(1, &["n1", "n2"]);
    world.create(deployment("web", 4, "web:1", json!({})));
    world.settle();
    world.lose(&["n2"], true);
    world.settle();
    world.delete("nodes", "", "n2", Propagation::Background);
    world.pass(1_000);
    assert!(on(&world, "n2").iter().all(meta::is_deleting));
    assert_eq!((on(&world, "n1").iter().filter(|pod| serves(pod)).count(), world.made.len()), (4, 6));
}

#[test]
fn a_node_that_still_renews_its_lease_is_not_lost() {
    let mut world = World::new(1, &["n1", "n2"]);
    world.settle();
    let since = world.now;
    world.pass(11_000);
    let silent = In::Silent { node: NodeName::new("n2"), since };
    world.controllers.handle(world.now, silent, &mut Vec::new());
    world.pass(30_000);
    assert_eq!(condition(&world.get("nodes", "", "n2").unwrap(), "Ready"), "True");
}

/// Reports `n2` as silent every 1.2 s, once for each letter. Half a second before, its Lease is renewed at an `l`, and it
/// says that it is ready at an `r`. Returns the initial of its `Ready` status after each report.
fn statuses_while_silent(turns: &str) -> String {
    let mut world = World::new(1, &["n1", "n2"]);
    world.settle();
    world.lose(&["n2"], false);
    let since = world.now;
    let statuses = turns.chars().map(|turn| {
        world.pass(700);
        if turn == 'l' {
            let mut lease = world.get("leases.coordination.k8s.io", "kube-node-lease", "n2").unwrap();
            meta::set(&mut lease, "spec.renewTime", world.now.to_rfc3339_micro());
            world.update(lease).unwrap();
        } else if turn == 'r' {
            world.bring_back("n2");
            world.lose(&["n2"], false);
        }
        world.pass(500);
        world.controllers.handle(world.now, In::Silent { node: NodeName::new("n2"), since }, &mut Vec::new());
        world.drain();
        condition(&world.get("nodes", "", "n2").unwrap(), "Ready").remove(0)
    });
    statuses.collect()
}

#[test]
fn a_lease_that_was_in_flight_delays_the_loss_of_a_node_by_one_report() {
    assert_eq!(statuses_while_silent("l.."), "TUU");
    assert_eq!(statuses_while_silent(".l."), "UUU");
}

#[test]
fn a_node_with_a_silent_link_stays_ready_until_its_lease_is_overdue() {
    let turns = ".r........l........l..............";
    let ready = "UTTTTTTTTTTTTTTTTTTTTTTTTTTTTTTTUU";
    assert_eq!(statuses_while_silent(turns), ready);
}

#[test]
fn pods_that_run_nowhere_else_are_not_made_again_and_again() {
    let on_n2 = json!({"kubernetes.io/hostname": "n2"});
    let bears =
        |seconds: Option<u64>| json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]);
    for (spec, substitutes) in [
        (json!({"nodeSelector": on_n2}), 2),
        (json!({"nodeName": "n2"}), 2),
        (json!({"nodeSelector": on_n2, "tolerations": bears(Some(3_000))}), 2),
        (json!({"nodeSelector": on_n2, "tolerations": bears(None)}), 0),
    ] {
        let mut world = World::new(4, &["n1", "n2"]);
        let mut web = deployment("web", 2, "web:1", json!({}));
        for (field, value) in spec.as_object().unwrap() {
            web["spec"]["template"]["spec"][field] = value.clone();
        }
        world.create(web);
        world.settle();
        world.lose(&["n2"], true);
        world.pass(200_000);
        assert_eq!(world.made.len(), 2 + substitutes, "{spec}");
        world.bring_back("n2");
        world.pass(40_000);
        assert_eq!((world.pods().len(), world.made.len()), (2, 2 + substitutes), "{spec}");
    }
}

#[test]
fn what_runs_at_most_once_waits_for_its_node() {
    let mut world = World::new(5, &["n1", "n2"]);
    let template = template("db", "db:1");
    world.create(json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "default"},
        "spec": {"replicas": 2, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": template}}));
    let mut task = template.clone();
    task["spec"]["restartPolicy"] = "Never".into();
    world.create(json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "task", "namespace": "default"},
        "spec": {"completions": 2, "parallelism": 2, "template": task}}));
    world.settle();
    assert!(!on(&world, "n2").is_empty());
    world.lose(&["n2"], true);
    world.pass(280_000);
    assert_eq!(world.made.len(), 4);
}

#[test]
fn nothing_is_replaced_when_most_nodes_fall_silent() {
    for are_linked in [true, false] {
        let mut world = World::new(6, &["n1", "n2", "n3", "n4"]);
        world.create(deployment("web", 8, "web:1", json!({})));
        world.settle();
        let before = world.made.clone();
        // Without links they are given up one by one, as each has renewed its lease at another moment.
        for nodes in [["n1"], ["n2"], ["n3"]] {
            if !are_linked {
                world.lose(&nodes, false);
                world.pass(3_000);
            }
        }
        if are_linked {
            world.lose(&["n1", "n2", "n3"], true);
        }
        world.pass(200_000);
        assert_eq!(condition(&world.get("nodes", "", "n1").unwrap(), "Ready"), "Unknown");
        assert_eq!(world.made, before, "linked: {are_linked}");
    }
}

#[test]
fn a_smaller_set_keeps_no_more_lost_pods_than_it_has() {
    let mut world = World::new(7, &["n1", "n2"]);
    world.create(deployment("web", 4, "web:1", json!({})));
    world.settle();
    world.lose(&["n2"], true);
    world.settle();
    for (replicas, waiting) in [(1, 1), (0, 0)] {
        world.edit("deployments.apps", "web", |tree| tree["spec"]["replicas"] = replicas.into());
        world.settle();
        let left = on(&world, "n2").iter().filter(|pod| !meta::is_deleting(pod)).count();
        assert_eq!((on(&world, "n1").len(), left), (replicas, waiting));
    }
}

#[test]
fn a_rollout_goes_on_without_a_lost_node() {
    let mut world = World::new(8, &["n1", "n2"]);
    world.create(deployment("web", 4, "web:1", json!({})));
    world.settle();
    world.lose(&["n2"], true);
    world.settle();
    world.edit("deployments.apps", "web", |tree| {
        tree["spec"]["template"]["spec"]["containers"][0]["image"] = "web:2".into();
    });
    world.pass(20_000);
    let web = world.get("deployments.apps", "default", "web").unwrap();
    assert_eq!(numbers(&web), [4, 4, 4, 4]);
}

#[test]
fn a_node_that_is_short_of_something_gets_no_more_pods() {
    let mut world = World::new(7, &["n1", "n2"]);
    world.settle();
    let mut short = |condition: Option<&str>| {
        let mut node = world.get("nodes", "", "n1").unwrap();
        let ready = json!({"type": "Ready", "status": "True"});
        let other = condition.map(|name| json!({"type": name, "status": "True"}));
        node["status"]["conditions"] = [ready].into_iter().chain(other).collect::<Vec<_>>().into();
        world.update_status(node).unwrap();
        world.settle();
        taints(&world.get("nodes", "", "n1").unwrap())
    };
    assert_eq!(short(Some("DiskPressure")), ["node.kubernetes.io/disk-pressure:NoSchedule"]);
    assert_eq!(short(None), Vec::<String>::new());
    assert_eq!(short(Some("MemoryPressure")), ["node.kubernetes.io/memory-pressure:NoSchedule"]);
    world.create(deployment("web", 4, "web:1", json!({})));
    world.settle();
    assert_eq!((on(&world, "n1").len(), on(&world, "n2").len()), (0, 4));
}

#[test]
fn a_control_plane_that_slept_presumes_nobody_dead() {
    let mut world = World::new(6, &["n1", "n2"]);
    world.create(deployment("web", 2, "web:1", json!({})));
    world.settle();
    world.dead.insert("n2".into());
    world.now = world.now + 3_600_000;
    world.pass(30_000);
    for node in world.list("nodes") {
        assert_eq!(condition(&node, "Ready"), "True");
    }
    // One that stays silent after we are awake again is lost all the same.
    world.pass(25_000);
    assert_eq!(condition(&world.get("nodes", "", "n1").unwrap(), "Ready"), "True");
    assert_eq!(condition(&world.get("nodes", "", "n2").unwrap(), "Ready"), "Unknown");
}

fn report_ready(world: &mut World, name: &str) {
    let mut node = world.get("nodes", "", name).unwrap();
    node["status"]["conditions"][0]["status"] = "True".into();
    world.update_status(node).unwrap();
}

#[test]
fn a_control_plane_that_hears_no_node_evicts_nobody() {
    for nodes in [&["n1"][..], &["n1", "n2", "n3"]] {
        let mut world = World::new(8, nodes);
        world.create(deployment("web", 6, "web:1", json!({})));
        world.settle();
        let before = world.made.clone();
        world.dead = nodes.iter().map(|node| (*node).to_owned()).collect();
        world.pass(1_200_000);
        for node in world.list("nodes") {
            assert_eq!(condition(&node, "Ready"), "Unknown");
            assert_eq!(taints(&node), ["node.kubernetes.io/unreachable:NoSchedule"]);
        }
        // The line is back, and the agents come one after the other.
        world.dead.clear();
        for node in nodes {
            report_ready(&mut world, node);
            world.pass(10_000);
        }
        world.pass(400_000);
        assert_eq!(world.made, before, "no pod was replaced");
        assert!(world.list("nodes").iter().all(|node| taints(node).is_empty()));
        assert!(world.pods().iter().all(|pod| !meta::is_deleting(pod)));
    }
}

#[test]
fn the_oldest_of_very_many_ended_pods_are_deleted() {
    let mut world = World::with(Config { seed: 9, finished_pods_max: 3, ..Config::default() }, &["n1"]);
    for name in ["a", "b", "c", "d", "e"] {
        world.create(pod(name, name, json!({})));
        world.pass(2_000);
    }
    world.dead.insert("n1".into());
    for mut pod in world.pods() {
        meta::set(&mut pod, "status.phase", "Succeeded");
        world.update_status(pod).unwrap();
    }
    world.settle();
    let left: Vec<String> = world.pods().iter().map(|pod| meta::name(pod).to_owned()).collect();
    assert_eq!(left, ["c", "d", "e"]);
}

#[test]
fn pods_stay_as_long_as_they_tolerate_it() {
    let key = "example.com/broken";
    for (tolerations, gone_after_s) in [
        (json!([]), Some(0)),
        (json!([{"key": key, "operator": "Exists"}]), None),
        (json!([{"key": key, "operator": "Equal", "value": "other"}]), Some(0)),
        (json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}]), Some(60)),
    ] {
        let mut world = World::new(3, &["n1"]);
        world.create(pod("p", "p", json!({"tolerations": tolerations})));
        world.settle();
        world.edit("nodes", "n1", |tree| {
            tree["spec"]["taints"] = json!([{"key": key, "value": "yes", "effect": "NoExecute", "timeAdded": null}]);
        });
        let (early, late) = gone_after_s.map_or((200, 0), |seconds| (u64::max(seconds, 10) - 10, 20));
        world.pass(early * 1000);
        let there = world.get("pods", "default", "p").is_some();
        assert!(there || gone_after_s == Some(0), "{tolerations} after {early} s");
        if gone_after_s.is_some() {
            world.pass(late * 1000);
            assert!(world.get("pods", "default", "p").is_none(), "{tolerations} after {late} s more");
        }
    }
}

#[test]
fn pods_of_a_node_that_is_gone_are_given_up() {
    let mut world = World::new(4, &["n1"]);
    world.create(pod("p", "p", json!({})));
    world.create(pod("q", "q", json!({"nodeName": "never-was"})));
    world.settle();
    world.dead.insert("n1".into());
    world.delete("nodes", "", "n1", Propagation::Background);
    world.settle();
    assert_eq!(world.pods().len(), 2);
    world.pass(60_000);
    assert_eq!(world.pods().len(), 0);
}

#[test]
fn a_lost_pod_that_is_held_has_failed_because_of_its_node() {
    let mut world = World::new(4, &["n1"]);
    let mut held = pod("p", "p", json!({}));
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    world.create(held);
    world.settle();
    world.dead.insert("n1".into());
    world.delete("nodes", "", "n1", Propagation::Background);
    world.pass(60_000);
    let lost = world.get("pods", "default", "p").unwrap();
    assert_eq!((meta::text(&lost, "status.phase"), meta::is_deleting(&lost)), ("Failed", true));
    assert_eq!(reason(&lost, "DisruptionTarget"), "DeletionByPodGC");
}

#[test]
fn pods_of_a_node_out_of_service_are_not_waited_for() {
    for (lost, pods) in [(true, 0), (false, 1)] {
        let mut world = World::new(4, &["n1"]);
        world.create(pod("p", "p", json!({"tolerations": [{"operator": "Exists"}]})));
        world.settle();
        if lost {
            world.dead.insert("n1".into());
            world.pass(60_000);
            world.delete("pods", "default", "p", Propagation::Background);
            world.pass(60_000);
            assert_eq!(world.pods().len(), 1);
        }
        let taint = json!({"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"});
        world.edit("nodes", "n1", |node| {
            let taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
            node["spec"]["taints"] = taints.into_iter().chain([taint.clone()]).collect::<Vec<_>>().into();
        });
        world.settle();
        assert_eq!(world.pods().len(), pods, "lost: {lost}");
    }
}

#[test]
fn a_cordoned_node_keeps_its_pods_and_gets_no_more() {
    let mut world = World::new(5, &["n1", "n2"]);
    world.create(deployment("web", 2, "web:1", json!({})));
    world.settle();
    world.edit("nodes", "n1", |tree| tree["spec"]["unschedulable"] = true.into());
    world.edit("deployments.apps", "web", |tree| tree["spec"]["replicas"] = 6.into());
    world.settle();
    assert_eq!((on(&world, "n1").len(), on(&world, "n2").len()), (1, 5));
    assert_eq!(taints(&world.get("nodes", "", "n1").unwrap()), ["node.kubernetes.io/unschedulable:NoSchedule"]);
    world.edit("nodes", "n1", |tree| tree["spec"]["unschedulable"] = false.into());
    world.settle();
    assert!(taints(&world.get("nodes", "", "n1").unwrap()).is_empty());
}

#[test]
fn no_pod_of_a_full_node_is_passed_over() {
    let mut world = World::new(8, &["n1", "n2"]);
    for number in 0..1_200 {
        world.create(pod(&format!("p{number}"), "p", json!({"nodeName": "n2"})));
    }
    world.pass(2_000);
    world.dead.insert("n2".into());
    world.pass(70_000);
    assert_eq!(on(&world, "n2").iter().filter(|pod| condition(pod, "Ready") == "False").count(), 1_200);
    world.delete("nodes", "", "n2", Propagation::Background);
    world.pass(60_000);
    assert!(on(&world, "n2").is_empty());
}

#[test]
fn the_first_matching_toleration_decides_about_an_eviction() {
    let always = json!({"operator": "Exists"});
    let briefly = json!({"key": "x", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 2});
    let mut world = World::new(1, &["n1"]);
    world.create(pod("stays", "a", json!({"tolerations": [always, briefly]})));
    world.create(pod("goes", "a", json!({"tolerations": [briefly, always]})));
    world.settle();
    world.edit("nodes", "n1", |node| node["spec"]["taints"] = json!([{"key": "x", "effect": "NoExecute"}]));
    world.settle();
    assert_eq!(world.pods().iter().map(meta::name).collect::<Vec<_>>(), ["stays"]);
}
