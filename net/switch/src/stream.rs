//! One end of a connection, independent of its transport.
//!
//! Two Pods on one node communicate through one [`Half`] per direction. A connection that arrives on a node port or
//! leaves the cluster is a host socket that the Pod uses directly, with no task or copy between the Pod and the kernel.
//! In the same way, a Pod uses the stream of a link to another node directly. All kinds offer `AsyncRead + AsyncWrite`
//! and non-blocking byte-level calls.

pub(crate) mod coalescing;
pub(crate) mod host_stream;
pub(crate) mod peer;
pub(crate) mod pipe;
pub(crate) mod remote_stream;
pub(crate) mod splice;

use crate::buffers::Payer;
use crate::census::BufferGauge;
use crate::descriptors::PortPermit;
use crate::edges::Edge;
use crate::error::{ReadError, Reset};
use crate::pod::Registration;
use crate::record::tap::Tap;
use crate::switch::BoxFuture;
use bytes::Bytes;
use dhow_heap::Allowance;
use dhow_mesh::LoadGuard;
use host_stream::HostStream;
use pipe::Half;
use remote_stream::RemoteStream;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How an idle connection is asked whether its other end is still there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepAlive {
    /// Whether it is asked at all.
    pub enabled: bool,
    /// The silence before the first question.
    pub idle: Duration,
    /// The time between questions.
    pub interval: Duration,
    /// Questions without an answer after which the connection is broken.
    pub count: u32,
}

/// One end of a connection.
///
/// The byte-level calls take `&self`: a reader and a writer may share an `Arc<Stream>`, one task reading and one
/// writing. Dropping the stream ends it: the other side reads to the end, or sees a reset if this side left bytes
/// unread.
pub struct Stream {
    end: End,
    local: SocketAddr,
    peer: SocketAddr,
    /// Where the connection has led, for its caller.
    reached: SocketAddr,
    /// What is held as long as the stream lives: its place in the pod's list, its count in the endpoint's load, its
    /// share of a limit.
    registration: Option<Registration>,
    load: Option<LoadGuard>,
    permit: Option<PortPermit>,
    /// Unused for a pipe, whose ends share one.
    payer: Payer,
    /// Covers the state of a connection that a guest has accepted.
    allowance: Option<Allowance>,
    /// Observes the byte-level calls on a connection that a guest has accepted.
    tap: Option<Arc<Tap>>,
    /// Set from a ready [`Stream::poll_writable`] to the next write, for the window may shrink in between.
    is_room_promised: AtomicBool,
}

enum End {
    /// `side` reads from `halves[side]` and writes to the other.
    Pipe {
        pipe: Arc<Pipe>,
        side: usize,
    },
    Host(HostStream),
    Remote(Arc<RemoteStream>),
}

/// A connection in memory: `halves[0]` is what side 0 reads, `halves[1]` is what side 1 reads.
#[derive(Debug, Default)]
pub(crate) struct Pipe {
    halves: [Half; 2],
    payer: Payer,
}

impl Pipe {
    pub(crate) fn queued_bytes(&self) -> usize {
        self.halves.iter().map(Half::queued_bytes).sum()
    }

    pub(crate) fn reset(&self) {
        self.halves.iter().for_each(Half::reset);
    }
}

/// The addresses that the two ends of a connection see.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ends {
    /// The caller's own address, which the callee sees as its peer.
    pub(crate) from: SocketAddr,
    /// What the caller called: a service's address, maybe.
    pub(crate) called: SocketAddr,
    /// The callee's own address.
    pub(crate) to: SocketAddr,
}

impl Stream {
    /// A new connection in memory: the caller's end and the callee's.
    pub(crate) fn pair(ends: Ends) -> (Stream, Stream) {
        let pipe = Arc::new(Pipe { halves: Default::default(), payer: Payer::current() });
        let end = |side: usize, local: SocketAddr, peer: SocketAddr| {
            Stream::new(End::Pipe { pipe: pipe.clone(), side }, local, peer)
        };
        (end(0, ends.from, ends.called), end(1, ends.to, ends.from))
    }

    /// A connection that the host's kernel carries.
    pub(crate) fn host(stream: HostStream, local: SocketAddr, peer: SocketAddr) -> Stream {
        Stream::new(End::Host(stream), local, peer)
    }

    /// A connection that a link to another node carries.
    pub(crate) fn remote(stream: Arc<RemoteStream>, local: SocketAddr, peer: SocketAddr) -> Stream {
        Stream::new(End::Remote(stream), local, peer)
    }

    fn new(end: End, local: SocketAddr, peer: SocketAddr) -> Stream {
        Stream {
            end,
            local,
            peer,
            reached: peer,
            registration: None,
            load: None,
            permit: None,
            payer: Payer::default(),
            allowance: None,
            tap: None,
            is_room_promised: AtomicBool::new(false),
        }
    }

    pub(crate) fn with_allowance(mut self, allowance: Option<Allowance>) -> Stream {
        self.allowance = allowance;
        self
    }

    fn payer(&self) -> &Payer {
        if let End::Pipe { pipe, .. } = &self.end { &pipe.payer } else { &self.payer }
    }

    /// Returns the room for writing if the payer's budget limits it. Without room, it registers the waker.
    fn reduced_room(&self, cx: Option<&Context<'_>>) -> Option<usize> {
        let window = self.payer().window()?;
        let room = match &self.end {
            End::Pipe { pipe, side } => pipe.halves[1 - side].room_within(window, cx),
            End::Host(host) => host.room_within(window, cx),
            End::Remote(remote) => remote.room_within(window, cx),
        };
        Some(room.max(self.is_room_promised.load(Ordering::Relaxed).into()))
    }

    pub(crate) fn with_registration(mut self, registration: Registration) -> Stream {
        self.registration = Some(registration);
        self
    }

    /// Counts the connection among those that came to its pod.
    pub(crate) fn with_counters(mut self, edge: Option<Arc<Edge>>, tap: Option<Arc<Tap>>) -> Stream {
        self.tap = tap;
        if let Some(registration) = &mut self.registration {
            registration.edge = edge;
        }
        self
    }

    /// The counters of who has called, for an accepted connection. Probes and the Pod's own connections have none.
    pub fn edge(&self) -> Option<Arc<Edge>> {
        self.registration.as_ref()?.edge.clone()
    }

    pub(crate) fn with_load(mut self, load: Option<LoadGuard>) -> Stream {
        self.load = load;
        self
    }

    pub(crate) fn with_reached(mut self, reached: SocketAddr) -> Stream {
        self.reached = reached;
        self
    }

    pub(crate) fn with_permit(mut self, permit: Option<PortPermit>) -> Stream {
        self.permit = permit;
        self
    }

    /// What can break this connection from afar.
    pub(crate) fn breaker(&self) -> Breaker {
        match &self.end {
            End::Pipe { pipe, .. } => Breaker::Pipe(Arc::downgrade(pipe)),
            End::Host(host) => host.breaker(),
            End::Remote(remote) => Breaker::Remote(Arc::downgrade(remote)),
        }
    }

    /// Returns the gauge for the buffers that a server holds for this connection.
    pub fn buffer_gauge(&self) -> BufferGauge {
        self.registration.as_ref().and_then(|it| it.census().gauge(&self.breaker())).unwrap_or_default()
    }

    /// This end's address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// The other end's address, as this end called it.
    pub fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    /// The endpoint that the caller has reached, if it called a service; else the other end's address.
    pub fn reached(&self) -> SocketAddr {
        self.reached
    }

    /// The next bytes, at most `max`; `None` if there are none yet.
    pub fn try_read(&self, max: usize) -> Result<Option<Bytes>, ReadError> {
        let read = match &self.end {
            End::Pipe { pipe, side } => pipe.halves[*side].try_read(max),
            End::Host(host) => host.try_read(max),
            End::Remote(remote) => remote.try_read(max),
        };
        if let (Some(registration), Ok(Some(bytes))) = (&self.registration, &read) {
            registration.count_received(bytes.len());
        }
        match (&self.tap, &read) {
            (Some(tap), Ok(Some(bytes))) => tap.received(bytes),
            (Some(tap), Err(end)) => tap.client_ended(*end),
            _ => {}
        }
        read
    }

    /// Ready when [`Stream::try_read`] has something to say. Takes nothing; may be dropped and called again.
    pub fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<()> {
        match &self.end {
            End::Pipe { pipe, side } => pipe.halves[*side].poll_readable(cx),
            End::Host(host) => self.payer.pay(|| host.poll_readable(cx, self.payer.window())),
            End::Remote(remote) => self.payer.pay(|| remote.poll_readable(cx)),
        }
    }

    /// Waits until the other end sends no more, whether or not all that it sent has been read: [`ReadError::Eof`] if it may
    /// still listen, [`ReadError::Reset`] if it is known to have gone. For who has given the stream to somebody else; to
    /// be polled by the task that reads from it, for a connection wakes one reader.
    pub fn ended(&self) -> BoxFuture<ReadError> {
        match &self.end {
            End::Pipe { pipe, side } => {
                let pipe = pipe.clone();
                let side = *side;
                Box::pin(async move {
                    let end = poll_fn(|cx| pipe.halves[side].poll_ended(cx)).await;
                    if pipe.halves[1 - side].is_left() { ReadError::Reset } else { end }
                })
            }
            End::Host(host) => {
                let socket = host.socket().clone();
                Box::pin(async move { socket.ended().await })
            }
            End::Remote(remote) => {
                let remote = remote.clone();
                Box::pin(poll_fn(move |cx| remote.poll_ended(cx)))
            }
        }
    }

    /// How many bytes [`Stream::try_write`] takes now. A broken stream shows room, so that readiness is never a lie.
    ///
    /// It shrinks when the container's socket buffers fill up. A write beyond it resets the connection once they are full.
    pub fn writable_bytes(&self) -> usize {
        if let Some(room) = self.reduced_room(None) {
            return room;
        }
        match &self.end {
            End::Pipe { pipe, side } => pipe.halves[1 - side].writable_bytes(),
            End::Host(host) => host.writable_bytes(),
            End::Remote(remote) => remote.writable_bytes(),
        }
    }

    /// Takes all of `bytes`. The caller keeps within [`Stream::writable_bytes`]; what it gives beyond is taken too, so
    /// that a limit is the caller's to keep.
    pub fn try_write(&self, bytes: Bytes) -> Result<(), Reset> {
        if let Some(registration) = &self.registration {
            registration.count_sent(bytes.len());
        }
        let payer = self.payer();
        // A guest can collect permits for all its connections before it writes to any.
        if payer.is_exhausted() && bytes.len() > self.writable_bytes() {
            self.reset();
            return Err(Reset);
        }
        self.is_room_promised.store(false, Ordering::Relaxed);
        self.tap.iter().for_each(|tap| tap.sent(&bytes));
        let written = payer.pay(|| match &self.end {
            End::Pipe { pipe, side } => pipe.halves[1 - side].try_write(payer.adopt(bytes)),
            End::Host(host) => host.try_write(payer.adopt(bytes), payer.window().is_none()),
            End::Remote(remote) => remote.try_write(&bytes),
        });
        written.inspect_err(|_| self.tap.iter().for_each(|tap| tap.client_ended(ReadError::Reset)))
    }

    /// Ready when [`Stream::writable_bytes`] is not zero.
    pub fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<()> {
        let polled = self.poll_room(cx);
        if polled.is_pending() {
            self.tap.iter().for_each(|tap| tap.blocked());
        }
        polled
    }

    fn poll_room(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.reduced_room(Some(cx)) == Some(0) {
            return Poll::Pending;
        }
        let polled = match &self.end {
            End::Pipe { pipe, side } => pipe.halves[1 - side].poll_writable(cx),
            End::Host(host) => host.poll_writable(cx),
            End::Remote(remote) => remote.poll_writable(cx),
        };
        self.is_room_promised.store(polled.is_ready(), Ordering::Relaxed);
        polled
    }

    /// Whether all that was written has left this end. In memory it always has.
    pub fn is_flushed(&self) -> bool {
        match &self.end {
            End::Pipe { .. } => true,
            End::Host(host) => host.is_flushed(),
            End::Remote(remote) => remote.is_flushed(),
        }
    }

    /// Nothing more will be written; the other side reads what is on its way and then the end.
    pub fn shutdown_write(&self) {
        self.note_end();
        match &self.end {
            End::Pipe { pipe, side } => pipe.halves[1 - side].finish(),
            End::Host(host) => host.shutdown_write(),
            End::Remote(remote) => remote.shutdown_write(),
        }
    }

    /// Nothing more will be read; what comes is dropped.
    pub fn shutdown_read(&self) {
        self.tap.iter().for_each(|tap| tap.input_closed());
        match &self.end {
            End::Pipe { pipe, side } => pipe.halves[*side].discard(),
            End::Host(host) => host.shutdown_read(),
            End::Remote(remote) => remote.shutdown_read(),
        }
    }

    /// Breaks the connection at once, for both ends.
    pub fn reset(&self) {
        match &self.end {
            End::Pipe { pipe, .. } => pipe.reset(),
            End::Host(host) => host.reset(),
            End::Remote(remote) => remote.reset(),
        }
    }

    /// How the kernel looks after an idle connection. Nothing to a connection in memory, which cannot die silently.
    pub fn set_keep_alive(&self, keep_alive: &KeepAlive) {
        if let End::Host(host) = &self.end {
            host.set_keep_alive(keep_alive);
        }
    }

    /// Tells the tap that nothing more will be written.
    fn note_end(&self) {
        if let Some(tap) = &self.tap {
            if self.is_left() {
                tap.client_ended(ReadError::Reset);
            }
            tap.server_ended(self);
        }
    }

    /// Counts what was written.
    fn sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Some(registration), Poll::Ready(Ok(bytes))) = (&self.registration, &written) {
            registration.count_sent(*bytes);
        }
        written
    }

    /// Whether the other end is a Pod or a node of the cluster. A host socket's peer is not, whatever its address.
    pub(crate) fn is_in_memory(&self) -> bool {
        !matches!(self.end, End::Host(_))
    }

    /// Whether nobody is left at the other end (never known of a host socket).
    pub(crate) fn is_left(&self) -> bool {
        match &self.end {
            End::Pipe { pipe, side } => pipe.halves[1 - side].is_left(),
            End::Host(_) => false,
            End::Remote(remote) => remote.is_left(),
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.note_end();
        match &self.end {
            End::Pipe { pipe, side } if pipe.halves[*side].leave() => pipe.halves[1 - side].abort(),
            End::Pipe { pipe, side } => pipe.halves[1 - side].finish(),
            End::Remote(remote) => remote.leave(),
            End::Host(_) => {}
        }
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Stream({} -> {})", self.local, self.peer)
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // The host's clients read ahead while their guest waits, and so makes no call at which it could trap.
        if dhow_heap::is_over_limit() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::OutOfMemory,
                "the container is at its memory limit",
            )));
        }
        let before = buf.filled().len();
        let read = match &mut self.end {
            End::Pipe { pipe, side } => {
                let read = pipe.halves[*side].poll_read(cx, buf);
                read.map_err(|Reset| io::ErrorKind::ConnectionReset.into())
            }
            End::Host(host) => host.poll_read(cx, buf),
            End::Remote(remote) => remote.poll_read(cx, buf).map_err(|Reset| io::ErrorKind::ConnectionReset.into()),
        };
        if let Some(registration) = &self.registration {
            registration.count_received(buf.filled().len() - before);
        }
        read
    }
}

/// Copies the first `len` bytes of the slices.
fn joined(slices: &[io::IoSlice<'_>], len: usize) -> Bytes {
    let mut bytes = Vec::<u8>::with_capacity(len);
    for slice in slices {
        let count = slice.len().min(len - bytes.len());
        bytes.extend_from_slice(&slice[..count]);
    }
    bytes.into()
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let bytes = match self.reduced_room(Some(cx)) {
            Some(0) => return Poll::Pending,
            Some(room) => &bytes[..bytes.len().min(room)],
            None => bytes,
        };
        self.is_room_promised.store(false, Ordering::Relaxed);
        let written = self.payer().pay(|| match &self.end {
            End::Pipe { pipe, side } => pipe.halves[1 - side].poll_write(cx, bytes).map_err(io::Error::from),
            End::Host(host) => host.poll_write_vectored(cx, &[io::IoSlice::new(bytes)]),
            End::Remote(remote) => remote.poll_write(cx, &[io::IoSlice::new(bytes)]).map_err(io::Error::from),
        });
        self.sent(written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &self.end {
            End::Host(host) => {
                let written = host.poll_write_vectored(cx, bufs);
                self.sent(written)
            }
            End::Remote(remote) if self.payer.window().is_none() => {
                self.sent(self.payer.pay(|| remote.poll_write(cx, bufs)).map_err(io::Error::from))
            }
            End::Pipe { pipe, side } => {
                std::task::ready!(self.poll_writable(cx));
                let len = bufs.iter().map(|buf| buf.len()).sum::<usize>().min(self.writable_bytes());
                self.is_room_promised.store(false, Ordering::Relaxed);
                let written = pipe.payer.pay(|| pipe.halves[1 - side].try_write(joined(bufs, len)));
                self.sent(Poll::Ready(written.map(|()| len).map_err(io::Error::from)))
            }
            End::Remote(_) => {
                let first = bufs.iter().find(|buf| !buf.is_empty()).map_or(&[][..], |buf| &**buf);
                self.poll_write(cx, first)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        // Otherwise hyper copies a whole part of a response into its own buffer, which counts toward no memory limit.
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.end {
            End::Pipe { .. } | End::Remote(_) => Poll::Ready(Ok(())),
            End::Host(host) => host.poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shutdown_write();
        self.poll_flush(cx)
    }
}

/// Breaks a connection that someone else holds.
#[derive(Clone)]
pub(crate) enum Breaker {
    Pipe(std::sync::Weak<Pipe>),
    Host(std::sync::Weak<host_stream::Socket>),
    Remote(std::sync::Weak<RemoteStream>),
}

impl Breaker {
    pub(crate) fn reset(&self) {
        match self {
            Breaker::Pipe(pipe) => {
                if let Some(pipe) = pipe.upgrade() {
                    pipe.reset();
                }
            }
            Breaker::Host(socket) => {
                if let Some(socket) = socket.upgrade() {
                    socket.reset();
                }
            }
            Breaker::Remote(remote) => {
                if let Some(remote) = remote.upgrade() {
                    remote.reset();
                }
            }
        }
    }
}
