//! Counters of the traffic that network policies denied, kept on the node that decided.

use crate::edges::WorkloadName;
use dhow_mesh::{Direction, Proto};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Maximum distinct denials. A new one replaces the one that was counted least recently.
const DENIALS_MAX: usize = 1024;
/// Maximum ports for each source, destination and direction. Further ports share one counter, so that a port scan does
/// not evict the denials of other workloads.
const PORTS_MAX: usize = 8;
/// A counter is kept this long after its last denial, even if one of its workloads is gone.
const KEPT: Duration = Duration::from_secs(90);

/// The labels of a counter of denied traffic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    /// The caller.
    pub source: WorkloadName,
    /// The workload that was called.
    pub destination: WorkloadName,
    /// `Egress` if the source's policies denied it, `Ingress` if the destination's did.
    pub direction: Direction,
    /// The destination's port, or `None` for all ports beyond the limit.
    pub port: Option<(u16, Proto)>,
}

#[derive(Debug, Default)]
pub(crate) struct Denials(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    total: u64,
    /// Each count, with the value that `total` had when it last grew, and the time of that.
    by_denial: BTreeMap<Denial, (u64, u64, Instant)>,
}

impl Denials {
    pub(crate) fn count(&self, mut denial: Denial) {
        let Counts { total, by_denial } = &mut *self.0.lock();
        *total += 1;
        if !by_denial.contains_key(&denial) {
            let at = |port| Denial { port, ..denial.clone() };
            let ports = by_denial.range(at(Some((0, Proto::Tcp)))..=at(Some((u16::MAX, Proto::Udp))));
            if ports.count() >= PORTS_MAX {
                denial.port = None;
            }
        }
        let now = Instant::now();
        let counter = by_denial.entry(denial).or_insert((0, 0, now));
        *counter = (counter.0 + 1, *total, now);
        if by_denial.len() > DENIALS_MAX {
            let oldest = by_denial.values().map(|(_, last, _)| *last).min();
            by_denial.retain(|_, (_, last, _)| Some(*last) != oldest);
        }
    }

    /// Drops the counters of workloads that no longer exist.
    pub(crate) fn sweep(&self, exists: impl Fn(&WorkloadName) -> bool) {
        let by_denial = &mut self.0.lock().by_denial;
        by_denial.retain(|it, (.., at)| at.elapsed() < KEPT || (exists(&it.source) && exists(&it.destination)));
    }

    pub(crate) fn ages(&self) -> Vec<(Denial, Duration)> {
        self.0.lock().by_denial.iter().map(|(denial, (.., at))| (denial.clone(), at.elapsed())).collect()
    }

    pub(crate) fn read(&self) -> Vec<(Denial, u64)> {
        self.0.lock().by_denial.iter().map(|(denial, (count, ..))| (denial.clone(), *count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(source: &str, port: Option<u16>) -> Denial {
        let name = |name: &str| ("shop".to_owned(), name.to_owned());
        let port = port.map(|port| (port, Proto::Tcp));
        Denial { source: name(source), destination: name("db"), direction: Direction::Ingress, port }
    }

    #[test]
    fn a_port_scan_is_folded_and_evicts_nothing() {
        let denials = Denials::default();
        denials.count(denial("web", Some(80)));
        for port in (1000..3000).chain([1000]) {
            denials.count(denial("scanner", Some(port)));
        }
        let mut expected = vec![(denial("scanner", None), 1992), (denial("scanner", Some(1000)), 2)];
        expected.extend((1001..1008).map(|port| (denial("scanner", Some(port)), 1)));
        expected.push((denial("web", Some(80)), 1));
        assert_eq!(denials.read(), expected);
    }

    #[test]
    fn many_callers_are_bounded_and_keep_a_recurring_denial() {
        let denials = Denials::default();
        for caller in 1000..3000 {
            denials.count(denial(&caller.to_string(), Some(80)));
            denials.count(denial("web", Some(80)));
        }
        let all = denials.read();
        assert_eq!(all.len(), DENIALS_MAX);
        assert_eq!(all[DENIALS_MAX - 2..], [(denial("2999", Some(80)), 1), (denial("web", Some(80)), 2000)]);
    }
}
