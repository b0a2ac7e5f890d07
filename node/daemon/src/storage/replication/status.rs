//! The state of this node's replicated volumes, for reports to the control plane and for metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dhow_metrics::{Labels, Page};
use dhow_replication::Progress;
use dhow_types::NodeName;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::aside::Used;
use super::disk::SharedDisk;

/// The lag from which a copy is reported. Each report is a write to the cluster's store.
const LAG_REPORTED_BYTES: u64 = 1 << 20;

/// The state that the volumes of this node share.
#[derive(Default)]
pub(crate) struct Statuses {
    by_name: Mutex<BTreeMap<String, Weak<Status>>>,
    /// The data that has a driver, by handle.
    pub(super) disks: Mutex<BTreeMap<String, Weak<SharedDisk>>>,
    pub(super) used: watch::Sender<Used>,
    /// The time of the last test of the disk, if it passed. Locked during a test.
    pub(super) disk_passed_at: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

/// Shows how long the current one of a series of operations has taken.
#[derive(Default)]
pub(super) struct Stopwatch(Mutex<Option<Instant>>);

impl Stopwatch {
    pub(super) fn time<T>(&self, work: impl FnOnce() -> T) -> T {
        *self.0.lock() = Some(Instant::now());
        let result = work();
        *self.0.lock() = None;
        result
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |at| at.elapsed())
    }
}

#[derive(Debug, Default)]
pub(super) struct Status {
    pub(super) is_primary: AtomicBool,
    pub(super) is_fenced: AtomicBool,
    pub(super) is_in_sync: AtomicBool,
    pub(super) has_fault: AtomicBool,
    /// False until the copy has been scrubbed, and again when the next scrub is due.
    pub(super) is_scrubbed: AtomicBool,
    pub(super) epoch: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) catch_up_bytes: AtomicU64,
    pub(super) links: Mutex<BTreeMap<NodeName, Weak<LinkStatus>>>,
    /// The reason why the last catch-up of a copy has failed on this side.
    pub(super) blocked: Mutex<BTreeMap<NodeName, String>>,
}

#[derive(Debug, Default)]
pub(super) struct LinkStatus {
    pub(super) is_open: AtomicBool,
    pub(super) is_level: AtomicBool,
    pub(super) lag_bytes: AtomicU64,
    /// The size of the volume, once the copy has sent its manifest.
    pub(super) rebuild_bytes: AtomicU64,
    pub(super) rebuilt_bytes: AtomicU64,
}

impl LinkStatus {
    /// Returns `None` until the copy has answered. Blocks that it has already do not count as progress.
    fn progress(&self) -> Option<Progress> {
        let total = Some(self.rebuild_bytes.load(Relaxed)).filter(|total| *total > 0)?;
        if self.is_level.load(Relaxed) {
            return Some(Progress { lag_bytes: self.lag_bytes.load(Relaxed), rebuild_percent: None });
        }
        let done = self.rebuilt_bytes.load(Relaxed).min(total - 1);
        let percent = u128::from(done) * 100 / u128::from(total);
        Some(Progress { lag_bytes: total - done, rebuild_percent: u8::try_from(percent).ok() })
    }
}

impl Status {
    fn copies(&self) -> BTreeMap<NodeName, Progress> {
        let mut links = self.links.lock();
        links.retain(|_, link| link.strong_count() > 0);
        links.iter().filter_map(|(node, link)| Some((node.clone(), link.upgrade()?.progress()?))).collect()
    }

    /// Tells whether a copy has a link, or lacks one only because this side cannot send the volume.
    pub(super) fn reaches(&self, copy: &NodeName) -> bool {
        let link = self.links.lock().get(copy).and_then(Weak::upgrade);
        link.is_some_and(|link| link.is_open.load(Relaxed)) || self.blocked.lock().contains_key(copy)
    }

    /// Returns the copies that are catching up or are far behind.
    pub(super) fn behind(&self) -> BTreeMap<NodeName, Progress> {
        let mut copies = self.copies();
        copies.retain(|_, copy| copy.rebuild_percent.is_some() || copy.lag_bytes >= LAG_REPORTED_BYTES);
        copies
    }
}

impl Statuses {
    /// Has the Node's list of unused copies brought up to date.
    pub(crate) fn list_copies_again(&self) {
        self.used.send_modify(|_| {});
    }

    /// Starts a scrub of each copy, unless one is running. It reads 4 MiB a second, and a catch-up repairs its findings.
    pub(crate) fn scrub_copies(&self) {
        self.by_name
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .for_each(|status| status.is_scrubbed.store(false, Relaxed));
    }

    pub(super) fn add(&self, volume: &str, handle: &str, disk: &Arc<SharedDisk>) -> Arc<Status> {
        let mut disks = self.disks.lock();
        disks.retain(|_, disk| disk.strong_count() > 0);
        disks.insert(handle.to_owned(), Arc::downgrade(disk));
        let mut all = self.by_name.lock();
        let status = Arc::default();
        all.retain(|_, status| status.strong_count() > 0);
        all.insert(volume.to_owned(), Arc::downgrade(&status));
        status
    }

    pub(crate) fn add_to(&self, page: &mut Page) {
        let named = |(name, status): (&String, &Weak<Status>)| {
            Some((vec![("persistentvolume", name.clone())], status.upgrade()?))
        };
        let all: Vec<(Labels, Arc<Status>)> = self.by_name.lock().iter().filter_map(named).collect();
        let numbers = |value: fn(&Status) -> &AtomicU64| {
            all.iter().map(|(labels, status)| (labels.clone(), value(status).load(Relaxed) as f64)).collect()
        };
        let flags = |value: fn(&Status) -> &AtomicBool| {
            all.iter().map(|(labels, status)| (labels.clone(), f64::from(value(status).load(Relaxed)))).collect()
        };
        page.gauge("dhow_volume_primary", "1 if this node leads the volume", flags(|one| &one.is_primary));
        page.gauge("dhow_volume_in_sync", "1 if this node has all confirmed data", flags(|one| &one.is_in_sync));
        page.gauge("dhow_volume_fenced", "1 if this primary refuses reads and writes", flags(|one| &one.is_fenced));
        page.gauge("dhow_volume_fault", "1 if this node's copy has failed", flags(|one| &one.has_fault));
        page.gauge("dhow_volume_epoch", "Number of primaries that the volume has had", numbers(|one| &one.epoch));
        page.counter("dhow_volume_sent_bytes", "Bytes of changes sent to copies", numbers(|one| &one.sent_bytes));
        let help = "Bytes sent to copies that were catching up";
        page.counter("dhow_volume_catch_up_bytes", help, numbers(|one| &one.catch_up_bytes));
        let lags = all.iter().flat_map(|(labels, status)| {
            status
                .copies()
                .into_iter()
                .map(|(node, copy)| ([&labels[..], &[("copy", node.to_string())]].concat(), copy.lag_bytes as f64))
        });
        page.gauge("dhow_volume_copy_lag_bytes", "Bytes that this primary has yet to send to a copy", lags.collect());
    }
}
