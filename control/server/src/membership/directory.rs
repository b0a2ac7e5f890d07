//! Tells which cluster a data directory belongs to, for callers that decide between creating a cluster and joining one.

use crate::error::ServerError;
use crate::membership::member::{self, MemberFile};
use crate::pki;
use dhow_files::Access;
use std::path::Path;

/// Identifies a cluster and its place in a series of restores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// Random, and new after each restore.
    pub id: String,
    /// Grows with each restore.
    pub generation: u64,
}

impl ClusterIdentity {
    /// Returns `None` if the directory has no member file, or a damaged one.
    pub fn of_directory(dir: &Path) -> Result<Option<Self>, ServerError> {
        match MemberFile::load(dir) {
            Err(ServerError::Member { .. }) => Ok(None),
            file => Ok(file?.map(|file| Self { id: file.cluster, generation: file.generation })),
        }
    }
}

/// Records that the cluster at `url` has replaced the directory's. The member can then only join as a new one.
pub fn mark_superseded(dir: &Path, url: &str) -> Result<(), ServerError> {
    pki::write(&dir.join(member::SUPERSEDED), url, Access::Public)
}
