//! Posts batches to the collector, and retries as OTLP specifies.

use crate::settings::Settings;
use bytes::Bytes;
use dhow_http::{Roots, Tls, Transport};
use dhow_tasks::Duties;
use dhow_types::{Backoff, Chain};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use serde_json::Value;
use std::io::Write;
use std::pin::Pin;
use std::time::{Duration, SystemTime};
use tokio::time::{sleep, timeout};

/// The delays between attempts.
const RETRY: Backoff = Backoff::from_ms(1000, 8000);
/// The longest `Retry-After` that is honoured. Whatever exceeds the caller's queue meanwhile is dropped.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// The longest answer that is read.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Maximum length of a collector's message in the log. The rest is dropped.
const MESSAGE_CHARS_MAX: usize = 512;

/// The reason for a failed export.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("invalid export request")]
    Request(#[from] http::Error),
    #[error("request to the collector failed")]
    Http(#[from] dhow_http::Error),
    #[error("compressing the request failed")]
    Compression(#[from] std::io::Error),
    #[error("request to the collector timed out")]
    Late,
    #[error("the collector returned status {status}")]
    Refused { status: StatusCode, retry_after: Option<Duration> },
}

/// The failures after which a request is sent again.
#[derive(Clone, Copy, Debug)]
pub enum Retry {
    /// Those that OTLP calls temporary, until there have been this many attempts.
    Temporary(u32),
    /// All but a rejection of the content, so that an expired token or a wrong path loses nothing.
    UnlessInvalid,
}

impl Retry {
    fn allows(self, error: &ExportError, attempts: u32) -> bool {
        let status = if let ExportError::Refused { status, .. } = error { Some(status.as_u16()) } else { None };
        match self {
            Self::Temporary(max) => attempts < max && matches!(status, None | Some(429 | 502..=504)),
            Self::UnlessInvalid => !matches!(status, Some(400 | 413 | 422)),
        }
    }
}

/// The client of one OTLP endpoint.
pub struct Collector {
    settings: Settings,
    transport: Transport,
    duties: Duties,
    /// The name under which its failures are recorded.
    duty: String,
}

impl Collector {
    /// Creates a client that records its failures in `duties`, and logs the warnings of its settings.
    pub fn new(settings: Settings, duties: Duties) -> Self {
        settings.warnings.iter().for_each(|setting| tracing::warn!(setting, "a setting for OTLP export has no effect"));
        let tls = Tls::new(Roots::file_or_system(settings.ca_file.as_ref()));
        let transport = if settings.endpoint.is_secure { Transport::Tls(tls) } else { Transport::Plain };
        let duty = format!("OTLP export to {}", settings.endpoint);
        Self { settings, transport, duties, duty }
    }

    /// The client's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sends an export request in JSON with so many spans or log records, and returns how many the collector has accepted.
    pub fn send(&mut self, body: Bytes, items: u64, retry: Retry) -> Pin<Box<dyn Future<Output = u64> + Send + '_>> {
        Box::pin(async move {
            let mut backoff = RETRY;
            for attempt in 1..=u32::MAX {
                let posted =
                    timeout(self.settings.answer_max, post(&self.settings, &self.transport, body.clone())).await;
                let error = match posted.unwrap_or(Err(ExportError::Late)) {
                    Ok(answer) => return items.saturating_sub(self.note_rejected(&answer)),
                    Err(error) => error,
                };
                self.duties.note_failure(&self.duty, Chain(&error));
                if !retry.allows(&error, attempt) {
                    break;
                }
                let asked = if let ExportError::Refused { retry_after, .. } = error { retry_after } else { None };
                sleep(backoff.next_delay().max(asked.unwrap_or_default())).await;
            }
            0
        })
    }

    /// Returns the number of items that a successful response rejects, and records the outcome.
    fn note_rejected(&self, answer: &[u8]) -> u64 {
        let (rejected, reason) = partial_success(answer);
        match rejected {
            0 => self.duties.clear(&self.duty),
            _ => self.duties.note_failure(&self.duty, format_args!("the collector rejected data: {reason:?}")),
        }
        rejected
    }
}

fn partial_success(answer: &[u8]) -> (u64, String) {
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    let partial = &answer["partialSuccess"];
    let count = |field: &str| partial[field].as_u64().or_else(|| partial[field].as_str()?.parse().ok());
    let reason = partial["errorMessage"].as_str().unwrap_or_default().chars().take(MESSAGE_CHARS_MAX).collect();
    (count("rejectedSpans").or_else(|| count("rejectedLogRecords")).unwrap_or(0), reason)
}

async fn post(settings: &Settings, transport: &Transport, body: Bytes) -> Result<Bytes, ExportError> {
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
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        (answer, body.map(|body| body.to_bytes()).unwrap_or_default())
    });
    let ((status, retry_after), body) = answer.await?;
    if status.is_success() { Ok(body) } else { Err(ExportError::Refused { status, retry_after }) }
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
    fn logs_are_dropped_only_for_their_content() {
        for (status, spans, logs) in [
            (400, false, false),
            (413, false, false),
            (401, false, true),
            (404, false, true),
            (500, false, true),
            (503, true, true),
        ] {
            let error = ExportError::Refused { status: StatusCode::from_u16(status).unwrap(), retry_after: None };
            assert_eq!(
                [Retry::Temporary(2), Retry::UnlessInvalid].map(|it| it.allows(&error, 1)),
                [spans, logs],
                "{status}"
            );
            assert!(!Retry::Temporary(2).allows(&error, 2));
        }
    }

    #[test]
    fn a_partial_success_counts_rejected_items() {
        for field in ["rejectedSpans", "rejectedLogRecords"] {
            let partial = |count: &str| format!(r#"{{"partialSuccess":{{"{field}":{count}}}}}"#);
            for (answer, expected) in [(partial("\"3\""), 3), (partial("4"), 4), ("{}".into(), 0), (String::new(), 0)] {
                assert_eq!(partial_success(answer.as_bytes()).0, expected, "{answer}");
            }
        }
    }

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
