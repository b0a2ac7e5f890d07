//! Deletes images that nothing in the cluster references.

use super::{IMAGES, Record};
use crate::images::Images;
use dhow_registry::Keep;
use dhow_state::{Expect, Object, Op, Txn};
use dhow_types::Chain;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// How often the disk is swept without a reason.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);

/// How long a sweep waits for more of what made it necessary: images are often removed several at a time.
const GATHER: Duration = Duration::from_secs(5);

/// How long an image stays whose tag has gone to a newer one: long enough to deploy it by its digest. A pipeline that
/// pushes 50 MB forty times a day fills 2 GB with it.
const UNTAGGED_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The leading parts of an image's name that are tried as a host and a proxy's prefix. No proxy adds more.
const NAME_PARTS_MAX: usize = 8;

/// Sweeps now and then, until told to stop.
pub(crate) async fn run(images: Arc<Images>) {
    let stop = images.store.background_stop.clone();
    stop.or(async {
        loop {
            tokio::select! {
                () = tokio::time::sleep(SWEEP_EVERY) => {}
                () = images.registry.sweep_wanted() => tokio::time::sleep(GATHER).await,
            }
            sweep(&images).await;
        }
    })
    .await;
}

async fn sweep(images: &Arc<Images>) {
    // A member that lags may not know yet of a pod that needs an image.
    if images.store.barrier().await.is_err() {
        return;
    }
    let registry = images.registry.clone();
    let objects = objects(images);
    let swept = dhow_tasks::spawn_blocking(move || {
        let untagged = if registry.is_low_on_space() { Duration::ZERO } else { UNTAGGED_AGE_MAX };
        registry.sweep(Keep { used: &digests_in(&objects), untagged })
    });
    let Ok(swept) = swept.await else { return };
    let swept = swept.map_err(|error| Chain(&error).to_string());
    let Some(swept) = images.store.health.duties.report("removing unused images", swept) else { return };
    if swept.blobs > 0 {
        info!(manifests = swept.manifests.len(), blobs = swept.blobs, bytes = swept.bytes, "removed unused images");
    }
    if images.store.is_leader() {
        forget(images, &swept.manifests).await;
    }
}

/// Removes the records of manifests that were pushed by their digest: other members would fetch them again.
async fn forget(images: &Images, digests: &[String]) {
    let ops: Vec<Op> = {
        let state = images.store.replica.state();
        let gone = state.list(IMAGES, None).filter(|object| digests.contains(&Record::read(&object.tree()).reference));
        gone.map(|object| Op::Delete { key: object.key.clone(), expect: Expect::Present, last: None }).collect()
    };
    for op in ops {
        if let Err(error) = images.store.replica.write(Txn::one(op)).await {
            warn!(error = %Chain(&error), "deleting the record of a removed image failed");
        }
    }
}

/// All objects that may name an image.
pub(super) fn objects(images: &Images) -> Vec<Arc<Object>> {
    images.store.replica.state().iter().filter(|object| &*object.key.resource != IMAGES).cloned().collect()
}

/// Every digest that stands anywhere in the objects: in a pod's `image`, its status, a template, an annotation.
///
/// Only an `imageID` is known to have the image's whole name, and so to need no other repository. Its host may be a
/// proxy that adds a prefix, so it stands for each tail of its path.
pub(super) fn digests_in(objects: &[Arc<Object>]) -> BTreeSet<String> {
    const PREFIX: &str = "sha256:";
    // The status of a Node lists the images that it has cached, also those that nothing needs.
    let texts = objects.iter().filter_map(|object| match &*object.key.resource {
        "nodes" => object.text("metadata"),
        _ => Some(&object.json()[..]),
    });
    let texts = texts.filter_map(|text| std::str::from_utf8(text).ok());
    let mut digests = BTreeSet::new();
    for (text, at) in texts.flat_map(|text| text.match_indices(PREFIX).map(move |(at, _)| (text, at))) {
        let Some(digest) = text.get(at..at + PREFIX.len() + 64) else { continue };
        let value = text[..at].strip_suffix('@').and_then(|before| before.rsplit_once('"'));
        let Some((_, name)) = value.filter(|(field, _)| field.ends_with(r#""imageID":"#)) else {
            digests.insert(digest.to_owned());
            continue;
        };
        let tails = std::iter::successors(Some(name), |name| Some(name.split_once('/')?.1));
        digests.extend(tails.take(NAME_PARTS_MAX).map(|repository| format!("{repository}@{digest}")));
    }
    digests
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_state::Key;
    use dhow_types::Revision;

    #[test]
    fn digests_are_found_wherever_they_stand() {
        let hex = "0123456789abcdef".repeat(4);
        let object = |text: String| {
            let key = Key::new("pods", "default", "p");
            Arc::new(Object::restore(key, Revision(1), text.into()).unwrap())
        };
        let objects = [
            object(format!(r#"{{"metadata":{{"name":"p"}},"spec":{{"image":"a@sha256:{hex}"}}}}"#)),
            object(r#"{"metadata":{"name":"p"},"spec":{"image":"a@sha256:short"}}"#.to_owned()),
            object(r#"{"metadata":{"name":"p"},"spec":{"image":"a:1"}}"#.to_owned()),
        ];
        let digests = digests_in(&objects);
        assert!(digests.contains(&format!("sha256:{hex}")) && digests.len() <= 2, "{digests:?}");
        let pod = format!(r#"{{"metadata":{{"name":"p"}},"status":{{"imageID":"host:1/a/b@sha256:{hex}"}}}}"#);
        let tails = ["host:1/a/b", "a/b", "b"].map(|repository| format!("{repository}@sha256:{hex}"));
        assert_eq!(digests_in(&[object(pod)]), BTreeSet::from(tails));
        let node = format!(r#"{{"metadata":{{"name":"n"}},"status":{{"images":[{{"names":["a@sha256:{hex}"]}}]}}}}"#);
        let node = Object::restore(Key::new("nodes", "", "n"), Revision(1), node.into()).unwrap();
        assert_eq!(digests_in(&[Arc::new(node)]), BTreeSet::new());
    }
}
