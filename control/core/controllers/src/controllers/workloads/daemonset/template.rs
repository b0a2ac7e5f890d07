//! Builds a DaemonSet's Pods: the template with additional tolerations and the affinity that pins each Pod to its node.

use crate::views::{Pod, REVISION_HASH};
use dhow_api::{Tree, meta};
use serde_json::json;

/// Taints that such pods bear, as they are needed on nodes in trouble most of all.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// Also tolerated by pods in the network of their node.
const NO_NETWORK: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");
/// The label and the annotation by which templates were numbered before there were revisions.
pub(super) const GENERATION: (&str, &str) = ("pod-template-generation", "deprecated.daemonset.template.generation");
/// The path of the node in a pod's affinity.
const TERMS: &str = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";

/// The pod template of a set, labelled with the hash of its revision.
pub(crate) fn of(set: &Tree, hash: &str) -> Tree {
    let mut template = labelled(meta::at(set, "spec.template").cloned().unwrap_or(Tree::Null), hash);
    if let Some(generation) = meta::annotation(set, GENERATION.1) {
        meta::set_label(&mut template, GENERATION.0, generation);
    }
    template
}

/// Adds the hash of its revision and the tolerations to a template.
pub(super) fn labelled(mut template: Tree, hash: &str) -> Tree {
    meta::set_label(&mut template, REVISION_HASH, hash);
    let mut tolerations = meta::list(&template, "spec.tolerations").to_vec();
    let network = meta::truth(&template, "spec.hostNetwork").then_some(NO_NETWORK);
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let toleration = json!({"key": key, "operator": "Exists", "effect": effect});
        // One with a time limit would not keep the pod.
        tolerations.retain(|old| meta::text(old, "key") != key || meta::text(old, "effect") != effect);
        tolerations.push(toleration);
    }
    meta::set(&mut template, "spec.tolerations", tolerations);
    template
}

/// Makes the scheduler put a pod on this node and no other.
pub(super) fn bind_to(pod: &mut Tree, node: &str) {
    meta::set(pod, TERMS, json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]));
}

/// The node that a pod is on, or meant for.
pub(super) fn node_of(pod: &Pod) -> Option<String> {
    if let Some(node) = &pod.node {
        return Some(node.as_str().to_owned());
    }
    let tree = pod.object.tree();
    let fields = meta::list(&tree, TERMS).iter().flat_map(|term| meta::list(term, "matchFields"));
    let name = fields.filter(|field| meta::text(field, "key") == "metadata.name").find_map(|field| {
        let values = meta::list(field, "values");
        values.first().and_then(Tree::as_str).filter(|_| values.len() == 1)
    });
    name.map(str::to_owned)
}
