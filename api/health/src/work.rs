//! Judges the recent work of a Pod from counts of successes and failures, and defines the condition with the verdict.

use crate::Health;
use dhow_api::{Tree, meta};
use dhow_types::Time;
use std::collections::VecDeque;

/// The Pod condition that is true while some work is not [`Health::Good`].
pub const CONDITION: &str = "dhow.dev/WorkFailing";
/// A verdict ends this long after the last failure, even if no work has succeeded since.
pub const EXPIRY_MS: u64 = 15 * 60_000;

/// Recent work is that of the last half minute, or the last ten items if there were fewer.
const WINDOW_MS: u64 = 30_000;
const WINDOW_ITEMS: u64 = 10;
const CALL: &str = "an outgoing request to ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// HTTP requests of clients.
    Requests,
    /// Events of triggers: messages and scheduled calls.
    Messages,
    /// TCP connections to a declared port.
    Connections,
    /// Outgoing HTTP requests. Their failure may be what the program is meant to find out, so it is at most a warning.
    Calls,
    /// Outgoing TCP connections of sockets and of the node's database clients. They are judged as calls are.
    Dials,
}

/// The reasons of [`CONDITION`].
const REASONS: [(&str, Work, Health); 8] = [
    ("RequestsFailing", Work::Requests, Health::Failing),
    ("RequestsDegraded", Work::Requests, Health::Degraded),
    ("MessagesFailing", Work::Messages, Health::Failing),
    ("MessagesDegraded", Work::Messages, Health::Degraded),
    ("ConnectionsFailing", Work::Connections, Health::Failing),
    ("ConnectionsDegraded", Work::Connections, Health::Degraded),
    ("CallsFailing", Work::Calls, Health::Degraded),
    ("CallsFailing", Work::Dials, Health::Degraded),
];

impl Work {
    /// Returns the reason of the condition, unless the work is good.
    pub fn reason(self, health: Health) -> Option<&'static str> {
        REASONS.iter().find(|row| (row.1, row.2) == (self, health)).map(|row| row.0)
    }

    pub fn noun(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Messages => "messages",
            Self::Connections => "connections",
            Self::Calls => "outgoing requests",
            Self::Dials => "outgoing connections",
        }
    }

    pub fn is_outgoing(self) -> bool {
        matches!(self, Self::Calls | Self::Dials)
    }
}

/// Returns what a Pod's node reports as not good, and the condition that says so.
pub fn of_pod(pod: &Tree) -> Option<(Work, Health, &Tree)> {
    let condition = meta::condition(pod, CONDITION).filter(|condition| condition["status"] == "True")?;
    let (work, health) = of_reason(meta::text(condition, "reason"));
    Some((work, health, condition))
}

/// Reads the reason of [`CONDITION`]. A later release may report more kinds of work.
pub fn of_reason(reason: &str) -> (Work, Health) {
    REASONS.iter().find(|row| row.0 == reason).map_or((Work::Requests, Health::Degraded), |row| (row.1, row.2))
}

/// Whether a response shows a fault of the server. With 501 and 505, the client asked for something unsupported.
pub fn is_failure(http_status: u16) -> bool {
    http_status >= 500 && !matches!(http_status, 501 | 505)
}

/// Whether a response shows that the caller cannot do its work.
pub fn is_failed_call(http_status: u16) -> bool {
    is_failure(http_status) || matches!(http_status, 401 | 403)
}

/// Describes a failed outgoing request, for the message of [`CONDITION`].
pub fn failed_call(origin: &str, reason: &str) -> String {
    format!("{CALL}{origin} failed: {reason}")
}

/// Returns the host of the [`failed_call`] in a message.
pub fn callee(message: &str) -> Option<&str> {
    message.split_once(CALL)?.1.split_once("://")?.1.split([':', ' ']).next()
}

/// Counts of finished work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    pub succeeded: u64,
    pub failed: u64,
}

impl Outcomes {
    pub fn total(self) -> u64 {
        self.succeeded + self.failed
    }

    pub fn plus(self, other: Self) -> Self {
        Self { succeeded: self.succeeded + other.succeeded, failed: self.failed + other.failed }
    }

    pub fn minus(self, other: Self) -> Self {
        let succeeded = self.succeeded.saturating_sub(other.succeeded);
        Self { succeeded, failed: self.failed.saturating_sub(other.failed) }
    }
}

/// Judges one kind of work.
#[derive(Clone, Debug, Default)]
pub struct Judge {
    samples: VecDeque<(Time, Outcomes)>,
    failed_at: Time,
    health: Health,
}

impl Judge {
    /// Adds the work that has finished since the previous sample.
    pub fn add(&mut self, now: Time, sample: Outcomes) {
        if sample.total() == 0 {
            return;
        }
        if sample.failed > 0 {
            self.failed_at = now;
        }
        // A clock that was set back must not keep a sample for ever.
        self.samples.iter_mut().for_each(|(at, _)| *at = now.min(*at));
        self.failed_at = self.failed_at.min(now);
        self.samples.push_back((now, sample));
        while let Some((at, oldest)) = self.samples.front()
            && now.ms_since(*at) >= WINDOW_MS
            && self.recent().total() - oldest.total() >= WINDOW_ITEMS
        {
            self.samples.pop_front();
        }
        let failed = self.recent().failed;
        let total = self.recent().total();
        // Lower thresholds for staying than for entering keep a verdict from flapping.
        let reaches = |health, min, percent| match self.health >= health {
            true => failed >= 3 && failed * 200 >= total * percent,
            false => failed >= min && failed * 100 >= total * percent,
        };
        self.health = if reaches(Health::Failing, 3, 50) {
            Health::Failing
        } else if reaches(Health::Degraded, 5, 10) {
            Health::Degraded
        } else {
            Health::Good
        };
    }

    pub fn health(&self) -> Health {
        self.health
    }

    /// Returns the counts on which the verdict rests.
    pub fn recent(&self) -> Outcomes {
        self.samples.iter().fold(Outcomes::default(), |sum, (_, sample)| sum.plus(*sample))
    }

    pub fn has_expired(&self, now: Time) -> bool {
        now.ms_since(self.failed_at) >= EXPIRY_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Health::{Degraded, Failing, Good};

    #[test]
    fn the_verdict_follows_recent_work() {
        // Each phase: samples, seconds between them, successes and failures in each.
        for (phases, expected) in [
            (&[(2, 5, 0, 1)][..], Good),
            (&[(3, 5, 0, 1)], Failing),
            (&[(3, 300, 0, 1)], Failing),
            (&[(20, 5, 100, 1)], Good),
            (&[(20, 5, 80, 20)], Degraded),
            (&[(20, 5, 10, 10)], Failing),
            (&[(20, 5, 100, 0), (4, 5, 0, 100)], Failing),
            (&[(20, 5, 0, 100), (6, 5, 100, 0)], Good),
            (&[(20, 5, 0, 100), (20, 5, 60, 40)], Failing),
            (&[(20, 5, 80, 20), (20, 5, 93, 7)], Degraded),
            (&[(20, 5, 93, 7)], Good),
            (&[(20, 60, 0, 1), (8, 60, 1, 0)], Good),
            (&[(20, 5, 0, 100), (100, 5, 0, 0)], Failing),
            (&[(20, 5, 0, 100), (1, -3600, 100, 0), (7, 5, 100, 0)], Good),
        ] {
            let mut judge = Judge::default();
            let mut now = 10_000;
            for &(samples, seconds, succeeded, failed) in phases {
                for _ in 0..samples {
                    now += seconds;
                    judge.add(Time::from_secs(now), Outcomes { succeeded, failed });
                }
            }
            assert_eq!(judge.health(), expected, "{phases:?}");
        }
    }

    #[test]
    fn only_faults_of_the_server_are_failures() {
        let failures: Vec<u16> =
            [200, 404, 429, 500, 501, 502, 503, 505].into_iter().filter(|it| is_failure(*it)).collect();
        assert_eq!(failures, [500, 502, 503]);
    }
}
