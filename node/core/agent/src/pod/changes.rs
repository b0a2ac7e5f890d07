//! Applies changes of a Pod's object.

use std::sync::Arc;

use dhow_types::Time;

use super::{AMEND_MS, Ending, PodRun, RUNNING_WRITE_MS, Sandbox, has_final_phase};
use crate::container::{ContainerStep, Halt, added};
use crate::k8s::Pod;
use crate::message::Out;

impl PodRun {
    pub(super) fn pod_changed(&mut self, now: Time, pod: Arc<Pod>, out: &mut Vec<Out>) {
        let generation = self.pod.metadata.generation;
        // A control node annotates the Pods of a volume that it has restored.
        if pod.metadata.annotations != self.pod.metadata.annotations {
            self.volume_backoff.reset();
            if let Sandbox::Absent { until } = &mut self.sandbox {
                *until = None;
            }
        }
        self.take(now, pod);
        // Controllers and the scheduler rely on a final phase, so this node's next status must not take it back.
        self.archived |= self.ending().is_none() && has_final_phase(&self.pod);
        if self.archived {
            return;
        }
        if self.pod.metadata.generation != generation && !self.deleting() {
            // The status reports the generation that the node has observed.
            self.report.touch_later(now + RUNNING_WRITE_MS);
        }
        if self.spec().is_some_and(|s| s.readiness_gates.as_ref().is_some_and(|g| !g.is_empty())) {
            self.report.touch(now);
        }
        self.compare(now);
        let added = added(&self.pod, &self.containers);
        if !added.is_empty() {
            self.containers.extend(added);
            self.report.touch_later(now + RUNNING_WRITE_MS);
        }
        for at in 0..self.containers.len() {
            self.renew_if_changed(at, now, out);
        }
    }

    /// Rewrites conditions that the control plane changed while it missed this node's heartbeats. A lasting
    /// disagreement costs one write every ten seconds.
    fn compare(&mut self, now: Time) {
        let stored = self.pod.status.as_ref();
        let overruled = self.report.told() && !self.deleting() && self.conditions.differ(stored);
        if overruled && !self.overruled {
            let wait_ms = self.amend_backoff.wait_after_end(now).max(AMEND_MS);
            self.report.touch_later(now + wait_ms);
        }
        self.overruled = overruled;
    }

    /// Restarts a container whose image was changed. A back-off ends at once, because it belongs to the former image.
    pub(super) fn renew_if_changed(&mut self, at: usize, now: Time, out: &mut Vec<Out>) {
        let container = &mut self.containers[at];
        let image = container.spec(&self.pod).and_then(|spec| spec.image.as_deref());
        if image == Some(container.image.as_str()) {
            return;
        }
        match &mut container.step {
            ContainerStep::Idle { until: until @ Some(_) } => {
                *until = None;
                container.crash.reset();
                container.pull.reset();
            }
            ContainerStep::Running { halt: Halt::No, .. } if !container.renewed => {
                container.renewed = true;
                let message = format!("Container {} definition changed, will be restarted", container.name);
                self.restart(at, self.grace_ms(Ending::Over), &message, now, out);
            }
            _ => {}
        }
    }
}
