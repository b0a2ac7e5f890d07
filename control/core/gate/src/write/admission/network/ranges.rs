//! The ranges from which Service addresses and ports are allocated.

use crate::write::View;
use crate::write::admission::Attributes;
use dhow_api::field::{Fault, Faults};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_net_types::claims::NODE_PORTS;
use dhow_net_types::{Cidr, METADATA_ADDRESSES, external_ip_fault};
use dhow_state::Key;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The resource of ServiceCIDRs.
pub(crate) const SERVICE_CIDRS: &str = "servicecidrs.networking.k8s.io";
/// The ServiceCIDR with the ranges that the cluster was created with. It determines the cluster's IP families.
pub(crate) const DEFAULT_SERVICE_CIDR: &str = "kubernetes";
/// The shortest prefix of a range. The default ranges have the same limit.
const PREFIX_MIN: u8 = 8;
/// The fewest host bits of a range: two addresses remain beside the first and the last.
const HOST_BITS_MIN: u8 = 2;

/// What a control node is started with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceRanges {
    first: Cidr,
    /// For a cluster that begins with this start. From then on the ServiceCIDR `kubernetes` says whether there is one.
    second: Option<Cidr>,
    /// The ranges of Pod addresses.
    pods: [Option<Cidr>; dhow_net_types::POD_RANGES_MAX],
    /// The prefix length of each node's first Pod range, if that is fixed.
    pub node_mask: Option<u8>,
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
            node_mask: None,
            node_port_min: *NODE_PORTS.start(),
            node_port_max: *NODE_PORTS.end(),
        })
    }

    /// The address of the `kubernetes` service: the first of the range.
    pub fn api_address(&self) -> IpAddr {
        AddressRange(self.first).at(1)
    }

    /// The address of the cluster's DNS server: the tenth of the range.
    pub(crate) fn dns_address(&self) -> IpAddr {
        AddressRange(self.first).at(10)
    }

    /// Adds the cluster's Pod ranges, separated by commas. No Service may have an address in them.
    pub fn with_pod_ranges(self, text: &str) -> ServiceRanges {
        let mut ranges = text.split(',').filter_map(|range| range.trim().parse().ok());
        ServiceRanges { pods: std::array::from_fn(|_| ranges.next()), ..self }
    }

    /// All ranges of Services and Pods.
    pub(crate) fn cluster_ranges(&self, view: &dyn View) -> Vec<Cidr> {
        let second = self.of_family("IPv6", view).map(|range| range.cidr()).or(self.second);
        let further = view.list(SERVICE_CIDRS).into_iter().flat_map(|object| self.usable(&object.tree()));
        [Some(self.first), second].into_iter().chain(self.pods).flatten().chain(further).collect()
    }

    /// The ranges for a new cluster, as they are written.
    pub fn cidrs(&self) -> Vec<String> {
        [self.first].iter().chain(&self.second).map(Cidr::to_string).collect()
    }

    /// The cluster's Pod ranges, IPv4 first.
    pub(crate) fn pod_ranges(&self) -> Vec<Cidr> {
        self.pods.into_iter().flatten().collect()
    }

    /// The range of a family; `None` if the cluster has none.
    pub(crate) fn of_family(&self, family: &str, view: &dyn View) -> Option<AddressRange> {
        if family == "IPv4" {
            return Some(AddressRange(self.first));
        }
        let tree = view.get(&Key::new(SERVICE_CIDRS, "", DEFAULT_SERVICE_CIDR))?.tree();
        let ranges = meta::strings(&tree, "spec.cidrs");
        ranges.filter_map(second_range).map(AddressRange).next()
    }

    /// Returns the ranges that new addresses of a family come from: the default one, then those of further ServiceCIDRs.
    pub(crate) fn allocatable(&self, family: &str, view: &dyn View) -> Vec<AddressRange> {
        let Some(default) = self.of_family(family, view) else { return Vec::new() };
        let all = view.list(SERVICE_CIDRS).into_iter();
        let further = all.filter(|object| !object.index.deleting && *object.key.name != *DEFAULT_SERVICE_CIDR);
        let further = further.flat_map(|object| self.usable(&object.tree()));
        let further = further.filter(|range| range.first().is_ipv4() == default.0.first().is_ipv4());
        std::iter::once(default).chain(further.map(AddressRange)).collect()
    }

    /// Whether a Service has an address from a deleted ServiceCIDR that no other range covers.
    pub(crate) fn is_needed(&self, service_cidr: &Tree, view: &dyn View) -> bool {
        let own = self.usable(service_cidr);
        let others = ["IPv4", "IPv6"].map(|family| self.allocatable(family, view));
        let is_only_own = |ip: IpAddr| {
            own.iter().any(|range| range.contains(ip)) && !others.iter().flatten().any(|range| range.has(ip))
        };
        view.list("services").iter().any(|service| {
            let ips = service.only("spec.clusterIPs");
            meta::list(&ips, "spec.clusterIPs").iter().filter_map(|ip| ip.as_str()?.parse().ok()).any(is_only_own)
        })
    }

    /// Finds the ranges of a further ServiceCIDR that no address can be allocated from.
    pub(crate) fn faults(&self, service_cidr: &Tree, view: &dyn View) -> Faults {
        let fault = |(at, range): (usize, Cidr)| {
            let is_served = range.first().is_ipv4() || self.of_family("IPv6", view).is_some();
            let why =
                self.fault(range).or_else(|| (!is_served).then(|| "IPv6 is not configured on this cluster".into()))?;
            Some(Fault::invalid(format!("spec.cidrs[{at}]"), range.to_string(), why))
        };
        cidrs_of(service_cidr).enumerate().filter_map(fault).collect()
    }

    fn usable(&self, service_cidr: &Tree) -> Vec<Cidr> {
        cidrs_of(service_cidr).filter(|range| self.fault(*range).is_none()).collect()
    }

    fn fault(&self, range: Cidr) -> Option<String> {
        let prefix_max = if range.first().is_ipv4() { 32 } else { 128 } - HOST_BITS_MIN;
        if !(PREFIX_MIN..=prefix_max).contains(&range.prefix()) {
            return Some(format!("the prefix length must be between {PREFIX_MIN} and {prefix_max}"));
        }
        let pods = self.pods.iter().flatten().find(|pods| pods.overlaps(range));
        let overlap = pods.map(|pods| format!("may not overlap the range of Pod addresses, {pods}"));
        // A range that overlaps the loopback or multicast addresses starts within them.
        let link_local = [Ipv4Addr::new(169, 254, 0, 0).into(), Ipv6Addr::from_bits(0xfe80 << 112).into()];
        let mut samples =
            link_local.into_iter().chain(METADATA_ADDRESSES).filter(|ip| range.contains(*ip)).chain([range.first()]);
        overlap.or_else(|| samples.find_map(external_ip_fault).map(str::to_owned))
    }
}

fn cidrs_of(service_cidr: &Tree) -> impl Iterator<Item = Cidr> {
    meta::list(service_cidr, "spec.cidrs").iter().filter_map(|text| text.as_str()?.parse().ok())
}

/// Refuses a further ServiceCIDR with a new range that cannot be used.
pub(crate) fn admit(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let Attributes { ctx, kind, old, .. } = *attributes;
    if meta::name(tree) != DEFAULT_SERVICE_CIDR && old.is_none_or(|old| old["spec"] != tree["spec"]) {
        kind.verdict(tree, &ctx.services.faults(tree, ctx.view))?;
    }
    Ok(Vec::new())
}

/// A range of IPv6 with room for services.
fn second_range(text: &str) -> Option<Cidr> {
    text.parse::<Cidr>().ok().filter(|range| range.first().is_ipv6() && (8..=116).contains(&range.prefix()))
}

/// A range of at least four addresses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AddressRange(Cidr);

impl AddressRange {
    pub(crate) fn size(&self) -> u128 {
        let bits = if self.0.first().is_ipv4() { 32 } else { 128 };
        1 << (bits - self.0.prefix())
    }

    /// The address at a place, which must be below the size.
    pub(crate) fn at(&self, place: u128) -> IpAddr {
        match self.0.first() {
            IpAddr::V4(first) => Ipv4Addr::from_bits(first.to_bits() | place as u32).into(),
            IpAddr::V6(first) => Ipv6Addr::from_bits(first.to_bits() | place).into(),
        }
    }

    /// Whether a service can have the address: the first and the last one stand for the network.
    pub(crate) fn has(&self, ip: IpAddr) -> bool {
        self.0.contains(ip) && ip != self.at(0) && ip != self.at(self.size() - 1)
    }

    pub(crate) fn cidr(&self) -> Cidr {
        self.0
    }
}
