//! TCP connections to hosts that have several addresses.

use crate::resolver::{LookupError, Resolver};
use crate::stagger::stagger;
use futures_util::future::BoxFuture;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpStream;

/// How long an address may be silent before the next one is tried beside it (RFC 8305, section 8).
pub const HEAD_START: Duration = Duration::from_millis(250);
/// An idle connection is asked so often whether it still lives: NATs and cloud load balancers forget a silent one, after
/// 350 s at the earliest among the known ones.
const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// Connects to a host by its name or address. Takes no longer than the system's own time-outs; a caller with less patience
/// drops the future.
pub fn connect(host: &str, port: u16) -> BoxFuture<'_, io::Result<TcpStream>> {
    Box::pin(async move {
        let found = Resolver::system().addresses(host).await;
        let ips = found.map_err(|error| {
            let kind = match error {
                LookupError::NotFound(_) => io::ErrorKind::NotFound,
                LookupError::Unanswered(_) => io::ErrorKind::TimedOut,
            };
            io::Error::new(kind, error)
        })?;
        let addrs: Vec<SocketAddr> = ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
        connect_any(&addrs).await
    })
}

/// Connects to whichever of a host's addresses answers first, the first ones having a head start.
pub fn connect_any(addrs: &[SocketAddr]) -> BoxFuture<'_, io::Result<TcpStream>> {
    Box::pin(async move {
        let attempts = in_turn(addrs).into_iter().map(TcpStream::connect);
        let socket = stagger(attempts, HEAD_START).await.map_err(|errors| {
            errors.into_iter().next_back().unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into())
        })?;
        socket.set_nodelay(true)?;
        keep_alive(&socket);
        Ok(socket)
    })
}

/// The addresses with IPv6 and IPv4 in turn, so that one family's fault costs one attempt.
pub fn in_turn(addrs: &[SocketAddr]) -> Vec<SocketAddr> {
    let first_is_v6 = addrs.first().is_some_and(SocketAddr::is_ipv6);
    let (one, other): (Vec<_>, Vec<_>) = addrs.iter().copied().partition(|addr| addr.is_ipv6() == first_is_v6);
    let mut one = one.into_iter();
    let mut other = other.into_iter();
    let mut all = Vec::with_capacity(addrs.len());
    while all.len() < addrs.len() {
        all.extend(one.next().into_iter().chain(other.next()));
    }
    all
}

/// Probes a connection only after `idle`, and closes it when probes or data stay unacknowledged for a minute more.
pub fn keep_alive_after(socket: &TcpStream, idle: Duration) {
    let socket = SockRef::from(socket);
    let set = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(KEEP_ALIVE / 4));
    #[cfg(target_os = "linux")]
    let set = set.and_then(|()| socket.set_tcp_user_timeout(Some(idle + KEEP_ALIVE)));
    if let Err(error) = set {
        tracing::debug!(%error, "setting the TCP keep-alive failed");
    }
}

/// Keeps an idle connection alive, and finds out when its other end has vanished.
pub fn keep_alive(socket: &TcpStream) {
    let options = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE / 4);
    if let Err(error) = SockRef::from(socket).set_tcp_keepalive(&options) {
        tracing::debug!(%error, "enabling TCP keep-alive failed");
    }
}

/// Binds a port that the kernel chooses, which needs no claim. It fails if the machine lacks the address.
pub fn udp_socket(ip: IpAddr) -> io::Result<std::net::UdpSocket> {
    std::net::UdpSocket::bind((ip, 0))
}

/// Whether the machine has a route to an address. Sends nothing.
pub(crate) fn has_route(ip: IpAddr) -> bool {
    let any: IpAddr = if ip.is_ipv4() { [0; 4].into() } else { [0; 16].into() };
    udp_socket(any).and_then(|socket| socket.connect((ip, 9))).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[test]
    fn families_take_turns() {
        for (addrs, expected) in [
            (&[][..], &[][..]),
            (&["[::1]:1", "[::2]:1", "1.1.1.1:1"], &["[::1]:1", "1.1.1.1:1", "[::2]:1"]),
            (&["1.1.1.1:1", "2.2.2.2:1", "3.3.3.3:1", "[::1]:1"], &["1.1.1.1:1", "[::1]:1", "2.2.2.2:1", "3.3.3.3:1"]),
        ] {
            let parse = |all: &[&str]| all.iter().map(|addr| addr.parse().unwrap()).collect::<Vec<SocketAddr>>();
            assert_eq!(in_turn(&parse(addrs)), parse(expected));
        }
    }

    #[tokio::test]
    async fn a_dead_address_does_not_stop_the_others() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = listener.local_addr().unwrap();
        let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let socket = connect_any(&[gone, good]).await.unwrap();
        assert_eq!(socket.peer_addr().unwrap(), good);
        assert!(SockRef::from(&socket).keepalive().unwrap());
        assert_eq!(connect_any(&[gone]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(connect_any(&[]).await.unwrap_err().kind(), io::ErrorKind::AddrNotAvailable);
        assert_eq!(connect("127.0.0.1", good.port()).await.unwrap().peer_addr().unwrap(), good);
    }
}
