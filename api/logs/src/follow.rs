//! Follows logs by searching them repeatedly.

use std::collections::BTreeMap;

use dhow_types::Time;

use crate::page::{Line, Warning, WarningReason};
use crate::record::{STAMP_BYTES, stamp};

/// The overlap of consecutive searches. A line is missed if its node's clock is further behind the control node's.
const OVERLAP_MS: u64 = 5000;
/// Maximum overlap while a node is busy or skips logs. Older lines that it has skipped are missed.
const CATCH_UP_MS: u64 = 60_000;

/// Remembers the lines that overlapping searches have returned.
#[derive(Debug, Default)]
pub struct Follower {
    /// The start of the next search.
    since: String,
    /// Lines that sort before it are not wanted.
    floor: String,
    /// The start of the lines of a node that is absent from the first search.
    start: String,
    /// The node of each line that a search may return again, by ID.
    seen: BTreeMap<String, String>,
    absent: BTreeMap<String, Absence>,
}

/// A node that has missed searches. That can last for days, so a search goes back for its lines only when it answers again.
#[derive(Debug)]
struct Absence {
    since: String,
    is_over: bool,
}

impl Follower {
    /// Creates a follower from the first search, which started at `time`. It skips the lines before `since`, and the
    /// older ones that the search left out.
    pub fn new(time: Time, since: Option<Time>, lines: &[Line], has_older: bool) -> Self {
        // The oldest line is in the future if its node's clock is fast.
        let shown = lines.first().map_or(stamp(time), |oldest| oldest.id.clone().min(stamp(time)));
        let floor = since.map(stamp).max(has_older.then_some(shown)).unwrap_or_default();
        let start = floor.get(..STAMP_BYTES).map_or_else(|| stamp(time - OVERLAP_MS), str::to_owned);
        Self { floor, start, ..Self::default() }
    }

    /// Returns the earliest time of the next search.
    pub fn since(&self) -> &str {
        let returned = self.absent.values().filter(|absence| absence.is_over);
        returned.map(|absence| absence.since.as_str()).fold(self.since.as_str(), Ord::min)
    }

    /// Checks whether a line of the next search is new. The lines of a node that has just returned wait for the search
    /// that has its older ones too.
    pub fn wants(&self, line: &Line) -> bool {
        let is_due = match self.absent.get(&line.node) {
            Some(Absence { since, is_over }) => line.id >= *since && (*is_over || *since >= self.since),
            None => line.id >= self.since,
        };
        is_due && line.id >= self.floor && !self.seen.contains_key(&line.id)
    }

    /// Takes the lines and warnings of a search that started at `time`, and returns the new lines.
    pub fn handle_lines(&mut self, time: Time, mut lines: Vec<Line>, warnings: &[Warning]) -> Vec<Line> {
        lines.retain(|line| self.wants(line) && self.seen.insert(line.id.clone(), line.node.clone()).is_none());
        let mut before = std::mem::take(&mut self.absent);
        for Warning { node, .. } in warnings.iter().filter(|warning| warning.reason != WarningReason::Incomplete) {
            let searched = if self.since.is_empty() { &self.start } else { &self.since };
            let since = before.remove(node).map_or_else(|| searched.clone(), |absence| absence.since);
            self.absent.entry(node.clone()).or_insert(Absence { since, is_over: false });
        }
        before.retain(|_, absence| !std::mem::replace(&mut absence.is_over, true) && absence.since < self.since);
        self.absent.append(&mut before);
        let is_behind =
            warnings.iter().any(|one| matches!(one.reason, WarningReason::Busy | WarningReason::Incomplete));
        let overlap = if is_behind { CATCH_UP_MS } else { OVERLAP_MS };
        self.since = stamp(time - overlap).max(std::mem::take(&mut self.since));
        self.seen.retain(|id, node| *id >= self.since || self.absent.contains_key(node.as_str()));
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

    fn warned(reasons: &[WarningReason]) -> Vec<Warning> {
        reasons.iter().map(|&reason| Warning { node: "far".into(), reason, message: String::new() }).collect()
    }

    #[test]
    fn a_node_that_returns_is_caught_up_in_order() {
        use WarningReason::{Busy, Failed, Unreachable};
        let line =
            |node: &str, second| Line { id: stamp(at(second)) + "/" + node, node: node.into(), ..Line::default() };
        let all: Vec<_> = (0..=200).flat_map(|second| [line("far", second), line("near", second)]).collect();
        for (reason, away) in [(Unreachable, 30..190), (Unreachable, 20..22), (Failed, 30..31), (Busy, 30..150)] {
            let mut follower = Follower::new(at(20), Some(at(0)), &[], false);
            let mut printed = Vec::new();
            for now in 20..=200 {
                // It fails once more, in the search that should catch up.
                let is_away = away.contains(&now) || now == away.end + 1;
                let end = stamp(at(now + 1));
                let found = all.iter().filter(|line| line.id.as_str() >= follower.since() && line.id < end);
                let found: Vec<_> = found.filter(|line| !is_away || line.node == "near").cloned().collect();
                assert!(now != 140 || found.len() <= 62, "searches stay small during an absence");
                printed.extend(follower.handle_lines(at(now), found, &warned(is_away.then_some(reason).as_slice())));
            }
            for node in ["far", "near"] {
                let is_own = |line: &&Line| line.node == node;
                assert!(printed.iter().filter(is_own).eq(all.iter().filter(is_own)), "{node} {reason:?} {away:?}");
            }
            assert_eq!((follower.since(), follower.seen.len()), (&*stamp(at(195)), 12));
        }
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
            assert_eq!(follower.handle_lines(at(time), lines(&[99]), &warned(warnings)), lines(new));
            assert_eq!(follower.since(), stamp(at(since)));
        }
        assert_eq!(follower.handle_lines(at(171), lines(&[120]), &warned(&[Unreachable])), lines(&[120]));
        assert_eq!(follower.since(), stamp(at(166)));
    }
}
