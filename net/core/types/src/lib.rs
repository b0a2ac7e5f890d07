//! Network types that the control plane and the nodes share: address ranges, Service identifiers, traffic policies and the
//! table of [`claims`].
//!
//! Invariants: no I/O. Routing tables, endpoint selection and retry accounting are in `dhow-mesh`, so that a change
//! to them does not rebuild the control plane.
//!
//! * The first claim to a port keeps it (`claims`).
//! * The name of a listed Service of the outer cluster belongs to no tenant (`outer`).

mod cidr;
pub mod claims;
mod external;
mod frontend;
mod hardening;
mod host_ports;
mod ingress_nodes;
mod isolation;
mod outer;
mod pod_ranges;
mod rules;
mod service;
mod traffic;

pub use cidr::{Cidr, CidrError};
pub use external::{EXTERNAL_PORTS_MAX, METADATA_ADDRESSES, external_ip_fault};
pub use frontend::Frontend;
pub use hardening::{
    DEFAULTS_LABEL, HARDENED_LABEL, HARDENED_NAMESPACE, HARDENING_FEATURE, NO_DEFAULTS, VOLUME_NODE_LABEL, is_hardened,
};
pub use host_ports::{HostPorts, INGRESS_PORTS, SERVICE_PORTS};
pub use ingress_nodes::{INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL, INGRESS_RESTRICTED_NAMESPACE, is_ingress_node};
pub use isolation::{ISOLATION_LABEL, ISOLATION_STRICT};
pub use outer::{OUTER_SERVICES, OuterServices, OuterServicesError};
pub use pod_ranges::{CLUSTER_RANGES, EXTRA_POD_RANGES, NODE_PREFIXES, POD_RANGES_MAX, PodRanges, extra_ranges};
pub use rules::{BACKOFF_MS, EjectionRule, RETRIES_MAX, RetryRule};
pub use service::{LOAD_BALANCER_CLASS, PROXY_NAME_LABEL, Proto, ServiceId};
pub use traffic::TrafficPolicy;
