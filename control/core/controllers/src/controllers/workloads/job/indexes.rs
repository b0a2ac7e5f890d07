//! Sets of completion indexes, in the compact form that a job's status has: `1,3-5,7`.

use std::fmt;

/// A set of completion indexes: ranges with both ends included, in order, none touching the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes(Vec<(i64, i64)>);

impl Indexes {
    /// Reads the indexes below `end`. Parts that make no sense are left out.
    pub(super) fn parse(text: &str, end: i64) -> Self {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let first: i64 = first.parse().ok()?;
            let last: i64 = last.parse().ok()?;
            (0 <= first && first <= last && first < end).then(|| (first, last.min(end - 1)))
        };
        Self::of(text.split(',').filter_map(range).collect())
    }

    fn of(mut ranges: Vec<(i64, i64)>) -> Self {
        ranges.sort_unstable();
        let mut merged: Vec<(i64, i64)> = Vec::new();
        for (first, last) in ranges {
            match merged.last_mut() {
                Some(before) if first <= before.1 + 1 => before.1 = before.1.max(last),
                _ => merged.push((first, last)),
            }
        }
        Self(merged)
    }

    /// With further indexes.
    pub(super) fn with(&self, more: impl IntoIterator<Item = i64>) -> Self {
        Self::of(self.0.iter().copied().chain(more.into_iter().map(|index| (index, index))).collect())
    }

    /// With those of another set.
    pub(super) fn and(&self, other: &Self) -> Self {
        Self::of(self.0.iter().chain(&other.0).copied().collect())
    }

    pub(super) fn has(&self, index: i64) -> bool {
        let at = self.0.partition_point(|(_, last)| *last < index);
        self.0.get(at).is_some_and(|(first, _)| *first <= index)
    }

    pub(super) fn len(&self) -> i64 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// Returns the number of indexes in both sets.
    pub(super) fn shared(&self, other: &Self) -> i64 {
        let overlap = |a: &(i64, i64), b: &(i64, i64)| (a.1.min(b.1) - a.0.max(b.0) + 1).max(0);
        self.0.iter().map(|a| other.0.iter().map(|b| overlap(a, b)).sum::<i64>()).sum()
    }

    /// The first `count` indexes below `end` that are not in the set.
    pub(super) fn missing(&self, end: i64, count: usize) -> Vec<i64> {
        let mut missing = Vec::new();
        let mut next = 0;
        for (first, last) in self.0.iter().copied().chain([(end, end)]) {
            missing.extend((next..first.min(end)).take(count - missing.len()));
            next = last + 1;
        }
        missing
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (first, last)) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_written_as_upstream_writes_them() {
        for (text, written, len) in [
            ("", "", 0),
            ("3", "3", 1),
            ("1,2", "1,2", 2),
            ("0-2,3,5", "0-3,5", 5),
            ("7-12", "7-9", 3),
            ("x,2,9-1,-4", "2", 1),
        ] {
            let set = Indexes::parse(text, 10);
            assert_eq!((set.to_string().as_str(), set.len()), (written, len), "{text}");
        }
        let set = Indexes::parse("1,4-6", 10).with([2, 3, 9]);
        assert_eq!(set.to_string(), "1-6,9");
        assert_eq!((set.has(0), set.has(6), set.has(9)), (false, true, true));
        assert_eq!(set.missing(10, 2), [0, 7]);
        assert_eq!(set.missing(10, 9), [0, 7, 8]);
        assert_eq!(set.missing(3, 9), [0]);
        assert_eq!(set.shared(&Indexes::parse("0-1,5-9", 10)), 4);
    }
}
