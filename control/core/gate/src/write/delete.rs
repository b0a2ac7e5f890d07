//! DELETE: immediate, graceful, or deferred until all finalizers are removed.

use super::{Context, Name, Plan, Reply, admission, by_node, consult, details, encode_stored, existing, put, tree_of};
use crate::options::{DeleteOptions, Disruption, Propagation};
use dhow_api::Tree;
use dhow_api::kinds::Kind;
use dhow_api::meta;
use dhow_api::status::{ApiError, success};
use dhow_state::{Expect, Object, Op};
use dhow_types::Uid;
use serde_json::json;

/// Plans a deletion.
pub fn delete(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, options: &DeleteOptions) -> Result<Plan, ApiError> {
    by_node::check_deletion(ctx, kind, name.name, options)?;
    let mut plan = plan_deletion(ctx, kind, name, options)?;
    if kind.resource() == "nodes" {
        plan.warnings.extend(super::admission::volumes::last_copy::warning(ctx.view, name.name));
    }
    Ok(plan)
}

fn plan_deletion(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, options: &DeleteOptions) -> Result<Plan, ApiError> {
    let served = kind;
    let kind = kind.stored();
    if let Some(why) = kind.keeps(name.name) {
        return Err(ApiError::refused(&kind.resource(), name.name, why));
    }
    let old = existing(ctx, kind, name)?;
    check_preconditions(kind, name, &old, options)?;
    let old_tree = if kind.is_custom() { tree_of(kind, &old) } else { old.tree() };
    admission::revisions::check_deletion(ctx, kind, &old_tree)?;
    consult::delete(ctx, served, &old_tree, options)?;
    let mut new = old_tree.clone();
    set_propagation_finalizers(&mut new, options.propagation.or_else(|| usual_propagation(kind, &old_tree)));
    let grace_s = grace_s(kind, &old_tree, options.grace_s);
    if meta::is_deleting(&old_tree) {
        let running_s = meta::int(&old_tree, "metadata.deletionGracePeriodSeconds").unwrap_or(0);
        // Only a shorter time may be asked for, and only by those who say one.
        if options.grace_s.is_some() && grace_s < running_s {
            shorten(&mut new, running_s, grace_s);
        }
    } else {
        mark(ctx, kind, &mut new, grace_s);
    }
    if let Some(why) = options.disruption.as_ref().filter(|_| !meta::is_deleting(&old_tree)) {
        disrupt(ctx, &mut new, why);
    }
    let is_over = meta::int(&new, "metadata.deletionGracePeriodSeconds").unwrap_or(0) == 0;
    if is_over && !kind.is_held(&new) {
        return removal(ctx, kind, &old, new);
    }
    let code = if options.expects_accepted { 202 } else { 200 };
    if new == old_tree {
        return Ok(Plan::answer(Reply::Tree(new), code));
    }
    let plan = Plan::write(put(ctx, kind, old.key.clone(), &new, Expect::At(old.revision))?, Reply::Stored, code);
    if ctx.dry_run { plan.dry(new) } else { Ok(plan) }
}

fn disrupt(ctx: &Context<'_>, pod: &mut Tree, why: &Disruption) {
    const KIND: &str = "DisruptionTarget";
    let mut conditions = meta::list(pod, "status.conditions").to_vec();
    conditions.retain(|condition| meta::text(condition, "type") != KIND);
    conditions.push(json!({"type": KIND, "status": "True", "reason": why.reason, "message": why.message,
        "lastTransitionTime": ctx.now.to_rfc3339()}));
    meta::set(pod, "status.conditions", conditions);
}

/// Plans the last step of a deletion whose finalizers are done, for the controllers.
pub fn remove(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, uid: &Uid) -> Result<Plan, ApiError> {
    let kind = kind.stored();
    let old = existing(ctx, kind, name)?;
    let tree = if kind.is_custom() { tree_of(kind, &old) } else { old.tree() };
    if meta::uid(&tree) != uid.as_str() {
        return Err(ApiError::uid_mismatch(&kind.qualified(), name.name, uid.as_str(), meta::uid(&tree)));
    }
    if kind.is_held(&tree) {
        return Err(ApiError::conflict(&kind.resource(), name.name, "the object still has finalizers"));
    }
    removal(ctx, kind, &old, tree)
}

fn check_preconditions(kind: &Kind, name: Name<'_>, old: &Object, options: &DeleteOptions) -> Result<(), ApiError> {
    let found = &old.index.uid;
    if let Some(wanted) = options.uid.as_ref().filter(|wanted| *wanted != found) {
        return Err(ApiError::uid_mismatch(&kind.qualified(), name.name, wanted, found));
    }
    let found = old.revision.to_string();
    if let Some(wanted) = options.resource_version.as_ref().filter(|wanted| **wanted != found) {
        return Err(ApiError::version_mismatch(&kind.qualified(), name.name, wanted, &found));
    }
    Ok(())
}

/// The longest time to end, some 68 years; what ends later than RFC 3339 can write could not be read again.
const GRACE_S_MAX: i64 = i32::MAX as i64;

/// How long the object has to end.
fn grace_s(kind: &Kind, tree: &Tree, asked: Option<i64>) -> i64 {
    let Some(own_s) = kind.grace_s(tree) else { return 0 };
    match asked.unwrap_or(own_s) {
        // Kubernetes reads a negative time as "almost at once".
        negative if negative < 0 => 1,
        grace_s => grace_s.min(GRACE_S_MAX),
    }
}

fn mark(ctx: &Context<'_>, kind: &Kind, tree: &mut Tree, grace_s: i64) {
    let end = ctx.now + u64::try_from(grace_s).unwrap_or(0).saturating_mul(1000);
    meta::set(tree, "metadata.deletionTimestamp", end.to_rfc3339());
    meta::set(tree, "metadata.deletionGracePeriodSeconds", grace_s);
    let generation = meta::generation(tree);
    if generation > 0 {
        meta::set_generation(tree, generation + 1);
    }
    kind.mark_deleting(tree);
}

fn shorten(tree: &mut Tree, running_s: i64, grace_s: i64) {
    if let Some(end) = meta::deletion_timestamp(tree) {
        let saved_ms = u64::try_from(running_s - grace_s).unwrap_or(0).saturating_mul(1000);
        meta::set(tree, "metadata.deletionTimestamp", (end - saved_ms).to_rfc3339());
    }
    meta::set(tree, "metadata.deletionGracePeriodSeconds", grace_s);
}

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

/// What a deletion does with dependents if neither it nor the object says so.
fn usual_propagation(kind: &Kind, tree: &Tree) -> Option<Propagation> {
    let is_said = meta::finalizers(tree).iter().any(|name| [ORPHAN, FOREGROUND].contains(name));
    (kind.orphans() && !is_said).then_some(Propagation::Orphan)
}

/// A propagation policy is kept as a finalizer, which the garbage collector takes off when it has done its part.
fn set_propagation_finalizers(tree: &mut Tree, propagation: Option<Propagation>) {
    let Some(propagation) = propagation else { return };
    let wanted = match propagation {
        Propagation::Background => None,
        Propagation::Foreground => Some(FOREGROUND),
        Propagation::Orphan => Some(ORPHAN),
    };
    let before = meta::finalizers(tree);
    let mut finalizers: Vec<&str> =
        before.iter().copied().filter(|name| Some(*name) == wanted || ![ORPHAN, FOREGROUND].contains(name)).collect();
    finalizers.extend(wanted.filter(|wanted| !finalizers.contains(wanted)));
    if finalizers == before {
        return;
    }
    if finalizers.is_empty() {
        meta::remove(tree, "metadata.finalizers");
    } else {
        let finalizers = json!(finalizers);
        meta::set(tree, "metadata.finalizers", finalizers);
    }
}

fn removal(ctx: &Context<'_>, kind: &Kind, old: &Object, last: Tree) -> Result<Plan, ApiError> {
    let reply =
        if kind.returns_deleted() { Reply::Tree(last.clone()) } else { Reply::Tree(success(&details(kind, &last))) };
    if ctx.dry_run {
        return Ok(Plan::answer(reply, 200));
    }
    let given_back = admission::release(ctx, kind, &last);
    let op =
        Op::Delete { key: old.key.clone(), expect: Expect::At(old.revision), last: Some(encode_stored(kind, &last)?) };
    Ok(Plan::write(op, reply, 200).with(given_back))
}
