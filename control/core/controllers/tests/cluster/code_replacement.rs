//! Tests that a Deployment replaces its Pods on quick code only where that is safe, and that it stops trying.

use crate::world::{World, condition, deployment, numbers, pod, reason, serves};
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use dhow_fleet::{REPORT_ANNOTATION, Report};
use dhow_health::code::{CONDITION, MAY_WAIT, OPTIMIZING, REPLACEMENT_FAILED, REPLACES, RESTART_NEEDED, WAITING};
use dhow_health::{clients, work};
use dhow_state::State;
use serde_json::json;

const DEPLOYMENTS: &str = "deployments.apps";
const CONTAINER: &str = "/spec/template/spec/containers/0";
const DEAF: (&str, &str) = (clients::CONDITION, "NotListening");

type Change = fn(&mut World);

fn web(replicas: i64) -> Tree {
    deployment("web", replicas, "v1", json!({}))
}

/// Returns a Deployment of one Pod with a value at a dotted path below a JSON pointer.
fn web_with(pointer: &str, path: &str, value: Tree) -> Tree {
    let mut web = web(1);
    meta::set(web.pointer_mut(pointer).unwrap(), path, value);
    web
}

fn set_agents(world: &mut World, version: &str) {
    let report = json!(Report::new(version.parse().unwrap(), None)).to_string();
    for node in ["a", "b"] {
        world.edit("nodes", node, |node| meta::set_annotation(node, REPORT_ANNOTATION, &report));
    }
}

fn deployed(seed: u64, workload: Tree) -> World {
    let mut world = World::new(seed, &["a", "b"]);
    set_agents(&mut world, "0.7.0");
    world.create(workload);
    world.settle();
    world
}

fn report(world: &mut World, pods: Vec<Tree>, (kind, reason): (&str, &str)) {
    for pod in pods {
        let mut pod = world.get("pods", "default", meta::name(&pod)).unwrap();
        let mut conditions = meta::list(&pod, "status.conditions").to_vec();
        conditions.retain(|it| it["type"] != kind);
        conditions.extend((!reason.is_empty()).then(|| json!({"type": kind, "status": "True", "reason": reason})));
        meta::set(&mut pod, "status.conditions", conditions);
        world.update_status(pod).unwrap();
    }
}

fn report_all(world: &mut World, condition: (&str, &str)) {
    report(world, world.pods(), condition);
}

fn report_extras(world: &mut World, condition: (&str, &str)) {
    report(world, extras(world), condition);
}

fn edit_extra_status(world: &mut World, path: &str, value: Tree) {
    let mut extra = extras(world).remove(0);
    meta::set(&mut extra["status"], path, value);
    world.update_status(extra).unwrap();
}

/// Returns a cluster two seconds after its Pods have reported that they need a restart.
fn replacing(workload: Tree, prepare: impl FnOnce(&mut World)) -> World {
    let mut world = deployed(1, workload);
    prepare(&mut world);
    report_all(&mut world, (CONDITION, RESTART_NEEDED));
    world.pass(2_000);
    world
}

fn extras(world: &World) -> Vec<Tree> {
    world.pods().into_iter().filter(|pod| meta::annotation(pod, REPLACES).is_some()).collect()
}

fn quick(world: &World) -> usize {
    world.pods().iter().filter(|pod| reason(pod, CONDITION) == RESTART_NEEDED).count()
}

/// Checks that a Deployment without alarms is complete, and has all its Pods but no more than its surge allows.
fn stays_complete(state: &State) {
    let web = state.list(DEPLOYMENTS, None).next().unwrap().tree();
    let replicas = meta::int(&web, "spec.replicas").unwrap();
    assert_eq!(numbers(&web), [replicas; 4]);
    assert_eq!(reason(&web, "Progressing"), "NewReplicaSetAvailable");
    assert_eq!([condition(&web, "Available"), condition(&web, "ReplicaFailure")], ["True", ""]);
    let pods: Vec<Tree> = state.list("pods", None).map(|pod| pod.tree()).collect();
    let replicas = usize::try_from(replicas).unwrap();
    assert!(pods.iter().filter(|pod| serves(pod)).count() >= replicas);
    assert!(pods.len() <= replicas + 1);
}

#[test]
fn pods_on_quick_code_are_replaced_once_and_the_deployment_stays_complete() {
    for (seed, replicas) in [(0, 1), (1, 2), (2, 2), (3, 3), (4, 4), (5, 21)] {
        let surge = json!({"rollingUpdate": {"maxSurge": 1}});
        let mut world = deployed(seed, deployment("web", i64::try_from(replicas).unwrap(), "v1", surge));
        let on_a = |world: &World| world.pods().iter().filter(|pod| pod["spec"]["nodeName"] == "a").count();
        let spread = on_a(&world);
        world.invariant = Some(stays_complete);
        report_all(&mut world, (CONDITION, RESTART_NEEDED));
        for _ in 0..replicas {
            world.stumble(20);
            world.change_leader();
            world.pass(8_000);
        }
        assert_eq!((quick(&world), extras(&world).len()), (0, replicas), "seed {seed}");
        assert!(replicas % 2 == 1 || on_a(&world) == spread, "seed {seed}");
        assert!(!world.events("ReplacedQuickCode").is_empty());
        assert_eq!(world.list("replicasets.apps").len(), 1);

        report_all(&mut world, (CONDITION, RESTART_NEEDED));
        world.settle();
        assert_eq!(world.made.len(), 2 * replicas, "seed {seed}");
    }
}

#[test]
fn a_large_set_replaces_a_twentieth_of_its_pods_at_a_time() {
    assert_eq!(extras(&replacing(web(41), |_| {})).len(), 3);
}

#[test]
fn pods_are_kept_where_a_second_one_could_do_harm() {
    let spec = "/spec/template/spec";
    let metadata = "/spec/template/metadata";
    for workload in [
        web_with("/spec", "strategy.type", json!("Recreate")),
        web_with("/spec", "strategy.rollingUpdate", json!({"maxSurge": 0, "maxUnavailable": 1})),
        web_with(spec, "volumes", json!([{"name": "v", "hostPath": {"path": "/v"}}])),
        web_with(spec, "hostNetwork", json!(true)),
        web_with(CONTAINER, "ports", json!([{"containerPort": 80, "hostPort": 80}])),
        web_with(metadata, "annotations", json!({"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"})),
        web_with(metadata, "labels", json!({"app": "web", dhow_health::code::DEVELOPMENT: "p"})),
        crate::world::replica_set("web", 1, "v1"),
    ] {
        let world = replacing(workload.clone(), |_| {});
        assert!(world.pods().iter().all(serves), "{workload}");
        assert_eq!(world.made.len(), 1, "{workload}");
    }
    // These Pods name their node, so that they run without the volume or the device.
    for mut workload in [
        web_with(spec, "volumes", json!([{"name": "v", "persistentVolumeClaim": {"claimName": "v"}}])),
        web_with(CONTAINER, "resources.limits", json!({"serial.dhow.dev/meter": 1})),
    ] {
        meta::set(&mut workload, "spec.template.spec.nodeName", "a");
        assert_eq!(replacing(workload.clone(), |_| {}).made.len(), 1, "{workload}");
    }
    let cases: [(&str, Change); 3] = [
        ("old", |world| world.pass(3_600_000)),
        ("own files", |world| report_all(world, ("dhow.dev/FilesOutsideVolumes", "NoVolume"))),
        ("paused", |world| world.edit(DEPLOYMENTS, "web", |it| it["spec"]["paused"] = true.into())),
    ];
    for (case, prepare) in cases {
        assert_eq!(replacing(web(1), prepare).made.len(), 1, "{case}");
    }
}

#[test]
fn the_original_stays_until_the_extra_pod_is_known_to_work() {
    let mut probed = web_with(CONTAINER, "ports", json!([]));
    let portless = probed.clone();
    probed.pointer_mut(CONTAINER).unwrap()["readinessProbe"] = json!({"tcpSocket": {"port": 80}});
    for (workload, agents, seconds) in [
        (web(1), "0.7.0", 5),
        (web(1), "0.6.0", 60),
        (portless, "0.7.0", 60),
        (probed, "0.6.0", 5),
        (web_with("/spec", "minReadySeconds", json!(8)), "0.7.0", 8),
    ] {
        let mut world = replacing(workload.clone(), |world| set_agents(world, agents));
        world.pass((seconds - 4) * 1000);
        assert_eq!((quick(&world), extras(&world).len()), (1, 1), "{agents} {workload}");
        world.pass(6_000);
        assert_eq!((quick(&world), world.pods().len()), (0, 1), "{agents} {workload}");
    }
    let mut world = replacing(web(1), |_| {});
    report_extras(&mut world, DEAF);
    world.pass(100_000);
    assert_eq!(quick(&world), 1);
    report_extras(&mut world, (clients::CONDITION, ""));
    world.settle();
    assert_eq!(quick(&world), 0);
}

#[test]
fn a_failure_removes_the_extra_pod_and_ends_the_attempts() {
    let nothing: Change = |_| {};
    let cordon: Change = |world| {
        for node in ["a", "b"] {
            world.edit("nodes", node, |node| node["spec"]["unschedulable"] = true.into());
        }
    };
    let cases: [(&str, Change, Change); 8] = [
        ("exceeded quota", |world| world.refuse_pods = Some("exceeded quota".into()), nothing),
        ("fits on no node", cordon, nothing),
        ("in time", nothing, |world| report_extras(world, DEAF)),
        ("in time", nothing, |world| report_extras(world, (work::CONDITION, "RequestsFailing"))),
        ("also started", nothing, |world| report_extras(world, (CONDITION, OPTIMIZING))),
        ("has failed", nothing, |world| edit_extra_status(world, "phase", json!("Failed"))),
        ("another image", nothing, |world| {
            edit_extra_status(world, "containerStatuses", json!([{"name": "main", "imageID": "other"}]));
        }),
        ("protected", nothing, |world| {
            let original = meta::annotation(&extras(world)[0], REPLACES).unwrap().to_owned();
            world.refuse_deletion = Some((original, "protected".into()));
        }),
    ];
    for (why, before, after) in cases {
        let mut world = replacing(web(2), |world| {
            before(world);
            world.invariant = Some(stays_complete);
        });
        after(&mut world);
        world.pass(if why == "in time" { 610_000 } else { 10_000 });
        let events = world.events(REPLACEMENT_FAILED);
        assert!(events.len() == 1 && events[0].contains(why), "{why}: {events:?}");
        assert!(world.events("FailedCreate").is_empty());
        assert_eq!((quick(&world), world.pods().len()), (2, 2), "{why}");
        world.change_leader();
        world.forget_counts();
        world.settle();
        assert_eq!(world.count("replicaset-controller", "Create"), 0, "{why}");
    }
}

#[test]
fn extra_pods_give_way_to_changes_of_the_deployment() {
    let cases: [(Change, usize); 4] = [
        (|world| world.edit(DEPLOYMENTS, "web", |it| it["spec"]["paused"] = true.into()), 2),
        (|world| world.edit(DEPLOYMENTS, "web", |it| it["spec"]["replicas"] = 0.into()), 0),
        (|world| world.edit(DEPLOYMENTS, "web", |it| it["spec"]["replicas"] = 3.into()), 3),
        (|world| world.edit(DEPLOYMENTS, "web", |it| it.pointer_mut(CONTAINER).unwrap()["image"] = "v2".into()), 2),
    ];
    for (case, (change, replicas)) in cases.into_iter().enumerate() {
        let mut world = replacing(web(2), |_| {});
        let extra = meta::name(&extras(&world)[0]).to_owned();
        let uid = |world: &World| world.get("pods", "default", &extra).map(|pod| meta::uid(&pod).to_owned());
        let before = uid(&world);
        change(&mut world);
        world.pass(30_000);
        assert_ne!(uid(&world), before, "case {case}");
        assert_eq!(world.pods().len(), replicas, "case {case}");
        assert_eq!(quick(&world), if case == 0 { 2 } else { 0 }, "case {case}");
    }
}

#[test]
fn an_extra_pod_waits_for_code_until_it_is_needed() {
    let mut world = replacing(web(1), |world| {
        world.pass(200_000);
        world.broken_images.insert("v1".to_owned());
    });
    report_extras(&mut world, (CONDITION, WAITING));
    world.pass(100_000);
    let extra = extras(&world).remove(0);
    assert!(meta::annotation(&extra, MAY_WAIT).is_some());
    world.delete("pods", "default", meta::annotation(&extra, REPLACES).unwrap(), Propagation::Background);
    world.settle();
    assert_eq!((world.made.len(), world.pods().len()), (2, 1));
    assert!(meta::annotation(&world.pods()[0], MAY_WAIT).is_none());
}

#[test]
fn an_extra_pod_neither_preempts_nor_widens_a_disruption_budget() {
    let mut urgent = web_with(CONTAINER, "resources.requests.cpu", json!("3"));
    meta::set(&mut urgent, "spec.template.spec.priority", 10);
    let mut world = deployed(1, urgent);
    let quick = world.pods();
    let mut other = pod("other", "other", json!({}));
    other["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "3"}});
    world.create(other);
    world.settle();
    report(&mut world, quick, (CONDITION, RESTART_NEEDED));
    world.settle();
    assert_eq!((world.events("Preempted").len(), world.events(REPLACEMENT_FAILED).len()), (0, 1));

    let world = replacing(web(1), |world| {
        world.create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}}));
    });
    assert!(serves(&extras(&world)[0]));
    assert_eq!(world.list("poddisruptionbudgets.policy")[0]["status"]["disruptionsAllowed"], 0);
}
