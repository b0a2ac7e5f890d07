//! Exports container logs to an OpenTelemetry collector.
//!
//! The log files are the buffer, so containers never wait for the collector and only one request is in memory. One loop
//! counts new records, one sends them, and one saves the confirmed positions. `backlog` holds the state of all logs,
//! `log` reads the files of one, and `store` has the saved format.

mod backlog;
mod log;
mod store;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dhow_agent::ContainerRef;
use dhow_agent::k8s::Pod;
use dhow_engine::Container;
use dhow_logs::{Source, otlp};
use dhow_metrics::{Page, plain};
use dhow_spans::Collector;
use dhow_tasks::{Stop, Tasks};
use dhow_types::{NodeName, Uid};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::layout::Layout;
use crate::logs::LogExport;
use crate::logs::files::LogFile;
use crate::logs::sources::describe;
use backlog::{Backlog, Counters};
use log::Scan;
use store::Store;

/// The interval at which logs are checked for new records. A quiet container costs the read of one counter.
const SCAN_EVERY: Duration = Duration::from_millis(500);
/// The interval at which changed positions are saved. After a crash, the records since the last save are sent again.
const SAVE_EVERY: Duration = Duration::from_secs(30);
/// The time that a stopping node gives the collector. The remaining records are sent after the next start.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The export of one node.
pub(crate) struct Exporter {
    followed: Mutex<BTreeMap<Uid, Vec<Arc<Followed>>>>,
    /// Held during reads, so only blocking threads take it.
    backlog: Mutex<Backlog>,
    store: Store,
    counters: Arc<Counters>,
    has_records: Notify,
}

/// The log of a running container.
struct Followed {
    pod: Mutex<Arc<Pod>>,
    name: Arc<str>,
    log_name: String,
    container: Container,
    /// The container's count of log bytes before the last scan.
    scanned_bytes: AtomicU64,
    has_ended: AtomicBool,
}

impl Exporter {
    /// Loads the saved positions and starts to send. `find_pod` describes a Pod by its UID. Blocks, because the files must
    /// be compared with the positions before a container writes.
    pub(super) fn start(
        config: LogExport,
        layout: &Layout,
        node: &NodeName,
        find_pod: &dyn Fn(&str) -> Option<Source>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let LogExport { collector, buffer_bytes } = config;
        let (store, saved) = Store::open(&layout.log_export(), tasks.duties().clone());
        let backlog = Backlog::open(layout.clone(), buffer_bytes, saved, find_pod);
        let counters = backlog.counters.clone();
        let backlog = Mutex::new(backlog);
        store.save(&backlog);
        let exporter =
            Arc::new(Self { followed: Mutex::default(), backlog, store, counters, has_records: Notify::new() });
        let collector = Collector::new(collector, tasks.duties().clone());
        tasks.spawn("log export", exporter.clone().run(collector, node.clone(), tasks.stop_token()));
        exporter
    }

    /// Follows the log of a container that has been started.
    pub(crate) fn follow(&self, at: &ContainerRef, pod: Arc<Pod>, container: Container, log: &Path) {
        let log = Followed {
            pod: Mutex::new(pod),
            name: at.container.clone(),
            log_name: log.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            container,
            scanned_bytes: AtomicU64::new(0),
            has_ended: AtomicBool::new(false),
        };
        self.followed.lock().entry(at.uid.clone()).or_default().push(Arc::new(log));
    }

    /// Notes a Pod's new object, whose labels apply once it writes again.
    pub(crate) fn update(&self, uid: &Uid, pod: &Arc<Pod>) {
        self.followed.lock().get(uid).into_iter().flatten().for_each(|log| *log.pod.lock() = pod.clone());
    }

    /// Counts the rest of the log of a container that has exited.
    pub(crate) async fn finish(self: &Arc<Self>, at: &ContainerRef) {
        let ended = {
            let mut followed = self.followed.lock();
            let Some(logs) = followed.get_mut(&at.uid) else { return };
            let ended = logs.extract_if(.., |log| log.name == at.container).collect();
            if logs.is_empty() {
                followed.remove(&at.uid);
            }
            ended
        };
        self.scan(ended, Scan::Ended).await;
    }

    /// Counts the rest of all logs, after all containers have been ended.
    pub(crate) async fn finish_all(self: &Arc<Self>) {
        let ended = std::mem::take(&mut *self.followed.lock());
        self.scan(ended.into_values().flatten().collect(), Scan::Ended).await;
    }

    /// Keeps the unsent records of files that are about to be removed. Blocks.
    pub(super) fn release(&self, files: &[LogFile]) {
        self.backlog.lock().release(files);
        self.has_records.notify_one();
    }

    pub(super) fn add_to(&self, page: &mut Page) {
        let Counters { exported, rejected, rotated, removed, gaps, pending_bytes, buffer_bytes } = &*self.counters;
        let value = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        let single = |counter: &AtomicU64| plain(Some(value(counter)));
        page.counter("dhow_log_records_exported", "Log records accepted by the collector", single(exported));
        let reasons = [("buffer_full", removed), ("rejected", rejected), ("rotated", rotated)];
        let dropped = reasons.map(|(reason, counter)| (vec![("reason", reason.to_owned())], value(counter)));
        page.counter("dhow_log_records_dropped", "Log records that were not exported", dropped.into());
        let help = "Times that a log could not be read for export, or was rotated faster than it was read";
        page.counter("dhow_log_export_gaps", help, single(gaps));
        let help = "Size of the log records that wait for the collector";
        page.gauge("dhow_log_export_pending_bytes", help, single(pending_bytes));
        let help = "Disk space of the unsent records of removed logs";
        page.gauge("dhow_log_export_buffer_bytes", help, single(buffer_bytes));
    }

    async fn run(self: Arc<Self>, mut collector: Collector, node: NodeName, stop: Stop) {
        let send = async {
            loop {
                let is_last = stop.is_stopped();
                while self.send_batch(&mut collector, &node).await {}
                if is_last {
                    return;
                }
                stop.or(self.has_records.notified()).await;
            }
        };
        let send_until_flushed = async {
            let mut send = std::pin::pin!(send);
            if stop.or(&mut send).await.is_none() && timeout(FLUSH_MAX, send).await.is_err() {
                tracing::info!("the remaining log records will be exported after the next start");
            }
        };
        let scan = async {
            while stop.or(sleep(SCAN_EVERY)).await.is_some() {
                let has_grown =
                    |log: &&Arc<Followed>| log.container.log_bytes() != log.scanned_bytes.load(Ordering::Relaxed);
                let grown = self.followed.lock().values().flatten().filter(has_grown).cloned().collect();
                self.scan(grown, Scan::Running).await;
            }
        };
        let save = async {
            while stop.or(sleep(SAVE_EVERY)).await.is_some() {
                self.blocking(Self::save).await;
            }
        };
        tokio::join!(send_until_flushed, scan, save);
        self.blocking(Self::save).await;
    }

    fn save(&self) {
        self.backlog.lock().sweep();
        self.has_records.notify_one();
        self.store.save(&self.backlog);
    }

    async fn scan(self: &Arc<Self>, mut logs: Vec<Arc<Followed>>, scan: Scan) {
        logs.retain(|log| log.container.log_bytes() > 0);
        if logs.is_empty() {
            return;
        }
        let work = self.blocking(move |exporter| {
            for log in logs {
                let source = describe(&log.pod.lock().clone());
                let mut backlog = exporter.backlog.lock();
                // A periodic scan can be overtaken by the container's exit and the release of its log.
                if !log.has_ended.fetch_or(scan == Scan::Ended, Ordering::Relaxed) {
                    log.scanned_bytes.store(log.container.log_bytes(), Ordering::Relaxed);
                    backlog.scan(&log.log_name, source, scan);
                }
            }
            exporter.has_records.notify_one();
        });
        work.await;
    }

    /// Sends one batch, and retries it for as long as the collector is unavailable. Returns whether there was one.
    async fn send_batch(self: &Arc<Self>, collector: &mut Collector, node: &NodeName) -> bool {
        let node = node.clone();
        let common = collector.settings().attributes.clone();
        let request = self.blocking(move |exporter| {
            let batch = exporter.backlog.lock().take();
            let records: u64 = batch.iter().map(|chunk| chunk.records).sum();
            (records > 0).then(|| (otlp::encode(&batch, node.as_str(), &common), records))
        });
        let Some((body, records)) = request.await.flatten() else { return false };
        let accepted = collector.send(body.into(), records, dhow_spans::Retry::UnlessInvalid).await;
        self.blocking(|exporter| exporter.backlog.lock().confirm()).await;
        self.counters.rejected.fetch_add(records - accepted, Ordering::Relaxed);
        self.counters.exported.fetch_add(accepted, Ordering::Relaxed);
        true
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let exporter = self.clone();
        let result = dhow_tasks::spawn_blocking(move || work(&exporter)).await;
        result.inspect_err(|err| tracing::error!(%err, "exporting logs panicked")).ok()
    }
}
