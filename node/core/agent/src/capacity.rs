//! Computes how many Pods a node accepts.
//!
//! The kernel limits the memory mappings of a process. They are counted in slots: one for each running command, and one
//! for each loaded program. An HTTP container needs none of its own. The scheduler cannot tell a command from an HTTP
//! handler, so the node's allocatable Pods assume that every further Pod is a command, and grow with each Pod that
//! turns out not to be one.
//!
//! The limit of open files lowers the number of commands in the same way. A dormant container holds no descriptor.

/// Memory mappings that a slot stands for. Commands were measured at 5.9 to 6.9.
pub const MAPPINGS_PER_SLOT: u64 = 6;
/// The share of the system's limit that Pods may use. The rest is for the agent, the pool of HTTP instances and `exec`.
const MAPPINGS_SHARE_PERCENT: u64 = 80;
/// Slots beyond that share, so that a node full of commands has room for their programs.
const SPARE_SLOTS: u64 = 128;
/// File descriptors that a Pod with a command is assumed to hold, for its mounts, files and sockets.
const DESCRIPTORS_PER_COMMAND: u64 = 4;
/// Most Pods with commands: no more were measured.
const COMMAND_PODS_MAX: u64 = 10_000;
/// Most Pods of any kind, and the least that a node offers, which is a kubelet's default.
const PODS_MAX: u64 = 110_000;
const PODS_MIN: u64 = 110;
/// Memory for each Pod of the capacity. A dormant Pod needs less than half of it.
const BYTES_PER_POD: u64 = 32 << 10;

/// The limits of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodCapacity {
    /// Pods of any kind.
    pub pods: u64,
    /// Pods with a command.
    pub command_pods: u64,
    /// Slots of mappings.
    pub slots: u64,
}

/// The use of a node's slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotUse {
    /// Slots that are taken.
    pub slots: u64,
    /// Pods with a started container.
    pub pods: u64,
    /// Those of them with a command.
    pub command_pods: u64,
}

impl SlotUse {
    /// Returns whether nearly all `active` Pods have started. The others count as commands, so a restarted node would
    /// look full before that.
    pub fn covers(&self, active: u64) -> bool {
        active <= self.pods + SPARE_SLOTS
    }
}

impl PodCapacity {
    /// Derives the limits from `vm.max_map_count` and the bytes of memory that Pods may use.
    pub fn new(max_map_count: u64, memory: u64) -> Self {
        let share = (max_map_count / MAPPINGS_PER_SLOT * MAPPINGS_SHARE_PERCENT / 100).max(1);
        let pods = (memory / BYTES_PER_POD).clamp(PODS_MIN, PODS_MAX);
        Self { pods, command_pods: share.min(COMMAND_PODS_MAX).min(pods), slots: share + SPARE_SLOTS }
    }

    /// Lowers the limits to the slots that a small address space has room for.
    #[must_use]
    pub fn within(self, slots: u64) -> Self {
        // The least that is of use: one command and its program.
        let slots = slots.max(2);
        let command_pods = slots - slots.div_ceil(4).min(SPARE_SLOTS);
        Self { pods: self.pods, command_pods: self.command_pods.min(command_pods), slots: self.slots.min(slots) }
    }

    /// Lowers the Pods with commands to those that a pool of file descriptors is enough for.
    #[must_use]
    pub fn with_descriptors(self, descriptors: u64) -> Self {
        Self { command_pods: self.command_pods.min((descriptors / DESCRIPTORS_PER_COMMAND).max(1)), ..self }
    }

    /// Returns the next value of `allocatable.pods`. It changes in steps, because each change is a write of the Node.
    ///
    /// It is never below the `active` Pods, for the scheduler would preempt all Pods beyond it to place one.
    /// `was_full` tells whether the active Pods have reached the `current` value.
    pub fn allocatable(&self, current: u64, was_full: bool, used: SlotUse, active: u64, addresses: u64) -> u64 {
        let free_slots = self.slots.saturating_sub(used.slots);
        // A node for few commands needs smaller steps, or it would never offer more for its HTTP Pods.
        let spare = self.command_pods.div_ceil(8).min(SPARE_SLOTS);
        let room = free_slots.min((self.command_pods + spare).saturating_sub(used.command_pods));
        // A node with few addresses gets more when its Pods use them up. Earlier control nodes stop at 16,384.
        let max = self.pods.min(addresses.max(COMMAND_PODS_MAX));
        let safe = (used.pods + room).min(max);
        let step = room / 16 + spare;
        let base = if safe >= self.command_pods { self.command_pods } else { 0 };
        let wanted = (used.pods + room).saturating_sub(step).clamp(base, max);
        let is_round = wanted == max || wanted == self.command_pods;
        let next = if current > safe || is_round || wanted >= current + step { wanted } else { current };
        // The places of Pods that leave a full node stay free. Otherwise a preempting Pod would never get one, and would
        // preempt again.
        let may_stay = (was_full && next < current) || (next <= active && (current <= safe || safe <= active));
        let is_vacated = may_stay && current <= active + SPARE_SLOTS;
        if is_vacated { current } else { next }.max(active).min(self.pods)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: u64 = 65_530;
    const LARGE: u64 = 16 << 30;

    #[test]
    fn the_capacity_follows_from_mappings_and_memory() {
        for (mappings, memory, pods, command_pods) in [
            (DEFAULT, LARGE, 110_000, 8736),
            (75_000, LARGE, 110_000, 10_000),
            (74_999, LARGE, 110_000, 9_999),
            (1_048_576, LARGE, 110_000, 10_000),
            (0, LARGE, 110_000, 1),
            (DEFAULT, 48 << 20, 1536, 1536),
            (DEFAULT, 0, 110, 110),
        ] {
            let capacity = PodCapacity::new(mappings, memory);
            assert_eq!((capacity.pods, capacity.command_pods), (pods, command_pods), "{mappings} {memory}");
        }
    }

    #[test]
    fn a_small_address_space_lowers_the_allocatable_pods() {
        for (slots, pods) in [(0, 1), (11, 8), (1004, 876), (60_000, 8736)] {
            let capacity = PodCapacity::new(DEFAULT, LARGE).within(slots);
            assert_eq!(capacity.allocatable(8736, false, SlotUse::default(), 0, 131_000), pods, "{slots}");
            assert!(capacity.slots > pods);
        }
    }

    /// Starts Pods until the node is full. Returns their number and the writes of the Node.
    fn fill(mappings: u64, addresses: u64, commands_of: impl Fn(u64) -> u64) -> (u64, u64) {
        fill_node(PodCapacity::new(mappings, LARGE), addresses, commands_of)
    }

    fn fill_node(capacity: PodCapacity, addresses: u64, commands_of: impl Fn(u64) -> u64) -> (u64, u64) {
        let mut allocatable = capacity.command_pods;
        let mut writes = 0;
        let mut used = SlotUse { slots: 1, ..SlotUse::default() };
        while used.pods < allocatable {
            let commands = commands_of(used.pods);
            used.slots += commands;
            used.pods += 1;
            used.command_pods += u64::from(commands > 0);
            let next = capacity.allocatable(allocatable, false, used, used.pods, addresses);
            writes += u64::from(std::mem::replace(&mut allocatable, next) != next);
            assert!(used.slots + (allocatable - used.pods) <= capacity.slots, "no room for a command: {used:?}");
        }
        (used.pods, writes)
    }

    #[test]
    fn every_pod_that_is_allocatable_could_be_a_command() {
        assert_eq!(fill(DEFAULT, 131_000, |_| 1), (8736, 0));
        assert_eq!(fill(1_048_576, 131_000, |_| 2), (10_000, 0));
        assert_eq!(fill(DEFAULT, 16_381, |_| 0).0, 16_381);
        let (pods, writes) = fill(DEFAULT, 131_000, |_| 0);
        assert!(pods == 110_000 && writes < 200, "{pods} {writes}");
        let (pods, _) = fill(DEFAULT, 131_000, |_| 2);
        assert!((4300..4432).contains(&pods), "{pods}");
        let (pods, _) = fill(DEFAULT, 131_000, |number| u64::from(number >= 50_000));
        assert!((57_000..58_864).contains(&pods), "{pods}");
    }

    #[test]
    fn few_descriptors_lower_the_commands_but_not_the_http_pods() {
        for (descriptors, commands) in [(128, 32), (512, 128), (2048, 512), (3584, 896), (524_288, 8736)] {
            let capacity = PodCapacity::new(DEFAULT, LARGE).with_descriptors(descriptors);
            assert_eq!(fill_node(capacity, 131_000, |_| 1), (commands, 0), "{descriptors}");
            assert_eq!(fill_node(capacity, 131_000, |_| 0).0, 110_000, "{descriptors}");
            let (mixed, _) = fill_node(capacity, 131_000, |number| u64::from(number >= 5000));
            assert!(mixed > 5000 && mixed <= 5000 + commands + commands.div_ceil(8), "{descriptors}: {mixed}");
            let after_restart = |active| capacity.allocatable(20_000, false, SlotUse::default(), active, 131_000);
            assert_eq!((after_restart(0), after_restart(9000)), (commands, 9000), "{descriptors}");
        }
        assert_eq!(PodCapacity::new(DEFAULT, LARGE).with_descriptors(0).command_pods, 1);
    }

    #[test]
    fn the_place_of_a_preempted_pod_stays_free() {
        let capacity = PodCapacity::new(DEFAULT, LARGE);
        for (case, slots, pods, command_pods, active) in [
            ("no slot is left", 8864, 20_000, 8863, 20_000),
            ("a few slots are left", 8800, 8760, 8740, 8760),
            ("the Pods cannot start", 0, 0, 0, 9200),
        ] {
            let next =
                |current| capacity.allocatable(current, false, SlotUse { slots, pods, command_pods }, active, 131_000);
            assert_eq!(next(active + 1), active + 1, "{case}");
            assert_eq!(next(active + 1000), active, "{case}");
        }
    }

    #[test]
    fn a_full_node_keeps_more_vacated_places_than_it_has_free_slots() {
        let capacity = PodCapacity::new(DEFAULT, LARGE);
        for (current, active, otherwise) in [(20_000, 19_990, 19_990), (8740, 8735, 8736)] {
            let used = SlotUse { slots: 8863, pods: active, command_pods: 8600 };
            let next = |was_full| capacity.allocatable(current, was_full, used, active, 131_000);
            assert_eq!((next(true), next(false)), (current, otherwise));
        }
    }

    #[test]
    fn a_few_pods_that_never_start_do_not_prolong_a_restart() {
        let started = |pods| SlotUse { pods, ..SlotUse::default() };
        assert!(started(0).covers(100) && started(10_990).covers(11_000));
        assert!(!started(0).covers(9200) && !started(10_000).covers(11_000));
    }

    #[test]
    fn allocatable_pods_fall_but_not_below_the_active_ones() {
        let capacity = PodCapacity::new(DEFAULT, LARGE);
        assert_eq!(capacity.allocatable(108_000, false, SlotUse::default(), 100_000, 131_000), 100_000, "at a restart");
        assert_eq!(capacity.allocatable(108_000, false, SlotUse::default(), 0, 131_000), 8736);
        let few = SlotUse { slots: 5, pods: 300, command_pods: 0 };
        assert_eq!(capacity.allocatable(8736, false, few, 300, 253), 8736);
    }
}
