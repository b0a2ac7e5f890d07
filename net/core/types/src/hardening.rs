//! The labels of a hardened cluster, which trusts neither its namespaces nor its nodes.

/// The label that turns hardening on, with the value `true`.
pub const HARDENED_LABEL: &str = "dhow.dev/hardened";
/// The Namespace that has that label. Every node receives it, also in a Site, and saves it for offline starts.
pub const HARDENED_NAMESPACE: &str = "kube-system";
/// The label of that Namespace with the version of the cluster's safe defaults.
pub const DEFAULTS_LABEL: &str = "dhow.dev/defaults";
/// The value of that label that turns them off again.
pub const NO_DEFAULTS: &str = "none";
/// The label of the Nodes that may hold replicated volumes, with the value `true`. Agents cannot set it.
pub const VOLUME_NODE_LABEL: &str = "node-restriction.kubernetes.io/storage";
/// The feature that agents announce if they enforce hardening.
pub const HARDENING_FEATURE: &str = "hardening";

/// Returns whether this value of [`HARDENED_LABEL`] turns hardening on.
pub fn is_hardened(label: Option<&str>) -> bool {
    label == Some("true")
}
