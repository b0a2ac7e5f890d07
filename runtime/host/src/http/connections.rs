//! Keeps connections of outgoing HTTP open for the next request, one pool for each container.
//!
//! A container never uses another Pod's connection, because servers and policies identify Pods by their connections.
//!
//! There are no HTTP/2 pings, because gRPC servers close a quiet connection that sends them more often than every five minutes.
//! The link to the endpoint's node, or TCP keep-alive, detects a lost peer.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, Version, header};
use http_body_util::{BodyExt, Empty};
use hyper::body::{Body, Incoming};
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use wasmtime_wasi_http::{Error, WasiBody};

use dhow_http::Guarded;
use dhow_write_batching::InlineExecutor;

/// How long a connection is kept without a request. Common servers close theirs after 5 s at the earliest, and a request that
/// meets that is lost.
const KEPT_MAX: Duration = Duration::from_secs(4);
/// How long for a request that cannot be sent again. Some servers close after 2 s.
const KEPT_FOR_ONCE_MAX: Duration = Duration::from_secs(1);
/// Connections that a container keeps. Beyond it the one that has waited longest is closed.
const CONNECTIONS_KEPT_MAX: usize = 64;
/// Requests that one connection of HTTP/2 carries at a time; more make another one. Servers allow 100 or more.
const STREAMS_MAX: usize = 32;
/// Maximum HTTP/2 bytes of a response that the guest has not read, and of a request that the server has not accepted.
/// Beyond, the sender waits.
const WINDOW_BYTES: u32 = 512 << 10;
/// The HTTP/1 read buffer, which an idle connection keeps at its container's cost. A much larger head ends the request.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// The size of an answer's head over HTTP/2. A larger one ends the request.
const HEAD_BYTES_MAX: u32 = 64 << 10;

/// A plain or a TLS connection.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Where a connection leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Destination {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) secure: bool,
    /// Whether HTTP/2 is spoken without asking the server.
    pub(super) assumes_http2: bool,
}

impl Destination {
    pub(super) fn of<B>(request: &Request<B>) -> Result<Self, Error> {
        let authority = request.uri().authority().ok_or(Error::HttpRequestUriInvalid)?;
        let secure = request.uri().scheme() == Some(&http::uri::Scheme::HTTPS);
        Ok(Self {
            host: authority.host().trim_start_matches('[').trim_end_matches(']').to_owned(),
            port: authority.port_u16().unwrap_or(if secure { 443 } else { 80 }),
            secure,
            assumes_http2: is_grpc(request.headers()),
        })
    }
}

/// Whether a request is one of gRPC. gRPC-Web, which begins as that does, is made for HTTP/1.
fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    matches!(content_type.strip_prefix(b"application/grpc"), Some([] | [b'+' | b';', ..]))
}

/// The connections of one container. Dropping it ends them.
#[derive(Default)]
pub(crate) struct Connections {
    pool: Mutex<Pool>,
    /// A task for each connection, and one that closes those which nobody needs.
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Default)]
struct Pool {
    kept: Vec<Kept>,
    /// A task closes those that nobody needs.
    has_closer: bool,
}

/// A connection that waits for a request, or takes more of them.
struct Kept {
    to: Destination,
    endpoint: SocketAddr,
    connection: Connection,
    /// When it was used last.
    since: Instant,
}

/// The sending end of a connection.
enum Connection {
    /// For one request at a time.
    Http1(Guarded<http1::SendRequest<WasiBody>>),
    /// With a handle for each request that it carries, and one more.
    Http2(Guarded<http2::SendRequest<WasiBody>>, Arc<()>),
}

impl Kept {
    fn is_busy(&self) -> bool {
        matches!(&self.connection, Connection::Http2(_, streams) if Arc::strong_count(streams) > 1)
    }

    fn may_stay(&self, now: Instant) -> bool {
        let is_closed = match &self.connection {
            Connection::Http1(sender) => sender.is_closed(),
            Connection::Http2(sender, _) => sender.is_closed(),
        };
        !is_closed && (self.is_busy() || now < self.since + KEPT_MAX)
    }

    fn takes_request(&self) -> bool {
        match &self.connection {
            Connection::Http1(sender) => sender.is_ready(),
            Connection::Http2(sender, streams) => sender.is_ready() && Arc::strong_count(streams) <= STREAMS_MAX,
        }
    }
}

impl Connections {
    /// A kept connection for a request, if one is fit for it; only to an endpoint that is usable.
    pub(super) fn take(
        self: &Arc<Self>,
        to: &Destination,
        can_repeat: bool,
        is_usable: impl Fn(SocketAddr) -> bool,
    ) -> Option<Lease> {
        let kept = &mut self.pool.lock().kept;
        let now = Instant::now();
        kept.retain(|one| one.may_stay(now));
        let idle_max = if can_repeat { KEPT_MAX } else { KEPT_FOR_ONCE_MAX };
        let fits = |one: &Kept| {
            let is_meant = one.to == *to && is_usable(one.endpoint);
            is_meant && (one.is_busy() || now < one.since + idle_max) && one.takes_request()
        };
        let at = kept.iter().rposition(fits)?;
        let endpoint = kept[at].endpoint;
        let connection = match &mut kept[at] {
            Kept { connection: Connection::Http2(sender, streams), since, .. } => {
                *since = now;
                Connection::Http2(sender.clone(), streams.clone())
            }
            Kept { connection: Connection::Http1(_), .. } => kept.remove(at).connection,
        };
        Some(Lease { connections: self.clone(), to: to.clone(), endpoint, connection })
    }

    /// How many connections could take a request.
    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.pool.lock().kept.iter().filter(|one| one.takes_request()).count()
    }

    /// Begins to speak HTTP on a new connection. `version` is what the server has chosen.
    pub(super) async fn open(
        self: &Arc<Self>,
        to: Destination,
        (stream, endpoint): (Box<dyn Duplex>, SocketAddr),
        version: Version,
    ) -> Result<Lease, Error> {
        let connection = if version == Version::HTTP_2 {
            let executor = InlineExecutor::default();
            let mut builder = http2::Builder::new(executor.clone());
            builder
                .initial_stream_window_size(WINDOW_BYTES)
                // A guest that does not read one answer must not hold up the others.
                .initial_connection_window_size(WINDOW_BYTES * STREAMS_MAX as u32)
                .max_send_buf_size(WINDOW_BYTES as usize)
                .max_header_list_size(HEAD_BYTES_MAX);
            let (sender, driver) = builder.handshake(TokioIo::new(stream)).await?;
            let (sender, driver) = Guarded::new(sender, Box::pin(driver));
            self.drive(executor.driving(driver));
            let streams = Arc::<()>::default();
            self.keep((to.clone(), endpoint), Connection::Http2(sender.clone(), streams.clone()));
            Connection::Http2(sender, streams)
        } else {
            let (sender, driver) =
                http1::Builder::new().max_buf_size(BUFFER_BYTES_MAX).handshake(TokioIo::new(stream)).await?;
            let (sender, driver) = Guarded::new(sender, Box::pin(driver));
            self.drive(driver);
            Connection::Http1(sender)
        };
        Ok(Lease { connections: self.clone(), to, endpoint, connection })
    }

    fn drive(&self, driver: impl Future<Output = hyper::Result<()>> + Send + 'static) {
        self.spawn(async move {
            // The guest learns of a broken connection from the answer that it reads.
            if let Err(error) = driver.await {
                tracing::debug!(%error, "a guest's connection was interrupted");
            }
        });
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(crate::accounts::background::sponsored(task));
    }

    fn keep(self: &Arc<Self>, (to, endpoint): (Destination, SocketAddr), connection: Connection) {
        let now = Instant::now();
        let has_closer = {
            let Pool { kept, has_closer } = &mut *self.pool.lock();
            kept.retain(|one| one.may_stay(now));
            if kept.len() >= CONNECTIONS_KEPT_MAX {
                kept.remove(0);
            }
            kept.push(Kept { to, endpoint, connection, since: now });
            std::mem::replace(has_closer, true)
        };
        if !has_closer {
            self.spawn(close_idle(Arc::downgrade(self)));
        }
    }
}

/// Closes connections that have waited for long enough, until there are none.
async fn close_idle(connections: Weak<Connections>) {
    loop {
        sleep(KEPT_MAX / 2).await;
        let Some(connections) = connections.upgrade() else { return };
        let Pool { kept, has_closer } = &mut *connections.pool.lock();
        let now = Instant::now();
        kept.retain(|one| one.may_stay(now));
        *has_closer = !kept.is_empty();
        if !*has_closer {
            return;
        }
    }
}

/// A connection while a request uses it.
pub(super) struct Lease {
    connections: Arc<Connections>,
    to: Destination,
    endpoint: SocketAddr,
    connection: Connection,
}

/// The reason why a request got no response.
pub(super) struct SendFailure {
    pub(super) error: Error,
    /// The request, if nothing of it has been sent.
    pub(super) unsent: Option<Request<WasiBody>>,
}

impl Lease {
    /// The endpoint that the connection leads to.
    pub(super) fn endpoint(&self) -> SocketAddr {
        self.endpoint
    }

    /// Sends a request and waits for the head of its answer.
    #[expect(clippy::result_large_err, reason = "the response is as large as the request that a failure returns")]
    pub(super) async fn send(&mut self, mut request: Request<WasiBody>) -> Result<Response<Incoming>, SendFailure> {
        let uri = request.uri().clone();
        let host = request.headers().get(header::HOST).cloned();
        let sent = match &mut self.connection {
            Connection::Http1(sender) => {
                // On the wire a request to an origin names the path only; its host stands in the `host` header.
                let path = uri.path_and_query().map_or("/", |path| path.as_str());
                *request.uri_mut() = Uri::try_from(path)
                    .map_err(|_| SendFailure { error: Error::HttpRequestUriInvalid, unsent: None })?;
                if has_unread_body(&request) {
                    self.connections.spawn(keep_open(std::mem::replace(request.body_mut(), no_body())));
                }
                sender.with(|it| it.try_send_request(request)).await
            }
            Connection::Http2(sender, _) => {
                // Here the URI names the host.
                request.headers_mut().remove(header::HOST);
                sender.with(|it| it.try_send_request(request)).await
            }
        };
        sent.map_err(|failure| SendFailure::new(failure, uri, host))
    }

    /// The answer has been read to its end: others may use the connection.
    pub(super) fn give_back(self) {
        if let Connection::Http1(_) = self.connection {
            self.connections.keep((self.to, self.endpoint), self.connection);
        }
    }
}

impl SendFailure {
    fn new(mut failure: TrySendError<Request<WasiBody>>, uri: Uri, host: Option<HeaderValue>) -> Self {
        let unsent = failure.take_message().map(|mut request| {
            *request.uri_mut() = uri;
            request.headers_mut().extend(host.map(|host| (header::HOST, host)));
            request
        });
        Self { error: failure.into_error().into(), unsent }
    }
}

fn no_body() -> WasiBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Whether Hyper would send this request over HTTP/1 without a body, and drop the one that the guest still has open.
fn has_unread_body(request: &Request<WasiBody>) -> bool {
    let headers = request.headers();
    let body = request.body();
    let is_sent_without = match headers.get(header::CONTENT_LENGTH) {
        Some(length) => length == "0",
        None => [Method::GET, Method::HEAD].contains(request.method()) && body.size_hint().exact().is_none(),
    };
    is_sent_without && !body.is_end_stream() && !headers.contains_key(header::TRANSFER_ENCODING)
}

/// Holds a body until the guest finishes it or writes data. Clients such as `wstd` flush even an empty body, and fail the
/// request if it is closed by then.
async fn keep_open(mut body: WasiBody) {
    while let Some(Ok(frame)) = body.frame().await {
        if !frame.data_ref().is_some_and(|data| data.is_empty()) {
            break;
        }
    }
}

/// The same request once more, if it may be sent twice: it changes nothing and has no body.
pub(super) fn repeated(request: &Request<WasiBody>) -> Option<Request<WasiBody>> {
    if !request.method().is_safe() || !request.body().is_end_stream() {
        return None;
    }
    let mut again = Request::new(no_body());
    *again.method_mut() = request.method().clone();
    *again.uri_mut() = request.uri().clone();
    *again.headers_mut() = request.headers().clone();
    Some(again)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_empty_body_of_a_get_stays_open_for_a_slow_guest() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        type Part = Result<hyper::body::Frame<hyper::body::Bytes>, Error>;
        let (writer, mut parts) = tokio::sync::mpsc::channel::<Part>(1);
        let body = http_body_util::StreamBody::new(futures_util::stream::poll_fn(move |cx| parts.poll_recv(cx)));
        let request = Request::get("http://server/").body(BodyExt::boxed_unsync(body)).unwrap();
        let (near, mut far) = tokio::io::duplex(1024);
        let connections = Arc::<Connections>::default();
        let to = Destination::of(&request).unwrap();
        let stream: Box<dyn Duplex> = Box::new(near);
        let endpoint = SocketAddr::from(([10, 0, 0, 1], 80));
        let mut lease = connections.open(to, (stream, endpoint), Version::HTTP_11).await.unwrap();
        let server = async {
            far.read_u8().await.unwrap();
            far.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        };
        let (response, ()) = tokio::join!(lease.send(request), server);
        assert!(response.is_ok());
        assert!(!writer.is_closed());
    }

    #[test]
    fn grpc_is_told_by_its_content_type() {
        for (content_type, is) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("application/grpc;charset=utf-8", true),
            ("application/grpc-web+proto", false),
            ("application/json", false),
        ] {
            let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type.parse().unwrap())]);
            assert_eq!(is_grpc(&headers), is, "{content_type}");
        }
        assert!(!is_grpc(&HeaderMap::new()));
    }
}
