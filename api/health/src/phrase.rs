//! The fixed parts of the messages of Events, conditions and container states.
//!
//! Kubernetes gives these objects one `reason`, whose values its tools rely on, and no field for a finer cause. Such a
//! cause is a [`Phrase`]: the writer puts it into its message, and readers ask for the same variant. The texts are a
//! format that released agents and control nodes write and read, so they never change. The rest of a message may.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phrase {
    /// A container ended with its agent. Its exit code is the same as after a failed probe.
    AgentStopped,
    /// A container was killed for the node's lack of memory, not for its own limit.
    NodeOutOfMemory,
    /// Begins the description of a trap. It is Wasmtime's text.
    Trap,
    /// Precedes the frames of a trap, one on each line.
    Backtrace,
    Compiling,
    CompileQueued,
    LivenessProbeFailed,
    ReadinessProbeFailed,
    StartupProbeFailed,
    /// The command of a probe or hook is not in the image.
    NoCommand,
    /// Precedes the HTTP status of a failed probe.
    StatusCode,
    /// A program listens, but does not accept connections.
    NotAccepting,
    /// A failing MQTT message cannot be set aside.
    NotSetAside,
    ClientIdTaken,
    SessionLost,
    /// A volume waits for its certificate.
    SignerSilent,
    /// A volume's request for a certificate has failed.
    CertificateRequest,
    TrustBundle,
    UnsupportedKeyType,
    /// The certificate of an Ingress or a Gateway cannot be issued.
    CertificateNotIssued,
    /// Precedes the refusal of a Pod.
    PodRefused,
    /// Precedes the name and the refusal of a device's claim.
    ClaimRefused,
    /// Begins the report that a claim's StorageClass does not exist.
    StorageClass,
    /// The only copy of a volume cannot be used.
    OnlyCopyLost,
    /// An autoscaler's metric needs a resource request.
    MissingRequest,
}

impl Phrase {
    fn text(self) -> &'static str {
        match self {
            Self::AgentStopped => "node agent was stopped",
            Self::NodeOutOfMemory => "the node ran out of memory",
            Self::Trap => "wasm trap",
            Self::Backtrace => "\nwasm backtrace:",
            Self::Compiling => "Compiling image",
            Self::CompileQueued => "queued for compiling",
            Self::LivenessProbeFailed => "Liveness probe failed",
            Self::ReadinessProbeFailed => "Readiness probe failed",
            Self::StartupProbeFailed => "Startup probe failed",
            Self::NoCommand => "the image has no command",
            Self::StatusCode => "statuscode: ",
            Self::NotAccepting => "does not accept",
            Self::NotSetAside => "cannot be set aside",
            Self::ClientIdTaken => "another client may be using the ID",
            Self::SessionLost => "has lost the session",
            Self::SignerSilent => "has no answer yet",
            Self::CertificateRequest => "PodCertificateRequest",
            Self::TrustBundle => "ClusterTrustBundle",
            Self::UnsupportedKeyType => "cannot generate",
            Self::CertificateNotIssued => "cannot issue",
            Self::PodRefused => "Error creating: ",
            Self::ClaimRefused => "Error creating claim ",
            Self::StorageClass => "storageclass.storage.k8s.io",
            Self::OnlyCopyLost => "is missing or damaged",
            Self::MissingRequest => "missing request",
        }
    }

    pub fn is_in(self, message: &str) -> bool {
        message.contains(self.text())
    }

    pub fn begins(self, message: &str) -> bool {
        message.starts_with(self.text())
    }

    /// Returns the text that follows its first occurrence.
    pub fn after(self, message: &str) -> Option<&str> {
        message.split_once(self.text()).map(|(_, rest)| rest)
    }
}

impl fmt::Display for Phrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// Splits a message into the text before a [`Phrase::Backtrace`] and the frames, without their numbers.
pub fn split_backtrace(message: &str) -> (&str, Vec<&str>) {
    let Some((before, frames)) = message.split_once(&format!("{}\n", Phrase::Backtrace)) else {
        return (message, Vec::new());
    };
    let frames = frames.lines().map(str::trim).map(|line| line.split_once(": ").map_or(line, |(_, frame)| frame));
    (before, frames.collect())
}

/// Names the container that a condition of its Pod is about. A message may begin with it or contain it.
#[derive(Clone, Copy, Debug)]
pub struct Container<'a>(pub &'a str);

impl Container<'_> {
    /// Returns the form for the start of a message.
    pub fn subject(self) -> String {
        format!("Container {}", self.0)
    }

    pub fn begins(self, message: &str) -> bool {
        message.starts_with(&format!("{} ", self.subject()))
    }

    pub fn is_in(self, message: &str) -> bool {
        message.contains(&format!(" {self} "))
    }
}

impl fmt::Display for Container<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "container {}", self.0)
    }
}

/// Names the PersistentVolume whose directory a node lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingData<'a>(pub &'a str);

impl<'a> MissingData<'a> {
    const BEFORE: &'static str = "the data of PersistentVolume `";
    const AFTER: &'static str = "` is missing on this node";

    pub fn find(message: &'a str) -> Option<Self> {
        let (_, rest) = message.split_once(Self::BEFORE)?;
        let (volume, _) = rest.split_once(Self::AFTER)?;
        Some(Self(volume))
    }
}

impl fmt::Display for MissingData<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", Self::BEFORE, self.0, Self::AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_released_agents_and_controllers_are_read() {
        for (phrase, message) in [
            (Phrase::AgentStopped, "The node agent was stopped while the container ran."),
            (Phrase::NodeOutOfMemory, "the node ran out of memory: the container was using 9 bytes"),
            (Phrase::Trap, "wasm trap: integer divide by zero"),
            (Phrase::Compiling, "Compiling image \"a:1\""),
            (Phrase::CompileQueued, "Image \"a:1\" is queued for compiling behind other programs"),
            (Phrase::LivenessProbeFailed, "Liveness probe failed: timed out"),
            (Phrase::ReadinessProbeFailed, "Readiness probe failed: timed out"),
            (Phrase::StartupProbeFailed, "Startup probe failed: timed out"),
            (Phrase::NoCommand, "the image has no command `sh`, so a second instance"),
            (Phrase::StatusCode, "HTTP probe failed with statuscode: 404"),
            (Phrase::NotAccepting, "the program listens on port 80, but does not accept connections in time"),
            (Phrase::NotSetAside, "a failing message holds up the others, because it cannot be set aside: full"),
            (Phrase::ClientIdTaken, "repeatedly, so another client may be using the ID `a`"),
            (Phrase::SessionLost, "the broker has lost the session `a` and its messages"),
            (Phrase::SignerSilent, "PodCertificateRequest \"a\" has no answer yet; check that the signer"),
            (Phrase::CertificateRequest, "creating a PodCertificateRequest"),
            (Phrase::TrustBundle, "ClusterTrustBundle \"a\" not found"),
            (Phrase::UnsupportedKeyType, "this node cannot generate RSA3072 keys; use ECDSAP256"),
            (Phrase::CertificateNotIssued, "cannot issue a certificate for Secret `a`: refused"),
            (Phrase::PodRefused, "Error creating: pods \"a\" is forbidden"),
            (Phrase::ClaimRefused, "Error creating claim a-n1: exceeded quota"),
            (Phrase::StorageClass, "storageclass.storage.k8s.io \"a\" not found"),
            (Phrase::OnlyCopyLost, "The data on node n1 is missing or damaged."),
            (Phrase::MissingRequest, "missing request for cpu in container a of Pod b"),
        ] {
            assert!(phrase.is_in(message), "{phrase:?}");
        }
        let lost = "mounting: the data of PersistentVolume `pv-1` is missing on this node; restore its directory";
        assert_eq!(MissingData::find(lost), Some(MissingData("pv-1")));
        assert!(Container("a").begins("Container a has computed for over 60 s"));
        assert!(Container("a").is_in("The container a keeps failing requests"));
        assert!(!Container("a").is_in("The container ab keeps failing requests"));
    }

    #[test]
    fn a_backtrace_is_split_into_frames() {
        let message = "wasm trap: unreachable\nwasm backtrace:\n  0: a::b at c.rs:1\n  1: main\n  …";
        assert_eq!(split_backtrace(message), ("wasm trap: unreachable", vec!["a::b at c.rs:1", "main", "…"]));
        assert_eq!(split_backtrace("exit status 1"), ("exit status 1", Vec::new()));
    }
}
