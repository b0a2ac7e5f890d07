//! The driver `dhow.dev/local`: a directory on one node's disk.

use super::{DATA_FINALIZER, Driver, ONE_NODE, Provisioned, Request};
use crate::cache::Cache;
use crate::views::{Class, HOSTNAME};
use dhow_api::Tree;
use serde_json::json;
use std::collections::BTreeMap;

pub(crate) static DRIVER: Driver =
    Driver { name: "dhow.dev/local", modes: ONE_NODE, feature: None, on_node_disk: true, provision };

fn provision(_: &Cache, request: &Request<'_>) -> Result<Provisioned, String> {
    let node = request.node.ok_or("no node was selected")?;
    Ok(Provisioned {
        attributes: size_attributes(request.class),
        affinity: Some(affinity(&node.object.key.name)),
        finalizer: Some(DATA_FINALIZER),
        ..Provisioned::default()
    })
}

/// Returns the attribute that makes writes beyond the capacity fail, if the class has any value for it but `false`.
fn size_attributes(class: &Class) -> BTreeMap<String, String> {
    const ENFORCE_SIZE: &str = "enforceSize";
    let enforces = class.parameters.get(ENFORCE_SIZE).is_some_and(|value| value != "false");
    enforces.then(|| (ENFORCE_SIZE.to_owned(), "true".to_owned())).into_iter().collect()
}

/// Returns the node affinity of a volume on this node.
pub(crate) fn affinity(node: &str) -> Tree {
    let on_node = json!({"key": HOSTNAME, "operator": "In", "values": [node]});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}})
}
