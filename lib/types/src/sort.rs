//! Stable sorting that is compiled once. The standard library's takes about 8 kB of code for each closure.

use std::cmp::Ordering;

/// Stable sorts for code outside hot paths. They cost an allocation, and an indirect call for each comparison.
pub trait ColdSort<T> {
    /// Gives the same order as [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Gives the same order as [`slice::sort_by_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = plan_swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        for (position, source) in swaps.into_iter().enumerate() {
            self.swap(position, source);
        }
    }
}

/// Returns, for each position in turn, the position to swap it with.
#[inline(never)]
fn plan_swaps(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    if len < 2 {
        return Vec::new();
    }
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|a, b| compare(*a, *b));
    for position in 0..len {
        // An element that started before this position has been moved by earlier swaps.
        while sources[position] < position {
            sources[position] = sources[sources[position]];
        }
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_standard_sort_on_all_short_inputs() {
        for len in 0..=6_u32 {
            for digits in 0..len.pow(len) {
                let mut actual: Vec<_> = (0..len).map(|at| (digits / len.pow(at) % len, at)).collect();
                let mut expected = actual.clone();
                actual.cold_sort_by_key(|(key, _)| *key);
                expected.sort_by_key(|(key, _)| *key);
                assert_eq!(actual, expected);
            }
        }
    }
}
