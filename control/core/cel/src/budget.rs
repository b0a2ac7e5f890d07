//! The cost budget of an evaluation.

use crate::Error;
use dhow_api::regexp::{self, Regex, RegexpError};

/// How much may be gone through or made for each unit of cost. Kubernetes' costs do not count everything: comparing two
/// objects costs little there, however large they are.
const WORK_PER_COST: u64 = 8;

/// The work charged for compiling a pattern at run time, which Kubernetes' costs ignore but which takes as long as visiting
/// thousands of values. It allows 8,000 compilations within a cost limit of 1,000,000; one more exceeds the limit.
const WORK_PER_PATTERN: usize = 1_000;

/// The additional work for a pattern that is not small, and may be 80 times as large. It allows about 100 compilations.
const WORK_PER_LARGE_PATTERN: usize = 80 * WORK_PER_PATTERN;

/// What an evaluation has cost so far, and where it ends.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: u64,
    spent: u64,
    work: u64,
    /// The last pattern that was compiled at run time, with its source.
    pattern: Option<(String, Regex)>,
}

impl Budget {
    pub(crate) fn new(limit: u64) -> Budget {
        Budget { limit, spent: 0, work: 0, pattern: None }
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

    /// Compiles a pattern that is not a constant and charges for it. Repeating the previous pattern, as a loop does, is free.
    pub(crate) fn pattern(&mut self, text: &str, compile: fn(&str) -> Result<Regex, Error>) -> Result<&Regex, Error> {
        let compiled = match self.pattern.take() {
            Some(last) if last.0 == text => last,
            _ => {
                self.work(WORK_PER_PATTERN)?;
                let small = regexp::compile_small(text);
                if matches!(small, Err(RegexpError::TooLarge)) {
                    self.work(WORK_PER_LARGE_PATTERN)?;
                }
                (text.to_owned(), small.or_else(|_| compile(text))?)
            }
        };
        Ok(&self.pattern.insert(compiled).1)
    }
}
