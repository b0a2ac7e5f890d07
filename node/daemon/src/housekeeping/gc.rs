//! Garbage-collects images, and logs under disk pressure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dhow_agent::EventKind;
use dhow_agent::images::{self, Disk, Policy, StoredImage};
use dhow_agent::k8s::Pod;
use dhow_client::Client;
use dhow_engine::Engine;
use dhow_image::{Kept, Thresholds};
use dhow_tasks::{Duties, Stop, now};
use dhow_types::{Chain, NodeName, Time};

use crate::events::record_node_event;
use crate::images::Images;
use crate::last_known::LastKnown;
use crate::layout::Layout;
use crate::logs::Logs;
use crate::sandbox::Sandboxes;

/// As a kubelet: each five minutes.
const EVERY: Duration = Duration::from_secs(300);
/// The interval at which unused images of `dhow dev` are removed.
const DEVELOPMENT_EVERY: Duration = Duration::from_secs(10);
/// The interval at which the code of files that containers ran with `exec` is removed.
const FILE_PROGRAMS_EVERY: Duration = Duration::from_secs(10);

/// Removes unused images, their compiled code, and old logs.
pub(crate) struct Collector {
    pub(crate) duties: Duties,
    pub(crate) images: Arc<Images>,
    pub(crate) engine: Engine,
    pub(crate) logs: Arc<Logs>,
    pub(crate) layout: Layout,
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) client: Client,
    pub(crate) node: NodeName,
}

impl Collector {
    /// Returns the digests of the programs and files that the node's Pods need, also to start again offline. Returns `None`
    /// until the node knows its Pods.
    pub(super) fn needed(&self) -> Option<BTreeSet<String>> {
        let pods = self.sandboxes.are_listed().then(|| self.sandboxes.known())?.into_iter().map(|(_, pod)| pod);
        let has_finished =
            |pod: &Pod| matches!(pod.status.as_ref().and_then(|it| it.phase.as_deref()), Some("Succeeded" | "Failed"));
        let pods: Vec<_> = pods.filter(|pod| !has_finished(pod)).collect();
        Some(&self.images.stored_for(&pods) | &self.sandboxes.images())
    }
}

/// Collects garbage periodically, until told to stop.
pub(crate) async fn run(collector: Arc<Collector>, stop: Stop) {
    let disk = async {
        loop {
            tokio::time::sleep(EVERY).await;
            collect(&collector).await;
        }
    };
    let development = async {
        loop {
            let checked = SystemTime::now();
            tokio::time::sleep(DEVELOPMENT_EVERY).await;
            remove_development_images(&collector, checked).await;
        }
    };
    let file_programs = async {
        loop {
            tokio::time::sleep(FILE_PROGRAMS_EVERY).await;
            collector.images.file_programs.collect().await;
        }
    };
    stop.or(async { tokio::join!(disk, development, file_programs) }).await;
}

/// Removes the images of `dhow dev` that no Pod has used since `since`. Each save adds one, with its compiled code.
async fn remove_development_images(collector: &Collector, since: SystemTime) {
    let store = collector.images.store();
    let candidates = store.development_only();
    if candidates.is_empty() {
        return;
    }
    let Some(needed) = collector.needed() else { return };
    for digest in candidates.difference(&needed) {
        remove(collector, digest, since).await;
    }
}

/// Removes an image and its code, unless it was requested after `used`. Returns `true` if it is gone.
pub(super) async fn remove(collector: &Collector, digest: &str, used: SystemTime) -> bool {
    let removed = collector.images.store().remove(digest, used).await;
    let is_gone =
        removed.inspect_err(|err| tracing::warn!(err = %Chain(err), "removing an image failed")).unwrap_or(false);
    if is_gone {
        collector.engine.forget(digest).await;
        tracing::info!(digest, "removed an unused image");
    }
    is_gone
}

/// Removes images if the disk is too full.
async fn collect(collector: &Collector) {
    let Some((disk, wanted, freed)) = free(collector, collector.images.thresholds()).await else { return };
    if freed < wanted {
        let percent = disk.used_percent();
        let message = format!(
            "Failed to garbage collect required amount of images. Attempted to free {wanted} bytes, but only found \
             {freed} bytes eligible to free; the disk is {percent}% full."
        );
        record_node_event(&collector.client, &collector.node, EventKind::Warning, "FreeDiskSpaceFailed", &message)
            .await;
    }
}

/// Removes everything that no running container needs, for pods would have to leave else: all unused images, and the logs
/// of containers that have ended and of deleted Pods. A Site's node also removes the rotated logs of running containers.
/// `offender` is the namespace that fills the disk, if it is known.
pub(crate) async fn reclaim(collector: &Collector, last_known: &LastKnown, offender: Option<String>) {
    let layout = collector.layout.clone();
    let attempts = collector.sandboxes.attempts();
    let retained = collector.logs.retained.clone();
    let readers = collector.logs.readers.clone();
    let is_in_site = last_known.is_in_site();
    let pruned = dhow_tasks::spawn_blocking(move || {
        retained.relieve_pressure(offender.as_deref());
        for (pod, container, attempt, runs) in attempts {
            let first_kept = if runs { attempt } else { attempt.saturating_add(1) };
            let Some(logs) = layout.logs(&pod, &container) else { continue };
            readers.prune(&logs, first_kept, &[]);
            if is_in_site {
                logs.remove_rotated();
            }
        }
    });
    if let Err(err) = pruned.await {
        tracing::error!(%err, "removing logs panicked");
    }
    let thresholds = collector.images.thresholds();
    if collector.images.known_for() >= Duration::from_secs(thresholds.min_age_seconds.into()) {
        free(collector, Thresholds { high_percent: 0, low_percent: 0, ..thresholds }).await;
    }
}

/// Removes images that nothing uses, if the disk is as full as that. Gives how full it was, how many bytes should have become
/// free, and how many have.
async fn free(collector: &Collector, thresholds: Thresholds) -> Option<(Disk, u64, u64)> {
    let store = collector.images.store();
    let in_use = collector.needed()?;
    in_use.iter().for_each(|digest| store.touch(digest));
    let listing = store.clone();
    let engine = collector.engine.clone();
    let found = dhow_tasks::spawn_blocking(move || {
        // A threshold of 0 means that Pods would have to leave otherwise.
        listing.downloads().prune(if thresholds.high_percent == 0 { 0 } else { dhow_image::IMAGE_BYTES_MAX });
        let disk = disk_of(listing.dir());
        Ok::<_, std::io::Error>((disk, listing.list()?, engine.compiled()?))
    });
    let found = found.await.unwrap_or_else(|err| Err(std::io::Error::other(err)));
    let (disk, kept, compiled) = collector.duties.report("listing images for their removal", found)?;
    let disk = disk?;
    let Thresholds { high_percent, low_percent, min_age_seconds } = thresholds;
    let policy = Policy { high_percent, low_percent, min_age_ms: u64::from(min_age_seconds) * 1000 };
    let images = stored(&kept, &compiled, &in_use);
    let plan = images::reclaim(now(), disk, policy, images);
    let mut freed = 0;
    for image in &plan.remove {
        // Asked for meanwhile, it stays.
        let used = UNIX_EPOCH + Duration::from_millis(u64::try_from(image.used.as_ms()).unwrap_or(0) + 1);
        if remove(collector, &image.digest, used).await {
            freed += image.bytes;
        }
    }
    Some((disk, plan.wanted, freed))
}

/// Programs and the code that was made of them, as one thing each. Code whose program is gone is one, too, and so are the
/// other files of an image.
fn stored(
    kept: &[Kept],
    compiled: &BTreeMap<String, (u64, SystemTime)>,
    in_use: &BTreeSet<String>,
) -> Vec<StoredImage> {
    let known: BTreeSet<_> = kept.iter().map(|image| image.digest.as_str()).collect();
    let whole = kept.iter().map(|image| {
        let code = compiled.get(&image.digest).map_or(0, |(bytes, _)| *bytes);
        (image.digest.clone(), image.size + code, image.used)
    });
    let orphans = compiled.iter().filter(|(digest, _)| !known.contains(digest.as_str()));
    let orphans = orphans.map(|(digest, (bytes, used))| (digest.clone(), *bytes, *used));
    whole
        .chain(orphans)
        .map(|(digest, bytes, used)| {
            let in_use = in_use.contains(&digest);
            StoredImage { digest, bytes, used: time_of(used), in_use }
        })
        .collect()
}

/// Converts a system time. A time before 1970 counts as 1970.
fn time_of(at: SystemTime) -> Time {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    Time::from_ms(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// How full the disk under a directory is.
fn disk_of(dir: &Path) -> Option<Disk> {
    let bytes = crate::accounting::host::file_system(dir)?.bytes;
    Some(Disk { capacity: bytes.capacity, available: bytes.available })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_counts_with_its_program_and_alone_when_that_is_gone() {
        let at = |s: u64| UNIX_EPOCH + Duration::from_secs(s);
        let kept = ["a", "b"].map(|digest| Kept { digest: digest.to_owned(), size: 10, used: at(5) });
        let compiled = BTreeMap::from([("a".to_owned(), (7, at(9))), ("c".to_owned(), (3, at(9)))]);
        let images = stored(&kept, &compiled, &BTreeSet::from(["b".to_owned()]));
        let seen: Vec<_> = images.iter().map(|i| (i.digest.as_str(), i.bytes, i.used.as_ms(), i.in_use)).collect();
        assert_eq!(seen, [("a", 17, 5000, false), ("b", 10, 5000, true), ("c", 3, 9000, false)]);
    }

    #[test]
    fn a_disk_has_a_size() {
        let disk = disk_of(Path::new("/")).unwrap();
        assert!(disk.capacity > 0 && disk.available <= disk.capacity);
        assert_eq!(disk_of(Path::new("/none/such")), None);
    }
}
