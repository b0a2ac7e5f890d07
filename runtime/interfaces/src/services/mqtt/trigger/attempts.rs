//! Decides how long a failing message keeps its place before the later ones.

use std::time::Duration;

use dhow_types::Backoff;
use tokio::time::Instant;

use crate::events::RECONNECT;

/// The attempts before a message is set aside. They take 1.5 s if the handler fails at once.
pub(super) const ATTEMPTS_MIN: u32 = 5;
/// The time after which fewer attempts are enough.
const SLOW_AFTER: Duration = Duration::from_secs(30);

/// The attempts of one message.
pub(super) struct Attempts {
    pub(super) count: u32,
    began: Instant,
    latest: Instant,
    /// How long the message keeps its place.
    wait: Duration,
    backoff: Backoff,
}

impl Attempts {
    /// A message does not wait if another was set aside less than `wait` ago. The order is then already lost, and a
    /// wait for each of many bad messages would overflow the broker's queue.
    pub(super) fn new(now: Instant, wait: Duration, gave_way_at: Option<Instant>) -> Self {
        let wait = if gave_way_at.is_some_and(|at| now - at < wait) { Duration::ZERO } else { wait };
        Self { count: 0, began: now, latest: now, wait, backoff: RECONNECT }
    }

    /// Starts an attempt, and returns its number.
    pub(super) fn begin(&mut self, now: Instant) -> u32 {
        (self.count, self.latest) = (self.count.saturating_add(1), now);
        self.count
    }

    pub(super) fn are_enough(&self, now: Instant) -> bool {
        self.count >= ATTEMPTS_MIN || now - self.began >= SLOW_AFTER
    }

    /// Whether the latest attempt began after the wait, and so would have succeeded after a shorter failure.
    pub(super) fn has_waited(&self) -> bool {
        self.latest - self.began >= self.wait
    }

    /// Returns the delay before the next attempt, which ends with the wait at the latest.
    pub(super) fn next_delay(&mut self, now: Instant) -> Duration {
        let delay = self.backoff.next_delay();
        if self.has_waited() { delay } else { delay.min(self.wait.saturating_sub(now - self.began)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_keeps_its_place_unless_another_has_just_lost_its_own() {
        // In seconds: the wait, the time since a message was set aside, and the time of an attempt.
        // The result: the number of the last attempt, and its start in milliseconds.
        for (wait, since, took, expected) in [
            (75, None, 0, (11, 75_000)),
            (75, Some(75), 0, (11, 75_000)),
            (75, Some(74), 0, (5, 1500)),
            (75, None, 50, (3, 100_100)),
            (0, None, 0, (5, 1500)),
            (0, None, 20, (2, 20_100)),
        ] {
            let gave_way_at = Instant::now();
            let began = gave_way_at + Duration::from_secs(since.unwrap_or(0));
            let mut attempts = Attempts::new(began, Duration::from_secs(wait), since.map(|_| gave_way_at));
            let mut now = began;
            loop {
                attempts.begin(now);
                now += Duration::from_secs(took);
                if attempts.are_enough(now) && attempts.has_waited() {
                    break;
                }
                now += attempts.next_delay(now);
            }
            assert_eq!((attempts.count, (attempts.latest - began).as_millis()), expected, "{wait} {since:?} {took}");
        }
    }
}
