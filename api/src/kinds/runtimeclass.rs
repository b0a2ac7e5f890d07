//! RuntimeClass: a container runtime and its overhead.

use std::collections::BTreeSet;

use super::{Column, Kind, Rules, common, plain, pod};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// RuntimeClass.
pub(super) static RUNTIME_CLASS: Kind = Kind::BuiltIn(&Rules {
    group: "node.k8s.io",
    kind: "RuntimeClass",
    plural: "runtimeclasses",
    namespaced: false,
    schema: "io.k8s.api.node.v1.RuntimeClass",
    allow_unconditional_update: false,
    allow_create_on_update: true,
    default: |tree| common::canonical(tree, "overhead.podFixed"),
    validate: validate_class,
    validate_update: |new, old, faults| {
        validate::immutable(&Path::root("handler"), new.get("handler"), old.get("handler"), faults);
    },
    columns: &[Column::name(), Column::new("Handler", "The runtime handler."), Column::age()],
    cells: |tree, now| vec![meta::name(tree).into(), meta::text(tree, "handler").into(), crate::table::age(tree, now)],
    ..plain()
});

fn validate_class(tree: &Tree, faults: &mut Faults) {
    validate::required_name(&Path::root("handler"), meta::text(tree, "handler"), validate::dns1123_label, faults);
    pod::amounts(&Path::root("overhead"), meta::map(tree, "overhead.podFixed"), faults);
    let Some(scheduling) = meta::at(tree, "scheduling") else { return };
    let path = Path::root("scheduling");
    validate::labels(&path.field("nodeSelector"), meta::at(scheduling, "nodeSelector"), faults);
    pod::tolerations(&path.field("tolerations"), scheduling, faults);
    let mut seen = BTreeSet::new();
    for (i, toleration) in meta::list(scheduling, "tolerations").iter().enumerate() {
        if !seen.insert(["key", "operator", "value", "effect"].map(|field| meta::text(toleration, field))) {
            faults.push(Fault::duplicate(path.field("tolerations").index(i), toleration.clone()));
        }
    }
}
