//! Decides how far this node trusts the traffic of other nodes.
//!
//! A hardened cluster trusts only the nodes that serve Ingresses, because their proxies must reach every backend.

use super::{Tables, gateway_of};
use dhow_types::NodeName;
use std::net::IpAddr;

impl Tables {
    /// Returns whether other nodes let a node pass their ingress rules, and believe the client addresses that it reports.
    pub fn is_trusted(&self, node: &NodeName) -> bool {
        !self.policies.is_hardened() || self.nodes.get(node).is_some_and(|node| node.is_ingress)
    }

    /// Returns whether a client with one of this node's addresses may be a Pod of another node. In a hardened cluster, Pods
    /// call an untrusted node through the host, which gives them that address if both agents run on one machine.
    pub fn may_hide_foreign_pods(&self, own: IpAddr) -> bool {
        !self.is_trusted(&self.config.node) || self.is_address_of_other_node(own)
    }

    /// Returns whether a node's address belongs to this node or to a trusted one.
    pub fn is_trusted_address(&self, ip: IpAddr) -> bool {
        let is_trusted = |node: &NodeName| *node == self.config.node || self.is_trusted(node);
        match self.node_of(ip) {
            Some(owner) => is_trusted(owner),
            None => self.node_addresses.get(&ip).is_some_and(|nodes| nodes.iter().any(is_trusted)),
        }
    }

    /// Returns the source address that Pods and policies see for traffic that `peer` sends as `from`, or `None` to refuse it.
    ///
    /// An untrusted node could name any client, so all its traffic gets an address of its own Pod range. A trusted one
    /// may use a range that is not known yet, because the tables can lag.
    pub fn source_of(&self, peer: &NodeName, from: IpAddr) -> Option<IpAddr> {
        match self.node_of(from) {
            // Policies take that address for a Pod of `kube-system`.
            _ if self.dns_ip() == Some(from) => None,
            Some(owner) => (owner == peer).then_some(from),
            None if self.is_trusted(peer) => Some(from),
            None => {
                let gateways = self.nodes.get(peer)?.pod_cidrs.iter().filter_map(gateway_of);
                gateways.filter(|ip| self.node_of(*ip) == Some(peer)).min_by_key(|ip| ip.is_ipv6() != from.is_ipv6())
            }
        }
    }
}
