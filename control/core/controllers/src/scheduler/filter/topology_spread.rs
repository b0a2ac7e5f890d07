//! Nodes must be in a domain where the Pod would not exceed the maximum skew of its `topologySpreadConstraints`.

use super::{Case, Reason};
use crate::scheduler::account::NodeInfo;

pub(super) fn check(case: &Case<'_>, node: &NodeInfo<'_>, reasons: &mut Vec<Reason>) {
    reasons.extend(case.near.spread_fault(node));
}
