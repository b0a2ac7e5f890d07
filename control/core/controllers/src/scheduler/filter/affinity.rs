//! Nodes must match the Pod's node selector and required node affinity.

use super::{Case, Reason};
use crate::scheduler::account::NodeInfo;
use crate::scheduler::needs::Needs;
use crate::views::Node;

/// Whether a node has the labels and fields that a pod asks for.
pub(in crate::scheduler) fn fits(needs: &Needs, node: &Node) -> bool {
    let selected = needs.selector.iter().all(|(key, value)| node.object.index.label(key) == Some(value));
    selected && needs.required.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(node)))
}

pub(super) fn check(case: &Case<'_>, node: &NodeInfo<'_>, reasons: &mut Vec<Reason>) {
    if !fits(case.needs, node.node) {
        reasons.push("node(s) didn't match Pod's node affinity/selector".into());
    }
}
