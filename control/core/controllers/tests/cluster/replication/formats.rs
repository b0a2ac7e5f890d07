//! A volume that may have the new formats stays away from older agents.

use super::*;

fn finalize(world: &mut World, nodes: &[&str]) {
    for node in nodes {
        world.edit("nodes", node, |node| meta::set_annotation(node, FEATURES, "replication,data-level-2"));
    }
    run(world, 1);
}

fn has_new_formats(world: &World, claim: &str) -> bool {
    record_of(&volume(world, claim)).unwrap().new_formats
}

#[test]
fn new_formats_wait_for_all_members_and_then_exclude_older_agents() {
    let mut world = running(1, &json!({}));
    for (node, expected) in [("a", false), ("b", true)] {
        finalize(&mut world, &[node]);
        assert_eq!(has_new_formats(&world, "data"), expected);
    }
    world.edit("nodes", "b", |node| meta::set_annotation(node, FEATURES, "replication"));
    run(&mut world, 1);
    assert!(state(&world, "data").starts_with("a* b | a") && message(&world, "data").contains("formats"));
    lose(&mut world, "a");
    assert!(state(&world, "data").starts_with("a* b | a"), "{}", state(&world, "data"));
    finalize(&mut world, &["b"]);
    run(&mut world, 3);
    assert!(state(&world, "data").contains("b* | b"), "{}", state(&world, "data"));
}

#[test]
fn a_volume_of_new_agents_does_not_move_to_an_older_one() {
    for name in ["data", "disk"] {
        let mut world = world(2, &["a", "b", "c"], &json!({}));
        finalize(&mut world, &["a", "b"]);
        world.create(claim("disk", "local"));
        start(&mut world, &[name]);
        annotate(&mut world, name, "dhow.dev/volume-created", "yes");
        annotate(&mut world, name, MOVE_ANNOTATION, "c");
        run(&mut world, 1);
        assert!(message(&world, name).contains("needs a newer agent on node c"), "{}", message(&world, name));
        finalize(&mut world, &["c"]);
        run(&mut world, 3);
        assert!(state(&world, name).contains("c* | c") && has_new_formats(&world, name), "{}", state(&world, name));
    }
}

#[test]
fn a_missing_copy_can_still_go_to_an_older_agent() {
    let mut world = world(3, &["a", "b"], &json!({}));
    finalize(&mut world, &["a"]);
    cordon(&mut world, "b");
    start(&mut world, &["data"]);
    assert!(!has_new_formats(&world, "data"));
    finalize(&mut world, &["b"]);
    assert!(has_new_formats(&world, "data"));
}
