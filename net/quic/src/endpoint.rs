//! A QUIC endpoint: one UDP port that both dials and accepts.

use crate::connection::Connection;
use crate::error::QuicError;
use crate::host_socket::HostSocket;
use crate::relay::detours::Detour;
use crate::relay::packet::NodeAddr;
use crate::relay::socket::Socket;
use crate::runtime::{BatchingRuntime, with_driver};
use crate::site_peers::SitePeers;
use crate::tls::Tls;
use crate::tunnel::Tunnel;
use crate::unread::{Readers, STREAM_WINDOW};
use dhow_tasks::{BoxFuture, boxed};
use parking_lot::RwLock;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{
    AckFrequencyConfig, AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, EndpointConfig, IdleTimeout,
    MtuDiscoveryConfig, TransportConfig, VarInt,
};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};

/// A link that says nothing for so long is dead.
const IDLE: Duration = Duration::from_secs(30);
/// How often a quiet link says something: several times within [`IDLE`], and often enough for NATs.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The longest silence that a quiet link may ask for.
const QUIET_IDLE_MAX: Duration = Duration::from_secs(1200);
/// Time between searches for a larger packet size on a quiet link. Each sends several full packets that get lost.
const QUIET_MTU_SEARCH: Duration = Duration::from_secs(86_400);
/// Streams that a peer may have open at first. quinn sets memory aside for each, so that a link begins small and
/// [`Connection`] raises the limit as it is needed.
pub(crate) const STREAMS_START: u32 = 256;
/// Limit for bytes on their way out that the peer has not acknowledged, over all streams of a link.
const SEND_WINDOW: u64 = 8 * 1024 * 1024;
/// Limit for datagrams that wait to leave, per link. Beyond it the oldest are lost.
pub(crate) const DATAGRAM_BYTES: usize = 1024 * 1024;
/// The largest packet that is tried: larger ones than Ethernet's are found on loopback and on networks with jumbo frames,
/// and cost the same work as small ones. quinn hands the kernel up to ten packets at once, which may not take 64 KiB.
const PACKET_BYTES_MAX: u16 = 6_500;
/// The kernel's buffers for the port; it gives less if its own limit is lower.
const SOCKET_BYTES: usize = 4 * 1024 * 1024;
/// How many packets a peer may receive before it says so at once, and how long it may wait with it otherwise: an answer is
/// mostly on its way by then and carries it. quinn's own are every second one and 25 ms.
const UNCONFIRMED_MAX: u32 = 10;
const CONFIRMED_WITHIN: Duration = Duration::from_millis(1);
/// A control node that says nothing for so long is given up: a new leader is there by then, and a fresh link tells more
/// than a dead one. How often a quiet link says something is a quarter of it.
const CONTROL_IDLE: Duration = Duration::from_secs(4);
/// How long the last words to the peers may take. They leave with the next turn of each connection's task, and nobody
/// answers them: to wait longer would be to wait for nothing.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(50);
/// Handshakes under way. From half of it on a caller must first show that its address is real; beyond it, it is
/// refused.
const HANDSHAKES_MAX: usize = 256;
/// How long a handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// Made connections that wait to be accepted; more wait in their handshakes.
const ACCEPTED_MAX: usize = 64;

/// The keep-alives and the idle timeout of a dialed connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    Usual,
    /// No keep-alives; see [`Endpoint::connect_quiet`].
    Quiet(Duration),
    /// Between control nodes, which must not forward to a lost one for long.
    Forwarding,
}

impl Timing {
    fn transport(self) -> TransportConfig {
        match self {
            Timing::Usual => transport(IDLE, KEEP_ALIVE),
            Timing::Quiet(idle) => quiet_transport(idle.clamp(IDLE, QUIET_IDLE_MAX)),
            Timing::Forwarding => transport(2 * CONTROL_IDLE, CONTROL_IDLE / 2),
        }
    }
}

/// One UDP port with an identity. Cheap to clone; [`Endpoint::close`] ends it for all.
#[derive(Clone)]
pub struct Endpoint(Arc<Inner>);

struct Inner {
    endpoint: quinn::Endpoint,
    /// The port, and the address that goes with it: exchanged when the machine gets another one.
    port: RwLock<(SocketAddr, Arc<Socket>)>,
    /// With what it dials: exchanged when the certificate is renewed.
    client: RwLock<Arc<QuicClientConfig>>,
    site_peers: SitePeers,
    /// The only local address at which peers may call, if there is one.
    address: watch::Sender<Option<IpAddr>>,
    /// The settings of accepted connections.
    accepting: Arc<TransportConfig>,
    accepted: Mutex<mpsc::Receiver<Connection>>,
    foreign_peers: watch::Receiver<u64>,
    readers: Readers,
    acceptor: JoinHandle<()>,
    sweeper: JoinHandle<()>,
}

impl Endpoint {
    /// Opens the port, for both families if the address is `::`. Call it inside a tokio runtime.
    pub fn bind(addr: SocketAddr, tls: &Tls) -> Result<Endpoint, QuicError> {
        let socket = bind(addr).map_err(|error| QuicError::Bind { addr, reason: error.to_string() })?;
        let here = Handle::current();
        Endpoint::open(socket, tls, transport(IDLE, KEEP_ALIVE), move |_| here.clone())
    }

    /// Takes a port that is open already. Call it inside a tokio runtime, which receives the packets; a connection that
    /// is dialled lives in the runtime of whoever dials, and that of a caller in the one that `place` names for its
    /// address. Callers choose the idle timeout and send the keep-alives, so that their links can be quiet.
    pub fn on(
        socket: UdpSocket,
        tls: &Tls,
        place: impl Fn(SocketAddr) -> Handle + Send + 'static,
    ) -> Result<Endpoint, QuicError> {
        Endpoint::open(socket, tls, quiet_transport(QUIET_IDLE_MAX), place)
    }

    fn open(
        socket: UdpSocket,
        tls: &Tls,
        accepting: TransportConfig,
        place: impl Fn(SocketAddr) -> Handle + Send + 'static,
    ) -> Result<Endpoint, QuicError> {
        let accepting = Arc::new(accepting);
        let site_peers = SitePeers::default();
        let server = server_config(tls, &site_peers, &accepting)?;
        let client = RwLock::new(Arc::new(tls.client(&site_peers)?));
        let config = endpoint_config(tls);
        let addr = socket.local_addr().unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)));
        let open = || -> io::Result<(quinn::Endpoint, Arc<Socket>)> {
            let socket = Arc::new(Socket::new(host_socket(socket)?)?);
            let server = Some(server);
            let runtime = Arc::new(BatchingRuntime);
            let (endpoint, driver) =
                with_driver(|| quinn::Endpoint::new_with_abstract_socket(config, server, socket.clone(), runtime));
            driver.inspect(|driver| driver.share());
            Ok((endpoint?, socket))
        };
        let (endpoint, socket) = open().map_err(|error| QuicError::Bind { addr, reason: error.to_string() })?;
        #[expect(clippy::disallowed_methods, reason = "only authenticated nodes get in, and each is handed to a task")]
        let (sender, accepted) = mpsc::channel(ACCEPTED_MAX);
        let (count, foreign_peers) = watch::channel(0);
        let readers = Readers::default();
        let callers = Callers { accepted: sender, foreign_peers: count, readers: readers.clone() };
        let address = watch::Sender::new(None);
        let acceptor = tokio::spawn(boxed(accept(endpoint.clone(), address.subscribe(), place, callers)));
        let sweeper = tokio::spawn(boxed(readers.clone().watch()));
        let accepted = Mutex::new(accepted);
        let port = RwLock::new((addr, socket));
        let inner = Inner {
            endpoint,
            port,
            client,
            site_peers,
            address,
            accepting,
            accepted,
            foreign_peers,
            readers,
            acceptor,
            sweeper,
        };
        Ok(Endpoint(Arc::new(inner)))
    }

    /// Goes on at another address of the machine, and gives it with the port. Links that were dialled here go along;
    /// peers that have dialled this endpoint dial it anew. Call it inside a tokio runtime.
    #[expect(clippy::disallowed_methods, reason = "the agent reserves the port of QUIC in its table of claims")]
    pub fn move_to(&self, ip: IpAddr) -> Result<SocketAddr, QuicError> {
        let addr = SocketAddr::new(ip, self.local_addr().port());
        let move_to = || -> io::Result<SocketAddr> {
            // Another program may have the port there.
            let socket = UdpSocket::bind(addr).or_else(|_| UdpSocket::bind(SocketAddr::new(ip, 0)))?;
            let addr = socket.local_addr()?;
            let socket = Arc::new(self.socket().moved_to(host_socket(socket)?)?);
            self.0.endpoint.rebind_abstract(socket.clone())?;
            *self.0.port.write() = (addr, socket);
            Ok(addr)
        };
        let addr = move_to().map_err(|error| QuicError::Bind { addr, reason: error.to_string() })?;
        self.socket().direct().moved();
        Ok(addr)
    }

    /// Sets the address of an endpoint that is bound to all. It ignores calls to the others, while the connections that it
    /// dials follow the machine's routes.
    pub fn set_address(&self, ip: IpAddr) {
        self.0.address.send_replace(Some(ip.to_canonical()));
        self.0.port.write().0.set_ip(ip);
        self.socket().direct().moved();
    }

    /// Shows another certificate from now on. Connections that exist go on with the old one.
    pub fn renew(&self, tls: &Tls) -> Result<(), QuicError> {
        let server = server_config(tls, self.site_peers(), &self.0.accepting)?;
        let client = Arc::new(tls.client(self.site_peers())?);
        self.0.endpoint.set_server_config(Some(server));
        *self.0.client.write() = client;
        Ok(())
    }

    pub(crate) fn site_peers(&self) -> &SitePeers {
        &self.0.site_peers
    }

    /// The address, with the port that was found.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.port.read().0
    }

    /// Connects to the peer at `addr`, whose certificate must be good for `server_name`.
    pub fn connect<'a>(
        &'a self,
        addr: SocketAddr,
        server_name: &'a str,
    ) -> BoxFuture<'a, Result<Connection, QuicError>> {
        Box::pin(self.dial(addr, server_name, Timing::Usual.transport()))
    }

    /// Connects to a control node without keep-alives: the caller sends [`Heartbeat`](crate::Heartbeat)s. The link ends
    /// after a silence of `idle`, but not sooner than other links.
    pub fn connect_quiet<'a>(
        &'a self,
        addr: SocketAddr,
        server_name: &'a str,
        idle: Duration,
    ) -> BoxFuture<'a, Result<Connection, QuicError>> {
        Box::pin(self.dial(addr, server_name, Timing::Quiet(idle).transport()))
    }

    /// Connects over a stream whose other end, at `peer`, is given to [`Endpoint::serve_tunnel`].
    pub async fn connect_through(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
        peer: SocketAddr,
        server_name: &str,
        timing: Timing,
    ) -> Result<(Connection, Tunnel), QuicError> {
        let entry = self.socket().tunnels().add(peer);
        let mut task = JoinSet::new();
        let addr = entry.addr;
        task.spawn(boxed(entry.carry(stream)));
        let dialed = tokio::select! {
            biased;
            dialed = self.dial(addr, server_name, timing.transport()) => dialed,
            _ended = task.join_next() => Err(QuicError::Connect { addr, reason: "the tunnel was closed".to_owned() }),
        };
        let connection = dialed.map_err(|error| match error {
            QuicError::Connect { reason, .. } => QuicError::Connect { addr: peer, reason },
            other => other,
        })?;
        self.socket().tunnels().attach(&connection);
        Ok((connection, Tunnel { _task: task }))
    }

    /// Carries one connection from `peer` over a stream, until either ends. [`Endpoint::accept`] returns the connection.
    pub async fn serve_tunnel(&self, stream: impl AsyncRead + AsyncWrite, peer: SocketAddr) {
        self.socket().tunnels().add(peer).carry(stream).await;
    }

    /// Connects to a node by way of the control nodes that both have a link to.
    pub async fn connect_relayed(&self, node: &str) -> Result<Connection, QuicError> {
        if !self.socket().detours().any() {
            return Err(QuicError::Lost("no control node is connected to act as a relay".to_owned()));
        }
        let addr = NodeAddr::of(node);
        // A link that is there already has a path that fails.
        self.socket().direct().leave(addr);
        self.connect(addr.addr(), node).await
    }

    /// Makes a link to a control node a way to other nodes, for as long as the answer lives.
    pub(crate) fn detour(&self, link: &Connection) -> Detour {
        Detour::new(&self.socket(), link.clone())
    }

    pub(crate) fn socket(&self) -> Arc<Socket> {
        self.0.port.read().1.clone()
    }

    /// As [`Endpoint::connect`], from control node to control node: a peer that has gone silent is given up sooner.
    pub fn connect_control<'a>(
        &'a self,
        addr: SocketAddr,
        server_name: &'a str,
    ) -> BoxFuture<'a, Result<Connection, QuicError>> {
        Box::pin(self.dial(addr, server_name, transport(CONTROL_IDLE, CONTROL_IDLE / 4)))
    }

    async fn dial(
        &self,
        addr: SocketAddr,
        server_name: &str,
        transport: TransportConfig,
    ) -> Result<Connection, QuicError> {
        let failed = |error: &dyn std::fmt::Display| QuicError::Connect { addr, reason: error.to_string() };
        let crypto = self.0.client.read().clone();
        let mut config = quinn::ClientConfig::new(crypto);
        config.transport_config(Arc::new(transport));
        let (connecting, driver) = with_driver(|| self.0.endpoint.connect_with(config, addr, server_name));
        let connecting = connecting.map_err(|error| failed(&error))?;
        match tokio::time::timeout(HANDSHAKE, connecting).await {
            Err(_) => Err(QuicError::TimedOut),
            Ok(made) => Connection::new(made.map_err(|error| failed(&error))?, driver, self.0.readers.clone()),
        }
    }

    /// The next connection whose certificate is good; `None` once the endpoint is closed. Cancel-safe.
    pub async fn accept(&self) -> Option<Connection> {
        self.0.accepted.lock().await.recv().await.inspect(|connection| self.socket().tunnels().attach(connection))
    }

    /// Returns the number of callers so far that trust a different CA, and so belong to another cluster.
    pub fn foreign_peers(&self) -> watch::Receiver<u64> {
        self.0.foreign_peers.clone()
    }

    /// Ends all connections and accepts none any more.
    pub fn close(&self) {
        self.0.endpoint.close(VarInt::from_u32(0), b"closed");
    }

    /// After [`Endpoint::close`]: waits until the peers have been told; not at all if there are none.
    pub async fn drained(&self) {
        if tokio::time::timeout(DRAIN_TIMEOUT, self.0.endpoint.wait_idle()).await.is_err() {
            tracing::trace!("timed out waiting for connections to close");
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close_all();
    }
}

impl Inner {
    fn close_all(&self) {
        self.endpoint.close(VarInt::from_u32(0), b"closed");
        self.acceptor.abort();
        self.sweeper.abort();
    }
}

#[expect(clippy::disallowed_methods, reason = "the agent reserves the port of QUIC in its table of claims")]
fn bind(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(addr), socket2::Type::DGRAM, None)?;
    if addr.is_ipv6() {
        // The default depends on the machine's settings.
        socket.set_only_v6(false)?;
    }
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

/// The host's socket as quinn uses it.
fn host_socket(socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    let options = socket2::SockRef::from(&socket);
    options.set_recv_buffer_size(SOCKET_BYTES)?;
    options.set_send_buffer_size(SOCKET_BYTES)?;
    Ok(HostSocket::new(socket)?)
}

/// What lets an endpoint that has come back on its old port tell its peers that their links are dead: the same reset
/// tokens follow from the same identity, though nothing was stored. Without it, peers would wait for [`IDLE`].
fn endpoint_config(tls: &Tls) -> EndpointConfig {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, tls.key_pem.as_bytes());
    let reset_key = hmac::sign(&secret, b"dhow quic stateless reset");
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, reset_key.as_ref())));
    config.max_udp_payload_size(PACKET_BYTES_MAX).expect("the value exceeds QUIC's minimum");
    config.cid_generator(|| Box::new(RandomIds(SystemRandom::new())));
    config
}

/// Connection IDs that any endpoint takes for possible. quinn's own carry a mark of the endpoint's life, and packets
/// for a former life would be dropped in silence.
struct RandomIds(SystemRandom);

/// Enough for no two of a node's links to meet.
const ID_BYTES: usize = 8;

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = [0; ID_BYTES];
        self.0.fill(&mut id).expect("the system's random source is available");
        ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

fn server_config(
    tls: &Tls,
    peers: &SitePeers,
    transport: &Arc<TransportConfig>,
) -> Result<quinn::ServerConfig, QuicError> {
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(tls.server(peers)?));
    server.transport_config(transport.clone());
    Ok(server)
}

/// Returns the settings of a side that sends nothing on its own.
fn quiet_transport(idle: Duration) -> TransportConfig {
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(PACKET_BYTES_MAX).interval(QUIET_MTU_SEARCH);
    let mut transport = transport(idle, KEEP_ALIVE);
    transport.keep_alive_interval(None).mtu_discovery_config(Some(discovery));
    transport
}

/// The shorter of both sides' `idle` counts.
fn transport(idle: Duration, keep_alive: Duration) -> TransportConfig {
    let mut transport = TransportConfig::default();
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(PACKET_BYTES_MAX);
    let mut confirmations = AckFrequencyConfig::default();
    confirmations.ack_eliciting_threshold(UNCONFIRMED_MAX.into()).max_ack_delay(Some(CONFIRMED_WITHIN));
    transport
        .max_idle_timeout(Some(IdleTimeout::try_from(idle).expect("minutes are a valid timeout")))
        .keep_alive_interval(Some(keep_alive))
        .max_concurrent_bidi_streams(STREAMS_START.into())
        .max_concurrent_uni_streams(0u32.into())
        .stream_receive_window(STREAM_WINDOW.into())
        // No limit for the link as a whole: a few stalled readers would stop all its streams (see `unread`).
        .receive_window(VarInt::MAX)
        .send_window(SEND_WINDOW)
        .datagram_send_buffer_size(DATAGRAM_BYTES)
        .mtu_discovery_config(Some(discovery))
        .ack_frequency_config(Some(confirmations));
    transport
}

/// Where accepted connections go.
#[derive(Clone)]
struct Callers {
    accepted: mpsc::Sender<Connection>,
    foreign_peers: watch::Sender<u64>,
    readers: Readers,
}

/// The task that carries handshakes out, many at once, so that a slow one holds up nobody. Ends when the endpoint is
/// closed; aborted with it.
async fn accept(
    endpoint: quinn::Endpoint,
    address: watch::Receiver<Option<IpAddr>>,
    place: impl Fn(SocketAddr) -> Handle,
    callers: Callers,
) {
    let mut handshakes = JoinSet::new();
    loop {
        tokio::select! {
            incoming = endpoint.accept() => {
                let Some(incoming) = incoming else { break };
                let many = handshakes.len();
                let own = *address.borrow();
                if own.zip(incoming.local_ip()).is_some_and(|(own, called)| own != called.to_canonical()) {
                    incoming.ignore();
                } else if many >= HANDSHAKES_MAX {
                    incoming.refuse();
                } else if many >= HANDSHAKES_MAX / 2 && incoming.may_retry() {
                    if let Err(error) = incoming.retry() {
                        tracing::debug!(%error, "sending a Retry packet for address validation failed");
                    }
                } else {
                    let runtime = place(incoming.remote_address());
                    handshakes.spawn_on(handshake(incoming, callers.clone()), &runtime);
                }
            }
            Some(_) = handshakes.join_next(), if !handshakes.is_empty() => {}
        }
    }
}

async fn handshake(incoming: quinn::Incoming, callers: Callers) {
    let Callers { accepted, foreign_peers, readers } = callers;
    let from = incoming.remote_address();
    let (connecting, driver) = with_driver(|| incoming.accept());
    let made = match tokio::time::timeout(HANDSHAKE, async { connecting?.await }).await {
        Ok(Err(error)) if is_strange(&error) => {
            foreign_peers.send_modify(|count| *count += 1);
            // They call again and again; the owner of the endpoint says it once, in words.
            return tracing::debug!(%from, %error, "rejected a connection from another cluster");
        }
        Ok(made) => made
            .map_err(|error| QuicError::Lost(error.to_string()))
            .and_then(|made| Connection::new(made, driver, readers)),
        Err(_) => Err(QuicError::TimedOut),
    };
    match made {
        Ok(connection) => {
            // Nobody to take it: the endpoint is going.
            if accepted.send(connection).await.is_err() {
                tracing::debug!(%from, "connection arrived during shutdown");
            }
        }
        Err(error) => tracing::warn!(%from, %error, "rejected a connection"),
    }
}

/// The alerts of TLS for a certificate of a CA that is not believed: another name, or the same with another key.
const OTHER_CA_ALERTS: [u8; 2] = [48, 51];

/// Whether either side did not believe the other's CA.
fn is_strange(error: &quinn::ConnectionError) -> bool {
    let code = match error {
        quinn::ConnectionError::TransportError(error) => error.code,
        quinn::ConnectionError::ConnectionClosed(close) => close.error_code,
        _ => return false,
    };
    OTHER_CA_ALERTS.into_iter().any(|alert| code == quinn::TransportErrorCode::crypto(alert))
}
