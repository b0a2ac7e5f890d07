//! The cost budget of an evaluation.

use crate::Error;

/// How much may be gone through or made for each unit of cost. Kubernetes' costs do not count everything: comparing two
/// objects costs little there, however large they are.
const WORK_PER_COST: u64 = 8;

/// What an evaluation has cost so far, and where it ends.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: u64,
    spent: u64,
    work: u64,
}

impl Budget {
    pub(crate) fn new(limit: u64) -> Budget {
        Budget { limit, spent: 0, work: 0 }
    }

    /// What has been spent, by Kubernetes' account.
    pub(crate) fn spent(&self) -> u64 {
        self.spent
    }

    /// Pays for a step.
    pub(crate) fn spend(&mut self, cost: u64) -> Result<(), Error> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > self.limit { Err(Error::Exceeded) } else { Ok(()) }
    }

    /// Refunds the cost of a step that turned out to be free.
    pub(crate) fn refund(&mut self, is_free: bool) {
        self.spent = self.spent.saturating_sub(u64::from(is_free));
    }

    /// Accounts for so many values, or 16 bytes of text each, before they are made or gone through. So neither time nor memory
    /// can grow without a bound where a step costs little.
    pub(crate) fn work(&mut self, units: usize) -> Result<(), Error> {
        self.work = self.work.saturating_add(units as u64);
        if self.work > self.limit.saturating_mul(WORK_PER_COST) { Err(Error::Exceeded) } else { Ok(()) }
    }

    /// [`work`](Budget::work) for text.
    pub(crate) fn text(&mut self, bytes: usize) -> Result<(), Error> {
        self.work(bytes / 16 + 1)
    }
}
