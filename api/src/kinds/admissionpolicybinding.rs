//! ValidatingAdmissionPolicyBinding and MutatingAdmissionPolicyBinding: a policy's scope and parameters.

use std::collections::BTreeSet;

use super::admissionpolicy::{default_match, of_group, validate_match, validate_operations};
use super::{Column, Kind, Rules, common};
use crate::field::{Fault, Faults, Path};
use crate::selector::{self, LabelSelector};
use crate::{Tree, meta, validate};

const ACTIONS: [&str; 3] = ["Audit", "Deny", "Warn"];

const COLUMNS: &[Column] = &[
    Column::name(),
    Column::new("PolicyName", "The policy that is bound."),
    Column::new("ParamRef", "The policy's parameters."),
    Column::age(),
];

/// ValidatingAdmissionPolicyBinding.
pub(super) static VALIDATING_ADMISSION_POLICY_BINDING: Kind = Kind::BuiltIn(&Rules {
    kind: "ValidatingAdmissionPolicyBinding",
    plural: "validatingadmissionpolicybindings",
    schema: "io.k8s.api.admissionregistration.v1.ValidatingAdmissionPolicyBinding",
    validate: |tree, faults| {
        validate_binding(tree, faults);
        validate_actions(&Path::root("spec").field("validationActions"), tree, faults);
    },
    ..of_both()
});

/// MutatingAdmissionPolicyBinding.
pub(super) static MUTATING_ADMISSION_POLICY_BINDING: Kind = Kind::BuiltIn(&Rules {
    kind: "MutatingAdmissionPolicyBinding",
    plural: "mutatingadmissionpolicybindings",
    schema: "io.k8s.api.admissionregistration.v1.MutatingAdmissionPolicyBinding",
    validate: |tree, faults| {
        validate_binding(tree, faults);
        validate_operations(&Path::root("spec").field("matchResources"), tree, "spec.matchResources", faults);
    },
    ..of_both()
});

const fn of_both() -> Rules {
    Rules {
        default: |tree| default_match(tree, "spec.matchResources"),
        columns: COLUMNS,
        cells: |tree, now| {
            let policy = meta::text(tree, "spec.policyName");
            vec![meta::name(tree).into(), policy.into(), params(tree).into(), crate::table::age(tree, now)]
        },
        ..of_group()
    }
}

fn params(tree: &Tree) -> String {
    let namespace = meta::text(tree, "spec.paramRef.namespace");
    let name = meta::text(tree, "spec.paramRef.name");
    match (namespace, name) {
        (_, "") => match meta::at(tree, "spec.paramRef.selector").map(LabelSelector::from_tree) {
            Some(Ok(selector)) => selector.to_string(),
            _ => "<unset>".to_owned(),
        },
        // Whether the kind lives in namespaces cannot be told from here.
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}

fn validate_binding(tree: &Tree, faults: &mut Faults) {
    let spec = Path::root("spec");
    let path = spec.field("policyName");
    let policy = meta::text(tree, "spec.policyName");
    validate::required_name(&path, policy, validate::dns1123_subdomain, faults);
    if let Some(params) = meta::at(tree, "spec.paramRef") {
        validate_params(&spec.field("paramRef"), params, faults);
    }
    if let Some(found) = meta::at(tree, "spec.matchResources") {
        validate_match(&spec.field("matchResources"), found, faults);
    }
}

fn validate_params(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    const WORDS: &str = "name and selector are mutually exclusive";
    let name = meta::text(tree, "name");
    let wanted = meta::at(tree, "selector");
    if !name.is_empty() {
        validate::push_all(&path.field("name"), name, common::path_segment(name), faults);
    }
    if let Some(wanted) = wanted {
        selector::validate(&path.field("selector"), wanted, faults);
    }
    match (name, wanted) {
        ("", None) => faults.push(Fault::required(path, "one of name or selector must be specified")),
        ("", _) | (_, None) => {}
        _ => faults.extend(["name", "selector"].map(|field| Fault::forbidden(path.field(field), WORDS))),
    }
    let path = path.field("parameterNotFoundAction");
    let action = meta::text(tree, "parameterNotFoundAction");
    validate::required_one_of(&path, action, &["Deny", "Allow"], faults);
}

fn validate_actions(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    let actions = meta::list(tree, "spec.validationActions");
    let mut seen = BTreeSet::new();
    for (i, action) in actions.iter().filter_map(Tree::as_str).enumerate() {
        validate::one_of(&path.index(i), action, &ACTIONS, faults);
        if !seen.insert(action) {
            faults.push(Fault::duplicate(path.index(i), action));
        }
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let words = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                     response and headers serves no purpose)";
        faults.push(Fault::invalid(path, actions.to_vec(), words));
    }
    if seen.is_empty() {
        faults.push(Fault::required(path, "at least one validation action is required"));
    }
}
