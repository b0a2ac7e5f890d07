//! The optional parts of a node's configuration.

use crate::last_known::secret_key::KeepSecrets;
use crate::logs::LogConfig;
use crate::volumes::shares::Shares;

/// Options for [`Node::start_with`](crate::Node::start_with). Start from the default and set fields.
#[derive(Default)]
#[non_exhaustive]
pub struct StartOptions {
    /// Retention and export of container logs.
    pub logs: LogConfig,
    /// The network file systems from which volumes are mounted.
    pub shares: Shares,
    /// The storage of Secrets on disk, for use while the node is offline.
    pub keep_secrets: KeepSecrets,
    /// Moves the ports on the node's address to the address that replaces it on the same interface, as after a new DHCP
    /// lease. By default they stay on the configured address.
    pub move_ports: bool,
    /// Address ranges outside the cluster that Pods cannot reach, except for the API and listed outer Services.
    pub deny_egress: Vec<dhow_mesh::Cidr>,
    /// The interval at which the node verifies its volumes, snapshots and images: 24 hours by default, and at least a
    /// second.
    pub scrub_period: Option<std::time::Duration>,
}
