//! Reads the resources that the host can give to Pods.

use std::collections::BTreeMap;
use std::path::Path;

use dhow_agent::capacity::PodCapacity;
use dhow_agent::eviction::memory_reserve;
use dhow_api::Tree;
use dhow_api::quantity::Quantity;

use crate::accounting::host;

/// Linux' default for `vm.max_map_count`, where it cannot be read.
const MAX_MAP_COUNT_DEFAULT: u64 = 65_530;

/// The host's resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) cpu_m: u64,
    pub(crate) memory: u64,
    pub(crate) storage: u64,
    pub(crate) pods: PodCapacity,
    /// `vm.max_map_count`.
    pub(crate) mappings: u64,
    /// The counts of extended resources; `None` removes one from the Node.
    pub(crate) extended: BTreeMap<String, Option<u16>>,
}

impl Capacity {
    /// Reads it from the host.
    pub(crate) fn of_host(data_dir: &Path) -> Self {
        let cpu_m = host::millicores();
        let memory = host::memory().map_or(1 << 30, |memory| memory.capacity);
        let mappings = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok().and_then(|t| t.trim().parse().ok());
        let mappings = mappings.unwrap_or(MAX_MAP_COUNT_DEFAULT);
        let pods = PodCapacity::new(mappings, memory - memory_reserve(memory));
        let pods = dhow_engine::AddressSpace::of_process().commands_max().map_or(pods, |slots| pods.within(slots));
        let descriptors = dhow_switch::descriptors::pool_size() as u64;
        let pods = pods.with_descriptors(descriptors);
        let with_commands = pods.command_pods;
        tracing::info!(pods = pods.pods, with_commands, mappings, descriptors, "the node's Pod capacity");
        let storage = host::file_system(data_dir).map_or(0, |found| found.bytes.capacity);
        Self { cpu_m, memory, storage, pods, mappings, extended: BTreeMap::new() }
    }

    /// Bytes of memory that pods may have.
    pub(crate) fn allocatable_memory(&self) -> u64 {
        self.memory - memory_reserve(self.memory)
    }
}

/// Returns the allocatable Pods of a node that has not counted its Pods yet. A stored value stays: on a node that looks
/// overfull, one pending Pod would preempt all Pods above the number.
pub(super) fn first_pods(node: &Tree, capacity: PodCapacity) -> u64 {
    let stored = Quantity::parse(dhow_api::meta::text(node, "status.allocatable.pods")).ok();
    stored.and_then(|pods| u64::try_from(pods.value()).ok()).unwrap_or(capacity.command_pods).min(capacity.pods)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_restart_keeps_the_allocatable_pods() {
        let capacity = PodCapacity { pods: 110_000, command_pods: 8736, slots: 8864 };
        assert_eq!(first_pods(&json!({}), capacity), 8736);
        for (stored, expected) in [("1601", 1601), ("58k", 58_000), ("1M", 110_000), ("-1", 8736)] {
            assert_eq!(first_pods(&json!({"status": {"allocatable": {"pods": stored}}}), capacity), expected);
        }
    }
}
