//! TCP through node ports. The accepted socket is passed to the selected Pod, which reads and writes it directly. A
//! task copies the bytes only if the Pod is on another node.

use super::{HostListener, RelayedClient};
use crate::descriptors::PortPermit;
use crate::dial::{Dial, Hop, Reached, Target};
use crate::error::NetError;
use crate::pod::listener::HostIncoming;
use crate::switch::Switch;
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// Stands for the number of a port whose socket has an address of the service itself.
pub(super) const OF_SERVICE: u16 = 0;
/// The kernel's queue of a listener.
const BACKLOG: u32 = 4096;
/// How long a failing accept (no descriptors left) rests.
pub(super) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The size of each buffer between an outside client and a pod on another node.
const RELAY_BYTES: usize = 64 * 1024;

/// Listens on an address of the host; on one of IPv6 for clients of IPv6 alone. Call it inside a tokio runtime.
#[expect(clippy::disallowed_methods, reason = "`Switch::open_port` has checked the claim")]
pub(super) fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    if addr.is_ipv6() {
        // Clients of IPv4 have a socket of their own.
        SockRef::from(&socket).set_only_v6(true)?;
    }
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// Accepts for one port until it is aborted; its relays end with it.
pub(super) async fn accept(switch: Switch, listener: HostListener, port: u16) {
    let mut relays = JoinSet::new();
    loop {
        while relays.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((socket, client)) => {
                if let Some(onward) = route(&switch, port, socket, client) {
                    relays.spawn(onward.run(switch.clone()));
                }
            }
            Err(error) => {
                switch.duties().note_failure("accepting connections on a node port", error);
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Takes a connection in. See [`give`].
fn route(switch: &Switch, port: u16, socket: TcpStream, client: SocketAddr) -> Option<Onward> {
    let local = socket.local_addr().unwrap_or(SocketAddr::new(switch.node_ip(), port));
    let backends = match port {
        OF_SERVICE => switch.front(local),
        number => switch.tables().accepted(number, local, client.ip()),
    };
    let backends = backends.filter(|backends| backends.allows_client(client.ip()));
    let permit = backends.as_ref().and_then(|backends| switch.open_ports().admit(&backends.service.namespace));
    let Some((backends, permit)) = backends.zip(permit) else {
        reset_on_drop(&socket);
        return None;
    };
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "setting TCP_NODELAY failed");
    }
    // A client that has vanished must not hold its share of the connections for ever.
    dhow_outbound::keep_alive(&socket);
    // A Pod that accepts the socket replaces this entry, and needs no relay.
    switch.count_socket(&socket, &backends.service.namespace, RELAY_BYTES);
    let dial = Dial::from_outside(switch, client.ip(), local, backends);
    give(dial, Carrier::Async(socket, permit), client)
}

/// Gives a connection to a pod of this node, or says how it goes on. One that nobody takes is reset.
fn give(mut dial: Dial, mut carrier: Carrier, client: SocketAddr) -> Option<Onward> {
    loop {
        let hop = match dial.next() {
            Ok(hop) => hop,
            Err(_) if dial.may_wait() => return Some(Onward::Waits(dial, carrier, client)),
            Err(_) => {
                carrier.refuse();
                return None;
            }
        };
        let Target::Pod(pod) = &hop.target else {
            let (socket, permit) = carrier.into_async()?;
            return Some(Onward::Relay(Relay { dial, hop, socket, client, permit }));
        };
        if dial.admit(&hop).is_err() {
            carrier.refuse();
            return None;
        }
        let (socket, permit) = carrier.into_std()?;
        let addr = hop.addr;
        let load = hop.load;
        let permit = Some(permit);
        match pod.hand_over(HostIncoming { socket, local: addr, peer: client, load, permit }) {
            None => {
                dial.accepted(addr);
                return None;
            }
            Some(HostIncoming { socket, permit, .. }) => {
                dial.refused_here(addr, NetError::Refused);
                carrier = Carrier::Std(socket, permit?);
            }
        }
    }
}

/// A connection that no pod of this node has taken yet.
enum Onward {
    /// To a pod of another node.
    Relay(Relay),
    /// To a service's first pod, which is being made.
    Waits(Dial, Carrier, SocketAddr),
}

impl Onward {
    async fn run(self, switch: Switch) {
        let mut next = Some(self);
        while let Some(onward) = next {
            next = match onward {
                Onward::Relay(relay) => relay.run(&switch).await,
                Onward::Waits(mut dial, carrier, client) => match dial.wait().await {
                    Ok(()) => give(dial, carrier, client),
                    Err(_) => return carrier.refuse(),
                },
            };
        }
    }
}

/// A socket in one of its two forms.
enum Carrier {
    Async(TcpStream, PortPermit),
    Std(std::net::TcpStream, PortPermit),
}

impl Carrier {
    fn into_std(self) -> Option<(std::net::TcpStream, PortPermit)> {
        match self {
            Carrier::Std(socket, permit) => Some((socket, permit)),
            Carrier::Async(socket, permit) => Some((socket.into_std().ok()?, permit)),
        }
    }

    fn into_async(self) -> Option<(TcpStream, PortPermit)> {
        match self {
            Carrier::Async(socket, permit) => Some((socket, permit)),
            Carrier::Std(socket, permit) => Some((TcpStream::from_std(socket).ok()?, permit)),
        }
    }

    fn refuse(&self) {
        match self {
            Carrier::Async(socket, _) => reset_on_drop(socket),
            Carrier::Std(socket, _) => reset_on_drop(socket),
        }
    }
}

/// Lets the other end see a reset when the socket is dropped.
pub fn reset_on_drop<'a>(socket: impl Into<SockRef<'a>>) {
    set_linger(&socket.into(), Some(Duration::ZERO));
}

/// Takes that back: all has been said.
pub fn close_on_drop<'a>(socket: impl Into<SockRef<'a>>) {
    set_linger(&socket.into(), None);
}

fn set_linger(socket: &SockRef<'_>, time: Option<Duration>) {
    if let Err(error) = socket.set_linger(time) {
        tracing::debug!(%error, "setting SO_LINGER failed");
    }
}

/// A connection to an endpoint on another node.
struct Relay {
    dial: Dial,
    hop: Hop,
    socket: TcpStream,
    client: SocketAddr,
    permit: PortPermit,
}

impl Relay {
    /// Carries the connection to its end. If the endpoint does not take it, gives how it goes on.
    async fn run(self, switch: &Switch) -> Option<Onward> {
        let Relay { mut dial, hop, socket, client, permit } = self;
        let reached = match dial.reach(&hop, client).await {
            Ok(reached) => reached,
            Err(error) => {
                dial.failed(hop.addr, error);
                drop(hop);
                return give(dial, Carrier::Async(socket, permit), client);
            }
        };
        dial.accepted(hop.addr);
        dial.end_wait();
        // Whoever is cut off, by the end of this task too, must not take it for an orderly end.
        reset_on_drop(&socket);
        let mut socket = RelayedClient::new(switch, socket, |socket| socket);
        let relayed = match reached {
            Reached::Duplex(mut duplex) => relay(&mut socket, &mut duplex).await,
            Reached::Socket(mut other, _descriptor) => {
                reset_on_drop(&other);
                relay(&mut socket, &mut other).await.inspect(|()| close_on_drop(&other))
            }
        };
        match relayed {
            Ok(()) => close_on_drop(socket.socket()),
            Err(error) => tracing::trace!(%error, "relayed connection failed"),
        }
        None
    }
}

async fn relay<T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin>(
    socket: &mut RelayedClient<TcpStream>,
    other: &mut T,
) -> io::Result<()> {
    tokio::io::copy_bidirectional_with_sizes(socket, other, RELAY_BYTES, RELAY_BYTES).await.map(|_| ())
}
