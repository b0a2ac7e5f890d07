//! Tells whether a node could pull an image from the cluster's registry, without copying it.

use super::{Images, Record, others};
use dhow_gate::access::registry::ClusterImage;
use dhow_gate::view::View as _;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time for the other members to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The knowledge of this member about an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Here,
    /// Its tag does not exist.
    Missing,
    /// Only another member can have the manifest at this path.
    NotHere(String),
}

/// Looks an image up in the state and on this member's disk. Blocks.
pub(crate) fn of(images: &Images, ClusterImage { repository, tag, digest }: ClusterImage<'_>) -> Presence {
    let recorded = || {
        let record = images.store.view().get(&Record::key_of(repository, tag?))?;
        Some(Record::read(&record.tree()).digest)
    };
    match digest.map(str::to_owned).or_else(recorded) {
        None => Presence::Missing,
        Some(digest) if images.registry.has_manifest(repository, &digest) => Presence::Here,
        Some(digest) => Presence::NotHere(format!("/v2/{repository}/manifests/{digest}")),
    }
}

/// Returns the paths of manifests that every other member is known to lack. A member that does not answer may have one.
pub(crate) async fn lacked_by_others<'a>(images: &Images, paths: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let clients = if paths.is_empty() { Vec::new() } else { others(images) };
    let deadline = tokio::time::Instant::now() + ASK_TIMEOUT;
    let asked = clients.iter().map(|client| {
        let paths = &paths;
        async move {
            let mut lacked = BTreeSet::new();
            for path in paths {
                let head = client.request(Method::HEAD, path, "*/*", None);
                let Ok(Ok(answer)) = tokio::time::timeout_at(deadline, head).await else { break };
                lacked.extend((answer.status == StatusCode::NOT_FOUND).then_some(*path));
            }
            lacked
        }
    });
    let answers = join_all(asked.collect::<Vec<_>>()).await;
    paths.into_iter().filter(|path| answers.iter().all(|lacked| lacked.contains(path))).collect()
}
