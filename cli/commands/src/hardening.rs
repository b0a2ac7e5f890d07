//! Reads whether a cluster is hardened, and labels the nodes of `dhow up` as trusted.

use crate::kube::{items, name_of};
use dhow_api::meta;
use dhow_client::{Client, ClientError, PatchType};
use dhow_server::{HARDENED_LABEL, HARDENED_NAMESPACE, INGRESS_NODE_LABEL, VOLUME_NODE_LABEL};
use serde_json::json;
use std::collections::BTreeSet;

/// Returns whether the cluster is hardened.
pub(crate) async fn is_on(client: &Client) -> Result<bool, ClientError> {
    let system = client.get(&format!("/api/v1/namespaces/{HARDENED_NAMESPACE}")).await?;
    Ok(meta::label(&system, HARDENED_LABEL) == Some("true"))
}

/// Lets the nodes in the control node's own process hold volumes and, unless others were selected, serve Ingresses.
/// Labels that an administrator has set stay as they are.
pub(crate) async fn trust_own_nodes(client: &Client, names: &BTreeSet<String>) -> Result<(), ClientError> {
    if !is_on(client).await? {
        return Ok(());
    }
    let nodes = client.get("/api/v1/nodes").await?;
    let (own, others): (Vec<_>, Vec<_>) = items(&nodes).iter().partition(|node| names.contains(name_of(node)));
    let serves = others.iter().all(|node| meta::label(node, INGRESS_NODE_LABEL) != Some("true"));
    for label in serves.then_some(INGRESS_NODE_LABEL).into_iter().chain([VOLUME_NODE_LABEL]) {
        for node in own.iter().filter(|node| meta::label(node, label).is_none()) {
            let patch = json!({"metadata": {"labels": {label: "true"}}});
            client.patch(&format!("/api/v1/nodes/{}", name_of(node)), PatchType::Merge, &patch).await?;
        }
    }
    Ok(())
}
