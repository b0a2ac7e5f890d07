//! Runs the probes of a Pod's containers, and acts on their results.

use dhow_types::Time;

use super::{CODE_TOLD_TO_END, Ending, PodRun, RUNNING_WRITE_MS};
use crate::container::{ContainerStep, Halt};
use crate::message::{ContainerRef, EventKind, Out, ProbeKind, ProbeOutcome};
use crate::probe::ProbeFinding;

impl PodRun {
    pub(super) fn ask_probes(&mut self, at: usize, which: impl Fn(ProbeKind) -> bool, now: Time, out: &mut Vec<Out>) {
        let starting = self.containers[at].verdict(ProbeKind::Startup) == Some(false);
        for i in 0..self.containers[at].probes.len() {
            let probe = &self.containers[at].probes[i];
            let held = (probe.kind == ProbeKind::Startup) != starting || !which(probe.kind);
            let Some(due) = probe.due() else { continue };
            if held || !self.due(Some(due), now) {
                continue;
            }
            let reference = self.container_ref(at);
            let attempt = self.containers[at].attempt;
            let pod = self.pod.clone();
            let probe = &mut self.containers[at].probes[i];
            probe.ask(now);
            out.push(Out::Probe {
                at: reference,
                attempt: attempt.unwrap_or(0),
                kind: probe.kind,
                timeout_ms: probe.timeout_ms(),
                probe: probe.probe.clone(),
                pod,
            });
        }
    }

    pub(super) fn probed(
        &mut self,
        now: Time,
        at: &ContainerRef,
        attempt: u32,
        kind: ProbeKind,
        outcome: ProbeOutcome,
        out: &mut Vec<Out>,
    ) {
        let Some(at) = self.find(at, |step| matches!(step, ContainerStep::Running { .. })) else { return };
        let container = &mut self.containers[at];
        if container.attempt != Some(attempt) {
            return;
        }
        let was_ready = container.ready();
        let was_started = container.started();
        let Some(probe) = container.probes.iter_mut().find(|p| p.kind == kind) else { return };
        let warning = match &outcome {
            ProbeOutcome::Warning(why) => Some(format!("{} probe warning: {why}", kind.title())),
            _ => None,
        };
        let finding = probe.answer(now, outcome);
        let failed = probe.failed();
        let own_grace = probe.probe.termination_grace_period_seconds;
        let ready = container.ready();
        let started = container.started();
        let name = container.name.clone();
        if let ProbeFinding::Failed(why) = finding {
            let message = format!("{}: {why}", kind.failure());
            self.event(now, Some(at), EventKind::Warning, "Unhealthy", message, out);
        }
        if let Some(message) = warning {
            self.event(now, Some(at), EventKind::Warning, "ProbeWarning", message, out);
        }
        let stopping = !matches!(self.containers[at].step, ContainerStep::Running { halt: Halt::No, .. });
        if failed && kind != ProbeKind::Readiness && !stopping {
            let grace_ms = own_grace
                .map_or_else(|| self.grace_ms(Ending::Over), |s| u64::try_from(s).unwrap_or(0).saturating_mul(1000));
            let then = if self.restarts(at, CODE_TOLD_TO_END) { ", will be restarted" } else { "" };
            let message = format!("Container {name} failed {} probe{then}", kind.title().to_ascii_lowercase());
            self.restart(at, grace_ms, &message, now, out);
        }
        match (was_ready, ready) {
            (false, true) if !self.all_ready() => self.report.touch_later(now + RUNNING_WRITE_MS),
            (a, b) if a != b => self.report.touch(now),
            _ if was_started != started => self.report.touch_later(now + RUNNING_WRITE_MS),
            _ => {}
        }
    }
}
