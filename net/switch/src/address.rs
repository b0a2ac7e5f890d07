//! Tracks the node's address, and the addresses of its host sockets.

use crate::switch::Switch;
use dhow_types::IpPair;
use parking_lot::RwLock;
use std::net::IpAddr;
use tokio::sync::watch;

/// A change from the addresses that the node started with to its current ones.
#[derive(Clone, Copy)]
pub(crate) struct Move {
    from: IpPair,
    to: IpPair,
}

pub(crate) struct NodeAddress {
    ip: RwLock<IpAddr>,
    moved: watch::Sender<Option<Move>>,
}

impl NodeAddress {
    pub(crate) fn new(initial: IpAddr) -> Self {
        Self { ip: RwLock::new(initial), moved: watch::Sender::new(None) }
    }
}

impl Switch {
    /// Sets the address by which the cluster knows this node. Its sockets stay where they are.
    pub fn set_node_ip(&self, ip: IpAddr) {
        *self.address().ip.write() = ip;
    }

    /// Moves the sockets on `initial`, the addresses that the node started with, to `current`. Ports that could not be
    /// opened are tried again at once.
    pub fn move_ports(&self, initial: IpPair, current: IpPair) {
        self.address().moved.send_replace(Some(Move { from: initial, to: current }));
        self.announce_change();
    }

    /// Returns where sockets that were configured for these addresses belong now.
    pub fn current_ips(&self, configured: IpPair) -> IpPair {
        match *self.address().moved.borrow() {
            Some(Move { from, to }) if from.first == configured.first => to,
            _ => configured,
        }
    }

    /// Like [`Switch::current_ips`], for an address of either family.
    pub(crate) fn current_ip(&self, configured: IpAddr) -> IpAddr {
        match *self.address().moved.borrow() {
            Some(Move { from, to }) if from.first == configured => to.first,
            Some(Move { from, to }) if from.second == Some(configured) => to.second.unwrap_or(configured),
            _ => configured,
        }
    }

    pub(crate) fn moves(&self) -> watch::Receiver<Option<Move>> {
        self.address().moved.subscribe()
    }

    pub(crate) fn node_ip(&self) -> IpAddr {
        *self.address().ip.read()
    }

    pub(crate) fn is_own_address(&self, ip: IpAddr) -> bool {
        let own = self.node_ip();
        let tables = self.tables();
        // Until a control node has heard of a change, the Node lists an address that another machine may have now.
        ip == own || (tables.is_own_address(ip) && (ip.is_ipv4() != own.is_ipv4() || tables.is_own_address(own)))
    }
}
