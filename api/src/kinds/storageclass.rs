//! StorageClass: parameters for provisioning volumes.

use super::{Column, Kind, Rules, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// Annotations that make a class the one of claims that name none.
const IS_DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
const MODES: &[&str] = &["Immediate", "WaitForFirstConsumer"];

/// StorageClass.
pub(super) static STORAGE_CLASS: Kind = Kind::BuiltIn(&Rules {
    group: "storage.k8s.io",
    kind: "StorageClass",
    plural: "storageclasses",
    short_names: &["sc"],
    namespaced: false,
    schema: "io.k8s.api.storage.v1.StorageClass",
    returns_deleted: true,
    default: |tree| {
        common::set_text(tree, "reclaimPolicy", "Delete");
        common::set_text(tree, "volumeBindingMode", "Immediate");
    },
    validate: validate_class,
    validate_update,
    warnings,
    columns: &[
        Column::name(),
        Column::new("Provisioner", "The provisioner for volumes of this class."),
        Column::new("ReclaimPolicy", "The reclaim policy for volumes of this class."),
        Column::new("VolumeBindingMode", "The volume binding mode."),
        Column::new("AllowVolumeExpansion", "Whether volumes may be expanded."),
        Column::age(),
    ],
    cells: |tree, now| {
        let default = if is_default(tree) { " (default)" } else { "" };
        let or = |field: &str, other: &str| -> Tree {
            let text = meta::text(tree, field);
            if text.is_empty() { other } else { text }.into()
        };
        vec![
            format!("{}{default}", meta::name(tree)).into(),
            meta::text(tree, "provisioner").into(),
            or("reclaimPolicy", "Delete"),
            or("volumeBindingMode", "Immediate"),
            meta::truth(tree, "allowVolumeExpansion").into(),
            crate::table::age(tree, now),
        ]
    },
    ..plain()
});

/// Whether a class is the one of claims that name none.
pub fn is_default(class: &Tree) -> bool {
    IS_DEFAULT.iter().any(|name| meta::annotation(class, name) == Some("true"))
}

/// Who makes volumes of a class.
pub(super) fn provisioner(path: &Path<'_>, name: &str, faults: &mut Faults) {
    if name.is_empty() {
        faults.push(Fault::required(path, ""));
    } else {
        validate::push_all(path, name, validate::qualified_name(&name.to_lowercase()), faults);
    }
}

/// Warns about parameters that the built-in provisioner does not understand.
fn warnings(class: &Tree) -> Vec<String> {
    let warning = |(key, value): (&str, &str)| match (key, value) {
        ("enforceSize", "true" | "false") => None,
        ("enforceSize", _) => Some("parameters.enforceSize: any value but \"false\" enforces the size".to_owned()),
        _ => Some(format!("parameters.{key}: ignored; the only parameter of dhow.dev/local is enforceSize")),
    };
    let is_local = meta::text(class, "provisioner") == "dhow.dev/local";
    meta::texts(class, "parameters").filter(|_| is_local).filter_map(warning).collect()
}

fn validate_class(tree: &Tree, faults: &mut Faults) {
    provisioner(&Path::root("provisioner"), meta::text(tree, "provisioner"), faults);
    let policy = meta::text(tree, "reclaimPolicy");
    validate::one_of(&Path::root("reclaimPolicy"), policy, &["Delete", "Retain"], faults);
    validate::one_of(&Path::root("volumeBindingMode"), meta::text(tree, "volumeBindingMode"), MODES, faults);
}

fn validate_update(new: &Tree, old: &Tree, faults: &mut Faults) {
    for (field, words) in [
        ("parameters", "updates to parameters are forbidden."),
        ("provisioner", "updates to provisioner are forbidden."),
        ("reclaimPolicy", "updates to reclaimPolicy are forbidden."),
    ] {
        if meta::at(new, field) != meta::at(old, field) {
            faults.push(Fault::forbidden(field, words));
        }
    }
    let mode = "volumeBindingMode";
    validate::immutable(&Path::root(mode), meta::at(new, mode), meta::at(old, mode), faults);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn unknown_parameters_of_the_local_provisioner_get_a_warning() {
        for (provisioner, key, value, want) in [
            ("dhow.dev/local", "enforceSize", "true", 0),
            ("dhow.dev/local", "enforceSize", "no", 1),
            ("dhow.dev/local", "enforcesize", "true", 1),
            ("example.com/other", "type", "ssd", 0),
        ] {
            let class = json!({"provisioner": provisioner, "parameters": {key: value}});
            assert_eq!(warnings(&class).len(), want, "{class}");
        }
    }
}
