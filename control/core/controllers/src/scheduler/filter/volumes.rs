//! Nodes must be able to use the Pod's volumes, and have capacity for those still to be provisioned.

use super::{Case, Reason};
use crate::scheduler::account::NodeInfo;
use crate::scheduler::volumes::{Choice, choose};

pub(super) fn check(case: &Case<'_>, node: &NodeInfo<'_>, reasons: &mut Vec<Reason>) {
    let volumes = &case.needs.volumes;
    if volumes.is_empty() {
        return;
    }
    if volumes.taken {
        reasons.push(Reason::ClaimInUse);
        return;
    }
    let name = node.node.name();
    if volumes.within.as_ref().is_some_and(|nodes| !nodes.contains(&name)) {
        reasons.push("node(s) had no copy of the replicated volume".into());
    }
    for copies in &volumes.copies {
        match &copies.only {
            Some((only, why)) if *only != name => reasons.push((*why).into()),
            _ if copies.failed.contains(&name) => reasons.push("node(s) had a failed copy of the volume".into()),
            _ if !copies.members.contains(&name) && !copies.scope.admits(node.node) => {
                reasons.push("node(s) were outside the Site or the nodeSelector of the replicated volume".into());
            }
            _ => {}
        }
    }
    for feature in volumes.features.iter().filter(|feature| !node.node.supports(feature)) {
        reasons.push(format!("node(s) had an agent without the volume feature \"{feature}\"").into());
    }
    if !volumes.bound.iter().all(|terms| terms.iter().any(|term| term.matches(node.node))) {
        reasons.push("node(s) didn't match PersistentVolume's node affinity".into());
    }
    let Some(choices) = choose(volumes, node.node) else {
        reasons.push("node(s) didn't find available persistent volumes to bind".into());
        return;
    };
    if choices.iter().any(|choice| matches!(choice, Choice::Make(_, made) if !made.scope.admits(node.node))) {
        reasons.push("node(s) didn't match the nodeSelector of the StorageClass".into());
    }
    let made = choices.iter().filter_map(|choice| match choice {
        Choice::Make(_, made) if made.local => Some(made.bytes),
        _ => None,
    });
    let copied = volumes.copies.iter().filter(|copies| !copies.members.contains(&name)).map(|copies| copies.bytes);
    let asked: i64 = made.chain(copied).fold(0, i64::saturating_add);
    let disk = node.outline.ephemeral;
    // A node that does not say how large its disk is takes what comes.
    let taken = node.volume_bytes.saturating_add(node.used.ephemeral);
    if asked > 0 && disk > 0 && asked > disk.saturating_sub(taken) {
        reasons.push("node(s) did not have enough free storage".into());
    }
}
