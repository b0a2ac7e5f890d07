//! The switch: the node's Pods, the service network's tables, and the routes to other nodes and external hosts.

mod connect;
mod isolation;
mod resolve;

pub use connect::Connecting;
pub(crate) use connect::connect_any;
pub use resolve::Resolving;

use crate::address::NodeAddress;
use crate::census::Census;
use crate::dial::Target;
use crate::dial::held::{Held, Waiting};
use crate::dial::intercept::Interceptor;
use crate::dns;
use crate::error::NetError;
use crate::node_ports::{NodePort, OpenPorts, PortKeeper, UdpGate};
use crate::pod::{Pod, PodIdentity, PodNet};
use crate::policy::PolicyCache;
use crate::policy::egress::Egress;
use crate::policy::loopback::Loopback;
use crate::policy::outer::DeniedRanges;
use bytes::Bytes;
use dhow_mesh::{
    Backends, Call, CallsReading, Cidr, Exchange, HealthCheck, Origin, Outcome, Pick, Proto, Reachability, RecordKind,
    Records, Route, ServiceId, ServicePort, Tables, Update, Workload,
};
use dhow_outbound::Resolver;
use dhow_tasks::Duties;
use dhow_types::{ColdSort as _, NodeName, Rng, Time, Uid};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How many `ExternalName`s may point to each other before we call it a circle.
pub(crate) const ALIASES_MAX: usize = 8;

/// Source ports of a node's HTTP proxy for Ingresses and Gateways. A Pod recognizes what a node connects for by the
/// source port, which also works across nodes.
pub(crate) const INGRESS_PORTS: Range<u16> = 1024..32_768;
/// Source ports of the node's own requests, such as probes.
pub(crate) const NODE_PORTS: Range<u16> = 32_768..61_000;
/// Source ports of connections whose bytes the node relays unchanged for a client.
const CLIENT_PORTS: Range<u16> = 61_000..65_535;

/// A future in a box.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Anything that carries bytes both ways.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// The way to the pods of other nodes.
pub trait Remote: Send + Sync {
    /// Connects `from` here with `to` on `node`.
    fn connect(
        &self,
        node: &NodeName,
        from: SocketAddr,
        to: SocketAddr,
    ) -> BoxFuture<Result<Box<dyn Duplex>, NetError>>;

    /// Sends one datagram to a pod on `node`; it may get lost.
    fn send_udp(&self, node: &NodeName, from: SocketAddr, to: SocketAddr, payload: Bytes);

    /// Asks `node` what its pod at an address is; `None` if it does not say.
    fn identify(&self, node: &NodeName, ip: IpAddr) -> BoxFuture<Option<Workload>>;

    /// Tells the other nodes that the pod at an address of this one is not what it was.
    fn tell_changed(&self, ip: IpAddr);

    /// Returns the state of the link to `node` without waiting, and may begin to test it.
    fn reachability(&self, _node: &NodeName) -> Reachability {
        Reachability::Reachable
    }
}

/// What a switch must know beforehand.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node.
    pub node: NodeName,
    /// The address from which the node itself connects to pods.
    pub node_ip: IpAddr,
    /// The cluster's ranges and domain.
    pub mesh: dhow_mesh::Config,
    /// What pods may reach outside.
    pub egress: Egress,
    /// Looks up names that are not of the cluster.
    pub resolver: Resolver,
}

impl Config {
    /// The default ranges, the default rule for egress, names as the machine knows them.
    pub fn new(node: NodeName, node_ip: IpAddr) -> Self {
        Self {
            mesh: dhow_mesh::Config::new(node.clone()),
            node,
            node_ip,
            egress: Egress::default(),
            resolver: Resolver::system(),
        }
    }
}

/// The pod network of one node. Cheap to clone.
#[derive(Clone)]
pub struct Switch(Arc<Inner>);

struct Inner {
    node: NodeName,
    address: NodeAddress,
    egress: RwLock<Egress>,
    isolation: OnceLock<Mutex<isolation::Isolation>>,
    control_nodes: RwLock<Vec<SocketAddr>>,
    /// Locked after `tables` where both are held.
    denied: RwLock<DeniedRanges>,
    loopback: Loopback,
    duties: Duties,
    runtime: Handle,
    /// Held for a look-up or for taking one update in: microseconds both.
    tables: RwLock<Tables>,
    pods: RwLock<Pods>,
    remote: RwLock<Option<Arc<dyn Remote>>>,
    interceptor: RwLock<Option<Arc<dyn Interceptor>>>,
    chance: AtomicU64,
    began: Instant,
    node_port: AtomicU16,
    holds_web_ports: AtomicBool,
    port_keeper: PortKeeper,
    udp_gate: UdpGate,
    open_ports: OpenPorts,
    resolver: Resolver,
    /// Connects and lookups under way. They end with the switch at the latest.
    tasks: Mutex<JoinSet<()>>,
    /// Grows with every change of the tables.
    version: watch::Sender<u64>,
    /// Connections that wait for a service's first pod.
    held: Held,
    known: PolicyCache,
    census: Arc<Census>,
    refusing: Arc<crate::pod::RefusingPods>,
}

#[derive(Default)]
struct Pods {
    by_uid: BTreeMap<Uid, Arc<Pod>>,
    by_ip: BTreeMap<IpAddr, Arc<Pod>>,
}

impl Switch {
    /// A switch without pods. Its waiting work runs on the tokio runtime from which this is called.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub fn new(config: Config) -> Switch {
        let Config { node, node_ip, mesh, egress, resolver } = config;
        Switch(Arc::new(Inner {
            node,
            address: NodeAddress::new(node_ip),
            egress: RwLock::new(egress),
            isolation: OnceLock::new(),
            control_nodes: RwLock::default(),
            denied: RwLock::default(),
            loopback: Loopback::default(),
            duties: Duties::default(),
            runtime: Handle::current(),
            tables: RwLock::new(Tables::new(mesh)),
            pods: RwLock::default(),
            remote: RwLock::default(),
            interceptor: RwLock::default(),
            chance: AtomicU64::new(1),
            began: Instant::now(),
            node_port: AtomicU16::new(0),
            holds_web_ports: AtomicBool::new(false),
            port_keeper: PortKeeper::default(),
            udp_gate: UdpGate::new(),
            open_ports: OpenPorts::default(),
            resolver,
            tasks: Mutex::default(),
            version: watch::Sender::new(0),
            held: Held::new(),
            known: PolicyCache::default(),
            census: Arc::default(),
            refusing: Arc::default(),
        }))
    }

    /// Returns the failing duties of the node's network, such as opening a port.
    pub fn duties(&self) -> &Duties {
        &self.0.duties
    }

    /// Lets a pod in. A pod that is there already under this UID is given back as it is; one that held the address
    /// before loses it.
    pub fn add_pod(&self, identity: PodIdentity) -> PodNet {
        let mut pods = self.0.pods.write();
        let pod = match pods.by_uid.get(&identity.uid) {
            Some(pod) => pod.clone(),
            None => {
                let uid = identity.uid.clone();
                let pod = Arc::new(Pod::new(identity, self.0.census.clone(), self.0.refusing.clone()));
                pods.by_ip.extend(pod.identity.ips.iter().map(|ip| (ip, pod.clone())));
                pods.by_uid.insert(uid, pod.clone());
                pod
            }
        };
        PodNet::new(pod, self)
    }

    /// Returns the Pods that have refused a client's connection since the previous call.
    pub fn take_refusing_pods(&self) -> Vec<Uid> {
        std::mem::take(&mut *self.0.refusing.lock()).into_iter().collect()
    }

    /// The network of a pod that has been let in.
    pub fn pod(&self, uid: &Uid) -> Option<PodNet> {
        let pod = self.0.pods.read().by_uid.get(uid).cloned()?;
        Some(PodNet::new(pod, self))
    }

    /// Takes a pod out: its connections break, whoever waits on its sockets is woken with an error.
    pub fn remove_pod(&self, uid: &Uid) {
        let removed = {
            let mut pods = self.0.pods.write();
            let removed = pods.by_uid.remove(uid);
            if let Some(pod) = &removed {
                for ip in pod.identity.ips.iter() {
                    if pods.by_ip.get(&ip).is_some_and(|holder| Arc::ptr_eq(holder, pod)) {
                        pods.by_ip.remove(&ip);
                    }
                }
            }
            removed
        };
        if let Some(pod) = removed {
            pod.close();
            if let Some(remote) = self.remote().filter(|_| pod.is_known_afar()) {
                pod.identity.ips.iter().for_each(|ip| remote.tell_changed(ip));
            }
        }
    }

    /// Drops the counters of workloads that have had no Pod at this call and the previous one.
    pub fn forget_deleted(&self) {
        let pods: Vec<Arc<Pod>> = self.0.pods.read().by_uid.values().cloned().collect();
        pods.iter().for_each(|pod| pod.forget_callers());
        self.known().forget_all_but(pods.iter().map(|pod| pod.workload()).collect());
    }

    /// Takes one change of the cluster's objects in.
    pub fn apply(&self, update: Update) {
        let is_policy = update.is_policy();
        let trusted = match &update {
            Update::Node(node) => Some(node.name.clone()).filter(|name| self.tables().is_trusted(name)),
            _ => None,
        };
        let changes_outer_services = matches!(update, Update::OuterServices(_));
        self.0.tables.write().apply(update);
        if changes_outer_services {
            let tables = self.tables();
            self.0.denied.write().retain(|name| tables.is_outer(name));
        }
        if trusted.is_some_and(|name| !self.tables().is_trusted(&name)) {
            self.policies_changed();
        }
        match is_policy {
            true => self.policies_changed(),
            false => self.announce_change(),
        }
    }

    /// Sets the networks that the machine is attached to, which win over cluster addresses that nothing uses.
    pub fn set_attached_networks(&self, networks: Vec<Cidr>) {
        self.0.tables.write().set_attached_networks(networks);
        self.announce_change();
    }

    pub(crate) fn set_resuming(&self, is_resuming: bool) {
        self.0.tables.write().set_resuming(is_resuming);
        self.announce_change();
    }

    /// Closes address ranges outside the cluster, except for the API and the addresses of outer Services.
    pub fn deny_egress(&self, ranges: Vec<Cidr>) {
        self.0.denied.write().ranges = ranges;
    }

    /// Lets pods reach an address that may be closed to them by the general rule, until [`Switch::forbid_egress`] was
    /// called as often.
    pub fn allow_egress(&self, to: SocketAddr) {
        self.0.egress.write().allow.push(to);
    }

    /// Lets Pods reach these TCP ports of the host's loopback as `host.dhow.internal`.
    pub fn allow_loopback_ports(&self, ports: &[u16]) {
        self.0.loopback.open(ports);
    }

    /// Opens further ports of the host's loopback to single namespaces. Only the first call has an effect.
    pub fn route_loopback_ports(&self, routes: crate::LoopbackRoutes) {
        self.0.loopback.routes.get_or_init(|| routes);
    }

    pub(crate) fn loopback(&self) -> &Loopback {
        &self.0.loopback
    }

    /// Sets the endpoints of the Service `kubernetes`. Connections to one that [`Switch::allow_egress`] has not named go
    /// to the address that it named last. A node names those of its links, such as a load balancer's.
    pub fn set_control_nodes(&self, addresses: Vec<SocketAddr>) {
        *self.0.control_nodes.write() = addresses;
    }

    /// Returns the address to dial for an outside destination.
    pub(crate) fn dialed_address(&self, to: SocketAddr) -> SocketAddr {
        if !self.0.control_nodes.read().contains(&to) {
            return to;
        }
        let linked = &self.0.egress.read().allow;
        linked.last().copied().filter(|_| !linked.contains(&to)).unwrap_or(to)
    }

    /// Takes back what [`Switch::allow_egress`] allowed once.
    pub fn forbid_egress(&self, to: SocketAddr) {
        let allow = &mut self.0.egress.write().allow;
        if let Some(at) = allow.iter().rposition(|known| *known == to) {
            allow.remove(at);
        }
    }

    /// Sets the way to other nodes.
    pub fn set_remote(&self, remote: Arc<dyn Remote>) {
        *self.0.remote.write() = Some(remote);
    }

    /// Sets or removes the proxy for Services that have routes. It applies to new connections.
    pub fn set_interceptor(&self, interceptor: Option<Arc<dyn Interceptor>>) {
        *self.0.interceptor.write() = interceptor;
    }

    pub(crate) fn interceptor(&self) -> Option<Arc<dyn Interceptor>> {
        self.0.interceptor.read().clone()
    }

    /// The services without pods that connections wait for. Somebody has to have a pod made for each.
    pub fn waiting(&self) -> watch::Receiver<Waiting> {
        self.0.held.watch()
    }

    /// Where a node's QUIC endpoint answers.
    pub fn quic_addr(&self, node: &NodeName) -> Option<SocketAddr> {
        self.0.tables.read().quic_addr(node)
    }

    /// The node whose switch this is.
    pub fn node(&self) -> &NodeName {
        &self.0.node
    }

    /// Removes all pods, ends all work, and forgets the way to other nodes.
    pub fn close(&self) {
        let pods = std::mem::take(&mut *self.0.pods.write());
        pods.by_uid.values().for_each(|pod| pod.close());
        self.0.tasks.lock().abort_all();
        *self.0.remote.write() = None;
    }

    /// Runs a task that ends with the switch at the latest.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_on(dhow_tasks::boxed(task), &self.0.runtime);
    }

    fn spawn_on(&self, task: impl Future<Output = ()> + Send + 'static, runtime: &Handle) {
        let mut tasks = self.0.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(task, runtime);
    }

    /// Where an address of a pod, or outside, is.
    pub(crate) fn target(&self, to: SocketAddr) -> Result<Target, NetError> {
        if let Some(pod) = self.pod_at(to.ip()) {
            return Ok(Target::Pod(pod));
        }
        let tables = self.0.tables.read();
        match tables.node_of(to.ip()) {
            Some(node) if *node == self.0.node => Err(NetError::HostUnreachable),
            Some(node) => Ok(Target::Node(node.clone())),
            None if tables.in_pod_range(to.ip()) => Err(NetError::HostUnreachable),
            None => self.check_egress(self.dialed_address(to)).map(|()| Target::Outside),
        }
    }

    pub(crate) fn census(&self) -> &Arc<Census> {
        &self.0.census
    }

    pub(crate) fn known(&self) -> &PolicyCache {
        &self.0.known
    }

    pub(crate) fn tables(&self) -> RwLockReadGuard<'_, Tables> {
        self.0.tables.read()
    }

    /// Whether a node of the cluster has this address.
    pub fn is_node_address(&self, ip: IpAddr) -> bool {
        self.tables().is_node(ip.to_canonical())
    }

    pub(crate) fn pod_count(&self) -> usize {
        self.0.pods.read().by_uid.len()
    }

    pub(crate) fn all_pods(&self) -> Vec<Arc<Pod>> {
        self.0.pods.read().by_uid.values().cloned().collect()
    }

    /// The namespace of the Pod on this node that has an address.
    pub fn local_namespace_at(&self, ip: IpAddr) -> Option<String> {
        Some(self.pod_at(ip)?.identity.namespace.clone())
    }

    pub(crate) fn pod_at(&self, ip: IpAddr) -> Option<Arc<Pod>> {
        self.0.pods.read().by_ip.get(&ip).cloned()
    }

    pub(crate) fn route(&self, source: Option<&Pod>, to: SocketAddr, proto: Proto) -> Route {
        self.0.tables.read().route_from(source.map(|pod| pod.identity.namespace.as_str()), to, proto)
    }

    /// The ports that the services want every node to have, in order.
    pub(crate) fn node_ports(&self) -> Vec<NodePort> {
        let tables = self.0.tables.read();
        let of = |proto| tables.node_ports(proto).map(move |number| NodePort { proto, number });
        let mut all: Vec<NodePort> = of(Proto::Tcp).chain(of(Proto::Udp)).collect();
        all.cold_sort();
        all
    }

    /// Those of them that services have as their load balancer.
    pub(crate) fn host_ports(&self) -> BTreeSet<NodePort> {
        self.0.tables.read().host_ports().map(|(proto, number)| NodePort { proto, number }).collect()
    }

    pub(crate) fn node_port(&self, port: NodePort, client: IpAddr) -> Option<Arc<Backends>> {
        self.0.tables.read().node_port(port.proto, port.number, client)
    }

    /// The ports on which this node is to tell about its endpoints.
    pub fn health_checks(&self) -> Vec<HealthCheck> {
        self.0.tables.read().health_checks()
    }

    /// Who answers at an address of a service.
    pub(crate) fn front(&self, at: SocketAddr) -> Option<Arc<Backends>> {
        match self.route(None, at, Proto::Tcp) {
            Route::Service(backends) => Some(backends),
            _ => None,
        }
    }

    /// The addresses of services that are for the world outside.
    pub(crate) fn outside_fronts(&self) -> Vec<SocketAddr> {
        self.0.tables.read().outside_fronts()
    }

    /// Changes the table of claims. If `change` returns true, the owners of sockets renew their leases.
    pub fn change_claims(&self, change: impl FnOnce(&mut dhow_mesh::claims::Claims) -> bool) {
        let has_changed = change(self.0.tables.write().claims_mut());
        if has_changed {
            self.announce_change();
        }
    }

    /// Keeps services from having the ports 80 and 443 of the node, or lets them: others may come first.
    pub fn hold_web_ports(&self, held: bool) {
        self.0.holds_web_ports.store(held, Ordering::Relaxed);
        self.announce_change();
    }

    pub(crate) fn holds_web_ports(&self) -> bool {
        self.0.holds_web_ports.load(Ordering::Relaxed)
    }

    pub(crate) fn port_keeper(&self) -> &PortKeeper {
        &self.0.port_keeper
    }

    pub(crate) fn udp_gate(&self) -> &UdpGate {
        &self.0.udp_gate
    }

    pub(crate) fn open_ports(&self) -> &OpenPorts {
        &self.0.open_ports
    }

    /// Returns the Pod or Service behind a host socket of this node. Calls to it stay inside the switch, because through the
    /// host the caller would pass for the node. A Pod on the host's network also reaches host ports on its loopback, unless it
    /// listens there itself.
    pub(crate) fn host_port(&self, pod: &Pod, to: SocketAddr, proto: Proto) -> Option<Arc<Backends>> {
        if !to.ip().is_loopback() {
            let of_pod = self.0.open_ports.at(to, proto, || self.is_own_address(to.ip()));
            return of_pod.or_else(|| self.service_socket(pod, to, proto));
        }
        let is_of_host = pod.is_on_host() && !pod.has_socket(to, proto);
        is_of_host.then(|| self.0.open_ports.find(to, proto)).flatten()
    }

    /// Whether a client of a host socket can only be a program of this machine. Another node's address also stands for all of
    /// that node's Pods.
    pub(crate) fn is_local_program(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || (self.is_own_address(ip) && !self.tables().may_hide_foreign_pods(ip))
    }

    /// The address by which a pod of another node sees this node.
    pub(crate) fn gateway(&self, pod: IpAddr) -> Option<IpAddr> {
        self.0.tables.read().gateway(pod)
    }

    /// Whether an address is one of the cluster: a pod's, a service's.
    pub(crate) fn is_inside(&self, ip: IpAddr) -> bool {
        self.pod_at(ip).is_some() || self.0.tables.read().is_inside(ip)
    }

    /// Returns whether this node or another one could mistake an external client for a Pod or Service.
    pub(crate) fn may_be_inside(&self, ip: IpAddr) -> bool {
        self.pod_at(ip).is_some() || self.0.tables.read().may_be_inside(ip)
    }

    /// The ports of a service, and who answers on each: for those who choose an endpoint for each request.
    pub fn service_ports(&self, service: &ServiceId) -> Vec<(ServicePort, Arc<Backends>)> {
        self.0.tables.read().service_ports(service)
    }

    /// Chooses an endpoint for a client, as a connection to the service does; `tried` have failed.
    pub fn pick(&self, backends: &Backends, client: IpAddr, tried: &[SocketAddr]) -> Option<Pick> {
        self.pick_for(backends, &Call { client, origin: Origin::Inside, now: self.now(), tried })
    }

    /// Notes that an endpoint could not be reached.
    pub fn note_refusal(&self, backends: &Backends, endpoint: SocketAddr) {
        backends.refused(endpoint, self.now());
    }

    /// Notes that an endpoint has taken a connection.
    pub fn note_connection(&self, backends: &Backends, endpoint: SocketAddr) {
        backends.succeeded(endpoint, Exchange::Connection, self.now());
    }

    /// Notes what became of a request to an endpoint.
    pub fn note_outcome(&self, backends: &Backends, endpoint: SocketAddr, outcome: Outcome) {
        match outcome.is_failure() {
            true => backends.failed(endpoint, Exchange::Request, self.now()),
            false => backends.succeeded(endpoint, Exchange::Request, self.now()),
        }
    }

    /// What has been done for requests, by service and port.
    pub fn calls(&self) -> Vec<(ServiceId, u16, CallsReading)> {
        self.tables().calls()
    }

    pub(crate) fn held(&self) -> &Held {
        &self.0.held
    }

    /// What answers now for the service port that `old` answered for.
    pub(crate) fn successor(&self, old: &Backends, client: IpAddr) -> Option<Arc<Backends>> {
        self.0.tables.read().successor(old, client)
    }

    /// Tells of each change of services, endpoints and nodes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.version.subscribe()
    }

    pub(crate) fn remote(&self) -> Option<Arc<dyn Remote>> {
        self.0.remote.read().clone()
    }

    /// Whether a pod may talk to an address outside.
    pub(crate) fn check_egress(&self, to: SocketAddr) -> Result<(), NetError> {
        let egress = self.0.egress.read();
        if self.0.denied.read().denies(to.ip(), self.now()) && !egress.allow.contains(&to) {
            return Err(NetError::Denied);
        }
        egress.check(to)
    }

    pub(crate) fn address(&self) -> &NodeAddress {
        &self.0.address
    }

    pub(crate) fn announce_change(&self) {
        self.0.version.send_modify(|version| *version += 1);
    }

    pub(crate) fn runtime(&self) -> Handle {
        self.0.runtime.clone()
    }

    /// A source of chance for one decision.
    pub fn rng(&self) -> Rng {
        Rng::new(self.0.chance.fetch_add(1, Ordering::Relaxed))
    }

    /// Whether the cluster's DNS server is meant, which a service may have taken the place of.
    pub(crate) fn is_dns(&self, to: SocketAddr, proto: Proto) -> bool {
        if to.port() != dns::PORT {
            return false;
        }
        let tables = self.0.tables.read();
        tables.dns_ip() == Some(to.ip()) && !matches!(tables.route(to, proto), Route::Service(_))
    }

    /// The records of a full name, if it is of the cluster.
    pub(crate) fn records(&self, name: &str, kind: RecordKind) -> Records {
        self.0.tables.read().records(name, kind)
    }

    pub(crate) fn resolver(&self) -> &Resolver {
        &self.0.resolver
    }

    /// Whether pods may reach nothing outside but single addresses.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.egress.read().closed
    }

    /// The address of the cluster's DNS server.
    pub(crate) fn dns_ip(&self) -> Option<IpAddr> {
        self.0.tables.read().dns_ip()
    }

    /// The domain behind all names of the cluster.
    pub(crate) fn domain(&self) -> String {
        self.0.tables.read().domain().to_owned()
    }

    /// The time since the switch was made, which no change of the machine's clock moves.
    pub fn now(&self) -> Time {
        Time::from_ms(i64::try_from(self.0.began.elapsed().as_millis()).unwrap_or(i64::MAX))
    }

    /// The next source address of the node within these ports.
    fn node_source(&self, ports: Range<u16>) -> SocketAddr {
        let port = ports.start + self.0.node_port.fetch_add(1, Ordering::Relaxed) % ports.len() as u16;
        SocketAddr::new(self.node_ip(), port)
    }

    /// Whether this is a source address of this node's own requests, such as probes.
    pub(crate) fn is_own_request(&self, from: SocketAddr) -> bool {
        NODE_PORTS.contains(&from.port()) && from.ip() == self.node_ip()
    }

    /// Whether this is a source address of the Ingress proxy of any node.
    pub(crate) fn is_ingress(&self, from: SocketAddr) -> bool {
        INGRESS_PORTS.contains(&from.port()) && (from.ip() == self.node_ip() || self.tables().is_node(from.ip()))
    }

    /// The address under which a Pod sees a client of a node port. A client on a node's machine, or behind its NAT, has
    /// that node's address and can choose its port, so it gets another one if it would pass for the Ingress proxy.
    pub(crate) fn outside_source(&self, from: SocketAddr) -> SocketAddr {
        if self.is_ingress(from) { SocketAddr::new(from.ip(), self.node_source(CLIENT_PORTS).port()) } else { from }
    }
}

/// An IPv4 address in its own form, and "this host" as its loopback, as Linux takes them.
pub(crate) fn canonical(to: SocketAddr) -> SocketAddr {
    let ip = match to.ip().to_canonical() {
        ip if !ip.is_unspecified() => ip,
        IpAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
    };
    SocketAddr::new(ip, to.port())
}
