//! Accepts connections, performs the TLS handshake, and passes each request to the router.

use crate::access::auth::{self, ClientCertificate};
use crate::api::watch_socket::Closing;
use crate::audit::Peer;
use crate::pki::certs::ActiveCa;
use crate::protocol::response::{self, ApiResponse, Style};
use crate::router::App;
use crate::router::connections::{Connection, Connections, Socket};
use crate::streams::upgrade;
use dhow_api::site::{self, Profile};
use dhow_api::status::ApiError;
use dhow_gate::keys::Holder;
use dhow_state::Key;
use dhow_tasks::{Stop, Tasks};
use dhow_write_batching::{Gather, InlineExecutor};
use futures_util::FutureExt;
use futures_util::future::{AbortHandle, Abortable};
use http::{Method, Request, Version};
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tracing::{debug, warn};

/// A handshake that takes longer is somebody who only holds a socket.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long requests may go on once the server stops; watches end at once.
const DRAIN: Duration = Duration::from_secs(5);
/// Requests at a time on one HTTP/2 connection. An agent or an informer factory has a watch for each kind; a client
/// that creates thousands of objects waits for earlier answers instead.
const STREAMS_MAX: u32 = 1000;
/// The size of a request's head over HTTP/2. A selector may be long: the longest path has 64 KiB, and there may be a
/// token.
const HEAD_BYTES_MAX: u32 = 128 << 10;
/// What one HTTP/2 connection may have under way towards us, so that uploads are not slowed down by round trips.
const WINDOW_BYTES: u32 = 1 << 20;
/// The largest body of a request that is handled in the task of its HTTP/2 connection.
const SHORT_BYTES_MAX: u64 = 16 << 10;
/// After an error of `accept` (no more file descriptors) the loop rests for this long instead of spinning.
const ACCEPT_REST: Duration = Duration::from_millis(50);

/// The idle time before an HTTP/2 ping, and its timeout.
const PING: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(20));
/// The same for a node of a Site: a number of its heartbeats, and a timeout for a slow link.
const SITE_PING: (u64, Duration) = (72, Duration::from_secs(60));

/// Takes connections until told to stop. Each is one task.
pub(crate) async fn accept(listener: TcpListener, app: Arc<App>, tasks: Tasks, stop: Stop) {
    let connections = Connections::new(dhow_switch::descriptors::server_files_max() as u64);
    loop {
        let Some(accepted) = stop.or(listener.accept()).await else { return };
        match accepted {
            Ok((stream, peer)) => {
                let (close, closed) = AbortHandle::new_pair();
                let (open, dropped) = oneshot::channel();
                let socket = Socket { stream, connection: Arc::new(connections.add(peer.ip(), close)), _open: open };
                let serving = connection(socket, dropped, peer, app.clone(), stop.clone());
                tasks.spawn("connection", Abortable::new(serving, closed).map(drop));
                // Lets an evicted connection close its socket before the next one is opened.
                if connections.is_full() {
                    tokio::task::yield_now().await;
                }
            }
            Err(error) => {
                tasks.duties().note_failure("accepting connections to the API", error);
                tokio::time::sleep(ACCEPT_REST).await;
            }
        }
    }
}

async fn connection(socket: Socket, dropped: oneshot::Receiver<()>, peer: SocketAddr, app: Arc<App>, stop: Stop) {
    let connection = socket.connection.clone();
    if let Err(error) = socket.stream.set_nodelay(true) {
        debug!(%error, "setting TCP_NODELAY failed");
    }
    let handshake = app.certs.ca().acceptor.accept(socket);
    let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return debug!(%error, "TLS handshake failed"),
        Err(_) => return debug!("TLS handshake timed out"),
    };
    let (_, session) = stream.get_ref();
    let is_h2 = session.alpn_protocol() == Some(b"h2");
    let is_tunnel = session.alpn_protocol() == Some(dhow_quic::TUNNEL_PROTOCOL.as_bytes());
    let certificate = session.peer_certificates().and_then(|chain| chain.first());
    let ca_changes = app.certs.ca_changes();
    let certificate = match certificate.map(|cert| auth::certificate_user(cert, &app.certs.ca())).transpose() {
        Ok(certificate) => certificate.flatten().map(Arc::new),
        Err(error) => return warn!(%peer, %error, "rejected a client certificate"),
    };
    if let Some(shown) = &certificate {
        app.metrics.requests.count_certificate(shown.not_after.ms_since(crate::clock::now()));
    }
    let closing = closing(&app, connection.clone(), certificate.clone(), ca_changes, stop.clone());
    if is_tunnel {
        let tunnel = async {
            match super::tunnel::admit(&app, &connection, certificate.as_deref()).await {
                Ok(()) => app.endpoint.serve_tunnel(stream, peer).await,
                Err(error) => debug!(%peer, why = error.message, "rejected a tunnel"),
            }
        };
        futures_util::future::select(Box::pin(tunnel), pin!(closing)).await;
        return;
    }
    let (ping, ping_timeout) = site_of(&app, certificate.as_deref())
        .map_or(PING, |profile| (Duration::from_millis(profile.heartbeat_ms * SITE_PING.0), SITE_PING.1));
    let closing = closing.boxed().shared();
    let own = connection.clone();
    let signal = closing.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        if app.audit.is_some() {
            request.extensions_mut().insert(Peer(peer.ip()));
        }
        if upgrade::is_websocket(request.headers()) {
            request.extensions_mut().insert(Closing { signal: signal.clone() });
        }
        let is_aside = request.version() == Version::HTTP_2 && !is_short(&request);
        let handled = super::handle(app.clone(), connection.clone(), certificate.clone(), request);
        // Large, and moved several times on its way into a task.
        Box::pin(async move { Ok::<_, Infallible>(if is_aside { aside(handled).await } else { handled.await }) })
    });
    let result = if is_h2 {
        let io = Gather::new(stream);
        let executor = InlineExecutor::default();
        let mut builder = hyper::server::conn::http2::Builder::new(executor.clone());
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEAD_BYTES_MAX)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(4 * WINDOW_BYTES)
            .keep_alive_interval(ping)
            .keep_alive_timeout(ping_timeout);
        let mut serving = Box::pin(builder.serve_connection(TokioIo::new(io.clone()), service));
        let served = async move {
            tokio::select! {
                result = serving.as_mut() => result,
                limit = closing => {
                    serving.as_mut().graceful_shutdown();
                    drain(serving, limit).await
                }
            }
        };
        io.driving(executor.driving(served)).await
    } else {
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(TokioTimer::new());
        let mut serving = Box::pin(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
        let result = tokio::select! {
            result = serving.as_mut() => result,
            limit = closing.clone() => {
                serving.as_mut().graceful_shutdown();
                drain(serving.as_mut(), limit).await
            }
        };
        drop(serving);
        // After an upgrade, as for `exec`, another task has the socket. A stopping server ends that task itself.
        tokio::select! {
            biased;
            () = stop.stopped() => {}
            _closed = dropped => {}
            _limit = closing => own.cut(),
        }
        result
    };
    if let Err(error) = result {
        debug!(%error, "connection ended");
    }
}

/// Returns the profile of the Site whose node has this certificate. An agent reconnects when its heartbeat changes.
fn site_of(app: &App, certificate: Option<&ClientCertificate>) -> Option<Profile> {
    let Holder::Node(name) = &certificate?.credential.holder else { return None };
    let get = |resource: &str, name: &str| app.store.replica.state().get(&Key::new(resource, "", name)).cloned();
    let node = get("nodes", name)?.tree();
    Some(Profile::of(&get(site::RESOURCE, site::of_node(&node)?)?.tree()))
}

/// Whether it takes no longer to handle a request than to give it to another task: it writes one object, no large one.
fn is_short(request: &Request<Incoming>) -> bool {
    let is_write = matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH);
    is_write && request.body().size_hint().upper().is_some_and(|bytes| bytes <= SHORT_BYTES_MAX)
}

/// Handles a request in a task of its own, beside the others of its connection. The task ends with this future.
async fn aside(handled: impl Future<Output = ApiResponse> + Send + 'static) -> ApiResponse {
    let mut task = JoinSet::new();
    task.spawn(handled);
    let answer = task.join_next().await.and_then(Result::ok);
    // It does not panic, see `super::handle`.
    answer.unwrap_or_else(|| {
        let error = ApiError::internal("the request was aborted because the server is shutting down");
        response::error(&error, Style::PLAIN)
    })
}

/// Waits until a connection must close, and returns how long its requests may continue.
fn closing(
    app: &App,
    connection: Arc<Connection>,
    certificate: Option<Arc<ClientCertificate>>,
    ca_changes: watch::Receiver<Arc<ActiveCa>>,
    stop: Stop,
) -> impl Future<Output = Duration> + Send + use<> {
    let revoked = certificate.as_ref().map(|shown| shown.credential.clone()).map(|credential| {
        // The request that revokes a control node or a user may have come over one of their own connections.
        let limit = if matches!(credential.holder, Holder::Node(_)) { Duration::ZERO } else { DRAIN };
        (app.holders.revocation(credential), limit)
    });
    async move {
        let revoked = async {
            let (revoked, limit) = revoked?;
            revoked.await;
            Some(limit)
        };
        tokio::select! {
            () = stop.stopped() => DRAIN,
            () = connection.dismissed.notified() => DRAIN,
            Some(limit) = revoked => limit,
            Some(()) = retirement(certificate, ca_changes) => Duration::ZERO,
        }
    }
}

/// Waits until the CA of a certificate is no longer trusted. Returns `None` if that cannot happen.
async fn retirement(
    certificate: Option<Arc<ClientCertificate>>,
    mut ca_changes: watch::Receiver<Arc<ActiveCa>>,
) -> Option<()> {
    let certificate = certificate.filter(|shown| !shown.is_retired)?;
    loop {
        ca_changes.changed().await.ok()?;
        if ca_changes.borrow_and_update().has_retired(&certificate.der) {
            return Some(());
        }
    }
}

async fn drain(serving: impl Future<Output = hyper::Result<()>>, limit: Duration) -> hyper::Result<()> {
    tokio::time::timeout(limit, serving).await.unwrap_or(Ok(()))
}
