//! The labels that select the nodes that serve Ingresses and Gateways.

/// The label of a selected Node, with the value `true`. Agents cannot set labels in this domain.
pub const INGRESS_NODE_LABEL: &str = "node-restriction.kubernetes.io/ingress";
/// The label that limits serving to the selected Nodes, with any value. It is set when the first Node is selected and
/// outlives it, so that deleting the last selected Node does not open the keys to all others.
pub const INGRESS_RESTRICTED_LABEL: &str = "dhow.dev/ingress-nodes";
/// The Namespace that has that label.
pub const INGRESS_RESTRICTED_NAMESPACE: &str = "kube-system";

/// Whether a Node with this value of [`INGRESS_NODE_LABEL`] is selected.
pub fn is_ingress_node(label: Option<&str>) -> bool {
    label == Some("true")
}
