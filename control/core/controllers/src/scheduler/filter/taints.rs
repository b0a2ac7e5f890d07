//! Nodes with a taint take only pods that tolerate it.

use super::{Case, Reason};
use crate::scheduler::account::NodeInfo;
use crate::views::Taint;

pub(super) fn check(case: &Case<'_>, node: &NodeInfo<'_>, reasons: &mut Vec<Reason>) {
    if !node.outline.is_open && unbearable(case, node).is_some() {
        reasons.push(Reason::UntoleratedTaint);
    }
}

/// The first taint that keeps the pod off the node.
pub(in crate::scheduler) fn unbearable<'a>(case: &Case<'_>, node: &NodeInfo<'a>) -> Option<&'a Taint> {
    node.node.blocking_taints.iter().find(|taint| !case.needs.tolerates(taint))
}
