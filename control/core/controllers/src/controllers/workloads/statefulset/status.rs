//! The status of a StatefulSet.

use super::{Round, revision_of};
use crate::io::Write;
use crate::plan::Plan;
use crate::views::Pod;
use dhow_api::meta;

/// Between two status writes of a set whose pods are on the move.
const STATUS_INTERVAL_MS: u64 = 100;

impl Round<'_> {
    pub(super) fn write_status(&self, plan: &mut Plan) {
        let set = self.set;
        let count =
            |test: &dyn Fn(&Pod) -> bool| i64::try_from(self.pods().filter(|pod| test(pod)).count()).unwrap_or(0);
        let of = |revision: &str| count(&|pod| !pod.deleting() && revision_of(pod) == revision);
        let replicas = count(&|_| true);
        let ready = count(&|pod| pod.ready());
        let available = count(&|pod| pod.available(set.min_ready_s, self.ctx.now));
        let updated = of(self.present.name());
        let present = self.present.name();
        let is_done = !set.on_delete && [updated, ready, replicas] == [set.replicas; 3];
        let (current, former) = if is_done { (updated, present) } else { (of(self.former.name()), self.former.name()) };
        let old = set.object.tree();
        let mut tree = old.clone();
        for (field, number) in [
            ("status.observedGeneration", set.generation),
            ("status.readyReplicas", ready),
            ("status.currentReplicas", current),
            ("status.updatedReplicas", updated),
        ] {
            meta::set_or_remove(&mut tree, field, (number != 0).then_some(number));
        }
        meta::set(&mut tree, "status.replicas", replicas);
        meta::set(&mut tree, "status.availableReplicas", available);
        meta::set(&mut tree, "status.collisionCount", set.collisions);
        meta::set(&mut tree, "status.currentRevision", former);
        meta::set(&mut tree, "status.updateRevision", present);
        if tree == old {
            return;
        }
        let is_first = meta::int(&old, "status.observedGeneration") != Some(set.generation);
        if !is_done && plan.defers_status(self.ctx, is_first, STATUS_INTERVAL_MS) {
            return;
        }
        plan.write(Write::UpdateStatus { tree });
    }
}
