//! Routing tables for services and pods: updated from the API, queried at every connect.

mod outside;
mod trust;

use crate::affinity::Affinity;
use crate::backends::{Backends, Endpoint, Load};
use crate::calls::{Calls, CallsReading};
use crate::guard::{Direction, Guard};
use crate::policies::Policies;
use crate::records::label;
use crate::topology::Locality;
use crate::update::{NodeSpec, ServicePort, ServiceSpec, SliceEndpoint, SliceSpec, Update};
use crate::workload::Workload;
use dhow_net_types::claims::{Claim, Claims, Usage};
use dhow_net_types::{Cidr, OuterServices, Proto, ServiceId};
use dhow_types::{CLUSTER_DOMAIN, ColdSort as _, NodeName};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

const DNS_PORT: u16 = 53;

/// What the tables must know beforehand.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node whose tables these are.
    pub node: NodeName,
    /// The ranges that all pods' addresses come from.
    pub cluster_cidrs: Vec<Cidr>,
    /// The ranges that services' addresses come from. The DNS server has an address of the first.
    pub service_cidrs: Vec<Cidr>,
    /// The domain behind all names of the cluster.
    pub domain: String,
}

impl Config {
    /// The cluster's default ranges and domain.
    pub fn new(node: NodeName) -> Self {
        let ranges =
            |texts: [&str; 2]| texts.map(|text| text.parse().expect("the default ranges are well-formed")).into();
        Self {
            node,
            cluster_cidrs: ranges(["10.64.0.0/10", "fd64:686f:7700:1::/96"]),
            service_cidrs: ranges(["10.43.0.0/16", "fd64:686f:7700:2::/112"]),
            domain: CLUSTER_DOMAIN.to_owned(),
        }
    }
}

/// Where a connection to an address goes, if no pod of this node has the address.
#[derive(Clone, Debug)]
pub enum Route {
    /// To one of these endpoints.
    Service(Arc<Backends>),
    /// To a pod of that node.
    Node(NodeName),
    /// A service's address, but not one of its ports.
    Refused,
    /// An address of the cluster that nobody has.
    Unreachable,
    /// Out of the cluster.
    External,
}

/// Services, endpoints and nodes as this node knows them.
#[derive(Debug)]
pub struct Tables {
    pub(crate) config: Config,
    services: BTreeMap<ServiceId, Service>,
    /// How many of them ask something of their callers.
    governed: usize,
    /// Slices by service, in the order of their names; most services have one. Kept apart from the services: a slice may come
    /// before its service.
    slices: BTreeMap<ServiceId, Vec<SliceSpec>>,
    slice_owners: BTreeMap<(Arc<str>, Arc<str>), ServiceId>,
    /// The ports of cluster addresses.
    fronts: BTreeMap<(SocketAddr, Proto), Arc<Port>>,
    claims: Claims,
    /// Counts the claims to each address that a load balancer has assigned.
    pool_addresses: BTreeMap<IpAddr, usize>,
    addresses: BTreeMap<IpAddr, ServiceId>,
    nodes: BTreeMap<NodeName, NodeSpec>,
    /// Ranges by their first address.
    pod_ranges: BTreeMap<IpAddr, (Cidr, NodeName)>,
    /// The nodes that report each address. Nodes on one machine, or behind one NAT, share theirs.
    node_addresses: BTreeMap<IpAddr, BTreeSet<NodeName>>,
    /// The networks that the machine is attached to.
    attached: Vec<Cidr>,
    policies: Policies,
    pub(crate) outer: OuterServices,
    /// Set after a restart of the node, to the Services that have had an endpoint on it since. Their connections may wait.
    resuming: Option<BTreeSet<ServiceId>>,
}

/// Who answers on a port of a service, for clients of IPv4 and for those of IPv6: the endpoints with addresses of the same family,
/// or all if there are none. The network carries either to either.
#[derive(Clone, Debug)]
struct ByFamily([Arc<Backends>; 2]);

impl ByFamily {
    fn towards(&self, client: IpAddr) -> &Arc<Backends> {
        &self.0[usize::from(client.to_canonical().is_ipv6())]
    }

    /// Those for whom it makes no difference.
    fn first(&self) -> &Arc<Backends> {
        &self.0[0]
    }
}

/// A port of a service.
#[derive(Debug)]
struct Port {
    service: Arc<ServiceSpec>,
    /// Its place in the service.
    place: usize,
    /// Who answers on it. Made for the first who asks: a node connects to few of a large cluster's services.
    backends: OnceLock<ByFamily>,
}

/// A service and its ports, in their order.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) spec: Arc<ServiceSpec>,
    ports: Box<[Arc<Port>]>,
}

impl Port {
    fn spec(&self) -> &ServicePort {
        &self.service.ports[self.place]
    }
}

impl Service {
    /// Who answers on its ports, as far as anybody has asked.
    fn known_backends(&self) -> impl Iterator<Item = &ByFamily> {
        self.ports.iter().filter_map(|port| port.backends.get())
    }
}

/// A port on which each node tells load balancers whether it has endpoints of a service (`healthCheckNodePort`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    pub service: ServiceId,
    pub port: u16,
    /// The ready endpoints of this node.
    pub endpoints: usize,
}

impl Tables {
    /// Empty tables.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            services: BTreeMap::new(),
            governed: 0,
            slices: BTreeMap::new(),
            slice_owners: BTreeMap::new(),
            fronts: BTreeMap::new(),
            claims: Claims::default(),
            pool_addresses: BTreeMap::new(),
            addresses: BTreeMap::new(),
            nodes: BTreeMap::new(),
            pod_ranges: BTreeMap::new(),
            node_addresses: BTreeMap::new(),
            attached: Vec::new(),
            resuming: None,
            policies: Policies::default(),
            outer: OuterServices::default(),
        }
    }

    /// Takes one change in. Its cost follows the size of the one service or node that it concerns.
    pub fn apply(&mut self, update: Update) {
        match update {
            Update::Service(spec) => {
                self.put_claims(&spec.id, Some(&spec));
                self.put_service(spec.into());
            }
            Update::ServiceGone(id) => {
                self.put_claims(&id, None);
                self.take_service(&id);
            }
            Update::Slice(slice) => self.put_slice(slice),
            Update::SliceGone(namespace, name) => self.remove_slice(&(namespace, name)),
            Update::Node(node) => self.put_node(node),
            Update::NodeGone(name) => self.remove_node(&name),
            Update::Policy(policy) => self.policies.put(policy),
            Update::PolicyGone(namespace, name) => self.policies.remove(&namespace, &name),
            Update::Namespace(name, labels) => self.policies.put_namespace(&name, labels),
            Update::NamespaceGone(name) => self.policies.remove_namespace(&name),
            Update::Ranges { pods, services } => self.set_ranges(pods, services),
            Update::OuterServices(outer) => self.outer = outer,
        }
    }

    /// Sets the networks that the machine is attached to. Their addresses are outside the cluster, also within its ranges,
    /// unless a known node, a Service or the DNS server has them.
    pub fn set_attached_networks(&mut self, networks: Vec<Cidr>) {
        self.attached = networks;
    }

    fn set_ranges(&mut self, pods: Vec<Cidr>, services: Vec<Cidr>) {
        self.config.cluster_cidrs = pods;
        let old_dns = self.dns_ip();
        self.config.service_cidrs = services;
        // Only a Service of `kube-system` may have the DNS server's port.
        for ip in [old_dns, self.dns_ip()].into_iter().flatten() {
            if let Some(service) = self.addresses.get(&ip).cloned() {
                self.refresh(&service);
            }
        }
    }

    /// Where a connection to `to` goes. Ask the node's own pods first.
    pub fn route(&self, to: SocketAddr, proto: Proto) -> Route {
        self.route_from(None, to, proto)
    }

    /// The same for a caller in a namespace, which may be isolated from the `externalIPs` of others.
    pub fn route_from(&self, namespace: Option<&str>, to: SocketAddr, proto: Proto) -> Route {
        if let Some(port) = self.fronts.get(&(to, proto)) {
            return Route::Service(self.backends(port).towards(to.ip()).clone());
        }
        if self.addresses.contains_key(&to.ip()) {
            return Route::Refused;
        }
        if let Some(node) = self.node_of(to.ip()) {
            return Route::Node(node.clone());
        }
        if self.in_cluster_range(to.ip()) {
            return Route::Unreachable;
        }
        self.route_outside(namespace, to, proto)
    }

    /// The ports on which this node tells about its endpoints.
    pub fn health_checks(&self) -> Vec<HealthCheck> {
        let check = |Claim { at, holder, .. }: &Claim| {
            let service = ServiceId { namespace: holder.namespace.clone(), name: holder.name.clone() };
            let all = self.slices_of(&service).flat_map(|slice| &slice.endpoints);
            let here = all.filter(|endpoint| endpoint.ready && endpoint.node.as_deref() == Some(&self.config.node));
            let ips: BTreeSet<IpAddr> = here.filter_map(|endpoint| endpoint.addresses.first().copied()).collect();
            // With two families each endpoint is there twice.
            let of_ipv4 = ips.iter().filter(|ip| ip.is_ipv4()).count();
            let endpoints = of_ipv4.max(ips.len() - of_ipv4);
            HealthCheck { service, port: at.port, endpoints }
        };
        self.claims.firsts().filter(|claim| claim.usage == Usage::HealthCheck).map(check).collect()
    }

    /// The Service and its TCP port at a cluster IP.
    pub fn cluster_port(&self, at: SocketAddr) -> Option<(ServiceId, ServicePort)> {
        self.fronts.get(&(at, Proto::Tcp)).map(|port| (port.service.id.clone(), port.spec().clone()))
    }

    /// The ports of a service, and who answers on each.
    pub fn service_ports(&self, id: &ServiceId) -> Vec<(ServicePort, Arc<Backends>)> {
        let service = self.services.get(id);
        let ports = service.into_iter().flat_map(|service| &service.ports);
        ports.map(|port| (port.spec().clone(), self.backends(port).first().clone())).collect()
    }

    /// The ready endpoints that the services of a namespace have on a TCP port.
    pub fn namespace_endpoints(&self, namespace: &str, port: u16) -> BTreeSet<IpAddr> {
        let from_namespace = self.slices.range(ServiceId::new(namespace, "")..);
        let slices = from_namespace.take_while(|(id, _)| *id.namespace == *namespace).flat_map(|(_, slices)| slices);
        let serving = slices.filter(|slice| slice.ports.iter().any(|it| (it.1, it.2) == (Proto::Tcp, port)));
        let ready = serving.flat_map(|slice| &slice.endpoints).filter(|endpoint| endpoint.ready);
        ready.filter_map(|endpoint| endpoint.addresses.first().copied()).collect()
    }

    /// Whether any service asks something of its callers.
    pub fn has_traffic_policies(&self) -> bool {
        self.governed > 0
    }

    /// What has been done for requests, by service and port. Ports for which nothing was done are left out.
    pub fn calls(&self) -> Vec<(ServiceId, u16, CallsReading)> {
        let ports = self.services.values().flat_map(|service| &service.ports);
        let asked = ports.filter_map(|port| Some((port, port.backends.get()?.first())));
        let read = asked.map(|(port, backends)| (backends.service.clone(), port.spec().port, backends.calls.read()));
        read.filter(|(_, _, calls)| *calls != CallsReading::default()).collect()
    }

    /// What answers now for the port that `old` answered for, for a client with this address.
    pub fn successor(&self, old: &Backends, client: IpAddr) -> Option<Arc<Backends>> {
        Some(self.backends(self.services.get(&old.service)?.ports.get(old.port)?).towards(client).clone())
    }

    /// The node whose pods have addresses like `ip`.
    pub fn node_of(&self, ip: IpAddr) -> Option<&NodeName> {
        let (_, (range, node)) = self.pod_ranges.range(..=ip).next_back()?;
        range.contains(ip).then_some(node)
    }

    /// Where a node's QUIC endpoint answers.
    pub fn quic_addr(&self, node: &NodeName) -> Option<SocketAddr> {
        self.nodes.get(node)?.quic_addr
    }

    /// The address of this node's range that no pod gets: it stands for the node itself. It is of the family of `peer`, if the
    /// node has a range of that.
    pub fn gateway(&self, peer: IpAddr) -> Option<IpAddr> {
        let ranges = &self.nodes.get(&self.config.node)?.pod_cidrs;
        let same = ranges.iter().find(|range| range.first().is_ipv6() == peer.is_ipv6());
        gateway_of(same.or(ranges.first())?)
    }

    /// Whether an address stands for a node itself, this one or another.
    pub fn is_node(&self, ip: IpAddr) -> bool {
        let range = self.pod_ranges.range(..=ip).next_back();
        // A node can report any address, but not take that of the DNS server or of another node's Pod.
        let may_have = |nodes: &BTreeSet<NodeName>| {
            self.dns_ip() != Some(ip) && self.node_of(ip).is_none_or(|owner| nodes.contains(owner))
        };
        self.node_addresses.get(&ip).is_some_and(may_have)
            || range.is_some_and(|(_, (range, _))| gateway_of(range) == Some(ip))
    }

    /// Whether there is any network policy.
    pub fn has_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    /// What decides about the connections of a pod in a direction; `None`: all are allowed.
    pub fn guard(&self, pod: &Arc<Workload>, direction: Direction) -> Option<Arc<Guard>> {
        self.policies.guard(pod, direction)
    }

    /// Begins or ends the time in which connections may wait for this node's Pods. It begins before the first slice.
    pub fn set_resuming(&mut self, is_resuming: bool) {
        let before = std::mem::replace(&mut self.resuming, is_resuming.then(BTreeSet::new));
        before.iter().flatten().for_each(|service| self.refresh(service));
    }

    /// Returns whether connections may wait for this node's Pods.
    pub fn is_resuming(&self) -> bool {
        self.resuming.is_some()
    }

    /// Whether `ip` can only be a pod's.
    pub fn in_pod_range(&self, ip: IpAddr) -> bool {
        (is_within(&self.config.cluster_cidrs, ip) && !is_within(&self.attached, ip)) || self.node_of(ip).is_some()
    }

    /// Whether an address is one of the cluster: a pod's, a service's.
    pub fn is_inside(&self, ip: IpAddr) -> bool {
        self.in_cluster_range(ip) || self.addresses.contains_key(&ip) || self.pool_addresses.contains_key(&ip)
    }

    /// Returns whether any node may take an address for one of the cluster. Others know more, and have other networks.
    pub fn may_be_inside(&self, ip: IpAddr) -> bool {
        self.is_inside(ip) || is_within(&self.config.cluster_cidrs, ip) || is_within(&self.config.service_cidrs, ip)
    }

    /// Whether this node has an address.
    pub fn is_own_address(&self, ip: IpAddr) -> bool {
        self.nodes.get(&self.config.node).is_some_and(|node| node.addresses.contains(&ip))
    }

    /// Whether another node has an address. Nodes on one machine, or behind one NAT, share theirs.
    pub fn is_address_of_other_node(&self, ip: IpAddr) -> bool {
        self.nodes.values().any(|node| node.name != self.config.node && node.addresses.contains(&ip))
    }

    fn in_cluster_range(&self, ip: IpAddr) -> bool {
        let is_free = || !self.addresses.contains_key(&ip) && self.dns_ip() != Some(ip);
        let is_attached = || is_within(&self.attached, ip) && is_free();
        self.in_pod_range(ip) || (is_within(&self.config.service_cidrs, ip) && !is_attached())
    }

    pub(crate) fn service(&self, id: &ServiceId) -> Option<&Service> {
        self.services.get(id)
    }

    /// The service that has an address.
    pub(crate) fn service_at(&self, ip: IpAddr) -> Option<&ServiceId> {
        self.addresses.get(&ip)
    }

    pub(crate) fn has_services(&self, namespace: &str) -> bool {
        let first = ServiceId::new(namespace, "");
        self.services.range(first..).next().is_some_and(|(id, _)| *id.namespace == *namespace)
    }

    pub(crate) fn slices_of(&self, id: &ServiceId) -> impl Iterator<Item = &SliceSpec> {
        self.slices.get(id).into_iter().flatten()
    }

    pub(crate) fn all_slices(&self) -> impl Iterator<Item = &SliceSpec> {
        self.slices.values().flatten()
    }

    /// The addresses of a service's usable endpoints, or only of the one with that host name, in order.
    pub(crate) fn endpoint_ips(&self, id: &ServiceId, hostname: Option<&str>) -> Vec<IpAddr> {
        let all = self.slices_of(id).flat_map(|slice| &slice.endpoints);
        let mut ips: Vec<IpAddr> = all
            .filter(|endpoint| endpoint.ready)
            .flat_map(|endpoint| endpoint.addresses.iter().map(move |ip| (endpoint, *ip)))
            .filter(|(endpoint, ip)| hostname.is_none_or(|hostname| label(endpoint, *ip) == hostname))
            .map(|(_, ip)| ip)
            .collect();
        ips.cold_sort();
        ips.dedup();
        ips
    }

    fn put_service(&mut self, spec: Arc<ServiceSpec>) {
        let old = self.take_service(&spec.id);
        let asked = old.as_ref().filter(|old| old.known_backends().next().is_some());
        let port = |place| {
            let backends = asked.map_or_else(OnceLock::new, |old| self.make_backends(&spec, place, Some(old)).into());
            Arc::new(Port { service: spec.clone(), place, backends })
        };
        let ports: Box<[Arc<Port>]> = (0..spec.ports.len()).map(port).collect();
        for ip in &spec.addresses {
            self.addresses.insert(*ip, spec.id.clone());
        }
        for (port, shared) in spec.ports.iter().zip(&ports).filter(|_| spec.is_proxied) {
            for at in spec.addresses.iter().map(|ip| SocketAddr::new(*ip, port.port)) {
                // An earlier release let any namespace have the DNS server's address.
                if at.port() != DNS_PORT || self.dns_ip() != Some(at.ip()) || *spec.id.namespace == *"kube-system" {
                    self.fronts.insert((at, port.proto), shared.clone());
                }
            }
        }
        self.governed += usize::from(spec.traffic.is_some());
        self.services.insert(spec.id.clone(), Service { spec, ports });
    }

    /// Takes a service out of all tables; entries that another service has claimed since stay.
    fn take_service(&mut self, id: &ServiceId) -> Option<Service> {
        let service = self.services.remove(id)?;
        self.governed -= usize::from(service.spec.traffic.is_some());
        for ip in &service.spec.addresses {
            if self.addresses.get(ip) == Some(id) {
                self.addresses.remove(ip);
            }
        }
        for port in &service.spec.ports {
            for ip in &service.spec.addresses {
                let key = (SocketAddr::new(*ip, port.port), port.proto);
                if self.fronts.get(&key).is_some_and(|port| port.service.id == *id) {
                    self.fronts.remove(&key);
                }
            }
        }
        Some(service)
    }

    /// Who answers on a port.
    fn backends<'a>(&self, port: &'a Port) -> &'a ByFamily {
        port.backends.get_or_init(|| self.make_backends(&port.service, port.place, None))
    }

    /// The backends of one port. Counts of open connections and sticky clients are carried over from `old`.
    fn make_backends(&self, spec: &ServiceSpec, place: usize, old: Option<&Service>) -> ByFamily {
        let port = &spec.ports[place];
        let known = old.and_then(|old| {
            let at = old.spec.ports.iter().position(|known| known.name == port.name && known.proto == port.proto)?;
            old.ports.get(at)?.backends.get()
        });
        let mut loads: BTreeMap<SocketAddr, Load> = BTreeMap::new();
        for backends in old.into_iter().flat_map(Service::known_backends).flat_map(|backends| &backends.0) {
            loads.extend(backends.endpoints.iter().filter_map(|e| Some((e.addr, e.load.known()?))));
        }
        let mut found: [BTreeMap<SocketAddr, &SliceEndpoint>; 2] = Default::default();
        // The slices of a headless Service all have the label, and an Ingress may still lead to it.
        for slice in self.slices_of(&spec.id).filter(|slice| !slice.is_headless || spec.addresses.is_empty()) {
            let targets = slice.ports.iter().filter(|(name, proto, _)| *name == port.name && *proto == port.proto);
            for (_, _, number) in targets {
                let known = slice.endpoints.iter().filter_map(|endpoint| Some((endpoint.addresses.first()?, endpoint)));
                for (ip, endpoint) in known {
                    found[usize::from(ip.is_ipv6())].insert(SocketAddr::new(*ip, *number), endpoint);
                }
            }
        }
        let calls = known.map(|known| known.first().calls.clone()).unwrap_or_default();
        let make = |family: usize| {
            let affinity = known.and_then(|known| known.0[family].affinity.as_ref());
            let kept = Kept { affinity, calls: &calls, loads: &loads };
            Arc::new(self.backends_of(spec, place, &found[family], &kept))
        };
        match [found[0].is_empty(), found[1].is_empty()] {
            [false, false] => ByFamily([make(0), make(1)]),
            [is_ipv6, _] => {
                let all = make(usize::from(is_ipv6));
                ByFamily([all.clone(), all])
            }
        }
    }

    fn backends_of(
        &self,
        spec: &ServiceSpec,
        place: usize,
        found: &BTreeMap<SocketAddr, &SliceEndpoint>,
        kept: &Kept<'_>,
    ) -> Backends {
        let here = Locality { node: &self.config.node, zone: self.zone() };
        let reach = here.reach(&found.values().copied().collect::<Vec<_>>());
        let stays = spec.internal_local || spec.external_local;
        let usable = found.iter().zip(reach).filter(|(_, reach)| reach.cluster || (stays && reach.local));
        let is_resuming = self.resuming.as_ref().is_some_and(|services| services.contains(&spec.id));
        Backends {
            service: spec.id.clone(),
            port: place,
            wakes: is_resuming || self.slices_of(&spec.id).any(|slice| slice.wakes),
            endpoints: usable
                .map(|((addr, _), reach)| {
                    let load = kept.loads.get(addr).cloned().unwrap_or_default();
                    Endpoint { addr: *addr, load, reach }
                })
                .collect(),
            affinity: spec.affinity_secs.map(|secs| Affinity::new(secs, kept.affinity)),
            internal_local: spec.internal_local,
            external_local: spec.external_local,
            policy: spec.traffic.clone().unwrap_or_default(),
            calls: kept.calls.clone(),
            sources: spec.load_balancer.as_ref().map(|asked| asked.sources.clone()).unwrap_or_default(),
        }
    }

    fn put_slice(&mut self, mut slice: SliceSpec) {
        for endpoint in &mut slice.endpoints {
            // Nobody asks on which of the others it runs, and the names of a hundred thousand take megabytes.
            endpoint.node.take_if(|node| **node != self.config.node);
        }
        let key = (slice.service.namespace.clone(), slice.name.clone());
        if self.slice_owners.get(&key).is_some_and(|owner| *owner != slice.service) {
            self.remove_slice(&key);
        }
        let service = slice.service.clone();
        if let Some(resuming) = &mut self.resuming
            && slice.endpoints.iter().any(|endpoint| endpoint.node.is_some())
        {
            resuming.insert(service.clone());
        }
        self.slice_owners.insert(key, service.clone());
        let slices = self.slices.entry(service.clone()).or_default();
        match slices.binary_search_by(|known| known.name.cmp(&slice.name)) {
            Ok(at) => slices[at] = slice,
            Err(at) => {
                slices.reserve_exact(1);
                slices.insert(at, slice);
            }
        }
        self.refresh(&service);
    }

    fn remove_slice(&mut self, key: &(Arc<str>, Arc<str>)) {
        let Some(service) = self.slice_owners.remove(key) else { return };
        if let Some(slices) = self.slices.get_mut(&service) {
            slices.retain(|slice| slice.name != key.1);
            if slices.is_empty() {
                self.slices.remove(&service);
            }
        }
        self.refresh(&service);
    }

    /// Makes a service's backends anew after its slices have changed.
    fn refresh(&mut self, id: &ServiceId) {
        if let Some(spec) = self.services.get(id).map(|service| service.spec.clone()) {
            self.put_service(spec);
        }
    }

    /// The zone of this node.
    fn zone(&self) -> Option<&str> {
        self.nodes.get(&self.config.node)?.zone.as_deref()
    }

    fn put_node(&mut self, node: NodeSpec) {
        let is_here = node.name == self.config.node;
        let moves = self.zone() != node.zone.as_deref();
        self.insert_node(node);
        if is_here && moves {
            let services: Vec<ServiceId> = self.services.keys().cloned().collect();
            services.iter().for_each(|service| self.refresh(service));
        }
    }

    fn insert_node(&mut self, node: NodeSpec) {
        self.remove_node(&node.name);
        for range in &node.pod_cidrs {
            // Of two nodes that claim one range, the first keeps it until it goes.
            self.pod_ranges.entry(range.first()).or_insert_with(|| (*range, node.name.clone()));
        }
        for ip in &node.addresses {
            self.node_addresses.entry(*ip).or_default().insert(node.name.clone());
        }
        self.nodes.insert(node.name.clone(), node);
    }

    fn remove_node(&mut self, name: &NodeName) {
        let Some(node) = self.nodes.remove(name) else { return };
        for range in &node.pod_cidrs {
            if self.pod_ranges.get(&range.first()).is_some_and(|(_, owner)| owner == name) {
                self.pod_ranges.remove(&range.first());
            }
        }
        for ip in &node.addresses {
            if let Entry::Occupied(mut nodes) = self.node_addresses.entry(*ip) {
                nodes.get_mut().remove(name);
                if nodes.get().is_empty() {
                    nodes.remove();
                }
            }
        }
    }
}

/// What a port keeps when its endpoints change.
struct Kept<'a> {
    affinity: Option<&'a Affinity>,
    calls: &'a Calls,
    loads: &'a BTreeMap<SocketAddr, Load>,
}

fn is_within(ranges: &[Cidr], ip: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(ip))
}

/// The address of a range that stands for its node.
fn gateway_of(range: &Cidr) -> Option<IpAddr> {
    Some(match range.first() {
        IpAddr::V4(first) => IpAddr::V4(first.to_bits().checked_add(1)?.into()),
        IpAddr::V6(first) => IpAddr::V6(first.to_bits().checked_add(1)?.into()),
    })
}

#[cfg(test)]
mod tests;
