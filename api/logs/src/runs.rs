//! Decides which earlier runs of a container keep their logs.

use std::collections::BTreeSet;

/// A run of this length ends a crash loop, as it resets the restart delay. Its own end may start the next loop.
const STABLE_MS: u64 = 600_000;
/// The runs that are kept from the start of a loop. The first may have ended for another reason, such as a restart of
/// the node, and then the second has the first crash.
const FIRST_RUNS: usize = 2;

/// Returns the runs whose logs stay, among the `older` ones before a previous run that lasted `previous_ms`.
pub fn plan_kept_runs(older: BTreeSet<u32>, previous_ms: u64) -> Vec<u32> {
    older.into_iter().take(if previous_ms < STABLE_MS { FIRST_RUNS } else { 0 }).collect()
}
