//! Pod. The rules for its spec also apply to the templates of Deployments and ReplicaSets.

use serde_json::json;

use super::{ALL_VERBS, Column, Kind, PartRules, Rules, Subresource, common, plain};
use crate::field::Path;
use crate::{Tree, meta};

pub mod annotations;
pub mod api_access;
mod container;
pub(super) mod defaults;
mod env_files;
mod ephemeral;
pub mod per_device;
mod placement;
mod pod_level;
mod print;
pub mod requests;
mod resize;
pub mod serving;
mod update;
mod validate;
mod volumes;
pub(super) mod warnings;

use annotations::KEYVALUE;
pub(super) use container::{amounts, port_or_name};
use defaults::qos_class;
pub(super) use validate::{template, tolerations};
pub(super) use volumes::host_path;

/// Pod.
pub static POD: Kind = Kind::BuiltIn(&Rules {
    kind: "Pod",
    plural: "pods",
    short_names: &["po"],
    categories: &["all"],
    schema: "io.k8s.api.core.v1.Pod",
    verbs: ALL_VERBS,
    subresources: &[
        Subresource::Attach,
        Subresource::Binding,
        Subresource::EphemeralContainers,
        Subresource::Eviction,
        Subresource::Exec,
        Subresource::Log,
        Subresource::PortForward,
        Subresource::Proxy,
        Subresource::Resize,
        Subresource::Status,
    ],
    has_generation: true,
    returns_deleted: true,
    grace_s,
    default: defaults::pod,
    prepare_create,
    prepare_update,
    prepare_status,
    validate: |tree, faults| validate::spec(&Path::root("spec"), tree.get("spec").unwrap_or(&Tree::Null), faults),
    validate_annotations: |tree, faults| annotations::validate(&Path::root("metadata.annotations"), tree, faults),
    warnings: |tree| warnings::of(&Path::root("metadata"), &Path::root("spec"), tree),
    validate_update: update::validate,
    validate_create: ephemeral::validate_create,
    ephemeral: PartRules { prepare: ephemeral::prepare, validate: ephemeral::validate_update },
    resize: PartRules { prepare: resize::prepare, validate: resize::validate_update },
    columns: COLUMNS,
    cells: print::cells,
    field_labels: &[
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.phase",
        "status.podIP",
        "status.podIPs",
        "status.nominatedNodeName",
    ],
    fields,
    ..plain()
});

const COLUMNS: &[Column] = &[
    Column::name(),
    Column::new("Ready", "The number of ready containers out of the total."),
    Column::new("Status", "The overall status of the Pod."),
    Column::new("Restarts", "The number of container restarts, and the time since the last one."),
    Column::age(),
    Column::new("IP", "The address of the pod.").wide(),
    Column::new("Node", "The node that the pod runs on.").wide(),
    Column::new("Nominated Node", "The node on which other Pods are being preempted for this one.").wide(),
    Column::new("Readiness Gates", "The number of passed readiness gates out of the total.").wide(),
];

/// How long a pod has to end when nobody says.
const GRACE_S: i64 = 30;

/// Only a pod that a node is running needs any time to end.
fn grace_s(tree: &Tree) -> Option<i64> {
    let finished = matches!(meta::text(tree, "status.phase"), "Succeeded" | "Failed");
    let running = !finished && !meta::text(tree, "spec.nodeName").is_empty();
    running.then(|| meta::int(tree, "spec.terminationGracePeriodSeconds").unwrap_or(GRACE_S))
}

/// Upstream's strategy together with the built-in admission that every pod goes through: service account, default
/// tolerations, priority.
fn prepare_create(tree: &mut Tree) {
    defaults::admit(tree);
    let qos = qos_class(tree);
    meta::set(tree, "status", json!({"phase": "Pending", "qosClass": qos}));
    if !meta::list(tree, "spec.schedulingGates").is_empty() {
        let message = "Scheduling is blocked due to non-empty scheduling gates";
        let gated = json!({"type": "PodScheduled", "status": "False", "reason": "SchedulingGated", "message": message});
        meta::set(tree, "status.conditions", vec![gated]);
    }
    meta::set_generation(tree, 1);
}

fn prepare_update(new: &mut Tree, old: &Tree) {
    if let Some(spec) = new.get_mut("spec") {
        defaults::tolerate_lost_nodes(spec);
    }
    common::keep_status(new, old);
}

/// The QoS class follows from the spec and stays. So does who keeps the pod's buckets: its node may write its status, and
/// must not let itself into those of a namespace.
fn prepare_status(new: &mut Tree, old: &Tree) {
    common::status_only(new, old);
    let now = meta::annotation(new, KEYVALUE);
    let before = meta::annotation(old, KEYVALUE);
    if now != before {
        meta::copy(new, old, "metadata.annotations");
    }
    if let Some(qos) = meta::at(old, "status.qosClass") {
        meta::set(new, "status.qosClass", qos.clone());
    }
}

fn fields(tree: &Tree) -> Vec<(&'static str, String)> {
    let mut fields: Vec<(&'static str, String)> = [
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "status.phase",
        "status.podIP",
        "status.nominatedNodeName",
    ]
    .into_iter()
    .map(|path| (path, meta::text(tree, path).to_owned()))
    .collect();
    fields.push(("spec.hostNetwork", meta::truth(tree, "spec.hostNetwork").to_string()));
    let ips: Vec<&str> = meta::list(tree, "status.podIPs").iter().map(|entry| meta::text(entry, "ip")).collect();
    fields.push(("status.podIPs", ips.join(",")));
    fields
}
