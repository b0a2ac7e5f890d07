//! The controllers, grouped by subject, and the table that the machine iterates over. Controllers that apply to objects of
//! any kind are not in a group.

mod access;
mod definition;
mod garbage;
mod namespace;
mod network;
mod nodes;
mod resource_quota;
mod scaling;
mod storage;
mod workloads;

pub use network::acme::{
    CertificateOrder, ChallengeAnswer, IssuedCertificate, Progress, RenewalWindow, advance_renewal,
    chain_before_renewal, challenge_address,
};
pub use network::address_pool::{is_pool, pools_overlap};
pub(crate) use network::endpointslice::ports as endpoint_ports;
pub(crate) use network::ingress::warnings as ingress_warnings;
pub(crate) use resource_quota::Tally;
pub(crate) use scaling::autoscaler::{Memories, Memory, called_service};
pub(crate) use scaling::node_groups::NodeGroupMemory;
pub use storage::snapshots::data::VolumeData;
pub use workloads::next_object::{NextObject, next_object};
pub use workloads::spin_app::spin_app_definition;

use crate::plan::Controller;

/// All controllers.
pub(crate) static CONTROLLERS: &[Controller] = &[
    workloads::deployment::CONTROLLER,
    workloads::replicaset::CONTROLLER,
    workloads::replicaset::REPLICATION,
    workloads::statefulset::CONTROLLER,
    workloads::daemonset::CONTROLLER,
    workloads::job::CONTROLLER,
    workloads::job::ORPHANS,
    workloads::cronjob::CONTROLLER,
    workloads::ttl_after_finished::CONTROLLER,
    workloads::disruption::CONTROLLER,
    scaling::autoscaler::CONTROLLER,
    scaling::vertical::CONTROLLER,
    scaling::node_groups::CONTROLLER,
    scaling::node_groups::DRAIN,
    resource_quota::CONTROLLER,
    network::endpointslice::CONTROLLER,
    network::endpointslice_mirroring::CONTROLLER,
    network::endpoints::CONTROLLER,
    namespace::CONTROLLER,
    definition::CONTROLLER,
    access::publisher::SERVICE_ACCOUNTS,
    access::publisher::ROOT_CA,
    access::token_secret::CONTROLLER,
    access::bootstrap_token::CONTROLLER,
    access::certificates::CONTROLLER,
    access::role_aggregation::CONTROLLER,
    garbage::CONTROLLER,
    nodes::node_lifecycle::CONTROLLER,
    nodes::eviction_rate::CONTROLLER,
    nodes::site::CONTROLLER,
    nodes::agent_update::CONTROLLER,
    nodes::node_ipam::CONTROLLER,
    workloads::pod_gc::CONTROLLER,
    nodes::taint_eviction::CONTROLLER,
    storage::persistent_volume::CONTROLLER,
    storage::replication::CONTROLLER,
    storage::set_aside::CONTROLLER,
    network::ingress::CONTROLLER,
    network::ingress_class::CONTROLLER,
    network::load_balancer::CONTROLLER,
    network::gateway::CONTROLLER,
    network::acme::CONTROLLER,
    storage::volume_protection::CLAIMS,
    storage::volume_protection::VOLUMES,
    storage::ephemeral_volume::CONTROLLER,
    storage::snapshots::snapshot::CONTROLLER,
    storage::snapshots::content::CONTROLLER,
    storage::snapshots::protection::CONTROLLER,
    workloads::spin_app::CONTROLLER,
    nodes::mqtt_sessions::CONTROLLER,
];
