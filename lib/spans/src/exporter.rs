//! Sends spans to the collector.

use crate::otlp;
use crate::settings::Settings;
use crate::tracer::{Ended, Inner, Tracer};
use bytes::Bytes;
use dhow_http::Transport;
use dhow_types::{Backoff, Chain};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Spans that wait, some 500 bytes each. Further ones are dropped.
const QUEUE_MAX: usize = 2048;
/// Spans of one request to the collector.
const BATCH_MAX: usize = 512;
/// How often a batch is sent before it is dropped.
const ATTEMPTS: u32 = 5;
/// The delays between attempts.
const RETRY: Backoff = Backoff::from_ms(1000, 8000);
/// The longest `Retry-After` that is honoured. Spans that exceed the queue meanwhile are dropped.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// The longest answer that is read.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// How long the last spans may take at the end.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// Why the collector has not taken a batch.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("invalid export request")]
    Request(#[from] http::Error),
    #[error("request to the collector failed")]
    Http(#[from] dhow_http::Error),
    #[error("compressing the spans failed")]
    Compression(#[from] std::io::Error),
    #[error("request to the collector timed out")]
    Late,
    #[error("the collector returned status {status}")]
    Refused { status: StatusCode, retry_after: Option<Duration> },
}

impl ExportError {
    /// Whether the same batch may be taken later.
    fn may_pass(&self) -> bool {
        !matches!(self, Self::Refused { status, .. } if !matches!(status.as_u16(), 429 | 502..=504))
    }
}

/// The task that sends spans. Dropping it ends it.
pub struct Exporter {
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Exporter {
    /// Begins to send what the tracer is told of. Call it inside a tokio runtime.
    pub fn start(settings: Settings) -> (Tracer, Self) {
        settings.warnings.iter().for_each(|setting| tracing::warn!(setting, "a setting for span export has no effect"));
        let (queue, ended) = mpsc::channel(QUEUE_MAX);
        let tracer = Tracer::new(queue, settings.ratio);
        let (stop, stopped) = oneshot::channel();
        let transport = if settings.endpoint.is_secure { Transport::with_system_roots() } else { Transport::Plain };
        let sender = Sender { settings, transport, counts: tracer.inner(), has_failed: false };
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
    settings: Settings,
    transport: Transport,
    counts: Option<Arc<Inner>>,
    /// Whether the last attempt has failed, which is said once.
    has_failed: bool,
}

impl Sender {
    async fn run(mut self, mut queue: mpsc::Receiver<Ended>, mut stopped: oneshot::Receiver<()>) {
        let mut is_last = false;
        while !is_last {
            let mut batch = Vec::new();
            tokio::select! {
                () = gather(&mut queue, &mut batch, self.settings.gather) => {}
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
        let body = Bytes::from(otlp::encode(batch, &self.settings.attributes));
        let mut backoff = RETRY;
        for attempt in 1..=ATTEMPTS {
            let posted = timeout(self.settings.answer_max, post(&self.settings, &self.transport, body.clone())).await;
            let Err(error) = posted.unwrap_or(Err(ExportError::Late)) else {
                if std::mem::replace(&mut self.has_failed, false) {
                    tracing::info!(endpoint = %self.settings.endpoint, "span export recovered");
                }
                return self.count(batch, |counts| &counts.exported);
            };
            if !std::mem::replace(&mut self.has_failed, true) {
                let error = Chain(&error);
                tracing::warn!(%error, endpoint = %self.settings.endpoint, "span export failed; dropping spans until it recovers");
            }
            if !error.may_pass() || attempt == ATTEMPTS {
                break;
            }
            let asked = if let ExportError::Refused { retry_after, .. } = error { retry_after } else { None };
            sleep(backoff.next_delay().max(asked.unwrap_or_default())).await;
        }
        self.count(batch, |counts| &counts.dropped);
    }

    fn count(&self, batch: &[Ended], which: impl Fn(&Inner) -> &std::sync::atomic::AtomicU64) {
        if let Some(counts) = &self.counts {
            which(counts).fetch_add(batch.len() as u64, Ordering::Relaxed);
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

async fn post(settings: &Settings, transport: &Transport, body: Bytes) -> Result<(), ExportError> {
    let request = Request::post(settings.endpoint.to_string())
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::CONNECTION, "close");
    let mut request = if settings.gzip {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&body)?;
        request.header(header::CONTENT_ENCODING, "gzip").body(Full::from(encoder.finish()?))?
    } else {
        request.body(Full::new(body))?
    };
    request.headers_mut().extend(settings.headers.iter().cloned());
    let answer = dhow_http::fetch_with(request, transport, |response| async {
        let answer = (response.status(), retry_after(response.headers(), SystemTime::now()));
        // The body lists rejected spans, which cannot be retried.
        let _read = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        answer
    });
    let (status, retry_after) = answer.await?;
    if status.is_success() { Ok(()) } else { Err(ExportError::Refused { status, retry_after }) }
}

/// Reads `Retry-After`, which is a number of seconds or a date.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    let until_date = || httpdate::parse_http_date(value).ok()?.duration_since(now).ok();
    Some(value.parse().ok().map(Duration::from_secs).or_else(until_date)?.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_collector_may_ask_for_a_longer_pause() {
        for (value, seconds) in
            [("7", Some(7)), ("86400", Some(60)), ("Thu, 01 Jan 1970 00:00:30 GMT", Some(30)), ("-1", None)]
        {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, value.parse().unwrap())]);
            assert_eq!(retry_after(&headers, SystemTime::UNIX_EPOCH), seconds.map(Duration::from_secs), "{value}");
        }
    }
}
