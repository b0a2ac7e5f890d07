//! FlowSchema: assigns requests to a priority level.

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// The lowest precedence.
const PRECEDENCE_MAX: i64 = 10_000;
const VERBS: [&str; 9] = ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];

/// FlowSchema.
pub(super) static FLOW_SCHEMA: Kind = Kind::BuiltIn(&Rules {
    group: "flowcontrol.apiserver.k8s.io",
    kind: "FlowSchema",
    plural: "flowschemas",
    namespaced: false,
    schema: "io.k8s.api.flowcontrol.v1.FlowSchema",
    subresources: &[Subresource::Status],
    has_generation: true,
    default: |tree| {
        if meta::int(tree, "spec.matchingPrecedence").unwrap_or(0) == 0 {
            meta::set(tree, "spec.matchingPrecedence", 1000);
        }
    },
    prepare_create: common::begin,
    prepare_update: common::keep_status,
    validate: validate_spec,
    columns: &[
        Column::name(),
        Column::new("PriorityLevel", "The priority level of the requests."),
        Column::new("MatchingPrecedence", "The matching precedence; the lowest value wins."),
        Column::new("DistinguisherMethod", "The method that distinguishes flows."),
        Column::age(),
        Column::new("MissingPL", "Whether the priority level is missing."),
    ],
    cells: |tree, now| {
        let conditions = meta::list(tree, "status.conditions");
        let dangling = conditions.iter().find(|condition| meta::text(condition, "type") == "Dangling");
        let method = meta::text(tree, "spec.distinguisherMethod.type");
        vec![
            meta::name(tree).into(),
            meta::text(tree, "spec.priorityLevelConfiguration.name").into(),
            meta::int(tree, "spec.matchingPrecedence").unwrap_or(0).into(),
            if method.is_empty() { "<none>" } else { method }.into(),
            crate::table::age(tree, now),
            dangling.map_or("?", |condition| meta::text(condition, "status")).into(),
        ]
    },
    ..plain()
});

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let precedence = meta::int(tree, "spec.matchingPrecedence").unwrap_or(0);
    let words = match precedence {
        ..=0 => Some("must be a positive value".to_owned()),
        1 if meta::name(tree) != "exempt" => {
            Some("only the schema named 'exempt' may have matchingPrecedence 1".to_owned())
        }
        1..=PRECEDENCE_MAX => None,
        _ => Some(format!("must not be greater than {PRECEDENCE_MAX}")),
    };
    if let Some(words) = words {
        faults.push(Fault::invalid(path.field("matchingPrecedence"), precedence, words));
    }
    if meta::at(tree, "spec.distinguisherMethod").is_some() {
        let method = meta::text(tree, "spec.distinguisherMethod.type");
        known(&path.field("distinguisherMethod.type"), method, &["ByNamespace", "ByUser"], faults);
    }
    let level = meta::text(tree, "spec.priorityLevelConfiguration.name");
    let at = path.field("priorityLevelConfiguration.name");
    if level.is_empty() {
        faults.push(Fault::required(at, "must reference a priority level"));
    } else {
        validate::push_all(&at, level, validate::dns1123_subdomain(level), faults);
    }
    let path = path.field("rules");
    for (i, one) in meta::list(tree, "spec.rules").iter().enumerate() {
        rule(&path.index(i), one, faults);
    }
}

/// A text that must be there and known.
pub(super) fn known(path: &Path<'_>, text: &str, supported: &[&str], faults: &mut Faults) {
    if !supported.contains(&text) {
        faults.push(Fault::not_supported(path, text, supported));
    }
}

fn rule(path: &Path<'_>, rule: &Tree, faults: &mut Faults) {
    let subjects = meta::list(rule, "subjects");
    let at = path.field("subjects");
    if subjects.is_empty() {
        faults.push(Fault::required(at, "subjects must contain at least one value"));
    }
    for (i, one) in subjects.iter().enumerate() {
        subject(&at.index(i), one, faults);
    }
    let resources = meta::list(rule, "resourceRules");
    let others = meta::list(rule, "nonResourceRules");
    if resources.is_empty() && others.is_empty() {
        let words = "at least one of resourceRules and nonResourceRules has to be non-empty";
        faults.push(Fault::required(path, words));
    }
    let at = path.field("resourceRules");
    for (i, rule) in resources.iter().enumerate() {
        let path = at.index(i);
        verbs(&path, rule, faults);
        list(&path, rule, "apiGroups", "resource rules must supply at least one api group", "api groups", faults);
        list(&path, rule, "resources", "resource rules must supply at least one resource", "resources", faults);
        if !meta::truth(rule, "clusterScope") || !meta::list(rule, "namespaces").is_empty() {
            let none = "resource rules that are not cluster scoped must supply at least one namespace";
            list(&path, rule, "namespaces", none, "namespaces", faults);
        }
    }
    let at = path.field("nonResourceRules");
    for (i, rule) in others.iter().enumerate() {
        let path = at.index(i);
        verbs(&path, rule, faults);
        let none = "nonResourceURLs must contain at least one value";
        list(&path, rule, "nonResourceURLs", none, "non-resource URLs", faults);
    }
}

fn verbs(path: &Path<'_>, rule: &Tree, faults: &mut Faults) {
    list(path, rule, "verbs", "verbs must contain at least one value", "verbs", faults);
    let verbs = meta::list(rule, "verbs");
    let is_known = |verb: &Tree| verb == "*" || verb.as_str().is_some_and(|verb| VERBS.contains(&verb));
    if !verbs.iter().all(is_known) {
        faults.push(Fault::not_supported(path.field("verbs"), verbs.to_vec(), &VERBS));
    }
}

/// A list that must have entries; `*` stands alone.
fn list(path: &Path<'_>, rule: &Tree, field: &str, none: &str, entries: &str, faults: &mut Faults) {
    let path = path.field(field);
    let list = meta::list(rule, field);
    if list.is_empty() {
        faults.push(Fault::required(path, none));
    } else if list.len() > 1 && list.iter().any(|entry| entry == "*") {
        let words = format!("if '*' is present, must not specify other {entries}");
        faults.push(Fault::invalid(path, list.to_vec(), words));
    }
}

fn subject(path: &Path<'_>, subject: &Tree, faults: &mut Faults) {
    const KINDS: [(&str, &str); 3] = [("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];
    let kind = meta::text(subject, "kind");
    known(&path.field("kind"), kind, &KINDS.map(|(kind, _)| kind), faults);
    if !KINDS.iter().any(|(known, _)| *known == kind) {
        return;
    }
    for (other, field) in KINDS {
        let path = path.field(field);
        match meta::at(subject, field) {
            Some(_) if other != kind => {
                faults.push(Fault::forbidden(path, format!("{field} is forbidden when subject kind is not '{other}'")));
            }
            None if other == kind => {
                faults.push(Fault::required(path, format!("{field} is required when subject kind is '{other}'")));
            }
            Some(who) => {
                validate::required(&path, who, "name", faults);
                if other == "ServiceAccount" && meta::text(who, "namespace").is_empty() {
                    let words = "must specify namespace for service account";
                    faults.push(Fault::required(path.field("namespace"), words));
                }
            }
            None => {}
        }
    }
}
