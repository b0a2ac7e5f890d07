//! The nodes on which a Pod can use a volume that has a record.
//!
//! The volume follows its Pod, so a Pod may go to any node that can hold a copy. It starts sooner the less the volume
//! has to do: at once on the primary, after a handover on a node in sync, and after a full copy elsewhere.

use super::pod_topology::Assumed;
use crate::cache::Cache;
use crate::drivers::replicated::Scope;
use crate::views::{Claim, ConditionStatus, Node, Pod, Volume};
use dhow_replication::Record;
use dhow_types::NodeName;
use std::collections::BTreeSet;

/// The requirements and preferences of one volume.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Copies {
    /// The only node on which the volume can be used now, and the reason that other nodes give.
    pub(super) only: Option<(NodeName, &'static str)>,
    /// The nodes whose copy has failed or is unreachable.
    pub(super) failed: BTreeSet<NodeName>,
    /// The nodes that need no room for a new copy.
    pub(super) members: BTreeSet<NodeName>,
    pub(super) bytes: i64,
    /// The nodes that may get a new copy.
    pub(super) scope: Scope,
    /// The primary, or its successor if that is about to take over. `None` if its copy is misplaced.
    primary: Option<NodeName>,
    /// The nodes in sync whose copy is not misplaced.
    in_sync: BTreeSet<NodeName>,
}

impl Copies {
    pub(super) fn of(cache: &Cache, assumed: &Assumed, pod: &Pod, claim: &Claim, volume: &Volume) -> Option<Self> {
        let record @ Record { primary, members, in_sync, successor, .. } = volume.record.as_ref()?;
        let is_ready = |name: &NodeName| {
            cache.named::<Node>(name.as_str()).is_some_and(|node| node.ready == Some(ConditionStatus::True))
        };
        let is_current = |name: &&NodeName| in_sync.contains(*name) && is_ready(name);
        let node_of = |other: &Pod| {
            other.node.clone().or_else(|| assumed.get(&other.object.key).map(|(node, _)| NodeName::new(node.as_str())))
        };
        let others = cache.pods_with(&claim.object.key).filter(|other| other.uid() != pod.uid() && other.active());
        let used_on = others.filter_map(|other| node_of(other)).filter(|node| node == primary || is_ready(node));
        let only = if let Some(target) = volume.move_to.as_ref().filter(is_current) {
            Some((target.clone(), "node(s) were not the node that the volume moves to"))
        } else if volume.local_node.is_some() {
            Some((primary.clone(), "node(s) didn't match PersistentVolume's node affinity"))
        } else if let Some(node) = used_on.min_by_key(|node| node != primary) {
            Some((node, "node(s) were not the node on which another pod uses the replicated volume"))
        } else if !in_sync.iter().any(is_ready) {
            Some((primary.clone(), "node(s) had no current copy of the replicated volume"))
        } else {
            None
        };
        let scope = Scope::of_volume(cache, volume);
        let is_misplaced = |name: &NodeName| cache.named::<Node>(name.as_str()).is_some_and(|node| !scope.admits(node));
        let next = successor.as_ref().filter(is_current).unwrap_or(primary);
        Some(Self {
            only,
            failed: members
                .iter()
                .filter(|node| *node != primary && volume.reports.obstacle(record, node).is_some())
                .cloned()
                .collect(),
            members: members.clone(),
            bytes: volume.offered.bytes,
            primary: Some(next.clone()).filter(|node| !is_misplaced(node)),
            in_sync: in_sync.iter().filter(|node| !is_misplaced(node)).cloned().collect(),
            scope,
        })
    }
}

/// Returns the sets of nodes to try before all others, the best first: the primaries of the Pod's volumes, the nodes on
/// which all are in sync, and those with a copy of any.
pub(super) fn preferred(volumes: &[Copies]) -> Vec<BTreeSet<NodeName>> {
    let members: BTreeSet<NodeName> = volumes.iter().flat_map(|copies| &copies.members).cloned().collect();
    let with_all = |holds: fn(&Copies, &NodeName) -> bool| -> BTreeSet<NodeName> {
        members.iter().filter(|node| volumes.iter().all(|copies| holds(copies, node))).cloned().collect()
    };
    let mut sets = vec![
        with_all(|copies, node| copies.primary.as_ref() == Some(node)),
        with_all(|copies, node| copies.in_sync.contains(node)),
        members,
    ];
    sets.retain(|set| !set.is_empty());
    sets.dedup();
    sets
}
