//! Judges whether the work of a Pod succeeds. Its status is written only when the verdict changes.
//!
//! Requests and connections fail by a Pod's fault only while it is ready. A sample covers several seconds, so it is
//! judged by the time of its first failure, not by the time of its arrival.

use std::sync::Arc;

use dhow_health::phrase;
use dhow_health::work::{Judge, Outcomes, Work, callee};
use dhow_health::{Health, start};
use dhow_types::Time;

use super::PodRun;
use crate::container::{ContainerStep, Halt};
use crate::k8s::Container;
use crate::status::ConditionReason;
use crate::{EventKind, Out};

/// One kind of work of one container, from a failure until the verdict expires.
#[derive(Clone, Debug)]
pub(crate) struct WatchedWork {
    container: Arc<str>,
    work: Work,
    judge: Judge,
    last_error: String,
    /// The counts and the error at the last change of the verdict or of the failing callee, and the time of that.
    message: String,
    told_at: Time,
}

/// The refused connections of one sample. See [`crate::Degradation::Connected`].
pub(super) struct Refusals {
    pub(super) first: Option<Time>,
    pub(super) port: u16,
    pub(super) has_listener: bool,
    pub(super) is_handler: bool,
    pub(super) error: String,
}

/// The shortest time between two writes that only name another callee.
const RETELL_MS: u64 = 30_000;
/// The shortest time between two events about ports that a Pod does not offer.
const UNSERVED_EVERY_MS: u64 = 60_000;

impl WatchedWork {
    fn health(&self) -> Health {
        self.judge.health().min(if self.work.is_outgoing() { Health::Degraded } else { Health::Failing })
    }
}

impl PodRun {
    /// Records the work that a container has finished in the last few seconds.
    pub(super) fn worked(&mut self, now: Time, at: usize, work: Work, outcomes: Outcomes, error: String) {
        // A program that starts may wait for others.
        let outcomes = match work {
            _ if !work.is_outgoing() => outcomes,
            _ if outcomes.succeeded > 0 || self.serving_since.is_none() => return self.forget_calls(now, at, work),
            _ => Outcomes { succeeded: 0, failed: 1 },
        };
        let container = &self.containers[at].name;
        let known = self.watched.iter().position(|it| it.work == work && it.container == *container);
        if known.is_none() && outcomes.failed == 0 {
            return;
        }
        let known = known.unwrap_or_else(|| {
            let container = container.clone();
            let (judge, last_error, message) = Default::default();
            self.watched.push(WatchedWork { container, work, judge, last_error, message, told_at: now });
            self.watched.len() - 1
        });
        let watched = &mut self.watched[known];
        if outcomes.failed > 0 {
            watched.last_error = error;
        }
        let before = watched.judge.health();
        watched.judge.add(now, outcomes);
        let is_outdated = before != Health::Good
            && callee(&watched.message) != callee(&watched.last_error)
            && now.ms_since(watched.told_at) >= RETELL_MS;
        if watched.judge.health() != before || is_outdated {
            watched.told_at = now;
            let recent = watched.judge.recent();
            let error = &watched.last_error;
            let share = format!("{} of {} when this was reported", recent.failed, recent.total());
            let noun = work.noun();
            let named = phrase::Container(container);
            watched.message = match work {
                Work::Calls | Work::Dials => format!("All {noun} of {named} failed, last error: {error}"),
                Work::Connections => format!("The Pod keeps failing {noun} ({share}), last error: {error}"),
                _ => format!("The {named} keeps failing {noun} ({share}), last error: {error}"),
            };
            self.report.touch(now);
        }
    }

    /// Outgoing work counts as failing only while none succeeds.
    fn forget_calls(&mut self, now: Time, at: usize, work: Work) {
        let name = &self.containers[at].name;
        let known = self.watched.iter().position(|it| it.work == work && it.container == *name);
        if known.is_some_and(|known| self.watched.remove(known).health() != Health::Good) {
            self.report.touch(now);
        }
    }

    /// A refusal is the fault of a ready Pod that declares the port. One that declares none must at least listen on it.
    /// Any other refusal may be the client's fault, so it gets an event and no verdict.
    pub(super) fn connected(
        &mut self,
        now: Time,
        at: usize,
        outcomes: Outcomes,
        refusals: Refusals,
        out: &mut Vec<Out>,
    ) {
        let Refusals { first, port, has_listener, is_handler, error } = refusals;
        let containers = || self.pod.spec.iter().flat_map(|spec| &spec.containers);
        let owner = containers().find(|it| it.ports.iter().flatten().any(|it| it.container_port == i32::from(port)));
        let declares_none = containers().all(|it| it.ports.iter().flatten().next().is_none());
        let is_offered = owner.is_some() || (declares_none && has_listener);
        let is_probed = |it: &Container| it.readiness_probe.is_some() || it.startup_probe.is_some();
        // Without a probe, a container has as long to open each port as any step of a start may take.
        let run = owner.and_then(|owner| self.containers.iter().position(|it| *it.name == *owner.name));
        let opened = run.and_then(|run| self.containers[run].listening_since(port));
        let had_listened = opened.is_some_and(|since| first > Some(since));
        let grace_ms = if has_listener || had_listened || owner.is_some_and(is_probed) { 0 } else { start::STEP_MS };
        if outcomes.failed == 0 || (is_offered && self.had_served(grace_ms, first)) {
            self.worked(now, at, Work::Connections, outcomes, error);
        } else if let Some(run) = run.filter(|_| opened.is_none() && self.had_served(0, first)) {
            self.await_port(now, run, port);
        } else if !is_offered {
            let has_fixed_ports = is_handler && self.serving().count() == 1;
            let grace_ms = if has_fixed_ports { 0 } else { start::STEP_MS };
            let is_due = self.unserved_told_at.is_none_or(|told| now.ms_since(told) >= UNSERVED_EVERY_MS);
            if is_due && self.had_served(grace_ms, first) {
                self.unserved_told_at = Some(now);
                let message = format!("A connection to the Pod was refused: {error}");
                self.event(now, None, EventKind::Warning, "PortNotServed", message, out);
            }
        }
    }

    /// Whether the Pod had been serving for more than `ms` at the time of a failure, and has been ever since.
    fn had_served(&self, ms: u64, failure: Option<Time>) -> bool {
        self.serving_since.zip(failure).is_some_and(|(since, failure)| failure > since + ms)
    }

    /// Notes when the Pod begins and ceases to serve, and ends the verdicts on runs that are over.
    pub(super) fn track_serving(&mut self, now: Time) {
        for container in &mut self.containers {
            let serves = container.ready() && matches!(container.step, ContainerStep::Running { halt: Halt::No, .. });
            container.serving_since = serves.then(|| container.serving_since.unwrap_or(now));
        }
        let serves = self.all_ready() && self.serving().all(|it| it.serving_since.is_some());
        self.serving_since = serves.then(|| self.serving_since.unwrap_or(now));
        let before = self.watched.len();
        self.watched.retain(|watched| match watched.work {
            Work::Connections => serves,
            _ => self.containers.iter().any(|it| it.name == watched.container && it.exists()),
        });
        if self.watched.len() < before {
            self.report.touch(now);
        }
    }

    pub(super) fn expire_verdicts(&mut self, now: Time) {
        if self.watched.iter().any(|it| it.judge.has_expired(now) && it.judge.health() != Health::Good) {
            self.report.touch(now);
        }
        self.watched.retain(|it| !it.judge.has_expired(now));
    }

    /// Returns the worst verdict, unless all are good.
    pub(crate) fn failing_work(&self) -> Option<ConditionReason> {
        let worst = self.watched.iter().max_by_key(|it| (it.health(), !it.work.is_outgoing()))?;
        Some(ConditionReason { reason: worst.work.reason(worst.health())?, message: worst.message.clone() })
    }
}
