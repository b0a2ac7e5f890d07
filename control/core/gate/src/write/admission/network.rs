//! Admission of Services, address ranges, Ingresses and Gateways.

pub(crate) mod external_ips;
pub(crate) mod ingress_class;
pub(crate) mod passwords;
pub(crate) mod pod_ranges;
pub(crate) mod ports;
pub(crate) mod ranges;
pub(crate) mod routes;
pub(crate) mod service;
