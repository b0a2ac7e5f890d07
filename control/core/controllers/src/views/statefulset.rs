//! The views of StatefulSets and DaemonSets.

use super::template::Template;
use super::workload::{Round, share};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::Object;
use std::sync::Arc;

/// A StatefulSet.
#[derive(Clone, Debug)]
pub(crate) struct StatefulSet {
    pub(crate) object: Arc<Object>,
    pub(crate) generation: i64,
    pub(crate) replicas: i64,
    /// The ordinal of the first pod.
    pub(crate) start: i64,
    pub(crate) selector: Option<LabelSelector>,
    pub(crate) template: Template,
    /// Whether pods are started and stopped all at once, not one after the other.
    pub(crate) parallel: bool,
    /// Whether a pod gets the present template only when a user deletes it.
    pub(crate) on_delete: bool,
    /// Pods before this place keep the former template.
    pub(crate) partition: i64,
    pub(crate) max_unavailable: i64,
    pub(crate) min_ready_s: i64,
    pub(crate) history_max: usize,
    /// Whether claims go with the set, and with a pod that is not needed any more.
    pub(crate) deletes_claims: bool,
    pub(crate) deletes_claims_scaled: bool,
    pub(crate) collisions: i64,
    pub(crate) current_revision: String,
}

impl StatefulSet {
    pub(crate) fn name(&self) -> &str {
        &self.object.key.name
    }

    /// The ordinal of a pod by its name; `None` if it is not one of this set's.
    pub(crate) fn ordinal(&self, pod: &str) -> Option<i64> {
        let digits = pod.strip_prefix(self.name())?.strip_prefix('-')?;
        let ordinal: i64 = digits.parse().ok().filter(|ordinal| *ordinal >= 0)?;
        (ordinal.to_string() == digits).then_some(ordinal)
    }

    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let replicas = meta::int(&tree, "spec.replicas").unwrap_or(1);
        let max_unavailable = meta::at(&tree, "spec.updateStrategy.rollingUpdate.maxUnavailable");
        let deletes = |when: &str| {
            let policy = meta::at(&tree, "spec.persistentVolumeClaimRetentionPolicy");
            policy.is_some_and(|policy| meta::text(policy, when) == "Delete")
        };
        Self {
            object: Arc::clone(object),
            generation: meta::generation(&tree),
            replicas,
            start: meta::int(&tree, "spec.ordinals.start").unwrap_or(0),
            selector: selector(&tree),
            template: Template::of(meta::at(&tree, "spec.template").unwrap_or(&Tree::Null)),
            parallel: meta::text(&tree, "spec.podManagementPolicy") == "Parallel",
            on_delete: meta::text(&tree, "spec.updateStrategy.type") == "OnDelete",
            partition: meta::int(&tree, "spec.updateStrategy.rollingUpdate.partition").unwrap_or(0),
            max_unavailable: max_unavailable.map_or(1, |max| share(Some(max), replicas, Round::Down, "0%")).max(1),
            min_ready_s: meta::int(&tree, "spec.minReadySeconds").unwrap_or(0),
            history_max: history_max(&tree),
            deletes_claims: deletes("whenDeleted"),
            deletes_claims_scaled: deletes("whenScaled"),
            collisions: meta::int(&tree, "status.collisionCount").unwrap_or(0),
            current_revision: meta::text(&tree, "status.currentRevision").to_owned(),
        }
    }
}

/// A DaemonSet.
#[derive(Clone, Debug)]
pub(crate) struct DaemonSet {
    pub(crate) object: Arc<Object>,
    pub(crate) generation: i64,
    pub(crate) selector: Option<LabelSelector>,
    pub(crate) template: Template,
    /// The number of its template's containers that declare a TCP port.
    pub(crate) servers: usize,
    pub(crate) on_delete: bool,
    max_surge: Option<Tree>,
    max_unavailable: Option<Tree>,
    pub(crate) min_ready_s: i64,
    pub(crate) history_max: usize,
    pub(crate) collisions: i64,
}

impl DaemonSet {
    /// Returns the number of nodes, of `total`, that may have two pods during an update.
    pub(crate) fn max_surge(&self, total: i64) -> i64 {
        share(self.max_surge.as_ref(), total, Round::Up, "0%")
    }

    /// Returns the number of nodes, of `total`, that may be without a serving pod.
    pub(crate) fn max_unavailable(&self, total: i64) -> i64 {
        let given = self.max_unavailable.as_ref().map_or(1, |max| share(Some(max), total, Round::Up, "0%"));
        // With neither, no pod could ever be replaced.
        if given == 0 && self.max_surge(total) == 0 { 1 } else { given }
    }

    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let rolling = |field: &str| meta::at(&tree, "spec.updateStrategy.rollingUpdate")?.get(field).cloned();
        let spec = &tree["spec"]["template"]["spec"];
        let sidecars = meta::list(spec, "initContainers").iter().filter(|init| init["restartPolicy"] == "Always");
        let is_tcp = |port: &Tree| matches!(meta::text(port, "protocol"), "" | "TCP");
        let is_server = |container: &&Tree| meta::list(container, "ports").iter().any(is_tcp);
        Self {
            object: Arc::clone(object),
            servers: meta::list(spec, "containers").iter().chain(sidecars).filter(is_server).count(),
            generation: meta::generation(&tree),
            selector: selector(&tree),
            template: Template::of(meta::at(&tree, "spec.template").unwrap_or(&Tree::Null)),
            on_delete: meta::text(&tree, "spec.updateStrategy.type") == "OnDelete",
            max_surge: rolling("maxSurge"),
            max_unavailable: rolling("maxUnavailable"),
            min_ready_s: meta::int(&tree, "spec.minReadySeconds").unwrap_or(0),
            history_max: history_max(&tree),
            collisions: meta::int(&tree, "status.collisionCount").unwrap_or(0),
        }
    }
}

fn selector(tree: &Tree) -> Option<LabelSelector> {
    meta::at(tree, "spec.selector").and_then(|selector| LabelSelector::from_tree(selector).ok())
}

fn history_max(tree: &Tree) -> usize {
    meta::int(tree, "spec.revisionHistoryLimit").map_or(10, |max| usize::try_from(max).unwrap_or(0))
}
