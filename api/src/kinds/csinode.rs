//! CSINode: the storage drivers on a node.

use std::collections::BTreeSet;

use super::{Column, Kind, Rules, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// The longest name that a driver may have for a node.
const NODE_ID_MAX: usize = 256;
/// The longest name of a driver.
const DRIVER_NAME_MAX: usize = 63;

/// CSINode.
pub(super) static CSI_NODE: Kind = Kind::BuiltIn(&Rules {
    group: "storage.k8s.io",
    kind: "CSINode",
    plural: "csinodes",
    namespaced: false,
    schema: "io.k8s.api.storage.v1.CSINode",
    allow_unconditional_update: false,
    returns_deleted: true,
    validate: |tree, faults| {
        let path = Path::root("spec.drivers");
        let mut names = BTreeSet::new();
        for (i, one) in meta::list(tree, "spec.drivers").iter().enumerate() {
            driver(&path.index(i), one, faults);
            let name = meta::text(one, "name");
            if !names.insert(name) {
                faults.push(Fault::duplicate(path.index(i).field("name"), name));
            }
        }
    },
    validate_update: |new, old, faults| {
        let fixed = |driver: &Tree| {
            let mut driver = driver.clone();
            meta::remove(&mut driver, "allocatable");
            driver
        };
        let before = meta::list(old, "spec.drivers");
        for driver in meta::list(new, "spec.drivers") {
            let same = before.iter().find(|old| meta::text(old, "name") == meta::text(driver, "name"));
            if let Some(old) = same {
                validate::immutable(&Path::root("spec.drivers"), Some(&fixed(driver)), Some(&fixed(old)), faults);
            }
        }
    },
    columns: &[Column::name(), Column::new("Drivers", "The number of drivers on the node.").integer(), Column::age()],
    cells: |tree, now| {
        vec![meta::name(tree).into(), meta::list(tree, "spec.drivers").len().into(), crate::table::age(tree, now)]
    },
    ..plain()
});

/// The name of a driver.
pub(super) fn driver_name(path: &Path<'_>, name: &str, faults: &mut Faults) {
    if name.is_empty() {
        faults.push(Fault::required(path, ""));
    }
    if name.len() > DRIVER_NAME_MAX {
        faults.push(Fault::too_long(path, DRIVER_NAME_MAX));
    }
    if !name.is_empty() {
        validate::push_all(path, name, validate::dns1123_subdomain(&name.to_lowercase()), faults);
    }
}

fn driver(path: &Path<'_>, driver: &Tree, faults: &mut Faults) {
    driver_name(&path.field("name"), meta::text(driver, "name"), faults);
    match meta::text(driver, "nodeID") {
        "" => faults.push(Fault::required(path.field("nodeID"), "")),
        id if id.len() > NODE_ID_MAX => {
            let words = format!("must be {NODE_ID_MAX} characters or less");
            faults.push(Fault::invalid(path.field("nodeID"), id, words));
        }
        _ => {}
    }
    validate::not_negative(&path.field("allocatable.count"), meta::int(driver, "allocatable.count"), faults);
    let mut keys = BTreeSet::new();
    for key in meta::strings(driver, "topologyKeys") {
        if !keys.insert(key) {
            faults.push(Fault::duplicate(path, key));
        }
        validate::push_all(path, key, validate::qualified_name(key), faults);
    }
}
