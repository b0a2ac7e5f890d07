//! Allocates Pod addresses round-robin from the node's ranges, so that a freed address is not reused immediately.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use dhow_types::{ColdSort, IpPair, Uid};
use ipnet::{Ipv4Net, Ipv6Net};

/// The pod addresses of one node.
#[derive(Clone, Debug)]
pub struct Ipam {
    /// The usable addresses of each IPv4 range, in ascending order.
    ranges: Vec<Range<u32>>,
    next: u32,
    /// What makes an address of IPv6 of one of IPv4, if the node has a range of both.
    second: Option<u128>,
    taken: BTreeMap<u32, Uid>,
    by_pod: BTreeMap<Uid, u32>,
}

/// A text that is not an IPv4 range with room for pods.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an IPv4 range large enough for Pods, such as `10.64.0.0/18`")]
pub struct InvalidRange(pub String);

/// No address is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has no free Pod addresses")]
pub struct RangeExhausted;

impl Ipam {
    /// From the node's ranges, joined by commas: an IPv4 range, maybe an IPv6 range of at least its size, then the extra
    /// ranges. The first two addresses of each (network and gateway) and the last stay free.
    pub fn new(cidrs: &str) -> Result<Self, InvalidRange> {
        let bad = || InvalidRange(cidrs.to_owned());
        let mut texts = cidrs.split(',');
        let first: Ipv4Net = texts.next().and_then(|text| text.parse().ok()).ok_or_else(bad)?;
        let second = texts.clone().next().and_then(|second| second.parse::<Ipv6Net>().ok());
        let second = second.filter(|second| 128 - second.prefix_len() >= 32 - first.prefix_len());
        let second = second.and_then(|second| second.network().to_bits().checked_sub(first.network().to_bits().into()));
        let usable = |range: Ipv4Net| {
            (1..=29).contains(&range.prefix_len()).then(|| u32::from(range.network()) + 2..u32::from(range.broadcast()))
        };
        let mut ranges = vec![usable(first).ok_or_else(bad)?];
        let next = ranges[0].start;
        ranges.extend(texts.filter_map(|text| usable(text.parse().ok()?)));
        ranges.cold_sort_by_key(|range| range.start);
        Ok(Self { ranges, next, second, taken: BTreeMap::new(), by_pod: BTreeMap::new() })
    }

    /// Whether `other` has all of these ranges, so that Pods can keep their addresses.
    pub fn is_within(&self, other: &Ipam) -> bool {
        self.ranges.iter().all(|range| other.ranges.contains(range))
    }

    /// Allocates from the ranges of `wider` from now on.
    pub fn widen(&mut self, wider: &Ipam) {
        self.ranges.clone_from(&wider.ranges);
    }

    /// Returns the number of addresses that Pods can have.
    pub fn size(&self) -> u64 {
        self.ranges.iter().map(|range| u64::from(range.end - range.start)).sum()
    }

    /// Keeps the address that a pod already has, if it lies in a range and is free.
    pub fn reserve(&mut self, uid: &Uid, ip: IpAddr) -> bool {
        let IpAddr::V4(ip) = ip else { return false };
        let ip = u32::from(ip);
        if !self.ranges.iter().any(|range| range.contains(&ip)) || self.taken.get(&ip).is_some_and(|owner| owner != uid)
        {
            return false;
        }
        self.free(uid);
        self.taken.insert(ip, uid.clone());
        self.by_pod.insert(uid.clone(), ip);
        true
    }

    /// The pod's addresses; new ones if it has none.
    pub fn assign(&mut self, uid: &Uid) -> Result<IpPair, RangeExhausted> {
        if let Some(ip) = self.by_pod.get(uid) {
            return Ok(self.pair(*ip));
        }
        if self.taken.len() as u64 >= self.size() {
            return Err(RangeExhausted);
        }
        let later = self.ranges.iter().flat_map(|range| range.start.max(self.next)..range.end);
        let earlier = self.ranges.iter().flat_map(|range| range.start..range.end.min(self.next));
        let ip = later.chain(earlier).find(|ip| !self.taken.contains_key(ip)).ok_or(RangeExhausted)?;
        self.next = ip + 1;
        self.taken.insert(ip, uid.clone());
        self.by_pod.insert(uid.clone(), ip);
        Ok(self.pair(ip))
    }

    fn pair(&self, ip: u32) -> IpPair {
        let second = self.second.map(|second| Ipv6Addr::from_bits(second + u128::from(ip)).into());
        IpPair { first: Ipv4Addr::from(ip).into(), second }
    }

    /// Gives the pod's address back.
    pub fn free(&mut self, uid: &Uid) {
        if let Some(ip) = self.by_pod.remove(uid) {
            self.taken.remove(&ip);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uid(n: u32) -> Uid {
        Uid::new(format!("u{n}"))
    }

    #[test]
    fn addresses_go_round_and_are_given_back() {
        let mut ipam = Ipam::new("10.64.0.0/29").unwrap();
        let got: Vec<_> = (0..5).map(|n| ipam.assign(&uid(n)).unwrap().to_string()).collect();
        assert_eq!(got, ["10.64.0.2", "10.64.0.3", "10.64.0.4", "10.64.0.5", "10.64.0.6"]);
        assert_eq!(ipam.assign(&uid(9)), Err(RangeExhausted));
        ipam.free(&uid(1));
        ipam.free(&uid(3));
        assert_eq!(ipam.assign(&uid(10)).unwrap().to_string(), "10.64.0.3");
        assert_eq!(ipam.assign(&uid(11)).unwrap().to_string(), "10.64.0.5");
        assert_eq!(ipam.assign(&uid(0)).unwrap().to_string(), "10.64.0.2", "a pod keeps its address");
    }

    #[test]
    fn a_pod_takes_its_old_address_up_again_if_it_is_free() {
        let mut ipam = Ipam::new("10.64.64.0/18").unwrap();
        assert!(ipam.reserve(&uid(1), "10.64.64.2".parse().unwrap()));
        assert!(!ipam.reserve(&uid(2), "10.64.64.2".parse().unwrap()));
        assert!(!ipam.reserve(&uid(2), "10.64.0.9".parse().unwrap()), "outside of the range");
        assert_eq!(ipam.assign(&uid(2)).unwrap().to_string(), "10.64.64.3");
    }

    #[test]
    fn a_second_range_gives_each_pod_a_second_address() {
        for (ranges, expected) in [
            ("10.64.64.0/18,fd00:1::a40:4000/114", "10.64.64.2,fd00:1::a40:4002"),
            ("10.64.64.0/18,fd00:1::/64", "10.64.64.2,fd00:1::2"),
            ("10.64.64.0/18,fd00:1::/120", "10.64.64.2"),
        ] {
            assert_eq!(Ipam::new(ranges).unwrap().assign(&uid(1)).unwrap().to_string(), expected, "{ranges}");
        }
    }

    #[test]
    fn an_extra_range_adds_addresses_of_both_families() {
        let mut ipam = Ipam::new("10.64.1.0/29,fd00::a40:100/125").unwrap();
        assert!((0..5).all(|n| ipam.assign(&uid(n)).is_ok()));
        assert_eq!(ipam.assign(&uid(5)), Err(RangeExhausted));
        let wider = Ipam::new("10.64.1.0/29,fd00::a40:100/125,10.64.0.0/29").unwrap();
        assert!(ipam.is_within(&wider) && !wider.is_within(&ipam));
        ipam.widen(&wider);
        assert_eq!(ipam.assign(&uid(5)).unwrap().to_string(), "10.64.0.2,fd00::a40:2");
        assert_eq!(ipam.assign(&uid(0)).unwrap().to_string(), "10.64.1.2,fd00::a40:102");
    }

    #[test]
    fn what_is_no_range_is_refused() {
        for text in ["", "10.64.0.0", "10.64.0.0/31", "10.64.0.0/x", "fd00::/64", "300.1.1.1/8"] {
            assert!(Ipam::new(text).is_err(), "{text}");
        }
    }
}
