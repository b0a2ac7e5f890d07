//! Follows logs by searching them repeatedly.

use std::collections::BTreeSet;

use dhow_types::Time;

use crate::page::{Line, WarningReason};
use crate::record::stamp;

/// The overlap of consecutive searches. A line is missed if its node's clock is further behind the control node's.
const OVERLAP_MS: u64 = 5000;
/// Maximum overlap while a node is busy or skips logs. Its older lines are missed.
const CATCH_UP_MS: u64 = 60_000;

/// Remembers the lines that overlapping searches have returned.
#[derive(Debug, Default)]
pub struct Follower {
    /// The start of the next search.
    since: String,
    /// Lines that sort before it are not wanted.
    floor: String,
    seen: BTreeSet<String>,
}

impl Follower {
    /// Creates a follower from the first search, which started at `time`. It skips the lines before `since`, and the
    /// older ones that the search left out.
    pub fn new(time: Time, since: Option<Time>, lines: &[Line], has_older: bool) -> Self {
        // The oldest line is in the future if its node's clock is fast.
        let shown = lines.first().map_or(stamp(time), |oldest| oldest.id.clone().min(stamp(time)));
        let floor = since.map(stamp).max(has_older.then_some(shown)).unwrap_or_default();
        Self { floor, ..Self::default() }
    }

    /// Returns the earliest time of the next search.
    pub fn since(&self) -> &str {
        &self.since
    }

    /// Takes the lines and warnings of a search that started at `time`, and returns the new lines.
    pub fn handle_lines(&mut self, time: Time, mut lines: Vec<Line>, warnings: &[WarningReason]) -> Vec<Line> {
        lines.retain(|line| line.id >= self.floor && self.seen.insert(line.id.clone()));
        // The other reasons can last for days, during which every search would be twelve times as large.
        let is_behind = warnings.iter().any(|reason| matches!(reason, WarningReason::Busy | WarningReason::Incomplete));
        let overlap = if is_behind { CATCH_UP_MS } else { OVERLAP_MS };
        self.since = stamp(time - overlap).max(std::mem::take(&mut self.since));
        self.seen = self.seen.split_off(&self.since);
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Time {
        Time::from_secs(second)
    }

    fn lines(seconds: &[i64]) -> Vec<Line> {
        seconds.iter().map(|second| Line { id: stamp(at(*second)) + "/u", ..Line::default() }).collect()
    }

    #[test]
    fn each_line_is_returned_once_even_if_it_is_late() {
        let mut follower = Follower::new(at(10), None, &lines(&[8, 10]), true);
        for (time, found, new) in [(10, &[8, 10][..], &[8, 10][..]), (11, &[7, 8, 9, 10], &[9]), (20, &[10, 19], &[19])]
        {
            assert_eq!(follower.handle_lines(at(time), lines(found), &[]), lines(new));
        }
        assert_eq!((follower.since(), follower.seen.len()), (&*stamp(at(15)), 1));
    }

    #[test]
    fn a_fast_clock_does_not_silence_other_nodes() {
        for (since, new) in [(None, &[11, 13][..]), (Some(at(12)), &[13])] {
            let mut follower = Follower::new(at(10), since, &lines(&[500]), true);
            assert_eq!(follower.handle_lines(at(10), lines(&[500]), &[]), lines(&[500]));
            assert_eq!(follower.handle_lines(at(14), lines(&[9, 11, 13, 500]), &[]), lines(new));
        }
    }

    #[test]
    fn searches_wait_a_minute_for_a_node_that_is_behind() {
        use WarningReason::{Busy, Incomplete, Unreachable};
        let mut follower = Follower::default();
        for (time, warnings, since, new) in [
            (100, &[][..], 95, &[99][..]),
            (110, &[Busy], 95, &[]),
            (150, &[Unreachable, Incomplete], 95, &[]),
            (170, &[Busy], 110, &[]),
        ] {
            assert_eq!(follower.handle_lines(at(time), lines(&[99]), warnings), lines(new));
            assert_eq!(follower.since(), stamp(at(since)));
        }
        assert_eq!(follower.handle_lines(at(171), lines(&[120]), &[Unreachable]), lines(&[120]));
        assert_eq!(follower.since(), stamp(at(166)));
    }
}
