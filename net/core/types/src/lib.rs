//! Network types that the control plane and the nodes share: address ranges, Service identifiers and traffic policies.
//!
//! Invariants: no I/O and no state. Routing tables, endpoint selection and retry accounting are in `dhow-mesh`, so that a change
//! to them does not rebuild the control plane.

mod cidr;
mod external;
mod hardening;
mod ingress_nodes;
mod isolation;
mod pod_ranges;
mod rules;
mod service;
mod traffic;

pub use cidr::{Cidr, CidrError};
pub use external::{EXTERNAL_PORTS_MAX, METADATA_ADDRESSES, external_ip_fault};
pub use hardening::{HARDENED_LABEL, HARDENED_NAMESPACE, HARDENING_FEATURE, VOLUME_NODE_LABEL, is_hardened};
pub use ingress_nodes::{INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL, INGRESS_RESTRICTED_NAMESPACE, is_ingress_node};
pub use isolation::{ISOLATION_LABEL, ISOLATION_STRICT};
pub use pod_ranges::{EXTRA_POD_RANGES, NODE_PREFIXES, POD_RANGES_MAX, PodRanges, extra_ranges};
pub use rules::{BACKOFF_MS, EjectionRule, RETRIES_MAX, RetryRule};
pub use service::{LOAD_BALANCER_CLASS, Proto, ServiceId};
pub use traffic::TrafficPolicy;
