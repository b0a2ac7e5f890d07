//! A socket of the Pod's network with the semantics of POSIX, for preview 1 modules.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use dhow_switch::{Bound, Connecting, Listener, NetError, PodNet, ReadError, Stream, UdpSocket};
use wasmtime_wasi::p1::types::{Errno, Sdflags};

use super::{BACKLOG_MAX, SocketFamily, local_towards};
use crate::grants::Grants;

/// Reads and writes of a non-blocking socket between two polls, after which the next few fail with `EAGAIN`. Go polls
/// only when all goroutines wait, so a client that always has data would otherwise starve the others and the probes.
const STREAK_MAX: u8 = 8;
/// More than one, because `net/http` ignores the result of its background read.
const STREAK_REFUSALS: u8 = 3;

type Result<T> = std::result::Result<T, Errno>;

/// The direction that a socket is polled for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Interest {
    Read,
    Write,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

pub(crate) struct Socket {
    pub(crate) protocol: Protocol,
    pub(crate) is_blocking: bool,
    family: SocketFamily,
    state: State,
    /// Reads and writes since the socket was last polled.
    streak: u8,
}

#[allow(clippy::large_enum_variant, reason = "a box would cost each connection an allocation")]
enum State {
    Unbound,
    Bound(Bound),
    Listening(Listener),
    /// Polling moves it to `Connected` or `Failed`.
    Connecting(Pin<Box<Connecting>>),
    Connected(Stream),
    Failed(Errno),
    /// A bound UDP socket, and its peer if it is connected.
    Datagrams(UdpSocket, Option<SocketAddr>),
}

impl Socket {
    pub(crate) fn new(family: SocketFamily, protocol: Protocol) -> Self {
        Self { protocol, is_blocking: true, family, state: State::Unbound, streak: 0 }
    }

    pub(crate) fn bind(&mut self, net: &PodNet, grants: &Grants, address: SocketAddr) -> Result<()> {
        let (State::Unbound, Some(address)) = (&self.state, self.family.unicast(address)) else {
            return Err(Errno::Inval);
        };
        self.state = match self.protocol {
            Protocol::Tcp if grants.allows_tcp_bind() => State::Bound(net.bind(address).map_err(errno)?),
            Protocol::Udp if grants.allows_address("udp", address) => {
                State::Datagrams(net.udp_bind(address).map_err(errno)?, None)
            }
            _ => return Err(Errno::Acces),
        };
        Ok(())
    }

    pub(crate) fn listen(&mut self, backlog: u32) -> Result<()> {
        self.state = match std::mem::replace(&mut self.state, State::Unbound) {
            State::Bound(bound) => State::Listening(bound.listen(u64::from(backlog).clamp(1, BACKLOG_MAX) as usize)),
            other => other,
        };
        if self.is_listening() { Ok(()) } else { Err(Errno::Inval) }
    }

    pub(crate) fn is_listening(&self) -> bool {
        matches!(self.state, State::Listening(_))
    }

    pub(crate) fn is_connected(&self) -> bool {
        matches!(self.state, State::Connected(_))
    }

    pub(crate) async fn accept(&mut self) -> Result<Self> {
        loop {
            let State::Listening(listener) = &self.state else { return Err(Errno::Inval) };
            if let Some(stream) = listener.try_accept() {
                let state = State::Connected(stream.map_err(errno)?);
                return Ok(Self { state, ..Self::new(self.family, Protocol::Tcp) });
            }
            self.wait(Interest::Read).await?;
        }
    }

    pub(crate) async fn connect(&mut self, net: &PodNet, grants: &Grants, to: SocketAddr) -> Result<()> {
        let to = self.destination(net, grants, to)?;
        match &mut self.state {
            State::Unbound | State::Bound(_) => {}
            State::Datagrams(_, peer) => {
                *peer = Some(to);
                return Ok(());
            }
            State::Connecting(_) => return Err(Errno::Already),
            State::Connected(_) | State::Listening(_) => return Err(Errno::Isconn),
            State::Failed(error) => return Err(*error),
        }
        self.state = State::Connecting(Box::pin(match std::mem::replace(&mut self.state, State::Unbound) {
            State::Bound(bound) => bound.connect(to),
            _ => net.connect(to),
        }));
        self.advance();
        self.wait(Interest::Write).await.map_err(|_| Errno::Inprogress)?;
        self.error().map_or(Ok(()), Err)
    }

    /// Checks that the socket may send to an address, and gives an unbound UDP socket a port.
    pub(crate) fn destination(&mut self, net: &PodNet, grants: &Grants, to: SocketAddr) -> Result<SocketAddr> {
        let to = self.family.destination(to).ok_or(Errno::Inval)?;
        if !grants.allows_address(if self.protocol == Protocol::Tcp { "tcp" } else { "udp" }, to) {
            return Err(Errno::Acces);
        }
        if let (Protocol::Udp, State::Unbound) = (self.protocol, &self.state) {
            self.bind(net, grants, self.family.unspecified())?;
        }
        Ok(to)
    }

    /// The reason that connecting failed.
    pub(crate) fn error(&mut self) -> Option<Errno> {
        self.advance();
        if let State::Failed(error) = self.state { Some(error) } else { None }
    }

    /// Returns up to `max` bytes of a stream, or a whole datagram, and the sender.
    pub(crate) async fn receive(&mut self, max: usize) -> Result<(Bytes, SocketAddr)> {
        self.take_turn()?;
        self.advance();
        loop {
            let received = match &self.state {
                State::Connected(stream) if max == 0 => Some((Bytes::new(), stream.peer_addr())),
                State::Connected(stream) => match stream.try_read(max) {
                    Ok(bytes) => bytes.map(|bytes| (bytes, stream.peer_addr())),
                    Err(ReadError::Eof) => Some((Bytes::new(), stream.peer_addr())),
                    Err(ReadError::Reset) => return Err(Errno::Connreset),
                },
                State::Datagrams(socket, peer) => {
                    socket.try_recv().filter(|(_, from)| peer.is_none_or(|peer| peer == *from))
                }
                State::Connecting(_) => None,
                State::Failed(error) => return Err(*error),
                _ => return Err(Errno::Notconn),
            };
            match received {
                Some((bytes, from)) => return Ok((bytes, self.family.to_guest(from))),
                None => self.wait(Interest::Read).await?,
            }
        }
    }

    /// Sends a datagram, or as many bytes as a stream takes; all of them if the socket blocks. `to` must come from
    /// [`Self::destination`].
    pub(crate) async fn send(&mut self, mut bytes: Bytes, to: Option<SocketAddr>) -> Result<usize> {
        let len = bytes.len();
        self.take_turn()?;
        self.advance();
        loop {
            match &self.state {
                State::Connected(stream) => {
                    let part = bytes.split_to(stream.writable_bytes().min(bytes.len()));
                    if !part.is_empty() {
                        // A slice would keep the whole buffer alive while it is queued.
                        let part = if part.len() == len { part } else { Bytes::copy_from_slice(&part) };
                        stream.try_write(part).map_err(|_| Errno::Pipe)?;
                    }
                    if bytes.is_empty() || (!self.is_blocking && bytes.len() < len) {
                        return Ok(len - bytes.len());
                    }
                }
                State::Datagrams(socket, peer) => {
                    if socket.try_send_to(bytes.clone(), to.or(*peer).ok_or(Errno::Destaddrreq)?).map_err(errno)? {
                        return Ok(len);
                    }
                }
                State::Connecting(_) => {}
                State::Failed(error) => return Err(*error),
                _ => return Err(Errno::Notconn),
            }
            self.wait(Interest::Write).await?;
        }
    }

    pub(crate) fn shutdown(&self, how: Sdflags) -> Result<()> {
        let State::Connected(stream) = &self.state else { return Err(Errno::Notconn) };
        if how.contains(Sdflags::RD) {
            stream.shutdown_read();
        }
        if how.contains(Sdflags::WR) {
            stream.shutdown_write();
        }
        Ok(())
    }

    pub(crate) fn local_address(&self, net: &PodNet) -> SocketAddr {
        self.family.to_guest(match &self.state {
            State::Bound(bound) => bound.local_addr(),
            State::Listening(listener) => listener.local_addr(),
            State::Connected(stream) => stream.local_addr(),
            State::Datagrams(socket, peer) => local_towards(socket.local_addr(), *peer, net),
            State::Unbound | State::Connecting(_) | State::Failed(_) => self.family.unspecified(),
        })
    }

    pub(crate) fn peer_address(&self) -> Result<SocketAddr> {
        Ok(self.family.to_guest(match &self.state {
            State::Connected(stream) => stream.peer_addr(),
            State::Datagrams(_, Some(peer)) => *peer,
            _ => return Err(Errno::Notconn),
        }))
    }

    /// Ready when an operation in this direction would succeed or fail without waiting.
    pub(crate) fn poll(&mut self, interest: Interest, cx: &mut Context<'_>) -> Poll<()> {
        self.streak = 0;
        ready!(self.poll_connect(cx));
        match (&self.state, interest) {
            (State::Listening(listener), Interest::Read) => listener.poll_acceptable(cx),
            (State::Listening(_), Interest::Write) => Poll::Pending,
            (State::Connected(stream), Interest::Read) => stream.poll_readable(cx),
            (State::Connected(stream), Interest::Write) => stream.poll_writable(cx),
            (State::Datagrams(socket, _), Interest::Read) => socket.poll_readable(cx),
            (State::Datagrams(socket, _), Interest::Write) => socket.poll_writable(cx),
            _ => Poll::Ready(()),
        }
    }

    fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let State::Connecting(connecting) = &mut self.state {
            self.state =
                ready!(connecting.as_mut().poll(cx)).map_err(errno).map_or_else(State::Failed, State::Connected);
        }
        Poll::Ready(())
    }

    /// Lets a connection attempt progress, also for a program that never polls.
    fn advance(&mut self) {
        let _may_be_pending = self.poll_connect(&mut Context::from_waker(Waker::noop()));
    }

    fn take_turn(&mut self) -> Result<()> {
        // The count wraps, so that a program that retries without polling gets through.
        self.streak = self.streak % (STREAK_MAX + STREAK_REFUSALS) + 1;
        let must_poll = self.streak > STREAK_MAX && !self.is_blocking && self.protocol == Protocol::Tcp;
        if must_poll { Err(Errno::Again) } else { Ok(()) }
    }

    async fn wait(&mut self, interest: Interest) -> Result<()> {
        if !self.is_blocking {
            return Err(Errno::Again);
        }
        // A flood of datagrams from others than the peer must not keep the thread.
        tokio::task::consume_budget().await;
        poll_fn(|cx| self.poll(interest, cx)).await;
        Ok(())
    }
}

pub(crate) fn errno(error: NetError) -> Errno {
    match error {
        NetError::Refused => Errno::Connrefused,
        NetError::AddrInUse | NetError::NoFreePort => Errno::Addrinuse,
        NetError::AddrNotAvailable => Errno::Addrnotavail,
        NetError::HostUnreachable => Errno::Hostunreach,
        NetError::TimedOut => Errno::Timedout,
        NetError::Reset => Errno::Connreset,
        NetError::NameNotFound => Errno::Noent,
        NetError::Denied | NetError::LoopbackClosed => Errno::Acces,
        NetError::InvalidState => Errno::Inval,
        NetError::MessageTooLarge => Errno::Msgsize,
        _ => Errno::Io,
    }
}
