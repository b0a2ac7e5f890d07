//! Admission of Nodes: applies the labels and taints of join tokens, timestamps taints that evict Pods, and records that
//! nodes have been selected for Ingresses.

use super::Attributes;
use crate::access::keys;
use crate::view::View;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_net_types::{INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL, INGRESS_RESTRICTED_NAMESPACE, is_ingress_node};
use dhow_state::{Expect, Key, Op};
use dhow_types::Rng;

/// Gives the Node that an agent creates the labels and taints of its token. An agent's update leaves those labels as they
/// are: it sends its `--node-labels` at every start, and a refusal would keep it from running. The same holds for the
/// labels by which AgentUpdates select nodes, so that a device cannot choose its rollout.
///
/// Returns what it gave a new Node.
pub(crate) fn enroll(agent: &str, view: &dyn View, old: Option<&Tree>, new: &mut Tree) -> Tree {
    let enrollment = keys::enrollment(agent, view);
    let mut given = Tree::Null;
    let Some(old) = old else {
        enrollment.apply(new);
        enrollment.apply(&mut given);
        return given;
    };
    let has_changed = old["metadata"]["labels"] != new["metadata"]["labels"];
    let updates = if has_changed { view.list(dhow_fleet::waves::RESOURCE) } else { Vec::new() };
    let updates: Vec<Tree> = updates.iter().map(|update| update.tree()).collect();
    for key in
        enrollment.labels.keys().map(String::as_str).chain(updates.iter().flat_map(super::waves::selected_labels))
    {
        if let Some(value) = meta::label(old, key) {
            meta::set_label(new, key, value);
        } else if let Some(Tree::Object(labels)) = meta::at_mut(new, "metadata.labels") {
            labels.retain(|other, _| other != key);
        }
    }
    given
}

/// Records when each new evicting taint was added. Tolerations count from that time, and clients do not set it.
pub(crate) fn timestamp_taints(attributes: &Attributes<'_>, new: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    const SINCE: &str = "timeAdded";
    let old = attributes.old.unwrap_or(&Tree::Null);
    let now = attributes.ctx.now;
    let Some(Tree::Array(taints)) = meta::at_mut(new, "spec.taints") else { return Ok(()) };
    for taint in taints {
        if meta::text(taint, "effect") != "NoExecute" || !meta::text(taint, SINCE).is_empty() {
            continue;
        }
        let same = |other: &&Tree| ["key", "effect"].iter().all(|field| other.get(field) == taint.get(field));
        let before = meta::list(old, "spec.taints").iter().find(same).map(|before| meta::text(before, SINCE));
        let since = before.filter(|since| !since.is_empty()).map_or_else(|| now.to_rfc3339(), str::to_owned);
        meta::set(taint, SINCE, since);
    }
    Ok(())
}

/// Limits Ingresses and Gateways to the selected Nodes, in the transaction that selects one.
pub(crate) fn restrict_ingress(attributes: &Attributes<'_>, new: &mut Tree, _: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let is_selected = |node: &Tree| is_ingress_node(meta::label(node, INGRESS_NODE_LABEL));
    if !is_selected(new) || attributes.old.is_some_and(is_selected) {
        return Ok(Vec::new());
    }
    let namespace = attributes.ctx.view.get(&Key::new("namespaces", "", INGRESS_RESTRICTED_NAMESPACE));
    let namespace = namespace.ok_or_else(|| ApiError::not_found("namespaces", INGRESS_RESTRICTED_NAMESPACE))?;
    if namespace.index.label(INGRESS_RESTRICTED_LABEL).is_some() {
        return Ok(Vec::new());
    }
    let mut tree = namespace.tree();
    meta::set_label(&mut tree, INGRESS_RESTRICTED_LABEL, "selected");
    let key = namespace.key.clone();
    let expect = Expect::At(namespace.revision);
    Ok(vec![Op::Put { key, value: crate::write::encode(&tree)?, expect, expires: None }])
}
