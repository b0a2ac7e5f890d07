//! Binds the sockets of a control node, and determines the address that it announces.

use crate::error::ServerError;
use crate::pki;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use tokio::net::{TcpListener, TcpSocket};

/// Maximum attempts to bind a port that the system chooses. Its choice for TCP may be taken for UDP.
const BIND_ATTEMPTS: usize = 16;
/// Connections that wait to be accepted, as when a fleet returns at once. Linux lowers it to `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;

pub(super) struct Sockets {
    pub(super) listener: TcpListener,
    pub(super) udp: UdpSocket,
    pub(super) bound: SocketAddr,
}

/// Binds TCP and UDP to the same address.
#[expect(clippy::disallowed_methods, reason = "nodes reserve the control nodes' ports in their tables of claims")]
pub(super) fn bind(bind: SocketAddr) -> Result<Sockets, ServerError> {
    let failed = |source| ServerError::Bind { address: bind, source };
    let mut attempt = 1;
    loop {
        let listen = || {
            let socket = if bind.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            socket.set_reuseaddr(true)?;
            socket.bind(bind)?;
            socket.listen(BACKLOG)
        };
        let listener = listen().map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        match UdpSocket::bind(address) {
            Ok(udp) => return Ok(Sockets { listener, udp, bound: address }),
            Err(_) if bind.port() == 0 && attempt < BIND_ATTEMPTS => attempt += 1,
            Err(source) => return Err(failed(source)),
        }
    }
}

/// Returns the address to announce, which is the machine's own if this node listens on all addresses.
pub(super) fn reachable(bound: SocketAddr) -> SocketAddr {
    let ip =
        if bound.ip().is_unspecified() { pki::host_ip().unwrap_or(Ipv4Addr::LOCALHOST.into()) } else { bound.ip() };
    SocketAddr::new(ip, bound.port())
}
