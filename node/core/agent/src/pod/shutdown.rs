//! Stops a Pod's containers because the agent is stopping. The Pod stays, and the next agent starts them again.
//!
//! Before a restart, a Pod that listens on a port is *held*: its `preStop` hooks run, but it serves until all slow Pods
//! are done. Its grace period begins again when it is released.

use dhow_types::Time;

use super::{Ending, Failure, PodRun};
use crate::container::{ContainerRole, ContainerRun, ContainerStep, Halt, Terminated, WaitingReason};
use crate::message::{EventKind, HookKind, Out};
use crate::status::ConditionReason;

const REASON: &str = "AgentStopped";

impl PodRun {
    /// Starts no more containers, and stops the running ones within `grace_ms`.
    pub(crate) fn shut_down(&mut self, now: Time, grace_ms: u64) {
        self.shutdown_grace_ms = Some(grace_ms);
        if !self.archived {
            self.report.touch(now);
        }
        if std::mem::take(&mut self.is_held) && self.ending().is_none() {
            let ends = now + self.grace_ms(Ending::Over);
            let halts = self.containers.iter_mut().filter_map(|container| container.halt_mut());
            halts.filter(|halt| matches!(halt, Halt::Turn { .. })).for_each(|halt| *halt = Halt::Turn { ends });
        }
    }

    /// Marks the Pod as stopping and runs its `preStop` hooks, but stops no container until [`Self::shut_down`].
    pub(crate) fn hold(&mut self, now: Time, grace_ms: u64) {
        if self.shutdown_grace_ms.is_none() {
            self.shut_down(now, grace_ms);
            self.is_held = true;
        }
    }

    /// Whether stopping the Pod takes time that need not delay others: it has a `preStop` hook, or is ending anyway.
    pub(crate) fn stops_slowly(&self) -> bool {
        let mut lifecycles =
            self.containers.iter().filter_map(|container| container.spec(&self.pod)?.lifecycle.as_ref());
        self.ending().is_some() || lifecycles.any(|lifecycle| lifecycle.pre_stop.is_some())
    }

    /// Whether the instance of any of its containers exists.
    pub(crate) fn has_instances(&self) -> bool {
        self.containers.iter().any(ContainerRun::exists)
    }

    /// Whether a stopping agent waits for one of its containers to exit, or for a hook while it is held.
    pub(crate) fn is_stopping(&self) -> bool {
        if self.is_held && self.ending().is_none() {
            let mut steps = self.containers.iter().map(|container| &container.step);
            steps.any(|step| matches!(step, ContainerStep::Running { halt: Halt::PreStop { .. }, .. }))
        } else {
            self.shutdown_grace_ms.is_some() && self.busy()
        }
    }

    /// Runs the hooks of a held Pod, each within the grace period: `No → PreStop → Turn`.
    pub(super) fn run_pre_stop_hooks(&mut self, now: Time, out: &mut Vec<Out>) {
        let grace_ms = self.grace_ms(Ending::Over);
        for at in 0..self.containers.len() {
            let ContainerStep::Running { since, mut halt } = self.containers[at].step else { continue };
            if halt == Halt::No && grace_ms > 0 && self.request_hook(at, HookKind::PreStop, Some(grace_ms), out) {
                let message = format!("Stopping container {}", self.containers[at].name);
                self.event(now, Some(at), EventKind::Normal, "Killing", message, out);
                halt = Halt::PreStop { ends: now + grace_ms };
            }
            if let Halt::PreStop { ends } = halt
                && self.due(Some(ends), now)
            {
                halt = Halt::Turn { ends };
            }
            self.containers[at].step = ContainerStep::Running { since, halt };
        }
    }

    /// Whether the Pod is meant to keep running. One that this node evicted under pressure counts even when it is
    /// deleted, because the controllers of DaemonSets and StatefulSets delete failed Pods at once.
    pub(crate) fn is_long_running(&self) -> bool {
        let policy = self.pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
        let is_evicted = self.failure.as_ref().is_some_and(|failure| failure.disrupted);
        let is_wanted = is_evicted || !(self.gone || self.deleting());
        matches!(policy, None | Some("Always")) && self.timetable.is_none() && is_wanted
    }

    /// Marks the Pod as not ready while its containers are still stopping, so that Services drop it first.
    pub(crate) fn shutdown_reason(&self) -> Option<ConditionReason> {
        self.shutdown_grace_ms
            .map(|_| ConditionReason { reason: REASON, message: "the node agent is stopping".to_owned() })
    }

    /// Fails a Pod that never restarts as disrupted, so that a Job's failure policy can ignore the failure.
    pub(super) fn fail_if_interrupted(&mut self, at: usize, exit_code: i32) {
        let policy = self.pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
        let is_interrupted = self.shutdown_grace_ms.is_some() && self.ending().is_none() && exit_code != 0;
        let is_main = self.containers[at].part == ContainerRole::Main;
        if is_interrupted && is_main && policy == Some("Never") && !self.restarts(at, exit_code) {
            let message = "The node agent was stopped while the Pod ran.".into();
            self.failure = Some(Failure { reason: REASON, message, grace_ms: None, disrupted: true });
        }
    }

    /// Whether a container that has just exited is left for the next agent. Init containers always run again.
    pub(super) fn resumes_after_shutdown(&self, at: usize, exit_code: i32) -> bool {
        let is_init = self.containers[at].part == ContainerRole::Init;
        self.shutdown_grace_ms.is_some() && self.ending().is_none() && (is_init || self.restarts(at, exit_code))
    }

    pub(super) fn wait_for_next_agent(&mut self, at: usize, end: Terminated) {
        let container = &mut self.containers[at];
        container.last = Some(end);
        container.step = ContainerStep::Idle { until: None };
        container.waiting = WaitingReason { reason: REASON, message: String::new() };
    }
}
