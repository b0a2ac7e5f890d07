//! The facts about the node that Pods see through the downward API.

use dhow_agent::env::PodLocation;
use dhow_switch::Switch;
use dhow_types::{IpPair, NodeName, Time};

/// The node's name, addresses and allocatable resources.
#[derive(Clone)]
pub(crate) struct Location {
    /// The addresses at start-up. The switch knows the current ones.
    pub(crate) host_ips: IpPair,
    pub(crate) allocatable_cpu_m: i64,
    pub(crate) allocatable_memory: i64,
    pub(crate) allocatable_storage: i64,
    pub(crate) limits_since: Time,
    pub(crate) node: NodeName,
    pub(crate) switch: Switch,
}

impl Location {
    pub(crate) fn of_pod(&self, pod_ips: IpPair) -> PodLocation {
        PodLocation {
            node_name: self.node.as_str().to_owned(),
            host_ips: self.switch.current_ips(self.host_ips),
            pod_ips,
            allocatable_cpu_m: self.allocatable_cpu_m,
            allocatable_memory: self.allocatable_memory,
            allocatable_storage: self.allocatable_storage,
            limits_since: self.limits_since,
        }
    }
}
