//! The controllers, one file each, and the table that the machine loops over.

mod absent;
mod acme;
mod address_pool;
mod adoption;
mod autoscaler;
mod bootstrap_token;
mod certificates;
mod cronjob;
mod daemonset;
mod definition;
mod deployment;
mod disruption;
mod endpoints;
mod endpointslice;
mod endpointslice_mirroring;
mod ephemeral_volume;
mod eviction_rate;
mod garbage;
mod gateway;
mod history;
mod ingress;
mod job;
mod load_balancer;
mod namespace;
mod node_groups;
mod node_ipam;
mod node_lifecycle;
mod persistent_volume;
mod pod_gc;
mod pods;
mod publisher;
mod replicaset;
mod resource_quota;
mod role_aggregation;
mod slices;
mod statefulset;
mod taint_eviction;
mod token_secret;
mod ttl_after_finished;
mod vertical;
mod volume_protection;

pub use acme::{CertificateOrder, ChallengeAnswer, IssuedCertificate, Progress, challenge_address};
pub use address_pool::is_pool;
pub(crate) use autoscaler::{Memories, Memory, called_service};
pub(crate) use node_groups::NodeGroupMemory;
pub use node_ipam::is_cluster_cidr;

use crate::plan::Controller;

/// All controllers.
pub(crate) static CONTROLLERS: &[Controller] = &[
    deployment::CONTROLLER,
    replicaset::CONTROLLER,
    replicaset::REPLICATION,
    statefulset::CONTROLLER,
    daemonset::CONTROLLER,
    job::CONTROLLER,
    job::ORPHANS,
    cronjob::CONTROLLER,
    ttl_after_finished::CONTROLLER,
    disruption::CONTROLLER,
    autoscaler::CONTROLLER,
    vertical::CONTROLLER,
    node_groups::CONTROLLER,
    node_groups::DRAIN,
    resource_quota::CONTROLLER,
    endpointslice::CONTROLLER,
    endpointslice_mirroring::CONTROLLER,
    endpoints::CONTROLLER,
    namespace::CONTROLLER,
    definition::CONTROLLER,
    publisher::SERVICE_ACCOUNTS,
    publisher::ROOT_CA,
    token_secret::CONTROLLER,
    bootstrap_token::CONTROLLER,
    certificates::CONTROLLER,
    role_aggregation::CONTROLLER,
    garbage::CONTROLLER,
    node_lifecycle::CONTROLLER,
    eviction_rate::CONTROLLER,
    node_ipam::CONTROLLER,
    pod_gc::CONTROLLER,
    taint_eviction::CONTROLLER,
    persistent_volume::CONTROLLER,
    ingress::CONTROLLER,
    load_balancer::CONTROLLER,
    gateway::CONTROLLER,
    acme::CONTROLLER,
    volume_protection::CLAIMS,
    volume_protection::VOLUMES,
    ephemeral_volume::CONTROLLER,
];
