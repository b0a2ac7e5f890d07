//! Why a container cannot start. Kubernetes has no field for that, so the node adds a tag to its message.

use crate::compat;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartReason {
    /// The compiler reached its limit on memory or processor time.
    CompilerLimit,
    /// The compiler's machine was short of memory, processor time or disk space.
    CompilerStarved,
    MissingImport,
    PortInUse,
}

const TAGS: [(StartReason, &str); 4] = [
    (StartReason::CompilerLimit, " (CompilerLimit)"),
    (StartReason::CompilerStarved, " (CompilerStarved)"),
    (StartReason::MissingImport, " (MissingImport)"),
    (StartReason::PortInUse, " (PortInUse)"),
];

impl StartReason {
    pub fn attach(self, message: &str) -> String {
        TAGS.iter().filter(|row| row.0 == self).fold(message.to_owned(), |message, row| message + row.1)
    }

    /// Takes the reason out of a message. More text may follow the tag.
    pub fn detach(message: &str) -> (String, Option<Self>) {
        match TAGS.iter().find(|(_, tag)| message.contains(tag)) {
            Some((reason, tag)) => (message.replace(tag, ""), Some(*reason)),
            None => (message.to_owned(), compat::start_reason::of_message(message)),
        }
    }
}
