//! The name of a snapshot's directory: `snapshot-UID-tSECONDS-bBYTES`.
//!
//! The handle is all that an import knows of retained data, so the name carries the facts of the status.

use dhow_api::{Tree, meta};

const NS_PER_S: i64 = 1_000_000_000;

/// The time and the size of a snapshot, as in the status of its content.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    created_s: i64,
    restore_bytes: i64,
}

impl Facts {
    /// Describes a new snapshot. Its time is that of the request: all earlier writes are included.
    pub(super) fn new(content: &Tree, restore_bytes: i64) -> Self {
        Self { created_s: meta::creation_timestamp(content).unwrap_or_default().as_ms() / 1000, restore_bytes }
    }

    pub(super) fn of_status(content: &Tree) -> Option<Self> {
        let created_s = meta::int(content, "status.creationTime")? / NS_PER_S;
        Some(Self { created_s, restore_bytes: meta::int(content, "status.restoreSize")? })
    }

    /// Returns `None` for the data of a backup, or of an earlier release.
    pub(super) fn of_name(name: &str) -> Option<Self> {
        let (seconds, bytes) = name.strip_prefix("snapshot-")?.rsplit_once("-t")?.1.split_once("-b")?;
        Some(Self { created_s: seconds.parse().ok()?, restore_bytes: bytes.parse().ok()? })
    }

    pub(super) fn name(self, uid: &str) -> String {
        format!("snapshot-{uid}-t{}-b{}", self.created_s, self.restore_bytes)
    }

    pub(super) fn set_status(self, content: &mut Tree) {
        meta::set(content, "status.creationTime", self.created_s.saturating_mul(NS_PER_S));
        meta::set(content, "status.restoreSize", self.restore_bytes);
    }
}
