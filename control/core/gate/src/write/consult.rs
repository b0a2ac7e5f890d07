//! Submits a write to admission policies and webhooks: mutating ones between its two phases, validating ones before it
//! is stored. If none matches, this costs only a scan of the rules; if none is configured, nothing.

use super::admission::{self, Attributes};
use super::draft::Old;
use super::scale::present_scale;
use super::{By, Context, Draft, Name, Part, shown, tree_of};
use crate::options::{DeleteOptions, Propagation};
use crate::policies::Round;
use crate::webhook::{Consultation, Operation, Phase, Request, Verdict};
use dhow_api::kinds::{Kind, Subresource};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_state::Object;
use serde_json::json;
use std::borrow::Cow;

/// Whether anybody may have something to say about such a write.
pub(super) fn concerns(ctx: &Context<'_>, operation: Operation, kind: &Kind, below: &str) -> bool {
    ctx.webhooks.is_some_and(|webhooks| webhooks.concerns(operation, kind, below))
}

/// Whom to ask, if one of them may have something to say.
fn webhooks<'a>(
    ctx: &Context<'a>,
    operation: Operation,
    kind: &Kind,
    below: Option<Subresource>,
) -> Option<&'a Consultation> {
    let below = below.map_or("", Subresource::name);
    ctx.webhooks.filter(|webhooks| webhooks.concerns(operation, kind, below))
}

/// Lets policies, then webhooks change a draft. What they leave out is filled again, and whoever wants to look again does so once.
pub(super) fn mutate(ctx: &Context<'_>, mut draft: Draft) -> Result<Draft, ApiError> {
    let operation = operation(draft.old.as_ref());
    let below = draft.part.as_subresource();
    let Some(webhooks) = webhooks(ctx, operation, &draft.kind, below) else { return Ok(draft) };
    let request = request(ctx, webhooks, &draft.kind, draft.old.as_ref(), &draft.new, draft.part);
    let mut request = hide(request);
    let before = request.object.clone();
    webhooks.change(&mut request, ctx.view, ctx.conversions, Round::All)?;
    let Verdict { object, mut again, watching, .. } = webhooks.verdict(Phase::Mutate, request)?;
    if object == before {
        return Ok(draft);
    }
    take_over(&mut draft, object);
    if draft.part != Part::Main {
        return Ok(draft);
    }
    let taken = draft.new.clone();
    let Draft { kind, old, new, part, rng, .. } = &mut draft;
    kind.stored().default(new);
    let attributes = Attributes { ctx, kind: kind.stored(), old: old.as_ref().map(|old| &old.tree), part: *part };
    admission::default(&attributes, new, rng)?;
    let mut request = hide(self::request(ctx, webhooks, kind, old.as_ref(), new, *part));
    let before = request.object.clone();
    webhooks.change(&mut request, ctx.view, ctx.conversions, Round::Again)?;
    if *new != taken || request.object != before {
        again.extend(watching);
    }
    if !again.is_empty() {
        request.object = webhooks.verdict(Phase::MutateAgain(again), request.clone())?.object;
    }
    if request.object != before {
        take_over(&mut draft, request.object);
        draft.kind.stored().default(&mut draft.new);
    }
    Ok(draft)
}

/// Asks whether an object may be stored as it is now.
pub(super) fn validate(
    ctx: &Context<'_>,
    kind: &Kind,
    old: Option<&Old>,
    new: &Tree,
    part: Part,
) -> Result<(), ApiError> {
    let Some(webhooks) = webhooks(ctx, operation(old), kind, part.as_subresource()) else { return Ok(()) };
    let request = request(ctx, webhooks, kind, old, new, part);
    webhooks.judge(&request, ctx.view, ctx.conversions)?;
    webhooks.verdict(Phase::Validate, request).map(drop)
}

/// Asks whether an object may be deleted.
pub(super) fn delete(ctx: &Context<'_>, kind: &Kind, old: &Tree, options: &DeleteOptions) -> Result<(), ApiError> {
    let Some(webhooks) = webhooks(ctx, Operation::Delete, kind, None) else { return Ok(()) };
    let request = Request {
        operation: Operation::Delete,
        kind: kind.clone(),
        subresource: None,
        namespace: namespace_of(kind, old).to_owned(),
        name: meta::name(old).to_owned(),
        object: Tree::Null,
        old: shown(kind, old),
        options: delete_options(options),
        dry_run: ctx.dry_run,
        user: webhooks.user(ctx.user),
    };
    // Nothing is left that those could change, but they may refuse it.
    webhooks.verdict(Phase::Mutate, request.clone())?;
    webhooks.judge(&request, ctx.view, ctx.conversions)?;
    webhooks.verdict(Phase::Validate, request).map(drop)
}

/// A write to a subresource that has its own type, such as a `Scale` or an `Eviction`.
pub(super) struct SubresourceWrite<'a> {
    pub(super) subresource: Subresource,
    pub(super) name: Name<'a>,
    /// The object whose `Scale` it changes; nothing if each request makes it anew.
    pub(super) scales: Option<&'a Object>,
    pub(super) new: &'a Tree,
}

/// Asks about something below an object, and gives it as it is then.
pub(super) fn below<'a>(
    ctx: &Context<'_>,
    kind: &Kind,
    below: SubresourceWrite<'a>,
) -> Result<Cow<'a, Tree>, ApiError> {
    let SubresourceWrite { subresource, name, scales, new } = below;
    let operation = if scales.is_some() { Operation::Update } else { Operation::Create };
    let Some(webhooks) = webhooks(ctx, operation, kind, Some(subresource)) else { return Ok(Cow::Borrowed(new)) };
    let mut object = new.clone();
    let (group, version, type_name) = subresource.response(kind);
    let api_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    for (field, value) in [("apiVersion", api_version.as_str()), ("kind", type_name)] {
        meta::set_default(&mut object, field, value);
    }
    let mut request = Request {
        operation,
        kind: kind.clone(),
        subresource: Some(subresource),
        namespace: name.namespace.to_owned(),
        name: name.name.to_owned(),
        object,
        old: scales.map(|object| present_scale(kind, &tree_of(kind, object))).unwrap_or_default(),
        options: options(ctx, operation),
        dry_run: ctx.dry_run,
        user: webhooks.user(ctx.user),
    };
    webhooks.change(&mut request, ctx.view, ctx.conversions, Round::All)?;
    request.object = webhooks.verdict(Phase::Mutate, request.clone())?.object;
    webhooks.judge(&request, ctx.view, ctx.conversions)?;
    webhooks.verdict(Phase::Validate, request.clone())?;
    Ok(Cow::Owned(request.object))
}

fn operation(old: Option<&Old>) -> Operation {
    if old.is_some() { Operation::Update } else { Operation::Create }
}

fn request(
    ctx: &Context<'_>,
    webhooks: &Consultation,
    kind: &Kind,
    old: Option<&Old>,
    new: &Tree,
    part: Part,
) -> Request {
    // Writes of a status look at no more than they need.
    let stored = old.map(|old| if part == Part::Status { tree_of(kind, &old.object) } else { old.tree.clone() });
    let new = match &stored {
        Some(stored) if part == Part::Status => with_status(stored, new),
        _ => new.clone(),
    };
    let operation = operation(old);
    Request {
        operation,
        kind: kind.clone(),
        subresource: part.as_subresource(),
        namespace: namespace_of(kind, &new).to_owned(),
        name: meta::name(&new).to_owned(),
        object: shown(kind, &new),
        old: stored.map(|stored| shown(kind, &stored)).unwrap_or_default(),
        options: options(ctx, operation),
        dry_run: ctx.dry_run,
        user: webhooks.user(ctx.user),
    }
}

/// The fields that a write of the status may change.
const STATUS_FIELDS: [&str; 2] = ["metadata", "status"];

fn with_status(stored: &Tree, new: &Tree) -> Tree {
    let mut whole = stored.clone();
    for field in STATUS_FIELDS {
        meta::set_or_remove(&mut whole, field, new.get(field).cloned());
    }
    whole
}

/// A namespace counts as being in itself.
fn namespace_of<'a>(kind: &Kind, tree: &'a Tree) -> &'a str {
    if kind.resource() == "namespaces" { meta::name(tree) } else { meta::namespace(tree) }
}

/// What a new object gets only after webhooks have seen it.
const GIVEN_LATER: [&str; 2] = ["metadata.uid", "metadata.creationTimestamp"];

fn hide(mut request: Request) -> Request {
    if request.operation == Operation::Create {
        for field in GIVEN_LATER {
            meta::remove(&mut request.object, field);
        }
        let base = meta::generate_name(&request.object);
        if !base.is_empty() && request.name.starts_with(base) && request.name.len() > base.len() {
            meta::remove(&mut request.object, "metadata.name");
            request.name.clear();
        }
    }
    request
}

/// Gives a draft what webhooks have made of it, but for what only the server decides.
fn take_over(draft: &mut Draft, mut object: Tree) {
    let Draft { kind, old, new, part, .. } = draft;
    if !kind.is_stored() {
        kind.to_stored(&mut object);
    }
    let own = ["uid", "creationTimestamp", "resourceVersion", "generation", "deletionTimestamp"];
    for field in own.map(|field| format!("metadata.{field}")) {
        meta::copy(&mut object, new, &field);
    }
    if old.is_none() && meta::name(&object).is_empty() {
        meta::set_name(&mut object, meta::name(new));
    }
    if *part == Part::Status {
        for field in STATUS_FIELDS {
            if let Some(value) = object.get(field) {
                meta::set(new, field, value.clone());
            }
        }
    } else {
        *new = object;
    }
}

fn options(ctx: &Context<'_>, operation: Operation) -> Tree {
    let kind = if operation == Operation::Create { "CreateOptions" } else { "UpdateOptions" };
    let mut options = json!({"kind": kind, "apiVersion": "meta.k8s.io/v1"});
    if ctx.dry_run {
        options["dryRun"] = json!(["All"]);
    }
    if let By::Client(manager) = ctx.by {
        options["fieldManager"] = manager.into();
    }
    options
}

fn delete_options(options: &DeleteOptions) -> Tree {
    let DeleteOptions { grace_s, uid, resource_version, propagation, dry_run, .. } = options;
    let mut tree = json!({"kind": "DeleteOptions", "apiVersion": "meta.k8s.io/v1"});
    if let Some(grace_s) = grace_s {
        tree["gracePeriodSeconds"] = (*grace_s).into();
    }
    for (field, value) in [("uid", uid), ("resourceVersion", resource_version)] {
        if let Some(value) = value {
            meta::set(&mut tree, &format!("preconditions.{field}"), value.as_str());
        }
    }
    if let Some(propagation) = propagation {
        tree["propagationPolicy"] = match propagation {
            Propagation::Background => "Background",
            Propagation::Foreground => "Foreground",
            Propagation::Orphan => "Orphan",
        }
        .into();
    }
    if *dry_run {
        tree["dryRun"] = json!(["All"]);
    }
    tree
}
