//! Tests that a step of the wall clock makes no timer fire early or late.

use super::*;

const DAY_MS: i64 = 86_400_000;

impl Sim {
    pub(super) fn step_clock(&mut self, step_ms: i64) {
        self.agent.shift(self.now, step_ms);
        self.now = self.now.shifted(step_ms);
    }
}

#[test]
fn a_deadline_keeps_the_time_that_it_had_left() {
    for step_ms in [3 * DAY_MS, -3 * DAY_MS] {
        let mut sim = Sim::new(pod(json!({"activeDeadlineSeconds": 60})));
        sim.apply();
        sim.pass(20_000);
        sim.wishes();
        sim.step_clock(step_ms);
        sim.pass(39_000);
        assert_eq!(sim.wishes(), [""; 0], "{step_ms}");
        sim.pass(1_000);
        assert_eq!(sim.wishes(), ["stop c 0 30000"], "{step_ms}");
    }
}

#[test]
fn a_back_off_keeps_the_time_that_it_had_left() {
    for step_ms in [3 * DAY_MS, -3 * DAY_MS] {
        let mut sim = Sim::new(pod(json!({})));
        sim.apply();
        sim.exit("c", 0, 1);
        sim.exit("c", 1, 1);
        sim.pass(1_000);
        sim.wishes();
        sim.step_clock(step_ms);
        sim.pass(8_000);
        assert_eq!(sim.wishes(), [""; 0], "{step_ms}");
        sim.pass(1_000);
        assert_eq!(sim.wishes(), ["start c 2"], "{step_ms}");
    }
}
