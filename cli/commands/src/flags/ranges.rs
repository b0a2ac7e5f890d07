//! Control node options for the address ranges of Pods and Services.

use dhow_server::{Config, NODE_PREFIXES};

/// The same for `dhow up` and `dhow server`.
#[derive(clap::Args)]
pub(crate) struct RangeArgs {
    /// The ranges of Pod addresses, separated by commas: one or more of IPv4, and at most one of IPv6. They can be
    /// extended later [default: the cluster's, or 10.64.0.0/10,fd64:686f:7700:1::/96]
    #[arg(long, value_name = "CIDRS")]
    cluster_cidr: Option<String>,
    /// The range of Service addresses, optionally followed by a comma and an IPv6 range. It cannot change later
    /// [default: the cluster's, or 10.43.0.0/16,fd64:686f:7700:2::/112]
    #[arg(long, value_name = "CIDRS")]
    service_cidr: Option<String>,
    /// The prefix length of a new node's IPv4 Pod range, 18 to 28 [default: 18 until a quarter of the addresses are
    /// taken, then 24]
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(i64::from(*NODE_PREFIXES.start())..=i64::from(*NODE_PREFIXES.end())))]
    node_cidr_mask_size: Option<u8>,
}

impl RangeArgs {
    pub(crate) fn configure(&self, config: &mut Config) {
        config.cluster_cidr.clone_from(&self.cluster_cidr);
        config.service_cidr.clone_from(&self.service_cidr);
        config.node_mask = self.node_cidr_mask_size;
    }
}
