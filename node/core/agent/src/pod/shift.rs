//! Moves a Pod's timers when the wall clock steps, so that each keeps the time that it had left.

use dhow_types::Time;

use super::{Deletion, PodRun, Sandbox};
use crate::container::{ContainerStep, Halt};

impl PodRun {
    /// `before` is the time by the clock before its step.
    pub(crate) fn shift(&mut self, before: Time, step_ms: i64) {
        let shift = |at: &mut Time| *at = at.shifted(step_ms);
        // A start time that was in the future is from a correct clock, which this step may restore.
        if self.active_since <= before {
            shift(&mut self.active_since);
        }
        if let Sandbox::Absent { until: Some(at) } = &mut self.sandbox {
            shift(at);
        }
        if let Deletion::Open { until: Some(at) } = &mut self.deletion {
            shift(at);
        }
        self.judged_at.iter_mut().chain(&mut self.unproven_until).chain(&mut self.wake).for_each(shift);
        self.serving_since.iter_mut().chain(&mut self.unserved_told_at).for_each(shift);
        self.timetable.iter_mut().for_each(|table| table.shift(step_ms));
        self.report.timers().for_each(shift);
        self.asked.iter_mut().flat_map(|asked| &mut asked.until).for_each(shift);
        for container in &mut self.containers {
            if let ContainerStep::Idle { until: Some(at) } = &mut container.step {
                shift(at);
            }
            if let Some(Halt::PreStop { ends } | Halt::Turn { ends }) = container.halt_mut() {
                shift(ends);
            }
            container.pull_turns.iter_mut().chain(&mut container.serving_since).for_each(shift);
            container.listened.iter_mut().map(|opened| &mut opened.since).for_each(shift);
            container.misfit.iter_mut().flat_map(|misfit| &mut misfit.until).for_each(shift);
            container.probes.iter_mut().flat_map(|probe| probe.timers()).for_each(shift);
        }
    }
}
