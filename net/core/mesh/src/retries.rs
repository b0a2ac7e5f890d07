//! Decides whether to retry a request, based on its outcome, its number of attempts and the shared retry budget.

use dhow_net_types::RetryRule;
use dhow_types::{Backoff, Time};

/// Maximum delay before a retry, unless the rule's first delay is longer.
const BACKOFF_MAX_MS: u64 = 1_000;
/// The longest body that is kept for a retry. A request with a longer one is sent once.
pub const KEPT_BODY_MAX: u64 = 64 << 10;

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The connection broke before there was an answer.
    Broken,
    /// There was none in time.
    Late,
    /// This status.
    Status(u16),
}

impl Outcome {
    /// Whether it speaks against the endpoint.
    pub fn is_failure(self) -> bool {
        !matches!(self, Self::Status(status) if status < 500)
    }

    fn is_retried_by(self, rule: &RetryRule) -> bool {
        match self {
            Self::Broken => rule.after_break,
            Self::Late => rule.after_silence,
            Self::Status(status) => rule.statuses.iter().any(|range| range.contains(&status)),
        }
    }
}

/// One request, for as long as it may be sent again.
#[derive(Clone, Copy, Debug)]
pub struct Attempts {
    begun: Time,
    retries: u32,
}

impl Attempts {
    /// The first attempt begins.
    pub fn begin(now: Time) -> Self {
        Self { begun: now, retries: 0 }
    }

    /// How many milliseconds to wait before the request is sent again; `None`: what came of it stands.
    pub fn next(&mut self, rule: &RetryRule, outcome: Outcome, budget: &mut RetryBudget, now: Time) -> Option<u64> {
        let wait_ms = Backoff::from_ms(rule.backoff_ms, BACKOFF_MAX_MS.max(rule.backoff_ms)).delay_ms(self.retries);
        let in_time = rule.total_ms.is_none_or(|total| now.ms_since(self.begun) + wait_ms < total);
        if self.retries >= rule.retries_max || !outcome.is_retried_by(rule) || !in_time || !budget.take(now) {
            return None;
        }
        self.retries += 1;
        Some(wait_ms)
    }
}

/// Keeps retries from multiplying a failure: of the requests of a service one in five may be sent again, and ten a second in any
/// case, as with Linkerd and the Gateway API.
#[derive(Clone, Copy, Debug)]
pub struct RetryBudget {
    /// In thousandths of a retry.
    left: u64,
    since: Time,
}

/// What a request adds.
const OF_REQUEST: u64 = 200;
/// What a millisecond adds.
const OF_MILLISECOND: u64 = 10;
/// What a retry costs.
const COST: u64 = 1_000;
/// What can be saved: ten seconds' worth.
const SAVED_MAX: u64 = 100 * COST;

impl Default for RetryBudget {
    fn default() -> Self {
        Self { left: SAVED_MAX, since: Time::default() }
    }
}

impl RetryBudget {
    /// A request comes.
    pub fn add(&mut self) {
        self.left = (self.left + OF_REQUEST).min(SAVED_MAX);
    }

    fn take(&mut self, now: Time) -> bool {
        let earned = now.ms_since(self.since).min(SAVED_MAX) * OF_MILLISECOND;
        self.since = self.since.max(now);
        self.left = (self.left + earned).min(SAVED_MAX);
        let has_some = self.left >= COST;
        if has_some {
            self.left -= COST;
        }
        has_some
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_repeated_as_its_rule_says() {
        let rule = RetryRule {
            statuses: vec![500..=500, 502..=504],
            after_break: true,
            retries_max: 3,
            total_ms: Some(1000),
            ..RetryRule::default()
        };
        let again = Outcome::Status(503);
        for (outcomes, expected) in [
            (&[(0, again), (30, again), (90, again), (200, again)][..], &[Some(25), Some(50), Some(100), None][..]),
            (&[(0, Outcome::Status(501))], &[None]),
            (&[(0, Outcome::Status(200))], &[None]),
            (&[(0, Outcome::Late)], &[None]),
            (&[(0, Outcome::Broken), (0, Outcome::Status(500))], &[Some(25), Some(50)]),
            (&[(974, again)], &[Some(25)]),
            (&[(975, again)], &[None]),
        ] {
            let mut attempts = Attempts::begin(Time::from_ms(0));
            let mut budget = RetryBudget::default();
            let next =
                outcomes.iter().map(|(at, outcome)| attempts.next(&rule, *outcome, &mut budget, Time::from_ms(*at)));
            assert_eq!(next.collect::<Vec<_>>(), expected, "{outcomes:?}");
        }
        let slow = RetryRule { backoff_ms: 5_000, after_silence: true, ..RetryRule::default() };
        let mut attempts = Attempts::begin(Time::from_ms(0));
        assert_eq!(attempts.next(&slow, Outcome::Late, &mut RetryBudget::default(), Time::from_ms(0)), Some(5_000));
    }

    #[test]
    fn retries_do_not_multiply_a_failure() {
        let mut budget = RetryBudget::default();
        let mut retries = |requests: u32, at: i64| {
            (0..requests)
                .filter(|_| {
                    budget.add();
                    budget.take(Time::from_ms(at))
                })
                .count()
        };
        // A hundred are saved, then there is one for five requests, and ten for each second.
        assert_eq!([retries(1_000, 0), retries(1_000, 0), retries(1_000, 2_000)], [299, 200, 220]);
    }
}
