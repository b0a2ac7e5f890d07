//! Validates a Pod's affinities and topology spread constraints.

use std::collections::BTreeMap;

use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, selector, validate};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn validate(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    let at = path.field("affinity");
    if let Some(affinity) = meta::at(spec, "affinity.nodeAffinity") {
        node_affinity(&at.field("nodeAffinity"), affinity, faults);
    }
    for field in ["podAffinity", "podAntiAffinity"] {
        if let Some(affinity) = meta::at(spec, "affinity").and_then(|affinities| meta::at(affinities, field)) {
            pod_affinity(&at.field(field), affinity, faults);
        }
    }
    spread(&path.field("topologySpreadConstraints"), meta::list(spec, "topologySpreadConstraints"), faults);
}

fn weight(path: &Path<'_>, preferred: &Tree, faults: &mut Faults) {
    let weight = meta::int(preferred, "weight").unwrap_or(0);
    if !(1..=100).contains(&weight) {
        faults.push(Fault::invalid(path.field("weight"), weight, "must be in the range 1-100"));
    }
}

fn node_affinity(path: &Path<'_>, affinity: &Tree, faults: &mut Faults) {
    if let Some(required) = meta::at(affinity, REQUIRED) {
        let path = path.field(REQUIRED);
        let path = path.field("nodeSelectorTerms");
        let terms = meta::list(required, "nodeSelectorTerms");
        if terms.is_empty() {
            faults.push(Fault::required(path, "must have at least one node selector term"));
        }
        for (i, term) in terms.iter().enumerate() {
            node_term(&path.index(i), term, faults);
        }
    }
    let path = path.field(PREFERRED);
    for (i, preferred) in meta::list(affinity, PREFERRED).iter().enumerate() {
        let path = path.index(i);
        weight(&path, preferred, faults);
        node_term(&path.field("preference"), preferred.get("preference").unwrap_or(&Tree::Null), faults);
    }
}

fn node_term(path: &Path<'_>, term: &Tree, faults: &mut Faults) {
    let path = path.field("matchExpressions");
    for (j, expression) in meta::list(term, "matchExpressions").iter().enumerate() {
        node_requirement(&path.index(j), expression, faults);
    }
}

fn node_requirement(path: &Path<'_>, expression: &Tree, faults: &mut Faults) {
    let values = meta::list(expression, "values");
    let values_path = path.field("values");
    match meta::text(expression, "operator") {
        "In" | "NotIn" if values.is_empty() => {
            faults.push(Fault::required(values_path, "must be specified when `operator` is 'In' or 'NotIn'"));
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            let words = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            faults.push(Fault::forbidden(values_path, words));
        }
        "Gt" | "Lt" if values.len() != 1 => {
            let words = "must be specified single value when `operator` is 'Lt' or 'Gt'";
            faults.push(Fault::required(values_path, words));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
        other => faults.push(Fault::invalid(path.field("operator"), other, "not a valid selector operator")),
    }
    let key = meta::text(expression, "key");
    validate::push_all(&path.field("key"), key, validate::qualified_name(key), faults);
}

fn pod_affinity(path: &Path<'_>, affinity: &Tree, faults: &mut Faults) {
    let at = path.field(REQUIRED);
    for (i, term) in meta::list(affinity, REQUIRED).iter().enumerate() {
        pod_term(&at.index(i), term, faults);
    }
    let at = path.field(PREFERRED);
    for (i, preferred) in meta::list(affinity, PREFERRED).iter().enumerate() {
        let path = at.index(i);
        weight(&path, preferred, faults);
        pod_term(&path.field("podAffinityTerm"), preferred.get("podAffinityTerm").unwrap_or(&Tree::Null), faults);
    }
}

fn pod_term(path: &Path<'_>, term: &Tree, faults: &mut Faults) {
    for field in ["labelSelector", "namespaceSelector"] {
        selector::validate(&path.field(field), &term[field], faults);
    }
    for name in meta::strings(term, "namespaces") {
        validate::push_all(&path.field("namespace"), name, validate::dns1123_label(name), faults);
    }
    label_keys(path, term, &["matchLabelKeys", "mismatchLabelKeys"], faults);
    let key = meta::text(term, "topologyKey");
    let path = path.field("topologyKey");
    if key.is_empty() {
        faults.push(Fault::required(path, "can not be empty"));
    }
    validate::push_all(&path, key, validate::qualified_name(key), faults);
}

/// Lists of keys whose values the pod's own labels give to its selector.
fn label_keys(path: &Path<'_>, term: &Tree, fields: &[&str], faults: &mut Faults) {
    for field in fields {
        let path = path.field(field);
        let keys = meta::list(term, field);
        if !keys.is_empty() && meta::at(term, "labelSelector").is_none() {
            faults.push(Fault::forbidden(path, "must not be specified when labelSelector is not set"));
            continue;
        }
        for (i, key) in keys.iter().filter_map(Tree::as_str).enumerate() {
            validate::push_all(&path.index(i), key, validate::qualified_name(key), faults);
        }
    }
}

fn spread(path: &Path<'_>, constraints: &[Tree], faults: &mut Faults) {
    let kind = |constraint| (meta::text(constraint, "topologyKey"), meta::text(constraint, "whenUnsatisfiable"));
    let mut last = BTreeMap::new();
    last.extend(constraints.iter().map(kind).zip(0..));
    for (i, constraint) in constraints.iter().enumerate() {
        let path = path.index(i);
        let (key, action) = kind(constraint);
        let skew = meta::int(constraint, "maxSkew").unwrap_or(0);
        if skew <= 0 {
            faults.push(Fault::invalid(path.field("maxSkew"), skew, "must be greater than zero"));
        }
        if key.is_empty() {
            faults.push(Fault::required(path.field("topologyKey"), "can not be empty"));
        }
        if !["DoNotSchedule", "ScheduleAnyway"].contains(&action) {
            let supported = ["DoNotSchedule", "ScheduleAnyway"];
            faults.push(Fault::not_supported(path.field("whenUnsatisfiable"), action, &supported));
        }
        if last.get(&(key, action)).is_some_and(|last| *last > i) {
            let path = path.field("{topologyKey, whenUnsatisfiable}");
            faults.push(Fault::duplicate(path, format!("{{{key}, {action}}}")));
        }
        if let Some(domains) = meta::int(constraint, "minDomains") {
            let path = path.field("minDomains");
            if domains <= 0 {
                faults.push(Fault::invalid(path, domains, "must be greater than zero"));
            }
            if action != "DoNotSchedule" {
                let words = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
                faults.push(Fault::invalid(path, domains, words));
            }
        }
        for field in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            validate::one_of(&path.field(field), meta::text(constraint, field), &["Honor", "Ignore"], faults);
        }
        label_keys(&path, constraint, &["matchLabelKeys"], faults);
        selector::validate(&path.field("labelSelector"), &constraint["labelSelector"], faults);
    }
}
