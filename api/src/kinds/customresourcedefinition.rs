//! CustomResourceDefinition: the object itself. The kinds that it defines are in `custom.rs`.

use dhow_types::Time;
use serde_json::json;

use super::{Kind, Kinds, Names, Rules, Subresource, common, plain};
use crate::field::quote;
use crate::{Tree, meta};

mod paths;
mod schema;
mod shape;
mod spec;

/// CustomResourceDefinition.
pub(super) static CUSTOM_RESOURCE_DEFINITION: Kind = Kind::BuiltIn(&Rules {
    group: "apiextensions.k8s.io",
    kind: "CustomResourceDefinition",
    plural: "customresourcedefinitions",
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    namespaced: false,
    schema: "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceDefinition",
    subresources: &[Subresource::Status],
    has_generation: true,
    allow_unconditional_update: false,
    default,
    prepare_create: |tree| {
        common::begin(tree);
        note_storage(tree);
    },
    prepare_update: |new, old| {
        common::keep_status(new, old);
        note_storage(new);
    },
    mark_deleting: |tree| {
        let mut finalizers = meta::list(tree, "metadata.finalizers").to_vec();
        if !finalizers.iter().any(|finalizer| finalizer == CLEANUP) {
            finalizers.push(CLEANUP.into());
        }
        meta::set(tree, "metadata.finalizers", finalizers);
        let since = meta::text(tree, "metadata.deletionTimestamp").to_owned();
        let words = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
        set_condition(tree, &since, ("Terminating", true, "InstanceDeletionPending"), words);
    },
    validate_create: spec::check_name,
    validate: spec::check,
    validate_update: spec::check_update,
    warnings: schema::warnings,
    columns: common::CREATED_AT,
    cells: common::created_at,
    ..plain()
});

/// The finalizer that keeps a definition until the last of its objects is gone.
pub const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

fn default(tree: &mut Tree) {
    let kind = meta::text(tree, "spec.names.kind").to_owned();
    if !kind.is_empty() {
        common::set_text(tree, "spec.names.singular", &kind.to_lowercase());
        common::set_text(tree, "spec.names.listKind", &format!("{kind}List"));
    }
    if tree.get("spec").is_some() {
        meta::set_default(tree, "spec.conversion.strategy", "None");
    }
    if meta::at(tree, "spec.conversion.webhook.clientConfig.service").is_some() {
        meta::set_default(tree, "spec.conversion.webhook.clientConfig.service.port", 443);
    }
}

/// Notes that objects may be stored in the present storage version. Others stay noted until somebody says that no object is
/// stored in them any more.
fn note_storage(tree: &mut Tree) {
    let storage = meta::list(tree, "spec.versions").iter().find(|version| meta::truth(version, "storage"));
    let Some(storage) = storage.and_then(|version| version.get("name")).cloned() else { return };
    let mut stored = meta::list(tree, "status.storedVersions").to_vec();
    if !stored.contains(&storage) {
        stored.push(storage);
        meta::set(tree, "status.storedVersions", stored);
    }
}

/// Sets a condition of type, status and reason; its time is that of its last change.
fn set_condition(tree: &mut Tree, now: &str, (ty, status, reason): (&str, bool, &str), message: &str) {
    let status = if status { "True" } else { "False" };
    let mut conditions = meta::list(tree, "status.conditions").to_vec();
    let old = conditions.iter_mut().find(|condition| meta::text(condition, "type") == ty);
    let since = old.as_ref().filter(|old| meta::text(old, "status") == status);
    let since = since.map_or(now, |old| meta::text(old, "lastTransitionTime")).to_owned();
    let new = json!({"type": ty, "status": status, "lastTransitionTime": since, "reason": reason, "message": message});
    match old {
        Some(old) => *old = new,
        None => conditions.push(new),
    }
    meta::set(tree, "status.conditions", conditions);
}

/// Says how far the deletion of a definition's objects is.
pub fn set_terminating(definition: &mut Tree, is_under_way: bool, reason: &str, message: &str, now: Time) {
    set_condition(definition, &now.to_rfc3339(), ("Terminating", is_under_way, reason), message);
}

/// Gives a definition the names that it asks for, unless another one of its group has them, and establishes it. `kinds` are
/// those that are defined now.
pub fn accept_names(definition: &mut Tree, kinds: &Kinds, now: Time) {
    let read = |path: &str| -> Names {
        meta::at(definition, path).and_then(|names| serde_json::from_value(names.clone()).ok()).unwrap_or_default()
    };
    let wanted = read("spec.names");
    let before = read("status.acceptedNames");
    let group = meta::text(definition, "spec.group").to_owned();
    let others = kinds.definitions(&group).filter(|other| other.resource() != meta::name(definition));
    let mut resources = Vec::new();
    let mut types = Vec::new();
    for names in others.map(|other| other.names()) {
        resources.extend([&names.plural, &names.singular].into_iter().chain(&names.short_names).cloned());
        types.extend([names.kind.clone(), names.list_kind.clone()]);
    }
    let mut refusal: Option<(&str, String)> = None;
    let mut accepted = before.clone();
    let in_use = |names: &[&String]| {
        let names: Vec<String> = names.iter().map(|name| format!("{} is already in use", quote(name))).collect();
        if let [only] = names.as_slice() { only.clone() } else { format!("[{}]", names.join(", ")) }
    };
    let mut take = |new: &String, old: &mut String, taken: &[String], reason| {
        if new == old || !taken.contains(new) {
            old.clone_from(new);
        } else {
            refusal = Some((reason, in_use(&[new])));
        }
    };
    take(&wanted.plural, &mut accepted.plural, &resources, "PluralConflict");
    take(&wanted.singular, &mut accepted.singular, &resources, "SingularConflict");
    take(&wanted.kind, &mut accepted.kind, &types, "KindConflict");
    take(&wanted.list_kind, &mut accepted.list_kind, &types, "ListKindConflict");
    let is_taken = |name: &&String| !before.short_names.contains(name) && resources.contains(name);
    let taken: Vec<&String> = wanted.short_names.iter().filter(is_taken).collect();
    if taken.is_empty() {
        accepted.short_names.clone_from(&wanted.short_names);
    } else {
        refusal = Some(("ShortNamesConflict", in_use(&taken)));
    }
    accepted.categories = wanted.categories;

    let mut names = serde_json::Map::new();
    let mut put = |name: &str, value: Tree| drop(names.insert(name.to_owned(), value));
    put("plural", accepted.plural.into());
    put("singular", accepted.singular.into());
    for (name, list) in [("shortNames", accepted.short_names), ("categories", accepted.categories)] {
        if !list.is_empty() {
            put(name, list.into());
        }
    }
    put("kind", accepted.kind.into());
    put("listKind", accepted.list_kind.into());
    meta::set(definition, "status.acceptedNames", names);

    let now = now.to_rfc3339();
    let is_accepted = refusal.is_none();
    let (reason, message) = refusal.unwrap_or(("NoConflicts", "no conflicts found".to_owned()));
    set_condition(definition, &now, ("NamesAccepted", is_accepted, reason), &message);
    // Once it is served, it stays so with the names that it has.
    if !meta::has_condition(definition, "Established") {
        let (reason, message) = match is_accepted {
            true => ("InitialNamesAccepted", "the initial names have been accepted"),
            false => ("NotAccepted", "not all names are accepted"),
        };
        set_condition(definition, &now, ("Established", is_accepted, reason), message);
    }
    if let Some((is_approved, reason, message)) = spec::approval(definition) {
        set_condition(definition, &now, ("KubernetesAPIApprovalPolicyConformant", is_approved, reason), &message);
    }
}
