//! Node filters: each rule returns the reasons why a pod cannot run on a node.

mod affinity;
mod fit;
mod host_ports;
mod pod_affinity;
mod reason;
mod taints;
mod topology_spread;
mod unschedulable;
mod volumes;

use super::account::NodeInfo;
use super::needs::Needs;
use super::pod_topology::PodTopology;
use crate::views::Resources;

pub(super) use affinity::fits as fits_affinity;
pub(super) use reason::Reason;
pub(super) use taints::unbearable as unbearable_taint;

/// The input of a rule.
pub(super) struct Case<'a> {
    pub(super) needs: &'a Needs,
    pub(super) near: &'a PodTopology,
}

/// A rule: appends the reasons why the pod cannot go to the node. Its name is that of Kubernetes' plugin.
type Rule = (&'static str, fn(&Case<'_>, &NodeInfo<'_>, &mut Vec<Reason>));

/// In the order in which they are asked; the first that objects ends the matter.
const RULES: [Rule; 8] = [
    ("NodeUnschedulable", unschedulable::check),
    ("TaintToleration", taints::check),
    ("NodeAffinity", affinity::check),
    ("NodePorts", host_ports::check),
    ("NodeResourcesFit", fit::check),
    ("VolumeBinding", volumes::check),
    ("PodTopologySpread", topology_spread::check),
    ("InterPodAffinity", pod_affinity::check),
];

/// Why the pod cannot go to the node; empty when it can.
pub(super) fn reasons(case: &Case<'_>, node: &NodeInfo<'_>) -> Vec<Reason> {
    let mut reasons = Vec::new();
    for (_, rule) in RULES {
        rule(case, node, &mut reasons);
        if !reasons.is_empty() {
            break;
        }
    }
    reasons
}

/// Why the pod cannot go to the node, by every rule.
pub(super) fn all_reasons(case: &Case<'_>, node: &NodeInfo<'_>) -> Vec<(&'static str, Reason)> {
    let of_rule = |(name, rule): Rule| {
        let mut reasons = Vec::new();
        rule(case, node, &mut reasons);
        reasons.into_iter().map(move |reason| (name, reason))
    };
    RULES.into_iter().flat_map(of_rule).collect()
}

/// Whether a node that refuses the pod for these reasons might take it if other pods left.
pub(super) fn could_come_free(case: &Case<'_>, node: &NodeInfo<'_>, reasons: &[Reason]) -> bool {
    if reasons.contains(&Reason::ClaimInUse) {
        return true;
    }
    let is_lasting = |reason: &Reason| matches!(reason, Reason::PodAffinityUnmet | Reason::TopologyLabelMissing);
    !reasons.iter().any(is_lasting) && takes_when_empty(case.needs, node)
}

/// Whether a node would take the pod if no others were there.
pub(super) fn takes_when_empty(needs: &Needs, node: &NodeInfo<'_>) -> bool {
    let nothing = Resources::default();
    let near = PodTopology::default();
    reasons(&Case { needs, near: &near }, &node.emptied(&nothing)).is_empty()
}
