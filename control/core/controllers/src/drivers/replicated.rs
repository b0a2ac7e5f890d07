//! The driver `dhow.dev/replicated`: a directory on the primary's disk, and copies on other nodes.

mod placement;

use super::{DATA_FINALIZER, Driver, ONE_NODE, Provisioned, Request};
use crate::cache::Cache;
use crate::views::Node;
use dhow_replication::{Parameters, RECORD_ANNOTATION, REPLICATED_DRIVER, Record};
use dhow_types::NodeName;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) use placement::{Scope, with_home};

/// The feature of agents that can hold copies.
pub(crate) const FEATURE: &str = "replication";
/// The feature of agents that read data level 2, and whose update cannot be taken back.
pub(crate) const FORMATS_FEATURE: &str = "data-level-2";
/// Maximum nodes that are asked for the volume of a claim that had none in a backup. Data on others is set aside.
const SEARCHED_MAX: usize = 128;

pub(crate) static DRIVER: Driver =
    Driver { name: REPLICATED_DRIVER, modes: ONE_NODE, feature: Some(FEATURE), on_node_disk: true, provision };

fn provision(cache: &Cache, request: &Request<'_>) -> Result<Provisioned, String> {
    let node = request.node.ok_or("no node was selected")?;
    let parameters = parameters(&request.class.parameters)?;
    let primary = node.name();
    let scope = Scope::new(cache, &parameters, node.site());
    let mut members = BTreeSet::from([primary.clone()]);
    while members.len() < parameters.copies {
        let staying: Vec<&NodeName> = members.iter().collect();
        let Some(node) = scope.spare(cache, request.claim.wanted.bytes, &members, &staying) else { break };
        members.insert(node);
    }
    if members.len() < parameters.min_copies {
        return Err(format!(
            "minCopies is {}, but only {} of the nodes can hold a copy; {}",
            parameters.min_copies,
            members.len(),
            scope.spare_needs()
        ));
    }
    // A restore raises the generation of every record, so a new one can start at zero.
    let mut record =
        Record { created: request.claim.source.is_some(), ..Record::new(primary, members, parameters.min_copies, 0) };
    record.new_formats = all_read_new_formats(cache, &record, &scope, parameters.copies);
    if let Some(generation) = request.claim.restored_generation() {
        let handle = request.claim.volume_to_make();
        let nodes = cache.all::<Node>("").filter(|node| scope.admits(node) && node.supports(FEATURE));
        let (likely, others): (Vec<_>, Vec<_>) =
            nodes.partition(|node| node.set_aside.iter().any(|it| it.volume == handle));
        let asked = likely.into_iter().chain(others).take(SEARCHED_MAX);
        record = record.of_restored_claim(generation, asked.map(|node| node.name()));
    }
    Ok(Provisioned {
        attributes: request.class.parameters.clone(),
        annotations: BTreeMap::from([(RECORD_ANNOTATION.to_owned(), record.to_json())]),
        affinity: None,
        finalizer: Some(DATA_FINALIZER),
    })
}

/// Returns whether all members of a volume have [`FORMATS_FEATURE`]. While it has too few, so must all nodes that
/// could get a copy.
pub(crate) fn all_read_new_formats(cache: &Cache, record: &Record, scope: &Scope, copies: usize) -> bool {
    let reads = |name: &NodeName| cache.named::<Node>(name.as_str()).is_some_and(|node| node.supports(FORMATS_FEATURE));
    let mut candidates = cache.all::<Node>("").filter(|node| node.supports(FEATURE) && !scope.excludes(node));
    record.members.iter().all(reads)
        && (record.members.len() >= copies || candidates.all(|node| node.supports(FORMATS_FEATURE)))
}

/// Parses the parameters of a class, or the attributes of a volume.
pub(crate) fn parameters(texts: &BTreeMap<String, String>) -> Result<Parameters, String> {
    Parameters::parse(texts.iter().map(|(name, value)| (name.as_str(), value.as_str()))).map_err(|err| err.to_string())
}
