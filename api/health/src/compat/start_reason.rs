//! Reads the reason for a failed start from the message of an agent that adds no tag.

use crate::start_reason::StartReason;

/// The phrases of releases up to 0.6. This list is final.
const RELEASED: [(StartReason, &str); 5] = [
    (StartReason::CompilerLimit, "the module needs more than"),
    (StartReason::CompilerStarved, "too little is free of the"),
    (StartReason::CompilerStarved, "too busy to compile"),
    (StartReason::MissingImport, "has imports that no node provides"),
    (StartReason::PortInUse, ": address in use"),
];

pub(crate) fn of_message(message: &str) -> Option<StartReason> {
    RELEASED.iter().find(|(_, phrase)| message.contains(phrase)).map(|(reason, _)| *reason)
}
