//! The optional parts of a node's configuration.

use crate::{KeepSecrets, LogConfig, Shares};

/// Options for [`Node::start_with`](crate::Node::start_with). Start from the default and set fields.
#[derive(Default)]
#[non_exhaustive]
pub struct StartOptions {
    /// Retention and export of container logs.
    pub logs: LogConfig,
    /// The network file systems from which volumes are mounted.
    pub shares: Shares,
    /// Whether Secrets are kept on disk for use while the node is offline.
    pub keep_secrets: KeepSecrets,
}
