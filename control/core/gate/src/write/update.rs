//! PUT and PATCH of whole objects and of their subresources.

use super::admission::network::{pod_ranges, ports, routes};
use super::admission::pods::pod_status;
use super::admission::volumes::replication;
use super::admission::{self, Attributes, approval};
use super::draft::Old;
use super::{
    By, Context, Draft, Name, Plan, Reply, by_node, consult, create, existing, key_of, put, put_parts, rules,
    settle_form, settle_namespace, settle_type, track, tree_of,
};
use crate::compat;
use crate::dynamic_admission::Operation;
use crate::media::PatchType;
use dhow_api::Tree;
use dhow_api::apply as owners;
use dhow_api::decode::{self, Validation, Whole};
use dhow_api::field::Fault;
use dhow_api::index::{index_beside_spec, index_with_status};
use dhow_api::kinds::{Kind, Subresource};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_state::{Expect, Object, Op};
use dhow_types::Rng;
use std::sync::Arc;

/// What of an object a write may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// All but the status.
    Main,
    /// Only the status.
    Status,
    /// A namespace's `spec.finalizers`.
    Finalize,
    /// A pod's `spec.ephemeralContainers`.
    Ephemeral,
    /// The resources of a pod's containers.
    Resize,
    /// The conditions of a request for a certificate.
    Approval,
}

impl Part {
    /// What changes by a sub-resource.
    pub fn of(subresource: Subresource) -> Part {
        match subresource {
            Subresource::Status => Part::Status,
            Subresource::Finalize => Part::Finalize,
            Subresource::EphemeralContainers => Part::Ephemeral,
            Subresource::Resize => Part::Resize,
            Subresource::Approval => Part::Approval,
            _ => Part::Main,
        }
    }

    /// The sub-resource by which it changes, as `managedFields` names it.
    pub(super) fn subresource(self) -> &'static str {
        self.as_subresource().map_or("", Subresource::name)
    }

    /// The sub-resource by which it changes.
    pub(super) fn as_subresource(self) -> Option<Subresource> {
        Some(match self {
            Part::Main => return None,
            Part::Status => Subresource::Status,
            Part::Finalize => Subresource::Finalize,
            Part::Ephemeral => Subresource::EphemeralContainers,
            Part::Resize => Subresource::Resize,
            Part::Approval => Subresource::Approval,
        })
    }
}

/// Plans the replacement of an object; a kind that allows it is created if it is not there.
pub fn update(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, tree: Tree) -> Result<Plan, ApiError> {
    draft(ctx, kind, name, tree, Part::Main)?.plan(ctx)
}

/// Plans the replacement of one part of an object; the rest of `tree` does not count.
pub fn update_part(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, tree: Tree, part: Part) -> Result<Plan, ApiError> {
    draft(ctx, kind, name, tree, part)?.plan(ctx)
}

/// The first half of [`update`] and [`update_part`].
pub fn draft(ctx: &Context<'_>, served: &Kind, name: Name<'_>, mut tree: Tree, part: Part) -> Result<Draft, ApiError> {
    settle(&mut tree, served, name)?;
    let kind = served.stored();
    if part == Part::Main && kind.allow_create_on_update() && ctx.view.get(&key_of(kind, name)).is_none() {
        if !meta::resource_version(&tree).is_empty() || !meta::uid(&tree).is_empty() {
            return Err(ApiError::not_found(&kind.resource(), name.name));
        }
        create::authorize_create(ctx, served, name)?;
        return create::draft(ctx, served, name.namespace, tree);
    }
    settle_form(&mut tree, served);
    let object = existing(ctx, kind, name)?;
    check_version(kind, &tree, &object)?;
    let old_tree = if part == Part::Status { without_spec(kind, &object) } else { tree_of(kind, &object) };
    fill(ctx, served, Old { object, tree: old_tree }, tree, part)
}

/// A patch as it came.
#[derive(Clone, Copy, Debug)]
pub struct Patch<'a> {
    /// Its kind.
    pub ty: PatchType,
    /// Its content.
    pub body: &'a Tree,
    /// What to do about unknown fields in the result.
    pub validation: Validation,
    /// What of the object it may change.
    pub of: Part,
}

impl Patch<'_> {
    /// Whether it neither changes nor looks at the spec.
    fn is_beside_spec(&self) -> bool {
        self.of == Part::Status && self.body.as_object().is_some_and(|body| !body.contains_key("spec"))
    }

    /// Whether it speaks of nothing but the status.
    fn is_of_status_alone(&self) -> bool {
        self.of == Part::Status && self.body.as_object().is_some_and(|body| body.keys().eq(["status"]))
    }
}

/// Plans a patch of an object or of a part of it.
pub fn patch(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, patch: Patch<'_>) -> Result<Plan, ApiError> {
    let old = existing(ctx, kind, name)?;
    let is_plain = kind.is_stored() && !kind.is_custom() && !old.index.deleting;
    let is_quiet = !consult::concerns(ctx, Operation::Update, kind, Subresource::Status.name());
    if patch.is_of_status_alone() && is_plain && is_quiet && ctx.by == By::Cluster {
        return patch_status(ctx, kind, &old, &patch);
    }
    draft_patch(ctx, kind, name, patch)?.plan(ctx)
}

/// The first half of [`patch`].
pub fn draft_patch(ctx: &Context<'_>, served: &Kind, name: Name<'_>, patch: Patch<'_>) -> Result<Draft, ApiError> {
    let object = existing(ctx, served, name)?;
    let schema = served.schema();
    let beside_spec_alone = patch.is_beside_spec() && !served.is_custom();
    let stored = served.stored();
    let old_tree = if beside_spec_alone { without_spec(stored, &object) } else { tree_of(stored, &object) };
    // A patch is of the object as its client sees it.
    let shown = (!served.is_stored()).then(|| super::shown(served, &old_tree));
    let before = shown.as_ref().unwrap_or(&old_tree);
    let mut new = apply(&patch, before, served.type_name())?;
    if meta::name(&new) != name.name {
        return Err(name_mismatch(meta::name(&new), name.name));
    }
    let whole = if beside_spec_alone { Whole::No } else { Whole::Yes };
    let warnings = decode::settle_patched(&mut new, patch.body, schema, whole, patch.validation)?;
    settle_type(&mut new, served)?;
    if !served.is_stored() {
        settle_form(&mut new, served);
    }
    let kind = served.stored();
    settle_namespace(&mut new, kind, name.namespace)?;
    check_version(kind, &new, &object)?;
    let draft = fill(ctx, served, Old { object, tree: old_tree }, new, patch.of)?;
    Ok(Draft { warnings, ..draft })
}

/// Plans a patch that speaks of nothing but the status; nothing else of the object is read.
fn patch_status(ctx: &Context<'_>, kind: &Kind, old: &Arc<Object>, patch: &Patch<'_>) -> Result<Plan, ApiError> {
    let mut old_tree = Tree::from_iter([("status", old.part("status"))]);
    fill_status(&mut old_tree);
    decode::normalize(&mut old_tree, kind.schema(), Whole::No);
    let mut new = apply(patch, &old_tree, kind.type_name())?;
    fill_status(&mut new);
    let warnings = decode::settle_patched(&mut new, patch.body, kind.schema(), Whole::No, patch.validation)?;
    by_node::check_status(ctx, kind, old, &old_tree, &mut new)?;
    kind.default(&mut new);
    kind.prepare_status(&mut new, &old_tree);
    let none = Tree::Object(serde_json::Map::new());
    let [status, was] = [&new, &old_tree].map(|tree| tree.get("status").filter(|it| !it.is_null()).unwrap_or(&none));
    if status == was {
        return Ok(Plan { warnings, ..Plan::answer(Reply::Object(old.clone()), 200) });
    }
    pod_status::check(ctx, kind, old, &new, &old_tree)?;
    let index = index_with_status(kind, &new, &old.index);
    let first = put_parts(old.key.clone(), Expect::At(old.revision), old, &[("status", status)], index)?;
    Ok(Plan { warnings, ..Plan::write(first, Reply::Stored, 200).unless_dry(ctx)? })
}

/// A status that is not there, or was taken away, is an empty one.
fn fill_status(tree: &mut Tree) {
    if meta::at(tree, "status").is_none() {
        meta::set(tree, "status", serde_json::Map::new());
    }
}

/// What a write of the status may look at, in normal form. Of a custom kind that is all: nobody knows where it keeps what.
fn without_spec(kind: &Kind, old: &Object) -> Tree {
    if kind.is_custom() {
        return tree_of(kind, old);
    }
    let mut tree = old.without_spec();
    decode::normalize(&mut tree, kind.schema(), Whole::No);
    tree
}

/// The patches that objects of custom kinds take.
const CUSTOM_PATCH_TYPES: &str =
    "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";

/// The tree after a patch.
pub(super) fn apply(patch: &Patch<'_>, old: &Tree, type_name: &str) -> Result<Tree, ApiError> {
    if patch.ty != PatchType::Json && !patch.body.is_object() {
        return Err(ApiError::bad_request("error decoding patch: the patch is not an object"));
    }
    match patch.ty {
        PatchType::Json => dhow_api::patch::json(old, patch.body),
        PatchType::Merge => Ok(dhow_api::patch::merge(old, patch.body)),
        // It merges lists by what the schema table says of them.
        PatchType::Strategic if type_name.is_empty() => Err(ApiError::unsupported_media_type(CUSTOM_PATCH_TYPES)),
        PatchType::Strategic => dhow_api::patch::strategic(old, patch.body, type_name),
        PatchType::Apply => Err(ApiError::internal("an apply configuration cannot be used as a patch")),
    }
}

pub(super) fn settle(tree: &mut Tree, kind: &Kind, name: Name<'_>) -> Result<(), ApiError> {
    settle_type(tree, kind)?;
    match meta::name(tree) {
        "" => meta::set_name(tree, name.name),
        same if same == name.name => {}
        other => return Err(name_mismatch(other, name.name)),
    }
    settle_namespace(tree, kind, name.namespace)
}

fn name_mismatch(object: &str, url: &str) -> ApiError {
    ApiError::bad_request(format!("the name of the object ({object}) does not match the name on the URL ({url})"))
}

/// An update says which version it was made from, unless the kind takes updates blindly; and which life.
pub(super) fn check_version(kind: &Kind, tree: &Tree, old: &Object) -> Result<(), ApiError> {
    let name = meta::name(tree);
    let uid = meta::uid(tree);
    let version = meta::resource_version(tree);
    if matches!(version, "" | "0") && !kind.allow_unconditional_update() {
        let fault = Fault::invalid("metadata.resourceVersion", 0, "must be specified for an update");
        return Err(ApiError::invalid(&kind.resource(), name, &[fault]));
    }
    if !version.is_empty() && version != "0" && version != old.revision.to_string() {
        return Err(ApiError::modified(&kind.resource(), name));
    }
    if !uid.is_empty() && uid != old.index.uid && version.is_empty() {
        let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {}", old.index.uid);
        return Err(ApiError::conflict(&kind.resource(), name, &why));
    }
    Ok(())
}

/// Gives a new form of an object what the old one has and clients need not say, and its defaults.
pub(super) fn fill(ctx: &Context<'_>, served: &Kind, old: Old, mut new: Tree, part: Part) -> Result<Draft, ApiError> {
    let kind = served.stored();
    let mut rng = Rng::new(ctx.seed);
    meta::remove(&mut new, "metadata.selfLink");
    meta::set_resource_version(&mut new, &old.object.revision.to_string());
    for field in ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        inherit(&mut new, &old.tree, &format!("metadata.{field}"));
    }
    meta::copy(&mut new, &old.tree, "metadata.generation");
    by_node::check(ctx, kind, Some((&old.object, &old.tree)), &mut new, part)?;
    match part {
        Part::Main => {
            kind.default(&mut new);
            track(ctx, served, Some(&old.tree), &mut new, "");
            let attributes = Attributes { ctx, kind, old: Some(&old.tree), part };
            admission::default(&attributes, &mut new, &mut rng)?;
        }
        Part::Status | Part::Approval => kind.default(&mut new),
        // Only then do defaults know what stands beside the part.
        Part::Ephemeral | Part::Resize | Part::Finalize => {}
    }
    Ok(Draft { kind: served.clone(), old: Some(old), new, part, warnings: Vec::new(), rng })
}

/// Checks a new form of an object, and plans to store it, or to remove the object if nothing keeps it any more.
pub(super) fn plan(
    ctx: &Context<'_>,
    served: &Kind,
    old: &Old,
    mut new: Tree,
    part: Part,
    mut rng: Rng,
) -> Result<Plan, ApiError> {
    let kind = served.stored();
    let Old { object, tree: old_tree } = old;
    let attributes = Attributes { ctx, kind, old: Some(old_tree), part };
    let mut warnings = Vec::new();
    let mut claimed = Vec::new();
    match part {
        Part::Main => {
            kind.prepare_update(&mut new, old_tree);
            let moved = replication::moved(ctx, &new, old_tree);
            warnings = rules::check_update(kind, &new, moved.as_ref().unwrap_or(old_tree))?;
            served.check_form(&new, Some(old_tree))?;
            warnings.extend(admission::admit(&attributes, &new)?);
            claimed = admission::claim(&attributes, &mut new, &mut rng)?;
            warnings.extend(kind.warnings(&new, Some(old_tree)));
        }
        Part::Status => {
            kind.prepare_status(&mut new, old_tree);
            routes::keep_annotations(&attributes, &mut new);
            ports::keep_dates(&attributes, &mut new);
            pod_ranges::keep_extra(&attributes, &mut new);
            replication::keep_annotations(&attributes, &mut new);
            if kind.has(Subresource::Approval) {
                approval::timestamp_conditions(&mut new, old_tree, ctx.now);
            }
            admission::node_key::pin(&attributes, &mut new);
            match ctx.by {
                By::Cluster => meta::copy(&mut new, old_tree, "metadata.managedFields"),
                _ => track(ctx, served, Some(old_tree), &mut new, "status"),
            }
            let warnings = rules::check_status(kind, &new, old_tree)?;
            pod_status::check(ctx, kind, object, &new, old_tree)?;
            admission::pod_certificates::check_status(&attributes, object, &new)?;
            consult::validate(ctx, served, Some(old), &new, part)?;
            if kind.is_custom() {
                return Ok(Plan { warnings, ..store(ctx, kind, object, old_tree, new, Vec::new())? });
            }
            return store_status(ctx, kind, object, old_tree, &new);
        }
        Part::Ephemeral | Part::Resize => {
            let rules =
                kind.part(if part == Part::Resize { Subresource::Resize } else { Subresource::EphemeralContainers });
            (rules.prepare)(&mut new, old_tree);
            kind.default(&mut new);
            track(ctx, kind, Some(old_tree), &mut new, part.subresource());
            kind.prepare_update(&mut new, old_tree);
            kind.check_part(rules, &new, old_tree)?;
            warnings = admission::admit(&attributes, &new)?;
            claimed = admission::claim(&attributes, &mut new, &mut rng)?;
        }
        Part::Approval => {
            let rules = kind.part(Subresource::Approval);
            (rules.prepare)(&mut new, old_tree);
            approval::timestamp_conditions(&mut new, old_tree, ctx.now);
            track(ctx, kind, Some(old_tree), &mut new, part.subresource());
            kind.check_part(rules, &new, old_tree)?;
        }
        Part::Finalize => {
            let finalizers = meta::at(&new, "spec.finalizers").cloned();
            new = old_tree.clone();
            meta::set_or_remove(&mut new, "spec.finalizers", finalizers);
        }
    }
    consult::validate(ctx, served, Some(old), &new, part)?;
    Ok(Plan { warnings, ..store(ctx, kind, object, old_tree, new, claimed)? })
}

/// Plans to store what a write of the status has changed; neither tree needs a spec.
fn store_status(
    ctx: &Context<'_>,
    kind: &Kind,
    old: &Arc<Object>,
    old_tree: &Tree,
    new: &Tree,
) -> Result<Plan, ApiError> {
    let none = Tree::Object(serde_json::Map::new());
    let changed = |part: &'static str| {
        let value = new.get(part).unwrap_or(&none);
        (value != old_tree.get(part).unwrap_or(&none)).then_some((part, value))
    };
    let parts: Vec<(&str, &Tree)> = ["metadata", "status"].into_iter().filter_map(changed).collect();
    if parts.is_empty() || matches!(parts[..], [("metadata", _)]) && owners::is_unchanged(new, old_tree) {
        return Ok(Plan::answer(Reply::Object(old.clone()), 200));
    }
    if meta::is_deleting(new) {
        // It may have lost its last finalizer.
        let old_tree = tree_of(kind, old);
        let mut whole = old_tree.clone();
        parts.into_iter().for_each(|(part, value)| meta::set(&mut whole, part, value.clone()));
        return store(ctx, kind, old, &old_tree, whole, Vec::new());
    }
    let index = index_beside_spec(kind, new, &old.index);
    let first = put_parts(old.key.clone(), Expect::At(old.revision), old, &parts, index)?;
    Plan::write(first, Reply::Stored, 200).unless_dry(ctx)
}

/// Plans to store what has changed, with what else has to happen in the same transaction.
fn store(
    ctx: &Context<'_>,
    kind: &Kind,
    old: &Object,
    old_tree: &Tree,
    mut new: Tree,
    claimed: Vec<Op>,
) -> Result<Plan, ApiError> {
    let is_over = meta::is_deleting(&new) && meta::int(&new, "metadata.deletionGracePeriodSeconds").unwrap_or(0) == 0;
    if is_over && !kind.is_held(&new) {
        let op = Op::Delete {
            key: old.key.clone(),
            expect: Expect::At(old.revision),
            last: Some(super::encode_stored(kind, &new)?),
        };
        let given_back = admission::release(ctx, kind, old_tree);
        let plan = Plan::write(op, Reply::Tree(new.clone()), 200).with(given_back);
        return if ctx.dry_run { plan.dry(new) } else { Ok(plan) };
    }
    if owners::is_unchanged(&new, old_tree) {
        return Ok(Plan::answer(Reply::Tree(old_tree.clone()), 200));
    }
    compat::rename_former_manager(&mut new);
    let op = put(ctx, kind, old.key.clone(), &new, Expect::At(old.revision))?;
    let lazy = kind.is_heartbeat(&new, old_tree);
    let plan = Plan { lazy, ..Plan::write(op, Reply::Stored, 200).with(claimed) };
    if ctx.dry_run { plan.dry(new) } else { Ok(plan) }
}

/// Takes an old value over where the new object has none.
fn inherit(new: &mut Tree, old: &Tree, path: &str) {
    if meta::at(new, path).is_none() {
        meta::copy(new, old, path);
    }
}

/// Plans to store an object that another sub-resource has changed in place.
pub(super) fn store_changed(
    ctx: &Context<'_>,
    kind: &Kind,
    old: &Object,
    mut new: Tree,
    reply: Reply,
    code: u16,
) -> Result<Plan, ApiError> {
    let old_tree = tree_of(kind, old);
    meta::copy(&mut new, &old_tree, "metadata.generation");
    track(ctx, kind, Some(&old_tree), &mut new, Subresource::Scale.name());
    kind.prepare_update(&mut new, &old_tree);
    let warnings = rules::check_update(kind, &new, &old_tree)?;
    if new == old_tree {
        return Ok(Plan { warnings, ..Plan::answer(plain_reply(reply, new), code) });
    }
    compat::rename_former_manager(&mut new);
    let written = put(ctx, kind, old.key.clone(), &new, Expect::At(old.revision))?;
    let plan = Plan { warnings, ..Plan::write(written, reply, code) };
    if ctx.dry_run { plan.dry(new) } else { Ok(plan) }
}

fn plain_reply(reply: Reply, tree: Tree) -> Reply {
    match reply {
        Reply::Stored => Reply::Tree(tree),
        Reply::StoredScale => Reply::ScaleOf(tree),
        other => other,
    }
}
