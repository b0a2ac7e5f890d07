//! CSIStorageCapacity: a driver's capacity for a StorageClass in one topology segment.

use super::{Column, Kind, Rules, common, plain};
use crate::field::{Fault, Path};
use crate::quantity::Quantity;
use crate::{Tree, meta, selector, validate};

/// CSIStorageCapacity.
pub(super) static CSI_STORAGE_CAPACITY: Kind = Kind::BuiltIn(&Rules {
    group: "storage.k8s.io",
    kind: "CSIStorageCapacity",
    plural: "csistoragecapacities",
    schema: "io.k8s.api.storage.v1.CSIStorageCapacity",
    allow_unconditional_update: false,
    default: |tree| {
        for field in ["capacity", "maximumVolumeSize"] {
            meta::at_mut(tree, field).into_iter().for_each(common::canonical_value);
        }
    },
    validate: |tree, faults| {
        selector::validate(&Path::root("nodeTopology"), &tree["nodeTopology"], faults);
        let class = meta::text(tree, "storageClassName");
        validate::push_all(&Path::root("storageClassName"), class, validate::dns1123_subdomain(class), faults);
        let capacity = meta::at(tree, "capacity");
        if let Some(value) =
            capacity.filter(|value| Quantity::from_tree(value).is_some_and(|amount| amount.is_negative()))
        {
            faults.push(Fault::invalid("capacity", value.clone(), "must be greater than or equal to 0"));
        }
    },
    validate_update: |new, old, faults| {
        for field in ["nodeTopology", "storageClassName"] {
            if new.get(field) != old.get(field) {
                let value = new.get(field).cloned().unwrap_or_default();
                faults.push(Fault::invalid(field, value, "field is immutable"));
            }
        }
    },
    columns: &[
        Column::name(),
        Column::new("StorageClassName", "The class of the volumes."),
        Column::new("Capacity", "The available capacity."),
    ],
    cells: |tree, _| {
        let capacity = meta::at(tree, "capacity").and_then(Tree::as_str).unwrap_or("<unset>");
        vec![meta::name(tree).into(), meta::text(tree, "storageClassName").into(), capacity.into()]
    },
    ..plain()
});
