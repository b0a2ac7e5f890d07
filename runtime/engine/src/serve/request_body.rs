//! Drains the unread part of a request body, so that an HTTP/1 connection can be reused.
//!
//! hyper closes a connection whose request was not fully read, even if the response announced keep-alive, and a client
//! that relies on it loses its next request. A program may drop the body long after its response has started, so the
//! decision is made when the response starts: a large remainder closes the connection, which the response announces,
//! and a small one is read and discarded.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http::{Request, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::time::timeout;
use wasmtime_wasi_http::{Error, WasiBody};

use crate::serve::{KEPT_BYTES_MAX, request_copy};

/// A body of a stated length up to this is read away. Above it a new connection costs the client less than the rest.
const REST_BYTES_MAX: u64 = 1 << 20;
/// How long the next part of a rest may take. Then the connection is closed, in the middle of a request.
const PART_MAX: Duration = Duration::from_secs(5);

/// The body of a request on its way to a guest.
pub(crate) struct RequestBody {
    /// There until this is dropped.
    incoming: Option<Incoming>,
    /// The connection, and the number of its request. None for HTTP/2, where a body concerns its own stream only, and for
    /// requests without a body.
    unread: Option<(Arc<Unread>, u64)>,
    /// In place of `incoming`, the body of a component's call. The lock only makes it `Sync`.
    local: Option<Mutex<WasiBody>>,
    /// Stands for the part that hyper has read ahead, in the memory of a reused instance. It is never touched.
    placeholder: Option<Vec<u8>>,
}

/// What a connection knows of the body of its current request.
pub(crate) struct Unread {
    /// The number of the current request.
    request: AtomicU64,
    /// The client has more to send of it.
    sends: Arc<AtomicBool>,
    /// The connection ends with this request, unless its body is read to the end.
    is_costly: AtomicBool,
    /// What a guest has left, and the number of its request.
    left: Mutex<Option<(Incoming, u64)>>,
    waker: AtomicWaker,
}

impl RequestBody {
    /// One that may be left unread at no cost.
    pub(crate) fn new(incoming: Incoming) -> Self {
        Self { incoming: Some(incoming), unread: None, local: None, placeholder: None }
    }

    /// The body of a request from another component of the container.
    pub(crate) fn local(body: WasiBody) -> Self {
        Self { incoming: None, unread: None, local: Some(Mutex::new(body)), placeholder: None }
    }

    /// Makes the current owner pay for this body and its parts for as long as it keeps them.
    pub(super) fn count_toward_instance(&mut self) {
        self.placeholder =
            self.incoming.as_ref().filter(|body| !body.is_end_stream()).map(|_| Vec::with_capacity(KEPT_BYTES_MAX));
    }
}

impl Unread {
    /// `sends` is kept true while the client has more to send of a request.
    pub(crate) fn new(sends: Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Self {
            request: AtomicU64::new(0),
            sends,
            is_costly: AtomicBool::default(),
            left: Mutex::default(),
            waker: AtomicWaker::new(),
        })
    }

    /// Watches the body of the connection's next request.
    pub(crate) fn watch(self: &Arc<Self>, request: Request<Incoming>) -> Request<RequestBody> {
        let has_body = !request.body().is_end_stream();
        self.sends.store(has_body, Ordering::Relaxed);
        // A client that waits for `100 Continue` and gets its response instead may send the body or not.
        let is_costly = request.headers().contains_key(header::EXPECT)
            || request.body().size_hint().exact().is_some_and(|len| len > REST_BYTES_MAX);
        self.is_costly.store(is_costly, Ordering::Relaxed);
        let number = self.request.fetch_add(1, Ordering::Relaxed) + 1;
        request.map(|incoming| RequestBody {
            incoming: Some(incoming),
            unread: has_body.then(|| (self.clone(), number)),
            local: None,
            placeholder: None,
        })
    }

    /// The body of a request has come to its end. The next request may have begun before this is noticed.
    fn end(&self, request: u64) {
        if self.request.load(Ordering::Relaxed) == request {
            self.sends.store(false, Ordering::Relaxed);
        }
    }

    /// Whether the response has to say that the connection ends with it.
    pub(crate) fn ends_connection(&self) -> bool {
        self.is_costly.load(Ordering::Relaxed) && self.sends.load(Ordering::Relaxed)
    }

    /// Discards what guests leave unread. Must be polled by the connection's task, after the connection.
    pub(crate) async fn drain(&self) -> Infallible {
        loop {
            let (mut body, request) = poll_fn(|cx| self.poll_left(cx)).await;
            // hyper tells the end of some bodies only when the next request begins.
            while !body.is_end_stream()
                && let Ok(Some(Ok(_part))) = timeout(PART_MAX, body.frame()).await
            {}
            self.end(request);
        }
    }

    fn poll_left(&self, cx: &mut Context<'_>) -> Poll<(Incoming, u64)> {
        self.waker.register(cx.waker());
        self.left.lock().take().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Some(body) = &mut self.local {
            return Pin::new(body.get_mut()).poll_frame(cx);
        }
        let Some(incoming) = &mut self.incoming else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *incoming).poll_frame(cx));
        let has_ended = !matches!(frame, Some(Ok(_))) || incoming.is_end_stream();
        if has_ended && let Some((unread, request)) = self.unread.take() {
            unread.end(request);
        }
        let is_counted = self.placeholder.is_some();
        if has_ended {
            self.placeholder = None;
        }
        let own = |frame| if is_counted { request_copy::frame(frame) } else { frame };
        Poll::Ready(frame.map(|frame| frame.map(own).map_err(Error::from)))
    }

    fn is_end_stream(&self) -> bool {
        match &self.local {
            Some(body) => body.lock().is_end_stream(),
            None => self.incoming.as_ref().is_none_or(Body::is_end_stream),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.local {
            Some(body) => body.lock().size_hint(),
            None => self.incoming.as_ref().map(Body::size_hint).unwrap_or_default(),
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some((unread, request)) = self.unread.take()
            && !unread.is_costly.load(Ordering::Relaxed)
        {
            *unread.left.lock() = self.incoming.take().map(|incoming| (incoming, request));
            unread.waker.wake();
        }
    }
}
