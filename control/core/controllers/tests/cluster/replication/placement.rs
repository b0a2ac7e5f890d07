//! The nodes that get copies: those of the volume's Site, with the labels of its class.

use super::*;
use dhow_api::site::LABEL as SITE;

const TRUSTED: &str = "node-restriction.kubernetes.io/storage";

fn label(world: &mut World, nodes: &[&str], key: &str, value: &str) {
    nodes.iter().for_each(|node| world.edit("nodes", node, |node| meta::set_label(node, key, value)));
}

fn restart_pod(world: &mut World) {
    world.delete("pods", "default", "db-0", Propagation::Background);
    run(world, 3);
}

#[test]
fn copies_stay_in_the_site_and_on_the_selected_nodes() {
    let selector = json!({"nodeSelector": format!("{TRUSTED}=x")});
    for (parameters, key, nodes, want, advice) in [
        (json!({}), SITE, &["a", "c"][..], "a* c | a | InSync", ""),
        (json!({}), SITE, &["b"], "a* c | a | InSync", ""),
        (json!({}), SITE, &["a"], "a* | a | TooFewNodes", "node in Site x"),
        (json!({}), SITE, &["b", "c"], "a* | a | TooFewNodes", "node outside all Sites"),
        (json!({"acrossSites": "true"}), SITE, &["a", "c"], "a* b | a | InSync", ""),
        (selector.clone(), TRUSTED, &["a", "c"], "a* c | a | InSync", ""),
        (selector, TRUSTED, &["c"], "c* | c | TooFewNodes", TRUSTED),
    ] {
        let mut world = world(50, &["a", "b", "c"], &parameters);
        label(&mut world, &["b"], "topology.kubernetes.io/zone", "far");
        label(&mut world, nodes, key, "x");
        start(&mut world, &["data"]);
        assert_eq!(state(&world, "data"), want, "{parameters} {nodes:?}");
        assert!(message(&world, "data").contains(advice), "{}", message(&world, "data"));
        assert!(world.events("RemovingCopy").is_empty() && world.events("ProvisioningFailed").is_empty());
    }
}

#[test]
fn a_taint_that_the_nodes_of_a_site_share_keeps_no_copy_away() {
    let mut world = running(51, &json!({}));
    world.add_node("d", json!({"pods": "10"}));
    world.edit("nodes", "d", |node| meta::set_annotation(node, FEATURES, "replication"));
    for (node, key) in [("a", "edge"), ("c", "broken"), ("d", "edge")] {
        world.edit("nodes", node, |node| meta::set(node, "spec.taints", json!([{"key": key, "effect": "NoSchedule"}])));
    }
    label(&mut world, &["c", "d", "a"], SITE, "shop");
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* d | a | InSync");
}

#[test]
fn a_misplaced_copy_stays_until_it_is_replaced_and_a_failover_to_it_changes_no_site() {
    let mut world = running(52, &json!({"rebuildAfterSeconds": "0"}));
    label(&mut world, &["a"], SITE, "shop");
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* b | a | Misplaced");
    lose(&mut world, "a");
    run(&mut world, 2);
    assert_eq!(state(&world, "data"), "a? b* | b | TooFewNodes");
    world.bring_back("a");
    label(&mut world, &["c"], SITE, "shop");
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a b* | b | Misplaced");
    restart_pod(&mut world);
    assert_eq!(state(&world, "data"), "a* c | a | InSync");
}

#[test]
fn only_a_move_takes_a_volume_to_another_site() {
    let mut world = world(53, &["a", "b", "c", "d"], &json!({}));
    label(&mut world, &["c", "d"], SITE, "shop");
    start(&mut world, &["data"]);
    ["a", "b"].iter().for_each(|node| cordon(&mut world, node));
    restart_pod(&mut world);
    assert!(why_not(&world, "db-0").contains("outside the Site"), "{}", why_not(&world, "db-0"));
    world.create(pod("bound", "bound", json!({"nodeName": "c", "volumes": mounts(&["data"])})));
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* b | c  | InSync MoveBlocked");
    annotate(&mut world, "data", MOVE_ANNOTATION, "c");
    run(&mut world, 5);
    assert_eq!(state(&world, "data"), "c* d | c c | InSync");
}

#[test]
fn a_claim_says_that_no_node_has_the_label_of_its_class() {
    let parameters = json!({"nodeSelector": format!("{TRUSTED}=x")});
    let mut world = world(54, &["a", "b"], &parameters);
    start(&mut world, &["data"]);
    assert!(why_not(&world, "db-0").contains("nodeSelector of the StorageClass"), "{}", why_not(&world, "db-0"));
    assert!(world.events("ProvisioningFailed").concat().contains(TRUSTED));
    world.create(json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "now"},
        "provisioner": "dhow.dev/replicated", "parameters": parameters}));
    label(&mut world, &["b"], TRUSTED, "x");
    world.create(claim("early", "now"));
    run(&mut world, 3);
    assert_eq!(state(&world, "early"), "b* | b | TooFewNodes");
}

#[test]
fn hardening_moves_copies_to_labelled_nodes_and_drops_none_before() {
    let mut world = running(55, &json!({}));
    world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system"}}));
    world.edit("namespaces", "kube-system", |system| meta::set_label(system, "dhow.dev/hardened", "true"));
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* b | a | Misplaced");
    label(&mut world, &["a", "c"], "node-restriction.kubernetes.io/storage", "true");
    run(&mut world, 2);
    assert_eq!(state(&world, "data"), "a* c | a | InSync");
}
