//! Exponential back-off between retries.

use std::time::Duration;

/// A delay that doubles with each failure, up to a maximum.
///
/// Callers that count failures themselves use [`delay_ms`](Self::delay_ms) on a constant. The others keep a copy and
/// call [`next_delay`](Self::next_delay).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first_ms: u64,
    max_ms: u64,
    failures: u32,
}

impl Backoff {
    /// Starts at `first` and doubles up to `max`, in whole milliseconds.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self::from_ms(saturating_ms(first), saturating_ms(max))
    }

    /// Starts at `first_ms` and doubles up to `max_ms`.
    pub const fn from_ms(first_ms: u64, max_ms: u64) -> Self {
        Self { first_ms, max_ms, failures: 0 }
    }

    /// The first delay doubled `doublings` times, capped at the maximum. Ignores the recorded failures.
    pub const fn delay_ms(&self, doublings: u32) -> u64 {
        let delay_ms = self.first_ms.saturating_mul(2_u64.saturating_pow(doublings));
        if delay_ms < self.max_ms { delay_ms } else { self.max_ms }
    }

    /// Records a failure and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        Duration::from_millis(self.next_delay_ms())
    }

    /// [`next_delay`](Self::next_delay) in milliseconds.
    pub fn next_delay_ms(&mut self) -> u64 {
        self.failures = self.failures.saturating_add(1);
        self.last_delay_ms()
    }

    /// The delay after the last recorded failure, or zero if there is none.
    pub const fn last_delay_ms(&self) -> u64 {
        if self.failures == 0 { 0 } else { self.delay_ms(self.failures - 1) }
    }

    /// Forgets the recorded failures.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

const fn saturating_ms(duration: Duration) -> u64 {
    duration.as_secs().saturating_mul(1000).saturating_add(duration.subsec_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_and_start_over() {
        for (mut backoff, delays) in [
            (Backoff::from_ms(500, 3000), [500, 1000, 2000, 3000, 3000]),
            (Backoff::new(Duration::from_millis(1500), Duration::MAX), [1500, 3000, 6000, 12_000, 24_000]),
            (Backoff::from_ms(0, 10), [0; 5]),
        ] {
            for _ in 0..2 {
                assert_eq!(backoff.last_delay_ms(), 0);
                assert_eq!(delays.map(|_| backoff.next_delay_ms()), delays);
                assert_eq!(backoff.last_delay_ms(), delays[4]);
                backoff.reset();
            }
        }
    }

    #[test]
    fn many_failures_do_not_overflow() {
        for doublings in [62, 63, 64, u32::MAX] {
            assert_eq!(Backoff::from_ms(4, 9).delay_ms(doublings), 9);
        }
    }
}
