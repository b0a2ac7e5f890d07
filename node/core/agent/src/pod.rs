//! The state machine of one Pod.
//!
//! It is level-triggered: an input updates the state, then [`PodRun::advance`] examines all of it and emits the actions
//! that are due. A container goes `Idle → Pulling → Starting → Running → Ended`, or back to `Idle` when it is to be
//! started again. A sandbox goes `Absent → SettingUp → Ready → Removing → Removed`. A Pod runs until it is finished
//! (all containers exited permanently, an init container failed permanently, or its deadline passed), deleted
//! (`deletionTimestamp`) or gone (its object no longer exists). Then its containers are stopped, its final status is
//! written, its sandbox is torn down and, if it was deleted, its object is removed.

use std::borrow::Cow;
use std::sync::Arc;

use dhow_types::{IpPair, Time, Uid};

use crate::agent::{Config, Totals};
use crate::backoff::Backoff;
use crate::container::{ContainerRole, ContainerRun, ContainerStep, Halt, adopt};
use crate::k8s::{Pod, PodSpec};
use crate::message::{ContainerRef, EventKind, In, Keep, Out, PodEvent, PodRef};
use crate::status::{Conditions, StatusReport};

pub(crate) mod admission;
mod attempts;
mod changes;
pub(crate) mod clients;
mod ending;
mod halt;
pub(crate) mod health;
mod ignored;
mod images;
mod outcomes;
mod probes;
mod quick_code;
pub(crate) mod resize;
mod restart_all;
mod shift;
mod shutdown;
pub(crate) mod stuck;
mod suspension;
mod timetable;

use resize::{PendingResize, PodRequests};
use suspension::Suspension;
use timetable::Timetable;

/// How long `ContainerCreating` may stay unwritten: most pods are ready before, and need one write instead of two.
const CREATING_WRITE_MS: u64 = 1_500;
/// How long "running but not ready" may stay unwritten, for the same reason.
const RUNNING_WRITE_MS: u64 = 300;
/// Time for which a Pod keeps its readiness after a restart of the agent. Most run again sooner, which saves a write.
const REGAIN_MS: u64 = 1_000;
/// How long the stored conditions may differ from the pod's before they are written again: they come by a watch, which
/// may lag behind this agent's own writes.
const AMEND_MS: u64 = 1_000;
/// How long a pod's containers may take to end when its object is gone: nobody waits for them.
const GONE_GRACE_MS: u64 = 1_000;
/// The exit code of a container that stops within its grace period.
pub(crate) const CODE_TOLD_TO_END: i32 = 143;
/// The grace period of a pod that states none.
const GRACE_DEFAULT_S: i64 = 30;

/// The reason of an evicted Pod.
const EVICTED: &str = "Evicted";

/// The state of a Pod's address and volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sandbox {
    Absent { until: Option<Time> },
    SettingUp,
    Ready,
    Removing(Keep),
    Removed(Keep),
}

/// The state of the deletion of the Pod's object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deletion {
    Open { until: Option<Time> },
    Requested,
    Done,
}

/// Why a pod is not run any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// Its object does not exist.
    Gone,
    Deleted,
    /// It came to its end.
    Over,
}

/// Why a pod failed as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) reason: &'static str,
    pub(crate) message: Cow<'static, str>,
    /// How long its containers may take to end, if not as long as the pod says.
    pub(crate) grace_ms: Option<u64>,
    /// It failed for the node's sake.
    pub(crate) disrupted: bool,
}

/// One pod of this node.
#[derive(Clone, Debug)]
pub(crate) struct PodRun {
    /// The pod's object, with the resources that the node has granted.
    pub(crate) pod: Arc<Pod>,
    requests: PodRequests,
    /// Other resources that its object asks for.
    asked: Option<Box<PendingResize>>,
    pub(crate) uid: Uid,
    pub(crate) containers: Vec<ContainerRun>,
    /// All its init containers have done their work once.
    pub(crate) initialized: bool,
    /// All its containers are to end, and then to be started again.
    pub(crate) restarting: bool,
    sandbox: Sandbox,
    pub(crate) ips: Option<IpPair>,
    volume_backoff: Backoff,
    gone: bool,
    /// It had come to its end before this agent saw it, or another writer has ended it: its stored status stands.
    archived: bool,
    /// It comes from the node's saved state.
    pub(crate) is_restored: bool,
    pub(crate) failure: Option<Failure>,
    pub(crate) start_time: Time,
    /// `start_time`, adjusted for steps of the clock.
    active_since: Time,
    /// The longest grace period, once the agent is stopping.
    pub(crate) shutdown_grace_ms: Option<u64>,
    /// Set while a restarting agent runs only its `preStop` hooks, and lets it serve.
    pub(crate) is_held: bool,
    pub(crate) conditions: Conditions,
    report: StatusReport,
    /// Someone else changed conditions that are this agent's to write.
    overruled: bool,
    amend_backoff: Backoff,
    /// When the minute ends that troubles are counted in, while there are any.
    judged_at: Option<Time>,
    watched: Vec<outcomes::WatchedWork>,
    /// Since when all its containers are ready, and none is being stopped.
    serving_since: Option<Time>,
    /// The time of the last event about a port that it does not offer.
    unserved_told_at: Option<Time>,
    deletion: Deletion,
    delete_backoff: Backoff,
    timetable: Option<Box<Timetable>>,
    suspension: Option<Box<Suspension>>,
    /// Set for a while after a suspension under pressure, so that the trial of an agent update does not miss it.
    pub(crate) unproven_until: Option<Time>,
    wake: Option<Time>,
}

fn has_final_phase(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

impl PodRun {
    /// Takes up a pod as its object describes it; earlier attempts are read from its stored status.
    pub(crate) fn adopt(now: Time, uid: Uid, pod: Arc<Pod>) -> Self {
        let (pod, asked) = resize::adopt(now, pod);
        let status = pod.status.as_ref();
        let archived = has_final_phase(&pod);
        let start_time = status.and_then(|s| s.start_time).map_or(now, |t| t.0);
        let mut this = Self {
            uid,
            requests: PodRequests::of(&pod),
            asked,
            containers: Vec::new(),
            initialized: false,
            restarting: false,
            sandbox: Sandbox::Absent { until: None },
            ips: None,
            volume_backoff: Backoff::volumes(),
            gone: false,
            archived,
            is_restored: false,
            failure: None,
            start_time,
            active_since: start_time,
            shutdown_grace_ms: None,
            is_held: false,
            conditions: Conditions::of(status),
            report: StatusReport::new(),
            overruled: false,
            amend_backoff: Backoff::writes(),
            judged_at: None,
            unserved_told_at: None,
            watched: Vec::new(),
            serving_since: None,
            deletion: Deletion::Open { until: None },
            delete_backoff: Backoff::writes(),
            timetable: None,
            suspension: None,
            unproven_until: None,
            wake: None,
            pod,
        };
        if !archived {
            this.containers = adopt(now, &this.pod);
            this.timetable = Timetable::of(&this, now);
            this.report.touch_later(now + CREATING_WRITE_MS);
            if this.conditions.ready() {
                this.report.touch(now + REGAIN_MS);
            }
        }
        this
    }

    /// When [`advance`](Self::advance) wants to be called next.
    pub(crate) fn wake(&self) -> Option<Time> {
        self.wake
    }

    /// Whether nothing of the pod is left: neither its object nor anything on this node.
    pub(crate) fn finished(&self) -> bool {
        self.gone && self.sandbox == Sandbox::Removed(Keep::Nothing)
    }

    /// Whether it has a status to write.
    pub(crate) fn waiting(&self) -> bool {
        !self.gone && !self.archived && !self.report.settled()
    }

    /// How the API knows it.
    pub(crate) fn reference(&self) -> PodRef {
        let meta = &self.pod.metadata;
        PodRef {
            namespace: meta.namespace.clone().unwrap_or_default(),
            name: meta.name.clone().unwrap_or_default(),
            uid: self.uid.clone(),
        }
    }

    /// Whether its address is in use.
    pub(crate) fn sandboxed(&self) -> bool {
        self.sandbox == Sandbox::Ready
    }

    /// Whether the pod has come to its end, or comes to it: nothing will be started.
    pub(crate) fn over(&self) -> bool {
        self.archived || self.failure.is_some() || self.completed()
    }

    pub(crate) fn deleting(&self) -> bool {
        self.pod.metadata.deletion_timestamp.is_some()
    }

    pub(crate) fn mains(&self) -> impl Iterator<Item = &ContainerRun> {
        self.containers.iter().filter(|c| c.part == ContainerRole::Main)
    }

    pub(crate) fn inits(&self) -> impl Iterator<Item = &ContainerRun> {
        self.containers.iter().filter(|c| matches!(c.part, ContainerRole::Init | ContainerRole::Sidecar))
    }

    /// Those whose readiness is the pod's.
    pub(crate) fn serving(&self) -> impl Iterator<Item = &ContainerRun> {
        self.containers.iter().filter(|c| matches!(c.part, ContainerRole::Sidecar | ContainerRole::Main))
    }

    pub(crate) fn ephemerals(&self) -> impl Iterator<Item = &ContainerRun> {
        self.containers.iter().filter(|c| c.part == ContainerRole::Ephemeral)
    }

    fn spec(&self) -> Option<&PodSpec> {
        self.pod.spec.as_deref()
    }

    /// Whether an init container failed for good.
    pub(crate) fn init_failed(&self) -> bool {
        self.inits().any(|c| {
            c.part == ContainerRole::Init && matches!(&c.step, ContainerStep::Ended(end) if end.exit_code != 0)
        })
    }

    /// Whether every container ended for good, or an init container failed for good.
    fn completed(&self) -> bool {
        !self.restarting && (self.init_failed() || self.mains().all(|c| matches!(c.step, ContainerStep::Ended(_))))
    }

    /// Whether an operation or a run of any container is under way.
    pub(crate) fn busy(&self) -> bool {
        self.containers.iter().any(ContainerRun::busy)
    }

    fn ending(&self) -> Option<Ending> {
        if self.gone {
            Some(Ending::Gone)
        } else if self.deleting() {
            Some(Ending::Deleted)
        } else {
            self.over().then_some(Ending::Over)
        }
    }

    fn all_ready(&self) -> bool {
        self.serving().all(ContainerRun::ready)
    }

    /// Takes what happened to this pod.
    pub(crate) fn handle(&mut self, now: Time, input: In, out: &mut Vec<Out>) {
        match input {
            In::Pod(pod) => self.pod_changed(now, pod, out),
            In::Gone(_) => self.gone = true,
            In::Evict { message, grace_ms, disrupted, remedy, .. } if self.may_suspend(remedy) => {
                self.unproven_until = disrupted.then(|| now + suspension::UNPROVEN_MS).or(self.unproven_until);
                self.suspend(now, Suspension::new(message, grace_ms, remedy), out);
            }
            In::Evict { message, grace_ms, disrupted, .. } => self.evicted(now, message, grace_ms, disrupted, out),
            In::Resume(_) => self.suspension.iter_mut().for_each(|suspension| suspension.found_room()),
            In::Cleared(_) => self.cleared(),
            In::SandboxReady { ips, .. } => {
                if self.sandbox == Sandbox::SettingUp {
                    self.sandbox = Sandbox::Ready;
                    self.ips = Some(ips);
                    self.volume_backoff.reset();
                }
            }
            In::SandboxFailed { message, .. } => self.sandbox_failed(now, &message, out),
            In::SandboxRemoved(_) => {
                if let Sandbox::Removing(keep) = self.sandbox {
                    self.sandbox = Sandbox::Removed(keep);
                }
            }
            In::PullBegan { at } => self.pull_began(now, &at, out),
            In::Pulled { at, result } => match result {
                Ok(image) => self.pulled(now, &at, &image, out),
                Err(fault) => self.pull_failed(now, &at, fault, out),
            },
            In::CompileQueued { at } => self.compile_queued(now, &at, out),
            In::CompileBegan { at } => self.compile_began(now, &at, out),
            In::Compiled { at, took_ms, is_optimized } => self.compiled(now, &at, (took_ms, is_optimized), out),
            In::QuickCode { at, attempt, state } => self.note_code(now, &at, (attempt, state), out),
            In::Listening { at, attempt, ports } => self.note_listeners(now, &at, attempt, &ports),
            In::Started { at, attempt } => self.started(now, &at, attempt, out),
            In::StartFailed { at, attempt, fault } => self.start_failed(now, &at, attempt, fault, out),
            In::Exited { at, attempt, exit } => self.exited(now, &at, attempt, exit, out),
            In::Resized { at, attempt, result } => self.resized(now, &at, attempt, result, out),
            In::Degraded { at, strain } => self.degraded(now, &at, strain, out),
            In::Probed { at, attempt, kind, outcome } => self.probed(now, &at, attempt, kind, outcome, out),
            In::Hooked { at, attempt, hook, result } => self.hooked(now, (&at, attempt), hook, result, out),
            In::StatusWritten { outcome, .. } => self.report.written(now, outcome),
            In::Deleted { outcome, .. } => self.deleted(now, outcome),
        }
    }

    /// Emits all actions that are due at `now`.
    ///
    /// `others` are the node's other pods.
    pub(crate) fn advance(&mut self, now: Time, config: &Config, others: &Totals, out: &mut Vec<Out>) {
        self.wake = None;
        if self.due(self.unproven_until, now) {
            self.unproven_until = None;
        }
        self.check_deadline(now, out);
        match self.ending() {
            Some(ending) => self.wind_down(ending, now, out),
            None if self.is_held => self.run_pre_stop_hooks(now, out),
            None if self.shutdown_grace_ms.is_some() => self.halt_all(self.grace_ms(Ending::Over), now, out),
            None => {
                self.grant(now, config, others, out);
                self.run(now, out);
            }
        }
        self.track_serving(now);
        self.expire_doubts(now);
        self.write_status(now, config, others.waiting, out);
    }

    fn note_wake(&mut self, at: Time) {
        self.wake = Some(self.wake.map_or(at, |w| w.min(at)));
    }

    /// True if `until` has come; else the agent is woken then.
    fn due(&mut self, until: Option<Time>, now: Time) -> bool {
        match until {
            Some(at) if at > now => {
                self.note_wake(at);
                false
            }
            _ => true,
        }
    }

    fn check_deadline(&mut self, now: Time, out: &mut Vec<Out>) {
        let Some(seconds) = self.spec().and_then(|s| s.active_deadline_seconds) else { return };
        if self.over() || self.gone {
            return;
        }
        let deadline = self.active_since + u64::try_from(seconds).unwrap_or(0).saturating_mul(1000);
        if self.due(Some(deadline), now) {
            let message = "Pod was active on the node longer than the specified deadline";
            let message_of = Cow::Borrowed(message);
            let grace_ms = None;
            let failure = Failure { reason: "DeadlineExceeded", message: message_of, grace_ms, disrupted: false };
            self.failure = Some(failure);
            self.event(now, None, EventKind::Normal, "DeadlineExceeded", message.to_owned(), out);
            self.report.touch(now);
        }
    }

    /// The pod has to leave the node, for a limit of its own or for the node's sake.
    fn evicted(&mut self, now: Time, message: String, grace_ms: u64, disrupted: bool, out: &mut Vec<Out>) {
        if self.gone || self.deleting() || self.over() {
            return;
        }
        self.event(now, None, EventKind::Warning, "Evicted", message.clone(), out);
        let message = Cow::Owned(message);
        self.failure = Some(Failure { reason: EVICTED, message, grace_ms: Some(grace_ms), disrupted });
        self.report.touch(now);
    }

    fn run(&mut self, now: Time, out: &mut Vec<Out>) {
        match self.sandbox {
            Sandbox::Absent { until } => {
                if self.due(until, now) {
                    // Once a pod: not at further attempts, not after a restart of the agent.
                    if until.is_none() && self.pod.status.as_ref().is_none_or(|s| s.start_time.is_none()) {
                        self.warn_of_ignored_fields(now, out);
                    }
                    self.sandbox = Sandbox::SettingUp;
                    out.push(Out::SetUp(self.pod.clone()));
                }
                return;
            }
            Sandbox::Ready => {}
            Sandbox::SettingUp | Sandbox::Removing(_) | Sandbox::Removed(_) => return,
        }
        if self.stays_suspended(now, out) || !self.restart_when_stopped(now, out) {
            return;
        }
        self.continue_halting(now, out);
        self.evaluate_problems(now);
        let pod = self.pod.clone();
        let mut may_start = true;
        for at in 0..self.containers.len() {
            // An init container waits for those before it, and a main one for all of them. An ephemeral container
            // waits for none, because it is often added to debug a Pod that is stuck.
            let container = &self.containers[at];
            if may_start || container.exists() || container.part == ContainerRole::Ephemeral {
                self.drive(at, now, out);
            }
            let container = &mut self.containers[at];
            let lets_go = container.initialized() && !container.blocks_later_containers(&pod);
            container.passed |= may_start && lets_go && container.part == ContainerRole::Sidecar;
            may_start &= container.passed || lets_go;
        }
        let initialized = self.inits().all(|container| container.passed || container.initialized());
        self.initialized |= initialized;
    }

    fn drive(&mut self, at: usize, now: Time, out: &mut Vec<Out>) {
        match self.containers[at].step {
            ContainerStep::Idle { until } => {
                if !self.due(until, now) {
                    self.turn_into_backoff(at, now, out);
                } else if !self.awaits_schedule(at, now) {
                    self.begin_pull(at, out);
                }
            }
            ContainerStep::Running { halt: Halt::No, .. } => {
                self.ask_probes(at, |_| true, now, out);
                self.fit(at, now, out);
                self.limit_run(at, now, out);
            }
            _ => {}
        }
    }

    fn sandbox_failed(&mut self, now: Time, message: &str, out: &mut Vec<Out>) {
        if self.sandbox == Sandbox::SettingUp {
            self.sandbox = Sandbox::Absent { until: Some(now + self.volume_backoff.fail(now)) };
            self.event(now, None, EventKind::Warning, "FailedMount", message.to_owned(), out);
            self.report.touch_later(now + RUNNING_WRITE_MS);
        }
    }

    fn write_status(&mut self, now: Time, config: &Config, waiting: usize, out: &mut Vec<Out>) {
        if self.gone || self.archived {
            return;
        }
        match self.report.due(waiting) {
            Some(due) if self.due(Some(due), now) => {
                if std::mem::take(&mut self.overruled) {
                    self.amend_backoff.attempt(now);
                    self.conditions.adopt_stored(self.pod.status.as_ref());
                }
                let status = self.status(now, config);
                if self.report.begin(&status) {
                    out.push(Out::WriteStatus { pod: self.reference(), status });
                } else if self.deleting() {
                    // Nothing to write after all: the removal may go on at once.
                    self.note_wake(now);
                }
            }
            _ => {}
        }
    }

    fn find(&self, at: &ContainerRef, in_step: impl Fn(&ContainerStep) -> bool) -> Option<usize> {
        self.containers.iter().position(|c| c.name == at.container && in_step(&c.step))
    }

    fn find_starting(&self, at: &ContainerRef, attempt: u32) -> Option<usize> {
        let found = self.find(at, |step| matches!(step, ContainerStep::Starting { .. }))?;
        (self.containers[found].next_attempt() == attempt).then_some(found)
    }

    fn container_ref(&self, at: usize) -> ContainerRef {
        ContainerRef { uid: self.uid.clone(), container: self.containers[at].name.clone() }
    }

    fn event(
        &self,
        now: Time,
        container: Option<usize>,
        kind: EventKind,
        reason: &'static str,
        message: String,
        out: &mut Vec<Out>,
    ) {
        let field = container.map(|at| self.containers[at].field()).unwrap_or_default();
        out.push(Out::Event(PodEvent { pod: self.reference(), field, kind, reason, message, at: now }));
    }
}

#[cfg(test)]
mod tests;
