//! Why an image cannot be pulled. Kubernetes has one reason for all of these, so the node ends its message with one.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullReason {
    NotFound,
    Unauthorized,
    Unreachable,
    /// The image is corrupt, too large or not a program.
    Unusable,
    /// The node's disk failed.
    Disk,
}

const TAGS: [(PullReason, &str); 5] = [
    (PullReason::NotFound, " (ImageNotFound)"),
    (PullReason::Unauthorized, " (PullUnauthorized)"),
    (PullReason::Unreachable, " (RegistryUnreachable)"),
    (PullReason::Unusable, " (ImageUnusable)"),
    (PullReason::Disk, " (ImageStoreFailed)"),
];

impl PullReason {
    pub fn attach(self, message: &str) -> String {
        TAGS.iter().filter(|row| row.0 == self).fold(message.to_owned(), |message, row| message + row.1)
    }

    /// Takes the reason off a message. Those of agents before 0.5 have none.
    pub fn detach(message: &str) -> (&str, Option<Self>) {
        let found = TAGS.iter().find_map(|(reason, tag)| Some((message.strip_suffix(tag)?, Some(*reason))));
        found.unwrap_or((message, None))
    }
}

/// Returns the cause in the message of a container that waits for its image, without Kubernetes' prefix of a back-off
/// and without the node's advice.
pub fn cause(message: &str) -> (&str, Option<PullReason>) {
    let failure = message.rsplit_once("ErrImagePull: ").map_or(message, |(_, failure)| failure);
    let (failure, reason) = PullReason::detach(failure);
    let cause = failure.split_once("; push a Wasm").map_or(failure, |(cause, _)| cause);
    (cause, reason)
}
