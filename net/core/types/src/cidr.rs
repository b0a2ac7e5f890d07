//! Address ranges in CIDR notation, such as `10.64.0.0/10`.

use ipnet::IpNet;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

/// A range of addresses that share their first bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cidr(IpNet);

/// A text that is not a range of addresses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an address range like `10.64.0.0/10`")]
pub struct CidrError(pub String);

impl Cidr {
    /// The range of `prefix` leading bits around `addr`; `None` if the address has fewer bits.
    pub fn new(addr: IpAddr, prefix: u8) -> Option<Cidr> {
        IpNet::new(addr, prefix).ok().map(|net| Cidr(net.trunc()))
    }

    /// The lowest address of the range.
    pub fn first(&self) -> IpAddr {
        self.0.network()
    }

    /// How many leading bits the addresses share.
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }

    /// Whether `addr` lies in the range; never for an address of the other family.
    pub fn contains(&self, addr: IpAddr) -> bool {
        self.0.contains(&addr)
    }

    /// Whether every address of `other` lies in the range.
    pub fn covers(&self, other: Cidr) -> bool {
        self.0.contains(&other.0)
    }

    /// Whether the ranges have an address in common.
    pub fn overlaps(&self, other: Cidr) -> bool {
        self.covers(other) || other.covers(*self)
    }

    /// The ranges of `prefix` bits that make up this one, in order; none if it is smaller than that.
    pub fn parts(&self, prefix: u8) -> impl Iterator<Item = Cidr> + use<> {
        self.0.subnets(prefix).into_iter().flatten().map(Cidr)
    }

    /// The number of addresses, or `u64::MAX` if there are more.
    pub fn size(&self) -> u64 {
        1u64.checked_shl((self.0.max_prefix_len() - self.prefix()).into()).unwrap_or(u64::MAX)
    }

    /// The part of this IPv6 range whose addresses end in those of an IPv4 range. `None` if it has no room for them.
    pub fn part_ending_in(&self, ipv4: Cidr) -> Option<Cidr> {
        let (IpAddr::V6(high), IpAddr::V4(low)) = (self.first(), ipv4.first()) else { return None };
        let first = Ipv6Addr::from_bits(high.to_bits() | u128::from(low.to_bits()));
        Cidr::new(first.into(), 96 + ipv4.prefix()).filter(|_| (8..=96).contains(&self.prefix()))
    }
}

impl FromStr for Cidr {
    type Err = CidrError;

    fn from_str(text: &str) -> Result<Self, CidrError> {
        text.parse::<IpNet>().map(|net| Cidr(net.trunc())).map_err(|_| CidrError(text.to_owned()))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_hold_their_addresses() {
        for (range, addr, inside) in [
            ("10.64.0.0/10", "10.64.0.1", true),
            ("10.64.0.0/10", "10.127.255.255", true),
            ("10.64.0.0/10", "10.128.0.0", false),
            ("10.64.0.0/10", "10.63.255.255", false),
            ("0.0.0.0/0", "255.1.2.3", true),
            ("1.2.3.4/32", "1.2.3.4", true),
            ("1.2.3.4/32", "1.2.3.5", false),
            ("fd00::/8", "fd12::1", true),
            ("fd00::/8", "10.0.0.1", false),
            ("::/0", "fe80::1", true),
        ] {
            let range: Cidr = range.parse().unwrap();
            assert_eq!(range.contains(addr.parse().unwrap()), inside, "{range} {addr}");
        }
        assert_eq!("10.65.3.4/10".parse::<Cidr>().unwrap().to_string(), "10.64.0.0/10");
    }

    #[test]
    fn what_is_no_range_is_refused() {
        for text in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0/8", "fd00::/129", "10.0.0.0/-1", "a/b"] {
            assert_eq!(text.parse::<Cidr>(), Err(CidrError(text.to_owned())));
        }
    }
}
