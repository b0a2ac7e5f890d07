//! ReplicaSet: a number of identical Pods.

use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, plain, pod, workload};
use crate::field::{Faults, Path};
use crate::{Tree, meta, validate};

pub(super) const COLUMNS: &[Column<'static>] = &[
    Column::name(),
    Column::new("Desired", "The desired number of Pods.").integer(),
    Column::new("Current", "The current number of Pods.").integer(),
    Column::new("Ready", "The number of ready Pods.").integer(),
    Column::age(),
    Column::new("Containers", "The names of the containers in the template.").wide(),
    Column::new("Images", "The images in the template.").wide(),
    Column::new("Selector", "The label selector for the Pods.").wide(),
];

/// ReplicaSet.
pub(super) static REPLICA_SET: Kind = Kind::BuiltIn(&Rules {
    group: "apps",
    kind: "ReplicaSet",
    plural: "replicasets",
    short_names: &["rs"],
    categories: &["all"],
    schema: "io.k8s.api.apps.v1.ReplicaSet",
    subresources: &[Subresource::Scale, Subresource::Status],
    has_generation: true,
    default: |tree| {
        meta::set_default(tree, "spec.replicas", 1);
        pod::defaults::template(tree);
    },
    prepare_create: |tree| {
        common::begin(tree);
        meta::set(tree, "status", json!({"replicas": 0}));
    },
    prepare_update: common::keep_status,
    validate: validate_spec,
    warnings: workload::warnings,
    validate_update: workload::selector_is_kept,
    columns: COLUMNS,
    cells: |tree, now| {
        let count = |field: &str| meta::int(tree, field).unwrap_or(0);
        let mut cells = vec![
            meta::name(tree).into(),
            count("spec.replicas").into(),
            count("status.replicas").into(),
            count("status.readyReplicas").into(),
            crate::table::age(tree, now),
        ];
        cells.extend(workload::template_cells(tree));
        cells
    },
    field_labels: &["status.replicas"],
    fields: |tree| vec![("status.replicas", meta::int(tree, "status.replicas").unwrap_or(0).to_string())],
    ..plain()
});

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    workload::replicas_and_selector(&path, tree, faults);
    let min_ready = meta::int(tree, "spec.minReadySeconds");
    validate::not_negative(&path.field("minReadySeconds"), min_ready, faults);
    workload::template(&path.field("template"), tree, "ReplicaSet", faults);
}
