//! MutatingWebhookConfiguration and ValidatingWebhookConfiguration: the webhooks to call for each write.

use std::collections::BTreeSet;

use super::{Column, Kind, Rules, common, plain, webhookclient};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, selector, validate};

/// The versions of AdmissionReview that the server speaks.
const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];
const SIDE_EFFECTS: [&str; 2] = ["None", "NoneOnDryRun"];
const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const CONDITIONS_MAX: usize = 64;
const TIMEOUT_S: i64 = 10;

const COLUMNS: &[Column] =
    &[Column::name(), Column::new("Webhooks", "The number of webhooks in the configuration.").integer(), Column::age()];

/// MutatingWebhookConfiguration.
pub(super) static MUTATING_WEBHOOK_CONFIGURATION: Kind = Kind::BuiltIn(&Rules {
    kind: "MutatingWebhookConfiguration",
    plural: "mutatingwebhookconfigurations",
    schema: "io.k8s.api.admissionregistration.v1.MutatingWebhookConfiguration",
    default: |tree| {
        default(tree);
        common::entries(tree, "webhooks").for_each(|webhook| common::set_text(webhook, "reinvocationPolicy", "Never"));
    },
    ..of_both()
});

/// ValidatingWebhookConfiguration.
pub(super) static VALIDATING_WEBHOOK_CONFIGURATION: Kind = Kind::BuiltIn(&Rules {
    kind: "ValidatingWebhookConfiguration",
    plural: "validatingwebhookconfigurations",
    schema: "io.k8s.api.admissionregistration.v1.ValidatingWebhookConfiguration",
    default,
    ..of_both()
});

const fn of_both() -> Rules {
    Rules {
        group: "admissionregistration.k8s.io",
        categories: &["api-extensions"],
        namespaced: false,
        has_generation: true,
        allow_unconditional_update: false,
        prepare_create: |tree| meta::set_generation(tree, 1),
        prepare_update: |new, old| {
            let bump = i64::from(new.get("webhooks") != old.get("webhooks"));
            meta::set_generation(new, meta::generation(old) + bump);
        },
        validate: validate_webhooks,
        columns: COLUMNS,
        cells: |tree, now| {
            vec![meta::name(tree).into(), meta::list(tree, "webhooks").len().into(), crate::table::age(tree, now)]
        },
        ..plain()
    }
}

fn default(tree: &mut Tree) {
    for webhook in common::entries(tree, "webhooks") {
        if let Some(config) = meta::at_mut(webhook, "clientConfig") {
            webhookclient::default(config);
        }
        common::entries(webhook, "rules").for_each(|rule| common::set_text(rule, "scope", "*"));
        common::set_text(webhook, "failurePolicy", "Fail");
        common::set_text(webhook, "matchPolicy", "Equivalent");
        for selector in ["namespaceSelector", "objectSelector"] {
            meta::set_default(webhook, selector, serde_json::Map::new());
        }
        meta::set_default(webhook, "timeoutSeconds", TIMEOUT_S);
    }
}

fn validate_webhooks(tree: &Tree, faults: &mut Faults) {
    let list = Path::root("webhooks");
    let mut names = BTreeSet::new();
    for (i, webhook) in meta::list(tree, "webhooks").iter().enumerate() {
        let path = list.index(i);
        validate_webhook(&path, webhook, faults);
        let name = meta::text(webhook, "name");
        if !name.is_empty() && !names.insert(name) {
            faults.push(Fault::duplicate(path.field("name"), name));
        }
    }
}

fn validate_webhook(path: &Path<'_>, webhook: &Tree, faults: &mut Faults) {
    validate_name(&path.field("name"), meta::text(webhook, "name"), faults);
    let rules = path.field("rules");
    for (i, rule) in meta::list(webhook, "rules").iter().enumerate() {
        validate_rule(&rules.index(i), rule, faults);
    }
    for (field, supported) in [
        ("failurePolicy", ["Fail", "Ignore"]),
        ("matchPolicy", ["Equivalent", "Exact"]),
        ("reinvocationPolicy", ["IfNeeded", "Never"]),
    ] {
        validate::one_of(&path.field(field), meta::text(webhook, field), &supported, faults);
    }
    match meta::at(webhook, "sideEffects").and_then(Tree::as_str) {
        None => {
            let words = format!("must specify one of {}", SIDE_EFFECTS.join(", "));
            faults.push(Fault::required(path.field("sideEffects"), words));
        }
        Some(known) if SIDE_EFFECTS.contains(&known) => {}
        Some(other) => faults.push(Fault::not_supported(path.field("sideEffects"), other, &SIDE_EFFECTS)),
    }
    let timeout = meta::int(webhook, "timeoutSeconds").unwrap_or(TIMEOUT_S);
    if !(1..=30).contains(&timeout) {
        let words = "the timeout value must be between 1 and 30 seconds";
        faults.push(Fault::invalid(path.field("timeoutSeconds"), timeout, words));
    }
    for field in ["namespaceSelector", "objectSelector"] {
        selector::validate(&path.field(field), &webhook[field], faults);
    }
    let none = Tree::Null;
    let config = meta::at(webhook, "clientConfig").unwrap_or(&none);
    webhookclient::validate(&path.field("clientConfig"), config, faults);
    validate_conditions(&path.field("matchConditions"), meta::list(webhook, "matchConditions"), faults);
    validate_versions(&path.field("admissionReviewVersions"), webhook, faults);
}

/// A name of a webhook has a domain of whoever made it: `image-policy.example.com`.
fn validate_name(path: &Path<'_>, name: &str, faults: &mut Faults) {
    let whys = validate::dns1123_subdomain(name);
    if name.is_empty() {
        faults.push(Fault::required(path, ""));
    } else if !whys.is_empty() {
        faults.push(Fault::invalid(path, name, whys.join(",")));
    } else if name.split('.').count() < 3 {
        let words = "should be a domain with at least three segments separated by dots";
        faults.push(Fault::invalid(path, name, words));
    }
}

/// Finds the faults of a rule with operations, as webhooks and admission policies have them.
pub(super) fn validate_rule(path: &Path<'_>, rule: &Tree, faults: &mut Faults) {
    for (field, entries) in [("operations", "operations"), ("apiGroups", "API groups"), ("apiVersions", "API versions")]
    {
        let path = path.field(field);
        let list = meta::list(rule, field);
        if list.is_empty() {
            faults.push(Fault::required(path, ""));
        } else if list.len() > 1 && list.iter().any(|entry| entry == "*") {
            let words = format!("if '*' is present, must not specify other {entries}");
            faults.push(Fault::invalid(path, list.to_vec(), words));
        }
        for (i, entry) in list.iter().filter_map(Tree::as_str).enumerate() {
            if field == "operations" && !OPERATIONS.contains(&entry) {
                faults.push(Fault::not_supported(path.index(i), entry, &OPERATIONS));
            }
            // The core group has no name.
            if field == "apiVersions" && entry.is_empty() {
                faults.push(Fault::required(path.index(i), ""));
            }
        }
    }
    validate_resources(&path.field("resources"), meta::list(rule, "resources"), faults);
    validate::one_of(&path.field("scope"), meta::text(rule, "scope"), &["*", "Cluster", "Namespaced"], faults);
}

/// No resource may be named twice, neither by itself nor by a wildcard.
fn validate_resources(path: &Path<'_>, resources: &[Tree], faults: &mut Faults) {
    if resources.is_empty() {
        faults.push(Fault::required(path, ""));
    }
    let mut all_below = BTreeSet::new();
    let mut below_all = BTreeSet::new();
    for (i, entry) in resources.iter().filter_map(Tree::as_str).enumerate() {
        let path = path.index(i);
        if entry.is_empty() {
            faults.push(Fault::required(path, ""));
        }
        let Some((resource, below)) = entry.split_once('/') else { continue };
        if all_below.contains(resource) {
            let words = format!("if '{resource}/*' is present, must not specify {entry}");
            faults.push(Fault::invalid(path, entry, words));
        }
        if below_all.contains(below) {
            let words = format!("if '*/{below}' is present, must not specify {entry}");
            faults.push(Fault::invalid(path, entry, words));
        }
        if below == "*" {
            all_below.insert(resource);
        }
        if resource == "*" {
            below_all.insert(below);
        }
    }
    let has = |wanted: &str| resources.iter().any(|entry| entry == wanted);
    if resources.len() > 1 && has("*/*") {
        let words = "if '*/*' is present, must not specify other resources";
        faults.push(Fault::invalid(path, resources.to_vec(), words));
    }
    let is_plain = |entry: &Tree| entry.as_str().is_some_and(|entry| entry != "*" && !entry.contains('/'));
    if has("*") && resources.iter().any(is_plain) {
        let words = "if '*' is present, must not specify other resources without subresources";
        faults.push(Fault::invalid(path, resources.to_vec(), words));
    }
}

/// Finds the faults of match conditions that can be told without compiling them.
pub(super) fn validate_conditions(path: &Path<'_>, conditions: &[Tree], faults: &mut Faults) {
    if conditions.len() > CONDITIONS_MAX {
        faults.push(Fault::too_many(path, conditions.len(), CONDITIONS_MAX));
    }
    let mut names = BTreeSet::new();
    for (i, condition) in conditions.iter().enumerate() {
        let path = path.index(i);
        if meta::text(condition, "expression").trim().is_empty() {
            faults.push(Fault::required(path.field("expression"), ""));
        }
        let path = path.field("name");
        let name = meta::text(condition, "name");
        if name.is_empty() {
            faults.push(Fault::required(path, ""));
            continue;
        }
        validate::push_all(&path, name, validate::qualified_name(name), faults);
        if !names.insert(name) {
            faults.push(Fault::duplicate(path, name));
        }
    }
}

fn validate_versions(path: &Path<'_>, webhook: &Tree, faults: &mut Faults) {
    let versions = meta::list(webhook, "admissionReviewVersions");
    let known = REVIEW_VERSIONS.join(", ");
    if versions.is_empty() {
        return faults.push(Fault::required(path, format!("must specify one of {known}")));
    }
    let mut seen = BTreeSet::new();
    for (i, version) in versions.iter().filter_map(Tree::as_str).enumerate() {
        let path = path.index(i);
        if !seen.insert(version) {
            faults.push(Fault::invalid(path, version, "duplicate version"));
            continue;
        }
        validate::push_all(&path, version, validate::dns1035_label(version), faults);
    }
    if !REVIEW_VERSIONS.iter().any(|known| seen.contains(known)) {
        faults.push(Fault::invalid(path, versions.to_vec(), format!("must include at least one of {known}")));
    }
}
