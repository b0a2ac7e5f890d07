//! Applies a Service's traffic policy to outgoing requests: timeouts, retries and concurrency limits.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use dhow_mesh::{Attempts, Backends, KEPT_BODY_MAX, Outcome};
use http::{HeaderMap, Method, Request, Uri};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use super::connections::Destination;
use super::{HttpClient, Sent, Way, attempt};

/// Sends a request as the service behind `address` asks for it.
pub(super) async fn send(
    client: &HttpClient,
    to: &Destination,
    (address, service): (SocketAddr, Arc<Backends>),
    mut request: Request<WasiBody>,
    options: &RequestOptions,
) -> Sent {
    let policy = &service.policy;
    let calls = &service.calls;
    let switch = client.dialer.net.switch();
    let call = match policy.requests_max {
        Some(most) => Some(calls.enter(most).ok_or(Error::ConnectionLimitReached)?),
        None => None,
    };
    let retry = policy.retry.as_ref().filter(|_| request.method().is_idempotent());
    let kept = retry.map(|rule| (rule, Kept::of(&mut request)));
    if kept.is_some() {
        calls.begin();
    }
    let end = policy.request_ms.map(|ms| Instant::now() + Duration::from_millis(ms));
    let mut failed = Vec::new();
    let mut attempts = Attempts::begin(switch.now());
    loop {
        let now = switch.now();
        let out = service.endpoints.iter().filter(|endpoint| service.is_out(endpoint, now)).map(|one| one.addr);
        let avoided = out.chain(failed.iter().copied()).collect();
        let mut way = Way { service: Some(address), avoided, reached: None, end };
        let left = end.map(|end| end.saturating_duration_since(Instant::now()));
        let sending = async {
            let mut sending = pin!(attempt(client, to, request, options, &mut way));
            if let Some((rule, kept)) = &kept
                && let Some(attempt_ms) = rule.attempt_ms
            {
                match timeout(Duration::from_millis(attempt_ms), &mut sending).await {
                    Ok(sent) => return sent,
                    Err(_) if kept.is_whole() => return Err(Error::ConnectionReadTimeout),
                    // It cannot be followed by another, so it may take all the time that there is.
                    Err(_) => {}
                }
            }
            sending.await
        };
        let sent = timeout(left.unwrap_or(Duration::MAX), sending).await;
        let sent = sent.unwrap_or(Err(Error::ConnectionReadTimeout));
        let Some(outcome) = outcome(&sent) else { return sent };
        if let Some(endpoint) = way.reached {
            switch.note_outcome(&service, endpoint, outcome);
            failed.push(endpoint);
        }
        let again = kept.as_ref().and_then(|(rule, kept)| {
            let again = kept.again()?;
            let wait = calls.retry(|budget| attempts.next(rule, outcome, budget, switch.now()))?;
            let wait = Duration::from_millis(wait);
            end.is_none_or(|end| Instant::now() + wait < end).then_some((again, wait))
        });
        let Some((again, wait)) = again else {
            // The request is under way until its response has been read.
            let holding = |body: WasiBody| {
                let frames = body.map_frame(move |frame| {
                    let _call = &call;
                    frame
                });
                frames.boxed_unsync()
            };
            return sent.map(|(response, finish)| (response.map(holding), finish));
        };
        tracing::debug!(?outcome, service = %service.service, "retrying a request");
        drop(sent);
        sleep(wait).await;
        request = again;
    }
}

/// What became of a request; `None` if that says nothing about the endpoint.
fn outcome(sent: &Sent) -> Option<Outcome> {
    match sent {
        Ok((response, _)) => Some(Outcome::Status(response.status().as_u16())),
        Err(Error::ConnectionReadTimeout | Error::ConnectionTimeout) => Some(Outcome::Late),
        Err(Error::Hyper(_) | Error::ConnectionRefused | Error::ConnectionTerminated) => Some(Outcome::Broken),
        Err(_) => None,
    }
}

/// A request that can be sent again when its body has come to its end.
struct Kept {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Arc<Mutex<Record>>,
}

/// What has been sent of a body.
#[derive(Default)]
struct Record {
    parts: VecDeque<Bytes>,
    bytes: u64,
    has_ended: bool,
    /// It is too long, or has trailers.
    is_spoilt: bool,
}

impl Kept {
    fn of(request: &mut Request<WasiBody>) -> Self {
        let record = Arc::new(Mutex::new(Record { has_ended: request.body().is_end_stream(), ..Record::default() }));
        let empty = http_body_util::Empty::new().map_err(|never| match never {}).boxed_unsync();
        let body = std::mem::replace(request.body_mut(), empty);
        *request.body_mut() = Recorded { body, record: record.clone() }.boxed_unsync();
        let method = request.method().clone();
        let uri = request.uri().clone();
        let headers = request.headers().clone();
        Self { method, uri, headers, body: record }
    }

    /// Whether all of its body is known.
    fn is_whole(&self) -> bool {
        let record = self.body.lock();
        record.has_ended && !record.is_spoilt
    }

    fn again(&self) -> Option<Request<WasiBody>> {
        if !self.is_whole() {
            return None;
        }
        let record = self.body.lock();
        let mut request = Request::new(Replayed(record.parts.clone()).boxed_unsync());
        request.method_mut().clone_from(&self.method);
        request.uri_mut().clone_from(&self.uri);
        request.headers_mut().clone_from(&self.headers);
        Some(request)
    }
}

/// A body that is noted while it is sent.
struct Recorded {
    body: WasiBody,
    record: Arc<Mutex<Record>>,
}

impl Body for Recorded {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        let has_ended = frame.is_none() || self.body.is_end_stream();
        let mut record = self.record.lock();
        match frame.as_ref().map(|frame| frame.as_ref().ok().and_then(Frame::data_ref)) {
            None => {}
            Some(Some(data)) if record.bytes + data.len() as u64 <= KEPT_BODY_MAX => {
                record.bytes += data.len() as u64;
                record.parts.push_back(data.clone());
            }
            Some(_) => {
                record.is_spoilt = true;
                record.parts.clear();
            }
        }
        record.has_ended |= has_ended;
        drop(record);
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A body that was noted before.
struct Replayed(VecDeque<Bytes>);

impl Body for Replayed {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        Poll::Ready(self.0.pop_front().map(|part| Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|part| part.len() as u64).sum())
    }
}
