//! Sends spans to the collector.

use crate::collector::Collector;
use crate::otlp;
use crate::settings::Settings;
use crate::tracer::{Ended, Inner, Tracer};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

/// Spans that wait, some 500 bytes each. Further ones are dropped.
const QUEUE_MAX: usize = 2048;
/// Spans of one request to the collector.
const BATCH_MAX: usize = 512;
/// How often a batch is sent before it is dropped.
const ATTEMPTS: u32 = 5;
/// How long the last spans may take at the end.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// The task that sends spans. Dropping it ends it.
pub struct Exporter {
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Exporter {
    /// Begins to send what the tracer is told of. Call it inside a tokio runtime.
    pub fn start(settings: Settings) -> (Tracer, Self) {
        let (queue, ended) = mpsc::channel(QUEUE_MAX);
        let tracer = Tracer::new(queue, settings.ratio);
        let (stop, stopped) = oneshot::channel();
        let collector = Collector::new(settings, tracer.duties().cloned().unwrap_or_default());
        let sender = Sender { collector, counts: tracer.inner() };
        (tracer, Self { stop: Some(stop), task: tokio::spawn(sender.run(ended, stopped)) })
    }

    /// Sends what is left, if the collector takes it at once.
    pub async fn stop(mut self) {
        self.stop = None;
        if timeout(FAREWELL_MAX, &mut self.task).await.is_err() {
            tracing::debug!("dropping unsent spans at shutdown");
        }
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Sender {
    collector: Collector,
    counts: Option<Arc<Inner>>,
}

impl Sender {
    async fn run(mut self, mut queue: mpsc::Receiver<Ended>, mut stopped: oneshot::Receiver<()>) {
        let mut is_last = false;
        while !is_last {
            let mut batch = Vec::new();
            tokio::select! {
                () = gather(&mut queue, &mut batch, self.collector.settings().gather) => {}
                _ = &mut stopped => is_last = true,
            }
            if is_last {
                queue.close();
                while let Ok(span) = queue.try_recv() {
                    batch.push(span);
                }
            }
            for part in batch.chunks(BATCH_MAX) {
                self.send(part).await;
            }
        }
    }

    /// Sends a batch, or drops it after some attempts.
    async fn send(&mut self, batch: &[Ended]) {
        let body = Bytes::from(otlp::encode(batch, &self.collector.settings().attributes));
        let spans = batch.len() as u64;
        let accepted = self.collector.send(body, spans, crate::Retry::Temporary(ATTEMPTS)).await;
        if let Some(counts) = &self.counts {
            counts.exported.fetch_add(accepted, Ordering::Relaxed);
            counts.dropped.fetch_add(spans - accepted, Ordering::Relaxed);
        }
    }
}

/// Takes spans until there are enough, or until the first one has waited for long enough.
async fn gather(queue: &mut mpsc::Receiver<Ended>, batch: &mut Vec<Ended>, time: Duration) {
    let Some(first) = queue.recv().await else { return std::future::pending().await };
    batch.push(first);
    let end = Instant::now() + time;
    while batch.len() < BATCH_MAX {
        match timeout_at(end, queue.recv()).await {
            Ok(Some(span)) => batch.push(span),
            Ok(None) | Err(_) => return,
        }
    }
}
