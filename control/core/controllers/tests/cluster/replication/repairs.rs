//! Partial faults, and the states that an operator's repairs lead to.

use super::*;
use dhow_replication::aside;

#[test]
fn a_deleted_node_stays_a_member_until_it_is_replaced() {
    let mut world = running(50, &json!({}));
    cordon(&mut world, "c");
    lose(&mut world, "b");
    world.delete("nodes", "", "b", Propagation::Background);
    run(&mut world, 1);
    assert_eq!(state(&world, "data"), "a* b? | a | TooFewNodes");
}

#[test]
fn a_copy_that_the_primary_cannot_reach_is_not_rebuilding_and_is_replaced() {
    let mut world = running(51, &json!({"rebuildAfterSeconds": "10"}));
    let record = Record { in_sync: [NodeName::new("a")].into(), ..record_of(&volume(&world, "data")).unwrap() };
    cordon(&mut world, "c");
    annotate(&mut world, "data", RECORD_ANNOTATION, &record.to_json());
    annotate(&mut world, "data", REPORTS_ANNOTATION, r#"{"a": {"unreachable": ["b"]}}"#);
    world.settle();
    assert_eq!(state(&world, "data"), "a* b? | a | Degraded");
    world.pass(11_000);
    world.edit("nodes", "c", |node| meta::set(node, "spec.unschedulable", false));
    world.settle();
    assert_eq!(state(&world, "data"), "a* b? c? | a | Rebuilding");
}

#[test]
fn a_pod_leaves_a_ready_node_that_its_new_primary_cannot_reach() {
    let mut world = running(54, &json!({}));
    cordon(&mut world, "c");
    let record = record_of(&volume(&world, "data")).unwrap().fail_over(&NodeName::new("b")).unwrap();
    let record = Record { in_sync: [NodeName::new("b")].into(), ..record };
    annotate(&mut world, "data", RECORD_ANNOTATION, &record.to_json());
    annotate(&mut world, "data", REPORTS_ANNOTATION, r#"{"b": {"unreachable": ["a"]}}"#);
    world.pass(5_000);
    world.settle();
    assert_eq!(state(&world, "data"), "a? b* | b | Degraded");
}

#[test]
fn a_primary_with_a_fault_is_named_when_no_copy_can_take_over() {
    let mut world = running(52, &json!({}));
    lose(&mut world, "b");
    world.bring_back("b");
    annotate(&mut world, "data", REPORTS_ANNOTATION, r#"{"a": {"fault": "its disk is full"}}"#);
    world.settle();
    assert_eq!(state(&world, "data"), "a* b? | a | PrimaryFailed");
    assert!(message(&world, "data").contains("a: primary, but has failed (its disk is full)"));
}

#[test]
fn a_full_primary_keeps_its_pod_while_no_other_node_accepts_one() {
    let press = |world: &mut World, node: &str, status: &str| {
        let mut node = world.get("nodes", "", node).unwrap();
        let conditions = node["status"]["conditions"].as_array_mut().unwrap();
        conditions.retain(|it| it["type"] != "DiskPressure");
        conditions.push(json!({"type": "DiskPressure", "status": status}));
        world.update_status(node).unwrap();
    };
    for (pressed, stays) in [(&["b", "c"][..], true), (&["a", "b", "c"], true), (&["a", "b"], false), (&["a"], false)] {
        let mut world = running(7, &json!({}));
        pressed.iter().for_each(|node| press(&mut world, node, "True"));
        world.settle();
        annotate(&mut world, "data", REPORTS_ANNOTATION, r#"{"a": {"fault": "its disk is full"}}"#);
        world.settle();
        assert_eq!(world.events("VolumeFailover").is_empty(), stays, "{pressed:?}");
        if stays {
            assert_eq!(state(&world, "data"), "a* b | a | PrimaryFailed");
            assert!(message(&world, "data").contains("Pod db-0 stays"), "{}", message(&world, "data"));
            press(&mut world, "b", "False");
            world.settle();
            assert!(state(&world, "data").contains("b* | b |"), "{}", state(&world, "data"));
        }
    }
}

#[test]
fn only_a_full_disk_keeps_a_pod_that_other_nodes_do_not_tolerate() {
    for (fault, stays) in [("its disk is full", true), ("its disk is too slow, or hangs", false)] {
        let mut world = running(7, &json!({}));
        for node in ["b", "c"] {
            world.edit("nodes", node, |node| node["spec"]["taints"] = json!([{"key": "team", "effect": "NoSchedule"}]));
        }
        annotate(&mut world, "data", REPORTS_ANNOTATION, &json!({"a": {"fault": fault}}).to_string());
        world.settle();
        assert_eq!(world.events("VolumeFailover").is_empty(), stays, "{fault}");
    }
}

#[test]
fn a_claim_that_was_pending_in_a_backup_gets_no_empty_volume_in_place_of_its_data() {
    let mut world = world(53, &["a", "b", "c"], &json!({}));
    world.create(claim("disk", "local"));
    for name in ["data", "disk"] {
        world.edit("persistentvolumeclaims", name, |claim| meta::set_annotation(claim, RESTORED_ANNOTATION, "7"));
    }
    let handle = format!("pvc-{}", meta::uid(&world.get("persistentvolumeclaims", "default", "disk").unwrap()));
    let listed = json!([{"name": handle, "volume": handle}]).to_string();
    world.edit("nodes", "c", |node| meta::set_annotation(node, aside::ANNOTATION, &listed));
    let spec = json!({"volumes": mounts(&["data", "disk"]), "nodeSelector": {"kubernetes.io/hostname": "a"}});
    world.create(pod("db", "db", spec));
    world.settle();
    assert!(message(&world, "data").contains("waits for these nodes: a, b, c."), "{}", message(&world, "data"));
    assert!(message(&world, "disk").contains(&format!("{handle} on node c")), "{}", message(&world, "disk"));
    assert_eq!(world.list(VOLUMES).len(), 1);

    world.edit("nodes", "c", |node| meta::set_annotation(node, aside::ANNOTATION, "[]"));
    world.pass(16_000);
    world.settle();
    assert_eq!((world.list(VOLUMES).len(), message(&world, "disk")), (2, String::new()));
}
