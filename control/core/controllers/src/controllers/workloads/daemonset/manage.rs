//! Creates Pods on nodes that lack one, and deletes surplus, misplaced and finished Pods.

use super::{Changes, Fit, Round, Spot, is_unconfirmed};
use crate::controllers::workloads::pods::FAILED_BACKOFF_MS;
use crate::events::Note;
use crate::plan::Plan;
use crate::views::{Phase, Pod};
use std::sync::Arc;

impl<'a> Round<'a> {
    pub(super) fn manage(&self, plan: &mut Plan) -> Changes<'a> {
        let mut changes = Changes::default();
        for spot in &self.spots {
            if spot.fit == Fit::Never {
                changes.stop.extend(spot.pods.iter().filter(|pod| !pod.deleting()));
            } else if spot.pods.is_empty() {
                changes.start.extend((spot.fit == Fit::Starts).then_some(spot.name));
            } else {
                self.tidy(spot, &mut changes, plan);
            }
        }
        changes
    }

    /// Leaves one pod on a node, or two while one takes over from the other.
    fn tidy(&self, spot: &Spot<'a>, changes: &mut Changes<'a>, plan: &mut Plan) {
        let mut running: Vec<&'a Arc<Pod>> = Vec::new();
        for pod in spot.pods.iter().copied().filter(|pod| !pod.deleting()) {
            if !pod.phase.is_terminal() {
                running.push(pod);
            } else if self.may_replace(pod, spot.name, plan) {
                changes.stop.push(pod);
            }
        }
        if self.set.max_surge(self.desired) == 0 {
            changes.stop.extend(running.iter().skip(1));
            return;
        }
        if running.is_empty() && spot.fit == Fit::Starts {
            changes.start.push(spot.name);
            return;
        }
        let (present, former): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) =
            running.into_iter().partition(|pod| self.is_next(spot, pod));
        changes.stop.extend(present.iter().skip(1).chain(former.iter().skip(1)));
        if let (Some(new), Some(old)) = (present.first(), former.first())
            && ((!old.ready() && !is_unconfirmed(old)) || self.is_available(new))
        {
            changes.stop.push(old);
        }
    }

    /// Whether a pod that is over may be replaced now.
    pub(super) fn may_replace(&self, pod: &Pod, node: &str, plan: &mut Plan) -> bool {
        let name = format!("{}/{}", pod.object.key.namespace, pod.object.key.name);
        if pod.phase == Phase::Succeeded {
            let words = format!("Found succeeded daemon pod {name} on node {node}, will try to delete it");
            plan.notes.push(Note::normal(&self.set.object, "SucceededDaemonPod", words));
            return true;
        }
        let left_ms = pod.finished.map_or(0, |at| (at + FAILED_BACKOFF_MS).ms_since(self.ctx.now));
        if left_ms > 0 {
            plan.again_in(left_ms);
            return false;
        }
        let words = format!("Found failed daemon pod {name} on node {node}, will try to kill it");
        plan.notes.push(Note::warning(&self.set.object, "FailedDaemonPod", words));
        true
    }
}
