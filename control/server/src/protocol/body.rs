//! Request bodies: reading them within limits, copying them for the audit log, and draining them before a response.
//!
//! A request is often rejected before its body is read. Over HTTP/2, dropping the body resets the stream, and some
//! clients treat a reset as a failure even after a complete response. So an unread body is handed back when it is
//! dropped, and is drained before the response is sent. Draining later is too late: Go's client stops sending, without
//! ending the stream, as soon as it sees the headers of an error response.

use crate::protocol::response::{ApiResponse, Body as AnswerBody, BodyError};
use bytes::Bytes;
use dhow_api::decode::{self, Decoded, Media, Validation};
use dhow_api::status::ApiError;
use dhow_gate::{User, media};
use dhow_tasks::Shares;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Sleep;

/// The size at which a body is refused: upstream's limit.
const BODY_BYTES_MAX: usize = 3 << 20;

/// The same for reviews, token requests and delete options. Every authenticated user may send a review; the largest hold
/// a token or a user's groups.
pub(crate) const SMALL_BODY_BYTES_MAX: usize = 256 << 10;

/// YAML up to this size takes a few milliseconds, and is decoded on the request's own thread.
const INLINE_YAML_BYTES_MAX: usize = 16 << 10;

/// Larger YAML bodies that are decoded at a time, each with up to a second of CPU time and 150 MB. Others wait.
static YAML_DECODERS: LazyLock<Shares> = LazyLock::new(|| Shares::new(2));

/// Who has not sent a body of that size by then only holds our memory.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Of a larger body nothing is written down: a list of all pods of a large cluster is nobody's line to read.
const COPY_BYTES_MAX: usize = 8 << 20;

/// How much of an unread body is thrown away before the stream is reset after all: some times the largest object.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// How long that may take.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Where a body goes that was not read to its end.
type Slot = Arc<Mutex<Option<Incoming>>>;

/// The body of a request.
pub(crate) struct RequestBody {
    body: Option<Incoming>,
    left: Slot,
    /// For the audit log.
    copy: Option<BodyCopy>,
    /// See [`Self::watch`].
    watched: Option<Arc<()>>,
}

/// What is left of a request's body once the request was handled.
pub(crate) struct UnreadBody(Slot);

impl RequestBody {
    pub(crate) fn new(body: Incoming) -> (RequestBody, UnreadBody) {
        let left = Slot::default();
        (RequestBody { body: Some(body), left: left.clone(), copy: None, watched: None }, UnreadBody(left))
    }

    /// Returns a reference that is alive until the handler is done with the body, or `None` if the body is empty.
    pub(crate) fn watch(&mut self) -> Option<Weak<()>> {
        (!self.is_end_stream()).then(|| Arc::downgrade(self.watched.get_or_insert_default()))
    }

    /// Copies what is read of it.
    pub(crate) fn copy_into(&mut self, copy: BodyCopy) {
        copy.begin();
        self.copy = Some(copy);
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let unread = self.body.take().filter(|body| !body.is_end_stream());
        *self.left.lock() = unread;
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if let (Some(copy), Some(Ok(frame))) = (&self.copy, &frame)
            && let Some(data) = frame.data_ref()
        {
            copy.add(data);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl UnreadBody {
    /// The same answer, once the rest of the request has come.
    pub(crate) async fn drain_before(self, answer: ApiResponse) -> ApiResponse {
        let unread = self.0.lock().take();
        let Some(body) = unread else { return answer };
        let mut unread = Unread { body, bytes: 0, end: Box::pin(tokio::time::sleep(UNREAD_TIMEOUT)) };
        poll_fn(|cx| unread.poll(cx)).await;
        answer.map(|body| Drained { body, _request: unread.body }.boxed_unsync())
    }
}

/// An answer's body, and the request's, which is held until the answer has ended: dropped before, it could still be a reset.
struct Drained {
    body: AnswerBody,
    _request: Incoming,
}

struct Unread {
    body: Incoming,
    bytes: usize,
    end: Pin<Box<Sleep>>,
}

impl Unread {
    /// Ready once there is nothing more to throw away, or too much.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.bytes < UNREAD_BYTES_MAX {
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) => self.bytes += frame.data_ref().map_or(0, Bytes::len),
                Poll::Ready(Some(Err(_)) | None) => return Poll::Ready(()),
                Poll::Pending => return self.end.as_mut().poll(cx),
            }
        }
        Poll::Ready(())
    }
}

impl Body for Drained {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

pub(crate) async fn read_body(body: RequestBody) -> Result<Bytes, ApiError> {
    read_up_to(BODY_BYTES_MAX, body).await
}

pub(crate) async fn read_up_to(bytes_max: usize, body: RequestBody) -> Result<Bytes, ApiError> {
    let reading = tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect());
    let Ok(read) = reading.await else { return Err(ApiError::timeout("reading the request body timed out", 1)) };
    match read {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(ApiError::too_large(bytes_max)),
        Err(error) => Err(ApiError::bad_request(format!("reading the request body: {error}"))),
    }
}

/// Reads an object of a type that is not stored as it is.
pub(crate) async fn read_typed(
    user: &User,
    content_type: Option<&str>,
    body: RequestBody,
    schema: &str,
    validation: Validation,
) -> Result<Decoded, ApiError> {
    let media = media::body_media(content_type)?;
    let body = read_up_to(SMALL_BODY_BYTES_MAX, body).await?;
    decoding(user, media, &body, || decode::decode(&body, media, Some(schema), validation)).await
}

/// Whether decoding a body takes long enough to delay other requests.
pub(crate) fn is_expensive(media: Media, body: &[u8]) -> bool {
    media == Media::Yaml && body.len() > INLINE_YAML_BYTES_MAX
}

/// Runs `decode`. If that is expensive, it waits for its turn and hands the thread's other tasks to another thread.
pub(crate) async fn decoding<T>(user: &User, media: Media, body: &[u8], decode: impl FnOnce() -> T) -> T {
    if !is_expensive(media, body) || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return decode();
    }
    let _turn = YAML_DECODERS.wait(user.tenant()).await;
    tokio::task::block_in_place(decode)
}

/// What has passed of a body; nothing if nobody has looked, or if it is too large.
#[derive(Clone, Default)]
pub(crate) struct BodyCopy(Arc<Mutex<Option<Vec<u8>>>>);

impl BodyCopy {
    pub(crate) fn begin(&self) {
        *self.0.lock() = Some(Vec::new());
    }

    pub(crate) fn add(&self, piece: &[u8]) {
        let mut copy = self.0.lock();
        match &mut *copy {
            Some(bytes) if bytes.len() + piece.len() <= COPY_BYTES_MAX => bytes.extend_from_slice(piece),
            _ => *copy = None,
        }
    }

    pub(crate) fn take(&self) -> Option<Vec<u8>> {
        self.0.lock().take().filter(|bytes| !bytes.is_empty())
    }
}
