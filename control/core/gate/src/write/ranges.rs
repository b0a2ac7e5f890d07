//! The ranges from which Service addresses and ports are allocated.

use super::View;
use dhow_api::{Tree, meta};
use dhow_net_types::Cidr;
use dhow_state::Key;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The ServiceCIDR that names the ranges.
const RESOURCE: &str = "servicecidrs.networking.k8s.io";
const NAME: &str = "kubernetes";

/// What a control node is started with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceRanges {
    first: Cidr,
    /// For a cluster that begins with this start. From then on the ServiceCIDR `kubernetes` says whether there is one.
    second: Option<Cidr>,
    /// The ranges of Pod addresses.
    pods: [Option<Cidr>; dhow_net_types::POD_RANGES_MAX],
    /// The first node port.
    pub node_port_min: u16,
    /// The last node port.
    pub node_port_max: u16,
}

impl ServiceRanges {
    /// Reads a range of IPv4, `10.43.0.0/16`, or that and one of IPv6 behind a comma; node ports are Kubernetes' 30000–32767.
    pub fn parse(text: &str) -> Option<ServiceRanges> {
        let (first, second) = text.split_once(',').map_or((text, None), |(first, second)| (first, Some(second)));
        // Between 8 and 28 bits there is room for services.
        let first: Cidr = first.trim().parse().ok()?;
        let is_good = first.first().is_ipv4() && (8..=28).contains(&first.prefix());
        let second = match second {
            Some(text) => Some(second_range(text.trim())?),
            None => None,
        };
        is_good.then_some(ServiceRanges {
            first,
            second,
            pods: Default::default(),
            node_port_min: 30000,
            node_port_max: 32767,
        })
    }

    /// The address of the `kubernetes` service: the first of the range.
    pub fn api_address(&self) -> IpAddr {
        AddressRange(self.first).at(1)
    }

    /// The address of the cluster's DNS server: the tenth of the range.
    pub(super) fn dns_address(&self) -> IpAddr {
        AddressRange(self.first).at(10)
    }

    /// Adds the cluster's Pod ranges, separated by commas. No Service may have an address in them.
    pub fn with_pod_ranges(self, text: &str) -> ServiceRanges {
        let mut ranges = text.split(',').filter_map(|range| range.trim().parse().ok());
        ServiceRanges { pods: std::array::from_fn(|_| ranges.next()), ..self }
    }

    /// All ranges of Services and Pods.
    pub(super) fn cluster_ranges(&self, view: &dyn View) -> Vec<Cidr> {
        let second = self.of_family("IPv6", view).map(|range| range.cidr()).or(self.second);
        [Some(self.first), second].into_iter().chain(self.pods).flatten().collect()
    }

    /// The ranges for a new cluster, as they are written.
    pub fn cidrs(&self) -> Vec<String> {
        [self.first].iter().chain(&self.second).map(Cidr::to_string).collect()
    }

    /// The cluster's Pod ranges, IPv4 first.
    pub(super) fn pod_ranges(&self) -> Vec<Cidr> {
        self.pods.into_iter().flatten().collect()
    }

    /// The range of a family; `None` if the cluster has none.
    pub(super) fn of_family(&self, family: &str, view: &dyn View) -> Option<AddressRange> {
        if family == "IPv4" {
            return Some(AddressRange(self.first));
        }
        let tree = view.get(&Key::new(RESOURCE, "", NAME))?.tree();
        let ranges = meta::list(&tree, "spec.cidrs").iter().filter_map(Tree::as_str);
        ranges.filter_map(second_range).map(AddressRange).next()
    }
}

/// A range of IPv6 with room for services.
fn second_range(text: &str) -> Option<Cidr> {
    text.parse::<Cidr>().ok().filter(|range| range.first().is_ipv6() && (8..=116).contains(&range.prefix()))
}

/// A range of at least 16 addresses.
#[derive(Clone, Copy, Debug)]
pub(super) struct AddressRange(Cidr);

impl AddressRange {
    pub(super) fn size(&self) -> u128 {
        let bits = if self.0.first().is_ipv4() { 32 } else { 128 };
        1 << (bits - self.0.prefix())
    }

    /// The address at a place, which must be below the size.
    pub(super) fn at(&self, place: u128) -> IpAddr {
        match self.0.first() {
            IpAddr::V4(first) => Ipv4Addr::from_bits(first.to_bits() | place as u32).into(),
            IpAddr::V6(first) => Ipv6Addr::from_bits(first.to_bits() | place).into(),
        }
    }

    /// Whether a service can have the address: the first and the last one stand for the network.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        self.0.contains(ip) && ip != self.at(0) && ip != self.at(self.size() - 1)
    }

    pub(super) fn cidr(&self) -> Cidr {
        self.0
    }
}
