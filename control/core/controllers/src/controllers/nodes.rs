//! Controllers for Nodes: Pod address ranges, health, eviction, agent updates and MQTT sessions.

pub(super) mod agent_update;
pub(super) mod eviction_rate;
pub(super) mod mqtt_sessions;
pub(super) mod node_ipam;
pub(super) mod node_lifecycle;
pub(super) mod site;
pub(super) mod taint_eviction;
