//! Lease: a claim that must be renewed, used for node heartbeats and leader election.

use super::{Column, Kind, Rules, plain};
use crate::field::{Fault, Path};
use crate::{Tree, meta, validate};

/// Lease.
pub(super) static LEASE: Kind = Kind::BuiltIn(&Rules {
    group: "coordination.k8s.io",
    kind: "Lease",
    plural: "leases",
    schema: "io.k8s.api.coordination.v1.Lease",
    // Leases are used as locks, which nobody may overwrite unread.
    allow_unconditional_update: false,
    allow_create_on_update: true,
    is_heartbeat,
    validate: |tree, faults| {
        let path = Path::root("spec");
        let seconds = meta::int(tree, "spec.leaseDurationSeconds");
        if let Some(seconds) = seconds.filter(|seconds| *seconds <= 0) {
            faults.push(Fault::invalid(path.field("leaseDurationSeconds"), seconds, "must be greater than 0"));
        }
        let transitions = meta::int(tree, "spec.leaseTransitions");
        validate::not_negative(&path.field("leaseTransitions"), transitions, faults);
    },
    columns: &[Column::name(), Column::new("Holder", "The holder of the Lease."), Column::age()],
    cells: |tree, now| {
        let holder = meta::text(tree, "spec.holderIdentity");
        vec![meta::name(tree).into(), holder.into(), crate::table::age(tree, now)]
    },
    ..plain()
});

/// Where the heartbeats of nodes live.
const NODE_LEASES: &str = "kube-node-lease";

/// Whether a node's lease has another time and nothing else that is new. There is one every few seconds for each node, and
/// nothing is lost if a crash takes the last one back. Other leases are locks: their holders cannot wait.
fn is_heartbeat(new: &Tree, old: &Tree) -> bool {
    let without_time = |tree: &Tree| {
        let mut tree = tree.clone();
        for path in ["spec.renewTime", "metadata.resourceVersion"] {
            meta::remove(&mut tree, path);
        }
        tree
    };
    meta::namespace(new) == NODE_LEASES && without_time(old) == without_time(new)
}
