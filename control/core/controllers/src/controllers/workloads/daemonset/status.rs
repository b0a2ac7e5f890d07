//! The status of a DaemonSet.

use super::Round;
use crate::conditions::{condition, remove_condition, set_condition};
use crate::io::Write;
use crate::plan::Plan;
use crate::waves;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::{CONDITION, RECORD_CONDITION};
use serde_json::json;

/// Between two status writes while pods are on the move.
const STATUS_INTERVAL_MS: u64 = 100;

impl Round<'_> {
    pub(super) fn write_status(&self, plan: &mut Plan) {
        let mut current = 0;
        let mut ready = 0;
        let mut available = 0;
        let mut updated = 0;
        let mut misplaced = 0;
        for spot in &self.spots {
            // The oldest one speaks for the node.
            let Some(pod) = spot.pods.first() else { continue };
            if !spot.is_desired {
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
            meta::set_or_remove(&mut tree, field, (number != 0).then_some(number));
        }
        self.set_wave_conditions(&mut tree);
        if tree == old {
            return;
        }
        let is_done = available == self.desired && updated == self.desired;
        let is_first = meta::int(&old, "status.observedGeneration") != Some(self.set.generation);
        let is_urgent = is_done || self.waves.as_ref().is_some_and(super::Waves::must_store_first);
        if !is_urgent && plan.defers_status(self.ctx, is_first, STATUS_INTERVAL_MS) {
            return;
        }
        match &self.waves {
            Some(it) => waves::write_status(&self.set.object, tree, it.stored.phase, &it.status, plan),
            None => plan.write(Write::UpdateStatus { tree }),
        }
    }

    fn set_wave_conditions(&self, tree: &mut Tree) {
        let Some(status) = self.waves.as_ref().map(|it| &it.status) else {
            return [CONDITION, RECORD_CONDITION].into_iter().for_each(|kind| remove_condition(tree, kind));
        };
        waves::set_summary(tree, CONDITION, status, self.ctx.now);
        let since = condition(tree, RECORD_CONDITION).and_then(|old| meta::time(old, "lastTransitionTime"));
        let record = json!({"type": RECORD_CONDITION, "status": "True", "message": json!(status).to_string(),
            "lastTransitionTime": since.unwrap_or(self.ctx.now).to_rfc3339()});
        set_condition(tree, record);
    }
}
