//! Gives each request to a handler its outcome in the record of clients, when the exchange ends, and tells
//! a handler that is still running whether its response became complete.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use dhow_switch::{ClientRecord, Edge, Failure, Outcome, PATIENCE_MIN, Peer, STALL_MIN};
use http::{Method, Request, Response, StatusCode, header};
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::Instant;
use wasmtime_wasi_http::{Error, WasiBody};

use super::Caller;
use super::clients::Delivery;
use super::request_body::RequestBody;

/// A connection whose requests are counted.
#[derive(Debug)]
pub(super) struct CountedClient {
    pub(super) record: Arc<ClientRecord>,
    pub(super) edge: Arc<Edge>,
    pub(super) peer: Peer,
}

/// An exchange without an outcome. If it is dropped in that state, its client has left.
pub(super) struct Exchange {
    /// `None` once it has its outcome, and for requests that are not counted.
    caller: Option<Arc<Caller>>,
    begun: Instant,
    /// The time until the response began.
    time: Duration,
    is_head: bool,
    has_upload: bool,
}

impl Exchange {
    pub(super) fn begin(caller: &Arc<Caller>, request: &Request<RequestBody>, begun: Instant) -> Self {
        Self {
            caller: caller.counted.is_some().then(|| caller.clone()),
            begun,
            time: Duration::ZERO,
            is_head: request.method() == Method::HEAD,
            has_upload: !request.body().is_end_stream(),
        }
    }

    /// Takes the response. The outcome waits for the end of its body, unless the head decides it.
    pub(super) fn respond(
        mut self,
        response: Response<WasiBody>,
        mut delivery: Option<Delivery>,
    ) -> Response<CountedBody> {
        self.time = self.begun.elapsed();
        let status = response.status();
        let length = response.headers().get(header::CONTENT_LENGTH);
        let missing = length.and_then(|length| length.to_str().ok()?.parse().ok());
        let is_empty = self.is_head
            || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
            || status.is_informational()
            || missing == Some(0);
        if self.time >= PATIENCE_MIN && self.has_client_ended() {
            self.end(Outcome::Abandoned);
        } else if let Some(failure) = Failure::of_status(status.as_u16()) {
            self.fail(failure);
        } else if is_empty {
            self.end(Outcome::Complete);
        }
        if let Some(delivery) = delivery.take_if(|_| is_empty) {
            delivery.complete();
        }
        response.map(|body| CountedBody { body, missing, paused_since: None, exchange: self, delivery })
    }

    fn has_client_ended(&self) -> bool {
        self.caller.iter().flat_map(|caller| &caller.counted).any(|client| client.peer.has_ended())
    }

    /// Many handlers fail when a client cancels its upload.
    fn fail(&mut self, failure: Failure) {
        let is_cancelled = self.has_upload && self.has_client_ended();
        self.end(if is_cancelled { Outcome::Abandoned } else { Outcome::Failed(failure) });
    }

    fn end(&mut self, outcome: Outcome) {
        if let Some(client) = self.caller.take().as_ref().and_then(|caller| caller.counted.as_ref()) {
            client.record.end(outcome, &client.edge, self.time);
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.end(Outcome::Abandoned);
    }
}

/// The body of a response, whose end is the end of its exchange.
pub(super) struct CountedBody {
    body: WasiBody,
    /// The bytes that its declared length still demands. Hyper polls no further once it has them.
    missing: Option<u64>,
    /// The time from which its client has waited for those bytes.
    paused_since: Option<Instant>,
    exchange: Exchange,
    delivery: Option<Delivery>,
}

impl CountedBody {
    /// Wraps a body that is not counted.
    pub(super) fn uncounted(body: WasiBody) -> Self {
        let exchange =
            Exchange { caller: None, begun: Instant::now(), time: Duration::ZERO, is_head: false, has_upload: false };
        Self { body, missing: None, paused_since: None, exchange, delivery: None }
    }

    /// Whether its handler has yet to learn what became of it.
    pub(super) fn is_awaited(&self) -> bool {
        self.delivery.is_some()
    }

    fn finish(&mut self) {
        match self.missing {
            Some(1..) => self.cut(),
            _ => {
                self.exchange.end(Outcome::Complete);
                if let Some(delivery) = self.delivery.take() {
                    delivery.complete();
                }
            }
        }
    }

    fn cut(&mut self) {
        self.exchange.fail(Failure::Cut);
        self.delivery = None;
    }
}

impl Drop for CountedBody {
    /// Hyper does not poll a body that says that it has ended.
    fn drop(&mut self) {
        if (self.exchange.caller.is_some() || self.is_awaited()) && self.body.is_end_stream() {
            self.finish();
        } else if self.paused_since.is_some_and(|since| since.elapsed() >= STALL_MIN) {
            self.exchange.fail(Failure::Cut);
        }
    }
}

impl Body for CountedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            if self.missing.is_some() {
                self.paused_since.get_or_insert_with(Instant::now);
            }
            return Poll::Pending;
        };
        self.paused_since = None;
        match frame.as_ref().map(|frame| frame.as_ref().map(Frame::data_ref)) {
            Some(Ok(Some(data))) => {
                self.missing = self.missing.map(|missing| missing.saturating_sub(data.len() as u64));
                if self.missing == Some(0) {
                    self.finish();
                }
            }
            // Nothing follows trailers.
            Some(Ok(None)) | None => self.finish(),
            Some(Err(_)) => self.cut(),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
