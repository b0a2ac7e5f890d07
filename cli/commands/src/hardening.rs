//! Reads whether a cluster is hardened or has safe defaults, and labels the nodes of `dhow up` as trusted.

use crate::kube::{items, name_of};
use dhow_api::meta;
use dhow_client::{Client, ClientError, PatchType};
use dhow_fleet::{Report, Unable};
use dhow_server::{
    DEFAULTS_LABEL, HARDENED_LABEL, HARDENED_NAMESPACE, INGRESS_NODE_LABEL, NO_DEFAULTS, VOLUME_NODE_LABEL,
};
use serde_json::{Value as Tree, json};
use std::collections::BTreeSet;

/// Returns whether the cluster is hardened.
pub(crate) async fn is_on(client: &Client) -> Result<bool, ClientError> {
    let system = client.get(&format!("/api/v1/namespaces/{HARDENED_NAMESPACE}")).await?;
    Ok(meta::label(&system, HARDENED_LABEL) == Some("true"))
}

/// Returns the version of the safe defaults that the cluster has adopted.
pub(crate) async fn defaults(client: &Client) -> Result<Option<String>, ClientError> {
    let system = client.get(&format!("/api/v1/namespaces/{HARDENED_NAMESPACE}")).await?;
    Ok(defaults_of(&system).map(str::to_owned))
}

/// Returns that version from the Namespace `kube-system`.
pub(crate) fn defaults_of(system: &Tree) -> Option<&str> {
    meta::label(system, DEFAULTS_LABEL).filter(|version| *version != NO_DEFAULTS)
}

/// Returns whether a Node runs in the process of a control node.
pub(crate) fn is_built_in(node: &Tree) -> bool {
    Report::of(node).is_some_and(|report| report.unable == Some(Unable::ControlNode))
}

/// Lets the nodes in the control node's own process hold volumes and, unless agents were selected, serve Ingresses.
/// Labels that an administrator has set stay as they are.
pub(crate) async fn trust_own_nodes(client: &Client, names: &BTreeSet<String>) -> Result<(), ClientError> {
    if !is_on(client).await? {
        return Ok(());
    }
    let nodes = client.get("/api/v1/nodes").await?;
    let (own, others): (Vec<_>, Vec<_>) = items(&nodes).iter().partition(|node| names.contains(name_of(node)));
    let serves = others.iter().all(|node| is_built_in(node) || meta::label(node, INGRESS_NODE_LABEL) != Some("true"));
    for label in serves.then_some(INGRESS_NODE_LABEL).into_iter().chain([VOLUME_NODE_LABEL]) {
        for node in own.iter().filter(|node| meta::label(node, label).is_none()) {
            let patch = json!({"metadata": {"labels": {label: "true"}}});
            client.patch(&format!("/api/v1/nodes/{}", name_of(node)), PatchType::Merge, &patch).await?;
        }
    }
    Ok(())
}
