//! Sites: groups of nodes, usually behind one slow or unreliable link, that share a [`Profile`].
//!
//! A node belongs to the Site that its label [`LABEL`] names. If no such Site exists, it has no site.

use crate::{Tree, meta};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// The label of a Node that names its Site. Only administrators and join tokens set it.
pub const LABEL: &str = "dhow.dev/site";
/// The API group.
pub const GROUP: &str = "dhow.dev";
/// The API version within the group.
pub const VERSION: &str = "v1alpha1";
/// The resource, as in keys of the state.
pub const RESOURCE: &str = "sites.dhow.dev";
/// The path of the collection.
pub const PATH: &str = "/apis/dhow.dev/v1alpha1/sites";
/// The value of `spec.replacePodsAfter` that keeps Pods on a silent node.
pub const NEVER: &str = "Never";
/// The label of a Pod whose images the node fetches and compiles without running them. As an annotation of a DaemonSet,
/// the value `false` turns such Pods off.
pub const PREFETCH: &str = "dhow.dev/prefetch";
/// The feature that an agent announces if it honors [`PREFETCH`].
pub const PREFETCH_FEATURE: &str = "prefetch";

/// The annotation with which a CronJob asks its node to keep the schedule.
pub const RUN_OFFLINE: &str = "dhow.dev/run-offline";
/// The annotation of such a CronJob's Pod: a JSON object with the schedule and the limits of a run.
pub const SCHEDULE: &str = "dhow.dev/schedule";
/// The feature of agents that follow that annotation.
pub const SCHEDULE_FEATURE: &str = "schedule";
/// The reason for which that Pod's container waits between runs.
pub const WAITING_FOR_SCHEDULE: &str = "WaitingForSchedule";

/// Valid values of `spec.heartbeatInterval`, in seconds.
pub const HEARTBEAT_S: RangeInclusive<u64> = 1..=600;
/// Valid values of `spec.statusInterval`, in seconds.
pub const STATUS_S: RangeInclusive<u64> = 10..=86_400;
/// Heartbeats that a node may miss before its condition is `Unknown`.
const MISSED_MAX: u64 = 3;
/// Time for the last of them to arrive and be recorded.
const DELIVERY_MS: u64 = 10_000;

/// The settings of a Site, with defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// Time from a node's becoming unavailable until its Pods are replaced; `None` for never.
    pub replace_pods_after_ms: Option<u64>,
    /// Time between a node's signs of life.
    pub heartbeat_ms: u64,
    /// Time between reports of a Node's status while nothing changes.
    pub status_ms: u64,
    /// Services outside the site that its nodes also learn about, as `namespace/name` or `namespace/*`.
    pub shared_services: Vec<String>,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            replace_pods_after_ms: Some(1_800_000),
            heartbeat_ms: 25_000,
            status_ms: 3_600_000,
            shared_services: Vec::new(),
        }
    }
}

impl Profile {
    /// Reads a Site. A user can replace the definition that validates Sites, so an invalid interval gets its default or
    /// the nearest valid value, and an invalid `replacePodsAfter` replaces nothing.
    pub fn of(site: &Tree) -> Self {
        let default = Self::default();
        let interval = |path: &str, valid_s: RangeInclusive<u64>| {
            let ms = dhow_types::duration_ms(meta::text(site, path))?;
            Some(ms.clamp(valid_s.start() * 1000, valid_s.end() * 1000))
        };
        let shared = meta::strings(site, "spec.sharedServices");
        Self {
            replace_pods_after_ms: match meta::at(site, "spec.replacePodsAfter") {
                None => default.replace_pods_after_ms,
                Some(value) => value.as_str().and_then(dhow_types::duration_ms),
            },
            heartbeat_ms: interval("spec.heartbeatInterval", HEARTBEAT_S).unwrap_or(default.heartbeat_ms),
            status_ms: interval("spec.statusInterval", STATUS_S).unwrap_or(default.status_ms),
            shared_services: shared.map(str::to_owned).collect(),
        }
    }

    /// Returns the least silence after which a node counts as lost.
    pub fn grace_ms(&self) -> u64 {
        self.heartbeat_ms.saturating_mul(MISSED_MAX).saturating_add(DELIVERY_MS)
    }
}

/// Returns whether rollouts in waves leave a Site on the versions that it runs.
pub fn is_held(site: &Tree) -> bool {
    meta::truth(site, "spec.holdUpdates")
}

/// Returns the name of the Site that a Node's label names.
pub fn of_node(node: &Tree) -> Option<&str> {
    meta::label(node, LABEL).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_profile_has_defaults_and_survives_invalid_values() {
        for (spec, want) in [
            (json!({}), (Some(1_800_000), 25_000, 3_600_000)),
            (json!({"replacePodsAfter": "Never", "heartbeatInterval": "1m"}), (None, 60_000, 3_600_000)),
            (json!({"replacePodsAfter": "0s", "statusInterval": "1h30m"}), (Some(0), 25_000, 5_400_000)),
            (json!({"replacePodsAfter": 5, "heartbeatInterval": "0", "statusInterval": "x"}), (None, 1000, 3_600_000)),
        ] {
            let found = Profile::of(&json!({"spec": spec}));
            assert_eq!((found.replace_pods_after_ms, found.heartbeat_ms, found.status_ms), want, "{spec}");
        }
    }
}
