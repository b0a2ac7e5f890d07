//! Server-side apply: a PATCH that declares the fields its manager owns, and creates the object if it is missing.

use super::consult::{self, SubresourceWrite};
use super::draft::Old;
use super::scale::{SCALE_SCHEMA, present_scale, replicas_path};
use super::update::{check_version, fill, settle, store_changed};
use super::{By, Context, Name, Part, Plan, Reply, by_node, create, existing, key_of, settle_form, shown, tree_of};
use dhow_api::Tree;
use dhow_api::apply::{self as owners, Applied, Conflict, Refusal};
use dhow_api::decode::{self, Validation};
use dhow_api::kinds::{Kind, Subresource};
use dhow_api::meta;
use dhow_api::status::{ApiError, Cause, Details, Reason};

/// What is applied, and by whom.
#[derive(Clone, Copy, Debug)]
pub struct Apply<'a> {
    /// The configuration as it came.
    pub config: &'a Tree,
    /// `fieldManager`
    pub manager: &'a str,
    /// Whether fields of others are taken over.
    pub force: bool,
    /// What of the object it may change.
    pub of: Part,
}

/// Plans to apply a configuration.
pub fn apply(ctx: &Context<'_>, served: &Kind, name: Name<'_>, apply: Apply<'_>) -> Result<Plan, ApiError> {
    by_node::check_apply(ctx, served, name.name)?;
    check_config(apply.config, &served.api_version(), served.kind())?;
    decode::check(apply.config, served.schema(), Validation::Ignore)?;
    let kind = served.stored();
    let old = ctx.view.get(&key_of(kind, name));
    let live = old.as_ref().map(|old| tree_of(kind, old));
    let by = owners::Manager { name: apply.manager, subresource: apply.of.subresource(), now: ctx.now };
    let applied = Applied { config: apply.config.clone(), force: apply.force };
    let converted = live.as_ref().filter(|_| !served.is_stored()).map(|live| shown(served, live));
    let mut new = owners::apply(served, converted.as_ref().or(live.as_ref()), applied, by, ctx.conversions)
        .map_err(|why| refuse(why, apply.config))?;
    settle(&mut new, served, name)?;
    let ctx = &ctx.by(By::Settled);
    match (old, live) {
        (Some(object), Some(tree)) => {
            if !served.is_stored() {
                settle_form(&mut new, served);
            }
            check_version(kind, &new, &object)?;
            fill(ctx, served, Old { object, tree }, new, apply.of)?.plan(ctx)
        }
        _ if apply.of != Part::Main => Err(ApiError::not_found(&kind.resource(), name.name)),
        _ if !meta::uid(&new).is_empty() => {
            let uid = meta::uid(&new);
            let why =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            Err(ApiError::conflict(&kind.resource(), name.name, &why))
        }
        _ => {
            create::authorize_create(ctx, served, name)?;
            create(ctx, served, name.namespace, new)
        }
    }
}

/// Plans to apply a Scale: its `spec.replicas` is that of the workload.
pub fn apply_scale(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, apply: Apply<'_>) -> Result<Plan, ApiError> {
    check_config(apply.config, "autoscaling/v1", "Scale")?;
    decode::check(apply.config, SCALE_SCHEMA, Validation::Ignore)?;
    let old = existing(ctx, kind, name)?;
    let mut config = Tree::from_iter([("apiVersion", kind.api_version()), ("kind", kind.kind().to_owned())]);
    if let Some(replicas) = meta::at(apply.config, "spec.replicas") {
        meta::set(&mut config, replicas_path(kind), replicas.clone());
    }
    let by = owners::Manager { name: apply.manager, subresource: Subresource::Scale.name(), now: ctx.now };
    let applied = Applied { config, force: apply.force };
    let mut new = owners::apply(kind, Some(&tree_of(kind, &old)), applied, by, ctx.conversions)
        .map_err(|why| refuse(why, apply.config))?;
    let asked =
        SubresourceWrite { subresource: Subresource::Scale, name, scales: Some(&old), new: &present_scale(kind, &new) };
    if let Some(replicas) = meta::int(&*consult::below(ctx, kind, asked)?, "spec.replicas") {
        meta::set(&mut new, replicas_path(kind), replicas);
    }
    store_changed(&ctx.by(By::Settled), kind, &old, new, Reply::StoredScale, 200)
}

fn check_config(config: &Tree, api_version: &str, kind: &str) -> Result<(), ApiError> {
    let given_version = meta::api_version(config);
    let given_kind = meta::kind(config);
    if given_version.is_empty() || given_kind.is_empty() {
        return Err(ApiError::bad_request(format!("invalid object type: {given_version}/, Kind={given_kind}")));
    }
    if given_version != api_version || given_kind != kind {
        return Err(ApiError::bad_request(format!(
            "Incorrect version specified in apply patch. Specified patch version: {given_version}, Kind={given_kind}, \
             expected: {api_version}, Kind={kind}"
        )));
    }
    if meta::at(config, "metadata.managedFields").is_some() {
        return Err(ApiError::bad_request("metadata.managedFields must be nil"));
    }
    Ok(())
}

fn refuse(why: Refusal, config: &Tree) -> ApiError {
    match why {
        // Upstream gives this as a plain error, which becomes a 500 without a reason.
        Refusal::Untyped(why) => {
            let namespace = meta::namespace(config);
            let name = meta::name(config);
            let kind = meta::kind(config);
            let version = meta::api_version(config);
            let slash = if version.contains('/') { "" } else { "/" };
            let of = format!("{namespace}/{name}; {slash}{version}, Kind={kind}");
            ApiError::new(500, Reason::Unknown, format!("failed to create typed patch object ({of}): {why}"))
        }
        Refusal::Conflicts(conflicts) => conflict(&conflicts),
        Refusal::Conversion(error) => error,
    }
}

/// Names each field that others own, by its owner.
fn conflict(conflicts: &[Conflict]) -> ApiError {
    let message = match conflicts {
        [only] => format!("Apply failed with 1 conflict: conflict with {}: {}", only.manager, only.field),
        all => {
            let mut managers: Vec<&str> = all.iter().map(|conflict| conflict.manager.as_str()).collect();
            managers.sort_unstable();
            managers.dedup();
            let mut lines = Vec::new();
            for manager in managers {
                lines.push(format!("conflicts with {manager}:"));
                lines.extend(all.iter().filter(|it| it.manager == manager).map(|it| format!("- {}", it.field)));
            }
            format!("Apply failed with {} conflicts: {}", all.len(), lines.join("\n"))
        }
    };
    let causes = conflicts.iter().map(|conflict| Cause {
        reason: "FieldManagerConflict".to_owned(),
        message: format!("conflict with {}", conflict.manager),
        field: conflict.field.clone(),
    });
    let details = Details { causes: causes.collect(), ..Details::default() };
    ApiError::new(409, Reason::Conflict, message).with_details(details)
}
