//! Routing decisions of the cluster's HTTP proxy: the Service that handles an external request, and the changes made to
//! the request.
//!
//! Each object is parsed ([`Ingress::read`]) into [`Draft`]s. A [`Builder`] merges all drafts into one immutable
//! [`Table`], which maps a [`Target`] to a [`Rule`]. The proxy routes with the table; the controllers parse the same
//! objects with the same code to report their problems.
//!
//! Invariants: a malformed part of an object is skipped with a [`Problem`] and affects no other part. If two objects
//! claim the same host and path, the older one wins. A lookup is logarithmic in the number of hosts, and in the number
//! of paths for each path segment. Deliberately absent: sockets, certificates, the clock and Service endpoints.

mod annotations;
mod builder;
mod challenge;
mod conditions;
pub mod gateway;
mod host;
mod host_ports;
mod ingress;
mod objects;
mod policy;
mod rule;
mod table;

pub use builder::{Builder, Clash};
pub use challenge::challenge_backend;
pub use conditions::{Conditions, Target, Text};
pub use host::Host;
pub use host_ports::{HostPorts, INGRESS_PORTS, SERVICE_PORTS};
pub use ingress::{CONTROLLER, Certificate, Claim, Ingress, IngressClasses};
pub use objects::{Built, Kind, Objects, Owner};
pub use policy::{BasicAuth, Cors, HeaderEdits, Https, PathRewrite, Policy, Redirect};
pub use rule::{Affinity, Backend, Canary, Draft, Path, PortRef, Protocol, Rule, Upstream};
pub use table::{Listener, Table};

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

/// The namespace and the name of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectName {
    /// `metadata.namespace`.
    pub namespace: Arc<str>,
    /// `metadata.name`.
    pub name: Arc<str>,
}

impl ObjectName {
    /// From the two names.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Something about an object that its owner should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// One word, as events have it.
    pub reason: &'static str,
    /// What is wrong, and what happens instead.
    pub message: String,
}

impl Problem {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}
