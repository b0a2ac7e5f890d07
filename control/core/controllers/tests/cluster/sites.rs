//! Sites: the replacement of Pods on offline nodes, and DaemonSet rollouts.

use crate::world::{World, condition, deployment, serves, template};
use dhow_api::site::{LABEL, PREFETCH, RESOURCE};
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use serde_json::json;

const SETS: &str = "daemonsets.apps";

/// Creates the Site `shop` with these nodes.
pub(crate) fn add_site(world: &mut World, nodes: &[&str], spec: Tree) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    world.create(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": RESOURCE},
        "spec": {"group": "dhow.dev", "scope": "Cluster", "names": {"kind": "Site", "plural": "sites"},
            "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": schema}]}}));
    world.settle();
    world
        .create(json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": {"name": "shop"}, "spec": spec}));
    for node in nodes {
        world.edit("nodes", node, |node| meta::set_label(node, LABEL, "shop"));
    }
}

fn ready(world: &World, node: &str) -> String {
    condition(&world.get("nodes", "", node).unwrap(), "Ready")
}

/// Lists the Pods as `node:image`, with `+` for a prefetch and `-` for one that is being deleted.
fn pods(world: &World) -> String {
    let show = |pod: &Tree| {
        let mark = if meta::is_deleting(pod) { "-" } else { meta::label(pod, PREFETCH).map_or("", |_| "+") };
        format!("{}:{}{mark}", meta::text(pod, "spec.nodeName"), meta::text(&pod["spec"]["containers"][0], "image"))
    };
    let mut all: Vec<String> = world.pods().iter().map(show).collect();
    all.sort();
    all.join(" ")
}

#[test]
fn pods_are_replaced_after_the_time_of_the_site_also_by_a_new_leader() {
    let mut world = World::new(1, &["a", "dc"]);
    add_site(&mut world, &["a"], json!({"replacePodsAfter": "10m", "heartbeatInterval": "30s"}));
    world.create(deployment("web", 2, "v1", json!({})));
    world.settle();
    world.lose(&["a"], true);
    world.pass(80_000);
    assert_eq!(ready(&world, "a"), "True", "neither a silent link nor 50 s count");
    world.pass(20_000);
    assert_eq!(ready(&world, "a"), "Unknown");
    world.pass(300_000);
    world.change_leader();
    world.pass(280_000);
    assert_eq!(pods(&world), "a:v1 dc:v1");
    world.pass(30_000);
    assert_eq!(pods(&world), "a:v1 dc:v1 dc:v1");
    world.pass(310_000);
    assert_eq!(pods(&world), "a:v1- dc:v1 dc:v1");
}

#[test]
fn never_keeps_pods_and_does_not_hold_up_other_nodes() {
    let mut world = World::new(2, &["a", "b", "c", "dc1", "dc2"]);
    add_site(&mut world, &["a", "b", "c"], json!({"replacePodsAfter": "Never"}));
    world.create(deployment("web", 5, "v1", json!({})));
    world.settle();
    world.lose(&["a", "b", "c"], true);
    world.pass(100_000);
    // Four of five nodes would be a disrupted zone.
    world.lose(&["dc2"], true);
    world.pass(400_000);
    assert_eq!(pods(&world), "a:v1 b:v1 c:v1 dc1:v1 dc1:v1 dc2:v1-");
    for (after, evicting) in [("1s", 4), ("Never", 1)] {
        world.edit(RESOURCE, "shop", |site| site["spec"]["replacePodsAfter"] = after.into());
        world.settle();
        let tainted = |node: &&Tree| node["spec"]["taints"].to_string().contains("NoExecute");
        assert_eq!(world.list("nodes").iter().filter(tainted).count(), evicting, "{after}");
    }
}

#[test]
fn a_label_without_a_site_is_reported_and_has_no_effect() {
    let mut world = World::new(3, &["a", "dc"]);
    add_site(&mut world, &["a"], json!({"replacePodsAfter": "Never"}));
    world.create(deployment("web", 2, "v1", json!({})));
    world.settle();
    world.lose(&["a"], true);
    world.pass(100_000);
    assert_eq!((pods(&world).as_str(), world.events("SiteNotFound").len()), ("a:v1 dc:v1", 0));
    world.delete(RESOURCE, "", "shop", Propagation::Background);
    world.settle();
    assert_eq!(pods(&world), "a:v1 dc:v1 dc:v1");
    assert!(world.events("SiteNotFound")[0].contains("names the Site shop, which does not exist"));
}

#[test]
fn a_shorter_heartbeat_does_not_make_a_node_overdue() {
    let mut world = World::new(4, &["a", "dc"]);
    add_site(&mut world, &["a"], json!({"heartbeatInterval": "5m"}));
    world.lose(&["a"], false);
    world.pass(200_000);
    world.edit(RESOURCE, "shop", |site| site["spec"]["heartbeatInterval"] = "1s".into());
    world.pass(45_000);
    assert_eq!(ready(&world, "a"), "True");
    world.pass(10_000);
    assert_eq!(ready(&world, "a"), "Unknown");
}

#[test]
fn a_replica_that_was_sent_to_an_offline_node_is_replaced() {
    let mut world = World::new(5, &["a", "b"]);
    add_site(&mut world, &["a", "b"], json!({"replacePodsAfter": "Never"}));
    world.settle();
    world.lose(&["a"], true);
    world.create(deployment("web", 2, "v1", json!({})));
    world.settle();
    assert_eq!(pods(&world), "a:v1 b:v1");
    world.pass(100_000);
    assert_eq!(pods(&world), "a:v1- b:v1 b:v1");
}

#[test]
fn a_replica_that_names_an_offline_node_is_kept() {
    let mut world = World::new(8, &["a", "b"]);
    add_site(&mut world, &["a"], json!({"replacePodsAfter": "Never"}));
    world.lose(&["a"], true);
    let mut pinned = deployment("web", 1, "v1", json!({}));
    pinned["spec"]["template"]["spec"]["nodeName"] = "a".into();
    world.create(pinned);
    world.pass(100_000);
    assert_eq!((ready(&world, "a").as_str(), pods(&world).as_str()), ("Unknown", "a:v1"));
}

#[test]
fn the_clock_of_a_device_does_not_shorten_the_time_of_its_site() {
    let mut world = World::new(9, &["a", "dc"]);
    add_site(&mut world, &["a"], json!({"replacePodsAfter": "1m"}));
    world.settle();
    let mut node = world.get("nodes", "", "a").unwrap();
    node["status"]["conditions"] =
        json!([{"type": "Ready", "status": "False", "lastTransitionTime": "2020-01-01T00:00:00Z"}]);
    world.update_status(node).unwrap();
    for (ms, evicts) in [(55_000, false), (10_000, true)] {
        world.pass(ms);
        assert_eq!(world.get("nodes", "", "a").unwrap()["spec"]["taints"].to_string().contains("NoExecute"), evicts);
    }
}

/// Starts the DaemonSet `till`, whose Pods have the condition `ContainersReady`, as a real agent's do.
fn start_tills(world: &mut World) {
    world.create(
        json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "till", "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": "till"}}, "template": template("till", "v1")}}),
    );
    world.settle();
    for mut pod in world.pods() {
        let conditions = pod["status"]["conditions"].as_array_mut().unwrap();
        conditions.push(json!({"type": "ContainersReady", "status": "True"}));
        world.update_status(pod).unwrap();
    }
}

fn roll_out(world: &mut World, image: &str) {
    world.edit(SETS, "till", |set| set["spec"]["template"]["spec"]["containers"][0]["image"] = image.into());
    world.settle();
}

#[test]
fn a_rollout_passes_offline_nodes_which_follow_one_at_a_time() {
    let mut world = World::new(6, &["a", "b", "c", "d", "e"]);
    start_tills(&mut world);
    world.lose(&["a", "b"], true);
    world.settle();
    roll_out(&mut world, "v2");
    assert_eq!(pods(&world), "a:v1 b:v1 c:v2 d:v2 e:v2");
    world.bring_back("a");
    world.bring_back("b");
    world.drain();
    assert_eq!(pods(&world), "a:v1 b:v1 c:v2 d:v2 e:v2", "they have not said yet that their Pods serve");
    for _ in 0..100 {
        world.pass(100);
        assert!(world.pods().iter().filter(|pod| !meta::is_deleting(pod)).count() >= 4, "{}", pods(&world));
    }
    assert_eq!(pods(&world), "a:v2 b:v2 c:v2 d:v2 e:v2");
    assert!(world.pods().iter().all(serves));
}

#[test]
fn a_bad_template_does_not_spread_when_its_first_node_goes_offline() {
    let (stopped, continued) = ("a:bad b:v1 c:v1", "a:bad b:bad c:v1");
    for (site, restarts, online_ms, wanted) in [
        (&[][..], 0, 0, stopped),
        (&["a"], 1, 0, stopped),
        (&["a"], 0, 310_000, stopped),
        // It may only have been starting.
        (&["a"], 0, 0, continued),
    ] {
        let mut world = World::new(10, &["a", "b", "c"]);
        add_site(&mut world, site, json!({"heartbeatInterval": "1s"}));
        start_tills(&mut world);
        world.broken_images.insert("bad".to_owned());
        roll_out(&mut world, "bad");
        let mut new = world.pods().into_iter().find(|pod| pod["spec"]["nodeName"] == "a").unwrap();
        new["status"]["startTime"] = world.now.to_rfc3339().into();
        new["status"]["containerStatuses"] =
            json!([{"name": new["spec"]["containers"][0]["name"], "restartCount": restarts}]);
        world.update_status(new).unwrap();
        world.pass(online_ms);
        world.lose(&["a"], true);
        world.pass(70_000);
        assert_eq!((ready(&world, "a").as_str(), pods(&world).as_str()), ("Unknown", wanted), "{site:?} {restarts}");
    }
}

#[test]
fn a_surge_passes_an_offline_node_and_keeps_its_pod() {
    let mut world = World::new(11, &["a", "b", "c"]);
    start_tills(&mut world);
    world.edit(SETS, "till", |set| {
        set["spec"]["updateStrategy"]["rollingUpdate"] = json!({"maxSurge": 1, "maxUnavailable": 0});
    });
    world.lose(&["a"], true);
    world.settle();
    roll_out(&mut world, "v2");
    assert_eq!(pods(&world), "a:v1 b:v2 c:v2");
    world.bring_back("a");
    world.settle();
    assert_eq!(pods(&world), "a:v2 b:v2 c:v2");
}

#[test]
fn the_old_pod_stays_until_its_node_has_the_new_images() {
    let mut world = World::new(7, &["a", "b", "dc", "old"]);
    add_site(&mut world, &["a", "b", "old"], json!({}));
    for node in ["a", "b", "dc"] {
        world.edit("nodes", node, |node| meta::set_annotation(node, "dhow.dev/volume-features", "prefetch"));
    }
    start_tills(&mut world);
    roll_out(&mut world, "v2");
    assert_eq!(pods(&world), "a:v1 a:v2+ b:v1 b:v2+ dc:v2 old:v2");
    // A quota may require the Pod's resources.
    let resources = json!({"requests": {"cpu": "100m"}});
    world.edit(SETS, "till", |set| set["spec"]["template"]["spec"]["resources"] = resources.clone());
    roll_out(&mut world, "v3");
    assert_eq!(pods(&world), "a:v1 a:v3+ b:v1 b:v3+ dc:v3 old:v3");
    let is_request = |pod: &Tree| meta::label(pod, PREFETCH).is_some() && pod["spec"]["nodeName"] == "b";
    let mut request = world.pods().into_iter().find(is_request).unwrap();
    assert_eq!((meta::labels(&request).count(), request["spec"]["containers"][0].get("ports")), (1, None));
    assert_eq!(request["spec"]["resources"], resources);
    request["status"]["phase"] = "Succeeded".into();
    world.update_status(request).unwrap();
    world.settle();
    assert_eq!(pods(&world), "a:v1 a:v3+ b:v3 dc:v3 old:v3");
    world.edit(SETS, "till", |set| meta::set_annotation(set, PREFETCH, "false"));
    world.settle();
    assert_eq!(pods(&world), "a:v3 b:v3 dc:v3 old:v3");
    // The same images need no prefetch.
    world.edit(SETS, "till", |set| {
        meta::set_annotation(set, PREFETCH, "true");
        set["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["x"]);
    });
    world.settle();
    assert!(world.pods().iter().all(|pod| pod["spec"]["containers"][0]["args"] == json!(["x"])), "{}", pods(&world));
}
