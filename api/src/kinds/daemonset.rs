//! DaemonSet: one Pod on every node.

use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, plain, pod, workload};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// Counts the templates that the set has had. Clients of `apps/v1` see it as an annotation.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// DaemonSet.
pub(super) static DAEMON_SET: Kind = Kind::BuiltIn(&Rules {
    group: "apps",
    kind: "DaemonSet",
    plural: "daemonsets",
    short_names: &["ds"],
    categories: &["all"],
    schema: "io.k8s.api.apps.v1.DaemonSet",
    subresources: &[Subresource::Status],
    has_generation: true,
    default,
    prepare_create: |tree| {
        common::begin(tree);
        let none = json!({
            "currentNumberScheduled": 0, "numberMisscheduled": 0, "desiredNumberScheduled": 0, "numberReady": 0,
        });
        meta::set(tree, "status", none);
        let given = meta::annotation(tree, TEMPLATE_GENERATION).and_then(|text| text.parse().ok());
        meta::set_annotation(tree, TEMPLATE_GENERATION, &given.unwrap_or(1).max(1_i64).to_string());
    },
    prepare_update: |new, old| {
        common::keep_status(new, old);
        let template = "spec.template";
        let count: i64 = meta::annotation(old, TEMPLATE_GENERATION).and_then(|text| text.parse().ok()).unwrap_or(1);
        let count = count + i64::from(meta::at(new, template) != meta::at(old, template));
        meta::set_annotation(new, TEMPLATE_GENERATION, &count.to_string());
    },
    validate: validate_spec,
    warnings: workload::scaled_warnings,
    validate_update: workload::selector_is_kept,
    columns: &[
        Column::name(),
        Column::new("Desired", "The number of nodes that should run a Pod.").integer(),
        Column::new("Current", "The number of those nodes that run one.").integer(),
        Column::new("Ready", "The number of ready Pods.").integer(),
        Column::new("Up-to-date", "The number of Pods with the latest template.").integer(),
        Column::new("Available", "The number of available Pods.").integer(),
        Column::new("Node Selector", "The label selector for the nodes."),
        Column::age(),
        Column::new("Containers", "The names of the containers in the template.").wide(),
        Column::new("Images", "The images in the template.").wide(),
        Column::new("Selector", "The label selector for the Pods.").wide(),
    ],
    cells: |tree, now| {
        let counts = [
            "desiredNumberScheduled",
            "currentNumberScheduled",
            "numberReady",
            "updatedNumberScheduled",
            "numberAvailable",
        ];
        let mut cells = vec![meta::name(tree).into()];
        cells.extend(counts.map(|field| meta::int(tree, &format!("status.{field}")).unwrap_or(0).into()));
        cells.push(workload::labels_cell(tree, "spec.template.spec.nodeSelector"));
        cells.push(crate::table::age(tree, now));
        cells.extend(workload::template_cells(tree));
        cells
    },
    ..plain()
});

fn default(tree: &mut Tree) {
    let spec = meta::map_of(tree).entry("spec").or_insert(Tree::Null);
    common::set_text(spec, "updateStrategy.type", "RollingUpdate");
    if meta::text(spec, "updateStrategy.type") == "RollingUpdate" {
        meta::set_default(spec, "updateStrategy.rollingUpdate.maxUnavailable", 1);
        meta::set_default(spec, "updateStrategy.rollingUpdate.maxSurge", 0);
    }
    meta::set_default(spec, "revisionHistoryLimit", 10);
    pod::defaults::template(tree);
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    workload::selector(&path, tree, "daemonset", faults);
    workload::template(&path.field("template"), tree, "DaemonSet", faults);
    pod::per_device::validate(tree, faults);
    for field in ["minReadySeconds", "revisionHistoryLimit"] {
        validate::not_negative(&path.field(field), meta::int(tree, &format!("spec.{field}")), faults);
    }
    strategy(&path.field("updateStrategy"), tree, faults);
}

fn strategy(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    let strategy = meta::at(tree, "spec.updateStrategy").unwrap_or(&Tree::Null);
    let rolling = path.field("rollingUpdate");
    match (meta::text(strategy, "type"), meta::at(strategy, "rollingUpdate")) {
        ("OnDelete", _) => {}
        ("RollingUpdate", None) => faults.push(Fault::required(rolling, "")),
        ("RollingUpdate", Some(update)) => {
            let unavailable = rolling.field("maxUnavailable");
            let surge = rolling.field("maxSurge");
            let has_unavailable = workload::share(&unavailable, update.get("maxUnavailable"), faults) != 0;
            let has_surge = workload::share(&surge, update.get("maxSurge"), faults) != 0;
            if has_unavailable && has_surge {
                let words = "may not be set when maxUnavailable is non-zero";
                faults.push(Fault::invalid(surge, update["maxSurge"].clone(), words));
            } else if !has_unavailable && !has_surge {
                faults.push(Fault::required(unavailable, "cannot be 0 when maxSurge is 0"));
            }
        }
        _ => faults.push(Fault::not_supported(path, strategy.clone(), &["OnDelete", "RollingUpdate"])),
    }
}
