//! Shares the proxy's connections among client addresses and among namespaces.
//!
//! A connection counts for its address from the start, and for the namespace of its latest route. An address with many
//! connections gets less of a namespace than either may have in total. So one client cannot lock others out of a
//! namespace, and one namespace cannot take all connections of a load balancer that the proxy was not told about.

use crate::settings::{Settings, is_within};
use dhow_switch::{CountedSocket, Switch, descriptors};
use dhow_tasks::{Share, Shares};
use parking_lot::Mutex;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// Connections of all clients. One address can have more than 16,384 of them to one namespace.
const CONNECTIONS_MAX: usize = 25_000;
/// The typical size of the HTTP and TLS buffers of a connection.
const BUFFER_BYTES: usize = 32 << 10;
/// The shortest time between two warnings about refused connections.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The pools of one proxy.
pub(crate) struct Connections {
    clients: Shares,
    namespaces: Shares,
    /// By namespace, the connections that addresses have beyond their first `light_max`.
    heavy: Shares,
    light_max: usize,
    warned: Mutex<Option<Instant>>,
}

/// The places of one connection.
pub(crate) struct Place {
    pools: Arc<Connections>,
    _client: Share,
    _descriptor: Share,
    is_heavy: bool,
    socket: OnceLock<CountedSocket>,
    namespace: Mutex<Option<(Share, Option<Share>)>>,
}

impl Default for Connections {
    fn default() -> Self {
        Self::new(CONNECTIONS_MAX.min(descriptors::pool_size()))
    }
}

impl Connections {
    fn new(max: usize) -> Self {
        let [clients, namespaces, heavy] = [max, max, max / 8 * 7].map(Shares::new);
        Self { clients, namespaces, heavy, light_max: max / 100, warned: Mutex::default() }
    }

    /// Counts a new connection, unless its address has used up its share.
    pub(crate) fn admit(self: &Arc<Self>, settings: &Settings, addr: SocketAddr, is_node: bool) -> Option<Arc<Place>> {
        let is_balancer = |ip| is_within(&settings.trusted_proxies, ip) || is_within(&settings.proxy_protocol, ip);
        let owner = match addr.ip().to_canonical() {
            // Each of its connections stands for another client.
            ip if is_balancer(ip) => addr.to_string(),
            // One namespace can have Pods on all of them.
            _ if is_node => "all nodes".to_owned(),
            IpAddr::V4(ip) => ip.to_string(),
            // One host can use any address of its subnet.
            IpAddr::V6(ip) => format!("{}/64", Ipv6Addr::from(u128::from(ip) >> 64 << 64)),
        };
        let client = self.take(&self.clients, &owner)?;
        let is_heavy = self.clients.held(&owner) > self.light_max;
        Some(Arc::new(Place {
            pools: self.clone(),
            _client: client,
            _descriptor: descriptors::take(&owner, 1)?,
            is_heavy,
            socket: OnceLock::new(),
            namespace: Mutex::default(),
        }))
    }

    fn take(&self, pool: &Shares, owner: &str) -> Option<Share> {
        pool.take(owner).or_else(|| {
            let mut warned = self.warned.lock();
            if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                *warned = Some(Instant::now());
                tracing::warn!(why = pool.refusal(owner, "connections"), "refused an ingress connection");
            }
            None
        })
    }
}

impl Place {
    /// Counts the connection's buffers toward the node's limit. Connections without a route share one owner.
    pub(crate) fn count_buffers(&self, switch: &Switch, socket: &TcpStream) {
        self.socket.get_or_init(|| switch.count_socket(socket, "(ingress)", BUFFER_BYTES));
    }

    /// Counts the connection for a namespace, unless that has used up its share. Repeating it touches no shared state.
    pub(crate) fn enter(&self, namespace: &str) -> bool {
        let mut current = self.namespace.lock();
        let pools = &self.pools;
        if current.as_ref().is_some_and(|(share, _)| share.owner() == namespace) {
            return true;
        }
        let take = || {
            let heavy = if self.is_heavy { Some(pools.take(&pools.heavy, namespace)?) } else { None };
            Some((pools.take(&pools.namespaces, namespace)?, heavy))
        };
        let Some(shares) = take() else { return false };
        *current = Some(shares);
        if let Some(socket) = self.socket.get() {
            socket.assign(namespace);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_address_or_namespace_takes_all_connections() {
        let settings = Settings { trusted_proxies: vec!["10.0.0.0/8".parse().unwrap()], ..Settings::default() };
        // In each step, an address opens as many connections as it can; without a namespace, it sends no request.
        for steps in [
            &[("192.0.2.1", "", 600), ("::ffff:192.0.2.1", "", 0), ("192.0.2.2", "a", 150)][..],
            &[("2001:db8::1", "", 600), ("2001:db8::2", "", 0), ("2001:db8:1::1", "", 150)],
            &[("192.0.2.1", "a", 533), ("192.0.2.2", "a", 8)],
            &[("192.0.2.1", "a", 533), ("192.0.2.1", "b", 67)],
            &[("10.0.0.1", "a", 600), ("10.0.0.2", "b", 150)],
            &[("10.0.0.1", "", 800)],
            // Two nodes, and then an outside client.
            &[("198.51.100.1", "", 600), ("198.51.100.2", "", 0), ("192.0.2.2", "a", 150)],
        ] {
            let pools = Arc::new(Connections::new(800));
            let mut open = Vec::new();
            for (ip, namespace, expected) in steps {
                let admitted = (1..).map_while(|port| {
                    pools.admit(&settings, SocketAddr::new(ip.parse().unwrap(), port), ip.starts_with("198."))
                });
                let places: Vec<_> =
                    admitted.take_while(|place| namespace.is_empty() || place.enter(namespace)).collect();
                assert_eq!(places.len(), *expected, "{ip} in {steps:?}");
                open.push(places);
            }
        }
    }

    #[test]
    fn a_connection_counts_for_its_latest_namespace() {
        let pools = Arc::new(Connections::new(800));
        let place = pools.admit(&Settings::default(), "192.0.2.1:1".parse().unwrap(), false).unwrap();
        assert!(["a", "b", "b"].iter().all(|namespace| place.enter(namespace)));
        assert_eq!(["a", "b"].map(|namespace| pools.namespaces.held(namespace)), [0, 1]);
    }
}
