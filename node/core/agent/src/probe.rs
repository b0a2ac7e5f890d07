//! Schedules probes and evaluates their results.

use std::sync::Arc;

use dhow_types::Time;

use crate::k8s::{Container, Probe};
use crate::message::{ProbeKind, ProbeOutcome};

/// The first wait of a readiness or startup probe that has not succeeded yet. A Wasm program needs milliseconds, not
/// a period, until it listens: it is asked soon again, at growing distances, until the period is reached. Of these
/// questions, one a period counts as a failure.
const EAGER_FIRST_MS: u64 = 20;
/// What fails before is not counted at all: the program has hardly begun.
const UNCOUNTED_MS: u64 = 1000;

/// One probe of one attempt of a container.
#[derive(Clone, Debug)]
pub(crate) struct ProbeRun {
    pub(crate) kind: ProbeKind,
    pub(crate) probe: Arc<Probe>,
    next: Time,
    in_flight: bool,
    eager_ms: Option<u64>,
    /// While it is asked early: from when on a failure counts.
    counts_from: Time,
    successes: u32,
    failures: u32,
    /// What the thresholds say; `None` until one of them is reached.
    pub(crate) verdict: Option<bool>,
}

/// What an answer changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeFinding {
    /// Nothing.
    Same,
    /// An early question that does not count.
    Early,
    /// A failure that the user should see; the verdict may have changed to `false`.
    Failed(String),
    /// The verdict changed to `true`.
    Passed,
}

impl ProbeRun {
    /// The probes of a container that began at `started`.
    pub(crate) fn of(container: &Container, started: Time) -> Vec<ProbeRun> {
        let list = [
            (ProbeKind::Startup, &container.startup_probe),
            (ProbeKind::Readiness, &container.readiness_probe),
            (ProbeKind::Liveness, &container.liveness_probe),
        ];
        let run = |(kind, probe): (ProbeKind, &Option<Arc<Probe>>)| {
            let probe = probe.as_ref()?;
            let first = started + seconds(probe.initial_delay_seconds, 0) * 1000;
            Some(ProbeRun {
                kind,
                next: first,
                counts_from: first + UNCOUNTED_MS,
                in_flight: false,
                eager_ms: (kind != ProbeKind::Liveness).then_some(EAGER_FIRST_MS),
                successes: 0,
                failures: 0,
                verdict: None,
                probe: probe.clone(),
            })
        };
        list.into_iter().filter_map(run).collect()
    }

    pub(crate) fn timers(&mut self) -> [&mut Time; 2] {
        [&mut self.next, &mut self.counts_from]
    }

    /// How long one question may take.
    pub(crate) fn timeout_ms(&self) -> u64 {
        seconds(self.probe.timeout_seconds, 1).max(1) * 1000
    }

    /// When it is to be asked next, unless an answer is awaited.
    pub(crate) fn due(&self) -> Option<Time> {
        (!self.in_flight).then_some(self.next)
    }

    /// It is asked now.
    pub(crate) fn ask(&mut self, now: Time) {
        self.in_flight = true;
        self.next = now + self.period_ms();
    }

    /// It answered.
    pub(crate) fn answer(&mut self, now: Time, outcome: ProbeOutcome) -> ProbeFinding {
        self.in_flight = false;
        match outcome {
            ProbeOutcome::Success | ProbeOutcome::Warning(_) => {
                self.failures = 0;
                self.successes = self.successes.saturating_add(1);
                self.eager_ms = None;
                if self.verdict == Some(true) || self.successes < threshold(self.probe.success_threshold, 1) {
                    return ProbeFinding::Same;
                }
                self.verdict = Some(true);
                ProbeFinding::Passed
            }
            ProbeOutcome::Failure(why) => {
                self.successes = 0;
                if let Some(eager) = self.eager_ms {
                    let counts = now >= self.counts_from;
                    if counts {
                        self.counts_from = now + self.period_ms();
                    }
                    self.next = self.counts_from.min(now + eager);
                    // A refused connection costs the program nothing, and doubling could double the time until it is ready.
                    let is_cheap = self.kind == ProbeKind::Readiness && self.probe.tcp_socket.is_some();
                    let growth = if is_cheap { eager / 5 } else { eager };
                    self.eager_ms = (eager < self.period_ms()).then_some(eager + growth);
                    if !counts {
                        return ProbeFinding::Early;
                    }
                }
                self.failures = self.failures.saturating_add(1);
                if self.failures >= threshold(self.probe.failure_threshold, 3) {
                    self.verdict = Some(false);
                }
                ProbeFinding::Failed(why)
            }
        }
    }

    /// Whether enough failures came together to act.
    pub(crate) fn failed(&self) -> bool {
        self.verdict == Some(false)
    }

    fn period_ms(&self) -> u64 {
        seconds(self.probe.period_seconds, 10).max(1) * 1000
    }
}

fn seconds(value: Option<i32>, default: u64) -> u64 {
    value.map_or(default, |s| u64::try_from(s).unwrap_or(0))
}

fn threshold(value: Option<i32>, default: u32) -> u32 {
    value.map_or(default, |n| u32::try_from(n).unwrap_or(0)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(kind: ProbeKind, probe: Probe) -> ProbeRun {
        let mut container = Container::default();
        match kind {
            ProbeKind::Startup => container.startup_probe = Some(probe.into()),
            ProbeKind::Readiness => container.readiness_probe = Some(probe.into()),
            ProbeKind::Liveness => container.liveness_probe = Some(probe.into()),
        }
        ProbeRun::of(&container, Time::from_secs(100)).remove(0)
    }

    #[test]
    fn a_liveness_probe_fails_at_its_threshold_and_a_success_starts_over() {
        let mut p = run(
            ProbeKind::Liveness,
            Probe {
                failure_threshold: Some(2),
                period_seconds: Some(5),
                initial_delay_seconds: Some(3),
                ..Probe::default()
            },
        );
        assert_eq!(p.due(), Some(Time::from_secs(103)));
        let bad = || ProbeOutcome::Failure("no".into());
        let mut now = Time::from_secs(103);
        for (outcome, failed) in [(bad(), false), (ProbeOutcome::Success, false), (bad(), false), (bad(), true)] {
            p.ask(now);
            assert_eq!(p.due(), None);
            p.answer(now, outcome);
            assert_eq!(p.failed(), failed);
            now = now + 5000;
            assert_eq!(p.due(), Some(now));
        }
    }

    #[test]
    fn of_early_questions_one_a_period_counts_and_one_that_hangs_does() {
        let probe = || Probe { period_seconds: Some(10), failure_threshold: Some(2), ..Probe::default() };
        // How long an answer takes, and when failures are counted.
        for (answer_ms, counted_ms) in [(0, [1_000, 11_000]), (5_000, [5_000, 15_060])] {
            let mut p = run(ProbeKind::Startup, probe());
            let start = Time::from_secs(100);
            let mut counted = Vec::new();
            while !p.failed() {
                let asked = p.due().unwrap();
                assert!(asked.ms_since(start) < 60_000, "the probe never fails");
                p.ask(asked);
                let now = asked + answer_ms;
                if p.answer(now, ProbeOutcome::Failure("no".into())) != ProbeFinding::Early {
                    counted.push(now.ms_since(start));
                }
            }
            assert_eq!(counted, counted_ms, "{answer_ms}");
        }
    }

    #[test]
    fn an_open_port_is_noticed_within_a_quarter_of_the_start() {
        let mut p = run(ProbeKind::Readiness, Probe { tcp_socket: Some(Default::default()), ..Probe::default() });
        let started = p.due().unwrap();
        while let Some(now) = p.due().filter(|now| now.ms_since(started) < 10_000) {
            p.ask(now);
            p.answer(now, ProbeOutcome::Failure("refused".into()));
            assert!(p.due().unwrap().ms_since(now) <= EAGER_FIRST_MS + now.ms_since(started) / 4);
        }
    }

    #[test]
    fn a_readiness_probe_asks_soon_again_before_its_first_success() {
        let mut p = run(ProbeKind::Readiness, Probe { period_seconds: Some(1), ..Probe::default() });
        let mut now = Time::from_secs(100);
        let mut waits = Vec::new();
        loop {
            p.ask(now);
            let finding = p.answer(now, ProbeOutcome::Failure("refused".into()));
            let next = p.due().unwrap();
            waits.push(next.ms_since(now));
            assert!(waits.len() < 100, "no failure is ever counted");
            now = next;
            if finding != ProbeFinding::Early {
                assert_eq!(finding, ProbeFinding::Failed("refused".into()));
                break;
            }
        }
        assert_eq!(waits, [20, 40, 80, 160, 320, 380, 1000]);
        p.ask(now);
        assert_eq!(p.answer(now, ProbeOutcome::Success), ProbeFinding::Passed);
        for verdict in [Some(true), Some(true), Some(false)] {
            p.ask(now);
            assert!(matches!(p.answer(now, ProbeOutcome::Failure("x".into())), ProbeFinding::Failed(_)));
            assert_eq!(p.verdict, verdict);
        }
    }
}
