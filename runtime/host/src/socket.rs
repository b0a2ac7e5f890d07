//! Shared parts of TCP and UDP sockets: address families, options, error codes.

pub(crate) mod inputs;
pub(crate) mod posix;
pub(crate) mod readiness;
mod view;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use dhow_switch::{KeepAlive, NetError, PodNet, Stream};
use dhow_types::Rng;
use wasmtime_wasi::p2::SocketResult;
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddressFamily};

pub(crate) use view::{Sockets, SocketsView};

/// The longest name that DNS allows.
pub(crate) const NAME_BYTES_MAX: usize = 253;
/// The most that one read hands to a guest: one full pipe.
pub(crate) const READ_BYTES_MAX: usize = 64 * 1024;

/// The buffer size that a guest reads back until it sets one; the pipes' sizes are fixed.
const BUFFER_BYTES_DEFAULT: u64 = 64 * 1024;
/// Connections that wait to be accepted when the guest names no backlog; more are refused.
const BACKLOG_DEFAULT: usize = 128;
/// The largest backlog a guest gets, as `net.core.somaxconn` of Linux.
pub(crate) const BACKLOG_MAX: u64 = 4096;

/// The family of a socket. One of IPv6 is that of a dual-stack host: bound to `::` it hears everybody, and it sees those who have
/// come by IPv4, and reaches them, by mapped addresses (`::ffff:10.64.0.2`). Outside of the cluster it reaches IPv6 as the node
/// does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SocketFamily {
    V4,
    V6,
}

impl SocketFamily {
    /// All addresses of the Pod, and any port.
    pub(crate) fn unspecified(self) -> SocketAddr {
        match self {
            Self::V4 => (Ipv4Addr::UNSPECIFIED, 0).into(),
            Self::V6 => (Ipv6Addr::UNSPECIFIED, 0).into(),
        }
    }

    /// Converts a guest's address to a network address. Returns `None` if the address family differs.
    pub(crate) fn to_network(self, address: SocketAddr) -> Option<SocketAddr> {
        let is_of_it = address.is_ipv6() == matches!(self, Self::V6);
        is_of_it.then(|| SocketAddr::new(address.ip().to_canonical(), address.port()))
    }

    /// Converts a network address to the form that the guest sees.
    pub(crate) fn to_guest(self, address: SocketAddr) -> SocketAddr {
        match (self, address) {
            (Self::V6, SocketAddr::V4(v4)) => (v4.ip().to_ipv6_mapped(), v4.port()).into(),
            (Self::V4, SocketAddr::V6(v6)) => (pseudo_ipv4(*v6.ip()), v6.port()).into(),
            _ => address,
        }
    }

    /// Where something goes that the guest sends. `None` if nothing can be sent to such an address.
    pub(crate) fn destination(self, to: SocketAddr) -> Option<SocketAddr> {
        self.unicast(to).filter(|to| to.port() != 0 && !to.ip().is_unspecified())
    }

    /// As [`to_network`](Self::to_network), but also `None` for a multicast or broadcast address.
    pub(crate) fn unicast(self, address: SocketAddr) -> Option<SocketAddr> {
        self.to_network(address).filter(|address| match address.ip() {
            IpAddr::V4(ip) => !ip.is_multicast() && !ip.is_broadcast(),
            IpAddr::V6(ip) => !ip.is_multicast(),
        })
    }
}

/// An address of IPv4 that stands for one of IPv6, for a program that listens by IPv4 and is called through a port of the host:
/// wasi-libc ends a program that is given an address of another family than its socket's. It is from `240.0.0.0/4`, which nobody
/// has, and the same each time.
fn pseudo_ipv4(ip: Ipv6Addr) -> Ipv4Addr {
    if ip.is_loopback() {
        return Ipv4Addr::LOCALHOST;
    }
    let bits = ip.to_bits();
    let hash = Rng::new(bits as u64 ^ ((bits >> 64) as u64).rotate_left(32)).next_u64();
    Ipv4Addr::from_bits(0xf000_0000 | (hash >> 36) as u32)
}

/// The address that a UDP socket of a pod has towards its peer: a program that wants to know its own address connects one and
/// asks.
pub(crate) fn local_towards(bound: SocketAddr, peer: Option<SocketAddr>, net: &PodNet) -> SocketAddr {
    match peer {
        Some(peer) if bound.ip().is_unspecified() => {
            let ip = if peer.ip().is_loopback() { peer.ip() } else { net.ip_towards(peer.ip()) };
            SocketAddr::new(ip, bound.port())
        }
        _ => bound,
    }
}

impl From<IpAddressFamily> for SocketFamily {
    fn from(family: IpAddressFamily) -> Self {
        match family {
            IpAddressFamily::Ipv4 => Self::V4,
            IpAddressFamily::Ipv6 => Self::V6,
        }
    }
}

impl From<SocketFamily> for IpAddressFamily {
    fn from(family: SocketFamily) -> Self {
        match family {
            SocketFamily::V4 => Self::Ipv4,
            SocketFamily::V6 => Self::Ipv6,
        }
    }
}

/// What a guest chooses on any socket and reads back; only the family has a meaning on a virtual network.
#[derive(Clone, Copy)]
pub(crate) struct Tunables {
    pub(crate) family: SocketFamily,
    pub(crate) hop_limit: u8,
    pub(crate) receive_buffer: u64,
    pub(crate) send_buffer: u64,
}

impl Tunables {
    pub(crate) fn new(family: SocketFamily) -> Self {
        Self { family, hop_limit: 64, receive_buffer: BUFFER_BYTES_DEFAULT, send_buffer: BUFFER_BYTES_DEFAULT }
    }
}

/// What a guest chooses on a TCP socket and reads back.
#[derive(Clone, Copy)]
pub(crate) struct TcpOptions {
    pub(crate) backlog: usize,
    pub(crate) keep_alive: KeepAliveOptions,
    pub(crate) tunables: Tunables,
}

/// The keep-alive of a TCP socket, in the units of WASI.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeepAliveOptions {
    pub(crate) enabled: bool,
    pub(crate) idle_ns: u64,
    pub(crate) interval_ns: u64,
    pub(crate) count: u32,
}

impl Default for KeepAliveOptions {
    fn default() -> Self {
        Self { enabled: false, idle_ns: 7_200_000_000_000, interval_ns: 75_000_000_000, count: 9 }
    }
}

impl TcpOptions {
    pub(crate) fn new(family: SocketFamily) -> Self {
        Self { backlog: BACKLOG_DEFAULT, keep_alive: KeepAliveOptions::default(), tunables: Tunables::new(family) }
    }

    /// Passes on what has a meaning to a connection. One whose guest has chosen nothing stays as the switch made it, which
    /// keeps connections to the outside alive.
    pub(crate) fn apply(&self, stream: &Stream) {
        let KeepAliveOptions { enabled, idle_ns, interval_ns, count } = self.keep_alive;
        if self.keep_alive != KeepAliveOptions::default() {
            let idle = Duration::from_nanos(idle_ns);
            let interval = Duration::from_nanos(interval_ns);
            stream.set_keep_alive(&KeepAlive { enabled, idle, interval, count });
        }
    }
}

/// Getters and setters of options that must not be zero, as the interfaces of WASI 0.2 and 0.3 have them, by the functions
/// `option` and `set_option` of the module.
macro_rules! positive_options {
    ($socket:ty; $($get:ident, $set:ident: $value:ty = $($field:ident).+;)*) => {$(
        fn $get(&mut self, this: Resource<$socket>) -> SocketResult<$value> {
            Ok(option(self, &this)?.$($field).+)
        }

        fn $set(&mut self, this: Resource<$socket>, value: $value) -> SocketResult<()> {
            set_option(self, &this, |options| set_positive(&mut options.$($field).+, value))
        }
    )*};
}
pub(crate) use positive_options;

/// Sets a value that must not be zero.
pub(crate) fn set_positive<T: PartialEq + Default>(slot: &mut T, value: T) -> SocketResult<()> {
    if value == T::default() {
        return Err(ErrorCode::InvalidArgument.into());
    }
    *slot = value;
    Ok(())
}

/// The error code that a guest sees for a failure of the Pod's network.
pub(crate) fn error_code(error: NetError) -> ErrorCode {
    match error {
        NetError::Refused => ErrorCode::ConnectionRefused,
        NetError::AddrInUse | NetError::NoFreePort => ErrorCode::AddressInUse,
        NetError::NoDescriptor => ErrorCode::NewSocketLimit,
        NetError::AddrNotAvailable => ErrorCode::AddressNotBindable,
        NetError::HostUnreachable => ErrorCode::RemoteUnreachable,
        NetError::NoBuffers => ErrorCode::OutOfMemory,
        NetError::TimedOut => ErrorCode::Timeout,
        NetError::Reset => ErrorCode::ConnectionReset,
        NetError::NameNotFound => ErrorCode::NameUnresolvable,
        NetError::Denied | NetError::LoopbackClosed => ErrorCode::AccessDenied,
        NetError::InvalidState => ErrorCode::InvalidState,
        NetError::MessageTooLarge => ErrorCode::DatagramTooLarge,
        NetError::ResolverFailure => ErrorCode::TemporaryResolverFailure,
        _ => ErrorCode::Unknown,
    }
}

/// [`SocketFamily::destination`] in the words of WASI 0.2.
pub(crate) fn destination(family: SocketFamily, to: SocketAddr) -> Result<SocketAddr, ErrorCode> {
    family.destination(to).ok_or(ErrorCode::InvalidArgument)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_of_ipv6_is_one_of_a_dual_stack_host() {
        for (family, to, expected) in [
            (SocketFamily::V4, "10.64.0.2:80", Some("10.64.0.2:80")),
            (SocketFamily::V4, "[::1]:80", None),
            (SocketFamily::V6, "10.64.0.2:80", None),
            (SocketFamily::V6, "[::ffff:10.64.0.2]:80", Some("10.64.0.2:80")),
            (SocketFamily::V6, "[::1]:80", Some("[::1]:80")),
            (SocketFamily::V6, "[2001:db8::1]:80", Some("[2001:db8::1]:80")),
            (SocketFamily::V6, "[::ffff:224.0.0.1]:80", None),
            (SocketFamily::V6, "[::]:80", None),
            (SocketFamily::V6, "[::1]:0", None),
        ] {
            let expected = expected.map(|to: &str| to.parse().unwrap());
            assert_eq!(family.destination(to.parse().unwrap()), expected, "{family:?} {to}");
        }
    }

    #[test]
    fn a_socket_is_told_addresses_of_its_own_family() {
        for (family, peer, expected) in [
            (SocketFamily::V4, "192.0.2.1:9", "192.0.2.1:9"),
            (SocketFamily::V4, "[::1]:9", "127.0.0.1:9"),
            (SocketFamily::V6, "192.0.2.1:9", "[::ffff:192.0.2.1]:9"),
            (SocketFamily::V6, "[2001:db8::1]:9", "[2001:db8::1]:9"),
        ] {
            assert_eq!(family.to_guest(peer.parse().unwrap()), expected.parse().unwrap(), "{family:?} {peer}");
        }
        let shown = ["[2001:db8::1]:9", "[2001:db8::1]:9", "[2001:db8::2]:9", "[2001:db8:1::1]:9"]
            .map(|peer| SocketFamily::V4.to_guest(peer.parse().unwrap()));
        assert!(shown.iter().all(|shown| matches!(shown.ip(), IpAddr::V4(ip) if ip.octets()[0] >= 240)), "{shown:?}");
        assert!(shown[0] == shown[1] && shown[1] != shown[2] && shown[1] != shown[3], "{shown:?}");
    }
}
