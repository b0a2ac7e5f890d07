//! Admission of policies, bindings and webhook configurations: compiles their expressions and checks that the author
//! may read the parameter objects. Type errors in a policy's expressions are reported in its status.

use super::Attributes;
use crate::access::authorize::authorize;
use crate::request::{RequestInfo, ResourceRequest, Target, Verb};
use crate::write::{Context, Name};
use dhow_api::field::{Fault, Faults, Path};
use dhow_api::kinds::{DEFINITIONS, Kind, Kinds};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_cel::Type;
use dhow_cel::admission::{self, Conditions, Params, Policy};
use dhow_state::{Key, Op};
use dhow_types::{ColdSort, Rng};
use serde_json::json;
use std::collections::BTreeMap;

/// As many kinds of objects are looked at for what expressions do not fit.
const CHECKED_TYPES_MAX: usize = 10;

fn refuse(attributes: &Attributes<'_>, tree: &Tree, faults: &Faults) -> Result<Vec<String>, ApiError> {
    let kind = attributes.kind.qualified();
    if faults.is_empty() { Ok(Vec::new()) } else { Err(ApiError::invalid(&kind, meta::name(tree), faults)) }
}

/// Whether a write leaves a part of an object as it was: what was taken once is not judged again.
fn keeps(attributes: &Attributes<'_>, tree: &Tree, path: &str) -> bool {
    attributes.old.is_some_and(|old| meta::at(old, path) == meta::at(tree, path))
}

/// Refuses a policy whose expressions cannot be compiled, or whose author may not read its parameters.
pub(crate) fn admit_policy(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let mut faults = if keeps(attributes, tree, "spec") { Faults::new() } else { Policy::check(tree) };
    if !keeps(attributes, tree, "spec.paramKind")
        && let Some(kind) = meta::at(tree, "spec.paramKind")
        && !may(attributes.ctx, Some(kind), Verb::Get, Name { namespace: "*", name: "*" })
    {
        let user = asker(attributes.ctx);
        let version = meta::text(kind, "apiVersion");
        let kind = meta::text(kind, "kind");
        let words = format!(
            "user {user} must have \"get\" permission on all objects of the referenced paramKind (kind={kind}, \
             apiVersion={version})"
        );
        faults.push(Fault::forbidden("spec.paramKind", words));
    }
    refuse(attributes, tree, &faults)
}

/// Refuses a binding whose author may not read the parameters that it gives to the policy.
pub(crate) fn admit_binding(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let Some(params) = meta::at(tree, "spec.paramRef").filter(|_| !keeps(attributes, tree, "spec")) else {
        return Ok(Vec::new());
    };
    let policies = match attributes.kind.kind().strip_suffix("Binding") {
        Some("MutatingAdmissionPolicy") => crate::policies::POLICIES[0],
        _ => crate::policies::POLICIES[1],
    };
    let policy = attributes.ctx.view.get(&Key::new(policies, "", meta::text(tree, "spec.policyName")));
    let policy = policy.map(|policy| policy.tree()).unwrap_or_default();
    let name = Name { namespace: meta::text(params, "namespace"), name: meta::text(params, "name") };
    let verb = if name.name.is_empty() { Verb::List } else { Verb::Get };
    let mut faults = Faults::new();
    if !may(attributes.ctx, meta::at(&policy, "spec.paramKind"), verb, name) {
        let user = asker(attributes.ctx);
        let verb = verb.as_str();
        let words = format!("user {user} does not have \"{verb}\" permission on the object referenced by paramRef");
        faults.push(Fault::forbidden("spec.paramRef", words));
    }
    refuse(attributes, tree, &faults)
}

/// Refuses webhooks whose match conditions cannot be compiled.
pub(crate) fn admit_webhooks(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let mut faults = Faults::new();
    if !keeps(attributes, tree, "webhooks") {
        let list = Path::root("webhooks");
        for (index, webhook) in meta::list(tree, "webhooks").iter().enumerate() {
            let path = list.index(index);
            let conditions = meta::list(webhook, "matchConditions");
            faults.extend(Conditions::check(&path.field("matchConditions"), conditions, Params::Absent));
        }
    }
    refuse(attributes, tree, &faults)
}

fn asker<'a>(ctx: &Context<'a>) -> &'a str {
    ctx.user.map_or("", |user| &user.name)
}

/// Whether whoever asks for the write may read objects of a kind; all kinds have to be allowed if it is not known.
fn may(ctx: &Context<'_>, param_kind: Option<&Tree>, verb: Verb, name: Name<'_>) -> bool {
    let Some(user) = ctx.user else { return true };
    let kinds = ctx.view.kinds();
    let kind = param_kind.map(|kind| (meta::text(kind, "apiVersion"), meta::text(kind, "kind")));
    let (group, version) = kind.map_or(("*", "*"), |(version, _)| version.split_once('/').unwrap_or(("", version)));
    let found = kind.and_then(|(version, kind)| kinds.by_kind(version, kind));
    let target = ResourceRequest {
        group: group.to_owned(),
        version: version.to_owned(),
        resource: found.map_or("*", Kind::plural).to_owned(),
        namespace: name.namespace.to_owned(),
        name: name.name.to_owned(),
        ..ResourceRequest::default()
    };
    let info = RequestInfo { verb, method: verb.as_str().to_owned(), target: Target::Resource(target) };
    authorize(user, &info, ctx.view).is_ok()
}

/// Tells in the status of a policy which of its expressions do not fit the objects that it is about.
pub(crate) fn check_types(attributes: &Attributes<'_>, tree: &mut Tree, _: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let generation = meta::generation(tree);
    if meta::int(tree, "status.observedGeneration") != Some(generation) {
        let warnings = type_warnings(attributes.ctx, tree);
        let checking = if warnings.is_empty() { json!({}) } else { json!({ "expressionWarnings": warnings }) };
        meta::set(tree, "status.observedGeneration", generation);
        meta::set(tree, "status.typeChecking", checking);
    }
    Ok(Vec::new())
}

fn type_warnings(ctx: &Context<'_>, policy: &Tree) -> Vec<Tree> {
    let kinds = ctx.view.kinds();
    let params = meta::at(policy, "spec.paramKind")
        .and_then(|kind| kinds.by_kind(meta::text(kind, "apiVersion"), meta::text(kind, "kind")));
    let params = params.map_or(Type::Dyn, |kind| type_of(ctx, kind));
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for kind in checked_kinds(policy, &kinds) {
        let slash = if kind.group().is_empty() { "/" } else { "" };
        for (field, issues) in Policy::mismatches(policy, &type_of(ctx, kind), &params) {
            let version = kind.api_version();
            let name = kind.kind();
            let text = format!("{slash}{version}, Kind={name}: compilation failed: {issues}\n");
            found.entry(field).or_default().push(text);
        }
    }
    let warnings = found.into_iter().map(|(field, texts)| json!({"fieldRef": field, "warning": texts.join("\n")}));
    warnings.collect()
}

fn type_of(ctx: &Context<'_>, kind: &Kind) -> Type {
    if !kind.is_custom() {
        return admission::of_schema(kind.type_name());
    }
    let definition = ctx.view.get(&Key::new(DEFINITIONS, "", kind.resource()));
    definition.map_or(Type::Dyn, |definition| admission::of_definition(&definition.tree(), kind.version()))
}

/// The kinds that the rules of a policy name one by one.
fn checked_kinds<'k>(policy: &Tree, kinds: &'k Kinds) -> Vec<&'k Kind> {
    let mut found: Vec<&Kind> = Vec::new();
    for rule in meta::list(policy, "spec.matchConstraints.resourceRules") {
        let has = |field, wanted: &str| meta::list(rule, field).iter().any(|entry| entry == wanted);
        if has("apiGroups", "*") || has("apiVersions", "*") {
            continue;
        }
        let is_named = |kind: &&Kind| {
            has("apiGroups", kind.group()) && has("apiVersions", kind.version()) && has("resources", kind.plural())
        };
        found.extend(kinds.all().iter().filter(is_named));
    }
    found.cold_sort_by(|a, b| (a.group(), a.version(), a.kind()).cmp(&(b.group(), b.version(), b.kind())));
    found.dedup();
    found.truncate(CHECKED_TYPES_MAX);
    found
}
