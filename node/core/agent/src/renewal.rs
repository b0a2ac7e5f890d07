//! Decides when a node renews its certificate.

use dhow_types::{Backoff, Time};

/// Maximum wait before the clock is read again: it may be set, and it advances while the machine sleeps.
const LOOK_EVERY_MS: u64 = 3_600_000;
/// The pauses after failures: there is a third of a certificate's life for attempts, and everybody's come together after
/// an outage.
const RETRY: Backoff = Backoff::from_ms(5_000, 3_600_000);
/// Between two renewals, however old the new certificate seems: our clock may be wrong. A third of its life, if that is
/// shorter: then it was made for a test.
const RENEWED_REST_MS: u64 = 6 * 3_600_000;

/// The times of a certificate that determine its renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    pub renew_after: Time,
    pub life_ms: u64,
}

/// The next attempt of a renewal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RenewalPlan {
    failures: u32,
    /// Not before then.
    rest_until: Option<Time>,
}

impl RenewalPlan {
    /// The delay before the next check; zero means renew now. `refused`: the API rejects the certificate, so
    /// it may have expired regardless of this node's clock.
    pub fn wait_ms(&self, now: Time, facts: &Lifetime, refused: bool) -> u64 {
        let due = if refused { now } else { facts.renew_after };
        // A delay that seems longer than it was began on a clock that was ahead.
        let delay_ms = self.failures.checked_sub(1).map_or(RENEWED_REST_MS, |earlier| RETRY.delay_ms(earlier));
        let rest_until = self.rest_until.filter(|rest| rest.ms_since(now) <= delay_ms);
        let due = rest_until.map_or(due, |rest| due.max(rest));
        due.ms_since(now).min(LOOK_EVERY_MS)
    }

    pub fn failed(&mut self, now: Time) {
        let pause_ms = RETRY.delay_ms(self.failures);
        *self = Self { failures: self.failures + 1, rest_until: Some(now + pause_ms) };
    }

    /// Shortens the rest after a renewal. A certificate that was accepted and is now refused points to a rotation of the
    /// CA, not to a wrong clock.
    pub fn newly_refused(&mut self, now: Time) {
        if self.failures == 0 {
            self.rest_until = self.rest_until.map(|rest| rest.min(now + RETRY.delay_ms(0)));
        }
    }

    pub fn renewed(&mut self, now: Time, fresh: &Lifetime) {
        let rest_ms = RENEWED_REST_MS.min(fresh.life_ms / 3);
        *self = Self { failures: 0, rest_until: Some(now + rest_ms) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    /// A certificate of 90 days that begins at day 100.
    fn facts() -> Lifetime {
        Lifetime { renew_after: day(160), life_ms: 90 * DAY_MS }
    }

    fn day(day: u64) -> Time {
        Time::from_ms(0) + day * DAY_MS
    }

    #[test]
    fn a_retry_does_not_wait_for_a_clock_that_was_ahead() {
        let mut plan = RenewalPlan::default();
        plan.failed(day(170) + 3 * 3_600_000);
        assert_eq!(plan.wait_ms(day(170), &facts(), true), 0);
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_life_and_long_after_its_end() {
        let plan = RenewalPlan::default();
        for (now, refused, expected) in [
            (day(100), false, LOOK_EVERY_MS),
            (day(160) - 5, false, 5),
            (day(160), false, 0),
            (day(400), false, 0),
            (day(10), false, LOOK_EVERY_MS), // our clock is behind
            (day(110), true, 0),             // or it is, and nobody believes us any more
        ] {
            assert_eq!(plan.wait_ms(now, &facts(), refused), expected, "{now} {refused}");
        }
    }

    #[test]
    fn a_new_refusal_ends_the_rest_after_a_renewal_but_not_the_delay_after_failures() {
        let mut plan = RenewalPlan::default();
        let now = day(100);
        plan.renewed(now, &facts());
        plan.newly_refused(now);
        assert_eq!(plan.wait_ms(now, &facts(), true), 5_000);
        (0..3).for_each(|_| plan.failed(now));
        plan.newly_refused(now);
        assert_eq!(plan.wait_ms(now, &facts(), true), 20_000);
    }

    #[test]
    fn attempts_grow_apart_and_a_wrong_clock_does_not_make_a_loop() {
        let mut plan = RenewalPlan::default();
        let mut now = day(160);
        let mut waits = Vec::new();
        for _ in 0..12 {
            plan.failed(now);
            let wait = plan.wait_ms(now, &facts(), false);
            waits.push(wait / 1000);
            now = now + wait;
            assert_eq!(plan.wait_ms(now, &facts(), false), 0);
        }
        assert_eq!(waits, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600]);
        plan.renewed(now, &facts());
        let mut looks = 0;
        while plan.wait_ms(now, &facts(), true) > 0 {
            now = now + plan.wait_ms(now, &facts(), true);
            looks += 1;
            assert!(looks <= 6, "the renewal is overdue");
        }
        assert_eq!(looks, 6, "six hours");
        // One of a test's, which is made for six seconds.
        plan.renewed(now, &Lifetime { life_ms: 6_000, ..facts() });
        assert_eq!(plan.wait_ms(now, &facts(), true), 2_000);
        assert_eq!(plan.failures, 0);
    }

    #[test]
    fn a_delay_from_a_clock_that_was_ahead_does_not_count() {
        let mut plan = RenewalPlan::default();
        plan.failed(day(560));
        assert_eq!(plan.wait_ms(day(160), &facts(), false), 0);
    }
}
