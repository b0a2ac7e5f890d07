//! Reports why a Pod is unschedulable, in its status and in an event.

use super::choose::FitError;
use super::{Act, Attempt, Decided, Scheduler, preemption};
use crate::cache::Cache;
use crate::conditions::set_condition;
use crate::events::Note;
use crate::io::Write;
use crate::views::Pod;
use dhow_api::meta;
use dhow_types::ColdSort as _;
use serde_json::json;
use std::sync::Arc;

impl Scheduler {
    /// Why a pod has no node, with what preemption would do about it.
    pub(super) fn describe_fit_error(&self, cache: &Cache, pod: &Pod, misfit: &FitError, room: Option<&str>) -> String {
        let FitError { why, nodes, freeable } = misfit;
        if *nodes == 0 || room.is_some() {
            return why.clone();
        }
        let rest = if !pod.preempts {
            "not eligible due to preemptionPolicy=Never.".to_owned()
        } else if preemption::is_under_way(self.world(cache), pod) {
            "not eligible due to a terminating pod on the nominated node.".to_owned()
        } else {
            let counts = [
                (*freeable, "No preemption victims found for incoming pod"),
                (nodes - freeable, "Preemption is not helpful for scheduling"),
            ];
            let counted = counts.into_iter().filter(|(count, _)| *count > 0);
            let mut counted: Vec<String> = counted.map(|(count, words)| format!("{count} {words}")).collect();
            counted.cold_sort();
            format!("0/{nodes} nodes are available: {}.", counted.join(", "))
        };
        format!("{why} preemption: {rest}")
    }

    /// Says at the pod, and in an event, why it has no place, and which node is being made free for it. At a first attempt
    /// the pod may say so already: another scheduler told it, before us.
    pub(super) fn report(&self, pod: &Arc<Pod>, why: &str, attempts: u32, decided: &mut Decided) {
        let said = pod.unschedulable.as_deref() == Some(why);
        if !said || attempts > 1 {
            decided.notes.push(Note::warning(&pod.object, "FailedScheduling", why));
        }
        let node = self.nominated.get(&pod.object.key).map(|(node, _)| node.as_str());
        if said && !pod.has_stale_verdict && node == pod.nominated.as_deref() {
            return;
        }
        let mut tree = pod.object.tree();
        meta::set_or_remove(&mut tree, "status.nominatedNodeName", node);
        let condition = json!({"type": "PodScheduled", "status": "False", "lastProbeTime": null,
            "lastTransitionTime": self.now.to_rfc3339(), "reason": "Unschedulable", "message": why,
            "observedGeneration": meta::generation(&tree)});
        set_condition(&mut tree, condition);
        decided.writes.push((Attempt { pod: Arc::clone(pod), act: Act::Tell }, Write::UpdateStatus { tree }));
    }
}
