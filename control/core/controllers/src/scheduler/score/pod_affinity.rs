//! Prefers nodes that satisfy preferred inter-Pod affinity.

use super::{BEST, Case};

pub(super) fn score(case: &Case<'_>) -> Vec<i64> {
    let sums: Vec<i64> = case.nodes.iter().map(|node| case.near.affinity_weight(node)).collect();
    let least = sums.iter().copied().min().unwrap_or(0);
    let most = sums.iter().copied().max().unwrap_or(0);
    sums.into_iter().map(|sum| if most > least { BEST * (sum - least) / (most - least) } else { 0 }).collect()
}
