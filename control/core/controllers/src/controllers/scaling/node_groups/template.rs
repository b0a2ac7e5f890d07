//! The template for a group's next node, derived from an existing node or from the group's annotations.

use super::group::{Group, MEMBER, MemberState};
use crate::cache::Cache;
use crate::controllers::workloads::pods;
use crate::scheduler::external_stores;
use crate::scheduler::{Fit, Placement};
use crate::views::{
    DaemonSet, Node, Pod, Resources, VOLUME_FEATURES, Viewed, is_condition_taint, resource, view, volume_features,
};
use dhow_api::kinds::pod_requests::Amounts as _;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::Revision;
use serde_json::json;
use std::sync::Arc;

/// The taint of nodes that are being drained, as Kubernetes' cluster autoscaler has it.
pub(super) const DRAINED: &str = "ToBeDeletedByClusterAutoscaler";
/// The beginning of the annotations of a group that describe its nodes.
const CAPACITY: &str = "capacity.cluster-autoscaler.kubernetes.io/";
/// The pods that a node takes if its group does not say.
const PODS_DEFAULT: &str = "110";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// What new nodes of a group are like.
pub(super) struct Template {
    group: String,
    tree: Tree,
    /// What the DaemonSets take of each node.
    daemons: Resources,
    daemon_pods: i64,
    /// Those that were made, in the order of their names.
    made: Vec<Arc<Node>>,
}

impl Template {
    /// The template of a group; `None` if nothing says what its nodes are like.
    pub(super) fn of(cache: &Cache, group: &Group<'_>) -> Option<Self> {
        let model = group.nodes.iter().find(|(node, standing)| *standing == MemberState::Ready && !is_drained(node));
        let tree = model.map(|(node, _)| like(&node.object.tree())).or_else(|| described(group))?;
        let name = group.object.key.name.to_string();
        let mut template = Self { group: name, tree, daemons: Resources::default(), daemon_pods: 0, made: Vec::new() };
        let bare = template.make("")?;
        for set in cache.everywhere::<DaemonSet>() {
            let tree = set.object.tree();
            let template_of_pod = meta::at(&tree, "spec.template").unwrap_or(&Tree::Null);
            let spec = meta::at(template_of_pod, "spec").unwrap_or(&Tree::Null);
            if Placement::of(spec).fit(&bare) == Fit::Starts
                && let Some(pod) = parse::<Pod>(resource::PODS, "", &pods::from_template(&set.object, template_of_pod))
            {
                template.daemons.add(&pod.requests);
                template.daemon_pods += 1;
            }
        }
        Some(template)
    }

    /// A new node by its number.
    pub(super) fn node(&mut self, number: usize) -> Option<Arc<Node>> {
        while self.made.len() <= number {
            let name = format!("template-node-for-{}-{}", self.group, self.made.len());
            let made = self.make(&name)?;
            self.made.push(made);
        }
        self.made.get(number).cloned()
    }

    fn make(&self, name: &str) -> Option<Arc<Node>> {
        let mut tree = self.tree.clone();
        meta::set_name(&mut tree, name);
        meta::set_label(&mut tree, HOSTNAME, name);
        let mut node = Node::clone(&*parse::<Node>(resource::NODES, name, &tree)?);
        node.allocatable.subtract(&self.daemons);
        node.pods_max -= self.daemon_pods;
        Some(Arc::new(node))
    }
}

/// Whether a node is being drained.
pub(super) fn is_drained(node: &Node) -> bool {
    node.taints.iter().any(|taint| taint.key == DRAINED)
}

/// The view of an object that is not stored.
fn parse<T: Viewed>(resource: &str, name: &str, tree: &Tree) -> Option<Arc<T>> {
    let key = Key::new(resource, meta::namespace(tree), name);
    let object = Object::restore(key, Revision(1), tree.to_string().into()).ok()?;
    T::of(&view(&Arc::new(object))).cloned()
}

fn ready(labels: Tree, taints: Vec<Tree>, allocatable: Tree, features: &str) -> Tree {
    let metadata = json!({"name": "", "labels": labels, "annotations": {VOLUME_FEATURES: features}});
    json!({
        "apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": {"taints": taints},
        "status": {"allocatable": allocatable, "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

/// A new node like one that is there.
fn like(node: &Tree) -> Tree {
    let part = |path| meta::at(node, path).cloned().unwrap_or_else(|| json!({}));
    let mut taints = meta::list(node, "spec.taints").to_vec();
    taints.retain(|taint| !is_condition_taint(meta::text(taint, "key")));
    let allocatable =
        if meta::at(node, "status.allocatable").is_some() { "status.allocatable" } else { "status.capacity" };
    ready(part("metadata.labels"), taints, part(allocatable), volume_features(node))
}

/// A new node by the annotations of its group, which have to give processor and memory at least.
fn described(group: &Group<'_>) -> Option<Tree> {
    let says = |name: &str| group.annotations.get(&format!("{CAPACITY}{name}")).map(String::as_str);
    let mut allocatable = json!({
        "cpu": says("cpu")?, "memory": says("memory")?, "pods": says("maxPods").unwrap_or(PODS_DEFAULT),
    });
    if let Some(disk) = says("ephemeral-disk") {
        allocatable["ephemeral-storage"] = disk.into();
    }
    if let (Some(kind), Some(count)) = (says("gpu-type"), says("gpu-count")) {
        allocatable[kind] = count.into();
    }
    let mut labels = json!({
        "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64", "dhow.dev/runtime": "wasm",
        MEMBER: group.object.index.label(MEMBER),
    });
    for (key, value) in says("labels").unwrap_or_default().split(',').filter_map(|label| label.split_once('=')) {
        labels[key] = value.into();
    }
    let taint = |text: &str| {
        let (rest, effect) = text.rsplit_once(':')?;
        let (key, value) = rest.split_once('=').unwrap_or((rest, ""));
        Some(json!({"key": key, "value": value, "effect": effect}))
    };
    let taints = says("taints").unwrap_or_default().split(',').filter_map(taint).collect();
    Some(ready(labels, taints, allocatable, external_stores::FEATURE))
}
