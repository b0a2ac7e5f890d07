//! The `resize` subresource, which changes the CPU and memory of a running Pod and of its containers.

use std::collections::BTreeSet;

use super::defaults::qos_class;
use crate::field::{Fault, Faults, Path};
use crate::kinds::common::{entries, restore};
use crate::{Tree, meta, validate};

/// What may be asked for in another amount.
const RESIZABLE: [&str; 2] = ["cpu", "memory"];
/// How a container takes it.
const POLICIES: [&str; 2] = ["NotRequired", "RestartContainer"];
const LISTS: [&str; 2] = ["containers", "initContainers"];

/// The faults of what a container says of its restarts for other resources.
pub(super) fn policies(path: &Path<'_>, container: &Tree, spec: &Tree, faults: &mut Faults) {
    let path = path.field("resizePolicy");
    let mut named = BTreeSet::new();
    for (i, entry) in meta::list(container, "resizePolicy").iter().enumerate() {
        let resource = meta::text(entry, "resourceName");
        if !named.insert(resource) {
            faults.push(Fault::duplicate(path.index(i), resource));
        }
        validate::required_one_of(&path, meta::text(entry, "resourceName"), &RESIZABLE, faults);
        validate::required_one_of(&path, meta::text(entry, "restartPolicy"), &POLICIES, faults);
        let policy = meta::text(entry, "restartPolicy");
        if meta::text(spec, "restartPolicy") == "Never" && policy != "NotRequired" {
            let words = "must be 'NotRequired' when `restartPolicy` is 'Never'";
            faults.push(Fault::invalid(path, policy, words));
        }
    }
}

/// The pod with other resources of its containers, and otherwise as it was. Other containers are left for
/// [`validate_update`] to refuse.
pub(super) fn prepare(new: &mut Tree, old: &Tree) {
    let names = |pod: &Tree, list: &str| -> Vec<String> {
        meta::list(pod, list).iter().map(|container| meta::text(container, "name").to_owned()).collect()
    };
    let mut resized = old.clone();
    for list in LISTS.map(|list| format!("spec.{list}")) {
        if names(new, &list) != names(old, &list) {
            return;
        }
        for (container, wanted) in entries(&mut resized, &list).zip(meta::list(new, &list)) {
            restore(container, wanted, "resources");
            restore(container, wanted, "resizePolicy");
        }
    }
    restore(&mut resized["spec"], &new["spec"], "resources");
    meta::set_resource_version(&mut resized, meta::resource_version(new));
    *new = resized;
}

/// The faults of an update by this door, in upstream's words.
pub(super) fn validate_update(new: &Tree, old: &Tree, faults: &mut Faults) {
    let spec = Path::root("spec");
    pod_resources(&new["spec"], &old["spec"], faults);
    let class = qos_class(old);
    if qos_class(new) != class {
        faults.push(Fault::invalid(spec, class, "Pod QOS Class may not change as a result of resizing"));
    }
    for list in LISTS {
        let path = spec.field(list);
        let now = meta::list(new, &format!("spec.{list}"));
        let before = meta::list(old, &format!("spec.{list}"));
        if now.len() != before.len() {
            faults.push(Fault::forbidden(path, format!("{list} may not be added or removed on resize")));
            continue;
        }
        for (i, (now, before)) in now.iter().zip(before).enumerate() {
            container(&path.index(i), now, before, list, faults);
        }
    }
}

/// Validates the change of a Pod's own resources; both trees are specs.
fn pod_resources(new: &Tree, old: &Tree, faults: &mut Faults) {
    let spec = Path::root("spec");
    let path = spec.field("resources");
    if meta::at(old, "resources").is_some() && meta::at(new, "resources").is_none() {
        return faults.push(Fault::forbidden(path, "pod-level resources cannot be removed"));
    }
    // Only a Pod that started with them reports what it was granted. For another, the scheduler would count the request.
    if meta::at(old, "resources").is_none() && meta::at(new, "resources").is_some() {
        return faults.push(Fault::forbidden(path, "pod-level resources cannot be added to an existing Pod"));
    }
    for map in reduced(new, old) {
        faults.push(Fault::forbidden(path.field(map), format!("pod-level resource {map} cannot be removed")));
    }
    let fixed = |spec: &Tree| meta::map(&settled(spec), "resources").cloned().unwrap_or_default();
    if fixed(new) != fixed(old) {
        faults.push(Fault::forbidden(spec, "only cpu and memory resources are mutable at pod-level"));
    }
}

/// Returns those of `requests` and `limits` that have lost a resource.
fn reduced(new: &Tree, old: &Tree) -> impl Iterator<Item = &'static str> {
    ["requests", "limits"].into_iter().filter(move |map| {
        let at = format!("resources.{map}");
        let is_there = |name: &String| meta::map(new, &at).is_some_and(|there| there.contains_key(name));
        !meta::map(old, &at).into_iter().flatten().all(|(name, _)| is_there(name))
    })
}

fn container(path: &Path<'_>, new: &Tree, old: &Tree, list: &str, faults: &mut Faults) {
    if meta::text(new, "name") != meta::text(old, "name") {
        let words = format!("{list} may not be renamed or reordered on resize");
        faults.push(Fault::forbidden(path.field("name"), words));
        return;
    }
    let is_init = list == "initContainers";
    let is_sidecar = meta::text(old, "restartPolicy") == "Always";
    let spec = Path::root("spec");
    if is_init && !is_sidecar {
        if new != old {
            faults.push(Fault::forbidden(spec, "resources for non-sidecar init containers are immutable"));
        }
        return;
    }
    let path = path.field("resources");
    for map in reduced(new, old) {
        faults.push(Fault::forbidden(path.field(map), format!("resource {map} cannot be removed")));
    }
    if settled(new) != settled(old) {
        let whose = if is_sidecar && is_init { " for sidecar containers" } else { "" };
        faults.push(Fault::forbidden(spec, format!("only cpu and memory resources{whose} are mutable")));
    }
}

/// What of a container has to stay.
fn settled(container: &Tree) -> Tree {
    let mut container = container.clone();
    for map in ["resources.requests", "resources.limits"] {
        for name in RESIZABLE {
            meta::remove(&mut container, &format!("{map}.{name}"));
        }
        if meta::map(&container, map).is_some_and(|map| map.is_empty()) {
            meta::remove(&mut container, map);
        }
    }
    container
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn policies_say_whether_a_container_is_restarted_for_each_resource() {
        let policy = |resource: &str, policy: &str| json!({"resourceName": resource, "restartPolicy": policy});
        for (pods, list, wanted) in [
            ("Always", json!([policy("cpu", "NotRequired"), policy("memory", "RestartContainer")]), vec![]),
            ("Never", json!([policy("cpu", "NotRequired")]), vec![]),
            (
                "Never",
                json!([policy("cpu", "RestartContainer")]),
                vec![
                    "c.resizePolicy: Invalid value: \"RestartContainer\": must be 'NotRequired' when `restartPolicy` is 'Never'",
                ],
            ),
            (
                "Always",
                json!([policy("cpu", "NotRequired"), policy("cpu", "NotRequired")]),
                vec!["c.resizePolicy[1]: Duplicate value: \"cpu\""],
            ),
            (
                "Always",
                json!([policy("pods", "")]),
                vec![
                    "c.resizePolicy: Unsupported value: \"pods\": supported values: \"cpu\", \"memory\"",
                    "c.resizePolicy: Required value",
                ],
            ),
        ] {
            let mut faults = Faults::new();
            let container = json!({"resizePolicy": list});
            policies(&Path::root("c"), &container, &json!({"restartPolicy": pods}), &mut faults);
            let found: Vec<String> = faults.iter().map(|fault| format!("{}: {}", fault.path, fault.body())).collect();
            assert_eq!(found, wanted, "{container}");
        }
    }
}
