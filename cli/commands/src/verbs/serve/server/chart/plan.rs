//! Decides how a Pod of the chart starts.

use dhow_server::ClusterIdentity;

#[derive(Debug)]
pub(super) struct Facts {
    /// Whether this is Pod 0, which alone may create or restore a cluster.
    pub(super) is_first: bool,
    /// The cluster of the Pod's claim.
    pub(super) own: Option<ClusterIdentity>,
    /// The cluster in the release's Secret.
    pub(super) recorded: Option<ClusterIdentity>,
    /// Whether another control node responds to Pod 0.
    pub(super) has_peers: bool,
    /// The number of the restore in the values, of the last one in the claim, and of the last one in the Secret.
    pub(super) restore_wanted: u64,
    pub(super) restore_done: u64,
    pub(super) restore_recorded: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Start a cluster of one, which is empty unless a restore has left its data.
    Create,
    Restore,
    /// Continue as a member, or become one.
    Join,
    /// Set aside the data from before a restore, and join.
    Rejoin,
    Wait(&'static str),
    /// The claim belongs to an unrelated cluster.
    Refuse,
}

pub(super) fn plan(facts: &Facts) -> Step {
    if facts.is_first && facts.restore_wanted > facts.restore_done.max(facts.restore_recorded) {
        return if facts.has_peers {
            Step::Wait("the restore waits for the other control nodes to stop")
        } else {
            Step::Restore
        };
    }
    let may_create = facts.is_first && !facts.has_peers;
    let has_new_restore = facts.restore_done > facts.restore_recorded;
    match (&facts.own, &facts.recorded) {
        (Some(own), Some(recorded)) if own.id == recorded.id || has_new_restore && facts.is_first => Step::Join,
        (Some(own), Some(recorded)) if own.generation < recorded.generation => Step::Rejoin,
        (Some(_), Some(_)) => Step::Refuse,
        (None, None) if may_create => Step::Create,
        (None, Some(_)) if may_create && has_new_restore => Step::Create,
        (None, None) => Step::Wait("waiting for another control node to record the cluster in its Secret"),
        (Some(_), None) | (None, Some(_)) => Step::Join,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_cluster_is_never_created_and_a_restore_happens_once() {
        let cluster = |id: &str| {
            let generation = u64::from(id == "restored");
            (!id.is_empty()).then(|| ClusterIdentity { id: id.to_owned(), generation })
        };
        // Pod, claim, Secret, peers, and the restores that are wanted, done and recorded.
        for (pod, own, recorded, has_peers, restores, expected) in [
            (0, "", "", false, [0, 0, 0], "Create"),
            (1, "", "", false, [0, 0, 0], "Wait"),
            (0, "", "", true, [0, 0, 0], "Wait"),
            (0, "", "a", false, [0, 0, 0], "Join"),
            (1, "a", "", false, [0, 0, 0], "Join"),
            (1, "a", "a", false, [0, 0, 0], "Join"),
            (1, "b", "a", false, [0, 0, 0], "Refuse"),
            (1, "restored", "a", false, [0, 0, 0], "Refuse"),
            (0, "a", "a", true, [1, 0, 0], "Wait"),
            (0, "a", "a", false, [1, 0, 0], "Restore"),
            (1, "a", "a", false, [1, 0, 0], "Join"),
            (0, "", "a", false, [1, 1, 0], "Create"),
            (0, "restored", "a", false, [1, 1, 0], "Join"),
            (0, "restored", "", false, [1, 1, 0], "Join"),
            (0, "", "restored", false, [1, 0, 1], "Join"),
            (0, "restored", "restored", false, [1, 2, 2], "Join"),
            (1, "a", "restored", false, [0, 0, 1], "Rejoin"),
        ] {
            let [restore_wanted, restore_done, restore_recorded] = restores;
            let is_first = pod == 0;
            let own = cluster(own);
            let recorded = cluster(recorded);
            let facts = Facts { is_first, own, recorded, has_peers, restore_wanted, restore_done, restore_recorded };
            let step = format!("{:?}", plan(&facts));
            assert!(step.starts_with(expected), "{facts:?}: {step}");
        }
    }
}
