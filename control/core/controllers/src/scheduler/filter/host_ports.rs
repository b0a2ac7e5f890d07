//! Two Pods on one node cannot use the same host port.

use super::{Case, Reason};
use crate::scheduler::account::NodeInfo;

pub(super) fn check(case: &Case<'_>, node: &NodeInfo<'_>, reasons: &mut Vec<Reason>) {
    let mut asked = case.needs.requests.host_ports.keys();
    if asked.any(|port| node.used.host_ports.keys().any(|taken| taken.conflicts(port))) {
        reasons.push("node(s) didn't have free ports for the requested pod ports".into());
    }
}
