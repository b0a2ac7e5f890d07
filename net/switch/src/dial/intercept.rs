//! Hands a Pod's connections to a Service to the node's proxy, if HTTP routes are attached to that Service.
//!
//! The proxy connects to the endpoints as that Pod, so network policies and the callee see the real caller.

use crate::error::NetError;
use crate::pod::{Pod, PodNet, caller_of};
use crate::stream::{Ends, Stream};
use crate::switch::Switch;
use dhow_mesh::{ServiceId, ServicePort};
use std::net::SocketAddr;
use std::sync::Arc;

/// Takes the server's end of a connection.
pub type Handler = Box<dyn FnOnce(Stream)>;

/// Selects the connections from Pods to cluster IPs that are served by routes.
pub trait Interceptor: Send + Sync {
    /// Returns the handler of a connection, or `None` if it goes straight to an endpoint.
    fn handler(&self, caller: &PodNet, service: &ServiceId, port: &ServicePort) -> Option<Handler>;
}

impl Switch {
    pub(crate) fn handler(&self, pod: &Arc<Pod>, to: SocketAddr) -> Option<Handler> {
        let interceptor = self.interceptor()?;
        let (service, port) = self.tables().cluster_port(to)?;
        interceptor.handler(&PodNet::new(pod.clone(), self), &service, &port)
    }
}

/// Connects a Pod with a handler.
pub(crate) fn connect(pod: &Arc<Pod>, from: SocketAddr, to: SocketAddr, handler: Handler) -> Result<Stream, NetError> {
    let (caller, server) = Stream::pair(Ends { from, called: to, to });
    // This connection does not leave the Pod, so policies apply only to those that the handler makes.
    let own = SocketAddr::new(pod.identity.ips.towards(to.ip()), to.port());
    let caller = caller_of(Some(pod), caller, None, own)?.with_reached(to);
    handler(server);
    Ok(caller)
}
