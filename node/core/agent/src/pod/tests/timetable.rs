//! Tests of Pods that run on a schedule.

use dhow_api::site::{PREFETCH, SCHEDULE};

use super::*;

const HOUR_MS: u64 = 3_600_000;
const NOTHING: [&str; 0] = [];

pub(super) fn is_rehearsal(pod: &Pod) -> bool {
    pod.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(PREFETCH))
}

/// Returns a Pod whose first hourly run has just begun.
fn hourly(mut rules: Value) -> Sim {
    rules["schedule"] = "0 * * * *".into();
    let mut sim = Sim::new(pod(json!({})));
    sim.now = Time::parse("2026-01-01T00:30:00Z").unwrap();
    sim.change(|pod| pod["metadata"]["annotations"] = json!({SCHEDULE: rules.to_string()}));
    sim.pass(HOUR_MS / 2 - 1);
    assert_eq!(sim.wishes(), ["rehearse"]);
    let waiting = &sim.status()["containerStatuses"][0]["state"]["waiting"];
    assert_eq!(waiting["message"], "the next run is at 2026-01-01T01:00:00Z");
    sim.pass(1);
    assert_eq!(sim.wishes(), ["start c 0"]);
    sim
}

fn reboot(sim: &mut Sim, now: &str) {
    (sim.agent, sim.now) = (Agent::new(CONFIG), Time::parse(now).unwrap());
    sim.apply();
}

#[test]
fn runs_are_retried_and_limited_without_a_control_node() {
    let mut sim = hourly(json!({"backoffLimit": 1, "activeDeadlineSeconds": 600}));
    sim.api = Written::Retry;
    sim.exit("c", 0, 1);
    sim.exit("c", 1, 1);
    sim.pass(HOUR_MS - 1);
    assert_eq!(sim.wishes(), ["start c 1"]);
    assert!(sim.events.iter().any(|event| event.starts_with("RunFailed")));
    sim.pass(600_001);
    sim.exit("c", 2, CODE_TOLD_TO_END);
    sim.pass(HOUR_MS / 2);
    assert_eq!(sim.wishes(), ["start c 2", "stop c 2 30000"]);
}

#[test]
fn a_reboot_repeats_no_finished_run_and_makes_up_for_one() {
    for (rules, is_finished, now, expected) in [
        (json!({}), true, "2026-01-01T01:00:20Z", &["rehearse"][..]),
        (json!({}), true, "2026-01-01T09:30:00Z", &["rehearse", "start c 1"]),
        (json!({"startingDeadlineSeconds": 60}), true, "2026-01-01T09:30:00Z", &["rehearse"]),
        (json!({}), false, "2026-01-01T09:30:00Z", &["start c 1"]),
        (json!({"backoffLimit": 0}), false, "2026-01-01T01:30:00Z", &["rehearse"]),
    ] {
        let mut sim = hourly(rules);
        if is_finished {
            sim.exit("c", 0, 0);
        }
        sim.pass(5_000);
        reboot(&mut sim, now);
        sim.exit("c", 1, 0);
        sim.pass(600_000);
        assert_eq!(sim.wishes(), expected, "{now} {is_finished}");
    }
}

#[test]
fn a_boot_in_1970_neither_repeats_nor_halts_runs() {
    let mut sim = hourly(json!({}));
    sim.exit("c", 0, 0);
    sim.pass(5_000);
    let real = sim.now;
    reboot(&mut sim, "1970-01-01T00:00:05Z");
    sim.wishes();
    sim.step_clock(real.as_ms());
    sim.pass(600_000);
    assert_eq!(sim.wishes(), NOTHING);
    reboot(&mut sim, "1970-01-01T00:00:05Z");
    sim.pass(HOUR_MS);
    assert_eq!(sim.wishes(), ["rehearse", "start c 1"]);
}

#[test]
fn a_clock_that_is_restored_from_disk_does_not_repeat_the_last_run() {
    let mut sim = hourly(json!({}));
    sim.exit("c", 0, 0);
    sim.pass(5_000);
    reboot(&mut sim, "2026-01-01T00:17:00Z");
    sim.pass(HOUR_MS);
    assert_eq!(sim.wishes(), ["rehearse"]);
    sim.pass(HOUR_MS);
    assert_eq!(sim.wishes(), ["start c 1"]);
}

#[test]
fn setting_the_clock_after_runs_in_1970_adds_no_run() {
    let mut sim = hourly(json!({}));
    sim.exit("c", 0, 0);
    sim.pass(5_000);
    let real = sim.now;
    reboot(&mut sim, "1970-01-01T00:00:05Z");
    for attempt in [1, 2] {
        sim.pass(HOUR_MS);
        sim.exit("c", attempt, 0);
    }
    assert_eq!(sim.wishes(), ["rehearse", "start c 1", "start c 2"]);
    sim.step_clock(real.as_ms());
    sim.pass(HOUR_MS / 2);
    assert_eq!(sim.wishes(), NOTHING);
    sim.pass(HOUR_MS / 2);
    assert_eq!(sim.wishes(), ["start c 3"]);
}
