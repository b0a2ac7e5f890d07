//! Routes of whole connections: plain TCP, and TLS that the Service or the node terminates.

use crate::downstream::client::ClientOrigin;
use crate::errors::ProxyError;
use crate::proxy::Routing;
use crate::request::answer::{NO_SERVICE, NO_SHARE};
use crate::tls::backend_tls::Connector;
use dhow_health::proxy::ProxyFault;
use dhow_routes::Rule;
use dhow_switch::{RelayedClient, ServiceWatch, Stream, close_on_drop, reset_on_drop, splice};
use rustls::server::Acceptor;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;

/// The first message of a client of TLS: it fits into one record, as a rule into one packet.
const HELLO_BYTES_MAX: usize = 16 << 10;
/// How often it is looked whether the rest of it has come.
const LOOK_AGAIN: Duration = Duration::from_millis(5);
/// How long an endpoint may take to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The host that a client of TLS wants to speak to. What it says stays to be read.
pub(crate) async fn server_name(socket: &TcpStream) -> io::Result<String> {
    let mut hello = vec![0; HELLO_BYTES_MAX];
    let mut seen = 0;
    loop {
        let length = socket.peek(&mut hello).await?;
        if length == 0 || length == HELLO_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        if length == seen {
            sleep(LOOK_AGAIN).await;
            continue;
        }
        seen = length;
        let mut acceptor = Acceptor::default();
        acceptor.read_tls(&mut &hello[..length])?;
        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok(accepted.client_hello().server_name().unwrap_or("").to_ascii_lowercase()),
            Ok(None) => {}
            Err((error, _)) => return Err(io::Error::other(error)),
        }
    }
}

/// A client's connection, before or after TLS is terminated.
pub(crate) trait Inbound: AsyncRead + AsyncWrite + Send + Unpin {
    fn socket(&self) -> &TcpStream;
}

impl Inbound for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Inbound for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// The rule for a whole connection.
pub(crate) struct Route {
    routing: Arc<Routing>,
    pub(crate) rule: Arc<Rule>,
}

impl Route {
    pub(crate) fn find(arrival: &ClientOrigin, host: &str) -> Option<Self> {
        let routing = arrival.routing.borrow().clone();
        let rule = routing.routes.table.listeners.get(&arrival.port)?.find_stream(host)?.clone();
        Some(Self { routing, rule })
    }

    /// Carries a connection to an endpoint.
    pub(crate) async fn pass_on(self, arrival: &ClientOrigin, client: impl Inbound) {
        // A client that is turned away, or cut off later, must not take it for an orderly end.
        reset_on_drop(client.socket());
        if arrival.place.as_ref().is_some_and(|place| !place.enter(&self.rule.origin.namespace)) {
            return self.count_reset(arrival, None, NO_SHARE);
        }
        let draw = (arrival.switch.rng().next_u64() >> 32) as u32;
        let Some(at) = self.rule.choose(&http::HeaderMap::new(), draw).map(|backend| backend.upstream) else {
            return self.count_reset(arrival, None, NO_SERVICE);
        };
        let Some((stream, tls)) = self.connect(arrival, at).await else {
            self.count_reset(arrival, Some(at), ProxyFault::Unreachable.label());
            return tracing::debug!(route = %self.rule.origin, "no endpoint accepted the connection");
        };
        let service = &self.routing.routes.table.upstreams[at].service;
        let count_passed =
            || self.routing.shared.errors.count_passed(&self.rule.origin, service, || arrival.switch.now());
        let mut client = RelayedClient::new(&arrival.switch, client, Inbound::socket);
        let carried = match tls {
            None => {
                count_passed();
                splice(stream, &mut client).await
            }
            Some(tls) => match timeout(CONNECT_MAX, tls.connect(stream, "", &[])).await {
                Ok(Ok(mut stream)) => {
                    count_passed();
                    copy_bidirectional(&mut stream, &mut client).await.map(drop)
                }
                failed => {
                    self.count_reset(arrival, Some(at), "the TLS handshake with the endpoint failed");
                    failed.map_err(io::Error::from).and_then(|handshake| handshake.map(drop))
                }
            },
        };
        match carried {
            Ok(()) => close_on_drop(client.socket()),
            Err(error) => tracing::trace!(%error, client = %arrival.addr, "connection failed"),
        }
    }

    fn count_reset(&self, arrival: &ClientOrigin, upstream: Option<usize>, reason: &'static str) {
        let service = upstream.map(|at| self.routing.routes.table.upstreams[at].service.clone());
        let error = ProxyError { route: Some(self.rule.origin.clone()), service, status: None, reason: reason.into() };
        self.routing.shared.errors.count(error, arrival.switch.now());
    }

    /// Connects to an endpoint, and returns the TLS settings that it needs.
    async fn connect(&self, arrival: &ClientOrigin, at: usize) -> Option<(Stream, Option<Arc<Connector>>)> {
        let mut upstream = self.routing.upstreams[at].clone();
        let mut tried = Vec::<SocketAddr>::new();
        let mut vigil = ServiceWatch::default();
        loop {
            let Some(chosen) = upstream.choose(&arrival.switch, arrival.addr.ip(), None, &tried) else {
                let woken = self.routing.wake(&arrival.switch, arrival.routing.clone(), at, &upstream, &mut vigil);
                (upstream, tried) = (woken.await?, Vec::new());
                continue;
            };
            let addr = chosen.peer.addr();
            let dial = async {
                chosen.peer.check_namespace(&arrival.switch).await?;
                arrival.switch.dial_for_client(addr).await
            };
            if let Ok(Ok(stream)) = timeout(CONNECT_MAX, dial).await {
                arrival.switch.count_stream(&stream, &chosen.peer.namespace);
                arrival.switch.note_connection(&upstream.backends, addr);
                return Some((stream, chosen.peer.tls.clone()));
            }
            arrival.switch.note_refusal(&upstream.backends, addr);
            tried.push(addr);
        }
    }
}
