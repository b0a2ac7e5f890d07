//! Why a container cannot start. Kubernetes has no field for that, so the node adds a tag to its message.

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

/// The phrases of releases up to 0.6, which add no tag. This list is final.
const RELEASED: [(StartReason, &str); 5] = [
    (StartReason::CompilerLimit, "the module needs more than"),
    (StartReason::CompilerStarved, "too little is free of the"),
    (StartReason::CompilerStarved, "too busy to compile"),
    (StartReason::MissingImport, "has imports that no node provides"),
    (StartReason::PortInUse, ": address in use"),
];

impl StartReason {
    pub fn attach(self, message: &str) -> String {
        TAGS.iter().filter(|row| row.0 == self).fold(message.to_owned(), |message, row| message + row.1)
    }

    /// Takes the reason out of a message. More text may follow the tag.
    pub fn detach(message: &str) -> (String, Option<Self>) {
        match TAGS.iter().find(|(_, tag)| message.contains(tag)) {
            Some((reason, tag)) => (message.replace(tag, ""), Some(*reason)),
            None => (message.to_owned(), RELEASED.iter().find(|row| message.contains(row.1)).map(|row| row.0)),
        }
    }
}
