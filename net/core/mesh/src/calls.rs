//! Per-port request accounting for a Service: the concurrency limit, the retry budget and counters for metrics.

use crate::retries::RetryBudget;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// The requests of this node to one port of a service. Clones share them, so that they outlive a change of the tables.
#[derive(Clone, Debug, Default)]
pub struct Calls(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    open: AtomicU32,
    budget: Mutex<RetryBudget>,
    retries: AtomicU64,
    refusals: AtomicU64,
    ejections: AtomicU64,
}

/// What has been done for the requests to a port of a service so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallsReading {
    /// Requests that were sent again.
    pub retries: u64,
    /// Requests that were refused because there were too many.
    pub refusals: u64,
    /// How often an endpoint was left out.
    pub ejections: u64,
}

impl Calls {
    /// Lets a request in, until the guard is dropped; `None` if there are `most` already.
    pub fn enter(&self, most: u32) -> Option<CallGuard> {
        let open = self.0.open.fetch_add(1, Ordering::Relaxed);
        let guard = CallGuard(self.clone());
        if open >= most {
            self.0.refusals.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(guard)
    }

    /// Counts a request that may be sent again.
    pub fn begin(&self) {
        self.0.budget.lock().add();
    }

    /// Decides about a retry by what all requests have cost.
    pub fn retry(&self, decide: impl FnOnce(&mut RetryBudget) -> Option<u64>) -> Option<u64> {
        let wait_ms = decide(&mut self.0.budget.lock())?;
        self.0.retries.fetch_add(1, Ordering::Relaxed);
        Some(wait_ms)
    }

    pub(crate) fn count_ejection(&self) {
        self.0.ejections.fetch_add(1, Ordering::Relaxed);
    }

    /// The counts.
    pub fn read(&self) -> CallsReading {
        let value = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let Counts { retries, refusals, ejections, .. } = &*self.0;
        CallsReading { retries: value(retries), refusals: value(refusals), ejections: value(ejections) }
    }
}

/// A request that is under way.
#[derive(Debug)]
pub struct CallGuard(Calls);

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.0.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_while_they_last() {
        let calls = Calls::default();
        let first = calls.enter(2);
        let second = calls.enter(2);
        assert!(first.is_some() && calls.enter(2).is_none());
        drop(second);
        assert!(calls.enter(2).is_some());
        assert_eq!(calls.read(), CallsReading { refusals: 1, ..CallsReading::default() });
    }
}
