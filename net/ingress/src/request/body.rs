//! Streaming request and response bodies.

use crate::request::mirror::BodyChunk;
use crate::upstream::Peer;
use crate::upstream::http1::Http1;
use crate::upstream::http2::StreamPermit;
use bytes::Bytes;
use dhow_mesh::{CallGuard, LoadGuard};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};

/// Why a body ends before its end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the connection was lost")]
    Http(#[from] hyper::Error),
    #[error("the body exceeds the size limit")]
    TooLong,
    #[error("reading from the endpoint timed out")]
    Silent,
    #[error("the mirrored request failed")]
    Forsaken,
}

/// A client's fault in the body of its request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UploadFault {
    TooLong,
    Incomplete,
}

impl From<&BodyError> for UploadFault {
    fn from(error: &BodyError) -> Self {
        if matches!(error, BodyError::TooLong) { Self::TooLong } else { Self::Incomplete }
    }
}

/// The body of a request.
pub(crate) struct RequestBody {
    from: Origin,
    /// How much of it may come yet.
    left: u64,
    /// Who gets a copy of it.
    copies: Vec<mpsc::Sender<BodyChunk>>,
    /// `None` if it has come as a whole before.
    progress: Option<Arc<Progress>>,
}

/// How far the body of a request has come, for whoever waits for the response.
#[derive(Debug)]
pub(crate) struct Progress {
    began: Instant,
    /// When the endpoint was given something last, in milliseconds since then.
    given_ms: AtomicU64,
    /// Whether the endpoint waits for the client.
    is_awaited: AtomicBool,
    /// Recorded here, because an HTTP/2 connection reports a failed body only as a reset stream.
    fault: OnceLock<UploadFault>,
}

impl Progress {
    fn begin() -> Arc<Self> {
        Arc::new(Self {
            began: Instant::now(),
            given_ms: AtomicU64::new(0),
            is_awaited: AtomicBool::new(false),
            fault: OnceLock::new(),
        })
    }

    fn note(&self, is_given: bool) {
        self.is_awaited.store(!is_given, Ordering::Relaxed);
        if is_given {
            let given_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.given_ms.store(given_ms, Ordering::Relaxed);
        }
    }

    /// When the endpoint was given something last.
    pub(crate) fn given(&self) -> Instant {
        self.began + Duration::from_millis(self.given_ms.load(Ordering::Relaxed))
    }

    /// Whether the endpoint waits for the client.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    pub(crate) fn fault(&self) -> Option<UploadFault> {
        self.fault.get().copied()
    }
}

/// Where the body of a request comes from.
enum Origin {
    Client(Incoming),
    /// From another request.
    Copy(mpsc::Receiver<BodyChunk>),
    /// It has come as a whole before.
    Kept(Option<Bytes>),
    Nowhere,
}

impl RequestBody {
    pub(crate) fn new(body: Incoming, bytes_max: Option<u64>) -> Self {
        let progress = (!body.is_end_stream()).then(Progress::begin);
        Self { from: Origin::Client(body), left: bytes_max.unwrap_or(u64::MAX), copies: Vec::new(), progress }
    }

    /// One that has come already, and was counted then.
    pub(crate) fn kept(body: Bytes) -> Self {
        let body = Some(body).filter(|body| !body.is_empty());
        Self { from: Origin::Kept(body), left: u64::MAX, copies: Vec::new(), progress: None }
    }

    pub(crate) fn empty() -> Self {
        Self { from: Origin::Nowhere, left: 0, copies: Vec::new(), progress: None }
    }

    /// The parts of another body; without its end it is broken.
    pub(crate) fn copied(parts: mpsc::Receiver<BodyChunk>) -> Self {
        Self { from: Origin::Copy(parts), left: u64::MAX, copies: Vec::new(), progress: Some(Progress::begin()) }
    }

    pub(crate) fn copy_to(&mut self, copy: mpsc::Sender<BodyChunk>) {
        self.copies.push(copy);
    }

    /// How far it has come; `None` if it need not come any more.
    pub(crate) fn progress(&self) -> Option<Arc<Progress>> {
        self.progress.clone()
    }

    fn poll_part(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = match &mut self.from {
            Origin::Client(body) => std::task::ready!(Pin::new(body).poll_frame(cx)),
            Origin::Copy(parts) => {
                let part = std::task::ready!(parts.poll_recv(cx));
                let part = part.ok_or(BodyError::Forsaken).transpose();
                return Poll::Ready(part.map(|part| part.map(Frame::data)));
            }
            Origin::Kept(body) => body.take().map(|body| Ok(Frame::data(body))),
            Origin::Nowhere => None,
        };
        let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()).and_then(Frame::data_ref);
        if let Some(data) = data {
            match self.left.checked_sub(data.len() as u64) {
                Some(left) => self.left = left,
                None => return Poll::Ready(Some(Err(BodyError::TooLong))),
            }
        }
        if !self.copies.is_empty() && (data.is_some() || frame.is_none()) {
            // A copy that is too far behind is given up.
            self.copies.retain(|copy| copy.try_send(data.cloned()).is_ok());
            if data.is_some() && self.is_end_stream() {
                // Nobody asks again.
                self.copies.drain(..).for_each(|copy| drop(copy.try_send(None)));
            }
        }
        Poll::Ready(frame.map(|frame| frame.map_err(BodyError::Http)))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let part = self.poll_part(cx);
        if let Some(progress) = &self.progress {
            progress.note(part.is_ready());
            if let Poll::Ready(Some(Err(error))) = &part {
                progress.fault.get_or_init(|| error.into());
            }
        }
        part
    }

    fn is_end_stream(&self) -> bool {
        match &self.from {
            Origin::Client(body) => body.is_end_stream(),
            Origin::Copy(_) => false,
            Origin::Kept(body) => body.is_none(),
            Origin::Nowhere => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.from {
            Origin::Client(body) => body.size_hint(),
            Origin::Copy(_) => SizeHint::default(),
            Origin::Kept(body) => SizeHint::with_exact(body.as_ref().map_or(0, |body| body.len() as u64)),
            Origin::Nowhere => SizeHint::with_exact(0),
        }
    }
}

/// The body of a response.
pub(crate) enum ResponseBody {
    /// Of the proxy itself.
    Own(Option<Bytes>),
    /// Of an endpoint.
    Upstream(Box<UpstreamBody>),
}

/// What comes from an endpoint, and what is held until it has come.
pub(crate) struct UpstreamBody {
    body: Incoming,
    from: Source,
    timeouts: Option<BodyTimeouts>,
    _load: LoadGuard,
    /// Its place among the requests that the service takes at a time.
    call: Option<CallGuard>,
}

/// Where it comes from.
pub(crate) enum Source {
    /// A connection that this body drives, and gives back.
    Http1 { connection: Option<Box<Http1>>, peer: Arc<Peer> },
    /// A stream of a connection that drives itself.
    Http2 { _place: StreamPermit },
}

/// How long an endpoint may be silent within a response, and when it must have ended.
pub(crate) struct BodyTimeouts {
    silence: Option<Duration>,
    end: Option<Instant>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl BodyTimeouts {
    pub(crate) fn new(silence: Option<Duration>, end: Option<Instant>) -> Option<Self> {
        (silence.is_some() || end.is_some()).then_some(Self { silence, end, sleep: None })
    }

    fn poll_over(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let silence = self.silence;
        let end = self.end;
        let sleep = self.sleep.get_or_insert_with(|| {
            let silent = silence.map(|silence| Instant::now() + silence);
            let until = [silent, end].into_iter().flatten().min();
            Box::pin(until.map_or_else(|| sleep(Duration::MAX), tokio::time::sleep_until))
        });
        sleep.as_mut().poll(cx)
    }
}

impl ResponseBody {
    pub(crate) fn upstream(body: Incoming, from: Source, timeouts: Option<BodyTimeouts>, load: LoadGuard) -> Self {
        Self::Upstream(Box::new(UpstreamBody { body, from, timeouts, _load: load, call: None }))
    }
}

impl ResponseBody {
    /// Keeps the request's place until the response has ended.
    pub(crate) fn holding(mut self, call: Option<CallGuard>) -> Self {
        if let Self::Upstream(upstream) = &mut self {
            upstream.call = call;
        }
        self
    }

    /// Goes on with the connection that it comes by, until that has ended or is handed over.
    pub(crate) fn drive(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Self::Upstream(upstream) = self else { return Poll::Ready(()) };
        match &mut upstream.from {
            Source::Http1 { connection: Some(connection), .. } => connection.drive(cx),
            _ => Poll::Ready(()),
        }
    }
}

impl UpstreamBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = match &mut self.from {
            Source::Http2 { .. } => Pin::new(&mut self.body).poll_frame(cx),
            Source::Http1 { connection, .. } => {
                // What is there already needs no driving; what is not comes by nothing else.
                let mut quiet = Context::from_waker(Waker::noop());
                match Pin::new(&mut self.body).poll_frame(&mut quiet) {
                    Poll::Pending => {
                        if let Some(connection) = connection {
                            let _more = connection.drive(cx);
                        }
                        Pin::new(&mut self.body).poll_frame(&mut quiet)
                    }
                    ready => ready,
                }
            }
        };
        frame.map(|frame| frame.map(|frame| frame.map_err(BodyError::Http)))
    }
}

impl Drop for UpstreamBody {
    fn drop(&mut self) {
        if let Source::Http1 { connection, peer } = &mut self.from
            && let Some(mut connection) = connection.take()
            && connection.is_free()
        {
            peer.put_back(connection);
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let upstream = match &mut *self {
            Self::Own(bytes) => return Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Upstream(upstream) => upstream,
        };
        let next = upstream.poll_next(cx);
        if let Some(timeouts) = &mut upstream.timeouts {
            match next.is_ready() {
                true => timeouts.sleep = None,
                false if timeouts.poll_over(cx).is_ready() => return Poll::Ready(Some(Err(BodyError::Silent))),
                false => {}
            }
        }
        next
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(bytes) => bytes.is_none(),
            Self::Upstream(upstream) => upstream.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Upstream(upstream) => upstream.body.size_hint(),
        }
    }
}
