//! Pause, resume, approve and undo, as changes to an AgentUpdate or a DaemonSet.

use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde_json::json;

use super::changes::attempt_name;
use super::config::template_of;
use super::record::UNTIMED;
use super::settings::{SETTINGS_APPROVED, SETTINGS_RESUMED, SETTINGS_UNDONE};
use super::{APPROVED, PAUSED, Phase, RECORD_CONDITION, RESTORED, RESUMED, Record, Status, UNDONE};

/// The [`subject`] of an undo while edits have yet to become a change.
const PENDING_EDITS: &str = "the latest edits";

/// An administrator's intervention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Pause,
    /// Ends a pause. If there is none, continues without the failed and silent nodes, and has failed agents try again.
    Resume,
    /// Lets the current revision leave the first wave.
    Approve,
    /// Returns to the last completed revision.
    Undo,
}

/// Why an [`Operation`] does not apply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    #[error("it has no rollout in waves; a DaemonSet needs the annotation `dhow.dev/waves: \"true\"`")]
    NoWaves,
    #[error("its status does not show its last change yet; try again")]
    Outdated,
    #[error("the rollout is not paused, halted or blocked, but {}", .0.as_str())]
    NotStopped(Phase),
    #[error("the rollout has changed to revision `{0}`; review it and try again")]
    Superseded(String),
    #[error("the settings of devices have just been edited; try again in a few seconds to undo these edits")]
    EditsPending,
    #[error("an undo cannot be paused")]
    Undoing,
    #[error("no earlier revision is known to work; set the wanted version or template instead")]
    NoEarlierRevision,
    #[error("the template of revision `{0}` is no longer stored; apply the earlier manifest instead")]
    RevisionGone(String),
}

/// Returns the changed object. It keeps its `resourceVersion`, so that the write fails if the rollout has moved on.
///
/// `revisions` are the ControllerRevisions of the namespace. Only the undo of a DaemonSet needs them.
pub fn operate(operation: Operation, object: &Tree, revisions: &[Tree]) -> Result<Tree, OperationError> {
    operate_on(&subject(operation, object), operation, object, revisions)
}

/// Like [`operate`], but only for a [`subject`] that the administrator has seen.
pub fn operate_on(
    subject: &str,
    operation: Operation,
    object: &Tree,
    revisions: &[Tree],
) -> Result<Tree, OperationError> {
    let is_daemon_set = meta::at(object, "spec.template").is_some();
    let missing = if is_daemon_set { OperationError::NoWaves } else { OperationError::Outdated };
    let status = Status::of(object).ok_or(missing)?;
    let phase = status.phase;
    let record = &status.record;
    let is_current = meta::int(object, "status.observedGeneration").unwrap_or(0) >= meta::generation(object);
    let mut changed = object.clone();
    let mut changes = status.changes.clone();
    changes.retain(|_, change| subject.split(", ").any(|name| name == change.record.revision));
    if subject == PENDING_EDITS {
        return Err(OperationError::EditsPending);
    }
    // A pause is safe for any revision.
    if changes.is_empty() && subject != record.revision && operation != Operation::Pause {
        return Err(OperationError::Superseded(record.revision.clone()));
    }
    let attempts: Vec<String> = changes.iter().map(|(number, change)| attempt_name(*number, &change.record)).collect();
    let attempts = attempts.join(",");
    match operation {
        Operation::Pause if phase == Phase::Undoing => return Err(OperationError::Undoing),
        Operation::Pause => meta::set_annotation(&mut changed, PAUSED, "true"),
        Operation::Resume if meta::annotation(object, PAUSED) == Some("true") => {
            remove(&mut changed, &[PAUSED, RESTORED])
        }
        _ if !is_current => return Err(OperationError::Outdated),
        Operation::Resume if !changes.is_empty() => meta::set_annotation(&mut changed, SETTINGS_RESUMED, &attempts),
        Operation::Approve if !changes.is_empty() => meta::set_annotation(&mut changed, SETTINGS_APPROVED, &attempts),
        Operation::Undo if !changes.is_empty() => meta::set_annotation(&mut changed, SETTINGS_UNDONE, &attempts),
        Operation::Resume if status.can_resume() => {
            meta::set_annotation(&mut changed, RESUMED, &record.attempt.to_string());
        }
        Operation::Resume => return Err(OperationError::NotStopped(phase)),
        Operation::Approve => meta::set_annotation(&mut changed, APPROVED, &record.revision),
        Operation::Undo => {
            let target = record.undo_target().ok_or(OperationError::NoEarlierRevision)?;
            if is_daemon_set {
                let gone = || OperationError::RevisionGone(target.to_owned());
                meta::set(
                    &mut changed,
                    "spec.template",
                    template(object, template_of(target), revisions).ok_or_else(gone)?,
                );
            } else {
                meta::set(&mut changed, "spec.version", target);
            }
            meta::set_annotation(&mut changed, UNDONE, &record.attempt.to_string());
            remove(&mut changed, &[APPROVED, PAUSED, RESTORED]);
        }
    }
    Ok(changed)
}

/// Returns what an operation applies to: the wanted revision, or else changes of devices' settings, such as `change 3,
/// change 4`. It never applies to both, and an unfinished release comes first.
pub fn subject(operation: Operation, object: &Tree) -> String {
    let status = Status::of(object).unwrap_or_default();
    let record = &status.record;
    let is_paused = meta::annotation(object, PAUSED) == Some("true");
    let is_finished = record.is_stable() && record.preferred.is_empty() && status.phase != Phase::Halted;
    let undoes_settings = operation == Operation::Undo && is_finished;
    if undoes_settings && status.pending_edits.is_some() {
        return PENDING_EDITS.to_owned();
    }
    let applies = |change: &Status| match operation {
        Operation::Pause => false,
        Operation::Resume => change.has_stopped() && !is_paused && !status.can_resume(),
        Operation::Approve => change.phase == Phase::AwaitingApproval && status.phase != Phase::AwaitingApproval,
        Operation::Undo => is_finished && (change.has_stopped() || change.phase == Phase::AwaitingApproval),
    };
    let changes = status.changes.values().filter(|change| !change.objects.is_empty());
    let names: Vec<&str> = changes.clone().filter(|it| applies(it)).map(|it| it.record.revision.as_str()).collect();
    if !names.is_empty() {
        return names.join(", ");
    }
    let newest = changes.rev().find(|change| undoes_settings && !change.is_earlier);
    newest.unwrap_or(&status).record.revision.clone()
}

/// Returns whether a change ends the rollout that an AgentUpdate or a DaemonSet has the approval for. An approval that
/// comes with the change, or was given in advance for another revision, is meant for the next rollout.
pub fn is_approval_spent(old: &Tree, new: &Tree) -> bool {
    let approved = meta::annotation(old, APPROVED).filter(|it| meta::annotation(new, APPROVED) == Some(*it));
    let has_changed = |field: &str| old["spec"][field] != new["spec"][field];
    approved.is_some_and(|approved| {
        has_changed("nodeSelector")
            || (has_changed("version") && old["spec"]["version"] == approved)
            || (has_changed("template")
                && Status::of(old).is_some_and(|it| template_of(&it.record.revision) == template_of(approved)))
    })
}

/// Returns an AgentUpdate or a DaemonSet after a restore: paused, and without the evidence of the past. `None` if it has
/// no rollout that could spread. A restored DaemonSet has its Pods, but agents may have left the restored version.
pub fn restored(object: &Tree, now: Time) -> Option<Tree> {
    let mut changed = object.clone();
    let status = Status::of(object);
    if meta::at(object, "spec.template").is_none() {
        status.inspect(|status| meta::set(&mut changed, "status.record", json!(status.record.restored(now))));
    } else {
        let is_unfinished = |status: &Status| status.phase != Phase::Complete;
        let mut status = status.filter(|status| is_unfinished(status) || status.changes.values().any(is_unfinished))?;
        status.changes.clear();
        // Settings may have failed since the backup, so their pause begins again.
        status.devices.values_mut().flat_map(|device| &mut device.unproven).for_each(|since| *since = UNTIMED);
        // Nodes outside the waves need a stable template.
        status.record = Record { completed: status.record.completed.clone(), ..status.record.restored(now) };
        let conditions = meta::at_mut(&mut changed, "status.conditions")?.as_array_mut()?;
        conditions.iter_mut().find(|it| it["type"] == RECORD_CONDITION)?["message"] = json!(status).to_string().into();
    }
    remove(&mut changed, &[APPROVED, UNDONE, SETTINGS_APPROVED, SETTINGS_RESUMED, SETTINGS_UNDONE]);
    [PAUSED, RESTORED].into_iter().for_each(|key| meta::set_annotation(&mut changed, key, "true"));
    Some(changed)
}

fn template(set: &Tree, hash: &str, revisions: &[Tree]) -> Option<Tree> {
    let revision = revisions.iter().find(|revision| {
        meta::label(revision, "controller-revision-hash") == Some(hash)
            && meta::controller_of(revision).is_some_and(|owner| owner.uid == meta::uid(set))
    })?;
    let mut template = meta::at(revision, "data.spec.template")?.clone();
    meta::remove(&mut template, "$patch");
    Some(template)
}

fn remove(object: &mut Tree, keys: &[&str]) {
    if let Some(Tree::Object(annotations)) = meta::at_mut(object, "metadata.annotations") {
        annotations.retain(|key, _| !keys.contains(&key.as_str()));
    }
}
