//! The driver `dhow.dev/local`: a directory on one node's disk.

use super::{DATA_FINALIZER, Driver, ONE_NODE, Provisioned, Request};
use crate::cache::Cache;
use crate::views::{Class, HOSTNAME, View, Volume, view};
use dhow_api::{Tree, meta};
use dhow_replication::{RESTORED_ANNOTATION, Record};
use dhow_state::Object;
use dhow_types::NodeName;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Set on a volume once its node has created the directory.
const CREATED_ANNOTATION: &str = "dhow.dev/volume-created";

pub(crate) static DRIVER: Driver =
    Driver { name: "dhow.dev/local", modes: ONE_NODE, feature: None, on_node_disk: true, provision };

fn provision(cache: &Cache, request: &Request<'_>) -> Result<Provisioned, String> {
    let node = request.node.ok_or("no node was selected")?;
    let restored = request.claim.restored_generation().map(|it| (RESTORED_ANNOTATION.to_owned(), it.to_string()));
    Ok(Provisioned {
        attributes: size_attributes(cache, request.class),
        annotations: restored.into_iter().collect(),
        affinity: Some(affinity(&node.object.key.name)),
        finalizer: Some(DATA_FINALIZER),
    })
}

/// Returns the attribute that makes writes beyond the capacity fail, if the class has any value for it but `false`.
/// Under the safe defaults, it needs none.
fn size_attributes(cache: &Cache, class: &Class) -> BTreeMap<String, String> {
    const ENFORCE_SIZE: &str = "enforceSize";
    let system = cache.object(&dhow_state::Key::new("namespaces", "", dhow_net_types::HARDENED_NAMESPACE));
    let has_defaults = system
        .and_then(|it| it.index.label(dhow_net_types::DEFAULTS_LABEL))
        .is_some_and(|it| it != dhow_net_types::NO_DEFAULTS);
    let enforces = class.parameters.get(ENFORCE_SIZE).map_or(has_defaults, |value| value != "false");
    enforces.then(|| (ENFORCE_SIZE.to_owned(), "true".to_owned())).into_iter().collect()
}

/// Returns the record that a volume gets with its first move. After a restore, that starts with a search for a newer one.
pub(crate) fn first_record(volume: &Volume) -> Option<Record> {
    let node = NodeName::new(volume.local_node.as_deref()?);
    let metadata = volume.object.metadata();
    let created = meta::annotation(&metadata, CREATED_ANNOTATION).is_some();
    let generation = meta::annotation(&metadata, RESTORED_ANNOTATION).and_then(|text| text.parse().ok());
    Some(Record { created, ..Record::new(node, [], 1, 0) }.in_generation(generation.unwrap_or(0)))
}

/// Returns the record that starts the search for a local volume that had none in the backup, and may have been moved since.
pub fn restored_record(volume: &Arc<Object>) -> Option<Record> {
    let View::Volume(volume) = view(volume) else { return None };
    first_record(&volume).filter(|record| record.restore.is_some())
}

/// Returns the node affinity of a volume on this node.
pub(crate) fn affinity(node: &str) -> Tree {
    let on_node = json!({"key": HOSTNAME, "operator": "In", "values": [node]});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}})
}
