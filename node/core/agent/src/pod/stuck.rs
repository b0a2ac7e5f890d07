//! Reports the containers of a Pod that are stuck, until they go on or end.

use dhow_health::phrase::Container;
use dhow_health::stuck::{self, Verdict};
use dhow_types::Time;

use super::PodRun;
use crate::container::ContainerRun;
use crate::message::{EventKind, Out};
use crate::status::ConditionReason;

/// The verdict on one attempt of a container.
#[derive(Clone, Debug)]
pub(crate) struct StuckAttempt {
    attempt: Option<u32>,
    verdict: Verdict,
    /// The innermost function of its backtrace.
    function: Option<String>,
}

impl PodRun {
    pub(super) fn note_stuck(
        &mut self,
        now: Time,
        at: usize,
        verdict: Option<Verdict>,
        function: Option<String>,
        out: &mut Vec<Out>,
    ) {
        let container = &mut self.containers[at];
        let attempt = container.attempt;
        container.stuck = verdict.map(|verdict| Box::new(StuckAttempt { attempt, verdict, function }));
        if let Some((verdict, message)) = describe(container) {
            let kind = if verdict == Verdict::NotServing { EventKind::Warning } else { EventKind::Normal };
            self.event(now, Some(at), kind, stuck::EVENT, message, out);
        }
        self.report.touch(now);
    }

    /// Returns why [`stuck::CONDITION`] holds, for the container with the worst verdict.
    pub(crate) fn stuck(&self) -> Option<ConditionReason> {
        let (verdict, message) = self.containers.iter().filter_map(describe).max_by_key(|(verdict, _)| *verdict)?;
        Some(ConditionReason { reason: verdict.reason(), message })
    }
}

/// A startup probe decides by itself how long a start may take.
fn describe(container: &ContainerRun) -> Option<(Verdict, String)> {
    let stuck = container.stuck.as_deref().filter(|stuck| stuck.attempt == container.attempt && container.started())?;
    let seconds = stuck.verdict.after_ms() / 1000;
    let place = stuck.function.as_ref().map(|function| format!(", in `{function}`")).unwrap_or_default();
    let subject = Container(&container.name).subject();
    Some((stuck.verdict, format!("{subject} has computed for over {seconds} s without calling the host{place}")))
}
