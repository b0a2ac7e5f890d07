//! Stops a Pod's containers because the agent is stopping. The Pod stays, and the next agent starts them again.

use dhow_types::Time;

use super::{Failure, PodRun};
use crate::container::{ContainerRole, ContainerStep, Terminated, WaitingReason};
use crate::status::ConditionReason;

const REASON: &str = "AgentStopped";

impl PodRun {
    /// Starts no more containers, and stops the running ones within `grace_ms`.
    pub(crate) fn shut_down(&mut self, now: Time, grace_ms: u64) {
        self.shutdown_grace_ms = Some(grace_ms);
        if !self.archived {
            self.report.touch(now);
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
