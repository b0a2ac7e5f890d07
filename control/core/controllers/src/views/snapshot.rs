//! The views of volume snapshots, their contents, and the data sources of claims.

use super::resource;
use crate::drivers::Driver;
use dhow_api::{Tree, meta};
use dhow_replication::transfer::SnapshotHandle;
use dhow_state::{Key, Object};
use std::sync::Arc;

/// The API group of volume snapshots.
pub const SNAPSHOT_GROUP: &str = "snapshot.storage.k8s.io";

/// A VolumeSnapshot.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) object: Arc<Object>,
    /// The claim to take it of; `None` if it binds to an existing content.
    pub(crate) claim: Option<Key>,
    /// The content that it names, or that is created for it.
    pub(crate) content: Key,
    pub(crate) class: Option<String>,
    pub(crate) is_ready: bool,
    /// True once its status names a content.
    pub(crate) was_bound: bool,
}

/// A VolumeSnapshotContent.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotContent {
    pub(crate) object: Arc<Object>,
    /// The only snapshot that may bind to it.
    pub(crate) snapshot: Key,
    /// Empty until a snapshot has bound to it.
    pub(crate) snapshot_uid: String,
    /// True if a built-in driver is named.
    pub(crate) is_ours: bool,
    /// The handle of the volume to take it of; `None` if it describes existing data.
    pub(crate) volume: Option<String>,
    pub(crate) handle: Option<SnapshotHandle>,
    pub(crate) deletes_data: bool,
    pub(crate) is_ready: bool,
    /// True if it is ready, or has been.
    pub(crate) is_taken: bool,
    pub(crate) restore_bytes: Option<i64>,
}

/// The origin of the data that a claim's volume starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DataSource {
    /// A claim in the same namespace.
    Claim(Key),
    /// A VolumeSnapshot in the same namespace.
    Snapshot(Key),
    /// An object of this kind, which only a volume populator can read.
    Foreign(String),
    /// A reference that is never followed, and the reason.
    Refused(&'static str),
}

impl Snapshot {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let content = text(&tree, "spec.source.volumeSnapshotContentName");
        let content = content.unwrap_or_else(|| format!("snapcontent-{}", object.index.uid));
        let claim = text(&tree, "spec.source.persistentVolumeClaimName");
        Self {
            object: Arc::clone(object),
            claim: claim.map(|name| Key::new(resource::CLAIMS, Arc::clone(&object.key.namespace), name)),
            content: Key::new(resource::SNAPSHOT_CONTENTS, "", content),
            class: text(&tree, "spec.volumeSnapshotClassName"),
            is_ready: meta::truth(&tree, "status.readyToUse"),
            was_bound: text(&tree, "status.boundVolumeSnapshotContentName").is_some(),
        }
    }
}

impl SnapshotContent {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let of = |field: &str| meta::text(&tree, &format!("spec.volumeSnapshotRef.{field}"));
        let handle = text(&tree, "spec.source.snapshotHandle").or_else(|| text(&tree, "status.snapshotHandle"));
        Self {
            object: Arc::clone(object),
            snapshot: Key::new(resource::SNAPSHOTS, of("namespace"), of("name")),
            snapshot_uid: of("uid").to_owned(),
            is_ours: Driver::named(meta::text(&tree, "spec.driver")).is_some(),
            volume: text(&tree, "spec.source.volumeHandle"),
            handle: handle.as_deref().and_then(SnapshotHandle::parse),
            deletes_data: meta::text(&tree, "spec.deletionPolicy") == "Delete",
            is_ready: meta::truth(&tree, "status.readyToUse"),
            is_taken: text(&tree, "status.snapshotHandle").is_some(),
            restore_bytes: meta::int(&tree, "status.restoreSize"),
        }
    }

    /// Returns whether it names this very snapshot. The snapshot's own fields prove nothing: its namespace writes them.
    pub(crate) fn is_of(&self, snapshot: &Snapshot) -> bool {
        self.snapshot == snapshot.object.key && self.snapshot_uid == snapshot.object.index.uid
    }
}

impl DataSource {
    /// Reads `dataSource` and `dataSourceRef` of a claim.
    pub(super) fn read(claim: &Tree) -> Option<Self> {
        let namespace = meta::namespace(claim);
        let one = |source: &Tree| {
            let key = |resource: &str| Key::new(resource, namespace, meta::text(source, "name"));
            match (meta::text(source, "apiGroup"), meta::text(source, "kind")) {
                _ if !["", namespace].contains(&meta::text(source, "namespace")) => {
                    Self::Refused("a data source must be in the claim's namespace")
                }
                ("", "PersistentVolumeClaim") => Self::Claim(key(resource::CLAIMS)),
                (SNAPSHOT_GROUP, "VolumeSnapshot") => Self::Snapshot(key(resource::SNAPSHOTS)),
                ("", _) => Self::Refused(
                    "a data source without apiGroup must be a PersistentVolumeClaim; for a VolumeSnapshot, set apiGroup \
                     to snapshot.storage.k8s.io",
                ),
                (group, kind) => Self::Foreign(format!("{kind}.{group}")),
            }
        };
        match ["spec.dataSource", "spec.dataSourceRef"].map(|path| meta::at(claim, path).map(one)) {
            [Some(first), Some(second)] if first != second => {
                Some(Self::Refused("dataSource must match dataSourceRef"))
            }
            [first, second] => first.or(second),
        }
    }

    /// Returns the claim or the snapshot.
    pub(crate) fn key(&self) -> Option<&Key> {
        match self {
            Self::Claim(key) | Self::Snapshot(key) => Some(key),
            Self::Foreign(_) | Self::Refused(_) => None,
        }
    }
}

fn text(tree: &Tree, path: &str) -> Option<String> {
    Some(meta::text(tree, path)).filter(|text| !text.is_empty()).map(str::to_owned)
}
