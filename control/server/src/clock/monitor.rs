//! Decides whether this control node's clock can be trusted.
//!
//! The other members' clocks are kept relative to the monotonic clock. A step of the own wall clock therefore changes
//! the verdict at once, before anything acts on it.

use super::now;
use dhow_types::Time;
use dhow_types::clocks::{self, EARLIEST, Steps, Verdict};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// An older reading of a member's clock does not count: that clock may have been set since.
const READING_AGE_MAX: Duration = Duration::from_secs(20);

/// Period after a clock step in which no object expires, because the step may be reverted.
const SETTLING: Duration = Duration::from_secs(600);

pub(crate) struct ClockMonitor {
    began: Instant,
    /// The clock cannot be right before this time.
    earliest: Time,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// By member: its time, and when that was read.
    readings: BTreeMap<u64, (Time, Instant)>,
    members: usize,
    steps: Steps,
    last_step: Option<Instant>,
}

impl ClockMonitor {
    /// `ca_start` lowers the earliest time for a cluster that an earlier release created on an unset clock.
    pub(crate) fn new(ca_start: Time) -> Self {
        let monitor = Self { began: Instant::now(), earliest: ca_start.min(EARLIEST), inner: Mutex::default() };
        monitor.last_step();
        monitor
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Records the time of a member of a cluster of `members`.
    pub(crate) fn record(&self, member: u64, time: Time, members: usize) {
        let mut inner = self.lock();
        inner.members = members;
        inner.readings.retain(|id, (_, at)| *id != member && at.elapsed() < READING_AGE_MAX);
        if time >= self.earliest {
            inner.readings.insert(member, (time, Instant::now()));
        }
    }

    /// This clock's offset from each member's, in milliseconds; positive if it is ahead.
    pub(crate) fn offsets(&self) -> Vec<(u64, i64)> {
        let inner = self.lock();
        let fresh = inner.readings.iter().filter(|(_, (_, at))| at.elapsed() < READING_AGE_MAX);
        fresh.map(|(id, (time, at))| (*id, now().as_ms() - (*time + ms(at.elapsed())).as_ms())).collect()
    }

    fn verdict(&self) -> Verdict {
        let offsets: Vec<i64> = self.offsets().into_iter().map(|(_, offset)| offset).collect();
        if offsets.is_empty() { Verdict::Right } else { clocks::judge(&offsets, self.lock().members) }
    }

    /// The reason, if the clock is certainly wrong.
    pub(crate) fn fault(&self) -> Option<String> {
        if now() < self.earliest {
            return Some(format!("this control node's clock is not set (it shows {}): set it", now()));
        }
        let Verdict::Wrong { offset_ms } = self.verdict() else { return None };
        Some(format!(
            "this control node's clock is {} that of the other control nodes: set it",
            clocks::describe(offset_ms)
        ))
    }

    /// The reason, if the clock is wrong or disputed.
    pub(crate) fn doubt(&self) -> Option<String> {
        let Verdict::Disputed { offset_ms } = self.verdict() else { return self.fault() };
        Some(format!(
            "this control node's clock is {} another control node's: set the wrong one",
            clocks::describe(offset_ms)
        ))
    }

    /// The time at which the latest clock step was detected.
    pub(crate) fn last_step(&self) -> Option<Instant> {
        let mut inner = self.lock();
        if inner.steps.observe(now(), ms(self.began.elapsed())).is_some() {
            inner.last_step = Some(Instant::now());
        }
        inner.last_step
    }

    /// Whether the clock is beyond doubt and has not stepped lately.
    pub(crate) fn is_steady(&self) -> bool {
        self.last_step().is_none_or(|at| at.elapsed() > SETTLING) && self.doubt().is_none()
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_follows_the_latest_readings() {
        const DAY_MS: u64 = 86_400_000;
        let monitor = ClockMonitor::new(now());
        assert!(monitor.is_steady());
        monitor.record(2, now() + 3 * DAY_MS, 3);
        assert!(monitor.fault().is_none() && !monitor.is_steady());
        assert!(monitor.doubt().unwrap().contains("3 days behind another"));
        monitor.record(3, now() + 3 * DAY_MS, 3);
        assert!(monitor.fault().unwrap().contains("3 days behind that of the other"));
        // Clocks that are not set outvote nobody.
        [2, 3].into_iter().for_each(|member| monitor.record(member, Time::from_secs(60), 3));
        assert!(monitor.is_steady());
    }
}
