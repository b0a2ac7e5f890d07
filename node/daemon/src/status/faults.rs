//! Collects the node's faults, which its Node shows as conditions while they last.

pub(crate) mod duties;

use std::collections::BTreeMap;

use dhow_agent::heartbeat::Fault;
use dhow_api::Tree;
use dhow_tasks::now;
use dhow_types::Time;
use serde_json::json;
use tokio::sync::watch;

pub(crate) const ADDRESS_PROBLEM: &str = "AddressProblem";
pub(crate) const DUPLICATE_IDENTITY: &str = "DuplicateIdentity";
pub(crate) const LINK_DEGRADED: &str = "LinkDegraded";
pub(crate) const MESSAGES_STRANDED: &str = "MessagesStranded";
pub(crate) const IMAGE_DAMAGED: &str = "ImageDamaged";
const DUTY_FAILING: &str = "DutyFailing";
const CONDITIONS: [&str; 6] =
    [ADDRESS_PROBLEM, DUPLICATE_IDENTITY, LINK_DEGRADED, MESSAGES_STRANDED, IMAGE_DAMAGED, DUTY_FAILING];

/// The current faults, the oldest first. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Faults(watch::Sender<BTreeMap<u64, Fault>>);

/// Ends a fault when dropped.
#[must_use]
pub(crate) struct Raised(Faults, u64);

impl Faults {
    pub(crate) fn raise(&self, condition: &'static str, reason: &'static str, message: String) -> Raised {
        tracing::warn!(reason, "{message}");
        let mut id = 0;
        self.0.send_modify(|faults| {
            id = faults.last_key_value().map_or(0, |(last, _)| last + 1);
            faults.insert(id, Fault { condition, reason, message, since: now() });
        });
        Raised(self.clone(), id)
    }

    /// Returns the oldest fault of each condition.
    pub(crate) fn shown(&self) -> Vec<Fault> {
        let faults = self.0.borrow();
        CONDITIONS.iter().filter_map(|name| faults.values().find(|fault| fault.condition == *name)).cloned().collect()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<u64, Fault>> {
        self.0.subscribe()
    }
}

impl Drop for Raised {
    fn drop(&mut self) {
        self.0.0.send_modify(|faults| drop(faults.remove(&self.1)));
    }
}

/// Returns the entries of a strategic merge patch that sets these faults' conditions and removes the others.
pub(crate) fn patch(shown: &[Fault], now: Time) -> [Tree; CONDITIONS.len()] {
    CONDITIONS.map(|name| match shown.iter().find(|fault| fault.condition == name) {
        Some(Fault { reason, message, since, .. }) => json!({
            "type": name, "status": "True", "reason": reason, "message": message,
            "lastHeartbeatTime": now.to_rfc3339(), "lastTransitionTime": since.to_rfc3339(),
        }),
        None => json!({"type": name, "$patch": "delete"}),
    })
}
