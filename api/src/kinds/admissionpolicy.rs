//! ValidatingAdmissionPolicy and MutatingAdmissionPolicy: expressions that validate and mutate writes.
//!
//! The expressions are compiled where the policies are evaluated.

use std::collections::BTreeSet;

use super::webhookconfiguration::{validate_conditions, validate_rule};
use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, selector, validate};

const ANNOTATIONS_MAX: usize = 20;
const ANNOTATION_BYTES_MAX: usize = 5 * 1024;
const REASONS: [&str; 3] = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
/// What may be mutated: an object that goes has nothing to change.
const MUTATED: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];
/// Words that are no names in CEL.
pub const RESERVED: [&str; 21] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "false",
    "for",
    "function",
    "if",
    "import",
    "in",
    "let",
    "loop",
    "namespace",
    "null",
    "package",
    "return",
    "true",
    "var",
    "void",
    "while",
];

const PARAM_KIND: Column = Column::new("ParamKind", "The kind of the policy's parameters.");

/// ValidatingAdmissionPolicy.
pub(super) static VALIDATING_ADMISSION_POLICY: Kind = Kind::BuiltIn(&Rules {
    kind: "ValidatingAdmissionPolicy",
    plural: "validatingadmissionpolicies",
    schema: "io.k8s.api.admissionregistration.v1.ValidatingAdmissionPolicy",
    subresources: &[Subresource::Status],
    validate: |tree, faults| {
        validate_policy(tree, faults);
        validate_judgement(tree, faults);
    },
    columns: &[
        Column::name(),
        Column::new("Validations", "The number of validations in the policy.").integer(),
        PARAM_KIND,
        Column::age(),
    ],
    cells: |tree, now| cells(tree, "spec.validations", now),
    ..of_both()
});

/// MutatingAdmissionPolicy.
pub(super) static MUTATING_ADMISSION_POLICY: Kind = Kind::BuiltIn(&Rules {
    kind: "MutatingAdmissionPolicy",
    plural: "mutatingadmissionpolicies",
    schema: "io.k8s.api.admissionregistration.v1.MutatingAdmissionPolicy",
    validate: |tree, faults| {
        validate_policy(tree, faults);
        validate_operations(&Path::root("spec").field("matchConstraints"), tree, "spec.matchConstraints", faults);
        validate_mutations(tree, faults);
    },
    columns: &[
        Column::name(),
        Column::new("Mutations", "The number of mutations in the policy.").integer(),
        PARAM_KIND,
        Column::age(),
    ],
    cells: |tree, now| cells(tree, "spec.mutations", now),
    ..of_both()
});

/// What policies and their bindings have in common.
pub(super) const fn of_group() -> Rules {
    Rules {
        group: "admissionregistration.k8s.io",
        categories: &["api-extensions"],
        namespaced: false,
        has_generation: true,
        allow_unconditional_update: false,
        prepare_create: common::begin,
        prepare_update: common::keep_status,
        ..plain()
    }
}

const fn of_both() -> Rules {
    Rules {
        default: |tree| {
            if meta::at(tree, "spec").is_some_and(Tree::is_object) {
                common::set_text(tree, "spec.failurePolicy", "Fail");
            }
            default_match(tree, "spec.matchConstraints");
        },
        ..of_group()
    }
}

fn cells(tree: &Tree, list: &str, now: dhow_types::Time) -> Vec<Tree> {
    let params = match meta::at(tree, "spec.paramKind") {
        Some(kind) => format!("{}/{}", meta::text(kind, "apiVersion"), meta::text(kind, "kind")),
        None => "<unset>".to_owned(),
    };
    vec![meta::name(tree).into(), meta::list(tree, list).len().into(), params.into(), crate::table::age(tree, now)]
}

/// Fills in what a `MatchResources` leaves out.
pub(super) fn default_match(tree: &mut Tree, path: &str) {
    let Some(found) = meta::at_mut(tree, path).filter(|found| found.is_object()) else { return };
    common::set_text(found, "matchPolicy", "Equivalent");
    for selector in ["namespaceSelector", "objectSelector"] {
        meta::set_default(found, selector, serde_json::Map::new());
    }
    for rules in ["resourceRules", "excludeResourceRules"] {
        common::entries(found, rules).for_each(|rule| common::set_text(rule, "scope", "*"));
    }
}

fn validate_policy(tree: &Tree, faults: &mut Faults) {
    let spec = Path::root("spec");
    validate::one_of(&spec.field("failurePolicy"), meta::text(tree, "spec.failurePolicy"), &["Fail", "Ignore"], faults);
    if let Some(kind) = meta::at(tree, "spec.paramKind") {
        validate_param_kind(&spec.field("paramKind"), kind, faults);
    }
    let path = spec.field("matchConstraints");
    match meta::at(tree, "spec.matchConstraints") {
        None => faults.push(Fault::required(path, "")),
        Some(found) => {
            validate_match(&path, found, faults);
            if meta::list(found, "resourceRules").is_empty() {
                faults.push(Fault::required(path.field("resourceRules"), ""));
            }
        }
    }
    validate_conditions(&spec.field("matchConditions"), meta::list(tree, "spec.matchConditions"), faults);
    let path = spec.field("variables");
    for (i, variable) in meta::list(tree, "spec.variables").iter().enumerate() {
        let path = path.index(i);
        let name = meta::text(variable, "name");
        if name.trim().is_empty() {
            faults.push(Fault::required(path.field("name"), "name is not specified"));
        } else if !is_identifier(name) {
            faults.push(Fault::invalid(path.field("name"), name, "must be a valid CEL identifier"));
        }
        require(&path, variable, "expression", "expression is not specified", faults);
    }
}

fn is_identifier(name: &str) -> bool {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_word && !name.starts_with(|first: char| first.is_ascii_digit()) && !RESERVED.contains(&name)
}

/// A text that must say something.
fn require(path: &Path<'_>, tree: &Tree, field: &str, why: &str, faults: &mut Faults) {
    if meta::text(tree, field).trim().is_empty() {
        faults.push(Fault::required(path.field(field), why));
    }
}

fn validate_param_kind(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    let version_path = path.field("apiVersion");
    let api_version = meta::text(tree, "apiVersion");
    match api_version.split('/').collect::<Vec<_>>()[..] {
        [""] => faults.push(Fault::required(version_path, "")),
        [version] => validate::push_all(&version_path, version, validate::dns1035_label(version), faults),
        [group, version] => {
            if !group.is_empty() {
                validate::push_all(&version_path, group, validate::dns1123_subdomain(group), faults);
            }
            if version.is_empty() {
                faults.push(Fault::invalid(version_path, api_version, "version must be specified"));
            } else {
                validate::push_all(&version_path, version, validate::dns1035_label(version), faults);
            }
        }
        _ => {
            let words = format!("unexpected GroupVersion string: {api_version}");
            faults.push(Fault::invalid(version_path, api_version, words));
        }
    }
    let path = path.field("kind");
    let kind = meta::text(tree, "kind");
    let whys = validate::dns1035_label(&kind.to_ascii_lowercase());
    if kind.is_empty() {
        faults.push(Fault::required(path, ""));
    } else if !whys.is_empty() {
        let words = format!("may have mixed case, but should otherwise match: {}", whys.join(","));
        faults.push(Fault::invalid(path, kind, words));
    }
}

/// Finds the faults of a `MatchResources`.
pub(super) fn validate_match(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    validate::one_of(&path.field("matchPolicy"), meta::text(tree, "matchPolicy"), &["Equivalent", "Exact"], faults);
    for field in ["namespaceSelector", "objectSelector"] {
        selector::validate(&path.field(field), &tree[field], faults);
    }
    for field in ["resourceRules", "excludeResourceRules"] {
        let path = path.field(field);
        for (i, rule) in meta::list(tree, field).iter().enumerate() {
            let path = path.index(i);
            let mut seen = BTreeSet::new();
            let names = path.field("resourceNames");
            for (i, name) in meta::strings(rule, "resourceNames").enumerate() {
                let path = names.index(i);
                validate::push_all(&path, name, common::path_segment(name), faults);
                if !seen.insert(name) {
                    faults.push(Fault::duplicate(path, name));
                }
            }
            validate_rule(&path, rule, faults);
        }
    }
}

/// Refuses rules of mutations for operations that leave nothing to change.
pub(super) fn validate_operations(path: &Path<'_>, tree: &Tree, at: &str, faults: &mut Faults) {
    let path = path.field("resourceRules");
    let path = path.field("operations");
    for rule in meta::list(tree, &format!("{at}.resourceRules")) {
        for operation in meta::strings(rule, "operations") {
            validate::one_of(&path, operation, &MUTATED, faults);
        }
    }
}

fn validate_judgement(tree: &Tree, faults: &mut Faults) {
    let spec = Path::root("spec");
    let validations = meta::list(tree, "spec.validations");
    let annotations = meta::list(tree, "spec.auditAnnotations");
    if validations.is_empty() && annotations.is_empty() {
        for field in ["validations", "auditAnnotations"] {
            let words = "validations or auditAnnotations must contain at least one item";
            faults.push(Fault::required(spec.field(field), words));
        }
    }
    let path = spec.field("validations");
    for (i, validation) in validations.iter().enumerate() {
        validate_validation(&path.index(i), validation, faults);
    }
    let path = spec.field("auditAnnotations");
    let mut keys = BTreeSet::new();
    if annotations.len() > ANNOTATIONS_MAX {
        let words = format!("must not have more than {ANNOTATIONS_MAX} auditAnnotations");
        faults.push(Fault::invalid(path, annotations.to_vec(), words));
    }
    for (i, annotation) in annotations.iter().enumerate() {
        let path = path.index(i);
        let key_path = path.field("key");
        let key = meta::text(annotation, "key");
        let name = format!("{}/{key}", meta::name(tree));
        validate::push_all(&key_path, name.as_str(), validate::qualified_name(&name), faults);
        require(&path, annotation, "valueExpression", "valueExpression is not specified", faults);
        if meta::text(annotation, "valueExpression").trim().len() > ANNOTATION_BYTES_MAX {
            let words = format!("must not exceed {ANNOTATION_BYTES_MAX} bytes in length");
            faults.push(Fault::required(path.field("valueExpression"), words));
        }
        if !keys.insert(key) {
            faults.push(Fault::duplicate(key_path, key));
        }
    }
}

fn validate_validation(path: &Path<'_>, validation: &Tree, faults: &mut Faults) {
    require(path, validation, "expression", "expression is not specified", faults);
    for field in ["messageExpression", "message"] {
        let text = meta::text(validation, field);
        if !text.is_empty() && text.trim().is_empty() {
            faults.push(Fault::invalid(path.field(field), text, "must be non-empty if specified"));
        } else if field == "message" && text.trim().contains(['\n', '\r']) {
            faults.push(Fault::invalid(path.field(field), text, "must not contain line breaks"));
        }
    }
    validate::one_of(&path.field("reason"), meta::text(validation, "reason"), &REASONS, faults);
}

fn validate_mutations(tree: &Tree, faults: &mut Faults) {
    const FORMS: [(&str, &str); 2] = [("ApplyConfiguration", "applyConfiguration"), ("JSONPatch", "jsonPatch")];
    let spec = Path::root("spec");
    let mutations = meta::list(tree, "spec.mutations");
    let path = spec.field("mutations");
    if mutations.is_empty() {
        faults.push(Fault::required(path, "mutations must contain at least one item"));
    }
    for (i, mutation) in mutations.iter().enumerate() {
        let path = path.index(i);
        let ty = meta::text(mutation, "patchType");
        if ty.is_empty() {
            faults.push(Fault::required(path.field("patchType"), ""));
            continue;
        }
        let names = FORMS.map(|(name, _)| name);
        validate::one_of(&path.field("patchType"), ty, &names, faults);
        for (name, field) in FORMS.into_iter().filter(|_| names.contains(&ty)) {
            match meta::at(mutation, field) {
                Some(form) if name == ty => require(&path.field(field), form, "expression", "", faults),
                None if name == ty => {
                    let words = format!("must be specified when patchType is {ty}");
                    faults.push(Fault::required(path.field(field), words));
                }
                Some(_) => {
                    let words = format!("must not be specified when patchType is {ty}");
                    faults.push(Fault::invalid(path.field(field), format!("{{{field}}}"), words));
                }
                None => {}
            }
        }
    }
    let path = spec.field("reinvocationPolicy");
    let again = meta::text(tree, "spec.reinvocationPolicy");
    validate::required_one_of(&path, again, &["IfNeeded", "Never"], faults);
}
