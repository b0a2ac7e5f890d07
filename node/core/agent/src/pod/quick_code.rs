//! Reports the servers of a Pod that wait for optimized code, or run without it.

use dhow_health::code;
use dhow_types::Time;

use super::PodRun;
use crate::code::QuickCode;
use crate::container::{ContainerRun, ContainerStep};
use crate::message::{ContainerRef, Out};
use crate::status::ConditionReason;

impl PodRun {
    pub(super) fn note_code(
        &mut self,
        now: Time,
        at: &ContainerRef,
        (attempt, state): (u32, Option<QuickCode>),
        out: &mut Vec<Out>,
    ) {
        let Some(at) = self.find(at, |_| true).filter(|at| live_attempt(&self.containers[*at]) == Some(attempt)) else {
            return;
        };
        if state == Some(QuickCode::Waiting) {
            let message = format!("Optimizing image \"{}\" while other Pods still serve", self.containers[at].image);
            self.wait_for_compiler(now, at, "Optimizing", message, out);
        }
        self.containers[at].quick_code = state.map(|state| Box::new((attempt, state)));
        self.report.touch(now);
    }

    /// Returns why [`code::CONDITION`] holds. A wait comes first, because the Pod's controller must see it.
    pub(crate) fn quick_code(&self) -> Option<ConditionReason> {
        self.containers.iter().filter_map(describe).min_by_key(|why| why.reason != code::WAITING)
    }
}

fn describe(container: &ContainerRun) -> Option<ConditionReason> {
    let (_, state) = container.quick_code.as_deref().filter(|(of, _)| live_attempt(container) == Some(*of))?;
    let is_starting = matches!(container.step, ContainerStep::Starting { .. });
    let (reason, what) = match state {
        QuickCode::Waiting if is_starting => (code::WAITING, "waits for optimized code".to_owned()),
        QuickCode::Waiting => return None,
        QuickCode::Optimizing => (code::OPTIMIZING, "runs slower code, and its node is still optimizing".to_owned()),
        QuickCode::RestartNeeded => (code::RESTART_NEEDED, "runs slower code until it restarts".to_owned()),
        QuickCode::Failed(why) => (code::FAILED, format!("runs slower code, because optimizing failed: {why}")),
    };
    Some(ConditionReason { reason, message: format!("Container {} {what}", container.name) })
}

/// Returns the attempt that is starting or running.
fn live_attempt(container: &ContainerRun) -> Option<u32> {
    match container.step {
        ContainerStep::Starting { .. } => Some(container.next_attempt()),
        ContainerStep::PostStart { .. } | ContainerStep::Running { .. } => container.attempt,
        ContainerStep::Idle { .. } | ContainerStep::Pulling | ContainerStep::Ended(_) => None,
    }
}
