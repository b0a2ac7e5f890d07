//! The ports that external clients connect to.

use crate::Proto;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// Ports below this one may need privileges.
const PRIVILEGED_END: u16 = 1024;
/// Added to such a port if the node cannot open it: 80 becomes 8080.
const FALLBACK_OFFSET: u16 = 8000;

/// A port that external clients connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Frontend {
    /// A single address, or `None` for the addresses of all nodes.
    pub address: Option<IpAddr>,
    /// The port that the objects ask for.
    pub port: u16,
    /// The transport protocol.
    pub proto: Proto,
}

impl Frontend {
    /// A TCP port on the nodes' addresses.
    pub const fn tcp(port: u16) -> Self {
        Self { address: None, port, proto: Proto::Tcp }
    }

    /// A port on a single address.
    pub fn of(at: SocketAddr, proto: Proto) -> Self {
        Self { address: Some(at.ip()), port: at.port(), proto }
    }

    /// Whether it is port 80 or 443 of the nodes, for which Ingresses and Gateways come first.
    pub fn is_web(self) -> bool {
        self == Self::tcp(80) || self == Self::tcp(443)
    }

    /// The port that a node tries if it cannot open a privileged one.
    pub fn fallback(port: u16) -> Option<u16> {
        (port < PRIVILEGED_END).then(|| port + FALLBACK_OFFSET)
    }

    /// The privileged port whose fallback this one is.
    pub(crate) fn falls_back_to(port: u16) -> Option<u16> {
        port.checked_sub(FALLBACK_OFFSET).filter(|from| *from < PRIVILEGED_END)
    }
}

/// `80`, `53/UDP` or `192.0.2.1:80`.
impl fmt::Display for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(ip) => write!(f, "{}", SocketAddr::new(ip, self.port))?,
            None => write!(f, "{}", self.port)?,
        }
        f.write_str(if self.proto == Proto::Udp { "/UDP" } else { "" })
    }
}

impl FromStr for Frontend {
    type Err = std::net::AddrParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (text, proto) = text.strip_suffix("/UDP").map_or((text, Proto::Tcp), |text| (text, Proto::Udp));
        match text.parse() {
            Ok(port) => Ok(Self { address: None, port, proto }),
            Err(_) => text.parse().map(|at: SocketAddr| Self { address: Some(at.ip()), port: at.port(), proto }),
        }
    }
}
