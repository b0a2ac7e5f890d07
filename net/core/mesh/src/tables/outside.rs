//! Routes addresses outside the cluster's ranges by the table of claims: `externalIPs`, load balancer addresses and the
//! nodes' own.

use super::{Route, Tables};
use crate::backends::Backends;
use crate::update::ServiceSpec;
use dhow_net_types::claims::{Claim, Claims, Usage};
use dhow_net_types::{Frontend, Proto, ServiceId};
use dhow_types::{ColdSort as _, NodeName};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

impl Tables {
    /// The table of claims.
    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// The table of claims, for adding those that are not of Services.
    pub fn claims_mut(&mut self) -> &mut Claims {
        &mut self.claims
    }

    /// The ports of this protocol that Services have on every node, in order.
    pub fn node_ports(&self, proto: Proto) -> impl Iterator<Item = u16> + '_ {
        let forwarded = self.claims.firsts().filter(|claim| claim.usage.is_forwarded()).map(|claim| claim.at);
        forwarded.filter(move |at| at.address.is_none() && at.proto == proto).map(|at| at.port)
    }

    /// The ports that load balancers ask for.
    pub fn host_ports(&self) -> impl Iterator<Item = (Proto, u16)> + '_ {
        let balanced = self.claims.all().filter(|claim| claim.usage == Usage::LoadBalancer);
        balanced.map(|claim| (claim.at.proto, claim.at.port))
    }

    /// The endpoints behind a port of every node, for a client with this address.
    pub fn node_port(&self, proto: Proto, port: u16, client: IpAddr) -> Option<Arc<Backends>> {
        self.claimed_backends(self.claims.queue(Frontend { address: None, port, proto }).next()?, client)
    }

    /// The endpoints for a TCP connection that the socket of a node port has accepted. A socket on all addresses also
    /// accepts the clients of addresses that others have claimed.
    pub fn accepted(&self, port: u16, local: SocketAddr, client: IpAddr) -> Option<Arc<Backends>> {
        let frontends = [Frontend::tcp(port), Frontend::of(local, Proto::Tcp)];
        self.claimed_backends(frontends.into_iter().filter_map(|at| self.claims.queue(at).next()).min()?, client)
    }

    /// The TCP addresses and ports that Services have for external clients, in order.
    pub fn outside_fronts(&self) -> Vec<SocketAddr> {
        let forwarded = self.claims.firsts().filter(|claim| claim.usage.is_forwarded() && claim.at.proto == Proto::Tcp);
        let front = |claim: &Claim| {
            let ip = claim.at.address.filter(|ip| !self.in_cluster_range(*ip))?;
            self.claims.check(claim, self.node_addresses.contains_key(&ip)).ok()?;
            Some(SocketAddr::new(ip, claim.at.port))
        };
        let mut fronts: Vec<SocketAddr> = forwarded.filter_map(front).collect();
        fronts.cold_sort();
        fronts
    }

    pub(super) fn route_outside(&self, caller: Option<&str>, to: SocketAddr, proto: Proto) -> Route {
        // An untrusted node could report the address of any server, and so divert its clients to a load balancer.
        let is_believed = |name: &NodeName| *name == self.config.node || self.is_trusted(name) || to.ip().is_loopback();
        let nodes = self.node_addresses.get(&to.ip()).into_iter().flatten().filter(|name| is_believed(name));
        let is_node = nodes.clone().next().is_some();
        let is_pooled = self.pool_addresses.contains_key(&to.ip());
        // Another node's proxy may have other ports than this one's, or Gateways that this node does not watch.
        // A node can report any address, so its word does not count for one from a pool.
        let mut others = nodes.filter(|name| !is_pooled && **name != self.config.node);
        if others.any(|name| self.nodes.get(name).is_some_and(|node| node.proxy_ports.contains(&(proto, to.port())))) {
            return Route::External;
        }
        let isolated = caller.filter(|caller| self.policies.is_isolated(caller));
        let counts = |claim: &Claim| {
            claim.usage != Usage::ExternalIp || isolated.is_none_or(|caller| *claim.holder.namespace == *caller)
        };
        let receiver = self.claims.receiver(Frontend::of(to, proto), is_node, counts);
        match receiver.and_then(|claim| self.claimed_backends(claim, to.ip())) {
            Some(backends) => Route::Service(backends),
            None if is_pooled => Route::Refused,
            None => Route::External,
        }
    }

    fn claimed_backends(&self, claim: &Claim, client: IpAddr) -> Option<Arc<Backends>> {
        let id = ServiceId { namespace: claim.holder.namespace.clone(), name: claim.holder.name.clone() };
        let service = self.services.get(&id).filter(|_| claim.usage.is_forwarded())?;
        Some(self.backends(service.ports.get(claim.index)?).towards(client).clone())
    }

    /// Replaces the claims of a Service, before the Service itself is replaced or removed.
    pub(super) fn put_claims(&mut self, id: &ServiceId, new: Option<&ServiceSpec>) {
        let old = self.services.get(id).map(|service| &*service.spec);
        let [old, new] = [old, new].map(|spec| spec.map_or(&[][..], |spec| &spec.claims));
        let pooled = |claim: &Claim| claim.at.address.filter(|_| claim.usage == Usage::PoolAddress);
        for ip in old.iter().filter_map(pooled) {
            match self.pool_addresses.get_mut(&ip) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.pool_addresses.remove(&ip)),
            }
        }
        new.iter().filter_map(pooled).for_each(|ip| *self.pool_addresses.entry(ip).or_default() += 1);
        if let Some(claim) = old.first() {
            self.claims.remove(&claim.holder);
        }
        self.claims.extend(new.iter().cloned());
    }
}
