//! Replaces outdated Pods in descending ordinal order.

use super::{Round, revision_of};
use crate::events::Note;
use crate::plan::Plan;
use crate::views::Pod;

impl Round<'_> {
    /// Deletes as many outdated pods as may be unavailable at a time; they come back with the present template.
    pub(super) fn update(&self, plan: &mut Plan) {
        if self.set.on_delete {
            return;
        }
        // A broken pod of a former template does not count: it would keep itself from being replaced.
        let holds_up = |pod: &Pod| !self.is_available(pod) && !self.is_outdated(pod);
        let unavailable = self.replicas.iter().filter(|pod| pod.is_none_or(|pod| holds_up(pod))).count();
        let allowed = usize::try_from(self.set.max_unavailable).unwrap_or(0).saturating_sub(unavailable);
        let first = usize::try_from(self.set.partition).unwrap_or(0).min(self.replicas.len());
        let outdated = self.replicas[first..].iter().rev().flatten().filter(|pod| self.is_outdated(pod));
        outdated.take(allowed).for_each(|pod| self.stop(pod, plan));
    }

    /// Records an event if the Pod that an ordered set waits for is outdated: a corrected template does not replace it.
    pub(super) fn report_blocked_update(&self, place: usize, plan: &mut Plan) {
        let is_updated = !self.set.on_delete && place >= usize::try_from(self.set.partition).unwrap_or(0);
        let blocks = |pod: &Pod| is_updated && self.is_outdated(pod) && !pod.ready() && !pod.phase.is_terminal();
        let Some(pod) = self.replicas[place].filter(|pod| blocks(pod)) else { return };
        let message = format!(
            "The update waits for Pod {}, which has an earlier template and is not ready; delete the Pod to replace it",
            pod.object.key.name
        );
        plan.notes.push(Note::warning(&self.set.object, "UpdateBlocked", message));
    }

    fn is_outdated(&self, pod: &Pod) -> bool {
        revision_of(pod) != self.present.name() && !pod.deleting()
    }
}
