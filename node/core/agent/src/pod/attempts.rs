//! Records the starts and exits of containers, and decides whether they start again.

use dhow_runtime_contract::{Exit, ExitReason};
use dhow_types::Time;

use super::{CREATING_WRITE_MS, EVICTED, PodRun, RUNNING_WRITE_MS};
use crate::container::{ContainerStep, Halt, Terminated, WaitingReason, container_id, short_duration};
use crate::message::{ContainerRef, EventKind, HookKind, Out, StartFault};
use crate::probe::ProbeRun;

impl PodRun {
    pub(super) fn started(&mut self, now: Time, at: &ContainerRef, attempt: u32, out: &mut Vec<Out>) {
        let Some(at) = self.find_starting(at, attempt) else { return };
        let halt = self.containers[at].halt_mut().map_or(Halt::No, |halt| *halt);
        self.began(at, attempt, now, out);
        if halt != Halt::No {
            // It was told to stop while it was starting.
            self.containers[at].step = ContainerStep::Running { since: now, halt };
        } else if self.request_hook(at, HookKind::PostStart, None, out) {
            self.containers[at].step = ContainerStep::PostStart { since: now, halt };
            self.containers[at].waiting.message.clear();
            self.report.touch_later(now + CREATING_WRITE_MS);
        } else {
            self.running(at, now, now, out);
        }
    }

    /// A container runs, since `since`.
    pub(super) fn running(&mut self, at: usize, since: Time, now: Time, out: &mut Vec<Out>) {
        let pod = self.pod.clone();
        let container = &mut self.containers[at];
        container.step = ContainerStep::Running { since, halt: Halt::No };
        container.probes = container.spec(&pod).map(|spec| ProbeRun::of(spec, now)).unwrap_or_default();
        if self.all_ready() {
            self.report.touch(now);
        } else {
            self.report.touch_later(now + RUNNING_WRITE_MS);
        }
        // It may have been changed while its hook ran.
        self.renew_if_changed(at, now, out);
    }

    /// Notes that an attempt exists.
    fn began(&mut self, at: usize, attempt: u32, now: Time, out: &mut Vec<Out>) {
        let name = self.containers[at].name.clone();
        self.event(now, Some(at), EventKind::Normal, "Created", format!("Created container: {name}"), out);
        self.event(now, Some(at), EventKind::Normal, "Started", format!("Started container {name}"), out);
        let container = &mut self.containers[at];
        container.attempt = Some(attempt);
        container.renewed = false;
        // The first start is no restart: the first crash is followed by a start at once.
        if container.last.is_some() {
            container.crash.attempt(now);
        }
    }

    pub(super) fn start_failed(
        &mut self,
        now: Time,
        at: &ContainerRef,
        attempt: u32,
        fault: StartFault,
        out: &mut Vec<Out>,
    ) {
        let Some(at) = self.find_starting(at, attempt) else { return };
        self.finish_resize(at, now, out);
        let container = &mut self.containers[at];
        if container.halt_mut().is_some_and(|halt| *halt != Halt::No) {
            // It was given up, and not started again: only a pod that ends or begins anew gives up a start.
            container.step = ContainerStep::Idle { until: None };
            // The pod may have waited for nothing else to have ended.
            self.report.touch(now);
            return;
        }
        let (reason, message) = match fault {
            StartFault::Config(why) => ("CreateContainerConfigError", why),
            StartFault::Create(why) => ("CreateContainerError", why),
            StartFault::Run(why) => {
                container.attempt = Some(attempt);
                ("RunContainerError", why)
            }
        };
        // Missing configuration may be created at any moment, so it is checked at a fixed interval. Other failures
        // last until the image changes, so they back off.
        let wait = match reason {
            "CreateContainerConfigError" => 10_000,
            _ => container.crash.fail(now),
        };
        container.step = ContainerStep::Idle { until: Some(now + wait) };
        container.waiting = WaitingReason { reason, message: message.clone() };
        self.event(now, Some(at), EventKind::Warning, "Failed", format!("Error: {message}"), out);
        self.report.touch(now);
    }

    pub(super) fn exited(&mut self, now: Time, at: &ContainerRef, attempt: u32, exit: Exit, out: &mut Vec<Out>) {
        let runs = |step: &ContainerStep| {
            matches!(
                step,
                ContainerStep::Starting { .. } | ContainerStep::PostStart { .. } | ContainerStep::Running { .. }
            )
        };
        let Some(at) = self.find(at, runs) else { return };
        if self.ends_rehearsal(at, now) {
            return;
        }
        match self.containers[at].step {
            ContainerStep::Starting { .. } if self.containers[at].next_attempt() != attempt => return,
            ContainerStep::Starting { .. } if exit.reason == ExitReason::ContainerCannotRun => {
                self.containers[at].attempt = Some(attempt);
                if self.containers[at].last.is_some() {
                    self.containers[at].crash.attempt(now);
                }
                self.event(now, Some(at), EventKind::Warning, "Failed", format!("Error: {}", exit.message), out);
            }
            ContainerStep::Starting { .. } => self.began(at, attempt, now, out),
            _ if self.containers[at].attempt != Some(attempt) => return,
            _ => {}
        }
        if exit.reason == ExitReason::OomKilled {
            let message = format!("Container {} ran out of memory: {}", self.containers[at].name, exit.message);
            self.event(now, Some(at), EventKind::Warning, "OOMKilled", message, out);
        }
        let end = Terminated {
            exit_code: exit.code,
            reason: if self.is_suspended() { EVICTED } else { exit.reason.as_str() }.to_owned(),
            message: self.suspension.as_ref().map_or(exit.message, |suspension| suspension.message.clone()),
            started_at: exit.started_at,
            finished_at: exit.finished_at,
            container_id: container_id(&self.uid, &self.containers[at].name, attempt),
        };
        self.containers[at].probes.clear();
        self.finish_resize(at, now, out);
        let code = end.exit_code;
        self.fail_if_interrupted(at, code);
        if self.resumes_after_shutdown(at, code) {
            self.wait_for_next_agent(at, end);
        } else if self.ending().is_none()
            && !self.restarts_all_containers(at, code, now, out)
            && self.restarts(at, code)
        {
            self.start_again(at, end, now, out);
            if self.containers[at].renewed {
                // It usually runs again before this status is due, which saves a write.
                return self.report.touch_later(now + RUNNING_WRITE_MS);
            }
        } else {
            self.containers[at].step = ContainerStep::Ended(end);
        }
        self.report.touch(now);
    }

    pub(super) fn restarts(&self, at: usize, exit_code: i32) -> bool {
        let container = &self.containers[at];
        container.renewed || container.restarts(&self.pod, exit_code)
    }

    pub(super) fn start_again(&mut self, at: usize, end: Terminated, now: Time, out: &mut Vec<Out>) {
        if self.ends_run(at, &end, now, out) {
            return;
        }
        let reference = self.reference();
        let container = &mut self.containers[at];
        container.last = Some(end);
        let wait = if container.renewed { 0 } else { container.crash.wait_after_end(now) };
        if wait == 0 {
            container.step = ContainerStep::Idle { until: None };
            container.waiting = WaitingReason { reason: "ContainerCreating", message: String::new() };
            return;
        }
        let id = format!("{}_{}({})", reference.name, reference.namespace, reference.uid);
        let name = &container.name;
        let seconds = short_duration(wait);
        container.step = ContainerStep::Idle { until: Some(now + wait) };
        container.waiting = WaitingReason {
            reason: "CrashLoopBackOff",
            message: format!("back-off {seconds} restarting failed container={name} pod={id}"),
        };
        let message = format!("Back-off restarting failed container {name} in pod {id}");
        self.event(now, Some(at), EventKind::Warning, "BackOff", message, out);
    }
}
