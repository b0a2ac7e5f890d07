//! The address pools for Services of type LoadBalancer and for Gateways, used instead of the nodes' addresses.

use dhow_net_types::Cidr;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

/// Addresses of a family that are looked at: those of a network of 16 bits.
const POOL_MAX: usize = 1 << 16;

/// Addresses of one family that follow each other. Those of IPv4 are numbers as IPv6 maps them (`::ffff:192.0.2.1`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Range {
    first: u128,
    last: u128,
}

fn number(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

fn address(number: u128) -> IpAddr {
    Ipv6Addr::from_bits(number).to_canonical()
}

impl Range {
    fn new(first: IpAddr, last: IpAddr) -> Option<Self> {
        let range = Self { first: number(first), last: number(last) };
        (first.is_ipv6() == last.is_ipv6() && range.first <= range.last).then_some(range)
    }

    /// Reads `192.0.2.0/28`, `192.0.2.10-192.0.2.20` or one address. Of a network, its own address is left out, and with IPv4 that
    /// for all.
    fn parse(text: &str) -> Option<Self> {
        let ip = |text: &str| text.trim().parse::<IpAddr>().ok();
        if let Some((first, last)) = text.split_once('-') {
            return Self::new(ip(first)?, ip(last)?);
        }
        if !text.contains('/') {
            return Self::new(ip(text)?, ip(text)?);
        }
        let network: Cidr = text.trim().parse().ok()?;
        let bits = if network.first().is_ipv6() { 128 } else { 32 } - u32::from(network.prefix());
        let first = number(network.first());
        let size = u128::MAX.checked_shr(128 - bits).unwrap_or(0);
        let for_all = u128::from(network.first().is_ipv4());
        let all = Self { first, last: first + size };
        Some(if size > 2 { Self { first: first + 1, last: all.last - for_all } } else { all })
    }

    fn is_ipv6(&self) -> bool {
        address(self.first).is_ipv6()
    }
}

/// Whether a text is a part of a pool.
pub fn is_pool(text: &str) -> bool {
    Range::parse(text).is_some()
}

/// Whether two pools have an address in common.
pub fn pools_overlap(one: &[String], other: &[String]) -> bool {
    let ranges = |pool: &[String]| pool.iter().filter_map(|text| Range::parse(text)).collect::<Vec<_>>();
    ranges(one).iter().any(|one| ranges(other).iter().any(|other| one.first <= other.last && other.first <= one.last))
}

/// The addresses, and which are given out.
pub(super) struct Pool {
    ranges: Vec<Range>,
    used: BTreeSet<IpAddr>,
    /// The addresses of the namespaces that get only a share.
    limited: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The namespace that the next addresses are for.
    taker: String,
}

/// What a service asks of a pool.
pub(super) struct AddressRequest {
    /// Whether each of its families is IPv6.
    pub(super) families: Vec<bool>,
    /// Its `loadBalancerIP`.
    pub(super) address: Option<IpAddr>,
    /// What it has already.
    pub(super) current: Vec<IpAddr>,
}

/// What a service gets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Allocation {
    pub(super) addresses: Vec<IpAddr>,
    /// What it does not get, and why.
    pub(super) faults: Vec<String>,
}

impl Pool {
    /// `None` if no range is named. `used` are the addresses that services have.
    pub(super) fn new(ranges: &[String], used: impl Iterator<Item = IpAddr>) -> Option<Self> {
        let ranges: Vec<Range> = ranges.iter().filter_map(|text| Range::parse(text)).collect();
        (!ranges.is_empty()).then(|| Self {
            ranges,
            used: used.collect(),
            limited: BTreeMap::new(),
            taker: String::new(),
        })
    }

    /// Limits a namespace to three quarters of what others leave of each family, and counts addresses that it has.
    pub(super) fn limit(&mut self, namespace: &str, held: impl Iterator<Item = IpAddr>) {
        self.limited.entry(namespace.to_owned()).or_default().extend(held);
    }

    /// Charges the next addresses to a namespace.
    pub(super) fn for_namespace(&mut self, namespace: &str) -> &mut Self {
        namespace.clone_into(&mut self.taker);
        self
    }

    fn has_room(&self, is_ipv6: bool) -> bool {
        let Some(held) = self.limited.get(&self.taker) else { return true };
        let count = |all: &BTreeSet<IpAddr>| all.iter().filter(|ip| ip.is_ipv6() == is_ipv6 && self.has(**ip)).count();
        let ranges = self.ranges.iter().filter(|range| range.is_ipv6() == is_ipv6);
        let size: usize = ranges.map(|range| (range.last - range.first).min(POOL_MAX as u128) as usize + 1).sum();
        let held = count(held);
        let free = size.min(POOL_MAX).saturating_sub(count(&self.used));
        held == 0 || held < (held + free) * 3 / 4
    }

    /// Gives an address of each family that the service and the pool have; if there is none, one of the pool's first family. What
    /// the service has stays, unless it asks for another one.
    pub(super) fn allocate(&mut self, request: &AddressRequest) -> Allocation {
        let has = |family: &bool| self.ranges.iter().any(|range| range.is_ipv6() == *family);
        let mut families: Vec<bool> = request.families.iter().copied().filter(has).collect();
        if families.is_empty() {
            families.push(self.ranges[0].is_ipv6());
        }
        let mut given = Allocation::default();
        if let Some(ip) = request.address.filter(|ip| !families.contains(&ip.is_ipv6())) {
            given
                .faults
                .push(format!("`loadBalancerIP: {ip}` does not match the IP family of the Service or the pool"));
        }
        for is_ipv6 in families {
            let current = request.current.iter().copied().find(|ip| ip.is_ipv6() == is_ipv6 && self.has(*ip));
            let asked = request.address.filter(|ip| ip.is_ipv6() == is_ipv6 && Some(*ip) != current);
            let free = match asked {
                Some(ip) if self.take(ip) => Some(ip),
                Some(ip) => {
                    given.faults.push(format!(
                        "`loadBalancerIP: {ip}` is not in the load balancer's pool, or is already in use or beyond the namespace's share"
                    ));
                    current
                }
                None => current.or_else(|| self.first_free(is_ipv6).filter(|ip| self.take(*ip))),
            };
            if free.is_none() && asked.is_none() {
                let family = if is_ipv6 { "IPv6" } else { "IPv4" };
                given.faults.push(format!("the load balancer's pool has no free {family} address for this namespace"));
            }
            self.used.extend(free);
            given.addresses.extend(free);
        }
        given
    }

    /// Takes an address, if it is in the pool, free, and within the namespace's share.
    pub(super) fn take(&mut self, ip: IpAddr) -> bool {
        let is_taken = self.has(ip) && self.has_room(ip.is_ipv6()) && self.used.insert(ip);
        if let Some(held) = self.limited.get_mut(&self.taker).filter(|_| is_taken) {
            held.insert(ip);
        }
        is_taken
    }

    /// Takes the first free address, preferably of the pool's first family.
    pub(super) fn take_any(&mut self) -> Option<IpAddr> {
        let first = self.ranges[0].is_ipv6();
        self.first_free(first).or_else(|| self.first_free(!first)).filter(|ip| self.take(*ip))
    }

    fn has(&self, ip: IpAddr) -> bool {
        self.ranges.iter().any(|range| (range.first..=range.last).contains(&number(ip)))
    }

    fn first_free(&self, is_ipv6: bool) -> Option<IpAddr> {
        let ranges = self.ranges.iter().filter(|range| range.is_ipv6() == is_ipv6);
        let all = ranges.flat_map(|range| range.first..=range.last).take(POOL_MAX);
        all.map(address).find(|ip| !self.used.contains(ip))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_is_a_network_a_range_or_an_address() {
        for (text, expected) in [
            ("192.0.2.0/28", Some(("192.0.2.1", "192.0.2.14"))),
            ("192.0.2.4/31", Some(("192.0.2.4", "192.0.2.5"))),
            ("192.0.2.7/32", Some(("192.0.2.7", "192.0.2.7"))),
            ("192.0.2.10-192.0.2.20", Some(("192.0.2.10", "192.0.2.20"))),
            ("192.0.2.7", Some(("192.0.2.7", "192.0.2.7"))),
            ("0.0.0.0/0", Some(("0.0.0.1", "255.255.255.254"))),
            ("2001:db8::/64", Some(("2001:db8::1", "2001:db8::ffff:ffff:ffff:ffff"))),
            ("2001:db8::8/127", Some(("2001:db8::8", "2001:db8::9"))),
            ("2001:db8::a - 2001:db8::f", Some(("2001:db8::a", "2001:db8::f"))),
            ("2001:db8::7", Some(("2001:db8::7", "2001:db8::7"))),
            ("::/0", Some(("::1", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"))),
            ("192.0.2.20-192.0.2.10", None),
            ("192.0.2.1-2001:db8::1", None),
            ("2001:db8::/129", None),
            ("home", None),
        ] {
            let range = expected.map(|(first, last)| Range {
                first: number(first.parse().unwrap()),
                last: number(last.parse().unwrap()),
            });
            assert_eq!(Range::parse(text), range, "{text}");
        }
    }

    #[test]
    fn a_limited_namespace_leaves_addresses_to_others() {
        let mut pool = Pool::new(&["192.0.2.1-192.0.2.16".to_owned()], std::iter::empty()).unwrap();
        pool.limit("a", std::iter::empty());
        pool.limit("b", std::iter::empty());
        let taken = ["a", "b", "c"].map(|name| std::iter::from_fn(|| pool.for_namespace(name).take_any()).count());
        assert_eq!(taken, [12, 3, 1]);
    }

    #[test]
    fn a_service_gets_an_address_of_each_family() {
        let v4 = false;
        let v6 = true;
        let both = ["192.0.2.1-192.0.2.2", "2001:db8::1-2001:db8::2"];
        let used = ["192.0.2.1", "2001:db8::1"];
        for (pool, families, asked, current, expected, faults) in [
            (&both[..], &[v4][..], "", &[][..], &["192.0.2.2"][..], 0),
            (&both, &[v6], "", &[], &["2001:db8::2"], 0),
            (&both, &[v6, v4], "", &[], &["2001:db8::2", "192.0.2.2"], 0),
            // What it has stays; what it has of a family that it has no more is free again.
            (&both, &[v4, v6], "", &["192.0.2.1"], &["192.0.2.1", "2001:db8::2"], 0),
            (&both, &[v6], "", &["192.0.2.1", "2001:db8::1"], &["2001:db8::1"], 0),
            (&both, &[v6], "", &["2001:db8:9::1"], &["2001:db8::2"], 0),
            // It may ask for one of them.
            (&both, &[v4, v6], "2001:db8::2", &["2001:db8::1"], &["192.0.2.2", "2001:db8::2"], 0),
            (&both, &[v4], "192.0.2.1", &[], &[], 1),
            (&both, &[v4], "192.0.2.9", &["192.0.2.1"], &["192.0.2.1"], 1),
            (&both, &[v4], "2001:db8::2", &[], &["192.0.2.2"], 1),
            // Of a family that the pool has not, there is none.
            (&both[..1], &[v4, v6], "", &[], &["192.0.2.2"], 0),
            (&both[..1], &[v6], "", &[], &["192.0.2.2"], 0),
            (&["192.0.2.1", "2001:db8::2"], &[v4, v6], "", &[], &["2001:db8::2"], 1),
        ] {
            let ips = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<IpAddr>>();
            let ranges: Vec<String> = pool.iter().map(|range| (*range).to_owned()).collect();
            let mut pool = Pool::new(&ranges, ips(&used).into_iter()).unwrap();
            let request =
                AddressRequest { families: families.to_vec(), address: asked.parse().ok(), current: ips(current) };
            let given = pool.allocate(&request);
            let case = format!("{ranges:?} {families:?} {asked} {current:?}: {given:?}");
            assert_eq!((&given.addresses, given.faults.len()), (&ips(expected), faults), "{case}");
            assert!(given.addresses.iter().all(|ip| pool.used.contains(ip)), "{case}");
        }
    }
}
