//! Reads the cause of a refusal from its message. Control nodes up to 0.6 give no other.

use crate::enrollment::refusal::Refusal;
use crate::status::CauseReason;

/// Part of the refusal of a removed node. Agents up to 0.6 stop when they read it, so it is still sent.
pub(crate) const NODE_REMOVED: &str = "is revoked, because the node was removed:";

/// The phrases of those releases. This list is final.
const PHRASES: [(CauseReason, &str); 5] = [
    (CauseReason::Anonymous, "User \"system:anonymous\""),
    (CauseReason::CertificateRevoked, "this certificate is revoked: ask an administrator"),
    (CauseReason::CertificateRevoked, "this certificate belongs to a witness that was removed"),
    (CauseReason::NodeNotConnected, "is not connected to the control plane"),
    (CauseReason::Witness, "is a witness"),
];

pub(crate) fn cause(message: &str) -> Option<CauseReason> {
    PHRASES.iter().find(|(_, phrase)| message.contains(phrase)).map(|(cause, _)| *cause)
}

pub(crate) fn node_refusal(message: &str) -> Option<Refusal> {
    message.contains(NODE_REMOVED).then_some(Refusal::Removed)
}
