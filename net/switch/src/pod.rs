//! A pod on the network of its node: its address, its sockets, its open connections.

pub(crate) mod listener;
pub(crate) mod pod_dns;
pub(crate) mod ports;
pub(crate) mod udp;

use crate::census::Census;
use crate::edges::Edge;
use crate::error::NetError;
use crate::policy::Contact;
use crate::record::ClientRecord;
use crate::record::tap::TappedPort;
use crate::stream::{Breaker, Ends, Stream};
use crate::switch::{Connecting, Resolving, Switch, connect_any};
use dhow_mesh::{Backends, Conversations, LoadGuard, Proto, Route, Workload};
use dhow_types::{ColdSort as _, IpPair, Time, Uid};
use listener::{HostIncoming, Incoming, Listener, Queue};
use parking_lot::{Mutex, MutexGuard, RwLock};
use pod_dns::PodDns;
use ports::Ports;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use udp::{Mailbox, UdpSocket};

/// Who a pod is. Every connection can be traced to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodIdentity {
    /// `metadata.uid`.
    pub uid: Uid,
    /// `metadata.namespace`.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
    /// The pod's addresses.
    pub ips: IpPair,
    /// What the pod calls itself.
    pub hostname: String,
    /// `spec.serviceAccountName`.
    pub service_account: String,
}

/// A pod's open connections. The limit bounds what one guest can make its node hold (a pipe of two times 64 KiB each,
/// at worst); beyond it, connects are refused.
const CONNECTIONS_MAX: usize = 16_384;

/// How long after its look-up an address counts as that of its name: as long as a resolver keeps an answer.
const NAMED_MS: u64 = 3_600_000;
/// Addresses that a pod may know by allowed names. Beyond it new ones do not count until old ones are forgotten.
const NAMED_MAX: usize = 4096;
/// Callers whose counters a pod has at hand. Beyond it all are looked up anew.
const CALLERS_MAX: usize = 16;

/// Payload bytes that a pod has received and sent, over its loopback too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Received.
    pub rx_bytes: u64,
    /// Sent.
    pub tx_bytes: u64,
}

/// The TCP connections of clients to a Pod: not its own, and not the probes, hooks and scrapes of its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connections {
    pub accepted: u32,
    /// Those that no program took.
    pub refused: u32,
    /// The time of the first of those.
    pub first_refusal: Option<Time>,
    /// The port of the last of those.
    pub refused_port: u16,
    /// The cause of the last of those.
    pub refusal: Refusal,
}

/// Why no program took a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Refusal {
    #[default]
    NoListener,
    /// The Pod listened on the port, but only on its loopback address.
    OnLoopback,
    /// The listener's queue had not moved for a long time.
    NotAccepting,
}

/// The Pods of a node that have refused a client's connection.
pub(crate) type RefusingPods = Mutex<BTreeSet<Uid>>;

pub(crate) struct Pod {
    pub(crate) identity: PodIdentity,
    rx_bytes: AtomicU64,
    tx_bytes: AtomicU64,
    /// Names that only this pod knows.
    hosts: OnceLock<Vec<(String, IpAddr)>>,
    dns: OnceLock<PodDns>,
    /// Whether it has `hostNetwork`.
    on_host: AtomicBool,
    /// What policies see in the pod.
    workload: RwLock<Arc<Workload>>,
    /// Whether another node has asked for it.
    is_known_afar: AtomicBool,
    conversations: Mutex<Conversations>,
    /// Addresses of hosts outside that a policy allows by their names, each with the time of its last look-up.
    named: Mutex<BTreeMap<IpAddr, Time>>,
    /// Who has called, with its counters.
    callers: Mutex<Vec<(Arc<Workload>, Arc<Edge>)>>,
    sockets: Mutex<Sockets>,
    census: Arc<Census>,
    refusing: Arc<RefusingPods>,
    /// See [`PodNet::shared`].
    shared: Mutex<Vec<Weak<dyn Any + Send + Sync>>>,
}

/// Everything that must be found again when the pod goes. One lock: a pod's sockets change rarely.
struct Sockets {
    /// Once closed, nothing new is let in.
    open: bool,
    /// `None`: bound, but not listening.
    tcp: Ports<Option<Arc<Queue>>>,
    udp: Ports<Arc<Mailbox>>,
    connections: BTreeMap<u64, (Breaker, Contact)>,
    next_connection: u64,
    incoming: Connections,
}

impl Pod {
    pub(crate) fn new(identity: PodIdentity, census: Arc<Census>, refusing: Arc<RefusingPods>) -> Pod {
        let sockets = Sockets {
            open: true,
            tcp: Ports::default(),
            udp: Ports::default(),
            connections: BTreeMap::new(),
            next_connection: 0,
            incoming: Connections::default(),
        };
        let workload = Workload {
            namespace: identity.namespace.clone(),
            name: identity.name.clone(),
            service_account: identity.service_account.clone(),
            ..Workload::default()
        };
        Pod {
            identity,
            workload: RwLock::new(Arc::new(workload)),
            is_known_afar: AtomicBool::new(false),
            conversations: Mutex::default(),
            named: Mutex::default(),
            callers: Mutex::default(),
            rx_bytes: AtomicU64::new(0),
            tx_bytes: AtomicU64::new(0),
            hosts: OnceLock::new(),
            dns: OnceLock::new(),
            on_host: AtomicBool::new(false),
            sockets: Mutex::new(sockets),
            census,
            refusing,
            shared: Mutex::default(),
        }
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        self.rx_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.tx_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Breaks everything, for good.
    pub(crate) fn close(&self) {
        let (queues, mailboxes, connections) = {
            let mut sockets = self.sockets.lock();
            sockets.open = false;
            let queues: Vec<_> = sockets.tcp.drain().flatten().collect();
            let mailboxes: Vec<_> = sockets.udp.drain().collect();
            (queues, mailboxes, std::mem::take(&mut sockets.connections))
        };
        queues.iter().for_each(|queue| queue.close());
        mailboxes.iter().for_each(|mailbox| mailbox.close());
        connections.values().for_each(|(breaker, _)| breaker.reset());
    }

    pub(crate) fn workload(&self) -> Arc<Workload> {
        self.workload.read().clone()
    }

    /// The same for another node, which remembers it.
    pub(crate) fn workload_for_others(&self) -> Arc<Workload> {
        // Before it is read: who is given the old one is told of the new one.
        self.is_known_afar.store(true, Ordering::Relaxed);
        self.workload()
    }

    /// Returns whether another node may know the old one.
    pub(crate) fn set_workload(&self, workload: Arc<Workload>) -> bool {
        *self.workload.write() = workload;
        self.forget_callers();
        self.is_known_afar()
    }

    pub(crate) fn is_known_afar(&self) -> bool {
        self.is_known_afar.load(Ordering::Relaxed)
    }

    pub(crate) fn forget_callers(&self) {
        self.callers.lock().clear();
    }

    /// The counters for connections of a caller; `find` has them if it is new here.
    pub(crate) fn edge(&self, caller: &Arc<Workload>, find: impl FnOnce(&Workload) -> Arc<Edge>) -> Arc<Edge> {
        let mut callers = self.callers.lock();
        if let Some((_, edge)) = callers.iter().find(|(known, _)| Arc::ptr_eq(known, caller)) {
            return edge.clone();
        }
        let edge = find(&self.workload());
        if callers.len() >= CALLERS_MAX {
            callers.clear();
        }
        callers.push((caller.clone(), edge.clone()));
        edge
    }

    pub(crate) fn conversations(&self) -> MutexGuard<'_, Conversations> {
        self.conversations.lock()
    }

    /// Notes the addresses of a host that a policy allows by its name.
    pub(crate) fn name(&self, ips: &[IpAddr], now: Time) {
        let mut named = self.named.lock();
        named.retain(|_, since| now.ms_since(*since) < NAMED_MS);
        if named.len() + ips.len() <= NAMED_MAX {
            named.extend(ips.iter().map(|ip| (*ip, now)));
        }
    }

    /// Whether an address is one of those.
    pub(crate) fn is_named(&self, ip: IpAddr, now: Time) -> bool {
        self.named.lock().get(&ip).is_some_and(|since| now.ms_since(*since) < NAMED_MS)
    }

    /// The open connections as policies see them.
    pub(crate) fn contacts(&self) -> Vec<(u64, Contact)> {
        self.sockets.lock().connections.iter().map(|(id, (_, contact))| (*id, *contact)).collect()
    }

    /// Whether a connection has ever been registered.
    pub(crate) fn has_had_connections(&self) -> bool {
        self.sockets.lock().next_connection > 0
    }

    /// Frees what past connections have left behind. An emptied map keeps its last node.
    pub(crate) fn shrink(&self) {
        *self.callers.lock() = Vec::new();
        let connections = &mut self.sockets.lock().connections;
        if connections.is_empty() {
            *connections = BTreeMap::new();
        }
    }

    pub(crate) fn has_connection(&self, id: u64) -> bool {
        self.sockets.lock().connections.contains_key(&id)
    }

    /// Resets one of the open connections.
    pub(crate) fn break_connection(&self, id: u64) {
        let broken = self.sockets.lock().connections.remove(&id);
        if let Some((breaker, _)) = broken {
            breaker.reset();
        }
    }

    /// Notes a connection, so that it ends with the pod, or when a policy forbids it.
    pub(crate) fn register(self: &Arc<Self>, breaker: Breaker, contact: Contact) -> Result<Registration, NetError> {
        self.census.add(&breaker, &self.identity.namespace);
        let mut sockets = self.sockets.lock();
        if !sockets.open {
            return Err(NetError::Reset);
        }
        if sockets.connections.len() >= CONNECTIONS_MAX {
            return Err(NetError::Refused);
        }
        let id = sockets.next_connection;
        sockets.next_connection += 1;
        sockets.connections.insert(id, (breaker, contact));
        Ok(Registration { pod: self.clone(), id, edge: None })
    }

    /// A port for an outgoing connection.
    pub(crate) fn ephemeral(&self, ip: IpAddr) -> u16 {
        self.sockets.lock().tcp.ephemeral(ip)
    }

    /// Connects to whoever listens on `ends.to`, and gives the caller's end.
    pub(crate) fn connect(self: &Arc<Self>, switch: &Switch, ends: Ends) -> Result<Stream, NetError> {
        let (caller, callee) = Stream::pair(ends);
        self.offer(switch, callee).map(|()| caller)
    }

    /// Passes the server's end of a connection to the listener on its local address.
    pub(crate) fn offer(self: &Arc<Self>, switch: &Switch, callee: Stream) -> Result<(), NetError> {
        let from = callee.peer_addr();
        let to = callee.local_addr();
        let queue = self.queue((!switch.is_own_request(from)).then_some(from), to)?;
        let registration = self.register(callee.breaker(), Contact::from(from.ip(), to.port(), Proto::Tcp))?;
        let callee = callee.with_registration(registration);
        match queue.offer(Incoming::Ready(callee)) {
            None => Ok(()),
            Some(_) => Err(NetError::Refused),
        }
    }

    /// Gives a host's socket to whoever listens on its local address, or back.
    pub(crate) fn hand_over(&self, incoming: HostIncoming) -> Option<HostIncoming> {
        let Ok(queue) = self.queue(Some(incoming.peer), incoming.local) else { return Some(incoming) };
        match queue.offer(Incoming::Host(incoming)) {
            Some(Incoming::Host(back)) => Some(back),
            _ => None,
        }
    }

    /// Finds the listener, and counts the connection if it is a client's.
    fn queue(&self, client: Option<SocketAddr>, to: SocketAddr) -> Result<Arc<Queue>, NetError> {
        let mut sockets = self.sockets.lock();
        if !sockets.open {
            return Err(NetError::HostUnreachable);
        }
        let queue = sockets.tcp.find(to).and_then(Clone::clone);
        if !to.ip().is_loopback() && client.is_some_and(|from| !self.identity.ips.has(from.ip())) {
            let is_loopback = |(at, queue): (SocketAddr, &Option<_>)| at.ip().is_loopback() && queue.is_some();
            let cause = match &queue {
                Some(queue) => queue.is_stuck().then_some(Refusal::NotAccepting),
                None if sockets.tcp.find_port(to.port()).any(is_loopback) => Some(Refusal::OnLoopback),
                None => Some(Refusal::NoListener),
            };
            let Connections { accepted, refused, first_refusal, refused_port, refusal } = &mut sockets.incoming;
            match cause {
                None => *accepted = accepted.saturating_add(1),
                Some(cause) => {
                    first_refusal.get_or_insert_with(dhow_tasks::now);
                    self.refusing.lock().insert(self.identity.uid.clone());
                    (*refused, *refused_port, *refusal) = (refused.saturating_add(1), to.port(), cause);
                }
            }
        }
        queue.ok_or(NetError::Refused)
    }

    /// An address of this pod on which something listens at `port`, its own loopback included.
    pub(crate) fn listening_on(&self, port: u16) -> Option<SocketAddr> {
        let sockets = self.sockets.lock();
        let mut found: Vec<SocketAddr> =
            sockets.tcp.find_port(port).filter(|(_, queue)| queue.is_some()).map(|(addr, _)| addr).collect();
        found.cold_sort_by_key(|addr| addr.ip().is_loopback());
        let ip = found.first()?.ip();
        Some(SocketAddr::new(if ip.is_unspecified() { self.identity.ips.first } else { ip }, port))
    }

    pub(crate) fn is_on_host(&self) -> bool {
        self.on_host.load(Ordering::Relaxed)
    }

    /// Whether a socket of this pod gets what is sent to `to`.
    pub(crate) fn has_socket(&self, to: SocketAddr, proto: Proto) -> bool {
        let sockets = self.sockets.lock();
        match proto {
            Proto::Tcp => sockets.tcp.find(to).is_some(),
            Proto::Udp => sockets.udp.find(to).is_some(),
        }
    }

    pub(crate) fn dns(&self) -> PodDns {
        self.dns.get().cloned().unwrap_or_default()
    }

    /// The addresses of a name that only this pod knows.
    pub(crate) fn host(&self, name: &str) -> Vec<IpAddr> {
        let name = name.trim_end_matches('.');
        let known = self.hosts.get().into_iter().flatten().filter(|(host, _)| host.eq_ignore_ascii_case(name));
        known.map(|(_, ip)| *ip).collect()
    }

    pub(crate) fn mailbox(&self, to: SocketAddr) -> Option<Arc<Mailbox>> {
        self.sockets.lock().udp.find(to).cloned()
    }

    /// Whether a socket of this pod may have the address.
    fn owns(&self, ip: IpAddr) -> bool {
        ip.is_unspecified() || ip.is_loopback() || self.identity.ips.has(ip)
    }
}

/// A connection's place in its pod's list.
pub(crate) struct Registration {
    pod: Arc<Pod>,
    id: u64,
    /// For a connection that came from a client.
    pub(crate) edge: Option<Arc<Edge>>,
}

impl Registration {
    pub(crate) fn census(&self) -> &Census {
        &self.pod.census
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        self.pod.count_received(bytes);
        self.edge.iter().for_each(|edge| edge.count_received(bytes));
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.pod.count_sent(bytes);
        self.edge.iter().for_each(|edge| edge.count_sent(bytes));
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let breaker = self.pod.sockets.lock().connections.remove(&self.id);
        drop(breaker);
    }
}

/// The network as one pod sees it. Cheap to clone; all containers of the pod share it.
#[derive(Clone)]
pub struct PodNet {
    pub(crate) pod: Arc<Pod>,
    pub(crate) switch: Switch,
    /// The record of the container that uses this handle.
    record: Option<Arc<ClientRecord>>,
}

impl PodNet {
    pub(crate) fn new(pod: Arc<Pod>, switch: &Switch) -> Self {
        Self { pod, switch: switch.clone(), record: None }
    }

    /// Returns the handle for one container. The clients of its guests' listeners are noted in `record`.
    pub fn with_record(self, record: Arc<ClientRecord>) -> Self {
        Self { record: Some(record), ..self }
    }

    /// The pod's address, the first if it has two.
    pub fn ip(&self) -> IpAddr {
        self.pod.identity.ips.first
    }

    /// The address by which `peer` knows the pod.
    pub fn ip_towards(&self, peer: IpAddr) -> IpAddr {
        self.pod.identity.ips.towards(peer)
    }

    /// What the pod has received and sent so far.
    pub fn traffic(&self) -> Traffic {
        let Pod { rx_bytes, tx_bytes, .. } = &*self.pod;
        Traffic { rx_bytes: rx_bytes.load(Ordering::Relaxed), tx_bytes: tx_bytes.load(Ordering::Relaxed) }
    }

    /// Returns the connections that have come since the previous call.
    pub fn take_connections(&self) -> Connections {
        std::mem::take(&mut self.pod.sockets.lock().incoming)
    }

    /// Gives this pod alone names for addresses, once: `hostAliases`. They come before all other names.
    pub fn set_hosts(&self, hosts: Vec<(String, IpAddr)>) {
        self.pod.hosts.get_or_init(|| hosts);
    }

    /// Lets the pod reach, by its loopback, the ports of the host that pods of this node have: `hostNetwork`.
    pub fn join_host(&self) {
        self.pod.on_host.store(true, Ordering::Relaxed);
    }

    /// Says how the pod looks names up, once, before it does.
    pub fn set_dns(&self, dns: PodDns) {
        self.pod.dns.get_or_init(|| dns);
    }

    /// Who the pod is.
    pub fn identity(&self) -> &PodIdentity {
        &self.pod.identity
    }

    /// The workload that the Pod belongs to.
    pub fn workload(&self) -> Arc<Workload> {
        self.pod.workload()
    }

    /// Whether the node itself is at the other end of a connection that came to the pod, as it is for probes; not one of its
    /// clients, as for an ingress.
    pub fn is_from_node(&self, stream: &Stream) -> bool {
        stream.is_in_memory() && self.switch.is_own_request(stream.peer_addr())
    }

    /// Whether an incoming connection is neither the node's own nor the Pod's, such as that of a probe's command.
    fn is_from_client(&self, stream: &Stream) -> bool {
        let from = stream.peer_addr().ip();
        let to = stream.local_addr().ip();
        let is_own = self.pod.identity.ips.has(from) || (from.is_loopback() && to.is_loopback());
        !(self.is_from_node(stream) || (is_own && stream.is_in_memory()))
    }

    /// Whether an incoming connection comes from the Ingress proxy of this node or another.
    pub fn is_from_ingress(&self, stream: &Stream) -> bool {
        stream.is_in_memory() && self.switch.is_ingress(stream.peer_addr())
    }

    /// What the pod at the other end of a connection that came is. `None`: it is no pod, or its node does not say.
    pub async fn caller(&self, stream: &Stream) -> Option<Arc<Workload>> {
        // Clients of node ports may have any address.
        let is_inside = stream.is_in_memory() && !self.is_from_node(stream);
        if is_inside { self.switch.caller(stream.peer_addr().ip()).await } else { None }
    }

    /// The ready endpoints that the services of the pod's namespace have on a TCP port.
    pub fn namespace_endpoints(&self, port: u16) -> BTreeSet<IpAddr> {
        self.switch.tables().namespace_endpoints(&self.pod.identity.namespace, port)
    }

    /// The value of this type that the pod's containers share, such as the owner of a port. It exists while one of them
    /// holds it.
    pub fn shared<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let mut values = self.pod.shared.lock();
        values.retain(|value| value.strong_count() > 0);
        let found = values.iter().find_map(|value| value.upgrade()?.downcast().ok());
        found.unwrap_or_else(|| {
            let created = Arc::new(create());
            values.push(Arc::<T>::downgrade(&created));
            created
        })
    }

    /// Returns a reference that has strong ones for as long as the Pod exists.
    pub fn lifetime(&self) -> Weak<dyn Any + Send + Sync> {
        Arc::<Pod>::downgrade(&self.pod)
    }

    /// The domain behind all names of the cluster.
    pub fn domain(&self) -> String {
        self.switch.domain()
    }

    /// Takes a TCP address: all of the pod's (`0.0.0.0`), its own, or its loopback; port 0 means any free one.
    pub fn bind(&self, addr: SocketAddr) -> Result<Bound, NetError> {
        if !self.pod.owns(addr.ip()) {
            return Err(NetError::AddrNotAvailable);
        }
        let mut sockets = self.pod.sockets.lock();
        if !sockets.open {
            return Err(NetError::Reset);
        }
        let addr = sockets.tcp.take(addr, None)?;
        Ok(Bound { net: self.clone(), addr })
    }

    /// Returns the addresses of the Pod's TCP listeners and UDP sockets.
    pub fn listeners(&self) -> Vec<(Proto, SocketAddr)> {
        let sockets = self.pod.sockets.lock();
        let tcp = sockets.tcp.iter().filter(|(_, queue)| queue.is_some()).map(|(addr, _)| (Proto::Tcp, *addr));
        tcp.chain(sockets.udp.iter().map(|(addr, _)| (Proto::Udp, *addr))).collect()
    }

    /// Binds and listens for a server of the node. Its connections are not observed.
    pub fn listen(&self, addr: SocketAddr, backlog: usize) -> Result<Listener, NetError> {
        Ok(self.bind(addr)?.listen_with(backlog, None))
    }

    /// Connects to a pod, a service, or an address outside of the cluster. The container's record counts the result.
    pub fn connect(&self, to: SocketAddr) -> Connecting {
        self.connect_avoiding(to, &[]).counted(self.record.clone(), to)
    }

    /// Counts the result of [`Self::connect_host`] in the container's record. HTTP clients count requests instead.
    pub fn count_dial(&self, host: &str, port: u16, error: Option<&dyn std::fmt::Display>) {
        self.record.iter().for_each(|record| record.count_dial(&format_args!("{host}:{port}"), error));
    }

    /// Connects to a service, by other endpoints than these if there are any.
    pub fn connect_avoiding(&self, to: SocketAddr, endpoints: &[SocketAddr]) -> Connecting {
        self.switch.connect_from(Some(&self.pod), None, to, endpoints)
    }

    /// The service that a host and port lead to, with its address, if it asks something of its callers.
    pub fn governed(&self, host: &str, port: u16) -> Option<(SocketAddr, Arc<Backends>)> {
        self.switch.governed(&self.pod, host, port)
    }

    /// Whether a new connection to `called` could reach the endpoint that an earlier one has `reached`.
    pub fn leads_to(&self, called: SocketAddr, reached: SocketAddr) -> bool {
        let has_endpoint = |backends: Arc<Backends>| backends.endpoint(reached).is_some();
        called == reached
            || self.switch.host_port(&self.pod, called, Proto::Tcp).is_some_and(has_endpoint)
            || match self.switch.route(Some(&self.pod), called, Proto::Tcp) {
                Route::Service(backends) => has_endpoint(backends),
                _ => false,
            }
    }

    /// The switch that the pod is on.
    pub fn switch(&self) -> &Switch {
        &self.switch
    }

    /// The content of `/etc/resolv.conf` for programs that speak DNS themselves.
    pub fn resolv_conf(&self) -> String {
        self.pod.dns().resolv_conf(&self.switch, &self.pod.identity.namespace)
    }

    /// Connects to a host by its name or address: to whichever of its addresses answers first, the first ones having a
    /// head start.
    pub async fn connect_host(&self, host: &str, port: u16) -> Result<Stream, NetError> {
        let ips = match host.parse() {
            Ok(ip) => vec![ip],
            Err(_) => self.resolve(host).await?,
        };
        connect_any(ips, port, |to| self.connect_avoiding(to, &[])).await
    }

    /// Takes a UDP address.
    pub fn udp_bind(&self, addr: SocketAddr) -> Result<UdpSocket, NetError> {
        if !self.pod.owns(addr.ip()) {
            return Err(NetError::AddrNotAvailable);
        }
        let mailbox = Arc::new(Mailbox::new());
        let mut sockets = self.pod.sockets.lock();
        if !sockets.open {
            return Err(NetError::Reset);
        }
        let addr = sockets.udp.take(addr, mailbox.clone())?;
        Ok(UdpSocket::new(self.clone(), addr, mailbox))
    }

    pub(crate) fn udp_release(&self, addr: SocketAddr) {
        let mut sockets = self.pod.sockets.lock();
        if sockets.open {
            sockets.udp.release(addr);
        }
    }

    /// The addresses behind a name, as a pod of this namespace resolves it.
    pub fn resolve(&self, name: &str) -> Resolving {
        self.switch.resolve_for(&self.pod, name)
    }

    /// The same for a guest's own sockets. The container's record counts a failure as a connection that failed.
    pub fn resolve_counted(&self, name: &str) -> impl Future<Output = Result<Vec<IpAddr>, NetError>> + use<> {
        let resolving = self.resolve(name);
        let record = self.record.clone();
        let name = name.to_owned();
        async move {
            resolving.await.inspect_err(|error| record.iter().for_each(|record| record.count_dial(&name, Some(error))))
        }
    }
}

/// A TCP address that a pod's socket has taken, to listen on it or to connect from it. Dropping it frees the address.
pub struct Bound {
    net: PodNet,
    addr: SocketAddr,
}

impl Bound {
    /// The address, with the port that was found.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Listens for a guest, whose connections are observed. Up to `backlog` of them may wait to be accepted.
    pub fn listen(self, backlog: usize) -> Listener {
        let record = self.net.record.clone();
        self.listen_with(backlog, record)
    }

    fn listen_with(self, backlog: usize, record: Option<Arc<ClientRecord>>) -> Listener {
        let queue = Arc::new(Queue::new(backlog));
        let kept = {
            let mut sockets = self.net.pod.sockets.lock();
            sockets.tcp.get_mut(self.addr).map(|slot| *slot = Some(queue.clone())).is_some()
        };
        if !kept {
            // The pod has gone meanwhile.
            queue.close();
        }
        let tapped = record.map(|record| TappedPort::new(record, &queue));
        Listener::new(self, queue, tapped)
    }

    /// Connects from this address. The address is free again once the connection is made.
    pub fn connect(self, to: SocketAddr) -> Connecting {
        self.net.switch.connect_from(Some(&self.net.pod), Some(self.addr), to, &[]).counted(self.net.record.clone(), to)
    }

    pub(crate) fn net(&self) -> &PodNet {
        &self.net
    }

    /// Counts a connection that was accepted here.
    pub(crate) fn count(&self, stream: Stream, tapped: Option<&Arc<TappedPort>>) -> Stream {
        let edge = self.net.is_from_client(&stream).then(|| self.net.switch.edge(&self.net.pod, &stream));
        let tap = tapped.and_then(|port| port.tap(&stream, edge.clone(), self.net.is_from_ingress(&stream)));
        stream.with_counters(edge, tap)
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        let mut sockets = self.net.pod.sockets.lock();
        if sockets.open {
            sockets.tcp.release(self.addr);
        }
    }
}

/// Gives the caller's end what lives as long as it. `to` is the address that was reached in the end.
pub(crate) fn caller_of(
    pod: Option<&Arc<Pod>>,
    stream: Stream,
    load: Option<LoadGuard>,
    to: SocketAddr,
) -> Result<Stream, NetError> {
    let stream = stream.with_load(load).with_reached(to);
    match pod {
        Some(pod) => Ok({
            let registration = pod.register(stream.breaker(), Contact::to(to, Proto::Tcp))?;
            stream.with_registration(registration)
        }),
        None => Ok(stream),
    }
}
