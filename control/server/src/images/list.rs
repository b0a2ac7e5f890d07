//! Lists the cluster's images. The result is the same on every control node.

use super::{DEPTH_MAX, IMAGES, Record, owner, read_json};
use crate::images::Images;
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_types::ColdSort;
use serde_json::json;

/// The images that a tag names, by name and tag.
pub(super) fn tagged(images: &Images) -> Vec<Record> {
    let state = images.store.replica.state();
    let mut records: Vec<Record> = state.list(IMAGES, None).map(|object| Record::read(&object.tree())).collect();
    drop(state);
    records.retain(|record| record.reference != record.digest);
    records.cold_sort_by(|a, b| (&a.repository, &a.reference).cmp(&(&b.repository, &b.reference)));
    records
}

/// GET `/dhow/v1/images`, or `/dhow/v1/images/NAMESPACE` for the repositories `NAMESPACE/…`.
pub(crate) async fn list(images: &Images, namespace: Option<&str>) -> Result<ApiResponse, ApiError> {
    images.store.barrier().await?;
    let mut listed = Vec::new();
    for Record { repository, reference, digest, .. } in tagged(images).into_iter().filter(|it| it.is_in(namespace)) {
        // An image that has not come to this member's disk yet has no size here.
        let bytes = size_of(images, &repository, &digest, DEPTH_MAX).await;
        listed.push(json!({"name": repository, "tag": reference, "digest": digest, "bytes": bytes}));
    }
    Ok(response::tree(200, &json!({"images": listed}), Style::PLAIN))
}

/// GET `/dhow/v1/images?orphaned=true`: the images that were pushed for a namespace that has been deleted since.
pub(crate) fn orphaned(images: &Images) -> ApiResponse {
    let mut records = tagged(images);
    records.retain(|it| {
        !it.owner.is_empty() && owner::uid_of(&it.repository, &images.store.view()).as_ref() != Some(&it.owner)
    });
    let names: Vec<String> = records.iter().map(|it| format!("{}:{}", it.repository, it.reference)).collect();
    response::tree(200, &json!({"orphaned": names}), Style::PLAIN)
}

/// The bytes of a manifest's parts, as it tells them.
async fn size_of(images: &Images, repository: &str, digest: &str, depth: usize) -> Option<u64> {
    let manifest = read_json(images, &format!("/v2/{repository}/manifests/{digest}")).await;
    manifest.get("schemaVersion").or(manifest.get("mediaType"))?;
    let size = |part: &Tree| part["size"].as_u64().unwrap_or_default();
    let mut bytes = size(&manifest["config"]) + meta::list(&manifest, "layers").iter().map(size).sum::<u64>();
    for part in meta::list(&manifest, "manifests").iter().filter(|_| depth > 0) {
        bytes += size(part);
        let digest = part["digest"].as_str().unwrap_or_default();
        bytes += Box::pin(size_of(images, repository, digest, depth - 1)).await.unwrap_or_default();
    }
    Some(bytes)
}
