//! Judges whether the work of a Pod succeeds. Its status is written only when the verdict changes.

use std::sync::Arc;

use dhow_health::Health;
use dhow_health::work::{Judge, Outcomes, Work};
use dhow_types::Time;

use super::PodRun;
use crate::container::ContainerRun;
use crate::status::ConditionReason;

/// One kind of work of one container, from a failure until the verdict expires.
#[derive(Clone, Debug)]
pub(crate) struct WatchedWork {
    container: Arc<str>,
    work: Work,
    judge: Judge,
    last_error: String,
    /// The counts and the error at the last change of the verdict.
    message: String,
}

impl PodRun {
    /// Records the work that a container has finished in the last few seconds.
    pub(super) fn worked(&mut self, now: Time, at: usize, work: Work, outcomes: Outcomes, error: String) {
        let container = &self.containers[at].name;
        let known = self.watched.iter().position(|it| it.work == work && it.container == *container);
        if known.is_none() && outcomes.failed == 0 {
            return;
        }
        let known = known.unwrap_or_else(|| {
            let (container, (judge, last_error, message)) = (container.clone(), Default::default());
            self.watched.push(WatchedWork { container, work, judge, last_error, message });
            self.watched.len() - 1
        });
        let watched = &mut self.watched[known];
        if outcomes.failed > 0 {
            watched.last_error = error;
        }
        let before = watched.judge.health();
        watched.judge.add(now, outcomes);
        if watched.judge.health() != before {
            let (recent, error) = (watched.judge.recent(), &watched.last_error);
            let to = if work == Work::Connections { "the Pod".to_owned() } else { format!("container {container}") };
            watched.message =
                format!("{} of {} {} to {to} failed, last error: {error}", recent.failed, recent.total(), work.noun());
            self.report.touch(now);
        }
    }

    /// Whether a refused connection is the Pod's fault: it is ready, and declares the port.
    pub(super) fn should_accept(&self, port: u16) -> bool {
        let containers = self.pod.spec.iter().flat_map(|spec| &spec.containers);
        let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
        self.serving().all(ContainerRun::ready) && ports.any(|declared| declared.container_port == i32::from(port))
    }

    pub(super) fn expire_verdicts(&mut self, now: Time) {
        if self.watched.iter().any(|it| it.judge.has_expired(now) && it.judge.health() != Health::Good) {
            self.report.touch(now);
        }
        self.watched.retain(|it| !it.judge.has_expired(now));
    }

    /// Returns the worst verdict, unless all are good.
    pub(crate) fn failing_work(&self) -> Option<ConditionReason> {
        let worst = self.watched.iter().max_by_key(|it| it.judge.health())?;
        Some(ConditionReason { reason: worst.work.reason(worst.judge.health())?, message: worst.message.clone() })
    }
}
