//! Decides which sockets a node may open. Claims to different frontends can need the same socket: a privileged port
//! moves to its fallback, and a socket on all addresses excludes those on single ones.

use super::{Claim, Claims, Denial, Reserved, Usage};
use crate::Frontend;
use dhow_types::IpPair;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The part of a node that wants a socket.
#[derive(Clone, Debug)]
pub enum Server {
    Services,
    HealthChecks,
    /// Ingresses and Gateways.
    Proxy,
    /// The host port with this claim.
    Pod(Claim),
}

/// A socket, and what it is for.
#[derive(Clone, Debug)]
pub struct SocketRequest {
    pub server: Server,
    /// The claims of the objects.
    pub frontend: Frontend,
    /// The address that the node would listen on.
    pub socket: SocketAddr,
}

impl SocketRequest {
    fn is_web(&self) -> bool {
        matches!(self.server, Server::Proxy) && self.frontend.is_web()
    }

    /// Whether the socket is on the frontend's fallback port.
    pub fn is_fallback(&self) -> bool {
        Frontend::fallback(self.frontend.port) == Some(self.socket.port())
    }

    fn serves(&self, claim: &Claim) -> bool {
        match &self.server {
            Server::Services => claim.usage.is_forwarded(),
            Server::HealthChecks => claim.usage == Usage::HealthCheck,
            Server::Proxy => claim.usage.is_listener(),
            Server::Pod(own) => own.holder == claim.holder,
        }
    }
}

impl Claims {
    /// Sets the addresses on which this node serves the claims that name none. Returns whether they have changed.
    pub fn set_own_ips(&mut self, ips: IpPair) -> bool {
        self.own_ips.replace(ips) != Some(ips)
    }

    /// Records whether a frontend is on its fallback port, which later claims then lose. Returns whether that is new.
    pub fn set_moved(&mut self, request: &SocketRequest) -> bool {
        let port = (request.frontend.proto, request.frontend.port);
        let is_shared = request.frontend.address.is_none() && !request.is_web();
        is_shared && if request.is_fallback() { self.moved.insert(port) } else { self.moved.remove(&port) }
    }

    /// Decides whether a socket may be open, and returns the namespace that pays for it, if any. `is_own` tells the
    /// node's addresses.
    pub fn grant(&self, request: &SocketRequest, is_own: impl Fn(IpAddr) -> bool) -> Result<Option<Arc<str>>, Denial> {
        let frontend = request.frontend;
        let ip = request.socket.ip();
        let port = (frontend.proto, request.socket.port());
        let is_on_nodes =
            frontend.address.is_none() || self.own_ips.is_some_and(|own| own.iter().any(|own| overlap(own, ip)));
        let reserved = self.reservations(port).find(|part| match part {
            // A control node may listen on all addresses.
            Reserved::ControlNode => true,
            Reserved::Agent => is_on_nodes,
            Reserved::Ingress => is_on_nodes && !request.is_web(),
        });
        if let Some(part) = reserved {
            return Err(Denial::Reserved(part));
        }
        let Some(own) = self.claim_behind(request).filter(|_| !request.is_web()) else { return Ok(None) };
        if !request.serves(own) {
            return Err(match &request.server {
                Server::Pod(claim) => Denial::by(own, &claim.holder.namespace),
                _ => Denial::Taken(own.holder.kind),
            });
        }
        self.check_allowed(own)?;
        let is_earlier = |other: &&Claim| {
            let shares_proxy = other.at.port == own.at.port && other.usage.is_listener() && own.usage.is_listener();
            // A Service's socket on all addresses forwards each client by the address that it has called.
            let forwards = ip.is_unspecified() && own.usage.is_forwarded() && other.usage.is_forwarded();
            let is_served = shares_proxy || (forwards && other.at.address.is_some()) || other.holder == own.holder;
            !is_served && (other.since, &other.holder) < (own.since, &own.holder)
        };
        let of_nodes = self.first_on_nodes(port).filter(|_| is_on_nodes);
        let addressed = self.firsts_at(frontend, request.socket).filter(|other| {
            // Anybody can name an address that the machine does not have.
            other.usage != Usage::ExternalIp || other.at.address.is_some_and(|at| at == ip || is_own(at))
        });
        let mut rivals = of_nodes.into_iter().chain(addressed).filter(|other| self.check_allowed(other).is_ok());
        match rivals.find(is_earlier) {
            Some(first) => Err(Denial::by(first, &own.holder.namespace)),
            None => Ok(Some(own.holder.namespace.clone())),
        }
    }

    /// The first claim to the frontend. The proxy's socket on all addresses also serves the Gateways' own addresses.
    fn claim_behind(&self, request: &SocketRequest) -> Option<&Claim> {
        let first = self.queue(request.frontend).next();
        if !matches!(request.server, Server::Proxy) || !request.socket.ip().is_unspecified() {
            return first;
        }
        let all = self.queues_of((request.frontend.proto, request.frontend.port)).filter_map(|queue| queue.first());
        all.filter(|claim| claim.usage.is_listener()).min_by_key(|claim| claim.since).or(first)
    }

    /// The first claims to the single addresses that a socket is in the way of.
    fn firsts_at(&self, frontend: Frontend, socket: SocketAddr) -> impl Iterator<Item = &Claim> {
        let ip = socket.ip();
        let port = socket.port();
        let any = if ip.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
        let exact = [ip, any].map(|ip| self.queue(Frontend { address: Some(ip), port, ..frontend }).next());
        let all = self.queues_of((frontend.proto, port)).take_while(move |_| ip.is_unspecified());
        let all = all.filter_map(|queue| queue.first());
        exact.into_iter().flatten().chain(all.filter(move |claim| claim.at.address.is_some_and(|at| overlap(at, ip))))
    }
}

fn overlap(one: IpAddr, other: IpAddr) -> bool {
    one.is_ipv4() == other.is_ipv4() && (one == other || one.is_unspecified() || other.is_unspecified())
}
