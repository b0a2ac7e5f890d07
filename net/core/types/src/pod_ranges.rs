//! The address ranges of Pods: those of the cluster, and the parts of them that nodes get.

use crate::Cidr;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// The annotations of `kube-system` with the cluster's Pod and Service ranges, each separated by commas. A cluster with
/// the default ranges needs none.
pub const CLUSTER_RANGES: [&str; 2] = ["dhow.dev/cluster-cidr", "dhow.dev/service-cidr"];
/// The prefix lengths that a node's IPv4 range can have. A `/18` has more addresses than a node can run Pods.
pub const NODE_PREFIXES: RangeInclusive<u8> = 18..=28;

/// The annotation of a Node with the ranges that it has besides `spec.podCIDRs`, separated by commas.
pub const EXTRA_POD_RANGES: &str = "dhow.dev/extra-pod-cidrs";

/// Maximum ranges of a cluster, of both families together.
pub const POD_RANGES_MAX: usize = 8;

/// Splits the value of [`EXTRA_POD_RANGES`].
pub fn extra_ranges(annotation: Option<&str>) -> impl Iterator<Item = &str> {
    annotation.into_iter().flat_map(|text| text.split(',')).filter(|range| !range.is_empty())
}

/// The Pod ranges of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodRanges {
    /// In the order in which they are used. There is at least one, and they do not overlap.
    pub ipv4: Vec<Cidr>,
    /// A Pod's IPv6 address is this range's prefix followed by its IPv4 address.
    pub ipv6: Option<Cidr>,
}

impl PodRanges {
    /// The ranges of both families.
    pub fn all(&self) -> impl Iterator<Item = Cidr> + '_ {
        self.ipv4.iter().copied().chain(self.ipv6)
    }
}

impl FromStr for PodRanges {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ranges = text.split(',').map(|range| range.trim().parse::<Cidr>().map_err(|error| error.to_string()));
        let ranges = ranges.collect::<Result<Vec<_>, _>>()?;
        let (ipv4, ipv6): (Vec<Cidr>, Vec<Cidr>) = ranges.iter().partition(|range| range.first().is_ipv4());
        if ipv4.is_empty() || ipv6.len() > 1 || ranges.len() > POD_RANGES_MAX {
            return Err(format!(
                "expected at least one IPv4 range and at most one IPv6 range, up to {POD_RANGES_MAX} in all"
            ));
        }
        for (at, range) in ipv4.iter().enumerate() {
            if !(8..=24).contains(&range.prefix()) {
                return Err(format!("the prefix length of {range} must be 8 to 24"));
            }
            if let Some(other) = ipv4[..at].iter().find(|other| other.overlaps(*range)) {
                return Err(format!("{range} overlaps {other}"));
            }
        }
        match ipv6.first().copied() {
            Some(range) if range.part_ending_in(ipv4[0]).is_none() => {
                Err(format!("the prefix length of {range} must be 8 to 96"))
            }
            ipv6 => Ok(Self { ipv4, ipv6 }),
        }
    }
}

impl fmt::Display for PodRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.all().map(|range| range.to_string()).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_of_a_cluster_are_checked() {
        for (text, want) in [
            ("10.64.0.0/10", "10.64.0.0/10"),
            ("10.64.0.0/10, fd00::/64,10.128.0.0/9", "10.64.0.0/10,10.128.0.0/9,fd00::/64"),
            ("fd00::/64", "expected at least one IPv4 range"),
            ("10.64.0.0/10,fd00::/64,fd01::/64", "expected at least one IPv4 range"),
            ("10.64.0.0/10,10.0.0.0/9", "10.0.0.0/9 overlaps 10.64.0.0/10"),
            ("10.64.0.0/10,fd00::/112", "the prefix length of fd00::/112 must be 8 to 96"),
            ("0.0.0.0/0", "the prefix length of 0.0.0.0/0 must be 8 to 24"),
            ("10.64.0.0/10,", "`` is not an address range"),
        ] {
            let found = text.parse::<PodRanges>().map_or_else(|why| why, |ranges| ranges.to_string());
            assert!(found.starts_with(want), "{text}: {found}");
        }
    }
}
