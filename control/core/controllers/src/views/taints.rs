//! Taints that follow from a node's condition, and the tolerations of pods.

use super::node::{ConditionStatus, Node, Taint};
use super::read;
use dhow_state::Object;
use serde::Deserialize;

pub(crate) const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub(crate) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const MEMORY_PRESSURE: &str = "node.kubernetes.io/memory-pressure";
const DISK_PRESSURE: &str = "node.kubernetes.io/disk-pressure";
pub(crate) const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// The taints that a node's condition asks for, by key and effect.
pub(crate) fn taints_of_condition(node: &Node) -> Vec<(&'static str, &'static str)> {
    let mut taints = match node.ready {
        Some(ConditionStatus::True) => Vec::new(),
        Some(ConditionStatus::Unknown) => vec![(UNREACHABLE, "NoSchedule"), (UNREACHABLE, "NoExecute")],
        Some(ConditionStatus::False) | None => vec![(NOT_READY, "NoSchedule"), (NOT_READY, "NoExecute")],
    };
    // The other conditions of an unreachable node are out of date.
    if node.ready != Some(ConditionStatus::Unknown) {
        taints.extend(node.memory_pressure.then_some((MEMORY_PRESSURE, "NoSchedule")));
        taints.extend(node.disk_pressure.then_some((DISK_PRESSURE, "NoSchedule")));
    }
    if node.unschedulable {
        taints.push((UNSCHEDULABLE, "NoSchedule"));
    }
    taints
}

/// The taints that keep pods off a node, without that of cordoned ones.
///
/// Those of the node's condition are taken from the condition itself: the controller that writes them may not have come to
/// it yet.
pub(super) fn blocking_taints(node: &Node) -> Vec<Taint> {
    let written = node.taints.iter().filter(|taint| !is_condition_taint(&taint.key)).cloned();
    let of_condition = taints_of_condition(node)
        .into_iter()
        .filter(|(key, _)| *key != UNSCHEDULABLE)
        .map(|(key, effect)| Taint { key: key.into(), value: String::new(), effect: effect.into(), added: None });
    let bars = |taint: &Taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute");
    written.chain(of_condition).filter(bars).collect()
}

/// The taint by which a node evicts its pods because it is not ready.
pub(crate) fn evicts_by_condition(node: &Node) -> Option<&Taint> {
    node.taints
        .iter()
        .find(|taint| taint.effect == "NoExecute" && matches!(taint.key.as_str(), NOT_READY | UNREACHABLE))
}

/// Whether others are to run the pods of a node: it is unreachable, and what it is to be evicted for is no fault of ours.
pub(crate) fn has_lost_pods(node: &Node) -> bool {
    node.ready == Some(ConditionStatus::Unknown)
        && evicts_by_condition(node).is_some_and(|taint| taint.key == UNREACHABLE)
}

/// Whether the node controller puts this taint on and takes it off.
pub(crate) fn is_condition_taint(key: &str) -> bool {
    matches!(key, NOT_READY | UNREACHABLE | MEMORY_PRESSURE | DISK_PRESSURE | UNSCHEDULABLE)
}

/// A toleration of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default)]
pub(crate) struct Toleration {
    key: Option<String>,
    operator: Option<String>,
    value: Option<String>,
    effect: Option<String>,
    #[serde(rename = "tolerationSeconds")]
    seconds: Option<i64>,
}

impl Toleration {
    /// For how long it lets a pod bear a taint; `None` for ever.
    pub(crate) fn seconds(&self) -> Option<u64> {
        self.seconds.map(|seconds| u64::try_from(seconds).unwrap_or(0))
    }

    /// Whether it lets a pod bear this taint.
    pub(crate) fn covers(&self, taint: &Taint) -> bool {
        fn text(field: &Option<String>) -> &str {
            field.as_deref().unwrap_or("")
        }
        let effect = text(&self.effect);
        let key = text(&self.key);
        let exists = text(&self.operator) == "Exists";
        (effect.is_empty() || effect == taint.effect)
            && (key == taint.key || (key.is_empty() && exists))
            && (exists || text(&self.value) == taint.value)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodJson {
    spec: SpecJson,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct OwnerJson {
    spec: OwnerSpecJson,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct OwnerSpecJson {
    template: PodJson,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SpecJson {
    tolerations: Option<Vec<Toleration>>,
}

/// The tolerations of a pod.
pub(crate) fn tolerations(pod: &Object) -> Vec<Toleration> {
    read::<PodJson>(pod).spec.tolerations.unwrap_or_default()
}

/// Returns whether a Pod with these tolerations stays on an unreachable node without a time limit.
pub(crate) fn stays_on_lost_node(tolerations: &[Toleration]) -> bool {
    let taint = Taint { key: UNREACHABLE.into(), value: String::new(), effect: "NoExecute".into(), added: None };
    tolerations.iter().find(|toleration| toleration.covers(&taint)).is_some_and(|first| first.seconds().is_none())
}

/// The tolerations in the pod template of an object.
pub(crate) fn template_tolerations(owner: &Object) -> Vec<Toleration> {
    read::<OwnerJson>(owner).spec.template.spec.tolerations.unwrap_or_default()
}
