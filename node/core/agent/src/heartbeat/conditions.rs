//! The conditions of a Node, and the times of their last transitions.

use dhow_api::Tree;
use dhow_types::Time;
use dhow_types::clocks::SKEW_REPORTED_MS;

use crate::eviction::Pressure;

/// Time for which a node stays ready without a link. A control node that restarts is back earlier.
const UNLINKED_MS_MAX: u64 = 20_000;

/// This node's state in the API server, as seen by the Node watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoredNodeState {
    /// The Node is ready, or has not been seen yet.
    #[default]
    Ready,
    /// The Node is not ready, for example because its heartbeats were missed.
    NotReady,
    /// The Node does not exist.
    Unknown,
}

impl StoredNodeState {
    pub fn of(node: &Tree) -> Self {
        if dhow_api::meta::is_ready(node) { StoredNodeState::Ready } else { StoredNodeState::NotReady }
    }
}

/// A fault of the node, which its Node shows as a condition while it lasts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub condition: &'static str,
    pub reason: &'static str,
    pub message: String,
    pub since: Time,
}

/// The conditions that every Node has. The times are by the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// Whether the control plane can reach the node.
    pub is_reachable: bool,
    pub ready_since: Time,
    pub pressure: Pressure,
    pub memory_since: Time,
    pub disk_since: Time,
    /// The offset from the control node's clock when the difference appeared; positive if ahead.
    pub skew_ms: Option<i64>,
    pub clock_since: Time,
}

impl Conditions {
    pub(super) fn all(at: Time) -> Self {
        Self {
            is_reachable: true,
            ready_since: at,
            pressure: Pressure::default(),
            memory_since: at,
            disk_since: at,
            skew_ms: None,
            clock_since: at,
        }
    }

    /// Dates the conditions that the control plane overwrites for a lost node from `at`.
    pub(super) fn restart(&mut self, at: Time) {
        self.ready_since = at;
        self.memory_since = at;
        self.disk_since = at;
    }

    /// Returns the state of a Node that has these conditions.
    pub(super) fn as_stored(&self) -> StoredNodeState {
        if self.is_reachable { StoredNodeState::Ready } else { StoredNodeState::NotReady }
    }

    /// Takes the offset of the node's clock. Returns whether the condition has changed.
    pub(super) fn turn_clock(&mut self, offset_ms: i64, at: Time) -> bool {
        let skew_ms = Some(offset_ms).filter(|offset| offset.unsigned_abs() > SKEW_REPORTED_MS);
        let is_same = match (self.skew_ms, skew_ms) {
            (Some(old), Some(new)) => old.abs_diff(new) <= SKEW_REPORTED_MS,
            (old, new) => old == new,
        };
        if !is_same {
            self.skew_ms = skew_ms;
            self.clock_since = at;
        }
        !is_same
    }

    /// Takes the node's present state. Returns whether a condition has changed.
    pub(super) fn turn(&mut self, pressure: Pressure, is_reachable: bool, at: Time) -> bool {
        let turned = std::mem::replace(&mut self.is_reachable, is_reachable) != is_reachable;
        if turned {
            self.ready_since = at;
        }
        if pressure.memory != self.pressure.memory {
            self.memory_since = at;
        }
        if pressure.disk != self.pressure.disk {
            self.disk_since = at;
        }
        std::mem::replace(&mut self.pressure, pressure) != pressure || turned
    }
}

/// Whether control nodes can reach this node. They do so by the links that it opens to them over QUIC: `logs`, `exec` and
/// port-forwards travel there, and other nodes reach its Pods in the same way.
#[derive(Debug)]
pub(super) struct Reach {
    unlinked_at: Option<Time>,
    holds: bool,
}

impl Reach {
    pub(super) fn new(is_linked: bool) -> Self {
        Self { unlinked_at: None, holds: is_linked }
    }

    pub(super) fn holds(&mut self, now: Time, links: usize) -> bool {
        if links > 0 {
            self.unlinked_at = None;
            self.holds = true;
        } else if now.ms_since(*self.unlinked_at.get_or_insert(now)) >= UNLINKED_MS_MAX {
            self.holds = false;
        }
        self.holds
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_that_is_not_stored_as_ready_is_doubted() {
        let node = |status: &str| {
            json!({"status": {"conditions": [
            {"type": "MemoryPressure", "status": "False"}, {"type": "Ready", "status": status}]}})
        };
        for (node, standing) in [
            (node("True"), StoredNodeState::Ready),
            (node("Unknown"), StoredNodeState::NotReady),
            (node("False"), StoredNodeState::NotReady),
            (json!({}), StoredNodeState::NotReady),
        ] {
            assert_eq!(StoredNodeState::of(&node), standing, "{node}");
        }
    }

    #[test]
    fn a_condition_turns_when_its_pressure_does() {
        let [first, second] = [1, 2].map(Time::from_secs);
        let mut conditions = Conditions::all(first);
        assert!(!conditions.turn(Pressure::default(), true, second));
        assert!(conditions.turn(Pressure { memory: true, disk: false }, true, second));
        assert_eq!((conditions.memory_since, conditions.disk_since, conditions.ready_since), (second, first, first));
        assert_eq!(conditions.as_stored(), StoredNodeState::Ready);
        assert!(conditions.turn(conditions.pressure, false, second));
        assert_eq!((conditions.ready_since, conditions.as_stored()), (second, StoredNodeState::NotReady));
    }

    #[test]
    fn a_node_is_ready_while_control_nodes_reach_it_and_a_short_break_does_not_count() {
        let mut now = Time::default();
        let mut reach = Reach::new(false);
        assert!(!reach.holds(now, 0), "there was never a link");
        for (links, after_ms, holds) in [
            (1, 0, true),
            (0, 0, true),
            (0, UNLINKED_MS_MAX / 2, true),
            (2, 0, true),
            (0, UNLINKED_MS_MAX, true),
            (0, UNLINKED_MS_MAX, false),
            (1, 0, true),
        ] {
            now = now + after_ms;
            assert_eq!(reach.holds(now, links), holds, "{links} {after_ms}");
        }
    }
}
