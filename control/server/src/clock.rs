//! The wall clock and the random seeds that are passed to the deterministic crates.

mod monitor;

pub(crate) use dhow_tasks::now;
pub(crate) use monitor::ClockMonitor;

use dhow_api::status::ApiError;
use std::cell::RefCell;

thread_local! {
    /// Drawn from the system some at a time: a system call for each write is much beside what else a write costs.
    static SEEDS: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
}

/// Chance: it enters the deciding parts here.
pub(crate) fn seed() -> Result<u64, ApiError> {
    SEEDS.with_borrow_mut(|seeds| {
        if let Some(seed) = seeds.pop() {
            return Ok(seed);
        }
        let mut drawn = [[0; 8]; 32];
        getrandom::fill(drawn.as_flattened_mut())
            .map_err(|error| ApiError::internal(format!("generating random numbers: {error}")))?;
        let [first, rest @ ..] = drawn.map(u64::from_ne_bytes);
        seeds.extend(rest);
        Ok(first)
    })
}
