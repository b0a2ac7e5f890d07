//! Computes a Pod's `status` and decides when to write it.

use std::borrow::Cow;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

use dhow_health::work;
use dhow_types::{IpPair, Time};

use crate::agent::Config;
use crate::backoff::Backoff;
use crate::container::{ContainerRun, ContainerStep, Terminated, container_id};
use crate::k8s::{PodCondition, PodStatus};
use crate::message::Written;
use crate::pod::{PodRun, health, resize};
use form::{Address, ConditionStatus, ContainerStatus, Entry, LastState, State, Status};

pub(crate) mod form;

/// How much longer an intermediate status may wait for each pod that has something to write, and at most: when a
/// thousand pods start together, "is being created" would take half of the API server's time and be old when it is
/// there.
const WAIT_PER_POD_MS: u64 = 10;
const WAIT_MAX_MS: u64 = 10_000;

/// When the status is to be written, and whether a write is under way. Whatever changes meanwhile goes into the next
/// one.
#[derive(Clone, Debug)]
pub(crate) struct StatusReport {
    due: Option<Time>,
    /// When to write what can wait for company.
    due_later: Option<Time>,
    in_flight: bool,
    gone: bool,
    retry: Option<Time>,
    backoff: Backoff,
    /// Of the status that the API server has; the text itself would cost kilobytes a pod.
    written: Option<u64>,
    writing: u64,
}

impl StatusReport {
    pub(crate) fn new() -> Self {
        Self {
            due: None,
            due_later: None,
            in_flight: false,
            gone: false,
            retry: None,
            backoff: Backoff::writes(),
            written: None,
            writing: 0,
        }
    }

    /// Something changed that is to be written at `at`.
    pub(crate) fn touch(&mut self, at: Time) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Something changed that is to be written at `at`, or later if many others wait: it will soon be overtaken.
    pub(crate) fn touch_later(&mut self, at: Time) {
        self.due_later = Some(self.due_later.map_or(at, |due| due.min(at)));
    }

    pub(crate) fn timers(&mut self) -> impl Iterator<Item = &mut Time> {
        [&mut self.due, &mut self.due_later, &mut self.retry].into_iter().flatten()
    }

    /// Moves a pending write forward to `at`.
    pub(crate) fn expedite(&mut self, at: Time) {
        if self.due.is_some() || self.due_later.is_some() {
            self.touch(at);
        }
    }

    /// When to write, unless there is nothing to write or a write is under way; `waiting` is how many pods have
    /// something to write.
    pub(crate) fn due(&self, waiting: usize) -> Option<Time> {
        let wait_ms = (waiting as u64).saturating_mul(WAIT_PER_POD_MS).min(WAIT_MAX_MS);
        let later = self.due_later.map(|at| at + wait_ms);
        let due = self.due.into_iter().chain(later).min().filter(|_| !self.in_flight && !self.gone)?;
        Some(self.retry.map_or(due, |retry| due.max(retry)))
    }

    /// Whether the API server has a status of this agent.
    pub(crate) fn told(&self) -> bool {
        self.written.is_some()
    }

    /// Whether all there was to write is written.
    pub(crate) fn settled(&self) -> bool {
        self.gone || (self.due.is_none() && self.due_later.is_none() && !self.in_flight)
    }

    /// A write of `status` begins, unless the API server has just that.
    pub(crate) fn begin(&mut self, status: &str) -> bool {
        let mut hasher = DefaultHasher::new();
        status.hash(&mut hasher);
        self.writing = hasher.finish();
        self.due = None;
        self.due_later = None;
        self.in_flight = self.written != Some(self.writing);
        self.in_flight
    }

    /// The API server answered.
    pub(crate) fn written(&mut self, now: Time, outcome: Written) {
        self.in_flight = false;
        match outcome {
            Written::Ok => {
                self.written = Some(self.writing);
                self.retry = None;
                self.backoff.reset();
            }
            Written::Gone => self.gone = true,
            Written::Retry => {
                self.retry = Some(now + self.backoff.fail(now));
                self.touch(now);
            }
        }
    }
}

/// The pod's conditions and since when each has its status.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conditions(Vec<Condition>);

/// The conditions that this agent writes.
const READY_TO_START: &str = "PodReadyToStartContainers";
const INITIALIZED: &str = "Initialized";
const READY: &str = "Ready";
const CONTAINERS_READY: &str = "ContainersReady";
pub(crate) const SCHEDULED: &str = "PodScheduled";
const DISRUPTED: &str = "DisruptionTarget";
pub(crate) const RESTARTING: &str = "AllContainersRestarting";
const OWNED: [&str; 11] = [
    READY_TO_START,
    INITIALIZED,
    READY,
    CONTAINERS_READY,
    SCHEDULED,
    RESTARTING,
    health::THROTTLED,
    health::FAILING,
    health::UNSUBSCRIBED,
    health::SET_ASIDE,
    work::CONDITION,
];

#[derive(Clone, Debug)]
struct Condition {
    name: Cow<'static, str>,
    holds: bool,
    since: Time,
    /// It did not hold once, so that the stored one may have a reason and a message to be taken away.
    failed_once: bool,
}

impl Conditions {
    /// As the stored status has them.
    pub(crate) fn of(status: Option<&PodStatus>) -> Self {
        let stored = status.and_then(|s| s.conditions.as_ref()).into_iter().flatten();
        let list = stored.filter_map(|c| {
            let since = c.last_transition_time?.0;
            let holds = c.status == "True";
            Some(Condition { name: c.type_.clone().into(), holds, since, failed_once: !holds })
        });
        Self(list.collect())
    }

    /// Whether `stored` has another opinion on a condition that this agent writes. Such a condition is there, since it
    /// was written; who took it away is to see it again.
    pub(crate) fn differ(&self, stored: Option<&PodStatus>) -> bool {
        let stored: Vec<_> = stored.and_then(|s| s.conditions.as_ref()).into_iter().flatten().collect();
        let same = |own: &Condition, c: &PodCondition| c.type_ == own.name && (c.status == "True") == own.holds;
        self.0.iter().filter(|own| OWNED.contains(&&*own.name)).any(|own| !stored.iter().any(|c| same(own, c)))
    }

    /// Adopts the conditions of `stored`, so that later transitions are relative to them.
    pub(crate) fn adopt_stored(&mut self, stored: Option<&PodStatus>) {
        *self = Self::of(stored);
    }

    /// Whether readiness is claimed.
    pub(crate) fn ready(&self) -> bool {
        self.0.iter().any(|c| c.holds && [READY, CONTAINERS_READY].contains(&&*c.name))
    }

    /// The condition holds from `now` on, if it did not. It may end before a status says so: since when it does not hold tells
    /// of it all the same.
    pub(crate) fn begin(&mut self, now: Time, name: &'static str) {
        self.set(now, name, true);
    }

    /// Since when the condition holds, if it does.
    pub(crate) fn since(&self, name: &str) -> Option<Time> {
        self.0.iter().find(|c| c.name == name && c.holds).map(|c| c.since)
    }

    /// Whether the pod has it, whatever its status.
    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|c| c.name == name)
    }

    /// The condition with this status; it has it since `now` if it is new.
    fn set(&mut self, now: Time, name: &'static str, holds: bool) -> &Condition {
        let at = self.0.iter().position(|c| c.name == name).unwrap_or_else(|| {
            self.0.push(Condition { name: name.into(), holds, since: now, failed_once: false });
            self.0.len() - 1
        });
        let condition = &mut self.0[at];
        if condition.holds != holds {
            condition.holds = holds;
            condition.since = now;
        }
        condition.failed_once |= !holds;
        condition
    }
}

/// Why a condition has its status, where that is not the ordinary one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConditionReason {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

fn stored_pod_ips(status: &PodStatus) -> Vec<&str> {
    status.pod_ips.iter().flatten().map(|known| &*known.ip).chain(status.pod_ip.as_deref()).collect()
}

impl PodRun {
    /// The part of `status` that this agent owns, complete, as JSON.
    pub(crate) fn status(&mut self, now: Time, config: &Config) -> String {
        let outcome = self.outcome();
        let phase = self.phase(outcome);
        let mut conditions = self.condition_list(now, outcome);
        for entry in &mut conditions {
            if let Entry::Is(condition) = entry {
                condition.observed_generation = self.pod.metadata.generation;
            }
        }
        let failure = self.failure.as_ref().filter(|_| phase == "Failed");
        let status = Status {
            observed_generation: self.pod.metadata.generation,
            phase,
            conditions,
            reason: failure.map(|failure| failure.reason),
            message: failure.map(|failure| &*failure.message),
            host_ip: config.host_ips.first,
            host_ips: self
                .addresses(config.host_ips, |s| s.host_ips.iter().flatten().map(|known| &*known.ip).collect()),
            pod_ip: self.ips.map(|ips| ips.first),
            pod_ips: self.ips.map(|ips| self.addresses(ips, stored_pod_ips)).unwrap_or_default(),
            start_time: self.start_time,
            allocated_resources: self.pod_allocation(),
            resources: self.pod_resources_in_effect(),
            init_container_statuses: self.inits().map(|c| self.container_status(c)).collect(),
            container_statuses: self.mains().map(|c| self.container_status(c)).collect(),
            ephemeral_container_statuses: self.ephemerals().map(|c| self.container_status(c)).collect(),
        };
        serde_json::to_string(&status).expect("a status has only string keys")
    }

    /// The lists merge by address: an earlier address must be replaced, not joined.
    fn addresses(&self, ips: IpPair, stored: fn(&PodStatus) -> Vec<&str>) -> Vec<Address> {
        let stored = self.pod.status.as_ref().map(stored).unwrap_or_default();
        let replaces = stored.iter().any(|stored| ips.iter().all(|ip| *stored != ip.to_string()));
        replaces.then_some(Address::Patch("replace")).into_iter().chain(ips.iter().map(Address::Ip)).collect()
    }

    /// `status.phase`, by a kubelet's rules. What a pod that has ended took is given to others: it has not ended while
    /// something of it runs.
    pub(crate) fn phase(&self, outcome: Option<&'static str>) -> &'static str {
        let never_ran = |c: &ContainerRun| !c.running() && end_of(c).is_none();
        match outcome {
            Some(outcome) if !self.busy() => outcome,
            _ if self.mains().any(never_ran) => "Pending",
            _ => "Running",
        }
    }

    /// The phase that the pod comes to, if it comes to its end.
    pub(crate) fn outcome(&self) -> Option<&'static str> {
        if !self.over() && (self.busy() || !self.deleting()) {
            return None;
        }
        let succeeded = |c: &ContainerRun| end_of(c).is_some_and(|end| end.exit_code == 0);
        let failed = self.failure.is_some() || self.init_failed() || !self.mains().all(succeeded);
        Some(if failed { "Failed" } else { "Succeeded" })
    }

    fn condition_list(&mut self, now: Time, outcome: Option<&str>) -> Vec<Entry> {
        let names = |list: Vec<&ContainerRun>| list.iter().map(|c| &*c.name).collect::<Vec<_>>().join(" ");
        let done = |outcome| ConditionReason {
            reason: if outcome == "Succeeded" { "PodCompleted" } else { "PodFailed" },
            message: String::new(),
        };
        let incomplete: Vec<_> = self.inits().filter(|c| !self.initialized && !c.initialized()).collect();
        let initialized = (!incomplete.is_empty()).then(|| ConditionReason {
            reason: "ContainersNotInitialized",
            message: format!("containers with incomplete status: [{}]", names(incomplete)),
        });
        let unready: Vec<_> = self.serving().filter(|c| !c.ready()).collect();
        let containers = match outcome {
            Some(outcome) => Some(done(outcome)),
            None => (!unready.is_empty()).then(|| ConditionReason {
                reason: "ContainersNotReady",
                message: format!("containers with unready status: [{}]", names(unready)),
            }),
        };
        let ready = match &containers {
            Some(unmet) => Some(ConditionReason { reason: unmet.reason, message: unmet.message.clone() }),
            None => self.shutdown_reason().or_else(|| self.closed_gate()),
        };
        // They appear when there is trouble for the first time. What has ended has none.
        let troubles = [health::THROTTLED, health::FAILING, health::UNSUBSCRIBED, health::SET_ASIDE, work::CONDITION]
            .map(|name| {
                let why = self.trouble(name).filter(|_| outcome.is_none());
                // A verdict of `False` tells the diagnosis that the failed requests are few.
                let is_asked = name == work::CONDITION && self.trouble(health::FAILING).is_some();
                let appears = why.is_some() || is_asked || self.conditions.has(name);
                appears.then(|| condition(&mut self.conditions, now, (name, why.is_some()), why))
            });
        let troubles = troubles.into_iter().flatten();
        let restarting = self.restarting && outcome.is_none();
        let may_restart = self.containers.iter().any(|c| c.may_restart_all(&self.pod));
        let restarting = may_restart.then(|| condition(&mut self.conditions, now, (RESTARTING, restarting), None));
        let disruption = self.disruption(now);
        let (pending, in_progress) = if outcome.is_none() { self.resizes() } else { (None, None) };
        let resizes = [(resize::PENDING, pending), (resize::IN_PROGRESS, in_progress)]
            .map(|(name, why)| self.passing_condition(now, name, why));
        let unsaved = self.passing_condition(now, health::OUTSIDE_VOLUMES, self.unsaved_files());
        let quick_code = self.passing_condition(now, dhow_health::code::CONDITION, self.quick_code());
        let stuck = self.passing_condition(now, dhow_health::stuck::CONDITION, self.stuck());
        let doubt = self.passing_condition(now, dhow_health::clients::CONDITION, self.doubt());
        let sandbox = (!self.sandboxed()).then(|| ConditionReason { reason: "", message: String::new() });
        [
            (READY_TO_START, sandbox),
            (INITIALIZED, initialized),
            (READY, ready),
            (CONTAINERS_READY, containers),
            (SCHEDULED, None),
        ]
        .into_iter()
        .map(|(name, unmet)| condition(&mut self.conditions, now, (name, unmet.is_none()), unmet))
        .chain(restarting)
        .chain(troubles)
        .chain(disruption)
        .map(Entry::Is)
        .chain(resizes.into_iter().flatten())
        .chain(unsaved)
        .chain(doubt)
        .chain(quick_code)
        .chain(stuck)
        .collect()
    }

    /// A condition that the pod has only while it holds.
    fn passing_condition(&mut self, now: Time, name: &'static str, why: Option<ConditionReason>) -> Option<Entry> {
        let Some(ConditionReason { reason, message }) = why else {
            let has_had_it = self.conditions.has(name);
            return has_had_it.then(|| {
                self.conditions.set(now, name, false);
                Entry::Gone { name, patch: "delete" }
            });
        };
        Some(Entry::Is(ConditionStatus {
            name,
            status: "True",
            since: self.conditions.set(now, name, true).since,
            reason: said(reason.into()),
            message: said(message.into()),
            observed_generation: None,
        }))
    }

    /// Says that the pod failed for the node's sake, so that a Job need not count it.
    fn disruption(&self, now: Time) -> Option<ConditionStatus> {
        let failure = self.failure.as_ref().filter(|failure| failure.disrupted)?;
        let stored = self.pod.status.as_ref().and_then(|s| s.conditions.as_ref()).into_iter().flatten();
        let since =
            stored.filter(|c| c.type_ == DISRUPTED && c.status == "True").find_map(|c| Some(c.last_transition_time?.0));
        Some(ConditionStatus {
            name: DISRUPTED,
            status: "True",
            since: since.unwrap_or(now),
            reason: Some(Some("TerminationByKubelet".into())),
            message: Some(Some(failure.message.clone())),
            observed_generation: None,
        })
    }

    /// The first readiness gate that is not open.
    pub(crate) fn closed_gate(&self) -> Option<ConditionReason> {
        let gates = self.pod.spec.as_ref()?.readiness_gates.as_ref()?;
        let conditions = self.pod.status.as_ref().and_then(|s| s.conditions.as_ref());
        gates.iter().find_map(|gate| {
            let name = &gate.condition_type;
            let found = conditions.into_iter().flatten().find(|c| c.type_ == *name);
            let message = match found {
                Some(c) if c.status == "True" => return None,
                Some(c) => format!("the status of pod readiness gate \"{name}\" is not \"True\", but {}", c.status),
                None => format!("corresponding condition of pod readiness gate \"{name}\" does not exist."),
            };
            Some(ConditionReason { reason: "ReadinessGatesNotReady", message })
        })
    }

    fn container_status<'a>(&'a self, c: &'a ContainerRun) -> ContainerStatus<'a> {
        let spec_image = c.spec(&self.pod).and_then(|spec| spec.image.as_deref()).unwrap_or_default();
        let state = match &c.step {
            ContainerStep::Running { since, .. } => State::Running { started_at: *since },
            ContainerStep::Ended(end) => State::Terminated(end),
            ContainerStep::Idle { .. }
            | ContainerStep::Pulling
            | ContainerStep::Starting { .. }
            | ContainerStep::PostStart { .. } => {
                State::Waiting { reason: c.waiting.reason, message: &c.waiting.message }
            }
        };
        let granted = c.spec(&self.pod).and_then(|spec| spec.resources.as_ref());
        let actual = c.misfit.as_ref().map_or(granted, |misfit| misfit.resources.as_ref());
        ContainerStatus {
            name: &c.name,
            state,
            last_state: LastState { terminated: c.last.as_ref() },
            ready: c.ready(),
            restart_count: c.attempt.unwrap_or(0),
            image: if c.image.is_empty() { spec_image } else { &c.image },
            image_id: &c.image_id,
            started: c.started(),
            container_id: c.attempt.map(|attempt| container_id(&self.uid, &c.name, attempt)),
            allocated_resources: granted.and_then(|granted| granted.requests.as_ref()),
            resources: actual.filter(|actual| actual.requests.is_some() || actual.limits.is_some()),
        }
    }
}

fn condition(
    conditions: &mut Conditions,
    now: Time,
    (name, holds): (&'static str, bool),
    why: Option<ConditionReason>,
) -> ConditionStatus {
    let known = conditions.set(now, name, holds);
    let (reason, message) = match why {
        Some(why) => (said(why.reason.into()), said(why.message.into())),
        None if known.failed_once => (Some(None), Some(None)),
        None => (None, None),
    };
    let status = if known.holds { "True" } else { "False" };
    ConditionStatus { name, status, since: known.since, reason, message, observed_generation: None }
}

/// A text, or that there is none: a strategic merge patch keeps what is not named.
fn said(text: Cow<'static, str>) -> Option<Option<Cow<'static, str>>> {
    Some((!text.is_empty()).then_some(text))
}

fn end_of(c: &ContainerRun) -> Option<&Terminated> {
    match &c.step {
        ContainerStep::Ended(end) => Some(end),
        _ => c.last.as_ref(),
    }
}
