//! ResourceQuota: limits the total resource usage of a namespace.

use std::collections::BTreeSet;

use dhow_types::ColdSort as _;
use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::quantity::Quantity;
use crate::{Tree, meta, validate};

/// What a quota counts by a short name. Everything else has a domain in front: `count/jobs.batch`.
const COUNTED: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];
const MEASURED: [&str; 10] = [
    "cpu",
    "ephemeral-storage",
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
];
/// What a quota with a scope of pods can limit.
const OF_PODS: [&str; 7] = ["cpu", "limits.cpu", "limits.memory", "memory", "pods", "requests.cpu", "requests.memory"];
/// Pairs of scopes that no object is in together.
const CONFLICTS: [[&str; 2]; 2] = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];

/// ResourceQuota.
pub(super) static RESOURCE_QUOTA: Kind = Kind::BuiltIn(&Rules {
    kind: "ResourceQuota",
    plural: "resourcequotas",
    short_names: &["quota"],
    schema: "io.k8s.api.core.v1.ResourceQuota",
    subresources: &[Subresource::Status],
    returns_deleted: true,
    default: |tree| {
        for map in ["spec.hard", "status.hard", "status.used"] {
            common::canonical(tree, map);
        }
    },
    prepare_create: |tree| meta::set(tree, "status", json!({})),
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: validate_spec,
    validate_update: |new, old, faults| {
        let scopes = |tree| meta::list(tree, "spec.scopes").iter().map(Tree::to_string).collect::<BTreeSet<_>>();
        if scopes(new) != scopes(old) {
            let scopes = json!(meta::list(new, "spec.scopes"));
            faults.push(Fault::invalid("spec.scopes", scopes, "field is immutable"));
        }
    },
    columns: &[
        Column::name(),
        Column::new("Request", "The usage and quota of requests."),
        Column::new("Limit", "The usage and quota of limits."),
        Column::age(),
    ],
    cells: |tree, now| {
        let mut requests = Vec::new();
        let mut limits = Vec::new();
        for (name, hard) in meta::texts(tree, "status.hard") {
            let used = meta::map(tree, "status.used").and_then(|used| used.get(name)?.as_str()).unwrap_or("0");
            let line = format!("{name}: {used}/{hard}");
            if name.starts_with("limits.") { limits.push(line) } else { requests.push(line) }
        }
        requests.cold_sort();
        limits.cold_sort();
        let age = crate::table::age(tree, now);
        vec![meta::name(tree).into(), requests.join(", ").into(), limits.join(", ").into(), age]
    },
    ..plain()
});

fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-") || name.starts_with("requests.hugepages-")
}

fn is_known(name: &str) -> bool {
    COUNTED.contains(&name) || MEASURED.contains(&name) || is_huge_page(name)
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let hard = path.field("hard");
    for (name, value) in meta::map(tree, "spec.hard").into_iter().flatten() {
        let path = hard.key(name);
        let words = validate::qualified_name(name);
        let is_named = words.is_empty();
        validate::push_all(&path, name.as_str(), words, faults);
        if is_named && !name.contains('/') && !is_known(name) {
            faults.push(Fault::invalid(path, name.as_str(), "must be a standard resource type or fully qualified"));
            faults.push(Fault::invalid(path, name.as_str(), "must be a standard resource for quota"));
        }
        let Some(amount) = Quantity::from_tree(value) else { continue };
        if amount.is_negative() {
            let words = "must be greater than or equal to 0";
            faults.push(Fault::invalid(path, amount.to_canonical(), words));
        }
        if COUNTED.contains(&name.as_str()) && !amount.is_whole() {
            faults.push(Fault::invalid(path, amount.to_canonical(), "must be an integer"));
        }
    }
    scopes(&path, tree, faults);
}

fn scopes(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    let given = meta::list(tree, "spec.scopes");
    let names: BTreeSet<&str> = given.iter().filter_map(Tree::as_str).collect();
    each_scope(&path.field("scopes"), &names, &json!(given), tree, faults);
    let Some(selector) = meta::at(tree, "spec.scopeSelector") else { return };
    let path = path.field("scopeSelector.matchExpressions");
    let terms = meta::list(selector, "matchExpressions");
    let names: BTreeSet<&str> = terms.iter().map(|term| meta::text(term, "scopeName")).collect();
    each_scope(&path, &names, selector, tree, faults);
    for term in terms {
        let scope = meta::text(term, "scopeName");
        let operator = meta::text(term, "operator");
        let has_values = !meta::list(term, "values").is_empty();
        if !matches!(scope, "PriorityClass" | "VolumeAttributesClass") && operator != "Exists" {
            let words = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                         ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort \
                         or ResourceQuotaScopeCrossNamespacePodAffinity";
            faults.push(Fault::invalid(path.field("operator"), operator, words));
        }
        match operator {
            "In" | "NotIn" if !has_values => {
                let words = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                faults.push(Fault::required(path.field("values"), words));
            }
            "Exists" | "DoesNotExist" if has_values => {
                let words = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                faults.push(Fault::invalid(path.field("values"), term["values"].clone(), words));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => faults.push(Fault::invalid(path.field("operator"), operator, "not a valid selector operator")),
        }
    }
}

/// Finds what is wrong with the scopes together. Each fault shows all of them, so one of a sort is enough.
fn each_scope(path: &Path<'_>, names: &BTreeSet<&str>, shown: &Tree, tree: &Tree, faults: &mut Faults) {
    let mut is_unknown = false;
    let mut is_unfit = false;
    for scope in names {
        let allowed: &[&str] = match *scope {
            "BestEffort" => &["pods"],
            "VolumeAttributesClass" => &["persistentvolumeclaims", "requests.storage"],
            "Terminating" | "NotTerminating" | "NotBestEffort" | "PriorityClass" | "CrossNamespacePodAffinity" => {
                &OF_PODS
            }
            _ => {
                is_unknown = true;
                continue;
            }
        };
        let mut hard = meta::map(tree, "spec.hard").into_iter().flatten();
        is_unfit |= hard.any(|(name, _)| is_known(name) && !allowed.contains(&name.as_str()));
    }
    let is_conflict = CONFLICTS.iter().any(|pair| pair.iter().all(|scope| names.contains(scope)));
    for (is_so, words) in [
        (is_unfit, "unsupported scope applied to resource"),
        (is_unknown, "unsupported scope"),
        (is_conflict, "conflicting scopes"),
    ] {
        if is_so {
            faults.push(Fault::invalid(path, shown.clone(), words));
        }
    }
}
