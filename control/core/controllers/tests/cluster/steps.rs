//! Progressive rollouts of Deployments.

use crate::rollouts::{rolling, set_image};
use crate::world::{World, deployment, reason, serves};
use dhow_api::{Tree, meta};
use dhow_controllers::{Measurement, Question};
use dhow_fleet::{REPORT_ANNOTATION, Report};
use dhow_health::{clients, work};
use dhow_state::State;
use dhow_types::Time;
use serde_json::json;

fn world(seed: u64) -> World {
    let mut world = World::new(seed, &["n1", "n2"]);
    let mut tree = deployment("web", 10, "web:1", rolling(json!(1), json!(1)));
    meta::set_annotation(&mut tree, "dhow.dev/rollout-steps", "20% 30s, 50% 1m");
    set_agents(&mut world, "0.7.0");
    world.create(tree);
    world.settle();
    world
}

fn set_agents(world: &mut World, version: &str) {
    let report = json!(Report::new(version.parse().unwrap(), None)).to_string();
    for node in ["n1", "n2"] {
        world.edit("nodes", node, |node| meta::set_annotation(node, REPORT_ANNOTATION, &report));
    }
}

/// The pods of the second image, and all that serve.
fn count(world: &World) -> (usize, usize) {
    let pods = world.pods();
    let lives = |pod: &Tree| !meta::is_deleting(pod) && meta::text(pod, "status.phase") != "Failed";
    let is_new = |pod: &&Tree| meta::text(&pod["spec"]["containers"][0], "image") != "web:1" && lives(pod);
    (pods.iter().filter(is_new).count(), pods.iter().filter(|pod| serves(pod)).count())
}

fn web(world: &World) -> Tree {
    world.get("deployments.apps", "default", "web").unwrap()
}

#[test]
fn new_pods_come_in_steps() {
    for seed in 0..3 {
        let mut world = world(seed);
        assert_eq!(count(&world), (0, 10), "a first rollout has nothing to compare with");
        set_image(&mut world, "web:2");
        world.pass(20_000);
        assert_eq!(count(&world), (2, 10), "seed {seed}");
        assert_eq!(reason(&web(&world), "Progressing"), "RolloutStep");
        world.change_leader();
        world.pass(30_000);
        assert_eq!(count(&world), (5, 10), "another leader goes on");
        world.pass(90_000);
        assert_eq!(count(&world), (10, 10));
        assert_eq!(reason(&web(&world), "Progressing"), "NewReplicaSetAvailable");
        assert_eq!(world.events("RolloutStep").len(), 2);
    }
}

/// The old pods are back, and whoever waits for the rollout hears of it.
fn rolled_back(world: &World, why: &str) {
    let shown = web(world);
    assert_eq!((count(world), reason(&shown, "Progressing")), ((0, 10), "ProgressDeadlineExceeded".into()));
    let events = world.events("RolloutAborted");
    assert!(events.len() == 1 && events[0].contains(why), "{events:?}");
}

#[test]
fn pods_that_fail_go_again() {
    for seed in 0..3 {
        let mut world = world(seed);
        world.exit_codes.insert("web:bad".into(), 1);
        set_image(&mut world, "web:bad");
        world.pass(60_000);
        rolled_back(&world, "new pods failed, and 0 of");
        world.change_leader();
        world.pass(60_000);
        rolled_back(&world, "new pods failed");
        set_image(&mut world, "web:3");
        world.pass(200_000);
        assert_eq!(count(&world), (10, 10), "the next template has its own chance");
    }
}

/// Gives the pods of an image a condition, or takes it away if the reason is empty.
fn report(world: &mut World, image: &str, (kind, reason): (&str, &str)) {
    for mut pod in world.pods().into_iter().filter(|pod| pod["spec"]["containers"][0]["image"] == image) {
        let conditions = pod["status"]["conditions"].as_array_mut().unwrap();
        conditions.retain(|it| it["type"] != kind);
        conditions.extend((!reason.is_empty()).then(|| json!({"type": kind, "status": "True", "reason": reason})));
        world.update_status(pod).unwrap();
    }
}

const DEAF: (&str, &str) = (clients::CONDITION, "NotListening");

#[test]
fn pods_that_serve_worse_than_the_old_ones_go_again() {
    for (fault, why) in [
        (DEAF, "within the progress deadline"),
        ((work::CONDITION, "ConnectionsFailing"), "the work of the new pods fails"),
        ((clients::CONDITION, "ClientsGiveUp"), "clients give up"),
    ] {
        for is_old in [false, true] {
            let mut world = world(1);
            if is_old {
                report(&mut world, "web:1", fault);
            }
            set_image(&mut world, "web:2");
            world.pass(10_000);
            report(&mut world, "web:2", fault);
            world.pass(700_000);
            if is_old { assert_eq!(count(&world), (10, 10), "{fault:?}") } else { rolled_back(&world, why) }
        }
    }
}

#[test]
fn a_step_waits_for_a_listener_only_if_the_old_pods_are_known_to_have_one() {
    for (case, waits) in [("", true), ("old agents", false), ("new sidecar", false)] {
        let mut world = world(1);
        if case == "old agents" {
            set_agents(&mut world, "0.6.0");
        }
        world.edit("deployments.apps", "web", |tree| {
            let containers = tree["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap();
            containers[0]["image"] = "web:2".into();
            let sidecar = json!({"name": "side", "image": "side:1", "ports": [{"containerPort": 9090}]});
            containers.extend((case == "new sidecar").then_some(sidecar));
        });
        world.pass(10_000);
        report(&mut world, "web:2", DEAF);
        world.pass(200_000);
        assert_eq!(count(&world).0, if waits { 2 } else { 10 }, "{case}");
        report(&mut world, "web:2", (clients::CONDITION, ""));
        world.pass(200_000);
        assert_eq!(count(&world), (10, 10), "{case}");
    }
}

#[test]
fn pods_whose_answers_are_errors_go_again() {
    let mut world = world(1);
    world.measure = Some(Box::new(|state: &State, at: Time, question: &Question| {
        let Question::Http { metric, .. } = question else { return Err("no such metric".into()) };
        let value = |pod: Tree| {
            let is_new = meta::text(&pod["spec"]["containers"][0], "image") == "web:2";
            let milli = match &**metric {
                "http_errors_per_second" if is_new => 2_000,
                "http_errors_per_second" => 100,
                _ => 10_000,
            };
            let (object, container) = (meta::name(&pod).to_owned(), "main".to_owned());
            Measurement { object, container, milli, at, window_ms: 5_000 }
        };
        Ok(state.list("pods", None).map(|pod| value(pod.tree())).collect())
    }));
    set_image(&mut world, "web:2");
    world.pass(60_000);
    rolled_back(&world, "20 % of requests to the new pods failed, and 1 % of those to the old ones");
}
