//! Settings of the controllers.

/// Settings of the controllers, fixed for their lifetime.
#[derive(Clone, Debug)]
pub struct Config {
    /// The ranges that nodes' Pod ranges are cut from, as [`dhow_net_types::PodRanges`] reads them.
    pub cluster_cidr: String,
    /// The prefix length of a node's first Pod range. By default it depends on how many addresses are left.
    pub node_mask: Option<u8>,
    /// Seeds the scheduler's choice among equal nodes and the names of events: another one at each start.
    pub seed: u64,
    /// The cluster's CA in PEM: published as the ConfigMap `kube-root-ca.crt` of each namespace.
    pub ca_pem: Option<String>,
    /// Seconds after its last heartbeat until a node counts as lost.
    pub node_grace_s: u64,
    /// The addresses for Services of type LoadBalancer, as networks, ranges or single ones; if there are none, they get those of
    /// the nodes.
    pub load_balancer_pool: Vec<String>,
    /// The addresses for Gateways, in the same forms. Without any, Gateways share the nodes' addresses.
    pub gateway_address_pool: Vec<String>,
    /// The directory of the ACME authority that issues certificates for Ingresses and Gateways, if there is one.
    pub acme_directory: Option<String>,
    /// Pods of the default scheduler fill few nodes, as those of `packing-scheduler` do, instead of being spread.
    pub packs: bool,
    /// Pods that have ended and are kept; beyond that the oldest are deleted.
    pub finished_pods_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cluster_cidr: "10.64.0.0/10,fd64:686f:7700:1::/96".into(),
            node_mask: None,
            seed: 1,
            ca_pem: None,
            node_grace_s: 50,
            load_balancer_pool: Vec::new(),
            gateway_address_pool: Vec::new(),
            acme_directory: None,
            packs: false,
            finished_pods_max: 12_500,
        }
    }
}
