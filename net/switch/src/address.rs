//! Tracks the node's address, which its host sockets follow when it changes.

use crate::switch::Switch;
use dhow_types::IpPair;
use std::net::IpAddr;
use tokio::sync::watch;

/// A change from the addresses that the node started with to its current ones.
#[derive(Clone, Copy)]
pub(crate) struct Move {
    from: IpPair,
    to: IpPair,
}

pub(crate) struct NodeAddress {
    initial: IpAddr,
    moved: watch::Sender<Option<Move>>,
}

impl NodeAddress {
    pub(crate) fn new(initial: IpAddr) -> Self {
        Self { initial, moved: watch::Sender::new(None) }
    }
}

impl Switch {
    /// Moves the sockets on `initial`, the addresses that the node started with, to `current`. Ports that could not be
    /// opened are tried again at once.
    pub fn move_to(&self, initial: IpPair, current: IpPair) {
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
        self.current_ip(self.address().initial)
    }

    pub(crate) fn is_own_address(&self, ip: IpAddr) -> bool {
        let (own, tables) = (self.node_ip(), self.tables());
        // Until a control node has heard of a change, the Node lists an address that another machine may have now.
        ip == own || (tables.is_own_address(ip) && (ip.is_ipv4() != own.is_ipv4() || tables.is_own_address(own)))
    }
}
