//! Rules that workload kinds share: replicas, a selector and a Pod template.

use super::{common, pod};
use crate::field::{Fault, Faults, Path, quote};
use crate::selector::{self, LabelSelector};
use crate::{Tree, meta, validate};

/// Finds the faults of `spec.replicas` and `spec.selector`.
pub(super) fn replicas_and_selector(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    validate::not_negative(&path.field("replicas"), meta::int(tree, "spec.replicas"), faults);
    selector(path, tree, "deployment", faults);
}

/// Finds the faults of `spec.selector`; `owner` is the kind's name in lower case.
pub(super) fn selector(path: &Path<'_>, tree: &Tree, owner: &str, faults: &mut Faults) {
    let at = path.field("selector");
    let Some(tree) = meta::at(tree, "spec.selector") else {
        faults.push(Fault::required(at, ""));
        return;
    };
    selector::validate(&at, tree, faults);
    if LabelSelector::from_tree(tree).is_ok_and(|selector| selector.is_everything()) {
        faults.push(Fault::invalid(at, tree.clone(), format!("empty selector is invalid for {owner}")));
    }
}

/// Finds the faults of `spec.template`, which must make pods that the selector finds and that run for ever. `owner` is the
/// kind's name.
pub(super) fn template(path: &Path<'_>, tree: &Tree, owner: &str, faults: &mut Faults) {
    let template = meta::at(tree, "spec.template").unwrap_or(&Tree::Null);
    selected(path, tree, template, faults);
    pod::template(path, template, faults);
    check_long_running(path, template, owner, faults);
}

/// Finds out whether the selector finds the pods of the template.
pub(super) fn selected(path: &Path<'_>, tree: &Tree, template: &Tree, faults: &mut Faults) {
    let selector = meta::at(tree, "spec.selector").unwrap_or(&Tree::Null);
    if let Ok(selector) = LabelSelector::from_tree(selector)
        && !selector.is_everything()
        && !selector.matches_tree(template)
    {
        let labels = meta::at(template, "metadata.labels").cloned().unwrap_or(Tree::Null);
        let words = "`selector` does not match template `labels`";
        faults.push(Fault::invalid(path.field("metadata.labels"), labels, words));
    }
}

/// Refuses templates whose Pods end by themselves, or that only a DaemonSet supports.
pub(super) fn check_long_running(path: &Path<'_>, template: &Tree, owner: &str, faults: &mut Faults) {
    if owner != "DaemonSet" {
        pod::per_device::refuse(path, template, faults);
    }
    let restart = meta::text(template, "spec.restartPolicy");
    if !restart.is_empty() && restart != "Always" {
        faults.push(Fault::not_supported(path.field("spec.restartPolicy"), restart, &["Always"]));
    }
    if meta::at(template, "spec.activeDeadlineSeconds").is_some() {
        let words = format!("activeDeadlineSeconds in {owner} is not Supported");
        faults.push(Fault::forbidden(path.field("spec.activeDeadlineSeconds"), words));
    }
}

/// What to tell whoever writes the template.
pub(super) fn warnings(tree: &Tree) -> Vec<String> {
    warnings_at(tree, "spec.template")
}

/// The same for a template at another place.
pub(super) fn warnings_at(tree: &Tree, path: &str) -> Vec<String> {
    let template = meta::at(tree, path).unwrap_or(&Tree::Null);
    let path = Path::root(path);
    let mut words = pod::annotations::misplaced(tree, &path);
    words.extend(pod::warnings::of(&path.field("metadata"), &path.field("spec"), template));
    words
}

/// By which a workload lets the requests of its containers follow their use.
pub const VERTICAL_SCALING: &str = "dhow.dev/vertical-scaling";
/// What it says there. Anything else counts as the first.
const VERTICAL_SCALING_MODES: [&str; 3] = ["off", "initial", "in-place"];

/// The same for the kinds whose containers' requests may follow their use.
pub(super) fn scaled_warnings(tree: &Tree) -> Vec<String> {
    let mode = meta::annotation(tree, VERTICAL_SCALING).filter(|mode| !VERTICAL_SCALING_MODES.contains(mode));
    let path = Path::root("metadata.annotations");
    let tell = |mode| {
        let mode = quote(mode);
        let known = VERTICAL_SCALING_MODES.join(", ");
        format!("{}: unknown value {mode} is treated as off; known values are {known}", path.key(VERTICAL_SCALING))
    };
    mode.map(tell).into_iter().chain(warnings(tree)).collect()
}

/// What to tell whoever gives a name that pods and their host names begin with.
pub(super) fn name_warnings(tree: &Tree) -> Vec<String> {
    let faults = validate::dns1123_label(meta::name(tree));
    let words = "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS \
                 label is recommended";
    if faults.is_empty() { Vec::new() } else { vec![format!("{words}: [{}]", faults.join(" "))] }
}

/// A rolling update's share: a number or a percentage up to 100 %, whose number this gives.
pub(super) fn share(path: &Path<'_>, value: Option<&Tree>, faults: &mut Faults) -> i64 {
    let number = common::int_or_percent(path, value, faults);
    if let (Some(Tree::String(text)), Some(101..)) = (value, number) {
        faults.push(Fault::invalid(path, text.as_str(), "must not be greater than 100%"));
    }
    number.unwrap_or(0)
}

/// The selector may not change: pods would be lost from sight.
pub(super) fn selector_is_kept(new: &Tree, old: &Tree, faults: &mut Faults) {
    let at = "spec.selector";
    validate::immutable(&Path::root(at), meta::at(new, at), meta::at(old, at), faults);
}

/// The wide cells: containers, images, selector.
pub(super) fn template_cells(tree: &Tree) -> [Tree; 3] {
    let [names, images] = container_cells(tree, "spec.template");
    [names, images, selector_cell(tree, "spec.selector")]
}

/// The names and the images of the containers in the template at `path`.
pub(super) fn container_cells(tree: &Tree, path: &str) -> [Tree; 2] {
    let containers = meta::list(tree, &format!("{path}.spec.containers"));
    let join = |field| containers.iter().map(|entry| meta::text(entry, field)).collect::<Vec<_>>().join(",");
    ["name", "image"].map(|field| join(field).into())
}

/// A selector in one line.
pub(super) fn selector_cell(tree: &Tree, path: &str) -> Tree {
    match LabelSelector::from_tree(meta::at(tree, path).unwrap_or(&Tree::Null)) {
        Ok(selector) => match selector.to_string().as_str() {
            "" => "<none>".into(),
            text => text.into(),
        },
        Err(_) => "<error>".into(),
    }
}

/// Labels in one line.
pub(super) fn labels_cell(tree: &Tree, path: &str) -> Tree {
    let labels: Vec<String> = meta::texts(tree, path).map(|(key, value)| format!("{key}={value}")).collect();
    if labels.is_empty() { "<none>".into() } else { labels.join(",").into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_unknown_way_of_scaling_is_told_of() {
        let unknown = "metadata.annotations[dhow.dev/vertical-scaling]: unknown value \"nonsense\" is treated as off; known values are \
                       off, initial, in-place";
        for (mode, want) in [("off", None), ("initial", None), ("in-place", None), ("nonsense", Some(unknown))] {
            let tree = json!({"metadata": {"annotations": {VERTICAL_SCALING: mode}}});
            for kind in ["deployments", "daemonsets", "statefulsets"] {
                let kinds = crate::kinds::Kinds::built_in();
                let kind = kinds.by_group_resource(&format!("{kind}.apps")).unwrap();
                assert_eq!(kind.warnings(&tree, None), Vec::from_iter(want), "{mode}");
            }
        }
    }
}
