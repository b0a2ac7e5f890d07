//! The label that protects a namespace from the other namespaces of its cluster.

/// The key of the label, on a Namespace.
pub const ISOLATION_LABEL: &str = "dhow.dev/isolation";
/// Its only value.
pub const ISOLATION_STRICT: &str = "strict";
