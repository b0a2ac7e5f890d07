//! Follows logs by searching them repeatedly.

use std::collections::BTreeSet;

use dhow_types::Time;

use crate::page::Line;
use crate::record::stamp;

/// The overlap of consecutive searches. A line is missed if its node's clock is further behind the control node's.
const OVERLAP_MS: u64 = 5000;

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
    /// Creates a follower that skips the lines before an ID or timestamp.
    pub fn starting_at(floor: String) -> Self {
        Self { floor, ..Self::default() }
    }

    /// Returns the earliest time of the next search.
    pub fn since(&self) -> &str {
        &self.since
    }

    /// Takes the lines of a search that started at `time`, and returns the new ones.
    pub fn handle_lines(&mut self, time: Time, mut lines: Vec<Line>) -> Vec<Line> {
        lines.retain(|line| line.id >= self.floor && self.seen.insert(line.id.clone()));
        self.since = stamp(time - OVERLAP_MS).max(std::mem::take(&mut self.since));
        self.seen = self.seen.split_off(&self.since);
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_returned_once_even_if_it_is_late() {
        let at = |second: i64| stamp(Time::from_secs(second));
        let mut follower = Follower::starting_at(at(8));
        for (time, found, new) in [(10, &[8, 10][..], &[8, 10][..]), (11, &[7, 8, 9, 10], &[9]), (20, &[10, 19], &[19])]
        {
            let lines = |seconds: &[i64]| -> Vec<Line> {
                seconds.iter().map(|second| Line { id: at(*second) + "/u", ..Line::default() }).collect()
            };
            assert_eq!(follower.handle_lines(Time::from_secs(time), lines(found)), lines(new));
        }
        assert_eq!((follower.since(), follower.seen.len()), (&*at(15), 1));
    }
}
