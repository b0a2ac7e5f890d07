//! Routes addresses outside the cluster's ranges: `externalIPs`, load balancer addresses and the nodes' own.
//!
//! Unlike cluster addresses, these can be claimed by several Services. All claims are kept in the order of precedence,
//! so the next one applies when a Service is deleted.

use super::{Port, Route, Tables};
use crate::update::{AddressSource, OutsideAddress, ServiceSpec};
use dhow_net_types::{Proto, ServiceId};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A load balancer's address comes first, then the oldest Service.
type Precedence = (AddressSource, Arc<str>, ServiceId);

/// The claims of all Services.
#[derive(Debug, Default)]
pub(super) struct Claims {
    ports: BTreeMap<(SocketAddr, Proto), BTreeMap<Precedence, Arc<Port>>>,
    /// Counts the claims to addresses that load balancers have assigned.
    balanced: BTreeMap<IpAddr, usize>,
}

impl Claims {
    pub(super) fn insert(&mut self, service: &ServiceSpec, ports: &[Arc<Port>]) {
        for address in &service.outside {
            for port in ports {
                let key = (SocketAddr::new(address.ip, port.spec().port), port.spec().proto);
                self.ports.entry(key).or_default().insert(precedence(service, address), port.clone());
            }
            if address.source == AddressSource::LoadBalancer {
                *self.balanced.entry(address.ip).or_default() += 1;
            }
        }
    }

    pub(super) fn remove(&mut self, service: &ServiceSpec) {
        for address in &service.outside {
            for key in service.ports.iter().map(|port| (SocketAddr::new(address.ip, port.port), port.proto)) {
                let Some(claims) = self.ports.get_mut(&key) else { continue };
                claims.remove(&precedence(service, address));
                if claims.is_empty() {
                    self.ports.remove(&key);
                }
            }
            match self.balanced.get_mut(&address.ip).filter(|_| address.source == AddressSource::LoadBalancer) {
                Some(1) => drop(self.balanced.remove(&address.ip)),
                Some(count) => *count -= 1,
                None => {}
            }
        }
    }

    pub(super) fn is_balanced(&self, ip: IpAddr) -> bool {
        self.balanced.contains_key(&ip)
    }
}

fn precedence(service: &ServiceSpec, address: &OutsideAddress) -> Precedence {
    (address.source, address.created.clone(), service.id.clone())
}

impl Tables {
    /// The TCP addresses and ports that Services have for external clients, in order.
    pub fn outside_fronts(&self) -> Vec<SocketAddr> {
        let claimed = self.outside.ports.keys().filter(|(_, proto)| *proto == Proto::Tcp).map(|(at, _)| *at);
        claimed.filter(|at| !self.in_cluster_range(at.ip()) && !self.is_node_port(*at, Proto::Tcp)).collect()
    }

    pub(super) fn route_outside(&self, caller: Option<&str>, to: SocketAddr, proto: Proto) -> Route {
        let is_node = self.node_addresses.contains_key(&to.ip());
        let claims = self.outside.ports.get(&(to, proto)).filter(|_| !self.is_node_port(to, proto));
        let mut claims = claims.into_iter().flatten();
        let claim = claims.find(|((source, _, service), _)| {
            let is_foreign = |caller: &str| *service.namespace != *caller && self.policies.is_isolated(caller);
            *source == AddressSource::LoadBalancer || !caller.is_some_and(is_foreign)
        });
        if let Some((_, port)) = claim {
            return Route::Service(self.backends(port).towards(to.ip()).clone());
        }
        match is_node.then(|| self.node_port(proto, to.port(), to.ip())).flatten() {
            Some(backends) => Route::Service(backends),
            None if self.outside.is_balanced(to.ip()) => Route::Refused,
            None => Route::External,
        }
    }

    /// Whether this is a node's address with an allocated node port, which no claim overrides.
    fn is_node_port(&self, at: SocketAddr, proto: Proto) -> bool {
        self.node_ports.contains_key(&(proto, at.port())) && self.node_addresses.contains_key(&at.ip())
    }
}
