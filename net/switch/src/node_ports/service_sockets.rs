//! Tracks the host sockets of Services that the routing tables cannot know of: load balancer ports that this node has
//! opened under another number, and the external addresses that it has.
//!
//! A Pod's call to one stays inside the switch. Through the host, the Pod would pass network policies as its node.

use super::{NodePort, tcp};
use crate::pod::Pod;
use crate::switch::Switch;
use dhow_mesh::{Backends, Proto};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

/// The port number that each socket stands for, or [`tcp::OF_SERVICE`].
#[derive(Default)]
pub(super) struct ServiceSockets(RwLock<BTreeMap<(Proto, SocketAddr), Arc<u16>>>);

/// Keeps a socket in [`ServiceSockets`] until it is dropped.
pub(super) struct Registration {
    switch: Switch,
    key: (Proto, SocketAddr),
    /// Its address distinguishes this entry from that of a later socket.
    number: Arc<u16>,
}

impl Registration {
    pub(super) fn new(switch: &Switch, port: NodePort, at: SocketAddr) -> Self {
        let key = (port.proto, at);
        let number = Arc::new(port.number);
        switch.open_ports().of_services.0.write().insert(key, number.clone());
        Self { switch: switch.clone(), key, number }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut sockets = self.switch.open_ports().of_services.0.write();
        if sockets.get(&self.key).is_some_and(|number| Arc::ptr_eq(number, &self.number)) {
            sockets.remove(&self.key);
        }
    }
}

/// Runs the task of a socket, which stays registered for as long.
pub(super) async fn registered(_registration: Option<Registration>, task: impl Future<Output = ()>) {
    task.await;
}

impl Switch {
    /// Returns the Service behind the registered socket that a Pod's call to `to` would reach.
    pub(crate) fn service_socket(&self, pod: &Pod, to: SocketAddr, proto: Proto) -> Option<Arc<Backends>> {
        let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let [exact, wildcard] = {
            let sockets = self.open_ports().of_services.0.read();
            [to, SocketAddr::new(any, to.port())].map(|at| sockets.get(&(proto, at)).map(|number| **number))
        };
        match exact.or_else(|| wildcard.filter(|_| self.is_own_address(to.ip())))? {
            tcp::OF_SERVICE => self.front(to),
            number => self.node_port(NodePort { proto, number }, pod.identity.ips.towards(to.ip())),
        }
    }
}
