//! Counters of the traffic that network policies denied, kept on the node that decided.

use crate::edges::WorkloadName;
use dhow_mesh::Direction;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Maximum distinct denials. A new one replaces the one that was counted least recently, so that a port scan does not
/// hide later denials for good.
const DENIALS_MAX: usize = 1024;

/// The labels of a counter of denied traffic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    /// The caller.
    pub source: WorkloadName,
    /// The workload that was called.
    pub destination: WorkloadName,
    /// `Egress` if the source's policies denied it, `Ingress` if the destination's did.
    pub direction: Direction,
    /// The destination's port.
    pub port: u16,
}

#[derive(Debug, Default)]
pub(crate) struct Denials(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    total: u64,
    /// Each count, with the value that `total` had when it last grew.
    by_denial: BTreeMap<Denial, (u64, u64)>,
}

impl Denials {
    pub(crate) fn count(&self, denial: Denial) {
        let Counts { total, by_denial } = &mut *self.0.lock();
        *total += 1;
        let (count, last) = by_denial.entry(denial).or_default();
        (*count, *last) = (*count + 1, *total);
        if by_denial.len() > DENIALS_MAX {
            let oldest = by_denial.values().map(|(_, last)| *last).min();
            by_denial.retain(|_, (_, last)| Some(*last) != oldest);
        }
    }

    pub(crate) fn read(&self) -> Vec<(Denial, u64)> {
        self.0.lock().by_denial.iter().map(|(denial, (count, _))| (denial.clone(), *count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_scan_is_bounded_and_keeps_a_recurring_denial() {
        let denials = Denials::default();
        let name = |name: &str| ("shop".to_owned(), name.to_owned());
        let denial = |port| Denial { source: name("a"), destination: name("b"), direction: Direction::Ingress, port };
        for port in 1000..3000 {
            denials.count(denial(port));
            denials.count(denial(80));
        }
        let all = denials.read();
        assert_eq!((all.len(), &all[0], all.last()), (DENIALS_MAX, &(denial(80), 2000), Some(&(denial(2999), 1))));
    }
}
