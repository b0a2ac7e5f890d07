//! Prefers domains with fewer matching Pods, according to the soft spread constraints.

use super::{Case, fewer_is_better};

pub(super) fn score(case: &Case<'_>) -> Vec<i64> {
    fewer_is_better(case.nodes.iter().map(|node| case.near.spread_count(node)).collect())
}
