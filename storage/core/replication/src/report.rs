//! The messages between a node and the control plane about a volume.

use std::collections::{BTreeMap, BTreeSet};

use dhow_types::NodeName;
use serde::{Deserialize, Serialize};

use crate::{Record, Request};

/// The path to which a node posts a [`Call`].
pub const ROUTE: &str = "/dhow/v1/volumes/replication";

/// A node's request, its report, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The name of the PersistentVolume.
    pub volume: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Request>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Report>,
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The record after the call.
    pub record: Record,
    /// The reason if the request was not applied.
    #[serde(default)]
    pub refused: Option<String>,
}

/// A node's state for conditions, events and placement. No safety decision depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The failure of the node's own copy, such as a full disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// True if the node has released a volume that is being deleted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
    /// The copies that are behind, as the primary sees them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<NodeName, Progress>,
    /// The nodes in sync from which the primary has had no acknowledgement for [`SILENCE_MS`](crate::SILENCE_MS).
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub silent: BTreeSet<NodeName>,
    /// The members that have not answered the primary for some time, so that nothing is being copied to them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unreachable: BTreeSet<NodeName>,
    /// The epoch whose primary this copy has not heard for some seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary_silent_in: Option<u64>,
    /// The reason why the primary cannot send the volume to a copy, such as its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
    /// The last time that a copy out of sync was known to be current, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub synced_at: Option<i64>,
}

/// The distance of a copy from its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Progress {
    /// The size of the changes that wait to be sent.
    pub lag_bytes: u64,
    /// Set while the copy catches up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebuild_percent: Option<u8>,
}
