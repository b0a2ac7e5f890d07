//! Maintains volumes that have a record: replicated ones, and local ones that are or were moved.
//!
//! `survey` collects the facts, [`next_step`] decides about the record, `pods` ends Pods that cannot get the volume, and
//! `status` reports on the claim. The record changes by one step at a time, each a compare-and-set of the volume.

mod pods;
mod status;
mod survey;

use crate::cache::{Cache, Seen, Side};
use crate::controllers::nodes::node_lifecycle::mark_unknown;
use crate::drivers::{local, replicated};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Claim, Node, Pod, Volume, resource};
use dhow_api::{Tree, meta};
use dhow_net_types::HARDENED_NAMESPACE;
use dhow_replication::steps::{Health, Step, next_step};
use dhow_replication::{MOVE_ANNOTATION, PROMOTE_ANNOTATION, RECORD_ANNOTATION, REPORTS_ANNOTATION, Record};
use dhow_state::Key;
use dhow_types::NodeName;
use std::sync::Arc;
use survey::Survey;

pub(super) use status::remove_conditions;

pub(crate) const CONTROLLER: Controller = Controller { name: "volume-replication-controller", wakes, reconcile };

/// The interval at which a volume that lacks a node looks again. Storage is freed without a change to any Node.
const AGAIN_MS: u64 = 15_000;

/// Keys are volumes.
fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let mut wake_managed = |volume: &Arc<Volume>| {
        if volume.record.is_some() || volume.move_to.is_some() || volume.promote.is_some() {
            wake(volume.object.key.clone());
        }
    };
    if seen.is(resource::VOLUMES) {
        seen.old.iter().chain(&seen.new).filter_map(Side::get::<Volume>).for_each(wake_managed);
    } else if seen.is(resource::CLAIMS) {
        cache.volumes_of(&seen.key).for_each(wake_managed);
    } else if seen.is(resource::PODS) {
        for claim in seen.latest().and_then(Side::get::<Pod>).into_iter().flat_map(|pod| &pod.claims) {
            let claim = Key::new(resource::CLAIMS, Arc::clone(&seen.key.namespace), claim.as_str());
            cache.volumes_of(&claim).for_each(&mut wake_managed);
        }
    } else if (seen.is(resource::NODES) && has_changed(seen.views::<Node>()))
        || (seen.is(resource::NAMESPACES) && *seen.key.name == *HARDENED_NAMESPACE)
    {
        cache.all::<Volume>("").for_each(wake_managed);
    }
}

/// Returns whether a change to a node can affect copies.
fn has_changed(sides: (Option<&Arc<Node>>, Option<&Arc<Node>>)) -> bool {
    let (Some(old), Some(new)) = sides else { return true };
    (old.ready, old.unschedulable, &old.taints, &old.volume_features, &old.object.index.labels)
        != (new.ready, new.unschedulable, &new.taints, &new.volume_features, &new.object.index.labels)
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(volume) = ctx.cache.named::<Volume>(&key.name) else { return plan };
    let claim = volume.claim.as_ref().and_then(|of| ctx.cache.get::<Claim>(&of.key));
    let claim = claim.filter(|claim| volume.is_of(claim));
    if volume.deleting() && claim.is_none() {
        return plan;
    }
    // Without a record, a local volume gets the new formats as soon as its own agent allows them.
    let first = |record| Record {
        new_formats: replicated::all_read_new_formats(ctx.cache, &record, &replicated::Scope::default(), 1),
        ..record
    };
    let Some(record) = volume.record.clone().or_else(|| local::first_record(volume).map(first)) else { return plan };
    let survey = Survey::new(ctx, volume, claim, &record);
    // A Site's nodes have a long grace period, for the sake of its uplink. A neighbor's report shows that the uplink works.
    let primary = ctx.cache.named::<Node>(record.primary.as_str()).filter(|node| node.site().is_some());
    let is_missed = survey.health(&record.primary) == Health::Ready && survey::witnesses(ctx, volume).next().is_some();
    if let Some(primary) = primary.filter(|_| is_missed) {
        mark_unknown(ctx, primary, &mut plan);
    } else if !change_volume(ctx, &survey, &mut plan) {
        pods::end(ctx, &survey, &mut plan);
        status::report(ctx, &survey, &mut plan);
    }
    survey.next_overdue_ms.into_iter().for_each(|ms| plan.again_in(ms));
    if survey.obstacle.is_some() || record.in_sync.len() < survey.situation.copies {
        plan.again_in(AGAIN_MS);
    }
    plan
}

/// Plans at most one write of the volume, and returns whether there is one. A local volume's first record is stored only
/// when it is needed.
fn change_volume(ctx: &Ctx<'_>, survey: &Survey<'_>, plan: &mut Plan) -> bool {
    let Survey { volume, record, situation, .. } = survey;
    let spare = |staying: &[&NodeName]| survey.scope.spare(ctx.cache, volume.offered.bytes, &record.members, staying);
    let is_wanted_elsewhere = situation.wanted.as_ref().is_some_and(|node| *node != record.primary);
    // A move waits for the search after a restore, or for the node to confirm that the volume exists. Both need a
    // stored record.
    let needs_record = volume.record.is_none() && is_wanted_elsewhere;
    if let Some(tree) = replicated::with_home(ctx.cache, volume) {
        plan.write(Write::Update { tree });
    } else if let Some(node) = &volume.promote {
        promote(survey, node, plan);
    } else if !record.new_formats
        && replicated::all_read_new_formats(ctx.cache, record, &survey.scope, situation.copies)
        && let Ok(next) = record.allow_new_formats()
    {
        plan.write(Write::Update { tree: with_record(volume, &next) });
    } else if let Some(step) = next_step(record, situation, spare)
        && let Ok(next) = step.apply(record)
    {
        plan.write_noted(Write::Update { tree: with_record(volume, &next) }, step_note(survey, &step));
    } else if needs_record || volume.local_node.as_deref().is_some_and(|node| node != record.primary.as_str()) {
        plan.write(Write::Update { tree: with_record(volume, record) });
    } else if survey.is_moved() {
        let mut tree = volume.object.tree();
        remove_annotation(&mut tree, MOVE_ANNOTATION);
        let note =
            Note::normal(survey.subject(), "VolumeMoved", format!("Moved the volume to node {}", record.primary));
        plan.write_noted(Write::Update { tree }, note);
        pods::end(ctx, survey, plan);
    }
    !plan.writes.is_empty()
}

/// Lets a stale copy lead, unless a current one has become available since the administrator looked.
fn promote(survey: &Survey<'_>, node: &NodeName, plan: &mut Plan) {
    let Survey { volume, record, .. } = survey;
    // The target of a local volume's move is not current.
    let can_lead = |node: &NodeName| volume.local_node.is_none() || *node == record.primary;
    let is_ready = |node: &NodeName| survey.health(node) == Health::Ready && can_lead(node);
    let checked = volume.reports.check_promotion(record, node, is_ready);
    let forced =
        checked.map_err(|why| why.to_string()).and_then(|()| record.force(node).map_err(|why| why.to_string()));
    let (mut tree, reason, message) = match forced {
        Ok(next) => {
            let message =
                format!("Promoted the stale copy on node {node} on request; the writes that it lacks are lost");
            (with_record(volume, &next), "StaleCopyPromoted", message)
        }
        Err(why) => (volume.object.tree(), "PromotionRefused", format!("Did not promote node {node}: {why}")),
    };
    remove_annotation(&mut tree, PROMOTE_ANNOTATION);
    plan.write_noted(Write::Update { tree }, Note::warning(survey.subject(), reason, message));
}

fn step_note(survey: &Survey<'_>, step: &Step) -> Note {
    let subject = survey.subject();
    let primary = &survey.record.primary;
    match step {
        Step::FailOver(node) => {
            Note::warning(subject, "FailedOver", format!("The copy on node {node} takes over from node {primary}"))
        }
        Step::Add(node) => Note::normal(subject, "AddingCopy", format!("Building a copy on node {node}")),
        Step::Remove(node) => Note::normal(subject, "RemovingCopy", format!("Removing the copy on node {node}")),
        Step::SetSuccessor(Some(node)) => {
            Note::normal(subject, "HandingOver", format!("Handing the volume over from node {primary} to node {node}"))
        }
        Step::SetSuccessor(None) => {
            Note::normal(subject, "HandoverCancelled", format!("The volume stays on node {primary}"))
        }
    }
}

/// Returns the volume with this record. The node affinity of a local volume follows its primary.
fn with_record(volume: &Volume, record: &Record) -> Tree {
    let mut tree = volume.object.tree();
    meta::set_annotation(&mut tree, RECORD_ANNOTATION, &record.to_json());
    let mut reports = volume.reports.clone();
    reports.prune(record);
    match reports.to_json() {
        Some(json) => meta::set_annotation(&mut tree, REPORTS_ANNOTATION, &json),
        None => remove_annotation(&mut tree, REPORTS_ANNOTATION),
    }
    if volume.local_node.is_some() {
        meta::set(&mut tree, "spec.nodeAffinity", local::affinity(record.primary.as_str()));
    }
    tree
}

fn remove_annotation(tree: &mut Tree, name: &str) {
    if let Some(annotations) = meta::at_mut(tree, "metadata.annotations").and_then(Tree::as_object_mut) {
        annotations.remove(name);
    }
}
