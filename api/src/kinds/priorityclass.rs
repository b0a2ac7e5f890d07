//! PriorityClass: a scheduling priority for Pods.

use super::{Column, Kind, Rules, common, plain};
use crate::field::{Fault, Path};
use crate::{Tree, meta, validate};

/// What the names of the cluster's own classes begin with.
const SYSTEM_PREFIX: &str = "system-";
/// The highest priority that others can have.
const VALUE_MAX: i64 = 1_000_000_000;

/// The classes that every cluster has, with their values and descriptions.
pub const SYSTEM_CLASSES: [(&str, i64, &str); 2] = [
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
];

/// PriorityClass.
pub(super) static PRIORITY_CLASS: Kind = Kind::BuiltIn(&Rules {
    group: "scheduling.k8s.io",
    kind: "PriorityClass",
    plural: "priorityclasses",
    short_names: &["pc"],
    namespaced: false,
    schema: "io.k8s.api.scheduling.v1.PriorityClass",
    keeps: |name| {
        let is_system = SYSTEM_CLASSES.iter().any(|(system, ..)| *system == name);
        is_system.then_some("this is a system priority class and cannot be deleted")
    },
    default: |tree| common::set_text(tree, "preemptionPolicy", "PreemptLowerPriority"),
    prepare_create: |tree| meta::set_generation(tree, 1),
    prepare_update: |new, old| meta::set_generation(new, meta::generation(old)),
    validate: |tree, faults| {
        let name = meta::name(tree);
        let value = meta::int(tree, "value").unwrap_or(0);
        if name.starts_with(SYSTEM_PREFIX) {
            let system = SYSTEM_CLASSES.iter().find(|(system, ..)| *system == name);
            let why = match system {
                None => format!("{name} is not a known system priority class"),
                Some((_, known, _)) if *known != value => format!("value of {name} PriorityClass must be {known}"),
                Some(_) if meta::truth(tree, "globalDefault") => {
                    format!("globalDefault of {name} PriorityClass must be false")
                }
                Some(_) => return,
            };
            let words = format!(
                "priority class names with '{SYSTEM_PREFIX}' prefix are reserved for system use only. error: {why}"
            );
            faults.push(Fault::forbidden("metadata.name", words));
        } else if value > VALUE_MAX {
            let words = format!("maximum allowed value of a user defined priority is {VALUE_MAX}");
            faults.push(Fault::forbidden("value", words));
        }
        let policy = meta::text(tree, "preemptionPolicy");
        let supported = &["Never", "PreemptLowerPriority"];
        validate::one_of(&Path::root("preemptionPolicy"), policy, supported, faults);
    },
    validate_update: |new, old, faults| {
        if meta::int(new, "value").unwrap_or(0) != meta::int(old, "value").unwrap_or(0) {
            faults.push(Fault::forbidden("value", "may not be changed in an update."));
        }
        let policy = "preemptionPolicy";
        validate::immutable(&Path::root(policy), new.get(policy), old.get(policy), faults);
    },
    columns: &[
        Column::name(),
        Column::new("Value", "The priority; Pods with a higher value are scheduled first.").integer(),
        Column::new("Global-Default", "Whether this is the default for Pods without a class.").boolean(),
        Column::age(),
        Column::new("PreemptionPolicy", "Whether Pods of this class may preempt others."),
    ],
    cells: |tree, now| {
        vec![
            meta::name(tree).into(),
            meta::int(tree, "value").unwrap_or(0).into(),
            meta::truth(tree, "globalDefault").into(),
            crate::table::age(tree, now),
            meta::text(tree, "preemptionPolicy").into(),
        ]
    },
    ..plain()
});

/// The cluster's own classes as objects.
pub fn system_classes() -> impl Iterator<Item = Tree> {
    SYSTEM_CLASSES.iter().map(|(name, value, description)| {
        serde_json::json!({
            "apiVersion": "scheduling.k8s.io/v1",
            "kind": "PriorityClass",
            "metadata": {"name": name},
            "value": value,
            "description": description,
        })
    })
}
