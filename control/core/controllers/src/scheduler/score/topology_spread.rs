//! Prefers domains with fewer pods of the same kind, by the spread constraints that are no must.

use super::{Case, fewer_is_better};

pub(super) fn score(case: &Case<'_>) -> Vec<i64> {
    fewer_is_better(case.nodes.iter().map(|node| case.near.spread_count(node)).collect())
}
