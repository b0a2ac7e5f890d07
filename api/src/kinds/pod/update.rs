//! Validates Pod updates, which may change only a few fields.

use std::collections::BTreeSet;

use crate::field::{Fault, Faults, Path};
use crate::kinds::common;
use crate::{Tree, meta};

const ONLY: &str = "pod updates may not change fields other than `spec.containers[*].image`,\
    `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing \
    tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

const TERMS: &str = "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";

pub(super) fn validate(new: &Tree, old: &Tree, faults: &mut Faults) {
    if new.get("spec") == old.get("spec") {
        return;
    }
    let spec = Path::root("spec");
    let before = faults.len();
    for list in ["containers", "initContainers"] {
        let at = format!("spec.{list}");
        if meta::list(new, &at).len() != meta::list(old, &at).len() {
            faults.push(Fault::forbidden(spec.field(list), "pod updates may not add or remove containers"));
        }
    }
    if faults.len() > before {
        return;
    }
    deadline(&spec.field("activeDeadlineSeconds"), new, old, faults);
    tolerations(&spec.field("tolerations"), new, old, faults);
    if is_gated(old) {
        node_selector(&spec.field("nodeSelector"), new, old, faults);
        node_affinity(&spec.field(TERMS), new, old, faults);
    }
    if masked(new, old) != old.get("spec").cloned().unwrap_or(Tree::Null) {
        let fields = changed_fields(new, old);
        faults.push(Fault::forbidden(spec, format!("{ONLY}\nchanged: {}", fields.join(", "))));
    }
}

fn deadline(path: &Path<'_>, new: &Tree, old: &Tree, faults: &mut Faults) {
    let at = "spec.activeDeadlineSeconds";
    match (meta::int(new, at), meta::int(old, at)) {
        (Some(new), Some(old)) if new > old => {
            faults.push(Fault::invalid(path, new, "must be less than or equal to previous value"));
        }
        (None, Some(_)) => {
            faults.push(Fault::invalid(path, Tree::Null, "must not update from a positive integer to nil value"));
        }
        _ => {}
    }
}

/// Old tolerations stay; only how long they last may change.
fn tolerations(path: &Path<'_>, new: &Tree, old: &Tree, faults: &mut Faults) {
    fn plain(toleration: &Tree) -> [&str; 4] {
        ["key", "operator", "value", "effect"].map(|field| meta::text(toleration, field))
    }
    let kept: BTreeSet<[&str; 4]> = meta::list(new, "spec.tolerations").iter().map(plain).collect();
    if !meta::list(old, "spec.tolerations").iter().all(|toleration| kept.contains(&plain(toleration))) {
        let words = "existing toleration can not be modified except its tolerationSeconds";
        faults.push(Fault::forbidden(path, words));
    }
}

/// Whether the scheduler does not look at the pod yet: then its nodes may still be narrowed down.
fn is_gated(old: &Tree) -> bool {
    !meta::list(old, "spec.schedulingGates").is_empty()
}

fn node_selector(path: &Path<'_>, new: &Tree, old: &Tree, faults: &mut Faults) {
    let at = "spec.nodeSelector";
    let kept = |(key, value): (&String, &Tree)| meta::map(new, at).is_some_and(|new| new.get(key) == Some(value));
    if !meta::map(old, at).into_iter().flatten().all(kept) {
        let words = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        faults.push(Fault::invalid(path, meta::at(new, at).cloned().unwrap_or_default(), words));
    }
}

/// Any term that matches is enough, so that none may come or go; but each may ask for more.
fn node_affinity(path: &Path<'_>, new: &Tree, old: &Tree, faults: &mut Faults) {
    let at = format!("spec.{TERMS}");
    let new = meta::list(new, &at);
    let old = meta::list(old, &at);
    if !old.is_empty() && new.len() != old.len() {
        let words = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        faults.push(Fault::invalid(path, new.to_vec(), words));
        return;
    }
    for (i, (new, old)) in new.iter().zip(old).enumerate() {
        let lists = ["matchExpressions", "matchFields"].map(|field| (meta::list(new, field), meta::list(old, field)));
        // An empty term matches no node, and more conditions would not make it narrower.
        let was_empty = lists.iter().all(|(_, old)| old.is_empty());
        let is_empty = lists.iter().all(|(new, _)| new.is_empty());
        if (was_empty && !is_empty) || !lists.iter().all(|(new, old)| new.starts_with(old)) {
            let words = "only additions are allowed (no mutations or deletions)";
            faults.push(Fault::invalid(path.index(i), new.clone(), words));
        }
    }
}

/// The new spec with everything that may change put back to what it was: it must be the old spec then.
fn masked(new: &Tree, old: &Tree) -> Tree {
    let mut tree = serde_json::json!({"spec": new.get("spec").cloned().unwrap_or(Tree::Null)});
    for list in ["spec.containers", "spec.initContainers"] {
        let images: Vec<Option<Tree>> = meta::list(old, list).iter().map(|entry| entry.get("image").cloned()).collect();
        for (container, image) in common::entries(&mut tree, list).zip(images) {
            meta::set_or_remove(container, "image", image);
        }
    }
    for field in ["activeDeadlineSeconds", "tolerations"] {
        meta::copy(&mut tree, old, &format!("spec.{field}"));
    }
    let grace = "spec.terminationGracePeriodSeconds";
    if meta::int(old, grace).is_some_and(|old| old < 0) && meta::int(new, grace) == Some(1) {
        meta::copy(&mut tree, old, grace);
    }
    // Gates may be taken away, one after the other.
    let gates = "spec.schedulingGates";
    if meta::list(new, gates).iter().all(|gate| meta::list(old, gates).contains(gate)) {
        meta::copy(&mut tree, old, gates);
    }
    if is_gated(old) {
        meta::copy(&mut tree, old, "spec.nodeSelector");
        meta::copy(&mut tree, old, "spec.affinity.nodeAffinity");
        if meta::map(&tree, "spec.affinity").is_some_and(|map| map.is_empty()) {
            meta::copy(&mut tree, old, "spec.affinity");
        }
    }
    meta::remove(&mut tree, "spec").unwrap_or(Tree::Null)
}

fn changed_fields(new: &Tree, old: &Tree) -> Vec<String> {
    let masked = masked(new, old);
    let empty = serde_json::Map::new();
    let new = masked.as_object().unwrap_or(&empty);
    let old = meta::map(old, "spec").unwrap_or(&empty);
    let names = old.keys().chain(new.keys().filter(|key| !old.contains_key(*key)));
    names.filter(|name| old.get(*name) != new.get(*name)).map(|name| format!("spec.{name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_gated_pod_may_only_be_narrowed_down() {
        let zone = |zone: &str| json!({"key": "zone", "operator": "In", "values": [zone]});
        let terms = |terms: &[&[Tree]]| {
            let terms: Vec<Tree> = terms.iter().map(|all| json!({"matchExpressions": all})).collect();
            let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
            json!({"nodeAffinity": required})
        };
        let gated = |selector: Tree, affinity: Tree| json!({"spec": {"schedulingGates": [{"name": "a"}], "nodeSelector": selector, "affinity": affinity}});
        let free = |selector: Tree| json!({"spec": {"nodeSelector": selector}});
        let a = json!({"a": "1"});
        let b = json!({"b": "2"});
        let ab = json!({"a": "1", "b": "2"});
        let one = terms(&[&[zone("x")]]);
        for (old, new, want) in [
            (gated(a.clone(), Tree::Null), gated(ab.clone(), Tree::Null), ""),
            (gated(a.clone(), Tree::Null), gated(b, Tree::Null), "only additions to spec.nodeSelector"),
            (free(a.clone()), free(ab), "pod updates may not change fields"),
            (json!({"spec": {"schedulingGates": [{"name": "a"}]}}), gated(a.clone(), one.clone()), ""),
            (gated(a.clone(), one.clone()), gated(a.clone(), terms(&[&[zone("x"), zone("y")]])), ""),
            (gated(a.clone(), one.clone()), gated(a.clone(), terms(&[&[zone("y")]])), "only additions are allowed"),
            (gated(a.clone(), one), gated(a.clone(), terms(&[&[zone("x")], &[]])), "no additions/deletions"),
            (gated(a.clone(), terms(&[&[]])), gated(a, terms(&[&[zone("x")]])), "only additions are allowed"),
        ] {
            let mut faults = Faults::new();
            validate(&new, &old, &mut faults);
            let found = faults.iter().map(|fault| fault.to_string()).collect::<Vec<_>>().join("; ");
            assert!(if want.is_empty() { found.is_empty() } else { found.contains(want) }, "{old} {new}: {found}");
        }
    }
}
