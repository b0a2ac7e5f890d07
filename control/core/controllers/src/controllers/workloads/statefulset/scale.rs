//! Creates missing Pods in ascending ordinal order, and deletes surplus Pods in descending order.

use super::{Round, claims, pod as member};
use crate::controllers::workloads::pods;
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Plan, Planned, delete};
use crate::views::{Phase, Pod};
use dhow_api::meta;
use std::sync::Arc;

/// Whether an ordered set may go on to its next pod.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Go,
    Wait,
}

impl Round<'_> {
    /// Brings the set to its size. A set that is ordered takes one step a round, and waits for each pod to be
    /// available before the next one: then nothing else may change, and the answer is no.
    pub(super) fn scale(&self, plan: &mut Plan) -> bool {
        // Before any wait: a claim that is to be kept would otherwise be deleted with a Pod that is terminating.
        let kept = self.condemned.iter().filter(|_| !self.set.deletes_claims_scaled);
        self.replicas.iter().flatten().chain(kept).for_each(|pod| claims::own(self, pod, plan));
        let writes_max = plan.writes.len().saturating_add(crate::weight::pods_max(&self.set.object.part("spec")));
        for place in 0..self.replicas.len() {
            if plan.writes.len() >= writes_max {
                return false;
            }
            if self.settle(place, plan) == Next::Wait && !self.set.parallel {
                self.report_blocked_update(place, plan);
                return false;
            }
        }
        if self.set.deletes_claims_scaled {
            let planned = plan.writes.len();
            self.condemned.iter().for_each(|pod| claims::own(self, pod, plan));
            // The writes of a round are unordered, and the claims of a Pod that is gone get no owner any more.
            if plan.writes.len() > planned {
                return false;
            }
        }
        let first_unavailable = self.first_unavailable().map(|pod| pod.uid());
        for pod in &self.condemned {
            let blocked = pod.deleting() || (!self.is_available(pod) && Some(pod.uid()) != first_unavailable);
            if blocked && !self.set.parallel {
                return false;
            }
            if !pod.deleting() {
                self.stop(pod, plan);
                if !self.set.parallel {
                    return false;
                }
            }
        }
        true
    }

    fn first_unavailable(&self) -> Option<&Arc<Pod>> {
        let replicas = self.replicas.iter().flatten().copied();
        replicas.chain(self.condemned.iter().rev().copied()).find(|pod| !self.is_available(pod))
    }

    /// Starts, replaces or mends the pod of a place.
    fn settle(&self, place: usize, plan: &mut Plan) -> Next {
        let ordinal = self.ordinal(place);
        let Some(pod) = self.replicas[place] else {
            if claims::make(self, ordinal, plan) == claims::ClaimsState::All {
                self.start(place, plan);
            }
            return Next::Wait;
        };
        if pod.phase.is_terminal() {
            let rest_ms = (pod.created + pods::FAILED_BACKOFF_MS).ms_since(self.ctx.now);
            match pod.deleting() {
                true => {}
                false if rest_ms > 0 => plan.again_in(rest_ms),
                false => self.stop(pod, plan),
            }
            return Next::Wait;
        }
        if pod.phase == Phase::Pending && !pod.deleting() {
            claims::make(self, ordinal, plan);
        }
        if !self.is_available(pod) {
            if pod.ready() && !pod.deleting() {
                plan.again_in(pods::next_available_ms(self.ctx.now, self.set.min_ready_s, std::iter::once(pod)));
            }
            return Next::Wait;
        }
        if pod.label(member::NAME_LABEL) != Some(&*pod.object.key.name) {
            let mut tree = pod.object.tree();
            member::set_identity_labels(&mut tree, ordinal);
            plan.write(Write::Update { tree });
        }
        Next::Go
    }

    fn start(&self, place: usize, plan: &mut Plan) {
        let former = i64::try_from(place).unwrap_or(i64::MAX) < self.set.partition && !self.set.on_delete;
        let revision = if former { self.former } else { self.present };
        let tree = member::of(self.set, revision, self.ordinal(place));
        let set = self.set.name();
        let name = meta::name(&tree).to_owned();
        let done = format!("Create Pod {name} in StatefulSet {set} successful");
        let refused = format!("Create Pod {name} in StatefulSet {set} failed error: ");
        plan.writes.push(Planned {
            write: Write::Create { tree },
            done: Some(Note::normal(&self.set.object, "SuccessfulCreate", done)),
            refused: Some(Note::warning(&self.set.object, "FailedCreate", refused)),
        });
    }

    pub(super) fn stop(&self, pod: &Pod, plan: &mut Plan) {
        let set = self.set.name();
        let name = &pod.object.key.name;
        let done = format!("Delete Pod {name} in StatefulSet {set} successful");
        let refused = format!("Delete Pod {name} in StatefulSet {set} failed error: ");
        plan.writes.push(Planned {
            write: delete(&pod.object, Propagation::Background),
            done: Some(Note::normal(&self.set.object, "SuccessfulDelete", done)),
            refused: Some(Note::warning(&self.set.object, "FailedDelete", refused)),
        });
    }
}
