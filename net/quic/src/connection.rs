//! A QUIC connection to one peer, and its streams.

use crate::driver::Driver;
use crate::endpoint::{DATAGRAM_BYTES, STREAMS_START};
use crate::error::QuicError;
use crate::header::{HEADER_BYTES_MAX, StreamHeader};
use crate::heartbeat::Heartbeat;
use crate::relay::packet::NodeAddr;
use crate::unread::{Reader, Readers};
use bytes::Bytes;
use dhow_pki::{KeyId, Subject, subject_of};
use quinn::{SendStream, VarInt};
use rustls_pki_types::CertificateDer;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::watch;

/// The most streams that a peer may have open. Beyond it, it waits.
const STREAMS_MAX: u32 = 65_536;
/// How long opening a stream may wait for the peer's permission.
const OPEN: Duration = Duration::from_secs(10);
/// How long the first bytes of a stream may take: they leave together with the stream itself.
const HEADER: Duration = Duration::from_secs(10);
/// Limit for datagrams of other nodes that wait for one link to take them: a tenth of a second of a slow line.
pub(crate) const UNSENT_BYTES_MAX: usize = 128 * 1024;
/// How soon a full link is looked at again. quinn tells when there is any place at all, which is too late.
const LOOK_AGAIN: Duration = Duration::from_millis(1);
/// Maximum bytes of one vectored write. They are copied before it is known how many flow control allows.
const JOINED_BYTES_MAX: usize = 64 * 1024;
/// A datagram that nobody reads: no other begins with this byte.
const PING: Bytes = Bytes::from_static(&[6]);
/// The code with which a stream is broken off. There is nothing to tell: the other side sees a reset.
pub(crate) const RESET: VarInt = VarInt::from_u32(1);

/// A link to a peer whose certificate has been verified. Cheap to clone; [`Connection::close`] ends it for all.
#[derive(Clone)]
pub struct Connection(Arc<Inner>);

struct Inner {
    connection: quinn::Connection,
    driver: Option<Arc<Driver>>,
    peer: String,
    organizations: Vec<String>,
    key: KeyId,
    readers: Readers,
    /// Streams that the peer has opened and that live still, and how many it may.
    accepted: Arc<AtomicU32>,
    allowed: AtomicU32,
    heartbeat: watch::Sender<Option<Heartbeat>>,
    tunnel_peer: OnceLock<SocketAddr>,
    /// Set by each use. A stream that is a use also holds a reference.
    used: Arc<AtomicBool>,
}

impl Connection {
    pub(crate) fn new(
        connection: quinn::Connection,
        driver: Option<Arc<Driver>>,
        readers: Readers,
    ) -> Result<Connection, QuicError> {
        let peer = connection
            .peer_identity()
            .and_then(|identity| identity.downcast::<Vec<CertificateDer<'static>>>().ok())
            .and_then(|chain| Some((subject_of(chain.first()?).ok()?, KeyId::of_certificate(chain.first()?).ok()?)))
            .filter(|(subject, _)| !subject.common_name.is_empty());
        let Some((Subject { common_name: peer, organizations }, key)) = peer else {
            connection.close(RESET, b"no name");
            return Err(QuicError::Identity("peer's certificate must have exactly one common name".to_owned()));
        };
        let allowed = AtomicU32::new(STREAMS_START);
        let (accepted, heartbeat) = Default::default();
        Ok(Connection(Arc::new(Inner {
            connection,
            driver,
            peer,
            organizations,
            key,
            readers,
            accepted,
            allowed,
            heartbeat,
            tunnel_peer: OnceLock::new(),
            used: Arc::default(),
        })))
    }

    /// The common name of the peer's verified certificate, `system:node:n1` for one.
    pub fn peer(&self) -> &str {
        &self.0.peer
    }

    /// Whether the peer's verified certificate names this organization.
    pub fn is_in(&self, organization: &str) -> bool {
        self.0.organizations.iter().any(|one| one == organization)
    }

    /// The description in the peer's verified certificate, if it has one.
    pub fn description(&self) -> Option<String> {
        let chain = self.0.connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        dhow_pki::description_of(chain.first()?)
    }

    /// The key in the peer's verified certificate.
    pub fn key(&self) -> &KeyId {
        &self.0.key
    }

    /// Returns true if its packets travel over TCP.
    pub fn is_tunneled(&self) -> bool {
        crate::tunnel::address(self.0.connection.remote_address()).is_some() || self.0.tunnel_peer.get().is_some()
    }

    pub(crate) fn set_tunnel_peer(&self, peer: SocketAddr) {
        self.0.tunnel_peer.get_or_init(|| peer);
    }

    pub(crate) fn note_use(&self) {
        self.0.used.store(true, Ordering::Relaxed);
    }

    /// Returns true if the link is in use, or was since the last call.
    pub(crate) fn take_use(&self) -> bool {
        self.0.used.swap(false, Ordering::Relaxed) || Arc::strong_count(&self.0.used) > 1
    }

    /// The address of the peer, or of the other end of the tunnel's socket.
    pub fn remote_addr(&self) -> SocketAddr {
        let mut addr = self.0.tunnel_peer.get().copied().unwrap_or_else(|| self.0.connection.remote_address());
        // A socket for both families shows IPv4 addresses as mapped ones.
        addr.set_ip(addr.ip().to_canonical());
        addr
    }

    /// Whether the peer runs on this machine.
    pub fn is_local(&self) -> bool {
        let ip = self.remote_addr().ip();
        ip.is_loopback() || self.0.connection.local_ip().is_some_and(|own| own.to_canonical() == ip)
    }

    /// Whether its packets pass a control node.
    pub fn is_relayed(&self) -> bool {
        NodeAddr::behind(self.remote_addr()).is_some()
    }

    /// Opens a stream and says what it carries.
    pub async fn open(&self, header: &StreamHeader) -> Result<BiStream, QuicError> {
        let opened = tokio::time::timeout(OPEN, self.0.connection.open_bi()).await;
        let (send, recv) = opened.map_err(|_| QuicError::TimedOut)?.map_err(lost)?;
        let recv = self.0.readers.add(recv);
        let driver = self.0.driver.clone();
        let mut stream = BiStream {
            send,
            recv,
            driver,
            is_of_pod: false,
            ended: false,
            _count: None,
            used: Some(self.0.used.clone()),
        };
        stream.classify(header);
        stream.write_all(&header.encode()).await.map_err(lost)?;
        Ok(stream)
    }

    /// The next stream that the peer opens, with its header. Streams with a bad header are reset and skipped. Not
    /// cancel-safe; who selects uses [`Connection::opened`].
    pub async fn accept(&self) -> Result<(StreamHeader, BiStream), QuicError> {
        loop {
            match self.opened().await?.header().await {
                Ok(accepted) => return Ok(accepted),
                Err(error) => tracing::debug!(peer = self.peer(), %error, "rejected a stream"),
            }
        }
    }

    /// The next stream that the peer opens, before its header has been read. Cancel-safe.
    pub async fn opened(&self) -> Result<Opened, QuicError> {
        let (send, recv) = self.0.connection.accept_bi().await.map_err(lost)?;
        let count = Count::new(&self.0.accepted);
        let live = self.0.accepted.load(Ordering::Relaxed);
        let allowed = self.0.allowed.load(Ordering::Relaxed);
        if live >= allowed / 4 * 3 && allowed < STREAMS_MAX {
            self.0.allowed.store(allowed * 2, Ordering::Relaxed);
            self.0.connection.set_max_concurrent_bi_streams((allowed * 2).into());
        }
        let recv = self.0.readers.add(recv);
        let driver = self.0.driver.clone();
        Ok(Opened(BiStream {
            send,
            recv,
            driver,
            is_of_pod: false,
            ended: false,
            _count: Some(count),
            used: Some(self.0.used.clone()),
        }))
    }

    /// Sends one datagram; it may get lost.
    pub fn send_datagram(&self, payload: Bytes) -> Result<(), QuicError> {
        let send = || self.0.connection.send_datagram(payload);
        let sent = if let Some(driver) = &self.0.driver { driver.write_now(send) } else { send() };
        match sent {
            Ok(()) => Ok(()),
            Err(quinn::SendDatagramError::ConnectionLost(error)) => Err(lost(error)),
            Err(_) => Err(QuicError::TooLarge),
        }
    }

    /// As [`Connection::send_datagram`], once most of those before it have left: what waits here can still be put in
    /// order, and what waits in quinn's buffer cannot.
    pub(crate) async fn send_datagram_in_turn(&self, payload: Bytes) -> Result<(), QuicError> {
        while self.unsent_datagram_bytes() >= UNSENT_BYTES_MAX && !self.is_closed() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        self.send_datagram(payload)
    }

    /// Asks the peer for a sign of life. Its QUIC gives it at once, whatever the peer does otherwise:
    /// [`Connection::received`] grows. Nothing else comes of it.
    pub fn ping(&self) {
        if let Err(error) = self.send_datagram(PING) {
            tracing::trace!(peer = self.peer(), %error, "sending a ping failed");
        }
    }

    /// How many packets have come from the peer.
    pub fn received(&self) -> u64 {
        self.0.connection.stats().udp_rx.datagrams
    }

    /// Counts the stream frames, keep-alives and loss probes sent, all of which the peer must acknowledge.
    pub(crate) fn sent_requests(&self) -> u64 {
        let frames = self.0.connection.stats().frame_tx;
        frames.stream + frames.ping + frames.immediate_ack
    }

    /// Returns a value that changes when the peer acknowledges a new packet, which shows that both directions work.
    ///
    /// It is the round-trip estimate, which has nanoseconds and takes a sample only then. The number of ACK frames
    /// would not do: a peer that receives nothing repeats its last one with the data that it sends.
    pub(crate) fn delivery_mark(&self) -> impl PartialEq + Copy + use<> {
        self.0.connection.rtt()
    }

    pub(crate) fn sent_stream_frames(&self) -> u64 {
        self.0.connection.stats().frame_tx.stream
    }

    pub(crate) fn sent(&self) -> u64 {
        self.0.connection.stats().path.sent_packets
    }

    /// Counts the packets that the peer has missed.
    pub(crate) fn lost(&self) -> u64 {
        self.0.connection.stats().path.lost_packets
    }

    /// Counts the peer's validations of a path, which it makes when this side's address or NAT mapping has changed.
    pub(crate) fn path_challenges(&self) -> u64 {
        self.0.connection.stats().frame_rx.path_challenge
    }

    /// Subscribes to the peer's heartbeats, which arrive while a [`Relay`](crate::Relay) serves the connection.
    pub fn heartbeats(&self) -> watch::Receiver<Option<Heartbeat>> {
        self.0.heartbeat.subscribe()
    }

    pub(crate) fn heard(&self, heartbeat: Heartbeat) {
        self.0.heartbeat.send_replace(Some(heartbeat));
    }

    /// Bytes of datagrams that have not left yet.
    pub(crate) fn unsent_datagram_bytes(&self) -> usize {
        DATAGRAM_BYTES.saturating_sub(self.0.connection.datagram_send_buffer_space())
    }

    /// The next datagram. Cancel-safe.
    pub async fn recv_datagram(&self) -> Result<Bytes, QuicError> {
        self.0.connection.read_datagram().await.map_err(lost)
    }

    /// Whether the peer says anything within this time, when it is asked to.
    pub async fn answers(&self, within: Duration) -> bool {
        let heard = || self.0.connection.stats().udp_rx.datagrams;
        let before = heard();
        // An empty datagram is confirmed like any other.
        if let Err(error) = self.send_datagram(Bytes::new()) {
            tracing::trace!(%error, "sending a liveness probe failed");
        }
        tokio::time::sleep(within).await;
        heard() != before
    }

    /// Waits until the connection has ended, and says why.
    pub async fn closed(&self) -> QuicError {
        lost(self.0.connection.closed().await)
    }

    /// Whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        self.0.connection.close_reason().is_some()
    }

    /// Ends the connection and all its streams.
    pub fn close(&self) {
        self.0.connection.close(VarInt::from_u32(0), b"closed");
    }

    #[cfg(test)]
    pub(crate) fn readers(&self) -> Readers {
        self.0.readers.clone()
    }

    pub(crate) fn is(&self, other: &Connection) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

fn lost(error: impl std::fmt::Display) -> QuicError {
    QuicError::Lost(error.to_string())
}

/// Counts a stream as long as it lives.
struct Count(Arc<AtomicU32>);

impl Count {
    fn new(count: &Arc<AtomicU32>) -> Count {
        count.fetch_add(1, Ordering::Relaxed);
        Count(count.clone())
    }
}

impl Drop for Count {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A stream whose header has not been read.
pub struct Opened(BiStream);

impl Opened {
    /// Reads what the stream carries. A stream that does not say it in time, or in other words, is reset.
    pub async fn header(self) -> Result<(StreamHeader, BiStream), QuicError> {
        let Opened(mut stream) = self;
        let header = tokio::time::timeout(HEADER, read_header(&mut stream)).await;
        let header = header.map_err(|_| QuicError::TimedOut)??;
        stream.classify(&header);
        Ok((header, stream))
    }
}

async fn read_header(stream: &mut BiStream) -> Result<StreamHeader, QuicError> {
    let len = usize::from(stream.read_u16().await.map_err(|_| QuicError::Header)?);
    if len > HEADER_BYTES_MAX {
        return Err(QuicError::Header);
    }
    let mut body = vec![0; len];
    stream.read_exact(&mut body).await.map_err(|_| QuicError::Header)?;
    StreamHeader::decode(&body)
}

/// A stream of bytes both ways. Shutting down ends one direction in order; dropping it before resets it.
pub struct BiStream {
    send: SendStream,
    pub(crate) recv: Reader,
    driver: Option<Arc<Driver>>,
    /// Set if the stream carries a Pod's connection. Writes to others, such as those of Raft, are never deferred.
    is_of_pod: bool,
    ended: bool,
    _count: Option<Count>,
    used: Option<Arc<AtomicBool>>,
}

impl BiStream {
    fn classify(&mut self, header: &StreamHeader) {
        // Notifications do not keep a link open.
        self.used.take_if(|_| matches!(header, StreamHeader::Changed { .. } | StreamHeader::Candidates { .. }));
        self.used.iter().for_each(|used| used.store(true, Ordering::Relaxed));
        self.is_of_pod = matches!(header, StreamHeader::Tcp { .. });
        if let (Some(driver), true) = (&self.driver, self.is_of_pod) {
            driver.share();
        }
    }

    fn send<T>(&mut self, len: usize, write: impl FnOnce(&mut SendStream) -> T) -> T {
        match &self.driver {
            Some(driver) if self.is_of_pod => driver.write(len, || write(&mut self.send)),
            Some(driver) => driver.write_now(|| write(&mut self.send)),
            None => write(&mut self.send),
        }
    }
}

impl Drop for BiStream {
    fn drop(&mut self) {
        // The other direction is stopped by quinn. An error means that the stream has ended before.
        if !self.ended && self.send.reset(RESET).is_err() {
            tracing::trace!("stream was already closed");
        }
        if let (Some(driver), true) = (&self.driver, self.is_of_pod) {
            driver.write(0, || self.recv.stop());
        }
    }
}

impl AsyncRead for BiStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.recv.poll_read(cx, buf)
    }
}

impl AsyncWrite for BiStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.send(bytes.len(), |send| AsyncWrite::poll_write(Pin::new(send), cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut joined =
            Vec::with_capacity(slices.iter().map(|slice| slice.len()).sum::<usize>().min(JOINED_BYTES_MAX));
        for slice in slices {
            joined.extend_from_slice(&slice[..slice.len().min(JOINED_BYTES_MAX - joined.len())]);
        }
        self.send(joined.len(), |send| {
            let mut chunks = [Bytes::from(joined)];
            let written = pin!(send.write_chunks(&mut chunks)).poll(cx)?;
            written.map(|written| Ok(written.bytes))
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.ended {
            self.ended = true;
            // An error means that the peer wants no more: then it has all that it wants.
            if self.send(0, SendStream::finish).is_err() {
                tracing::trace!("peer had already stopped the stream");
            }
        }
        Poll::Ready(Ok(()))
    }
}
