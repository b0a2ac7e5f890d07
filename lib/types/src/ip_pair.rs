//! The IPv4 and IPv6 addresses of one endpoint in a dual-stack network.

use std::fmt;
use std::net::IpAddr;

/// An address, and one of the other family beside it if there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpPair {
    /// The one that stands for the thing where there is room for one only.
    pub first: IpAddr,
    /// The other one.
    pub second: Option<IpAddr>,
}

impl IpPair {
    /// All addresses, the first one first.
    pub fn iter(&self) -> impl Iterator<Item = IpAddr> + use<> {
        [self.first].into_iter().chain(self.second)
    }

    /// Whether an address is one of these.
    pub fn has(&self, ip: IpAddr) -> bool {
        self.iter().any(|own| own == ip)
    }

    /// The address by which `peer` knows the thing: that of the same family, if there is one.
    pub fn towards(&self, peer: IpAddr) -> IpAddr {
        self.iter().find(|ip| ip.is_ipv6() == peer.is_ipv6()).unwrap_or(self.first)
    }
}

impl From<IpAddr> for IpPair {
    fn from(first: IpAddr) -> Self {
        Self { first, second: None }
    }
}

/// As the API writes several addresses in one text: with commas.
impl fmt::Display for IpPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.first.fmt(f)?;
        self.second.map_or(Ok(()), |second| write!(f, ",{second}"))
    }
}
