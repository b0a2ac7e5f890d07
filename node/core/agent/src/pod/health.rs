//! Detects degraded running Pods: a container is throttled by its CPU limit, fails requests or has lost a broker.
//!
//! Problems are summed per minute. Once they pass a threshold, the agent records an event and sets a condition. The
//! condition stays true until several consecutive minutes were healthy, so an intermittent problem is reported once.

use dhow_health::work::{self, Work};
use dhow_types::Time;

use super::PodRun;
use super::outcomes::Refusals;
use crate::container::ContainerRole;
use crate::message::{ContainerRef, Degradation, EventKind, Out};
use crate::status::ConditionReason;

/// Stands before the names of our conditions.
const DOMAIN: &str = "dhow.dev/";
pub(crate) const THROTTLED: &str = "dhow.dev/CPUThrottled";
pub(crate) const FAILING: &str = "dhow.dev/RequestsFailing";
pub(crate) const UNSUBSCRIBED: &str = "dhow.dev/SubscriptionLost";
pub(crate) const SET_ASIDE: &str = "dhow.dev/MessagesSetAside";
pub(crate) const OUTSIDE_VOLUMES: &str = "dhow.dev/FilesOutsideVolumes";

/// What is counted together, and how often a status is written for it.
const MINUTE_MS: u64 = 60_000;
/// The share of a minute that a container may be held back before that is told: a quarter, as in the alert
/// `CPUThrottlingHigh` that many clusters have.
const THROTTLED_PERCENT_MIN: u64 = 25;
/// How many good minutes in a row end a trouble.
const GOOD_MINUTES: u32 = 5;

/// One kind of problem of a container.
#[derive(Clone, Debug)]
pub(crate) struct ContainerProblem {
    condition: &'static str,
    /// What it suffered last.
    strain: Degradation,
    /// What it suffered in this minute: milliseconds, requests or samples.
    count: u64,
    good_minutes: u32,
    /// What the condition says of it, once it was worth telling.
    told: Option<ConditionReason>,
}

impl ContainerProblem {
    /// What is to be said of this minute; `None` if it is a good one.
    fn why(&self, container: &str) -> Option<ConditionReason> {
        let count = self.count;
        match &self.strain {
            Degradation::Throttled { .. } => {
                let percent = (count * 100 / MINUTE_MS).min(100);
                // In tens: a difference that tells nothing is worth no write.
                let about = (percent + 5) / 10 * 10;
                let message = format!("Container {container} was throttled by its CPU limit for {about}% of a minute");
                (percent >= THROTTLED_PERCENT_MIN).then_some(ConditionReason { reason: "CPULimit", message })
            }
            Degradation::Unsubscribed { why } => {
                let message = format!("Container {container} could not receive messages from {why}");
                (count > 0).then_some(ConditionReason { reason: "BrokerUnavailable", message })
            }
            Degradation::SetAside { messages } => {
                let message = format!("Container {container} has set aside {messages}");
                (count > 0).then_some(ConditionReason { reason: "HandlerFailed", message })
            }
            Degradation::Worked { .. }
            | Degradation::Unconfirmed { .. }
            | Degradation::WroteOutsideVolumes { .. }
            | Degradation::WroteUnsavedStores { .. }
            | Degradation::MissedWorkingDir { .. }
            | Degradation::Stuck { .. }
            | Degradation::Connected { .. } => None,
            Degradation::Unanswered { fault, .. } => {
                let requests = if count == 1 { "request" } else { "requests" };
                let last = &fault.message;
                let message = format!(
                    "Container {container} failed to handle {count} {requests} in one minute, last error: {last}"
                );
                (count > 0).then_some(ConditionReason { reason: fault.reason.as_str(), message })
            }
        }
    }

    /// Begins a new minute. Gives whether the trouble goes on.
    fn end_minute(&mut self, container: &str) -> bool {
        match self.why(container) {
            Some(why) => (self.told, self.good_minutes) = (Some(why), 0),
            None => self.good_minutes += 1,
        }
        self.count = 0;
        // These two are states, which are not intermittent.
        let is_state = [UNSUBSCRIBED, SET_ASIDE].contains(&self.condition);
        self.good_minutes < if self.told.is_some() && !is_state { GOOD_MINUTES } else { 1 }
    }
}

impl PodRun {
    /// Records a problem that a container had in the last few seconds.
    pub(super) fn degraded(&mut self, now: Time, at: &ContainerRef, strain: Degradation, out: &mut Vec<Out>) {
        let Some(at) = self.find(at, |_| true).filter(|_| self.ending().is_none()) else { return };
        self.judged_at.get_or_insert(now + MINUTE_MS);
        let (condition, amount) = match &strain {
            // Other containers do not matter, because a host port also reaches a Pod that is not ready.
            Degradation::Worked { work: Work::Requests, outcomes, first_failure, .. }
                if outcomes.failed > 0
                    && self.containers[at].serving_since.is_none_or(|since| *first_failure <= Some(since)) =>
            {
                return;
            }
            Degradation::Worked { work, outcomes, error, .. } => {
                return self.worked(now, at, *work, *outcomes, error.clone());
            }
            &Degradation::Connected { outcomes, first_refusal, port, has_listener, is_handler, ref error } => {
                let refusals = Refusals { first: first_refusal, port, has_listener, is_handler, error: error.clone() };
                return self.connected(now, at, outcomes, refusals, out);
            }
            Degradation::Unconfirmed { verdict } => return self.note_doubt(now, at, *verdict),
            Degradation::WroteOutsideVolumes { folders } => {
                self.containers[at].unsaved_folders = Some(folders.as_str().into());
                return self.report.touch(now);
            }
            Degradation::WroteUnsavedStores { stores } => {
                self.containers[at].unsaved_stores = Some(stores.as_str().into());
                return self.report.touch(now);
            }
            Degradation::MissedWorkingDir { message, is_warning } => {
                let kind = if *is_warning { EventKind::Warning } else { EventKind::Normal };
                let message = format!("In container {}, {message}", self.containers[at].name);
                return self.event(now, Some(at), kind, "AmbiguousWorkingDir", message, out);
            }
            Degradation::Stuck { verdict, function } => {
                return self.note_stuck(now, at, *verdict, function.clone(), out);
            }
            Degradation::Throttled { ms } => (THROTTLED, *ms),
            Degradation::Unanswered { requests, .. } => (FAILING, *requests),
            Degradation::Unsubscribed { .. } => (UNSUBSCRIBED, 1),
            Degradation::SetAside { .. } => (SET_ASIDE, 1),
        };
        let container = &mut self.containers[at];
        let known = container.troubles.iter().position(|trouble| trouble.condition == condition);
        let known = known.unwrap_or_else(|| {
            let new = ContainerProblem { condition, strain: strain.clone(), count: 0, good_minutes: 0, told: None };
            container.troubles.push(new);
            container.troubles.len() - 1
        });
        let trouble = &mut container.troubles[known];
        trouble.count += amount;
        trouble.strain = strain;
        if trouble.told.is_some() {
            // The end of the minute is soon enough for what else there is to say.
            return;
        }
        trouble.told = trouble.why(&container.name);
        if let Some(ConditionReason { message, .. }) = trouble.told.clone() {
            self.event(now, Some(at), EventKind::Warning, condition.trim_start_matches(DOMAIN), message, out);
            self.report.touch(now);
        }
    }

    /// Evaluates the minute that just ended.
    pub(super) fn evaluate_problems(&mut self, now: Time) {
        if self.judged_at.is_none() || !self.due(self.judged_at, now) {
            return;
        }
        if self.containers.iter().flat_map(|container| &container.troubles).any(|trouble| trouble.told.is_some()) {
            self.report.touch(now);
        }
        for container in &mut self.containers {
            container.troubles.retain_mut(|trouble| trouble.end_minute(&container.name));
        }
        self.expire_verdicts(now);
        let go_on = !self.watched.is_empty()
            || self.has_expiring_doubt()
            || self.containers.iter().any(|container| !container.troubles.is_empty());
        self.judged_at = go_on.then_some(now + MINUTE_MS);
        self.due(self.judged_at, now);
    }

    /// Describes the stores and the files outside volumes, each of the first container that has any, apart from debug
    /// containers.
    pub(crate) fn unsaved_files(&self) -> Option<ConditionReason> {
        let containers = || self.containers.iter().filter(|it| it.part != ContainerRole::Ephemeral);
        let stores = containers().find_map(|container| {
            let name = &container.name;
            let stores = container.unsaved_stores.as_ref()?;
            let message = format!("Container {name} has written to {stores}, and mounts no volume named `default`");
            Some(ConditionReason { reason: "NoStoreVolume", message })
        });
        let files = containers().find_map(|container| {
            let name = &container.name;
            let folders = container.unsaved_folders.as_ref()?;
            let message = format!("Container {name} has written files in {folders}, where no volume is mounted");
            Some(ConditionReason { reason: "NoVolume", message })
        });
        stores.into_iter().chain(files).reduce(|one, other| ConditionReason {
            reason: one.reason,
            message: format!("{}; {}", one.message, other.message),
        })
    }

    /// Why this condition holds, if it does: what is told of all containers.
    pub(crate) fn trouble(&self, condition: &str) -> Option<ConditionReason> {
        if condition == work::CONDITION {
            return self.failing_work();
        }
        let troubles = self.containers.iter().flat_map(|container| &container.troubles);
        let told = troubles.filter(|trouble| trouble.condition == condition).filter_map(|trouble| trouble.told.clone());
        told.reduce(|one, other| ConditionReason {
            reason: one.reason,
            message: format!("{}; {}", one.message, other.message),
        })
    }
}
