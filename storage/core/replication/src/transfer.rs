//! Requests that copy whole volumes: for snapshots, restores, clones and backups.
//!
//! A control node opens a session at [`PATH`] of an agent. The first frame of its input is a [`Request`] in JSON. An
//! archive follows on the input for an import, and on the output for an export. The session ends with an [`Outcome`].
//!
//! Invariant: a directory appears complete and durable, or not at all, and replaces none unless the request says so.
//! So every request can be repeated.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The path of the sessions in the kubelet API.
pub const PATH: &str = "/volumeData";
/// The word by which an agent announces that it serves them.
pub const FEATURE: &str = "snapshots";

/// A directory of a node, by its handle.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Place {
    Volume(String),
    Snapshot(String),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(handle) => write!(f, "volume \"{handle}\""),
            Self::Snapshot(handle) => write!(f, "snapshot \"{handle}\""),
        }
    }
}

/// A directory to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    pub place: Place,
    /// True for a volume that no Pod has used yet. Only then does a missing directory count as empty.
    pub is_unused: bool,
}

/// A request to an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Asks whether the node has the directory, or a replica of it.
    Check(Place),
    Copy {
        from: Source,
        to: Place,
    },
    Export(Source),
    Import(Place),
    /// Imports the volume with this handle, and sets its present directory aside.
    Replace(String),
    RemoveSnapshot(String),
    /// Recovers or deletes a copy that is set aside.
    SetAside {
        name: String,
        action: crate::aside::Action,
    },
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    Done,
    /// The directory existed before, and is unchanged.
    Present,
    /// The check found nothing.
    Missing,
    /// The export is complete, and these paths in the volume were damaged.
    Damaged(Vec<String>),
    Failed(String),
}

/// Work on the nodes that a controller needs before one of its writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// Creates `to` with the content that `from` has at one instant, unless it exists.
    Copy {
        from_node: String,
        from: Source,
        to_node: String,
        to: Place,
    },
    /// Fails unless the snapshot exists.
    FindSnapshot(SnapshotHandle),
    RemoveSnapshot(SnapshotHandle),
}

/// The location of a snapshot, written as `NODE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHandle {
    pub node: String,
    pub name: String,
}

impl SnapshotHandle {
    /// Parses `NODE/NAME`.
    pub fn parse(text: &str) -> Option<Self> {
        let (node, name) = text.split_once('/').filter(|(node, name)| !node.is_empty() && !name.is_empty())?;
        Some(Self { node: node.to_owned(), name: name.to_owned() })
    }
}

impl fmt::Display for SnapshotHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.name)
    }
}
