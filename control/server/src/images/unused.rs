//! Removes the tags that nothing in the cluster uses. The control node decides, because it sees every namespace.

use super::uses::Uses;
use super::{IMAGES, Images, Record, read_json};
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::access::registry::RELEASES;
use dhow_gate::view::View as _;
use dhow_gate::{Query, RequestInfo, User};
use dhow_state::{Expect, Op, Txn};
use serde_json::json;
use std::time::Duration;

/// A newer image may belong to a deployment under way. A sweep would keep its blobs for this long anyway.
const AGE_MIN: Duration = Duration::from_secs(3600);
/// Tags that one transaction removes.
const BATCH_MAX: usize = 256;
/// The media types of the configurations of container images. Those of WebAssembly artifacts contain `wasm`.
const IMAGE_CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

/// DELETE `/dhow/v1/images?unused=true`, or `/dhow/v1/images/NAMESPACE?unused=true` for the repositories
/// `NAMESPACE/…`. Leaves out the tags that the user may not delete one by one.
pub(crate) async fn remove_unused(
    images: &Images,
    user: &User,
    namespace: Option<&str>,
) -> Result<ApiResponse, ApiError> {
    images.store.barrier().await?;
    let mut candidates = Vec::new();
    let objects = images.store.view().list(IMAGES);
    for object in objects {
        let record = Record::read(&object.tree());
        if record.is_in(namespace) && may_delete(images, user, &record) && is_image(images, &record).await {
            candidates.push((object, record));
        }
    }
    // Last, so that little time passes between this and the removal.
    let uses = Uses::read(images).await?;
    let mut recent = 0;
    let mut unused = Vec::new();
    for (object, Record { repository, reference, digest, .. }) in candidates {
        if !uses.users(&repository, &reference).is_empty() || !uses.users(&repository, &digest).is_empty() {
            continue;
        }
        if images.registry.tag_age(&repository, &reference).is_none_or(|age| age < AGE_MIN) {
            recent += 1;
            continue;
        }
        // The precondition protects a tag that is pushed again meanwhile.
        let op = Op::Delete { key: object.key.clone(), expect: Expect::At(object.revision), last: None };
        unused.push((format!("{repository}:{reference}"), op));
    }
    let (mut removed, ops): (Vec<String>, Vec<Op>) = unused.into_iter().unzip();
    for batch in ops.chunks(BATCH_MAX) {
        images.store.write_raw(Txn { ops: batch.to_vec() }).await?;
    }
    removed.sort_unstable();
    Ok(response::tree(200, &json!({"removed": removed, "recent": recent}), Style::PLAIN))
}

fn may_delete(images: &Images, user: &User, Record { repository, reference, .. }: &Record) -> bool {
    let request = RequestInfo::parse("DELETE", &format!("/v2/{repository}/manifests/{reference}"), &Query::parse(""));
    dhow_gate::authorize(user, &request, &images.store.view()).is_ok()
}

/// Checks that a record is the tag of an image for Pods. Nothing in the cluster names a release of Dhow, a signature
/// or a Helm chart, although they are in use.
async fn is_image(images: &Images, Record { repository, reference, digest, subject, .. }: &Record) -> bool {
    let is_attachment = !subject.is_empty() || reference.starts_with("sha256-");
    if reference == digest || repository == RELEASES || is_attachment {
        return false;
    }
    let manifest: Tree = read_json(images, &format!("/v2/{repository}/manifests/{digest}")).await;
    let config = meta::text(&manifest, "config.mediaType");
    IMAGE_CONFIGS.contains(&config) || config.contains("wasm") || manifest["manifests"].is_array()
}
