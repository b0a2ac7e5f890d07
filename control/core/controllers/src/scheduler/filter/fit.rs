//! Nodes must have room: for one more pod, and for everything that the pod requests.

use super::{Case, Reason};
use crate::scheduler::account::NodeInfo;
use std::collections::BTreeMap;

pub(super) fn check(case: &Case<'_>, node: &NodeInfo<'_>, reasons: &mut Vec<Reason>) {
    let asked = &case.needs.requests;
    let has = node.outline;
    let used = node.used;
    if node.pods >= has.pods_max {
        reasons.push("Too many pods".into());
    }
    let disk_used = used.ephemeral.saturating_add(node.volume_bytes);
    for (resource, asked, has, used) in [
        ("cpu", asked.cpu_m, has.cpu_m, used.cpu_m),
        ("memory", asked.memory, has.memory, used.memory),
        ("ephemeral-storage", asked.ephemeral, has.ephemeral, disk_used),
    ] {
        if lacks(asked, has, used) {
            reasons.push(Reason::Insufficient(resource.into()));
        }
    }
    for (name, asked) in &asked.extended {
        let amount = |amounts: &BTreeMap<String, i64>| amounts.get(name).copied().unwrap_or(0);
        if lacks(*asked, amount(&node.node.allocatable.extended), amount(&used.extended)) {
            reasons.push(Reason::Insufficient(name.clone().into()));
        }
    }
}

fn lacks(asked: i64, has: i64, used: i64) -> bool {
    asked > 0 && asked > has.saturating_sub(used)
}
