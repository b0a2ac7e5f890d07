//! Serves one client connection.

use crate::downstream::balancer::Relayed;
use crate::downstream::connections::Place;
use crate::downstream::departure::Watched;
use crate::downstream::mesh::Caller;
use crate::proxy::Routing;
use crate::request::answer::answer;
use crate::request::body::{BodyError, ResponseBody};
use crate::request::exchange::Exchange;
use crate::request::headers::Forwarded;
use crate::request::mirror::Copies;
use crate::settings::{Shared, is_within};
use crate::tls::handshake::Session;
use crate::upstream::{Peer, Upstream};
use bytes::Bytes;
use dhow_routes::Frontend;
use dhow_spans::Tracer;
use dhow_switch::{ForwardedRequest, ServiceWatch, Switch};
use dhow_types::Rng;
use futures_util::future::{BoxFuture, FutureExt};
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long a connection may be without a request; it is looked at so often, so that it may take twice the time.
const IDLE_MAX: Duration = Duration::from_secs(40);
/// How long a client that is told to go may take.
const FAREWELL_MAX: Duration = Duration::from_secs(5);
/// What a connection keeps of a message at most.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// Requests of one connection of HTTP/2 at a time.
const STREAMS_MAX: u32 = 256;
/// What a client may send of one body before an endpoint reads it.
const STREAM_BYTES: u32 = 256 << 10;
/// The largest head of a request by HTTP/2: as much as HTTP/1 takes.
const HEAD_BYTES_MAX: u32 = 64 << 10;
/// What a client of HTTP/2 says first. No request of HTTP/1 begins like this.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A client, for all of its requests.
pub(crate) struct Client {
    pub(crate) switch: Switch,
    pub(crate) addr: SocketAddr,
    /// The port that the routes speak of.
    pub(crate) port: Frontend,
    /// The port that the client came to.
    pub(crate) real_port: u16,
    pub(crate) is_tls: bool,
    pub(crate) via: Via,
    /// `None` for a Pod's connection to a Service, which counts toward the Pod's own limit.
    pub(crate) place: Option<Arc<Place>>,
    is_http2: bool,
    /// Whether it came through a load balancer. Then the address, the real port and `is_tls` are as the balancer saw them.
    pub(crate) is_relayed: bool,
    /// Whether it is a load balancer whose forwarded headers are believed.
    is_trusted: bool,
    pub(crate) shared: Arc<Shared>,
    pub(crate) forwarded: Forwarded,
    routing: Mutex<CachedRouting>,
    chance: AtomicU64,
    pub(crate) copies: Arc<Copies>,
    pub(crate) spans: Tracer,
    /// How many requests have come, and how many are answered.
    come: AtomicU64,
    gone: AtomicU64,
    /// What goes on after the last request, which has asked for another protocol.
    pub(crate) tunnel: Mutex<Option<BoxFuture<'static, ()>>>,
}

/// The routes as the connection knows them. Only its own requests look here, so nobody waits.
struct CachedRouting {
    latest: watch::Receiver<Arc<Routing>>,
    routing: Arc<Routing>,
}

/// How a client came.
pub(crate) struct ClientOrigin {
    pub(crate) switch: Switch,
    pub(crate) routing: watch::Receiver<Arc<Routing>>,
    pub(crate) addr: SocketAddr,
    pub(crate) port: Frontend,
    pub(crate) real_port: u16,
    /// The port that the client connected to, according to a PROXY protocol header.
    pub(crate) balancer_port: Option<u16>,
    pub(crate) is_tls: bool,
    pub(crate) via: Via,
    /// `None` for a Pod's connection to a Service, which counts toward the Pod's own limit.
    pub(crate) place: Option<Arc<Place>>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) spans: Tracer,
}

/// The kind of a client's connection.
#[derive(Clone)]
pub(crate) enum Via {
    /// To a socket of the host, without TLS.
    Plain,
    Tls(Arc<Session>),
    /// From a Pod to a Service that has routes.
    Pod(Arc<Caller>),
}

impl Client {
    pub(crate) fn caller(&self) -> Option<&Caller> {
        if let Via::Pod(caller) = &self.via { Some(caller) } else { None }
    }

    pub(crate) fn session(&self) -> Option<&Session> {
        if let Via::Tls(session) = &self.via { Some(session) } else { None }
    }

    /// The pool to use in place of an endpoint's shared one, for a Pod.
    pub(crate) fn own_peer(&self, shared: &Peer) -> Option<Arc<Peer>> {
        Some(self.caller()?.peer(shared, self.is_http2))
    }

    /// Ends when a Pod's Service has no routes any more, so that the Pod reconnects directly.
    async fn unrouted(&self) {
        let Some(caller) = self.caller() else { return std::future::pending().await };
        let latest = self.routing.lock().latest.clone();
        caller.unrouted(latest).await;
    }

    /// Waits for the first pod of a service, see [`Routing::wake`].
    pub(crate) async fn wake(
        &self,
        routing: &Routing,
        at: usize,
        old: &Arc<Upstream>,
        vigil: &mut ServiceWatch,
    ) -> Option<Arc<Upstream>> {
        let latest = self.routing.lock().latest.clone();
        routing.wake(&self.switch, latest, at, old, vigil).await
    }

    pub(crate) fn new(arrival: ClientOrigin) -> Self {
        let ClientOrigin {
            switch,
            routing: mut latest,
            addr,
            port,
            real_port,
            balancer_port,
            is_tls,
            via,
            place,
            copies,
            spans,
        } = arrival;
        // A balancer that relays port 443 to a plain listener has terminated TLS.
        let real_port = balancer_port.unwrap_or(real_port);
        let is_tls = is_tls || balancer_port == Some(443);
        let text = |text: String| HeaderValue::try_from(text).expect("addresses and numbers are ASCII");
        let forwarded = Forwarded {
            address: text(addr.ip().to_canonical().to_string()),
            port: text(real_port.to_string()),
            default_port: (balancer_port.is_none() && real_port != port.port)
                .then(|| HeaderValue::from_static(if is_tls { "443" } else { "80" })),
            scheme: HeaderValue::from_static(if is_tls { "https" } else { "http" }),
        };
        let chance = AtomicU64::new(switch.rng().next_u64());
        let routing = latest.borrow_and_update().clone();
        Self {
            switch,
            addr,
            port,
            real_port,
            is_tls,
            is_http2: false,
            is_relayed: balancer_port.is_some(),
            is_trusted: !matches!(via, Via::Pod(_)) && is_within(&routing.shared.settings.trusted_proxies, addr.ip()),
            shared: routing.shared.clone(),
            via,
            place,
            forwarded,
            routing: Mutex::new(CachedRouting { latest, routing }),
            chance,
            copies,
            spans,
            come: AtomicU64::new(0),
            gone: AtomicU64::new(0),
            tunnel: Mutex::new(None),
        }
    }

    /// The routes as they are now.
    pub(crate) fn routing(&self) -> Arc<Routing> {
        let mut known = self.routing.lock();
        if known.latest.has_changed().unwrap_or(false) {
            let latest = known.latest.borrow_and_update().clone();
            known.routing = latest;
        }
        known.routing.clone()
    }

    /// A random number.
    pub(crate) fn draw(&self) -> u32 {
        (Rng::new(self.chance.fetch_add(1, Ordering::Relaxed)).next_u64() >> 32) as u32
    }

    /// A number that differs for each call and connection.
    pub(crate) fn next_number(&self) -> u64 {
        self.chance.fetch_add(1, Ordering::Relaxed)
    }

    /// The client for which a trusted load balancer sends a request.
    fn behind(&self, request: &Request<Incoming>) -> Box<Self> {
        let own = Relayed { addr: self.addr, port: self.real_port, is_tls: self.is_tls };
        let found @ Relayed { addr, port, is_tls } =
            own.forwarded(request.headers(), &self.shared.settings.trusted_proxies);
        let origin = ClientOrigin {
            switch: self.switch.clone(),
            routing: self.routing.lock().latest.clone(),
            addr,
            port: self.port,
            real_port: port,
            balancer_port: None,
            is_tls,
            via: self.via.clone(),
            place: self.place.clone(),
            copies: self.copies.clone(),
            spans: self.spans.clone(),
        };
        let mut client = Self::new(origin);
        if self.is_relayed || request.headers().contains_key("x-forwarded-port") {
            client.forwarded.default_port = None;
        }
        // Without forwarded headers, it is the balancer's own request.
        Box::new(Self { is_relayed: self.is_relayed || found != own, ..client })
    }

    async fn serve(self: Arc<Self>, mut request: Request<Incoming>) -> Result<Response<Counted>, Infallible> {
        let open = Open::new(&self);
        if self.is_http2 {
            crate::request::headers::join_cookies(request.headers_mut());
        }
        let behind = self.is_trusted.then(|| self.behind(&request));
        let client = behind.as_deref().unwrap_or(&self);
        let mut exchange = Exchange::begin(client, &mut request);
        let mut response = answer(client, request, &mut exchange).await;
        exchange.respond(client, &mut response);
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let tunnel = client.tunnel.lock().take();
            let exchange = std::mem::take(&mut exchange);
            *self.tunnel.lock() = tunnel.map(|tunnel| tunnel.map(move |()| drop(exchange)).boxed());
        } else if !self.is_http2 && self.switch.is_handing_over() {
            response.headers_mut().insert(http::header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response.map(|body| Counted { body, exchange, _open: open }))
    }

    fn has_open_request(&self) -> bool {
        self.come.load(Ordering::Relaxed) != self.gone.load(Ordering::Relaxed)
    }

    /// Ends when there has been no request for a while.
    async fn idle(&self) {
        let mut last = u64::MAX;
        loop {
            let come = self.come.load(Ordering::Relaxed);
            if come == last && come == self.gone.load(Ordering::Relaxed) {
                return;
            }
            last = come;
            sleep(IDLE_MAX).await;
        }
    }
}

/// A request that is answered, until the last of its response has left.
struct Open {
    client: Arc<Client>,
    _forwarded: ForwardedRequest,
}

impl Open {
    fn new(client: &Arc<Client>) -> Self {
        client.come.fetch_add(1, Ordering::Relaxed);
        Self { client: client.clone(), _forwarded: client.switch.begin_forwarding() }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.client.gone.fetch_add(1, Ordering::Relaxed);
    }
}

/// The body of a response whose end is noted.
struct Counted {
    body: ResponseBody,
    exchange: Exchange,
    _open: Open,
}

impl Body for Counted {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let (Some(entry), Poll::Ready(Some(Ok(frame)))) = (&mut self.exchange.entry, &frame) {
            entry.bytes += frame.data_ref().map_or(0, Bytes::len);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Answers a client until it goes, is silent for too long, or is told to go.
pub(crate) async fn serve_connection<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    arrival: ClientOrigin,
    stream: S,
    speaks: Option<ClientProtocol>,
    mut leaves: watch::Receiver<bool>,
) {
    let (stream, speaks) = match speaks {
        Some(speaks) => (Opened { stream, head: [0; 24], from: 0, to: 0 }, speaks),
        None => tokio::select! {
            biased;
            opened = timeout(IDLE_MAX, Opened::listen(stream)) => match opened {
                Ok(Ok(opened)) => opened,
                Ok(Err(_)) | Err(_) => return,
            },
            _ = leaves.wait_for(|leaves| *leaves) => return,
        },
    };
    let client = Arc::new(Client { is_http2: speaks == ClientProtocol::Http2, ..Client::new(arrival) });
    let service = {
        let client = client.clone();
        service_fn(move |request| client.clone().serve(request))
    };
    let leaving = async {
        tokio::select! {
            () = client.idle() => {}
            () = client.unrouted() => {}
            _ = leaves.wait_for(|leaves| *leaves) => {}
        }
    };
    // Both protocols end in the same way, but have no type in common.
    macro_rules! drive {
        ($connection:expr) => {{
            let mut connection = pin!($connection);
            tokio::select! {
                biased;
                result = &mut connection => result,
                () = leaving => {
                    connection.as_mut().graceful_shutdown();
                    timeout(FAREWELL_MAX, connection).await.unwrap_or(Ok(()))
                }
            }
        }};
    }
    let ended = match speaks {
        ClientProtocol::Http1 => {
            let mut builder = http1::Builder::new();
            builder.max_buf_size(KEPT_BYTES_MAX).half_close(true);
            let watched = client.clone();
            let stream = Watched::new(stream, move || watched.has_open_request());
            drive!(builder.serve_connection(TokioIo::new(stream), service).with_upgrades())
        }
        ClientProtocol::Http2 => {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .timer(TokioTimer::new())
                .keep_alive_interval(IDLE_MAX)
                .max_concurrent_streams(STREAMS_MAX)
                .initial_stream_window_size(STREAM_BYTES)
                .initial_connection_window_size(4 * STREAM_BYTES)
                .max_send_buf_size(KEPT_BYTES_MAX)
                .max_header_list_size(HEAD_BYTES_MAX);
            drive!(builder.serve_connection(TokioIo::new(stream), service))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, client = %client.addr, "client connection failed");
    }
    let tunnel = client.tunnel.lock().take();
    if let Some(tunnel) = tunnel {
        tunnel.await;
    }
}

/// What a client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientProtocol {
    Http1,
    Http2,
}

/// A connection of which the first bytes were looked at.
struct Opened<S> {
    stream: S,
    head: [u8; 24],
    from: usize,
    to: usize,
}

impl<S: AsyncRead + Unpin> Opened<S> {
    /// Waits until a client has said what it speaks, which takes one byte of most.
    async fn listen(mut stream: S) -> io::Result<(Self, ClientProtocol)> {
        let mut head = [0; PREFACE.len()];
        let mut to = 0;
        while to < head.len() && PREFACE.starts_with(&head[..to]) {
            match stream.read(&mut head[to..]).await? {
                0 if to == 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                0 => break,
                more => to += more,
            }
        }
        let speaks = if head == *PREFACE { ClientProtocol::Http2 } else { ClientProtocol::Http1 };
        Ok((Self { stream, head, from: 0, to }, speaks))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Opened<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.from == self.to {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let len = (self.to - self.from).min(buf.remaining());
        buf.put_slice(&self.head[self.from..self.from + len]);
        self.from += len;
        // With what follows, so that a request is not looked at twice.
        match Pin::new(&mut self.stream).poll_read(cx, buf) {
            Poll::Pending => Poll::Ready(Ok(())),
            read => read,
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Opened<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_switch::Config;
    use dhow_types::NodeName;

    #[tokio::test(start_paused = true)]
    async fn a_response_that_is_on_its_way_keeps_its_connection() {
        let (_routes, routing) = watch::channel(Arc::default());
        let client = Arc::new(Client::new(ClientOrigin {
            switch: Switch::new(Config::new(NodeName::new("n"), [127, 0, 0, 1].into())),
            routing,
            addr: "192.0.2.1:1".parse().unwrap(),
            port: Frontend::tcp(80),
            via: Via::Plain,
            place: None,
            real_port: 80,
            balancer_port: None,
            is_tls: false,
            copies: Arc::default(),
            spans: Tracer::default(),
        }));
        let open = Open::new(&client);
        assert!(timeout(IDLE_MAX * 100, client.idle()).await.is_err());
        drop(open);
        assert!(timeout(IDLE_MAX * 2, client.idle()).await.is_ok());
    }
}
