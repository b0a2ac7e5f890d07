//! Copies that a node keeps although no volume uses them, until an administrator recovers or deletes them.

use serde::{Deserialize, Serialize};

/// The annotation in which a Node lists them.
pub const ANNOTATION: &str = "dhow.dev/set-aside-copies";
/// The path to which an administrator posts an [`Order`].
pub const ROUTE: &str = "/dhow/v1/volumes/set-aside";
/// Maximum copies in the annotation. Further ones appear as these are deleted.
pub const LISTED_MAX: usize = 200;

/// One such copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SetAside {
    /// Its name on its node.
    pub name: String,
    /// The handle of the volume that it belonged to.
    pub volume: String,
    /// The time at which it made way for other data, in seconds since 1970. `None` while it is in its original place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// Its size on the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The time of the latest change to one of its files, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified: Option<i64>,
}

/// Decodes the value of [`ANNOTATION`]. Names appear in the commands that messages suggest, so only plain ones count.
pub fn parse(json: Option<&str>) -> Vec<SetAside> {
    let all: Vec<SetAside> = json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
    let is_plain = |name: &str| name.len() <= 255 && name.chars().all(|it| it.is_alphanumeric() || "-_.".contains(it));
    all.into_iter().filter(|copy| is_plain(&copy.name) && is_plain(&copy.volume)).take(LISTED_MAX).collect()
}

/// An administrator's decision about a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub node: String,
    pub name: String,
    pub action: Action,
}

/// What to do with a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Copies it to the node's snapshot of this name.
    Recover(String),
    Delete,
}
