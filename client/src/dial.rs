//! Opens connections to API servers: TCP, TLS and the HTTP/2 handshake.

use crate::ClientError;
use crate::conn::{Connection, date_of};
use crate::error::{http_error, refusal};
use crate::profile::{Profile, Stream};
use crate::target::{Server, TargetSnapshot};
use bytes::Bytes;
use dhow_http::Guarded;
use dhow_outbound::{DIRECT_HEAD_START, Proxies, Proxy, prefer};
use dhow_types::Time;
use dhow_write_batching::{Gather, InlineExecutor};
use futures_util::future::BoxFuture;
use http::{Request, Uri, header};
use http_body_util::Full;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How long dialling may take, name look-up, TCP and TLS together.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The same where there are other servers to go to.
const CONNECT_TIMEOUT_OF_SEVERAL: Duration = Duration::from_secs(3);

/// The largest response from a server that is not verified. A CA bundle has a few kilobytes.
const UNVERIFIED_BYTES_MAX: usize = 1 << 20;

/// Ping an idle connection this often, so that a dead peer is noticed under a long watch.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Timeout of a ping on a connection with a [`KeepAlive`], whose link may be slow.
const SLOW_PING_TIMEOUT: Duration = Duration::from_secs(60);

/// Keep-alive intervals for a connection whose traffic is expensive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepAlive {
    /// Idle time before a TCP probe.
    pub tcp: Duration,
    /// Idle time before an HTTP/2 ping.
    pub ping: Duration,
    /// Time without any received data after which [`Client::check_server`](crate::Client::check_server) gives up.
    pub silence: Duration,
}

/// Returns a random time between half of `delay` and all of it, so that clients do not retry in step.
pub fn jitter(delay: Duration) -> Duration {
    // Each `RandomState` has other keys.
    let permille = 500 + RandomState::new().hash_one(0_u8) % 501;
    delay.mul_f64(permille as f64 / 1000.0)
}

/// Flow-control windows of a connection: what servers may send ahead of the reader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Windows {
    stream_bytes: u32,
    connection_bytes: u32,
}

impl Windows {
    /// Large lists should not wait for round trips.
    pub(crate) const OF_ONE: Self = Self { stream_bytes: 4 << 20, connection_bytes: 16 << 20 };
    /// A reader who stops holds up nobody else: the connection has room for all of the 1000 streams that a server opens.
    pub(crate) const OF_MANY: Self = Self { stream_bytes: 256 << 10, connection_bytes: 256 << 20 };
}

/// Returns the timeout of dialing one of these servers.
pub(crate) fn timeout_for(choice: &TargetSnapshot) -> Duration {
    if choice.servers.len() > 1 { CONNECT_TIMEOUT_OF_SEVERAL } else { CONNECT_TIMEOUT }
}

/// A reader that counts its bytes.
struct Counted<R>(R, Arc<AtomicUsize>);

impl<R: AsyncRead + Unpin> AsyncRead for Counted<R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.0).poll_read(cx, buf);
        self.1.fetch_add(buf.filled().len() - before, Ordering::Relaxed);
        polled
    }
}

pub(crate) async fn connect(
    server: &Arc<Server>,
    choice: &TargetSnapshot,
    windows: Windows,
    profile: Option<&dyn Profile>,
) -> Result<Connection, ClientError> {
    let tls = choice.tls.clone();
    let timeout = timeout_for(choice);
    let keep_alive = choice.keep_alive;
    let lost = |source| ClientError::Connect { server: server.url.clone(), source };
    let tls: Box<dyn Stream> = if let Some(profile) = profile {
        profile.dial(server, tls, timeout).await.map_err(lost)?
    } else {
        let tls = dial(&server.host, server.port, tls, timeout).await.map_err(lost)?;
        if let Some(keep_alive) = keep_alive {
            dhow_outbound::keep_alive_after(tls.get_ref().0, keep_alive.tcp);
        }
        Box::new(tls)
    };
    handshake(tls, server, choice, windows).await
}

/// Generic and boxed, because the compiler cannot prove that the connection's task is `Send` for a trait object.
fn handshake<'a>(
    tls: impl Stream + 'static,
    server: &'a Arc<Server>,
    choice: &'a TargetSnapshot,
    windows: Windows,
) -> BoxFuture<'a, Result<Connection, ClientError>> {
    Box::pin(async move {
        let (ping, ping_timeout) =
            choice.keep_alive.map_or((KEEP_ALIVE, KEEP_ALIVE), |slow| (slow.ping, SLOW_PING_TIMEOUT));
        let io = Gather::new(tls);
        let received = Arc::<AtomicUsize>::default();
        let executor = InlineExecutor::default();
        let handshake = http2::Builder::new(executor.clone())
            .timer(hyper_util::rt::TokioTimer::new())
            .initial_stream_window_size(windows.stream_bytes)
            .initial_connection_window_size(windows.connection_bytes)
            .keep_alive_interval(ping)
            .keep_alive_timeout(ping_timeout)
            .handshake(TokioIo::new(tokio::io::join(Counted(io.clone(), received.clone()), io.clone())));
        let (sender, connection) = handshake.await.map_err(|source| http_error(server, source))?;
        let (sender, connection) = Guarded::new(sender, Box::pin(connection));
        // The connection's task ends by itself when the last sender, kept by the client and by requests, is gone.
        let url = server.url.clone();
        let task = tokio::spawn(async move {
            if let Err(err) = io.driving(executor.driving(connection)).await {
                tracing::debug!(server = url, %err, "the connection to the API server ended");
            }
        });
        Ok(Connection { sender, task: task.abort_handle(), server: server.clone(), version: choice.version, received })
    })
}

pub(crate) async fn dial(
    host: &str,
    port: u16,
    tls: Arc<ClientConfig>,
    timeout: Duration,
) -> std::io::Result<TlsStream<TcpStream>> {
    let name = match host.parse::<IpAddr>() {
        Ok(ip) => ServerName::IpAddress(ip.into()),
        Err(_) => ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?,
    };
    dial_named(name, (host, port), tls, timeout).await
}

/// Dials a server whose certificate must have `name`.
pub(crate) async fn dial_named(
    name: ServerName<'static>,
    (host, port): (&str, u16),
    tls: Arc<ClientConfig>,
    timeout: Duration,
) -> std::io::Result<TlsStream<TcpStream>> {
    let attempt = |proxy: Option<&'static Proxy>| -> BoxFuture<'_, std::io::Result<TlsStream<TcpStream>>> {
        let tcp = proxy.map_or_else(|| dhow_outbound::connect(host, port), |proxy| proxy.tunnel(host, port));
        let tls = TlsConnector::from(tls.clone());
        let name = name.clone();
        let connect = async move { tls.connect(name, tcp.await?).await };
        Box::pin(async move { tokio::time::timeout(timeout, connect).await.map_err(|_| std::io::ErrorKind::TimedOut)? })
    };
    let Some(proxy) = Proxies::system().for_host(true, host, port) else { return attempt(None).await };
    let raced = prefer(attempt(None), DIRECT_HEAD_START, attempt(Some(proxy))).await;
    raced.map_err(|(direct, proxied)| match (direct.kind(), proxied.kind()) {
        // Callers inspect errors of TLS.
        (_, std::io::ErrorKind::InvalidData) => proxied,
        (std::io::ErrorKind::InvalidData, _) => direct,
        (kind, _) => std::io::Error::new(kind, format!("{direct}; through HTTPS_PROXY: {proxied}")),
    })
}

/// Fetches `path` from a server whose CA is not known yet; the caller must check what it gets. Sends no secret.
pub async fn bootstrap_get(server: &str, path: &str) -> Result<Bytes, ClientError> {
    let response = unverified_get(server, path).await?;
    match response.status().as_u16() {
        200 => Ok(response.into_body()),
        status => Err(refusal(status, response.body())),
    }
}

/// Reads a server's clock without verifying its certificate, which fails when the two clocks are far apart.
pub async fn unverified_time(server: &str) -> Option<Time> {
    date_of(unverified_get(server, "/livez").await.ok()?.headers())
}

fn unverified_get<'a>(server: &'a str, path: &'a str) -> BoxFuture<'a, Result<http::Response<Bytes>, ClientError>> {
    Box::pin(async move {
        let bad = || ClientError::Address(server.to_owned());
        let uri: Uri = server.parse().map_err(|_| bad())?;
        let (Some("https"), Some(host), Some(authority)) = (uri.scheme_str(), uri.host(), uri.authority()) else {
            return Err(bad());
        };
        let tls = Arc::new(dhow_pki::pinned_client_config(&["http/1.1"])?);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let stream = dial(host, uri.port_u16().unwrap_or(443), tls, CONNECT_TIMEOUT)
            .await
            .map_err(|source| ClientError::Connect { server: server.to_owned(), source })?;
        let request = Request::get(path).header(header::HOST, authority.as_str()).body(Full::new(Bytes::new()))?;
        dhow_http::exchange(stream, request, UNVERIFIED_BYTES_MAX).await.map_err(|error| match error {
            dhow_http::Error::Http(source) => ClientError::Http { server: server.to_owned(), source },
            error => ClientError::Body { server: server.to_owned(), what: error.to_string() },
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_spreads_delays_over_their_second_half() {
        let delays: std::collections::BTreeSet<_> = (0..200).map(|_| jitter(Duration::from_secs(10))).collect();
        assert!(delays.len() > 50, "{delays:?}");
        assert!(delays.iter().all(|delay| (5_000..=10_000).contains(&delay.as_millis())), "{delays:?}");
    }
}
