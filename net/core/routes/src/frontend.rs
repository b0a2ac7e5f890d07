//! The places where traffic enters the routing table: sockets of the node, and Services that Pods call.

use crate::PortRef;
use dhow_net_types::{Frontend, ServiceId};
use std::sync::Arc;

/// The calls that a route with a Service as its parent applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MeshScope {
    pub(crate) service: ServiceId,
    /// The namespace of the callers, for a route outside the Service's namespace.
    pub(crate) consumer: Option<Arc<str>>,
    /// `None` for all HTTP ports.
    pub(crate) port: Option<PortRef>,
}

/// A Pod's connection to a port of a Service.
#[derive(Clone, Copy, Debug)]
pub struct MeshCall<'a> {
    /// The Pod's namespace.
    pub namespace: &'a str,
    /// The Service.
    pub service: &'a ServiceId,
    /// The number of the port.
    pub port: u16,
    /// Its name, which can be empty.
    pub port_name: &'a str,
    /// Its `appProtocol`.
    pub app_protocol: Option<&'a str>,
}

impl MeshCall<'_> {
    /// The scopes that contain the call, the narrowest first: those of a consumer, or those of the Service's namespace.
    pub(crate) fn scopes(&self, consumer: Option<&str>) -> impl Iterator<Item = MeshScope> {
        let ports = [Some(PortRef::Number(self.port)), Some(PortRef::Name(self.port_name.to_owned()))];
        let ports = ports.into_iter().chain(self.may_be_http().then_some(None));
        let consumer: Option<Arc<str>> = consumer.map(Arc::from);
        ports.map(move |port| MeshScope { service: self.service.clone(), consumer: consumer.clone(), port })
    }

    /// Whether the port may carry HTTP without TLS. A route that names no port must not break the others.
    fn may_be_http(&self) -> bool {
        const HTTP: [&str; 7] = ["http", "http2", "h2c", "grpc", "ws", "kubernetes.io/h2c", "kubernetes.io/ws"];
        match self.app_protocol {
            Some(protocol) => HTTP.iter().any(|known| known.eq_ignore_ascii_case(protocol)),
            None => self.port != 443 && !matches!(self.port_name.split('-').next(), Some("tcp" | "tls" | "https")),
        }
    }
}

/// The key of a routing table's part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Port(Frontend),
    Service(MeshScope),
}
