//! The reasons for which a control node refuses a node's certificate, and the machines that it has refused.

use super::request;
use crate::compat::status::{NODE_REMOVED, node_refusal};
use crate::status::{ApiError, Cause, Details, Reason};
use crate::{Tree, meta};
use serde::{Deserialize, Serialize};

const REJOIN: &str = "to rejoin, delete `identity` in the agent's data directory and start it with a new token";

/// The reason for refusing a node's key. It is the cause in the `Status` of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Refusal {
    /// The key was revoked, and no machine has the node's name.
    #[serde(rename = "NodeRemoved")]
    Removed,
    /// The key was revoked, and another machine has the node's name.
    #[serde(rename = "NodeReplaced")]
    Replaced,
    /// The store has no record of the key, as after the restore of an older backup.
    #[serde(rename = "NodeUnknown")]
    Unknown,
}

/// A machine that has shown a node's certificate from this cluster, and was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RefusedMachine {
    /// The node's name in its certificate.
    pub node: String,
    /// The name under which it was approved, or else that of the node.
    pub device: String,
    /// The fingerprint of its key.
    pub key: String,
    /// The reason.
    pub reason: Refusal,
    /// The time of the first refusal, in RFC 3339.
    pub since: String,
    /// The time of the latest recorded refusal.
    pub last_seen: String,
}

impl Refusal {
    /// Reads the reason from the `Status` of a failed request.
    pub fn of_status(status: &Tree) -> Option<Self> {
        if meta::int(status, "code") != Some(401) {
            return None;
        }
        match meta::list(status, "details.causes").first() {
            Some(cause) => Self::deserialize(&cause["reason"]).ok(),
            None => node_refusal(meta::text(status, "message")),
        }
    }

    /// Returns whether the machine must stop. An unknown one may be the rightful node, and awaits a decision.
    pub fn is_final(self) -> bool {
        self != Self::Unknown
    }

    /// Returns the response to a request of this node.
    pub fn error(self, node: &str) -> ApiError {
        let why = match self {
            Self::Removed => format!("{NODE_REMOVED} {REJOIN}"),
            Self::Replaced => format!("{NODE_REMOVED} another machine has replaced it; {REJOIN}"),
            Self::Unknown => "has a key that the cluster does not know, as after a restore: see `dhow status`".into(),
        };
        let reason = serde_json::json!(self).as_str().unwrap_or_default().to_owned();
        let details = Details { causes: vec![Cause { reason, ..Cause::default() }], ..Details::default() };
        ApiError::new(401, Reason::Unauthorized, format!("this certificate of node `{node}` {why}"))
            .with_details(details)
    }
}

impl RefusedMachine {
    /// Returns the name that tells it from other machines with the same device name.
    pub fn request(&self) -> String {
        request::name_for(&self.device, &self.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn agents_of_every_release_stop_for_the_same_refusals() {
        for refusal in [Refusal::Removed, Refusal::Replaced, Refusal::Unknown] {
            let error = refusal.error("n1");
            assert_eq!(Refusal::of_status(&error.to_tree()), Some(refusal));
            assert_eq!(error.message.contains("is revoked, because the node was removed:"), refusal.is_final());
        }
        let removed = "this certificate of node `n1` is revoked, because the node was removed: to rejoin";
        for (status, expected) in [
            (json!({"code": 401, "message": removed}), Some(Refusal::Removed)),
            (json!({"code": 401, "message": "it is revoked, because another machine has its name: to rejoin"}), None),
            (json!({"code": 403, "message": removed}), None),
            (json!({"code": 401, "message": removed, "details": {"causes": [{"reason": "Later"}]}}), None),
        ] {
            assert_eq!(Refusal::of_status(&status), expected, "{status}");
        }
    }
}
