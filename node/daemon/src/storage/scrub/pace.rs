//! Limits the scrub's share of the processor and the disk, by their measured speed.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The work between two rests. Shorter stretches would cost more in wake-ups.
const WORK: Duration = Duration::from_millis(10);
/// A rest lasts this many times the processor time of the work before it, which leaves 2.5 % of a core.
const REST_PER_CPU: u32 = 39;
/// It also lasts this many times that work's duration, so that the disk is busy for at most a fifth of the time.
const REST_PER_WORK: u32 = 4;
/// Longer work was a stall, such as the retries of a bad sector, and earns no longer rest.
const WORK_COUNTED_MAX: Duration = Duration::from_secs(5);
/// Each such time of interrupted attempts at an item adds the normal speed to the next one. A volume is read from its
/// start each time, and would never be completed on a device that runs too briefly.
const HURRY_AFTER: Duration = Duration::from_secs(3600);
const SPEED_MAX: u32 = 16;

/// Measures the work of the current thread.
pub(super) struct Pacer {
    /// The start of the work since the last rest, moved on by the sleeps since.
    began: Instant,
    cpu_before: Duration,
    speed: u32,
}

impl Pacer {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), cpu_before: cpu_time(), speed: 1 }
    }

    /// Sets the speed for an item on which earlier attempts have spent this time.
    pub(super) fn hurry(&mut self, spent: Duration) {
        self.speed = speed_after(spent);
    }

    /// Returns the rest that is due.
    pub(super) fn rest(&mut self) -> Option<Duration> {
        let work = Some(self.began.elapsed()).filter(|work| *work >= WORK)?;
        let cpu_before = std::mem::replace(&mut self.cpu_before, cpu_time());
        self.began = Instant::now();
        Some(rest_after(Work { cpu: self.cpu_before.saturating_sub(cpu_before), wall: work }) / self.speed)
    }

    /// Keeps a sleep from counting as work.
    pub(super) fn slept(&mut self, time: Duration) {
        self.began += time;
    }
}

struct Work {
    cpu: Duration,
    wall: Duration,
}

fn rest_after(work: Work) -> Duration {
    (work.cpu * REST_PER_CPU).max(work.wall.min(WORK_COUNTED_MAX) * REST_PER_WORK)
}

fn speed_after(spent: Duration) -> u32 {
    u32::try_from(1 + spent.as_secs() / HURRY_AFTER.as_secs()).unwrap_or(u32::MAX).min(SPEED_MAX)
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_follows_the_scarcer_of_processor_and_disk() {
        for (cpu_ms, wall_ms, rest_ms) in [(10, 10, 390), (1, 100, 400), (1, 600_000, 20_000)] {
            let work = Work { cpu: Duration::from_millis(cpu_ms), wall: Duration::from_millis(wall_ms) };
            assert_eq!(rest_after(work), Duration::from_millis(rest_ms));
        }
        assert_eq!([0, 3599, 8 * 3600, u64::MAX].map(|s| speed_after(Duration::from_secs(s))), [1, 1, 9, SPEED_MAX]);
    }
}
