//! DeviceTaintRule: a taint on the devices that a selector matches.

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::Path;
use crate::{meta, table, validate};

/// DeviceTaintRule.
pub(super) static DEVICE_TAINT_RULE: Kind = Kind::BuiltIn(&Rules {
    group: "resource.k8s.io",
    kind: "DeviceTaintRule",
    plural: "devicetaintrules",
    namespaced: false,
    schema: "io.k8s.api.resource.v1.DeviceTaintRule",
    subresources: &[Subresource::Status],
    has_generation: true,
    returns_deleted: true,
    prepare_create: common::begin,
    prepare_update: common::keep_status,
    validate: |tree, faults| {
        let [key, value, effect] = TAINT.map(|path| (Path::root(path), meta::text(tree, path)));
        validate::required_name(&key.0, key.1, validate::qualified_name, faults);
        validate::push_all(&value.0, value.1, validate::label_value(value.1), faults);
        validate::required_one_of(&effect.0, effect.1, &["NoExecute", "NoSchedule", "None"], faults);
    },
    validate_status: common::conditions,
    columns: &[
        Column::name(),
        Column::new("Key", "The taint's key."),
        Column::new("Value", "The taint's value."),
        Column::new("Effect", "The taint's effect."),
        Column::age(),
    ],
    cells: |tree, now| {
        let [key, value, effect] = TAINT.map(|path| meta::text(tree, path).into());
        vec![meta::name(tree).into(), key, value, effect, table::age(tree, now)]
    },
    ..plain()
});

const TAINT: [&str; 3] = ["spec.taint.key", "spec.taint.value", "spec.taint.effect"];
