//! The JSON formats that a starter shares with the agents of all later releases.
//!
//! A starter is never updated from the cluster. Fields and messages may be added, with defaults, but none may be
//! removed or change its meaning. A starter ignores those that it does not know.

use serde::{Deserialize, Serialize};

use super::TRIES_MAX;
use crate::{Failure, Reason, Version};

/// The level of the protocol that this starter speaks. Level 2 adds [`Message::Contact`] and [`Message::Finalize`].
pub const PROTOCOL: u32 = 3;
/// The level from which a starter passes listening sockets from one agent to the next, and allows a longer stop.
pub const KEEPS_SOCKETS_SINCE: u32 = 3;
/// The format of the stored [`Record`].
pub const RECORD_FORMAT: u32 = 1;

/// A verified binary on the node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binary {
    pub version: Version,
    /// Empty for the installed binary.
    pub sha256: String,
    /// The newest level of the data directory that it reads.
    pub data_level: u32,
    /// The attempt of the request that selected it.
    pub attempt: u64,
}

/// What a starter keeps across power cuts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub format: u32,
    /// The newest level that an agent may write to the data directory. Only [`Message::Finalize`] raises it.
    pub data_level: u32,
    /// The committed version; `None` for the installed binary.
    pub current: Option<Binary>,
    pub previous: Option<Binary>,
    pub failure: Option<Failure>,
    /// The number of trials of the request that `failure` names.
    pub tries: u32,
    /// The last restart request that was followed.
    pub restarted: String,
}

impl Record {
    /// Returns the stored binaries that must be kept.
    pub fn binaries(&self) -> impl Iterator<Item = &Binary> {
        self.current.iter().chain(&self.previous)
    }

    /// Counts a trial that begins.
    pub(super) fn count_try(&mut self, Binary { version, attempt, .. }: &Binary) {
        let is_retry = self.failure.as_ref().is_some_and(|last| last.version == *version && last.attempt == *attempt);
        self.tries = if is_retry { self.tries.saturating_add(1) } else { 1 };
    }

    /// Returns the failure of the current try. One with a cause outside the release is retried.
    pub(super) fn failure_of(&self, binary: &Binary, problem: &Problem, log: &str) -> Failure {
        let is_external =
            matches!(problem.reason, Reason::NoContact | Reason::Interrupted | Reason::Disk | Reason::Corrupt);
        let failure = Failure::new(binary.version.clone(), binary.attempt, problem.reason, &problem.message, log);
        Failure { retrying: is_external && self.tries < TRIES_MAX, ..failure }
    }

    /// Returns the record that allows the newest formats of the committed version.
    pub(super) fn finalized(&self) -> Self {
        let data_level = self.binaries().take(1).fold(self.data_level, |at, it| at.max(it.data_level));
        let previous = self.previous.clone().filter(|old| old.data_level >= data_level);
        Self { data_level, previous, ..self.clone() }
    }
}

/// The terms on which a new version runs until its commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    pub binary: Binary,
    pub limit_ms: u64,
    /// The UIDs of the Pods that were ready.
    pub pods: Vec<String>,
}

/// What a starter tells its agent: at the start, in response to a message, and at the end of a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub protocol: u32,
    pub installed: Version,
    pub record: Record,
    /// Set while this agent is on trial.
    pub trial: Option<Trial>,
    /// The agent must exit quickly, because another one follows.
    pub stop: bool,
}

impl Status {
    /// Returns the committed version.
    pub fn version(&self) -> &Version {
        self.record.current.as_ref().map_or(&self.installed, |binary| &binary.version)
    }
}

/// What an agent tells its starter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Sent every [`ALIVE_EVERY_MS`](super::starter::ALIVE_EVERY_MS) by the driver, also before the node has started.
    Alive,
    /// Begins a trial. A response without `stop` is a refusal.
    Switch(Trial),
    /// The cause to report if the trial ends now.
    Waiting(Problem),
    Commit,
    /// Ends the trial without a failure.
    Cancel,
    /// Stores a failure to prepare a release. It has no response.
    Failed(Failure),
    Restart(String),
    /// Sent every [`CONTACT_EVERY_MS`](super::starter::CONTACT_EVERY_MS) while the agent reaches a control node.
    Contact,
    /// Lets the committed version write its newest formats. It has a response only if that was stored.
    Finalize,
}

/// Why a step has not succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub reason: Reason,
    pub message: String,
}

impl Problem {
    pub fn new(reason: Reason, message: &str) -> Self {
        Self { reason, message: message.to_owned() }
    }
}

/// What a binary says about itself before it is tried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub version: Version,
    pub arch: String,
    /// The oldest starter under which it runs.
    pub protocol_min: u32,
    /// The oldest level of the data directory to which it can limit its writes.
    pub data_level_min: u32,
    /// The newest level that it reads.
    pub data_level: u32,
}

impl Description {
    /// Checks that the binary is `version` for `arch`, and that its trial leaves a way back.
    pub fn check(&self, version: &Version, arch: &str, status: &Status) -> Result<(), Problem> {
        let message = if self.version != *version || self.arch != arch {
            &format!("the binary is {} for {}, not {version} for {arch}", self.version, self.arch)
        } else if self.protocol_min > status.protocol {
            "it needs a newer starter: install it on the machine"
        } else if self.data_level_min > status.record.data_level {
            "it would write data that the running version cannot read: finalize an earlier release first"
        } else if self.data_level < status.record.data_level {
            "it cannot read the data that a newer version has written"
        } else {
            return Ok(());
        };
        Err(Problem::new(Reason::Incompatible, message))
    }
}
