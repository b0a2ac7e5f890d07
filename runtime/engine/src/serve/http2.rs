//! Cleartext HTTP/2 for HTTP containers, as used by gRPC inside a cluster.
//!
//! Each stream is a separate task and counts as a separate client: it gets guests like an HTTP/1 connection does, and
//! neither waits for other streams nor ends with them.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use dhow_switch::Stream;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::body::{Body, Frame, Incoming};
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use wasmtime_wasi_http::Error;

use super::buffer_sizes::StreamSize;
use super::outcomes::CountedBody;
use super::request_body::RequestBody;
use super::stalls::StallLimit;
use super::{Caller, Guests, KEPT_BYTES_MAX, Server, all, note_end, page, report_panic};
use crate::container::{DesiredState, stop_requested};
use crate::serve::connection_timeouts::{HEAD_MAX, STALL_MAX, TimedStream};

/// Streams of one container that wait for their answer, or for their client to take it: as many as it may have
/// connections of HTTP/1 on a port. More are refused.
pub(super) const STREAMS_MAX: usize = 4096;
/// Streams of one connection at a time; its client waits with more. Clients count on no fewer.
const CONNECTION_STREAMS_MAX: u32 = 100;
/// What a client may send of a request's body before the guest reads it. A connection takes as much for each stream, or
/// requests that wait for their turn would hold up those that they wait for.
const WINDOW_BYTES: u32 = 64 << 10;
/// The largest part of a response that is given to the connection at a time: so little that slow clients take it in
/// [`STALL_MAX`].
const PART_BYTES_MAX: usize = 16 << 10;
/// The size of a request's head: as much as HTTP/1 takes. A larger one is refused.
const HEAD_BYTES_MAX: u32 = 64 << 10;
/// How long a client that is told to go may take after its last stream, to read the rest and close the connection. Then it
/// is closed here.
const FAREWELL_MAX: Duration = Duration::from_secs(5);

tokio::task_local! {
    /// What the task answers.
    static EXCHANGE: Arc<Exchange>;
}

/// Serves the requests of one connection. Dropping this future terminates its guests.
pub(super) async fn serve_connection(
    server: Arc<Server>,
    stream: TimedStream<Stream>,
    caller: Arc<Caller>,
    mut desired_state: watch::Receiver<DesiredState>,
) {
    let streams = Arc::new(Streams {
        server: server.clone(),
        tasks: Mutex::default(),
        opened: AtomicU64::new(0),
        stuck: Arc::default(),
    });
    let gauge = stream.inner().buffer_gauge();
    let service = service_fn(move |request: Request<Incoming>| {
        let size = StreamSize::new(&gauge, &request);
        answer(server.clone(), request, caller.clone(), size)
    });
    let result = {
        let mut builder = http2::Builder::new(Opener(Arc::downgrade(&streams)));
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(CONNECTION_STREAMS_MAX)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_STREAMS_MAX * WINDOW_BYTES)
            .max_send_buf_size(KEPT_BYTES_MAX)
            .max_header_list_size(HEAD_BYTES_MAX)
            .keep_alive_interval(HEAD_MAX);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        let leaving = async {
            tokio::select! {
                _ = stop_requested(&mut desired_state) => {}
                () = streams.unused(HEAD_MAX) => {}
            }
        };
        tokio::select! {
            biased;
            result = &mut connection => result,
            () = streams.stuck.notified() => Ok(()),
            () = leaving => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    biased;
                    result = &mut connection => result,
                    () = streams.stuck.notified() => Ok(()),
                    () = streams.unused(FAREWELL_MAX) => Ok(()),
                }
            }
        }
        // The connection goes here, and its streams learn of it.
    };
    note_end(result);
    let mut tasks = std::mem::take(&mut *streams.tasks.lock());
    all(&mut tasks).await;
}

async fn answer(
    server: Arc<Server>,
    request: Request<Incoming>,
    caller: Arc<Caller>,
    size: StreamSize,
) -> Result<Response<Parts>, Infallible> {
    let exchange = EXCHANGE.get();
    exchange.size.get_or_init(|| size);
    let is_head = request.method() == Method::HEAD;
    let place = server.streams.clone().try_acquire_owned().ok().map(|permit| exchange.take(permit));
    let response = match place {
        Some(_) => server.answer(request.map(RequestBody::new), &caller, &exchange.guests).await,
        // Without a word, which its client could leave lying here.
        None => page(StatusCode::SERVICE_UNAVAILABLE, "").map(CountedBody::uncounted),
    };
    // Unlike for HTTP/1, hyper would send the body, which is an error to the client.
    let nothing = |_| CountedBody::uncounted(Empty::new().map_err(|never| match never {}).boxed_unsync());
    let response = if is_head { response.map(nothing) } else { response };
    Ok(response.map(|body| Parts::new(body, exchange, place)))
}

/// The streams of one connection. Dropping it ends them, and their guests.
struct Streams {
    server: Arc<Server>,
    tasks: Mutex<JoinSet<()>>,
    /// How many there have been.
    opened: AtomicU64,
    /// The client does not take what is left of an answer.
    stuck: Arc<Notify>,
}

impl Streams {
    fn open(&self, stream: impl Future<Output = ()> + Send + 'static) {
        let server = self.server.clone();
        let stuck = self.stuck.clone();
        let work = async move {
            let exchange = Arc::<Exchange>::default();
            tokio::select! {
                biased;
                () = EXCHANGE.scope(exchange.clone(), stream) => {}
                () = exchange.stalled(&server.stall_limit) => {}
            }
            let written = async {
                tokio::select! {
                    biased;
                    () = exchange.written() => {}
                    () = server.stall_limit.reached(2 * STALL_MAX, || 1) => stuck.notify_one(),
                }
            };
            // The stream has ended; its handler may still be running.
            tokio::join!(server.see_off(&exchange.guests), written);
        };
        self.opened.fetch_add(1, Ordering::Relaxed);
        let mut tasks = self.tasks.lock();
        reap(&mut tasks);
        tasks.spawn(work);
    }

    /// Waits until there has been no stream for so long; takes up to twice that time to notice.
    async fn unused(&self, max: Duration) {
        let mut last = None;
        loop {
            let now = {
                let mut tasks = self.tasks.lock();
                reap(&mut tasks);
                tasks.is_empty().then(|| self.opened.load(Ordering::Relaxed))
            };
            if now.is_some() && now == last {
                return;
            }
            last = now;
            sleep(max).await;
        }
    }
}

fn reap(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.try_join_next() {
        report_panic(ended);
    }
}

/// Makes a task of each stream. The streams hold it too, and must not keep each other.
#[derive(Clone)]
struct Opener(Weak<Streams>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Opener {
    fn execute(&self, stream: F) {
        if let Some(streams) = self.0.upgrade() {
            streams.open(stream);
        }
    }
}

/// One request and its answer.
#[derive(Default)]
struct Exchange {
    guests: Mutex<Guests>,
    size: OnceLock<StreamSize>,
    /// Which part of the response the client has to take; 0 while the guest has to make the next one.
    offered: AtomicU64,
    /// Ends with the stream's place.
    held: Mutex<Option<oneshot::Receiver<()>>>,
}

/// The place of a stream among those of its container.
#[derive(Debug)]
struct InstanceSlot {
    _permit: OwnedSemaphorePermit,
    _held: oneshot::Sender<()>,
}

impl Exchange {
    fn take(&self, permit: OwnedSemaphorePermit) -> Arc<InstanceSlot> {
        let (sender, receiver) = oneshot::channel();
        *self.held.lock() = Some(receiver);
        Arc::new(InstanceSlot { _permit: permit, _held: sender })
    }

    /// Waits until nothing of the answer is left here.
    async fn written(&self) {
        let held = self.held.lock().take();
        if let Some(held) = held {
            // Nothing is ever sent.
            held.await.ok();
        }
    }

    /// Waits until the client has taken nothing of its response for too long.
    /// The connection does not tell: nothing is written to it for a stream whose client has no room.
    async fn stalled(&self, limit: &StallLimit) {
        limit.reached(STALL_MAX, || self.offered.load(Ordering::Relaxed)).await;
    }
}

/// The body of a response, in parts that the client takes one after the other.
struct Parts {
    body: CountedBody,
    /// What is left of one that was too large.
    rest: Bytes,
    offered: u64,
    exchange: Arc<Exchange>,
    place: Option<Arc<InstanceSlot>>,
}

impl Parts {
    /// Until the client has room for it, it has the head of the response to take.
    fn new(body: CountedBody, exchange: Arc<Exchange>, place: Option<Arc<InstanceSlot>>) -> Self {
        exchange.offered.store(u64::MAX, Ordering::Relaxed);
        Self { body, rest: Bytes::new(), offered: 0, exchange, place }
    }

    fn part(&self, bytes: Bytes) -> Part {
        Part { bytes, _place: self.place.clone() }
    }
}

/// One of them. It lies in the connection until its client has room for it, when all else of its stream may have ended: so
/// it holds the stream's place, too.
#[derive(Debug)]
struct Part {
    bytes: Bytes,
    _place: Option<Arc<InstanceSlot>>,
}

impl Buf for Part {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

impl Body for Parts {
    type Data = Part;
    type Error = Error;

    /// Is called when the client has taken the part before.
    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Part>, Error>>> {
        self.exchange.offered.store(0, Ordering::Relaxed);
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.rest = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers.map_data(|bytes| self.part(bytes))))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
        self.offered += 1;
        self.exchange.offered.store(self.offered, Ordering::Relaxed);
        let len = self.rest.len().min(PART_BYTES_MAX);
        let bytes = self.rest.split_to(len);
        Poll::Ready(Some(Ok(Frame::data(self.part(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use tokio::sync::Semaphore;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_may_be_slow_but_has_to_take_its_answer() {
        let limit = StallLimit::default();
        let exchange = Arc::<Exchange>::default();
        let body = Full::new(Bytes::from(vec![7; 2 * PART_BYTES_MAX + 1])).map_err(|never| match never {});
        let mut parts = Parts::new(CountedBody::uncounted(body.boxed_unsync()), exchange.clone(), None);
        timeout(STALL_MAX * 3, exchange.stalled(&limit))
            .await
            .expect("who takes not even the first part is not waited for");
        let mut take = async || parts.frame().await.map(|frame| frame.unwrap().into_data().unwrap().remaining());
        let taking = async {
            for len in [PART_BYTES_MAX, PART_BYTES_MAX] {
                assert_eq!(take().await, Some(len));
                sleep(STALL_MAX - Duration::from_secs(1)).await;
            }
            assert_eq!(take().await, Some(1));
        };
        tokio::select! {
            () = exchange.stalled(&limit) => panic!("it takes one part after the other"),
            () = taking => {}
        }
        timeout(STALL_MAX * 3, exchange.stalled(&limit)).await.unwrap();
        // Now it is the guest that takes its time.
        assert_eq!(take().await, None);
        timeout(STALL_MAX * 9, exchange.stalled(&limit)).await.unwrap_err();
    }

    #[tokio::test]
    async fn a_stream_has_its_place_until_its_answer_is_written() {
        let places = Arc::new(Semaphore::new(1));
        let exchange = Arc::<Exchange>::default();
        let place = places.clone().try_acquire_owned().ok().map(|permit| exchange.take(permit));
        let body = Full::new(Bytes::from("hello")).map_err(|never| match never {});
        let mut parts = Parts::new(CountedBody::uncounted(body.boxed_unsync()), exchange.clone(), place);
        let part = parts.frame().await.unwrap().unwrap().into_data().unwrap();
        drop(parts);
        assert_eq!((part.chunk(), places.available_permits()), (&b"hello"[..], 0));
        let mut written = pin!(exchange.written());
        assert!(timeout(Duration::ZERO, &mut written).await.is_err());
        drop(part);
        written.await;
        assert_eq!(places.available_permits(), 1);
    }
}
