//! The switch for a cluster that trusts neither its namespaces nor its nodes.
//!
//! It is a label of `kube-system`. Where an older label already has the wanted effect, hardening sets that label, so that
//! agents of earlier releases enforce it too.

use super::defaults;
use crate::view::View;
use dhow_api::{Tree, meta};
use dhow_net_types::{
    HARDENED_LABEL, HARDENED_NAMESPACE, HARDENING_FEATURE, INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL,
    INGRESS_RESTRICTED_NAMESPACE, ISOLATION_LABEL, ISOLATION_STRICT, VOLUME_NODE_LABEL, is_hardened,
};
use dhow_replication::REPLICATED_DRIVER;
use dhow_routes::Kind;
use dhow_state::{Key, Object};

/// Maximum nodes that a problem names. The others are only counted.
const NAMED_MAX: usize = 5;

/// Returns whether the cluster is hardened.
pub fn is_on(view: &dyn View) -> bool {
    let namespace = view.get(&Key::new("namespaces", "", HARDENED_NAMESPACE));
    namespace.is_some_and(|namespace| is_hardened(namespace.index.label(HARDENED_LABEL)))
}

/// Returns the labels that a Namespace of a hardened cluster gets, unless it has them with another value.
pub(crate) fn default_labels(namespace: &str) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
    let restriction = (namespace == INGRESS_RESTRICTED_NAMESPACE).then_some((INGRESS_RESTRICTED_LABEL, "selected"));
    restriction.into_iter().chain([(ISOLATION_LABEL, ISOLATION_STRICT)])
}

/// Returns the Namespaces that lack a label of a hardened cluster or of the safe defaults. Any update adds it.
pub fn unlabelled_namespaces(view: &dyn View) -> Vec<String> {
    let is_on = is_on(view);
    let has_defaults = defaults::of(view).is_some();
    let lacks = |one: &Object| {
        let level = (has_defaults && *one.key.name != *HARDENED_NAMESPACE).then_some(defaults::POD_SECURITY[0]);
        default_labels(&one.key.name).filter(|_| is_on).chain(level).any(|(key, _)| one.index.label(key).is_none())
    };
    view.list("namespaces").iter().filter(|one| lacks(one)).map(|one| one.key.name.to_string()).collect()
}

/// Returns what an administrator must still do about the nodes of a hardened cluster.
pub fn node_problems(view: &dyn View) -> Vec<String> {
    let nodes = view.list("nodes");
    let mut problems = Vec::new();
    let old: Vec<&str> = nodes.iter().filter(|node| !enforces(node)).map(|node| &*node.key.name).collect();
    if !old.is_empty() {
        let more = if old.len() > NAMED_MAX { format!(" and {} more", old.len() - NAMED_MAX) } else { String::new() };
        problems.push(format!(
            "the agents of these nodes cannot enforce hardening, so every node passes their Pods' network policies \
             ({}{more}): upgrade them",
            old[..old.len().min(NAMED_MAX)].join(", ")
        ));
    }
    let has_routes = [Kind::Ingress, Kind::Gateway].iter().any(|kind| !view.list(&kind.stored()).is_empty());
    let needs_label =
        |csi: Tree| csi["driver"] == REPLICATED_DRIVER && csi["volumeAttributes"]["nodeSelector"].is_null();
    let has_volumes = view.list("persistentvolumes").iter().any(|volume| needs_label(volume.part("spec.csi")));
    for (is_needed, label, what) in [
        (has_routes, INGRESS_NODE_LABEL, "serves Ingresses and Gateways"),
        (has_volumes, VOLUME_NODE_LABEL, "may hold replicated volumes"),
    ] {
        if is_needed && !nodes.iter().any(|node| node.index.label(label) == Some("true")) {
            problems
                .push(format!("no node {what}: run `kubectl label node NAME {label}=true` for those that you trust"));
        }
    }
    problems
}

fn enforces(node: &Object) -> bool {
    let metadata = node.metadata();
    let mut features = meta::annotation(&metadata, "dhow.dev/volume-features").unwrap_or_default().split(',');
    // After a rollback, an agent that predates the annotation leaves it in place, but overwrites the runtime's version.
    let runtime = node.part("status.nodeInfo.containerRuntimeVersion");
    let is_stale = runtime.as_str().is_some_and(|version| !version.is_empty() && !version.ends_with("+volumes"));
    features.any(|feature| feature == HARDENING_FEATURE) && !is_stale
}
