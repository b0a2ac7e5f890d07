//! Creates a VolumeSnapshot for data that a command puts among a node's snapshots.

use dhow_api::{Tree, meta};
use dhow_client::{Client, resource_path};
use dhow_controllers::SNAPSHOT_GROUP;
use serde_json::json;

/// A VolumeSnapshot that can be created.
pub(super) struct Import {
    snapshot: Tree,
    path: String,
    /// The name of its content, and of its directory on the node.
    pub(super) content: String,
}

impl Import {
    /// Fails for a name that is taken or invalid, which must show before the data is on a node.
    pub(super) async fn check(client: &Client, namespace: &str, name: &str, prefix: &str) -> anyhow::Result<Self> {
        let mut snapshot = json!({
            "apiVersion": format!("{SNAPSHOT_GROUP}/v1"), "kind": "VolumeSnapshot",
            "metadata": {"namespace": namespace, "name": name},
            "spec": {"source": {"volumeSnapshotContentName": "none"}},
        });
        let path = resource_path(SNAPSHOT_GROUP, "v1", "volumesnapshots", Some(namespace), None);
        let tried = client.create(&format!("{path}?dryRun=All"), &snapshot).await?;
        let content = format!("{prefix}-{}", meta::uid(&tried));
        meta::set(&mut snapshot, "spec.source.volumeSnapshotContentName", content.as_str());
        Ok(Self { snapshot, path, content })
    }

    /// Creates the objects, once the data is at `handle`.
    pub(super) async fn create(self, client: &Client, handle: &str) -> anyhow::Result<()> {
        let content = json!({
            "apiVersion": self.snapshot["apiVersion"], "kind": "VolumeSnapshotContent", "metadata": {"name": self.content},
            "spec": {
                "driver": "dhow.dev/local", "deletionPolicy": "Delete", "sourceVolumeMode": "Filesystem",
                "source": {"snapshotHandle": handle}, "volumeSnapshotRef": self.snapshot["metadata"],
            },
        });
        client.create(&resource_path(SNAPSHOT_GROUP, "v1", "volumesnapshotcontents", None, None), &content).await?;
        client.create(&self.path, &self.snapshot).await?;
        Ok(())
    }
}
