//! Jobs and CronJobs.

use crate::world::{World, condition, reason};
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use serde_json::json;
use std::collections::BTreeSet;

const JOBS: &str = "jobs.batch";

fn job(name: &str, image: &str, spec: Tree) -> Tree {
    let mut job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "namespace": "default"},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": image}]}}}});
    for (field, value) in spec.as_object().unwrap() {
        job["spec"][field] = value.clone();
    }
    job
}

fn world(seed: u64) -> World {
    let mut world = World::new(seed, &["n1", "n2"]);
    world.exit_codes = [("ok", 0), ("bad", 1), ("fatal", 42)].map(|(image, code)| (image.to_owned(), code)).into();
    world
}

fn status(world: &World, name: &str) -> Tree {
    world.get(JOBS, "default", name).unwrap()["status"].clone()
}

#[test]
fn a_job_ends_when_enough_pods_have_succeeded() {
    for (spec, pods, succeeded) in [
        (json!({}), 1, 1),
        (json!({"completions": 7, "parallelism": 3}), 7, 7),
        (json!({"completions": 2, "parallelism": 9}), 2, 2),
        (json!({"parallelism": 3}), 3, 3),
        (json!({"completions": 0}), 0, 0),
    ] {
        for seed in 0..5 {
            let mut world = world(seed);
            world.create(job("sum", "ok", spec.clone()));
            world.pass(60_000);
            let status = status(&world, "sum");
            let done = world.get(JOBS, "default", "sum").unwrap();
            assert_eq!(condition(&done, "Complete"), "True", "{spec}: {status}");
            assert_eq!(status["succeeded"].as_i64().unwrap_or(0), succeeded, "{spec}: {status}");
            assert_eq!(world.made.len(), pods, "{spec}");
            assert_eq!(status["uncountedTerminatedPods"], json!({}));
            assert!(world.pods().iter().all(|pod| meta::finalizers(pod).is_empty()));
        }
    }
}

#[test]
fn no_pod_is_lost_or_counted_twice() {
    for seed in 0..12 {
        let mut world = world(seed);
        world.create(job("sum", "ok", json!({"completions": 20, "parallelism": 6})));
        for _ in 0..8 {
            world.stumble(60);
            if seed % 2 == 0 {
                world.change_leader();
            }
            // Whoever deletes a pod that has ended does not make the job do its work again.
            let ended = world.pods().into_iter().find(|pod| meta::text(pod, "status.phase") == "Succeeded");
            if let Some(pod) = ended {
                world.delete("pods", "default", meta::name(&pod), Propagation::Background);
            }
        }
        world.pass(120_000);
        let status = status(&world, "sum");
        assert_eq!((&status["succeeded"], &status["failed"]), (&json!(20), &json!(null)), "seed {seed}: {status}");
        assert_eq!(world.made.len(), 20, "seed {seed}");
    }
}

#[test]
fn a_failing_job_gives_up() {
    let limit = json!({"backoffLimit": 2});
    let rules = json!([{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}]);
    let policy = json!({"podFailurePolicy": {"rules": rules}});
    let deadline = json!({"activeDeadlineSeconds": 30});
    for (image, spec, why, failed, after_s) in [
        ("bad", &limit, "BackoffLimitExceeded", 3, 120),
        ("bad", &json!({"backoffLimit": 0}), "BackoffLimitExceeded", 1, 10),
        ("fatal", &policy, "PodFailurePolicy", 1, 10),
        ("idle", &deadline, "DeadlineExceeded", 1, 60),
    ] {
        let mut world = world(3);
        world.create(job("sum", image, spec.clone()));
        world.pass(after_s * 1000);
        let job = world.get(JOBS, "default", "sum").unwrap();
        assert_eq!((condition(&job, "Failed").as_str(), reason(&job, "Failed").as_str()), ("True", why), "{job}");
        assert_eq!(job["status"]["failed"], json!(failed), "{job}");
        assert_eq!(world.made.len(), usize::try_from(failed).unwrap());
    }
}

#[test]
fn failures_wait_longer_each_time() {
    let mut world = world(4);
    world.create(job("sum", "bad", json!({"backoffLimit": 6})));
    for (until_s, pods) in [(8, 1), (20, 2), (45, 3), (90, 4)] {
        let passed = world.now.ms_since(dhow_types::Time::parse("2026-01-01T00:00:00Z").unwrap());
        world.pass(until_s * 1000 - passed);
        assert_eq!(world.made.len(), pods, "after {until_s} s");
    }
}

#[test]
fn each_index_has_its_pod() {
    let mut world = world(5);
    world.create(job("sum", "ok", json!({"completions": 4, "parallelism": 2, "completionMode": "Indexed"})));
    world.pass(60_000);
    assert_eq!(status(&world, "sum")["completedIndexes"], "0-3");
    let hosts: BTreeSet<String> = world.pods().iter().map(|pod| meta::text(pod, "spec.hostname").to_owned()).collect();
    assert_eq!(hosts, ["sum-0", "sum-1", "sum-2", "sum-3"].map(str::to_owned).into());
    let variable = &world.pods()[0]["spec"]["containers"][0]["env"][0];
    assert_eq!(meta::text(variable, "name"), "JOB_COMPLETION_INDEX");
}

#[test]
fn an_index_that_fails_too_often_does_not_stop_the_others() {
    let mut world = world(6);
    let spec = json!({"completions": 3, "parallelism": 3, "completionMode": "Indexed", "backoffLimitPerIndex": 1,
        "maxFailedIndexes": 3});
    world.create(job("sum", "bad", spec));
    world.pass(120_000);
    let job = world.get(JOBS, "default", "sum").unwrap();
    assert_eq!(reason(&job, "Failed"), "FailedIndexes", "{job}");
    assert_eq!((&job["status"]["failedIndexes"], &job["status"]["failed"]), (&json!("0-2"), &json!(6)), "{job}");
    assert_eq!(world.made.len(), 6, "each index twice");
}

#[test]
fn a_suspended_job_has_no_pods_and_loses_none() {
    let mut world = world(7);
    world.create(job("sum", "idle", json!({"parallelism": 3, "completions": 3})));
    world.settle();
    assert_eq!(status(&world, "sum")["active"], 3);
    world.edit(JOBS, "sum", |job| job["spec"]["suspend"] = true.into());
    world.settle();
    let job = world.get(JOBS, "default", "sum").unwrap();
    assert_eq!((condition(&job, "Suspended").as_str(), world.pods().len()), ("True", 0));
    assert_eq!((&job["status"]["failed"], &job["status"]["startTime"]), (&json!(null), &json!(null)));
    world.edit(JOBS, "sum", |job| job["spec"]["suspend"] = false.into());
    world.settle();
    assert_eq!(world.pods().len(), 3);
    assert_eq!(condition(&world.get(JOBS, "default", "sum").unwrap(), "Suspended"), "False");
}

#[test]
fn a_job_that_has_ended_is_deleted_in_time() {
    let mut world = world(8);
    world.create(job("sum", "ok", json!({"ttlSecondsAfterFinished": 60})));
    world.pass(40_000);
    assert!(world.get(JOBS, "default", "sum").is_some());
    world.pass(60_000);
    assert!(world.get(JOBS, "default", "sum").is_none());
    assert!(world.pods().is_empty(), "its pods go with it");
}

#[test]
fn pods_of_a_deleted_job_are_let_go() {
    let mut world = world(9);
    world.create(job("sum", "idle", json!({"parallelism": 2, "completions": 2})));
    world.settle();
    world.delete(JOBS, "default", "sum", Propagation::Background);
    world.settle();
    assert!(world.pods().is_empty(), "{:?}", world.pods());
}

fn cron_job(image: &str, spec: Tree) -> Tree {
    let template = json!({"spec": job("x", image, json!({}))["spec"]});
    let mut cron = json!({"apiVersion": "batch/v1", "kind": "CronJob",
        "metadata": {"name": "tick", "namespace": "default"}, "spec": {"schedule": "* * * * *", "jobTemplate": template}});
    for (field, value) in spec.as_object().unwrap() {
        cron["spec"][field] = value.clone();
    }
    cron
}

fn jobs(world: &World) -> usize {
    world.list(JOBS).len()
}

#[test]
fn a_cron_job_runs_on_time_and_keeps_a_few() {
    let mut world = world(10);
    world.create(cron_job("ok", json!({"successfulJobsHistoryLimit": 2})));
    world.pass(30_000);
    assert_eq!(jobs(&world), 0);
    world.pass(35_000);
    assert_eq!(jobs(&world), 1);
    world.pass(4 * 60_000);
    assert_eq!((jobs(&world), world.made.len()), (2, 5));
    let cron = world.get("cronjobs.batch", "default", "tick").unwrap();
    assert_eq!(cron["status"]["lastScheduleTime"], "2026-01-01T00:05:00Z");
    assert!(cron["status"]["active"].is_null());
    world.edit("cronjobs.batch", "tick", |cron| cron["spec"]["suspend"] = true.into());
    world.pass(5 * 60_000);
    assert_eq!(world.made.len(), 5);
}

#[test]
fn a_last_run_in_the_future_does_not_hold_up_the_schedule() {
    let mut world = world(10);
    world.create(cron_job("ok", json!({})));
    let mut cron = world.get("cronjobs.batch", "default", "tick").unwrap();
    cron["status"] = json!({"lastScheduleTime": "2026-01-04T00:00:00Z"});
    world.update_status(cron).unwrap();
    world.pass(2 * 60_000 + 5_000);
    assert_eq!((world.made.len(), world.events("ClockSkew").len()), (2, 1));
}

#[test]
fn runs_that_overlap_follow_the_policy() {
    for (policy, running) in [("Allow", 3), ("Forbid", 1), ("Replace", 1)] {
        let mut world = world(11);
        world.create(cron_job("idle", json!({"concurrencyPolicy": policy})));
        world.pass(3 * 60_000 + 20_000);
        assert_eq!(jobs(&world), running, "{policy}");
        let made = if policy == "Forbid" { 1 } else { 3 };
        assert_eq!(world.made.len(), made, "{policy}");
    }
}

#[test]
fn of_missed_runs_only_the_last_is_made_up_for() {
    for (deadline, made) in [(json!(null), 1), (json!(10), 0)] {
        let mut world = world(12);
        world.create(cron_job("ok", json!({"schedule": "0 * * * *", "startingDeadlineSeconds": deadline})));
        world.pass(1_000);
        world.now = world.now + (5 * 3600 + 600) * 1000;
        world.pass(20_000);
        assert_eq!(world.made.len(), made, "{deadline}");
    }
}

#[test]
fn the_concurrency_policy_ignores_a_run_that_was_started_by_hand() {
    for policy in ["Forbid", "Replace"] {
        let mut world = world(13);
        world.create(cron_job("idle", json!({"concurrencyPolicy": policy})));
        let uid = meta::uid(&world.list("cronjobs.batch")[0]).to_owned();
        let mut by_hand = job("by-hand", "idle", json!({}));
        by_hand["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "batch/v1", "kind": "CronJob", "name": "tick", "uid": uid, "controller": true}]);
        world.create(by_hand);
        world.pass(70_000);
        assert!(world.get(JOBS, "default", "by-hand").is_some() && jobs(&world) == 2, "{policy}");
    }
}

#[test]
fn a_quick_job_without_time_to_live_stays_long_enough_to_be_seen() {
    let mut world = world(14);
    world.create(job("hook", "ok", json!({"ttlSecondsAfterFinished": 0})));
    world.pass(2_500);
    assert_eq!(status(&world, "hook")["succeeded"], 1);
    world.pass(3_000);
    assert_eq!(jobs(&world), 0);
}

#[test]
fn a_cron_job_has_either_jobs_or_one_pod_whose_node_keeps_the_schedule() {
    use dhow_api::site::{RUN_OFFLINE, SCHEDULE, SCHEDULE_FEATURE};
    let mut world = World::new(1, &["a"]);
    let schedules = |world: &World| -> Vec<Tree> {
        let of = |pod: &Tree| serde_json::from_str::<Tree>(meta::annotation(pod, SCHEDULE)?).ok();
        world.pods().iter().filter_map(of).map(|rules| rules["schedule"].clone()).collect()
    };
    let mut cron = cron_job("idle", json!({}));
    meta::set_annotation(&mut cron, RUN_OFFLINE, "true");
    meta::set(&mut cron, "spec.jobTemplate.spec.template.spec.nodeName", "a");
    world.create(cron);
    world.pass(65_000);
    assert!(world.events("CannotRunOffline")[0].contains("its agent needs an upgrade"));
    assert_eq!((jobs(&world), schedules(&world)), (1, vec![]));
    world.edit("nodes", "a", |node| meta::set_annotation(node, "dhow.dev/volume-features", SCHEDULE_FEATURE));
    for (field, value, expected) in [
        ("suspend", json!(false), vec![json!("* * * * *")]),
        ("schedule", json!("*/2 * * * *"), vec![json!("*/2 * * * *")]),
        ("suspend", json!(true), vec![]),
    ] {
        world.edit("cronjobs.batch", "tick", |cron| cron["spec"][field] = value.clone());
        world.pass(180_000);
        assert_eq!((jobs(&world), schedules(&world)), (1, expected), "{field}");
    }
}

#[test]
fn a_node_gets_no_schedule_whose_runs_must_wait() {
    use dhow_api::site::{RUN_OFFLINE, SCHEDULE, SCHEDULE_FEATURE};
    for (field, value, expected) in [
        ("spec.concurrencyPolicy", json!("Allow"), true),
        ("spec.concurrencyPolicy", json!("Forbid"), false),
        ("spec.jobTemplate.spec.suspend", json!(true), false),
        ("spec.jobTemplate.spec.managedBy", json!("example.com/queue"), false),
    ] {
        let mut world = World::new(1, &["a"]);
        let mut cron = cron_job("idle", json!({}));
        meta::set(&mut cron, "spec.jobTemplate.spec.template.spec.nodeName", "a");
        meta::set(&mut cron, field, value);
        meta::set_annotation(&mut cron, RUN_OFFLINE, "true");
        world.create(cron);
        world.pass(65_000);
        world.edit("nodes", "a", |node| meta::set_annotation(node, "dhow.dev/volume-features", SCHEDULE_FEATURE));
        world.pass(5_000);
        let has_schedule = world.pods().iter().any(|pod| meta::annotation(pod, SCHEDULE).is_some());
        assert_eq!((jobs(&world), has_schedule), (1, expected), "{field}");
    }
}
