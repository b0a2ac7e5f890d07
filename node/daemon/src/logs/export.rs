//! Exports container logs to an OpenTelemetry collector.
//!
//! One task copies new records from the log files into a bounded buffer, and another sends them. Containers write only to
//! their files, so they never wait for the collector. A container's last records are copied when it exits, before its
//! files can be removed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dhow_agent::ContainerRef;
use dhow_agent::k8s::Pod;
use dhow_engine::Container;
use dhow_logs::FairQueue;
use dhow_logs::otlp::{self, Chunk};
use dhow_metrics::{Page, plain};
use dhow_spans::Collector;
use dhow_tasks::{Stop, Tasks};
use dhow_types::{NodeName, Uid};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::logs::LogExport;
use crate::logs::sources::describe;
use crate::logs::tail::{Tail, Writer};

/// The interval at which logs are checked for new records. A quiet container costs the read of one counter.
const READ_EVERY: Duration = Duration::from_millis(500);
/// A request takes no further chunk once it has this many bytes of logs. Others wait for the next request.
const BATCH_BYTES: u64 = 512 << 10;
/// The time that a stopping node gives the collector for the remaining records. They are lost afterwards.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The logs that are followed, and the records that wait for the collector.
pub(crate) struct Exporter {
    followed: Mutex<BTreeMap<Uid, Vec<Arc<Followed>>>>,
    buffer: Mutex<FairQueue<Chunk>>,
    buffer_bytes: u64,
    has_records: Notify,
    exported: AtomicU64,
    /// Dropped records, by reason.
    overflowed: AtomicU64,
    rejected: AtomicU64,
    gaps: AtomicU64,
}

/// The log of one run of a container.
struct Followed {
    pod: Mutex<Arc<Pod>>,
    name: Arc<str>,
    attempt: u32,
    container: Container,
    /// The container's count of log bytes before the last read.
    read_bytes: AtomicU64,
    tail: Mutex<Tail>,
}

/// The end of a log before its container starts.
pub(crate) struct LogStart {
    pod: Arc<Pod>,
    tail: Tail,
}

impl LogStart {
    pub(crate) fn new(pod: Arc<Pod>, path: PathBuf) -> Self {
        Self { pod, tail: Tail::at_end(path) }
    }
}

impl Exporter {
    /// Starts the tasks that read and send.
    pub(super) fn start(config: LogExport, node: NodeName, tasks: &Tasks) -> Arc<Self> {
        let LogExport { collector, buffer_bytes } = config;
        let [exported, overflowed, rejected, gaps] = [0; 4].map(AtomicU64::new);
        let (followed, buffer, has_records) = (Mutex::default(), Mutex::default(), Notify::new());
        let exporter =
            Arc::new(Self { followed, buffer, buffer_bytes, has_records, exported, overflowed, rejected, gaps });
        tasks.spawn("log export", exporter.clone().run(Collector::new(collector), node, tasks.stop_token()));
        exporter
    }

    /// Follows the log of a container that has been started.
    pub(crate) fn follow(&self, at: &ContainerRef, attempt: u32, container: Container, start: LogStart) {
        let (pod, tail, name) = (Mutex::new(start.pod), Mutex::new(start.tail), at.container.clone());
        let log = Followed { pod, name, attempt, container, read_bytes: AtomicU64::new(0), tail };
        self.followed.lock().entry(at.uid.clone()).or_default().push(Arc::new(log));
    }

    /// Notes a Pod's new object, whose labels apply to its further records.
    pub(crate) fn update(&self, uid: &Uid, pod: &Arc<Pod>) {
        self.followed.lock().get(uid).into_iter().flatten().for_each(|log| *log.pod.lock() = pod.clone());
    }

    /// Reads the rest of the log of a container that has exited.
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
        self.read(ended, Writer::Ended).await;
    }

    /// Reads the rest of all logs, after all containers have been ended.
    pub(crate) async fn finish_all(self: &Arc<Self>) {
        let ended = std::mem::take(&mut *self.followed.lock());
        self.read(ended.into_values().flatten().collect(), Writer::Ended).await;
    }

    pub(super) fn add_to(&self, page: &mut Page) {
        let value = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        let exported = plain(Some(value(&self.exported)));
        page.counter("dhow_log_records_exported", "Log records accepted by the collector", exported);
        let reasons = [("buffer_full", &self.overflowed), ("rejected", &self.rejected)];
        let dropped = reasons.map(|(reason, counter)| (vec![("reason", reason.to_owned())], value(counter)));
        page.counter("dhow_log_records_dropped", "Log records that were not exported", dropped.into());
        let help = "Times that a log could not be read for export, or was rotated faster than it was read";
        page.counter("dhow_log_export_gaps", help, plain(Some(value(&self.gaps))));
        let buffered = plain(Some(self.buffer.lock().cost() as f64));
        page.gauge("dhow_log_export_buffer_bytes", "Size of the log records that wait for the collector", buffered);
    }

    async fn run(self: Arc<Self>, mut collector: Collector, node: NodeName, stop: Stop) {
        let (flushed, is_flushed) = oneshot::channel::<()>();
        let send = async {
            loop {
                let is_last = stop.is_stopped();
                while self.send_batch(&mut collector, &node).await {}
                if is_last {
                    return drop(flushed);
                }
                stop.or(self.has_records.notified()).await;
            }
        };
        let read = async {
            while stop.or(tokio::time::sleep(READ_EVERY)).await.is_some() {
                let has_grown =
                    |log: &&Arc<Followed>| log.container.log_bytes() != log.read_bytes.load(Ordering::Relaxed);
                let grown = self.followed.lock().values().flatten().filter(has_grown).cloned().collect();
                self.read(grown, Writer::Running).await;
            }
            if tokio::time::timeout(FLUSH_MAX, is_flushed).await.is_err() {
                tracing::warn!("dropping log records that the collector has not accepted before shutdown");
            }
        };
        tokio::select! {
            () = send => {}
            () = read => {}
        }
    }

    async fn read(self: &Arc<Self>, mut logs: Vec<Arc<Followed>>, writer: Writer) {
        logs.retain(|log| log.container.log_bytes() > 0);
        if logs.is_empty() {
            return;
        }
        let exporter = self.clone();
        let work = dhow_tasks::spawn_blocking(move || logs.iter().for_each(|log| exporter.read_log(log, writer)));
        if let Err(err) = work.await {
            tracing::error!(%err, "reading logs for export panicked");
        }
    }

    fn read_log(&self, log: &Followed, writer: Writer) {
        let mut tail = log.tail.lock();
        log.read_bytes.store(log.container.log_bytes(), Ordering::Relaxed);
        let source = describe(&log.pod.lock().clone());
        let read = tail.read(writer, |bytes, records| {
            let (source, container) = (source.clone(), log.name.to_string());
            self.push(Chunk { source, container, attempt: log.attempt, bytes, records });
        });
        if !matches!(read, Ok(false)) {
            self.gaps.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(pod = source.name, ?read, "part of a log was not exported");
        }
    }

    fn push(&self, chunk: Chunk) {
        let mut buffer = self.buffer.lock();
        buffer.push(&chunk.source.namespace.clone(), cost(&chunk), chunk);
        let dropped = buffer.shrink_to(self.buffer_bytes);
        self.overflowed.fetch_add(dropped.iter().map(|chunk| chunk.records).sum(), Ordering::Relaxed);
        self.has_records.notify_one();
    }

    /// Sends one batch, and retries it for as long as the collector is unavailable. Returns whether there was one.
    async fn send_batch(&self, collector: &mut Collector, node: &NodeName) -> bool {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(chunk) = self.buffer.lock().pop()
        {
            bytes += cost(&chunk);
            batch.push(chunk);
        }
        if batch.is_empty() {
            return false;
        }
        let records: u64 = batch.iter().map(|chunk| chunk.records).sum();
        let (node, common) = (node.clone(), collector.settings().attributes.clone());
        let response = match dhow_tasks::spawn_blocking(move || otlp::encode(&batch, node.as_str(), &common)).await {
            Ok(body) => collector.send(body.into(), u32::MAX).await,
            Err(_) => None,
        };
        let rejected = response.map_or(records, |response| otlp::rejected(&response).min(records));
        self.rejected.fetch_add(rejected, Ordering::Relaxed);
        self.exported.fetch_add(records - rejected, Ordering::Relaxed);
        true
    }
}

fn cost(chunk: &Chunk) -> u64 {
    chunk.bytes.len() as u64 + chunk.source.bytes()
}
