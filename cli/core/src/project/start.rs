//! Tells from a Pod's processor time whether its program is still loading, or waits.
//!
//! Only the time in which it waits is counted, so a slow or busy machine delays the answer and does not change it.

use dhow_api::meta;
use serde_json::Value as Tree;
use std::time::Duration;

/// The shortest time between two samples. A program that shares a processor still gets several turns in it.
pub const WINDOW: Duration = Duration::from_secs(1);

/// The share of a processor up to which a program waits. It is less than one turn in each window.
const IDLE_SHARE: f64 = 0.002;

/// The share up to which a program polls, if it has been seen asleep, and if nothing is known about that.
const SLEEPING_SHARE: f64 = 0.25;
const POLLING_SHARE: f64 = 0.02;

/// In the latter case it may also be loading on a busy machine, so such time counts less.
const POLLING_DIVISOR: u32 = 10;

/// The samples of one Pod.
#[derive(Default)]
pub struct Start {
    last: Option<Sample>,
    waited: Duration,
    is_waiting: bool,
}

/// A reading of a Pod's processor time.
#[derive(Clone, Copy, Default)]
pub struct Sample {
    /// The time since the Pod was first seen running.
    pub age: Duration,
    pub cpu: Duration,
    /// Whether the node's guests have often been asleep since the last sample, if that can be seen. On a busy machine,
    /// a program that computes gets as little time as one that polls, but it never sleeps.
    pub has_slept: Option<bool>,
}

impl Start {
    /// Whether a sample at this age would be used.
    pub fn is_due(&self, age: Duration) -> bool {
        self.last.is_none_or(|last| age >= last.age + WINDOW)
    }

    pub fn add(&mut self, sample: Sample) {
        let Some(last) = self.last.replace(sample) else { return };
        let elapsed = sample.age.saturating_sub(last.age).max(WINDOW);
        // The counter falls when an init container makes way for the next container.
        let used = sample.cpu.checked_sub(last.cpu).unwrap_or(elapsed);
        let share_max = match sample.has_slept {
            Some(true) => SLEEPING_SHARE,
            Some(false) => IDLE_SHARE,
            None => POLLING_SHARE,
        };
        let share = used.div_duration_f64(elapsed);
        let divisor = if sample.has_slept.is_none() && share > IDLE_SHARE { POLLING_DIVISOR } else { 1 };
        self.is_waiting = share <= share_max;
        if self.is_waiting {
            // A longer time means that the whole machine has stalled.
            self.waited += elapsed.min(2 * WINDOW) / divisor;
        }
    }

    /// Whether the program waits now, and has waited for this long in all. It may have computed in between.
    pub fn has_waited(&self, time: Duration) -> bool {
        self.is_waiting && self.waited >= time
    }

    pub fn latest(&self) -> Sample {
        self.last.unwrap_or_default()
    }
}

/// Finds a Pod in its node's `/stats/summary`.
pub fn statistics<'a>(summary: &'a Tree, pod: &Tree) -> Option<&'a Tree> {
    meta::list(summary, "pods").iter().find(|it| it["podRef"]["uid"] == meta::uid(pod))
}

/// The processor time of the running containers in those statistics.
pub fn cpu_time(statistics: &Tree) -> Option<Duration> {
    statistics["cpu"]["usageCoreNanoSeconds"].as_u64().map(Duration::from_nanos)
}

/// Whether those statistics show clients, whose requests cannot be told from loading.
pub fn has_clients(statistics: &Tree) -> bool {
    let has_rates = |it: &Tree| it["http"]["milliRequestsPerSecond"].as_u64() > Some(0) || it["tcp"].is_object();
    meta::list(statistics, "containers").iter().any(has_rates)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_in_which_a_program_waits_counts() {
        // The milliseconds that it computes in each second, whether it sleeps, and for how many seconds.
        let idle = (0, true, 60);
        for (case, phases, expected) in [
            ("idle", &[idle][..], Some(5)),
            ("loads", &[(1000, false, 9), idle], Some(14)),
            ("loads on a busy machine", &[(1000, false, 1), (10, false, 200), idle], Some(206)),
            ("pauses while it loads", &[(1000, false, 1), (0, true, 4), (1000, false, 9), idle], Some(15)),
            ("polls", &[(100, true, 60)], Some(5)),
            ("waits while another Pod computes", &[(1, false, 60)], Some(5)),
            ("never waits", &[(1000, false, 60)], None),
        ] {
            let mut start = Start::default();
            let mut sample = Sample::default();
            start.add(sample);
            let mut seconds = phases.iter().flat_map(|(ms, sleeps, count)| std::iter::repeat_n((*ms, *sleeps), *count));
            let end = seconds.position(|(ms, sleeps)| {
                sample.has_slept = Some(sleeps);
                sample.age += WINDOW;
                sample.cpu += Duration::from_millis(ms);
                start.add(sample);
                start.has_waited(5 * WINDOW)
            });
            assert_eq!(end.map(|index| index + 1), expected, "{case}");
        }
    }
}
