//! Prefers nodes whose CPU and memory utilization would be balanced.

use super::{BEST, Case, share};
use crate::scheduler::account::scored;

pub(super) fn score(case: &Case<'_>) -> Vec<i64> {
    let (cpu, memory) = scored(&case.needs.requests);
    // In thousandths, so that no floating point decides.
    let part = |has: i64, used: i64| share(used, has, 1000).map_or(1000, |part| part.clamp(0, 1000));
    case.nodes
        .iter()
        .map(|node| {
            let has = node.outline;
            let cpu = part(has.cpu_m, node.scored_cpu_m.saturating_add(cpu));
            let memory = part(has.memory, node.scored_memory.saturating_add(memory));
            // The standard deviation of two values is half their distance.
            BEST - (cpu - memory).abs() / 2 / 10
        })
        .collect()
}
