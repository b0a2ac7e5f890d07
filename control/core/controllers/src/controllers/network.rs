//! Controllers for Services and their endpoints, and for Ingresses, Gateways and their certificates.

pub(super) mod acme;
pub(super) mod address_pool;
pub(super) mod endpoints;
pub(super) mod endpointslice;
pub(super) mod endpointslice_mirroring;
pub(super) mod gateway;
mod gateway_addresses;
mod hosts;
pub(super) mod ingress;
pub(super) mod ingress_class;
mod ingress_nodes;
pub(super) mod load_balancer;
mod ports;
mod slices;
