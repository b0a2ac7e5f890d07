//! Nodes must satisfy the Pod's affinity and anti-affinity, and the anti-affinity of existing Pods.

use super::{Case, Reason};
use crate::scheduler::account::NodeInfo;

pub(super) fn check(case: &Case<'_>, node: &NodeInfo<'_>, reasons: &mut Vec<Reason>) {
    reasons.extend(case.near.affinity_fault(node));
}
