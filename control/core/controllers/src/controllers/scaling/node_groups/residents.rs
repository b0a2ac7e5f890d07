//! Finds the Pods that must move before a node is removed, and those that block its removal.

use crate::cache::Cache;
use crate::views::{Budget, ConditionStatus, Node, Pod, resource};
use dhow_api::{Tree, meta};
use std::sync::Arc;

/// On a pod: whether it may be evicted so that its node can go. `true` also allows it for pods that lose something by it.
pub(crate) const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// On a pod: its local volumes whose content may be lost, separated by commas.
const SAFE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
/// On the pods that a node runs by itself.
const MIRROR: &str = "kubernetes.io/config.mirror";
const SYSTEM: &str = "kube-system";

/// Whether each node has one of these pods, which comes and goes with it.
pub(super) fn is_of_daemon_set(cache: &Cache, pod: &Pod) -> bool {
    let owner = pod.controller.as_deref().and_then(|uid| cache.by_uid(uid));
    owner.is_some_and(|owner| *owner.key.resource == *resource::DAEMON_SETS)
}

/// The pods that have to leave a node before it may go. Of a node that is not ready nobody hears when they have.
pub(super) fn of<'a>(cache: &'a Cache, node: &Node) -> Vec<&'a Arc<Pod>> {
    let has_recent_heartbeat = node.ready == Some(ConditionStatus::True);
    let stays = |pod: &&Arc<Pod>| {
        pod.phase.is_terminal()
            || (pod.deleting() && !has_recent_heartbeat)
            || is_of_daemon_set(cache, pod)
            || meta::annotation(&pod.object.metadata(), MIRROR).is_some()
    };
    cache.pods_on(&node.object.key.name).filter(|pod| !stays(pod)).collect()
}

/// Whether a pod keeps its node, wherever else it would fit.
pub(super) fn holds(cache: &Cache, pod: &Pod) -> bool {
    let covers = |budget: &&Arc<Budget>| budget.selector.matches_labels(&pod.object.index.labels);
    let mut budgets = cache.all::<Budget>(&pod.object.key.namespace).filter(covers).peekable();
    let has_budget = budgets.peek().is_some();
    if budgets.any(|budget| budget.allowed < 1) {
        return true;
    }
    let metadata = pod.object.metadata();
    match meta::annotation(&metadata, SAFE_TO_EVICT) {
        Some("true") => false,
        Some("false") => true,
        _ => {
            let is_system = &*pod.object.key.namespace == SYSTEM && !has_budget;
            let lost = meta::annotation(&metadata, SAFE_VOLUMES).unwrap_or_default();
            // Nobody would start it again.
            pod.controller.is_none() || is_system || loses_files(&pod.object.part("spec"), lost)
        }
    }
}

/// Whether files of a pod's volumes are lost with its node, beside those of the volumes in `but`.
fn loses_files(spec: &Tree, but: &str) -> bool {
    let is_local = |volume: &&Tree| {
        let is_on_disk = |volume: &Tree| meta::text(volume, "emptyDir.medium") != "Memory";
        volume.get("hostPath").is_some() || (volume.get("emptyDir").is_some() && is_on_disk(volume))
    };
    let mut local = meta::list(spec, "volumes").iter().filter(is_local);
    local.any(|volume| !but.split(',').any(|name| name.trim() == meta::text(volume, "name")))
}
