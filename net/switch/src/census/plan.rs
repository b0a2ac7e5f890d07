//! Chooses the connections to reset when a node's buffers exceed their budget.

use std::collections::{BTreeMap, BinaryHeap};

/// Takes the owner and size of each connection, and returns the indexes of those to reset: always the largest connection
/// of the owner that holds the most, until the rest fits.
pub(super) fn plan_resets(connections: &[(&str, u64)], budget: u64) -> Vec<usize> {
    let mut total: u64 = connections.iter().map(|(_, bytes)| bytes).sum();
    if total <= budget {
        return Vec::new();
    }
    let mut by_owner = BTreeMap::<&str, BinaryHeap<(u64, usize)>>::new();
    for (index, &(owner, bytes)) in connections.iter().enumerate() {
        by_owner.entry(owner).or_default().push((bytes, index));
    }
    let mut lists: Vec<_> = by_owner.into_values().collect();
    let mut owners: BinaryHeap<(u64, usize)> =
        lists.iter().map(|list| list.iter().map(|(bytes, _)| bytes).sum::<u64>()).zip(0..).collect();
    let mut resets = Vec::new();
    while total > budget
        && let Some((held, owner)) = owners.pop()
        && let Some((bytes, index)) = lists[owner].pop()
    {
        total -= bytes;
        owners.push((held - bytes, owner));
        resets.push(index);
    }
    resets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_with_the_most_loses_its_largest_connections() {
        let connections = [("a", 4), ("b", 8), ("a", 6), ("a", 5), ("c", 1)];
        for (budget, expected) in [(24, &[][..]), (23, &[2]), (13, &[2, 3]), (12, &[2, 3, 1]), (0, &[2, 3, 1, 0, 4])] {
            assert_eq!(plan_resets(&connections, budget), expected, "{budget}");
        }
    }
}
