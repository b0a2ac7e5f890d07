//! Enforces CPU requests between all containers under CPU pressure, not only between those in the
//! [slow lane](crate::cpu::lane).
//!
//! A guest with short polls is polled as soon as it is ready. That keeps latency low, but bypasses its container's fair
//! share. This module therefore checks usage every [`BALANCE_INTERVAL`] while guests are running. When total demand exceeds
//! capacity, a container that used more than its request entitles it to gets a temporary limit that moves toward its
//! fair share. When capacity is available again, the limit grows until it has no effect. The demand of a container with
//! short polls can only be found by probing: if no other container uses the time that a limit frees, the limit is
//! removed.

use std::sync::Arc;
use std::time::Duration;

use dhow_types::ColdSort as _;
use tokio::runtime::RuntimeMetrics;

use crate::cpu::lane::Lane;
use crate::cpu::meter::{Cpu, clock_ns};

/// Interval between checks of the containers' CPU shares.
pub(crate) const BALANCE_INTERVAL: Duration = Duration::from_millis(100);
/// Who uses less, in thousandths of a CPU, is not held back whatever it requests: a neighbour that answers now and then is
/// not who the others wait for.
const FREE_M: u64 = 125;
/// The workers are taken to be short of time when they were busy for so many thousandths of it.
const BUSY: u64 = 850;
/// For how many looks there are no limits after some that were of no use to anybody, at first and in the end.
const REST_MIN: u32 = 4;
const REST_MAX: u32 = 32;

/// What one container had of the processors since the last look, in thousandths of a CPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    /// By its request.
    pub(crate) weight: u64,
    pub(crate) used_m: u64,
    /// What it would have used of an idle machine, as far as that can be told.
    pub(crate) wanted_m: u64,
    /// Its stated limit, or more than any machine has.
    pub(crate) may_m: u64,
    /// Its passing limit.
    pub(crate) held_m: Option<u64>,
}

impl Part {
    /// Whether it would have used more but for its passing limit.
    fn is_held(&self) -> bool {
        self.held_m.is_some_and(|held| self.used_m >= held * 9 / 10)
    }

    /// A higher limit, until it is far from what the container uses.
    fn relaxed_m(&self) -> Option<u64> {
        self.held_m.map(|held| held + held / 4).filter(|held| *held < self.used_m * 2)
    }

    fn wants_m(&self) -> u64 {
        if self.is_held() { self.may_m } else { self.wanted_m.clamp(self.used_m, self.may_m.max(self.used_m)) }
    }
}

/// What each container would have had of what all had if their requests had decided: nobody more than it wants, and who
/// wants more than it gets as much as the others by weight (max-min fairness).
fn due(parts: &[Part]) -> Vec<u64> {
    let mut order: Vec<usize> = (0..parts.len()).collect();
    order.cold_sort_by_key(|&at| u128::from(parts[at].wants_m()) * 1_000_000 / u128::from(parts[at].weight));
    let mut left: u64 = parts.iter().map(|part| part.used_m).sum();
    let mut weights: u64 = parts.iter().map(|part| part.weight).sum();
    let mut due = vec![0; parts.len()];
    for at in order {
        let Part { weight, .. } = parts[at];
        due[at] = parts[at].wants_m().min(left * weight / weights);
        left -= due[at];
        weights -= weight;
    }
    due
}

/// Decides on the passing limits, from look to look.
#[derive(Debug, Default)]
struct Scales {
    /// What all containers had, and what the limits were to take from some of them since then.
    had_m: u64,
    taken_m: u64,
    /// So many looks yet without limits, and how many it was the last time.
    rest: u32,
    rested: u32,
}

impl Scales {
    /// The passing limits that containers are to have until the next look. `short`: whether they had to wait for processors.
    fn weigh(&mut self, parts: &[Part], short: bool) -> Vec<Option<u64>> {
        let had_m = parts.iter().map(|part| part.used_m).sum();
        let before_m = std::mem::replace(&mut self.had_m, had_m);
        let taken_m = std::mem::take(&mut self.taken_m);
        if taken_m > before_m / 20 {
            // A quarter at least of what limits take from some has to be of use to others, or it is left to those who want it.
            let wasted = had_m + taken_m * 3 / 4 < before_m;
            self.rested = if wasted { (self.rested * 2).clamp(REST_MIN, REST_MAX) } else { 0 };
            self.rest = self.rested;
        }
        if self.rest > 0 {
            self.rest -= 1;
            return vec![None; parts.len()];
        }
        if !short {
            return parts.iter().map(Part::relaxed_m).collect();
        }
        let limit = |(part, due): (&Part, u64)| {
            // Half the way: what the others make of it shows at the next look.
            let next = u64::midpoint(part.used_m, due).max(FREE_M);
            let has_more = due < part.used_m * 19 / 20 && part.used_m > FREE_M;
            if part.is_held() || has_more { Some(next) } else { part.relaxed_m() }
        };
        let limits: Vec<Option<u64>> = parts.iter().zip(due(parts)).map(limit).collect();
        let taken = |(part, limit): (&Part, &Option<u64>)| limit.map_or(0, |limit| part.used_m.saturating_sub(limit));
        self.taken_m = parts.iter().zip(&limits).map(taken).sum();
        limits
    }
}

/// Looks at the containers when there is a reason.
#[derive(Default)]
pub(crate) struct Balance {
    scales: Scales,
    at_ns: u64,
    workers_busy_ns: u64,
    /// How busy the workers were at the last looks, in thousandths of their time.
    busy: u64,
    /// What the containers had used is known since the last look.
    counted: bool,
    /// Some have passing limits.
    holds: bool,
}

impl Balance {
    /// Looks at the processors and, if there is a reason, at what `containers` had of them.
    pub(crate) fn look(&mut self, workers: &RuntimeMetrics, lane: &Lane, containers: impl FnOnce() -> Vec<Arc<Cpu>>) {
        let now_ns = clock_ns();
        let elapsed_ns = now_ns - self.at_ns;
        if elapsed_ns < BALANCE_INTERVAL.as_nanos() as u64 / 2 {
            // The last look was late: so little time tells nothing.
            return;
        }
        self.at_ns = now_ns;
        let lane_waited = lane.take_waited_ns() >= elapsed_ns / 8;
        let count = workers.num_workers();
        let busy_ns = (0..count).map(|worker| workers.worker_total_busy_duration(worker).as_nanos() as u64).sum();
        let busy = (busy_ns - std::mem::replace(&mut self.workers_busy_ns, busy_ns)) / (elapsed_ns / 1000 + 1);
        // A worker tells of its time every few dozen polls only, which may be half a look.
        self.busy = (self.busy * 3 + busy / count as u64) / 4;
        let short = lane_waited || self.busy >= BUSY;
        if !short && !self.holds {
            self.counted = false;
            return;
        }
        let containers = containers();
        let parts: Vec<(&Arc<Cpu>, Part)> =
            containers.iter().filter_map(|cpu| Some((cpu, cpu.part(elapsed_ns)?))).collect();
        if !std::mem::replace(&mut self.counted, true) {
            return;
        }
        let limits = self.scales.weigh(&parts.iter().map(|(_, part)| *part).collect::<Vec<_>>(), short);
        self.holds = limits.iter().any(Option::is_some);
        for ((cpu, part), limit) in parts.iter().zip(limits) {
            if limit != part.held_m {
                cpu.hold(limit, now_ns);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A container's weight, CPU demand, and eagerness, which determines its share when weights are not enforced.
    type Demand = (u64, u64, u64);

    /// How much each gets in the end of `there` thousandths of a CPU; with `others` on the machine, processors are always short.
    fn settle(there: u64, others: bool, containers: &[Demand]) -> Vec<u64> {
        const LOOKS: usize = 400;
        let mut scales = Scales::default();
        let mut held = vec![None; containers.len()];
        let mut sums = vec![0; containers.len()];
        for look in 0..2 * LOOKS {
            let may = |(&(_, wants, _), held): (&Demand, &Option<u64>)| wants.min(held.unwrap_or(u64::MAX));
            let wants: Vec<u64> = containers.iter().zip(&held).map(may).collect();
            let mut used = vec![0; containers.len()];
            let mut left = there;
            while left > 0 && used != wants {
                for (at, &(_, _, eager)) in containers.iter().enumerate() {
                    let more = eager.min(wants[at] - used[at]).min(left);
                    used[at] += more;
                    left -= more;
                }
            }
            let part = |((&(weight, ..), &used_m), &held_m): ((&Demand, &u64), &Option<u64>)| Part {
                weight,
                used_m,
                wanted_m: 2 * used_m,
                may_m: u64::MAX,
                held_m,
            };
            let parts: Vec<Part> = containers.iter().zip(&used).zip(&held).map(part).collect();
            held = scales.weigh(&parts, others || left * 1000 <= there * (1000 - BUSY));
            if look >= LOOKS {
                sums.iter_mut().zip(used).for_each(|(sum, used)| *sum += used);
            }
        }
        sums.into_iter().map(|sum| sum / LOOKS as u64).collect()
    }

    #[test]
    fn what_is_short_is_shared_by_requests_and_nothing_of_it_is_wasted() {
        const ALL: u64 = 100_000;
        let small = |first: Demand, count, wants| [vec![first], vec![(100, wants, 1); count]].concat();
        for (there, containers, wanted) in [
            (2000, vec![(1024, ALL, 5), (1024, ALL, 1)], vec![1000, 1000]),
            (2000, vec![(1024, ALL, 5), (3072, ALL, 1)], vec![500, 1500]),
            (2000, vec![(1024, ALL, 1), (3072, ALL, 5)], vec![500, 1500]),
            (4000, vec![(100, ALL, 9), (100, ALL, 1), (200, ALL, 1), (400, ALL, 3)], vec![500, 500, 1000, 2000]),
            // Who wants little has it, and the others the rest.
            (2000, vec![(1024, ALL, 5), (1024, 300, 1)], vec![1700, 300]),
            (2000, small((100, ALL, 5), 10, 100), [vec![1000], vec![100; 10]].concat()),
            (4000, small((2, ALL, 5), 30, 100), [vec![1000], vec![100; 30]].concat()),
            // There is enough.
            (2000, vec![(2, 900, 5), (1024, 1000, 1)], vec![900, 1000]),
            // Who requests nothing keeps a little.
            (2000, vec![(2, ALL, 5), (1024, ALL, 1)], vec![125, 1875]),
            (2000, vec![(2, ALL, 5)], vec![2000]),
        ] {
            for others in [false, true] {
                let had = settle(there, others, &containers);
                let near = had.iter().zip(&wanted).all(|(had, wanted)| had.abs_diff(*wanted) <= 20 + wanted / 12);
                assert!(near, "{containers:?}, others: {others}: {had:?}, wanted {wanted:?}");
            }
        }
    }
}
