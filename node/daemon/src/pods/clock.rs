//! The clock of the Pod loop.

use std::time::Instant;

use dhow_tasks::now;
use dhow_types::Time;
use dhow_types::clocks::Steps;

/// The wall clock as the Pod state machine needs it: it goes backward only in steps, which are reported.
#[derive(Debug)]
pub(crate) struct PodClock {
    began: Instant,
    steps: Steps,
    last: Time,
}

impl PodClock {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), steps: Steps::default(), last: Time::default() }
    }

    /// The time, and the step of the clock since the last reading.
    pub(crate) fn read(&mut self) -> (Time, Option<i64>) {
        let wall = now();
        let step_ms = self.steps.observe(wall, u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX));
        self.last = if step_ms.is_some() { wall } else { self.last.max(wall) };
        (self.last, step_ms)
    }
}
