//! The status of a DaemonSet.

use super::{Fit, Round};
use crate::io::Write;
use crate::plan::Plan;
use dhow_api::meta;

/// Between two status writes while pods are on the move.
const STATUS_INTERVAL_MS: u64 = 100;

impl Round<'_> {
    pub(super) fn write_status(&self, plan: &mut Plan) {
        let (mut current, mut ready, mut available, mut updated, mut misplaced) = (0, 0, 0, 0, 0);
        for spot in &self.spots {
            // The oldest one speaks for the node.
            let Some(pod) = spot.pods.first() else { continue };
            if spot.fit != Fit::Starts {
                misplaced += i64::from(!spot.name.is_empty());
                continue;
            }
            current += 1;
            ready += i64::from(pod.ready());
            available += i64::from(self.is_available(pod));
            updated += i64::from(self.is_present(pod));
        }
        let old = self.set.object.tree();
        let mut tree = old.clone();
        for (field, number) in [
            ("status.currentNumberScheduled", current),
            ("status.numberMisscheduled", misplaced),
            ("status.desiredNumberScheduled", self.desired),
            ("status.numberReady", ready),
        ] {
            meta::set(&mut tree, field, number);
        }
        for (field, number) in [
            ("status.observedGeneration", self.set.generation),
            ("status.updatedNumberScheduled", updated),
            ("status.numberAvailable", available),
            ("status.numberUnavailable", self.desired - available),
        ] {
            if number == 0 {
                meta::remove(&mut tree, field);
            } else {
                meta::set(&mut tree, field, number);
            }
        }
        if tree == old {
            return;
        }
        let is_done = available == self.desired && updated == self.desired;
        let is_first = meta::int(&old, "status.observedGeneration") != Some(self.set.generation);
        if !is_done && plan.defers_status(self.ctx, is_first, STATUS_INTERVAL_MS) {
            return;
        }
        plan.write(Write::UpdateStatus { tree });
    }
}
