//! DeviceClass: a named category of devices.

use super::{Kind, Rules, common, plain};
use crate::field::{Fault, Path};
use crate::meta;

/// DeviceClass.
pub(super) static DEVICE_CLASS: Kind = Kind::BuiltIn(&Rules {
    group: "resource.k8s.io",
    kind: "DeviceClass",
    plural: "deviceclasses",
    namespaced: false,
    schema: "io.k8s.api.resource.v1.DeviceClass",
    has_generation: true,
    returns_deleted: true,
    prepare_create: |tree| meta::set_generation(tree, 1),
    prepare_update: common::keep_status,
    validate: |tree, faults| {
        let path = Path::root("spec.selectors");
        for (i, selector) in meta::list(tree, "spec.selectors").iter().enumerate() {
            if meta::text(selector, "cel.expression").is_empty() {
                faults.push(Fault::required(path.index(i).field("cel").field("expression"), ""));
            }
        }
    },
    ..plain()
});
