//! The driver `dhow.dev/replicated`: a directory on the primary's disk, and copies on other nodes.

use super::{DATA_FINALIZER, Disks, Driver, ONE_NODE, Provisioned, Request};
use crate::cache::Cache;
use crate::views::{ConditionStatus, Node};
use dhow_replication::{Parameters, RECORD_ANNOTATION, REPLICATED_DRIVER, Record};
use dhow_types::NodeName;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The feature of agents that can hold copies.
pub(crate) const FEATURE: &str = "replication";
/// The label of a node that, with the value `false`, keeps copies off it.
const COPIES_LABEL: &str = "dhow.dev/volume-copies";

pub(crate) static DRIVER: Driver =
    Driver { name: REPLICATED_DRIVER, modes: ONE_NODE, feature: Some(FEATURE), on_node_disk: true, provision };

fn provision(cache: &Cache, request: &Request<'_>) -> Result<Provisioned, String> {
    let primary = request.node.ok_or("no node was selected")?.name();
    let parameters = parameters(&request.class.parameters)?;
    let mut members = BTreeSet::from([primary.clone()]);
    while members.len() < parameters.copies {
        let staying: Vec<&NodeName> = members.iter().collect();
        let Some(node) = spare(cache, request.claim.wanted.bytes, &members, &staying) else { break };
        members.insert(node);
    }
    if members.len() < parameters.min_copies {
        return Err(format!(
            "minCopies is {}, but only {} of the nodes can hold a copy; {SPARE_NEEDS}",
            parameters.min_copies,
            members.len()
        ));
    }
    // A restore raises the generation of every record, so a new one can start at zero.
    let record =
        Record { created: request.claim.source.is_some(), ..Record::new(primary, members, parameters.min_copies, 0) };
    Ok(Provisioned {
        attributes: request.class.parameters.clone(),
        annotations: BTreeMap::from([(RECORD_ANNOTATION.to_owned(), record.to_json())]),
        affinity: None,
        finalizer: Some(DATA_FINALIZER),
    })
}

/// Parses the parameters of a class, or the attributes of a volume.
pub(crate) fn parameters(texts: &BTreeMap<String, String>) -> Result<Parameters, String> {
    Parameters::parse(texts.iter().map(|(name, value)| (name.as_str(), value.as_str()))).map_err(|err| err.to_string())
}

/// Returns whether an administrator has excluded a node from holding copies.
pub(crate) fn is_excluded(node: &Node) -> bool {
    node.object.index.label(COPIES_LABEL) == Some("false")
}

/// The requirements of [`spare`], for messages.
pub(crate) const SPARE_NEEDS: &str = "a copy needs a ready, schedulable node without taints, with enough free storage and an agent that supports replication";

/// Chooses a node for one more copy: in a zone that has none of the `staying` ones, and with the most free storage.
pub(crate) fn spare(
    cache: &Cache,
    bytes: i64,
    members: &BTreeSet<NodeName>,
    staying: &[&NodeName],
) -> Option<NodeName> {
    let disks = Disks::of(cache);
    let zones: Vec<Option<&str>> =
        staying.iter().filter_map(|name| cache.named::<Node>(name.as_str())).map(|node| node.zone()).collect();
    let candidates = cache.all::<Node>("").filter(|node| {
        // The taints include the one for a node that is short of disk.
        node.ready == Some(ConditionStatus::True)
            && node.blocking_taints.is_empty()
            && !(node.unschedulable || node.object.index.deleting || is_excluded(node))
            && node.supports(FEATURE)
            && disks.free_bytes(node) >= bytes
            && !members.contains(&node.name())
    });
    let best = candidates.min_by_key(|node| (zones.contains(&node.zone()), Reverse(disks.free_bytes(node))));
    best.map(|node| node.name())
}
