//! Reconciles a volume: updates its phase, and reclaims it when its claim is deleted.

use super::{IN_TREE, PROVISIONED_BY};
use crate::drivers::DATA_FINALIZER;
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Ctx, Plan, delete};
use crate::views::{BOUND_BY_CONTROLLER, Claim, Node, Volume};
use dhow_api::{Tree, meta};
use dhow_types::NodeName;
use std::sync::Arc;

/// Compares a volume with its claim.
pub(super) fn sync(ctx: &Ctx<'_>, volume: &Arc<Volume>, plan: &mut Plan) {
    if volume.deleting() {
        return let_go(ctx, volume, plan);
    }
    let Some(of) = &volume.claim else { return say(ctx, volume, "Available", None, plan) };
    if of.uid.is_empty() {
        return say(ctx, volume, "Available", None, plan);
    }
    let claim = ctx.cache.get::<Claim>(&of.key).filter(|claim| claim.uid() == of.uid);
    match claim.map(|claim| claim.volume.as_deref()) {
        None => released(ctx, volume, plan),
        Some(Some(name)) if name == volume.name() => say(ctx, volume, "Bound", None, plan),
        // The claim's turn is next.
        Some(None) => {}
        Some(Some(_)) => other_taken(ctx, volume, plan),
    }
}

/// The claim has got another volume. One that was made for it is of no use any more, one that was taken is given back.
fn other_taken(ctx: &Ctx<'_>, volume: &Arc<Volume>, plan: &mut Plan) {
    let mut tree = volume.object.tree();
    if meta::annotation(&tree, PROVISIONED_BY).is_some() {
        released(ctx, volume, plan);
    } else if meta::annotation(&tree, BOUND_BY_CONTROLLER).is_some() {
        meta::remove(&mut tree, "spec.claimRef");
        if let Some(annotations) = meta::at_mut(&mut tree, "metadata.annotations").and_then(Tree::as_object_mut) {
            annotations.remove(BOUND_BY_CONTROLLER);
        }
        plan.write(Write::Update { tree });
    }
}

/// The claim is gone: the volume is kept, or goes too, as its policy says.
fn released(ctx: &Ctx<'_>, volume: &Arc<Volume>, plan: &mut Plan) {
    if volume.phase != "Released" && volume.phase != "Failed" {
        return say(ctx, volume, "Released", None, plan);
    }
    match volume.reclaim.as_str() {
        "Delete" if volume.driver.is_some() => plan.write(delete(&volume.object, Propagation::Background)),
        "Delete" if has_external_deleter(volume) => {}
        "Delete" | "Recycle" if volume.phase != "Failed" => {
            let why = format!(
                "cannot {} volumes of this type; set the reclaim policy to Retain, and delete the object \
                 after cleaning up its data",
                volume.reclaim.to_lowercase()
            );
            say(ctx, volume, "Failed", Some(("VolumeFailedDelete", why)), plan);
        }
        _ => {}
    }
}

/// Returns whether an external provisioner deletes the volume once it is `Released`.
fn has_external_deleter(volume: &Volume) -> bool {
    let tree = volume.object.tree();
    match meta::annotation(&tree, PROVISIONED_BY).filter(|name| !name.is_empty()) {
        Some(provisioner) => !provisioner.starts_with(IN_TREE),
        None => meta::at(&tree, "spec.csi").is_some(),
    }
}

/// Says the phase if it is another one.
fn say(ctx: &Ctx<'_>, volume: &Arc<Volume>, phase: &str, why: Option<(&'static str, String)>, plan: &mut Plan) {
    if volume.phase == phase {
        return;
    }
    let mut tree = volume.object.tree();
    meta::set(&mut tree, "status.phase", phase);
    meta::set(&mut tree, "status.lastPhaseTransitionTime", ctx.now.to_rfc3339());
    for field in ["status.reason", "status.message"] {
        meta::remove(&mut tree, field);
    }
    match why {
        None => plan.write(Write::UpdateStatus { tree }),
        Some((reason, message)) => {
            meta::set(&mut tree, "status.message", message.as_str());
            plan.write_noted(Write::UpdateStatus { tree }, Note::warning(&volume.object, reason, message));
        }
    }
}

/// Removes the finalizer of a volume when each of its nodes has released it or was deleted. The node of a volume without
/// a record removes the finalizer itself.
fn let_go(ctx: &Ctx<'_>, volume: &Volume, plan: &mut Plan) {
    let is_done = |node: &str| {
        ctx.cache.named::<Node>(node).is_none() || volume.reports.of(&NodeName::new(node)).is_some_and(|it| it.removed)
    };
    let mut tree = volume.object.tree();
    let finalizers = meta::finalizers(&tree);
    if volume.primary().is_none() || !volume.holders().all(is_done) || !finalizers.contains(&DATA_FINALIZER) {
        return;
    }
    let kept: Vec<Tree> = finalizers.into_iter().filter(|one| *one != DATA_FINALIZER).map(Tree::from).collect();
    meta::set(&mut tree, "metadata.finalizers", kept);
    plan.write(Write::Update { tree });
}
