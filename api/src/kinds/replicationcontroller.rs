//! ReplicationController: the predecessor of ReplicaSet and Deployment.

use serde_json::json;

use super::{Kind, Rules, Subresource, common, plain, pod, replicaset, workload};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// ReplicationController.
pub(super) static REPLICATION_CONTROLLER: Kind = Kind::BuiltIn(&Rules {
    kind: "ReplicationController",
    plural: "replicationcontrollers",
    short_names: &["rc"],
    categories: &["all"],
    schema: "io.k8s.api.core.v1.ReplicationController",
    subresources: &[Subresource::Scale, Subresource::Status],
    has_generation: true,
    orphans: true,
    default: |tree| {
        meta::set_default(tree, "spec.replicas", 1);
        if let Some(labels) = meta::at(tree, "spec.template.metadata.labels").cloned() {
            for path in ["spec.selector", "metadata.labels"] {
                if meta::map(tree, path).is_none_or(serde_json::Map::is_empty) {
                    meta::set(tree, path, labels.clone());
                }
            }
        }
        pod::defaults::template(tree);
    },
    prepare_create: |tree| {
        common::begin(tree);
        meta::set(tree, "status", json!({"replicas": 0}));
    },
    prepare_update: common::keep_status,
    validate: validate_spec,
    warnings: |tree| [workload::name_warnings(tree), workload::warnings(tree)].concat(),
    columns: replicaset::COLUMNS,
    cells: |tree, now| {
        let counts = ["spec.replicas", "status.replicas", "status.readyReplicas"];
        let mut cells = vec![meta::name(tree).into()];
        cells.extend(counts.map(|field| meta::int(tree, field).unwrap_or(0).into()));
        cells.push(crate::table::age(tree, now));
        cells.extend(workload::container_cells(tree, "spec.template"));
        cells.push(workload::labels_cell(tree, "spec.selector"));
        cells
    },
    field_labels: &["status.replicas"],
    fields: |tree| vec![("status.replicas", meta::int(tree, "status.replicas").unwrap_or(0).to_string())],
    ..plain()
});

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    for field in ["minReadySeconds", "replicas"] {
        validate::not_negative(&path.field(field), meta::int(tree, &format!("spec.{field}")), faults);
    }
    let selector: Vec<(&str, &str)> = meta::texts(tree, "spec.selector").collect();
    if selector.is_empty() {
        faults.push(Fault::required(path.field("selector"), ""));
    }
    let path = path.field("template");
    let Some(template) = meta::at(tree, "spec.template") else {
        faults.push(Fault::required(path, ""));
        return;
    };
    if selector.iter().any(|(key, value)| meta::label(template, key) != Some(value)) {
        let labels = meta::at(template, "metadata.labels").cloned().unwrap_or(Tree::Null);
        let words = "`selector` does not match template `labels`";
        faults.push(Fault::invalid(path.field("metadata.labels"), labels, words));
    }
    pod::template(&path, template, faults);
    workload::check_long_running(&path, template, "ReplicationController", faults);
}
