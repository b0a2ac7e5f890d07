//! Ends the Pods that cannot get their volume where they are, so that their controllers replace them.

use super::survey::{self, Survey, User};
use crate::controllers::workloads::pod_gc;
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Ctx, Plan, Planned, disrupt};
use crate::views::Volume;
use dhow_replication::steps::Health;
use dhow_types::Uid;
use serde_json::json;
use std::sync::Arc;

/// The reason of the Pods' events and of their condition `DisruptionTarget`.
const REASON: &str = "VolumeFailover";
/// The delay before an eviction that a disruption budget refused is tried again.
const EVICT_AGAIN_MS: u64 = 5_000;

pub(super) fn end(ctx: &Ctx<'_>, survey: &Survey<'_>, plan: &mut Plan) {
    let Survey { volume, record, .. } = survey;
    let Some(leader) = record.leader().filter(|node| record.restore.is_none() && survey.health(node) == Health::Ready)
    else {
        return;
    };
    let target = volume.move_to.as_ref().filter(|node| record.in_sync.contains(*node) && survey.obstacle.is_none());
    let target = target.filter(|node| survey.health(node) == Health::Ready);
    // A generation is the time of its restore, which may have brought back a Pod on a node that the volume has left.
    let is_left_behind = |user: &User<'_>| {
        let is_restored = user.pod.created.as_ms().unsigned_abs() < record.generation;
        is_restored && volume.local_node.is_some() && !record.members.contains(user.node)
    };
    for user in &survey.users {
        let User { pod, node, health } = *user;
        let is_active = !pod.deleting();
        let must_move = target.is_some_and(|target| target != node) || is_left_behind(user);
        if matches!(health, Health::Lost | Health::Deleted) {
            if node != leader && survey::pin(ctx, user).is_none() && is_fenced(ctx, user) {
                abandon(ctx, user, "is lost", plan);
            }
        } else if is_active && must_move && pod.controller.is_some() {
            evict(user, plan);
        } else if is_active
            && node != leader
            && let Some(fault) = survey.fault(node).or_else(|| volume.reports.obstacle(record, node))
            && survey::pin(ctx, user).is_none()
        {
            let message = format!("The copy of volume {} on node {node} has failed: {fault}", volume.name());
            plan.write_noted(disrupt(&pod.object, None, REASON, &message), Note::warning(&pod.object, REASON, message));
        } else if !is_active && survey.fault(node).is_some() && survey::pin(ctx, user).is_none() && is_fenced(ctx, user)
        {
            // A Pod that waits for a hung disk never ends, and a StatefulSet would wait for it.
            abandon(ctx, user, "has a failed copy", plan);
        }
    }
}

/// Returns whether all replicated volumes of a Pod are led from other nodes, so that it can confirm no more writes.
fn is_fenced(ctx: &Ctx<'_>, user: &User<'_>) -> bool {
    survey::volumes(ctx, user.pod).all(|volume: &Arc<Volume>| volume.primary() != Some(user.node.as_str()))
}

/// Deletes a Pod without waiting for its node.
fn abandon(ctx: &Ctx<'_>, user: &User<'_>, state: &str, plan: &mut Plan) {
    let message = format!("Node {} {state}, and the Pod's volumes have a current copy on another node", user.node);
    let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": REASON, "message": message,
        "lastTransitionTime": ctx.now.to_rfc3339()});
    pod_gc::give_up(user.pod, Some(&condition), plan);
    plan.notes.push(Note::warning(&user.pod.object, REASON, message));
}

fn evict(user: &User<'_>, plan: &mut Plan) {
    let pod = &user.pod.object;
    let namespace = Arc::clone(&pod.key.namespace);
    let name = Arc::clone(&pod.key.name);
    plan.writes.push(Planned {
        write: Write::Evict { namespace, pod: name, uid: Uid::new(user.pod.uid()) },
        done: Some(Note::normal(pod, "VolumeMove", "Evicted because its volume moves to another node")),
        refused: Some(Note::warning(pod, "VolumeMove", "Cannot evict the Pod to move its volume")),
    });
    plan.again_in(EVICT_AGAIN_MS);
}
