//! The facts from outside the Gateway API that statuses depend on.

use crate::{Frontend, ObjectName, PortRef, Source};
use dhow_net_types::Proto;
use dhow_net_types::claims::Claims;

/// Answers questions about the rest of the cluster. By default everything exists.
pub trait ClusterLookup {
    /// Whether a Service has a port, or any port of the protocol.
    fn has_port(&self, _service: &ObjectName, _port: Option<&PortRef>, _proto: Proto) -> bool {
        true
    }

    /// Whether a Service has a cluster IP.
    fn has_cluster_ip(&self, _service: &ObjectName) -> bool {
        true
    }

    /// Whether a Service is of type ExternalName.
    fn is_external_name(&self, _service: &ObjectName) -> bool {
        false
    }

    /// Whether a Secret has a certificate and its key.
    fn has_key(&self, _secret: &ObjectName) -> bool {
        true
    }

    /// Whether an object has a CA certificate.
    fn has_authority(&self, _source: &Source) -> bool {
        true
    }

    /// The table of claims without those of listeners. A node applies it when it opens a socket instead.
    fn other_claims(&self) -> Claims {
        Claims::default()
    }

    /// The port on which nodes listen for a frontend, if any node does.
    fn open_port(&self, frontend: Frontend) -> Option<u16> {
        Some(frontend.port)
    }
}

/// Assumes that everything exists. The proxy fails the requests that need something missing.
pub struct AssumeResolved;

impl ClusterLookup for AssumeResolved {}
