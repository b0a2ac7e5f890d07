//! Routing decisions of the cluster's HTTP proxy: the Service that handles an external request, and the changes made to
//! the request.
//!
//! Each object is parsed ([`Ingress::read`]) into [`Draft`]s. A [`Builder`] merges all drafts into one immutable
//! [`Table`], which maps a [`Target`] to a [`Rule`]. The proxy routes with the table; the controllers parse the same
//! objects with the same code to report their problems.
//!
//! Invariants: a malformed part of an object is skipped with a [`Problem`] and affects no other part, but a guard that
//! cannot be enforced closes its routes. If two objects claim the same host and path, the older one wins. Hosts have
//! [`Owners`], and each namespace has a budget ([`Cost`]). A lookup is logarithmic in the number of hosts, and in the number
//! of paths for each path segment. The first claim to a host keeps it. Deliberately absent: sockets, certificates, the
//! clock and Service endpoints.

mod annotations;
mod bcrypt;
mod budget;
mod builder;
mod challenge;
mod conditions;
mod directory;
mod external_auth;
mod frontend;
pub mod gateway;
mod global_guards;
mod guards;
mod host;
mod host_wide;
mod ingress;
mod limits;
mod objects;
mod owners;
mod pattern;
mod policy;
mod review;
mod rule;
mod spelling;
mod table;
mod template;
mod tls;
mod tls_annotations;

pub use bcrypt::{BCRYPT_COST_MAX, bcrypt_cost};
pub use budget::{Budgets, Cost};
pub use builder::{Builder, Clash};
pub use challenge::challenge_backend;
pub use conditions::{Conditions, Target, Text};
pub use dhow_net_types::{Frontend, HostPorts, INGRESS_PORTS, SERVICE_PORTS};
pub use directory::Directory;
pub use external_auth::ExternalAuth;
pub use frontend::{MeshCall, MeshScope};
pub use global_guards::{GLOBAL_GUARDS, GlobalGuard, NginxConfigMaps};
pub use host::{Host, HostSet};
pub use ingress::{CONTROLLER, Certificate, Claim, Ingress, IngressClasses};
pub use limits::{Admission, LimitedClient, Limiter, Limits};
pub use objects::{Built, Kind, Objects, Owner};
pub use owners::{HOSTS_SINCE, HostClaim, Owners};
pub use pattern::Pattern;
pub use policy::{BasicAuth, Cors, CorsDialect, HeaderEdits, Https, PathRewrite, Policy, Redirect, Refusal};
pub use review::Summary;
pub use rule::{Affinity, Backend, Canary, Draft, Path, PortRef, Protocol, Rule, TARGET_BYTES_MAX, Upstream};
pub use table::{Listener, Table};
pub use template::Variables;
pub use tls::{AltName, ClientCheck, ClientMode, ServerCheck, Source, SourceKind, UpstreamTls};

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

/// Problems of one object that are reported as warnings or events. The others follow when these are solved.
pub const REPORTED_MAX: usize = 16;
/// Messages quote what users wrote. The middle of a longer one is left out.
const MESSAGE_BYTES_MAX: usize = 512;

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
    /// Whether admission refuses a write that introduces it.
    pub is_refusal: bool,
}

impl Problem {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        let mut message = message.into();
        if message.len() > MESSAGE_BYTES_MAX {
            let boundary = |at: usize| (0..=at).rfind(|at| message.is_char_boundary(*at)).unwrap_or(0);
            let middle = boundary(MESSAGE_BYTES_MAX / 2)..boundary(message.len() - MESSAGE_BYTES_MAX / 2);
            message.replace_range(middle, "...");
            message.shrink_to_fit();
        }
        Self { reason, message, is_refusal: false }
    }

    pub(crate) fn refusal(reason: &'static str, message: impl Into<String>) -> Self {
        Self { is_refusal: true, ..Self::new(reason, message) }
    }
}
