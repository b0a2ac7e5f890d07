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

    /// Gives the same order as [`slice::sort_by_cached_key`].
    fn cold_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);

    /// Gives the same order as [`slice::sort`].
    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = plan_swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        apply_swaps(self, swaps);
    }

    fn cold_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        apply_swaps(self, plan_swaps(keys.len(), &mut |a, b| keys[a].cmp(&keys[b])));
    }
}

fn apply_swaps<T>(items: &mut [T], swaps: Vec<usize>) {
    for (position, source) in swaps.into_iter().enumerate() {
        items.swap(position, source);
    }
}

/// Returns, for each position in turn, the position to swap it with.
#[inline(never)]
#[allow(clippy::disallowed_methods, reason = "this is the one instance")]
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
#[allow(clippy::disallowed_methods, reason = "the standard sort is the reference")]
mod tests {
    use super::*;

    #[test]
    fn matches_the_standard_sort_on_all_short_inputs() {
        for len in 0..=6_u32 {
            for digits in 0..len.pow(len) {
                let mut actual: Vec<_> = (0..len).map(|at| (digits / len.pow(at) % len, at)).collect();
                let mut cached = actual.clone();
                let mut expected = actual.clone();
                cached.cold_sort_by_cached_key(|(key, _)| *key);
                actual.cold_sort_by_key(|(key, _)| *key);
                expected.sort_by_key(|(key, _)| *key);
                assert_eq!([&actual, &cached], [&expected; 2]);
            }
        }
    }
}
