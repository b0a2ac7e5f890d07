//! Controllers for Services, their endpoints, Ingresses, Gateways and the certificates of these.

pub(super) mod acme;
pub(super) mod address_pool;
pub(super) mod endpoints;
pub(super) mod endpointslice;
pub(super) mod endpointslice_mirroring;
pub(super) mod gateway;
pub(super) mod ingress;
pub(super) mod load_balancer;
mod slices;
