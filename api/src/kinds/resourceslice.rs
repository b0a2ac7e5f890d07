//! ResourceSlice: devices that a driver offers.

use std::collections::BTreeSet;

use super::{Column, Kind, Rules, common, csinode, plain};
use crate::field::{Fault, Path};
use crate::{meta, validate};

/// The fields of which exactly one says from where the devices can be reached.
const PLACES: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];

/// ResourceSlice.
pub(super) static RESOURCE_SLICE: Kind = Kind::BuiltIn(&Rules {
    group: "resource.k8s.io",
    kind: "ResourceSlice",
    plural: "resourceslices",
    namespaced: false,
    schema: "io.k8s.api.resource.v1.ResourceSlice",
    has_generation: true,
    returns_deleted: true,
    prepare_create: |tree| meta::set_generation(tree, 1),
    prepare_update: common::keep_status,
    validate: |tree, faults| {
        let path = Path::root("spec");
        csinode::driver_name(&path.field("driver"), meta::text(tree, "spec.driver"), faults);
        if meta::text(tree, "spec.pool.name").is_empty() {
            faults.push(Fault::required(path.field("pool").field("name"), ""));
        }
        let places = PLACES.iter().filter(|place| meta::at(tree, &format!("spec.{place}")).is_some()).count();
        if places != 1 {
            let words = format!("exactly one of {} is required", PLACES.map(|place| format!("`{place}`")).join(", "));
            faults.push(Fault::required(path, words));
        }
        let path = path.field("devices");
        let mut names = BTreeSet::new();
        for (i, device) in meta::list(tree, "spec.devices").iter().enumerate() {
            let entry = path.index(i);
            let name = meta::text(device, "name");
            let path = entry.field("name");
            validate::push_all(&path, name, validate::dns1123_label(name), faults);
            if !names.insert(name) {
                faults.push(Fault::duplicate(path, name));
            }
        }
    },
    validate_update: |new, old, faults| {
        for field in ["spec.driver", "spec.pool.name", "spec.nodeName"] {
            validate::immutable(&Path::root(field), meta::at(new, field), meta::at(old, field), faults);
        }
    },
    columns: &[
        Column::name(),
        Column::new("Node", "The node that has the devices."),
        Column::new("Driver", "The driver that provides the devices."),
        Column::new("Pool", "The pool that the devices belong to."),
        Column::age(),
    ],
    cells: |tree, now| {
        let text = |path: &str| meta::text(tree, path).into();
        let node = match meta::text(tree, "spec.nodeName") {
            "" => "<unset>".into(),
            name => name.into(),
        };
        let age = crate::table::age(tree, now);
        vec![meta::name(tree).into(), node, text("spec.driver"), text("spec.pool.name"), age]
    },
    field_labels: &["spec.nodeName", "spec.driver"],
    fields: |tree| ["spec.nodeName", "spec.driver"].map(|path| (path, meta::text(tree, path).to_owned())).into(),
    ..plain()
});
