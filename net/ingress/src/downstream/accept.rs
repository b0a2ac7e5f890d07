//! Accepts connections on one host socket.

use crate::downstream::balancer;
use crate::downstream::client::{ClientOrigin, ClientProtocol, Via, serve_connection};
use crate::downstream::connections::Place;
use crate::downstream::stream;
use crate::proxy::Routing;
use crate::request::mirror::Copies;
use crate::settings::is_within;
use crate::tls::handshake::{HTTP_ALPN, Handshakes, Session};
use dhow_routes::Frontend;
use dhow_spans::Tracer;
use dhow_switch::{HostListener, Switch};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;

/// How long a failing accept (no descriptors left) rests.
const ACCEPT_REST: Duration = Duration::from_millis(50);
/// How long a client may take to agree on keys.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The time in which an open connection may begin one more request when the node restarts. A client that is in its
/// handshake, or is just sending a request, would not repeat it.
const LAST_REQUEST_MAX: Duration = Duration::from_millis(250);

/// A socket, and what its connections need.
pub(crate) struct Acceptor {
    pub(crate) listener: HostListener,
    pub(crate) switch: Switch,
    pub(crate) routing: watch::Receiver<Arc<Routing>>,
    /// Changes once `routing` has the routes of this socket, on which connections may already wait.
    pub(crate) routed: watch::Receiver<()>,
    /// The port that the routes speak of.
    pub(crate) port: Frontend,
    /// The port that it is.
    pub(crate) real_port: u16,
    /// For when the routes ask for TLS here: that can change.
    pub(crate) tls: Arc<Handshakes>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) spans: Tracer,
    /// Clients are to finish and go.
    pub(crate) leaves: watch::Receiver<bool>,
    /// Dropped when the socket is closed; its clients may take longer.
    pub(crate) closed: mpsc::Sender<Infallible>,
}

impl Acceptor {
    /// Accepts until clients are to go, and waits until they have gone.
    pub(crate) async fn keep(mut self) {
        let mut clients = JoinSet::new();
        let leave = watch::Sender::new(false);
        let mut ended = pin!(ended(self.switch.clone(), self.leaves.clone()));
        let mut is_routed = false;
        loop {
            while clients.try_join_next().is_some() {}
            let accepted = tokio::select! {
                accepted = self.listener.accept(), if is_routed => accepted,
                _ = self.routed.changed(), if !is_routed => {
                    is_routed = true;
                    continue;
                }
                () = &mut ended => break,
            };
            match accepted {
                Ok((socket, addr)) => {
                    let Some(arrival) = self.arrival(&socket, addr) else { continue };
                    clients.spawn(welcome(arrival, socket, self.tls.clone(), leave.subscribe()));
                }
                Err(error) => {
                    self.switch.duties().note_failure("accepting connections on an Ingress port", error);
                    sleep(ACCEPT_REST).await;
                }
            }
        }
        leave.send_replace(true);
        drop(self.listener);
        drop(self.closed);
        while clients.join_next().await.is_some() {}
    }

    /// `None` if the port is open only for other addresses than the one that the client has called, or if the client
    /// has too many connections.
    fn arrival(&self, socket: &TcpStream, addr: SocketAddr) -> Option<ClientOrigin> {
        let (port, is_tls) = {
            let routing = self.routing.borrow();
            let listeners = &routing.routes.table.listeners;
            // A socket on all addresses also serves the dedicated ones, which sort last.
            let has_dedicated = listeners.last_key_value().is_some_and(|(last, _)| last.address.is_some());
            let called = has_dedicated.then(|| socket.local_addr().ok()).flatten().map(|called| called.ip());
            let first = listeners.range(Frontend { address: called, ..Frontend::tcp(0) }..).next();
            let address = called.filter(|_| first.is_some_and(|(first, _)| first.address == called));
            let port = Frontend { address: address.or(self.port.address), ..self.port };
            (port, listeners.get(&port)?.is_tls)
        };
        Some(ClientOrigin {
            switch: self.switch.clone(),
            routing: self.routing.clone(),
            addr,
            port,
            place: Some(admit(&self.switch, &self.routing, addr)?),
            via: Via::Plain,
            real_port: self.real_port,
            balancer_port: None,
            is_tls,
            copies: self.copies.clone(),
            spans: self.spans.clone(),
        })
    }
}

/// Waits until the socket's clients are to go.
async fn ended(switch: Switch, mut leaves: watch::Receiver<bool>) {
    let handed_over = async {
        switch.handing_over().await;
        sleep(LAST_REQUEST_MAX).await;
    };
    tokio::select! {
        _ = leaves.wait_for(|leaves| *leaves) => {}
        () = handed_over => {}
    }
}

fn admit(switch: &Switch, routing: &watch::Receiver<Arc<Routing>>, addr: SocketAddr) -> Option<Arc<Place>> {
    let is_node = switch.is_node_address(addr.ip());
    let shared = &routing.borrow().shared;
    shared.connections.admit(&shared.settings, addr, is_node)
}

async fn welcome(
    mut arrival: ClientOrigin,
    mut socket: TcpStream,
    tls: Arc<Handshakes>,
    leaves: watch::Receiver<bool>,
) {
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "setting TCP_NODELAY failed");
    }
    // A client that has vanished must not hold its connection for ever.
    dhow_outbound::keep_alive(&socket);
    if is_within(&arrival.routing.borrow().shared.settings.proxy_protocol, arrival.addr.ip()) {
        match timeout(HANDSHAKE_MAX, balancer::read_header(&mut socket)).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(Some((addr, port))) => {
                let Some(place) = admit(&arrival.switch, &arrival.routing, addr) else { return };
                (arrival.addr, arrival.balancer_port, arrival.place) = (addr, Some(port), Some(place));
            }
            Ok(None) => {}
            Err(error) => return tracing::debug!(%error, client = %arrival.addr, "reading a PROXY header failed"),
        }
    }
    if let Some(place) = &arrival.place {
        place.count_buffers(&arrival.switch, &socket);
    }
    let (is_raw, is_passthrough, has_streams) = {
        let routing = arrival.routing.borrow();
        let listener = routing.routes.table.listeners.get(&arrival.port);
        listener.map(|listener| (listener.is_raw, listener.is_passthrough, listener.has_streams())).unwrap_or_default()
    };
    if is_raw {
        if let Some(route) = stream::Route::find(&arrival, "") {
            route.pass_on(&arrival, socket).await;
        }
        return;
    }
    if !arrival.is_tls {
        return serve_connection(arrival, socket, None, leaves).await;
    }
    if is_passthrough || has_streams {
        let Ok(Ok(host)) = timeout(HANDSHAKE_MAX, stream::server_name(&socket)).await else { return };
        match stream::Route::find(&arrival, &host) {
            Some(route) if route.rule.policy.terminates_tls => {
                let Some((stream, session)) = handshake(&tls, &arrival, socket, &[]).await else { return };
                let required = &route.rule.policy.client_check;
                if required.is_none() || *required == session.check {
                    route.pass_on(&arrival, stream).await;
                }
                return;
            }
            Some(route) => return route.pass_on(&arrival, socket).await,
            None if is_passthrough => return,
            None => {}
        }
    }
    let Some((stream, session)) = handshake(&tls, &arrival, socket, &HTTP_ALPN).await else { return };
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let speaks = if is_http2 { ClientProtocol::Http2 } else { ClientProtocol::Http1 };
    arrival.via = Via::Tls(Arc::new(session));
    serve_connection(arrival, stream, Some(speaks), leaves).await;
}

async fn handshake(
    tls: &Handshakes,
    arrival: &ClientOrigin,
    socket: TcpStream,
    alpn: &[&[u8]],
) -> Option<(TlsStream<TcpStream>, Session)> {
    let accepted = timeout(HANDSHAKE_MAX, tls.accept(arrival, socket, alpn)).await;
    let accepted = accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    accepted
        .inspect_err(|error| tracing::debug!(%error, client = %arrival.addr, "TLS handshake with a client failed"))
        .ok()
}
