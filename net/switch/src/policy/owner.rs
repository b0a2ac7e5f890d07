//! Finds the namespace behind an endpoint address, which the author of an EndpointSlice can choose freely.

use crate::switch::Switch;
use dhow_mesh::Proto;
use std::net::SocketAddr;

impl Switch {
    /// Whether TCP connections from this node to an address go to the endpoints of a Service.
    pub fn is_service_address(&self, to: SocketAddr) -> bool {
        self.front(SocketAddr::new(to.ip().to_canonical(), to.port())).is_some()
    }

    /// The namespace of the Pod that answers TCP connections from this node to an address. `None` for any other
    /// address, and for a Pod whose node does not tell.
    pub async fn namespace_at(&self, to: SocketAddr) -> Option<String> {
        let to = SocketAddr::new(to.ip().to_canonical(), to.port());
        if let Some(pod) = self.pod_at(to.ip()) {
            return Some(pod.identity.namespace.clone());
        }
        let is_node = to.ip() == self.node_ip() || self.tables().is_node(to.ip());
        if is_node && let Some(host_port) = self.open_ports().find(to, Proto::Tcp) {
            return Some(self.pod_at(host_port.endpoints.first()?.addr.ip())?.identity.namespace.clone());
        }
        let node = self.tables().node_of(to.ip()).filter(|node| *node != self.node())?.clone();
        // The answer needs no verification: a node that lies only exposes its own Pod.
        Some(self.remote()?.identify(&node, to.ip()).await?.namespace)
    }
}
