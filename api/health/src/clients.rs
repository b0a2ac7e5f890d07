//! Defines the condition of a Pod whose node cannot confirm that clients are served, and judges abandoned requests.
//!
//! A node cannot tell a cancelled long poll from a request that takes too long. Only a change is therefore a warning.

use crate::work::{self, Outcomes};
use dhow_types::Time;

/// The Pod condition that is present while the node has a [`Doubt`].
pub const CONDITION: &str = "dhow.dev/ServingUnconfirmed";

/// The fewest requests from which a share says anything.
const REQUESTS_MIN: u64 = 10;
/// Shares of abandoned requests, in percent. A verdict ends at half of [`FREQUENT`].
const RARE: u64 = 2;
const FREQUENT: u64 = 50;
const NEARLY_ALL: u64 = 90;
/// The samples with abandoned requests that a warning needs. Clients that all leave at one moment cause only one.
const SAMPLES_MIN: u32 = 3;
/// The samples with answered requests that show what is usual. The visit of one page is not enough.
const HISTORY_MIN: u64 = 4;
/// The factor by which the abandoned requests of a sample must exceed the usual number. When only the other requests stop,
/// long polls reach a high share, but not a higher number.
const JUMP_MIN: u64 = 5;

/// The reasons of [`CONDITION`]. The greatest is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// No connection so far was plain HTTP/1.
    Unmeasured,
    /// Many clients leave before their response ends, which may be normal for the workload.
    RequestsAbandoned,
    /// The same, although the workload used to answer in time.
    ClientsGiveUp,
    /// A ready container has not listened on any of its declared ports.
    NotListening,
}

impl Doubt {
    pub fn reason(self) -> &'static str {
        match self {
            Self::Unmeasured => "Unmeasured",
            Self::RequestsAbandoned => "RequestsAbandoned",
            Self::ClientsGiveUp => "ClientsGiveUp",
            Self::NotListening => "NotListening",
        }
    }

    pub fn of_reason(reason: &str) -> Option<Self> {
        let all = [Self::Unmeasured, Self::RequestsAbandoned, Self::ClientsGiveUp, Self::NotListening];
        all.into_iter().find(|doubt| doubt.reason() == reason)
    }
}

/// Judges the abandoned requests of one run of a container. In its [`Outcomes`], exactly those count as failed.
#[derive(Clone, Debug, Default)]
pub struct AbandonmentJudge {
    /// The workload's requests before this run.
    predecessors: Outcomes,
    /// The requests of this run, apart from those of unusual times.
    usual: Outcomes,
    /// The samples of `usual` in which a request was answered.
    answering_samples: u64,
    /// The abandoned requests of the last of those samples. If the server has stopped answering, it did so there.
    abandoned_at_onset: u64,
    /// Whether abandoned requests have ever been rare in this run. It is then no longer compared with its predecessors.
    has_done_well: bool,
    window: work::Judge,
    is_frequent: bool,
    /// The samples with abandoned requests since their share became unusual.
    unusual_samples: u32,
}

impl AbandonmentJudge {
    pub fn after(predecessors: Outcomes) -> Self {
        Self { predecessors, ..Self::default() }
    }

    /// Adds the requests that have ended since the previous sample.
    pub fn add(&mut self, now: Time, sample: Outcomes) {
        self.window.add(now, sample);
        let recent = self.window.recent();
        self.is_frequent = reaches(recent, if self.is_frequent { FREQUENT / 2 } else { FREQUENT });
        if self.unusual_samples > 0 {
            self.unusual_samples =
                if self.is_frequent { self.unusual_samples + u32::from(sample.failed > 0) } else { 0 };
            return;
        }
        self.usual = self.usual.plus(sample);
        if sample.succeeded > 0 {
            self.answering_samples += 1;
            self.abandoned_at_onset = sample.failed;
        }
        // Without an answer among the recent requests, that sample is an earlier one.
        let onset = if recent.succeeded == 0 { self.abandoned_at_onset } else { 0 };
        let earlier = self.usual.minus(recent);
        let before_onset = earlier.minus(Outcomes { succeeded: 0, failed: onset });
        let is_rare = |history: Outcomes| history.total() >= REQUESTS_MIN && !reaches(history, RARE);
        self.has_done_well |= is_rare(earlier);
        let has_jumped = reaches(recent, FREQUENT) && is_rare(self.predecessors) && !self.has_done_well;
        let has_stopped_answering = reaches(recent, NEARLY_ALL)
            && is_rare(before_onset)
            && self.answering_samples >= HISTORY_MIN
            && sample.failed * self.answering_samples > earlier.failed * JUMP_MIN;
        if has_jumped || has_stopped_answering {
            self.usual = before_onset;
            self.abandoned_at_onset = 0;
            self.unusual_samples = 1;
        }
    }

    /// Returns the verdict, with the recent share of abandoned requests in percent.
    pub fn verdict(&self) -> Option<(Doubt, u64)> {
        let recent = self.window.recent();
        let doubt = if self.unusual_samples >= SAMPLES_MIN { Doubt::ClientsGiveUp } else { Doubt::RequestsAbandoned };
        self.is_frequent.then(|| (doubt, recent.failed * 100 / recent.total()))
    }
}

fn reaches(requests: Outcomes, percent: u64) -> bool {
    requests.total() >= REQUESTS_MIN && requests.failed * 100 >= requests.total() * percent
}

#[cfg(test)]
mod tests {
    use super::*;
    use Doubt::{ClientsGiveUp, RequestsAbandoned};

    #[test]
    fn only_a_change_in_abandoned_requests_is_a_warning() {
        // The answered and abandoned requests of earlier Pods. Each phase: samples, and those counts in each.
        for (why, (succeeded, failed), phases, expected) in [
            ("long polls", (0, 0), &[(50, 0, 20)][..], Some((RequestsAbandoned, 100))),
            ("long polls after a rollout", (50, 900), &[(50, 0, 20)], Some((RequestsAbandoned, 100))),
            ("long polls beside pages", (0, 0), &[(50, 20, 5), (50, 0, 5)], Some((RequestsAbandoned, 100))),
            ("a page, and then its long polls", (0, 0), &[(2, 30, 0), (50, 0, 1)], Some((RequestsAbandoned, 100))),
            ("pages stop, and long polls go on", (0, 0), &[(50, 99, 1), (50, 0, 1)], Some((RequestsAbandoned, 100))),
            ("a rollout while only long polls go on", (900, 30), &[(50, 0, 20)], Some((RequestsAbandoned, 100))),
            ("streams end, polls go on", (0, 0), &[(20, 5, 0), (1, 5, 20), (50, 0, 1)], Some((RequestsAbandoned, 100))),
            ("a new version hangs at once", (900, 0), &[(1, 20, 2), (30, 0, 2)], Some((ClientsGiveUp, 100))),
            ("a busy server hangs", (0, 0), &[(50, 99, 1), (9, 0, 100)], Some((ClientsGiveUp, 100))),
            ("a quiet server hangs", (0, 0), &[(12, 1, 0), (12, 0, 1)], Some((ClientsGiveUp, 100))),
            ("a new one, within a sample", (0, 0), &[(5, 4, 0), (1, 3, 1), (24, 0, 2)], Some((ClientsGiveUp, 100))),
            ("a new and busy one", (0, 0), &[(9, 99, 1), (1, 80, 90), (9, 0, 100)], Some((ClientsGiveUp, 100))),
            ("some clients cancel", (900, 0), &[(50, 20, 0), (50, 14, 6)], None),
            ("half of them cancel", (900, 0), &[(50, 20, 0), (50, 10, 10)], Some((RequestsAbandoned, 50))),
            ("all streams end at once", (0, 0), &[(50, 1, 0), (1, 0, 500), (50, 0, 0)], Some((RequestsAbandoned, 99))),
            ("too few to judge", (900, 0), &[(9, 0, 1)], None),
            ("a slower version", (900, 9), &[(3, 8, 12)], Some((ClientsGiveUp, 60))),
            ("it has become slow", (0, 0), &[(4, 10, 0), (500, 0, 20)], Some((ClientsGiveUp, 100))),
            ("it recovers", (0, 0), &[(9, 10, 0), (50, 0, 20), (6, 20, 0)], None),
            ("and relapses", (0, 0), &[(9, 10, 0), (50, 0, 20), (20, 20, 0), (9, 0, 20)], Some((ClientsGiveUp, 100))),
        ] {
            let mut judge = AbandonmentJudge::after(Outcomes { succeeded, failed });
            let mut now = Time::from_secs(0);
            for &(samples, succeeded, failed) in phases {
                for _ in 0..samples {
                    now = now + 5_000;
                    judge.add(now, Outcomes { succeeded, failed });
                }
            }
            assert_eq!(judge.verdict(), expected, "{why}");
        }
    }
}
