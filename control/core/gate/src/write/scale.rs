//! The `scale` sub-resource: `spec.replicas` of a workload behind an `autoscaling/v1` Scale.

use super::consult::{self, SubresourceWrite};
use super::update::{apply, store_changed};
use super::{Context, Name, Patch, Plan, Reply, existing, tree_of};
use dhow_api::Tree;
use dhow_api::decode::{self, Whole};
use dhow_api::field::Fault;
use dhow_api::kinds::{Custom, Kind, Subresource};
use dhow_api::meta;
use dhow_api::selector::LabelSelector;
use dhow_api::status::ApiError;
use serde_json::json;

/// The type name of a Scale in the schema table.
pub const SCALE_SCHEMA: &str = "io.k8s.api.autoscaling.v1.Scale";

/// Where a kind keeps the wanted number.
pub(super) fn replicas_path(kind: &Kind) -> &str {
    kind.custom().and_then(Custom::scale).map_or("spec.replicas", |scale| &scale.spec_replicas)
}

/// The Scale of an object, which must say how many replicas are wanted.
pub fn scale_of(kind: &Kind, tree: &Tree) -> Result<Tree, ApiError> {
    let path = replicas_path(kind);
    if kind.is_custom() && meta::int(tree, path).is_none() {
        return Err(ApiError::internal(format!("the spec replicas field \".{path}\" does not exist")));
    }
    Ok(present_scale(kind, tree))
}

/// The Scale of an object as a change finds it.
pub(super) fn present_scale(kind: &Kind, tree: &Tree) -> Tree {
    let (wanted, present) = match kind.custom().and_then(Custom::scale) {
        Some(scale) => (meta::int(tree, &scale.spec_replicas).unwrap_or(0), &*scale.status_replicas),
        None => (meta::int(tree, "spec.replicas").unwrap_or(1), "status.replicas"),
    };
    let mut scale = json!({
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": {},
        "spec": {"replicas": wanted},
        "status": {"replicas": meta::int(tree, present).unwrap_or(0)},
    });
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        let path = format!("metadata.{field}");
        if let Some(value) = meta::at(tree, &path) {
            meta::set(&mut scale, &path, value.clone());
        }
    }
    if let Some(custom) = kind.custom().and_then(Custom::scale) {
        let selector = custom.selector.as_deref().map_or("", |path| meta::text(tree, path));
        if !selector.is_empty() {
            meta::set(&mut scale, "status.selector", selector);
        }
        return scale;
    }
    // The oldest of the workloads has labels where the others have a selector.
    let selector = meta::at(tree, "spec.selector").map(|selector| match meta::kind(tree) {
        "ReplicationController" => LabelSelector::from_tree(&json!({"matchLabels": selector})),
        _ => LabelSelector::from_tree(selector),
    });
    if let Some(Ok(selector)) = selector {
        meta::set(&mut scale, "status.selector", selector.to_string());
    }
    scale
}

/// Plans a PUT of a Scale.
pub fn update_scale(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, scale: &Tree) -> Result<Plan, ApiError> {
    let old = existing(ctx, kind, name)?;
    let given = meta::name(scale);
    if !given.is_empty() && given != name.name {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({given}) does not match the name on the URL ({})",
            name.name
        )));
    }
    let version = meta::resource_version(scale);
    if !version.is_empty() && version != old.revision.to_string() {
        return Err(ApiError::modified(&kind.resource(), name.name));
    }
    let asked = SubresourceWrite { subresource: Subresource::Scale, name, scales: Some(&old), new: scale };
    let replicas = meta::int(&*consult::below(ctx, kind, asked)?, "spec.replicas").unwrap_or(0);
    if replicas < 0 {
        let fault = Fault::invalid("spec.replicas", replicas, "must be greater than or equal to 0");
        return Err(ApiError::invalid("Scale.autoscaling", name.name, &[fault]));
    }
    let mut new = tree_of(kind, &old);
    meta::set(&mut new, replicas_path(kind), replicas);
    store_changed(ctx, kind, &old, new, Reply::StoredScale, 200)
}

/// Plans a patch of a Scale.
pub fn patch_scale(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, patch: Patch<'_>) -> Result<Plan, ApiError> {
    let old = existing(ctx, kind, name)?;
    let before = present_scale(kind, &tree_of(kind, &old));
    let mut scale = apply(&patch, &before, SCALE_SCHEMA)?;
    let warnings = decode::settle_patched(&mut scale, patch.body, SCALE_SCHEMA, Whole::Yes, patch.validation)?;
    let mut plan = update_scale(ctx, kind, name, &scale)?;
    plan.warnings = warnings;
    Ok(plan)
}
