//! The flags of `dhow up` and `dhow server` for the addresses of LoadBalancer Services and Gateways.

use dhow_server::{Config, parse_pool, pools_overlap};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// Addresses to assign to LoadBalancer Services instead of the nodes' own: a CIDR, a range (192.0.2.10-192.0.2.20)
    /// or a single address, IPv4 or IPv6; can be repeated. Use the same value on every control node
    #[arg(long, value_name = "ADDRESSES", value_parser = parse_pool)]
    load_balancer_pool: Vec<String>,
    /// Addresses to assign to Gateways, so that each has its own, in the same forms as --load-balancer-pool. A node
    /// serves a Gateway if its machine has the address
    #[arg(long, value_name = "ADDRESSES", value_parser = parse_pool)]
    gateway_address_pool: Vec<String>,
}

impl Args {
    pub(crate) fn configure(&self, config: &mut Config) -> anyhow::Result<()> {
        anyhow::ensure!(
            !pools_overlap(&self.load_balancer_pool, &self.gateway_address_pool),
            "--load-balancer-pool and --gateway-address-pool overlap: give them separate ranges"
        );
        config.load_balancer_pool.clone_from(&self.load_balancer_pool);
        config.gateway_address_pool.clone_from(&self.gateway_address_pool);
        Ok(())
    }
}
