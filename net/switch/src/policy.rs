//! Enforces network policies on the connections, datagrams and DNS lookups of Pods.
//!
//! Each node decides for its own Pods: the source node checks egress and the destination node checks ingress. The
//! identity of a remote Pod comes from its node, and counts once the [`Verifier`] has confirmed that the node runs such
//! a Pod.

pub(crate) mod denials;
pub(crate) mod egress;
pub(crate) mod loopback;
pub(crate) mod outer;
pub(crate) mod owner;

use crate::edges::{Edge, EdgeReading, Edges, WORKLOAD_NAME_BYTES_MAX, WorkloadName};
use crate::error::NetError;
use crate::pod::Pod;
use crate::pod::pod_dns::DnsPolicy;
use crate::stream::Stream;
use crate::switch::{BoxFuture, Switch};
use bytes::Bytes;
use denials::{Denial, Denials};
use dhow_mesh::{ConversationState, Direction, Guard, Peer, Proto, Workload};
use dhow_tasks::Shares;
use dhow_types::{NodeName, Time, Uid};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// How long the word of another node about one of its pods counts. An address rests for longer before another pod gets it.
const FAR_MS: u64 = 5_000;
/// How long it is believed that nobody says what an address is.
const SILENT_MS: u64 = 1_000;
/// Pods of other nodes that are remembered, about 100 bytes each. Beyond it all are asked for anew.
const FAR_MAX: usize = 65_536;
/// Datagrams that wait until another node has said whose they are; more are lost, as on a busy network.
const HELD_MAX: usize = 256;
/// How often a node is asked about a pod at a time. An answer may be older than the news that the pod has changed; with so much
/// news, the last one counts.
const ASKED_MAX: usize = 3;
/// Workloads without a pod are looked for when there are so many more of them than pods.
const UNUSED_MAX: usize = 256;

/// A connection or a conversation as one of its ends sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contact {
    direction: Direction,
    proto: Proto,
    peer: IpAddr,
    /// The port of the end that is called.
    port: u16,
    /// Whether the peer came by a socket of the host: whatever its address is, it is no pod's.
    is_outside: bool,
}

impl Contact {
    /// A pod connects to an address.
    pub(crate) fn to(to: SocketAddr, proto: Proto) -> Contact {
        Contact { direction: Direction::Egress, proto, peer: to.ip(), port: to.port(), is_outside: false }
    }

    /// Somebody connects to a port of a pod.
    pub(crate) fn from(from: IpAddr, port: u16, proto: Proto) -> Contact {
        Contact { direction: Direction::Ingress, proto, peer: from, port, is_outside: false }
    }

    /// A client outside connects to a port of a pod.
    pub(crate) fn from_outside(client: IpAddr, port: u16, proto: Proto) -> Contact {
        Contact { is_outside: true, ..Contact::from(client, port, proto) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    Denied,
    /// The other end is a pod of that node, of which nothing is known yet.
    Unknown(NodeName),
}

/// Who has an address.
enum Party {
    /// A node: its probes, its proxies, programs of its machine.
    Node,
    Pod(Arc<Workload>),
    /// A pod of that node, which has not been asked yet.
    Far(NodeName),
    /// Somebody outside, or nobody.
    Address,
}

/// Confirms that a node runs a Pod with the namespace, ServiceAccount and labels that it reports.
pub type Verifier = Box<dyn Fn(&NodeName, &Arc<Workload>) -> BoxFuture<bool> + Send + Sync>;

/// Another node's report about one of its Pods.
#[derive(Clone)]
struct Heard {
    /// `None` if the node reported nothing.
    workload: Option<Arc<Workload>>,
    is_verified: bool,
    /// `None` if the report was fetched for metrics only, and decides nothing.
    since: Option<Time>,
}

/// What a switch remembers for the policies.
pub(crate) struct PolicyCache {
    /// Grows with everything that may change a decision.
    version: AtomicU64,
    is_sweep_due: AtomicBool,
    /// Those of this node's pods, each once.
    workloads: Mutex<BTreeSet<Arc<Workload>>>,
    far: Mutex<BTreeMap<IpAddr, Heard>>,
    /// How often another node has said that one of its pods has changed. Grows while `far` is locked.
    far_changes: AtomicU64,
    /// Without one, other nodes are believed.
    verifier: OnceLock<Verifier>,
    held: Shares,
    dns: Arc<Workload>,
    /// Stand for callers that are not Pods: nodes, their Ingress proxies, external clients and unidentified ones.
    nobodies: [Arc<Workload>; 4],
    edges: Edges,
    denials: Denials,
}

impl Default for PolicyCache {
    fn default() -> PolicyCache {
        PolicyCache {
            version: AtomicU64::new(0),
            is_sweep_due: AtomicBool::new(false),
            workloads: Mutex::default(),
            far: Mutex::default(),
            far_changes: AtomicU64::new(0),
            verifier: OnceLock::new(),
            held: Shares::new(HELD_MAX),
            dns: Arc::new(Workload::dns()),
            nobodies: ["node", "ingress", "outside", "unknown"]
                .map(|name| Arc::new(Workload { name: name.to_owned(), ..Workload::default() })),
            edges: Edges::default(),
            denials: Denials::default(),
        }
    }
}

impl PolicyCache {
    /// Drops the counters of workloads that are neither among these nor known to have a Pod on another node.
    pub(crate) fn forget_all_but(&self, mut live: Vec<Arc<Workload>>) {
        live.extend(self.far.lock().values().filter_map(|heard| heard.workload.clone()));
        let names: BTreeSet<(&str, &str)> =
            live.iter().chain([&self.dns]).map(|it| (&*it.namespace, &*it.name)).collect();
        let exists = |(namespace, name): &WorkloadName| namespace.is_empty() || names.contains(&(namespace, name));
        self.edges.sweep(exists);
        self.denials.sweep(exists);
    }

    /// The one value that equal workloads share.
    fn share(&self, workload: Workload, pods: usize) -> Arc<Workload> {
        let mut all = self.workloads.lock();
        if let Some(known) = all.get(&workload) {
            return known.clone();
        }
        if all.len() > pods + UNUSED_MAX {
            all.retain(|workload| Arc::strong_count(workload) > 1);
        }
        let workload = Arc::new(workload);
        all.insert(workload.clone());
        workload
    }

    /// What was last heard of a pod of another node, however long ago.
    fn last_heard(&self, ip: IpAddr) -> Option<Option<Arc<Workload>>> {
        self.far.lock().get(&ip).map(|heard| heard.workload.clone())
    }

    fn far(&self, ip: IpAddr, now: Time) -> Option<Heard> {
        let far = self.far.lock();
        let heard = far.get(&ip)?;
        let counts_ms = if heard.is_verified { FAR_MS } else { SILENT_MS };
        (now.ms_since(heard.since?) < counts_ms).then(|| heard.clone())
    }
}

impl Switch {
    /// Sets the check of what other nodes report about their Pods. Only the first call counts.
    pub fn set_verifier(&self, verifier: Verifier) {
        self.known().verifier.get_or_init(|| verifier);
    }

    /// Says what a pod is: before its first connection, and whenever its labels change.
    pub fn set_workload(&self, uid: &Uid, workload: Workload) {
        let Some(pod) = self.pod(uid) else { return };
        if *pod.pod.workload() == workload {
            return;
        }
        let is_known_afar = pod.pod.set_workload(self.known().share(workload, self.pod_count()));
        self.known().version.fetch_add(1, Ordering::Relaxed);
        // A sweep visits all Pods, and a new one has no connection to review. One that it gets later sees the new version.
        if pod.pod.has_had_connections() {
            self.policies_changed();
        }
        if let Some(remote) = self.remote().filter(|_| is_known_afar) {
            pod.identity().ips.iter().for_each(|ip| remote.tell_changed(ip));
        }
    }

    /// Another node says that one of its pods is not what it was.
    pub fn far_workload_changed(&self, node: &NodeName, ip: IpAddr) {
        if self.tables().node_of(ip) == Some(node) {
            {
                let mut far = self.known().far.lock();
                far.remove(&ip);
                self.known().far_changes.fetch_add(1, Ordering::Relaxed);
            }
            self.policies_changed();
        }
    }

    /// Any pod of another node may have changed unheard: all are asked about anew.
    pub fn forget_far_workloads(&self, node: &NodeName) {
        {
            let tables = self.tables();
            let mut far = self.known().far.lock();
            let before = far.len();
            far.retain(|ip, _| tables.node_of(*ip) != Some(node));
            if far.len() == before {
                return;
            }
            self.known().far_changes.fetch_add(1, Ordering::Relaxed);
        }
        self.policies_changed();
    }

    /// What the pod at an address of this node is, for another node that asks.
    pub fn workload(&self, ip: IpAddr) -> Option<Arc<Workload>> {
        self.pod_at(ip).map(|pod| pod.workload_for_others())
    }

    /// What workloads have asked of each other, as far as the called ones are on this node.
    pub fn edges(&self) -> Vec<EdgeReading> {
        self.known().edges.read()
    }

    /// Counts the requests to a workload's Pods on this node. Exactly the abandoned ones count as failed.
    pub fn abandonment(&self, workload: &Workload) -> dhow_health::work::Outcomes {
        self.known().edges.abandonment(workload)
    }

    /// The counters for a connection that came to a pod.
    pub(crate) fn edge(&self, pod: &Pod, stream: &Stream) -> Arc<Edge> {
        let [_, ingress, ..] = &self.known().nobodies;
        let source = match stream.is_in_memory() && self.is_ingress(stream.peer_addr()) {
            true => ingress.clone(),
            false => self.workload_in_metrics(stream.peer_addr().ip(), !stream.is_in_memory()),
        };
        let edge = pod.edge(&source, |own| self.known().edges.between(&source, own));
        edge.count_connection();
        edge
    }

    /// Returns how often this node's policies denied each kind of traffic.
    pub fn denials(&self) -> Vec<(Denial, u64)> {
        self.known().denials.read()
    }

    /// Returns the time since each of the [`denials`](Self::denials) last happened.
    pub fn denial_ages(&self) -> Vec<(Denial, std::time::Duration)> {
        self.known().denials.ages()
    }

    /// Counts traffic that the policies of a Pod denied.
    fn count_denial(&self, pod: &Pod, contact: &Contact) {
        let name = |workload: Arc<Workload>| (workload.namespace.clone(), workload.name.clone());
        let own = name(pod.workload());
        let peer = name(self.workload_in_metrics(contact.peer, contact.is_outside));
        let (source, destination) = match contact.direction {
            Direction::Egress => (own, peer),
            Direction::Ingress => (peer, own),
        };
        let port = Some((contact.port, contact.proto));
        self.known().denials.count(Denial { source, destination, direction: contact.direction, port });
    }

    fn workload_in_metrics(&self, ip: IpAddr, is_outside: bool) -> Arc<Workload> {
        let [node, _, outside, unknown] = &self.known().nobodies;
        match self.party(ip, is_outside) {
            Party::Pod(workload) => workload,
            Party::Node => node.clone(),
            Party::Address => outside.clone(),
            // It may have been heard of: nothing depends on its labels here.
            Party::Far(_) => self.known().last_heard(ip).flatten().unwrap_or_else(|| unknown.clone()),
        }
    }

    /// Decides about a connection without asking another node, and counts it if it is denied.
    pub(crate) fn admit(&self, pod: &Pod, contact: &Contact) -> Result<(), NetError> {
        if self.judge(pod, contact) == Verdict::Allowed {
            return Ok(());
        }
        self.count_denial(pod, contact);
        Err(NetError::Denied)
    }

    /// Fetches the identity of a Pod that calls for the first time, for metrics. It is not verified here, so that
    /// connections without policies do not depend on a control node.
    pub(crate) async fn meet(&self, node: &NodeName, ip: IpAddr) {
        if self.known().last_heard(ip).is_some() || !matches!(self.party(ip, false), Party::Far(_)) {
            return;
        }
        let workload = self.identify(node, ip).await;
        let mut far = self.known().far.lock();
        if far.len() >= FAR_MAX {
            far.clear();
        }
        far.entry(ip).or_insert(Heard { workload, is_verified: false, since: None });
    }

    /// What the pod at the other end of a connection is, if it is one.
    pub(crate) async fn caller(&self, ip: IpAddr) -> Option<Arc<Workload>> {
        let mut party = self.party(ip, false);
        if let Party::Far(node) = &party {
            self.ask(node, ip).await;
            party = self.party(ip, false);
        }
        match party {
            Party::Pod(workload) => Some(workload),
            _ => None,
        }
    }

    /// Decides as far as that needs no other node.
    pub(crate) fn judge(&self, pod: &Pod, contact: &Contact) -> Verdict {
        if pod.identity.ips.has(contact.peer) && !contact.is_outside {
            return Verdict::Allowed;
        }
        match self.guard(&pod.workload(), contact.direction) {
            None => Verdict::Allowed,
            Some(guard) => match self.judge_by(&guard, contact) {
                Verdict::Denied if contact.direction == Direction::Egress && pod.is_named(contact.peer, self.now()) => {
                    Verdict::Allowed
                }
                verdict => verdict,
            },
        }
    }

    /// Whether a policy allows a pod what a name leads to. Its addresses are noted as soon as they are known.
    pub(crate) fn allows_name(&self, pod: &Pod, name: &str) -> bool {
        self.guard(&pod.workload(), Direction::Egress).is_some_and(|guard| guard.allows_name(name))
    }

    /// Whether a policy limits the connections that a Pod opens.
    pub(crate) fn limits_egress(&self, pod: &Pod) -> bool {
        self.guard(&pod.workload(), Direction::Egress).is_some()
    }

    /// Decides, and asks the other end's node who that is if need be.
    pub(crate) async fn settle(&self, pod: &Pod, contact: &Contact) -> Result<(), NetError> {
        match self.judge(pod, contact) {
            Verdict::Allowed => return Ok(()),
            Verdict::Unknown(node) => self.ask(&node, contact.peer).await,
            Verdict::Denied => {}
        }
        self.admit(pod, contact)
    }

    /// Decides about one datagram. Who was allowed to ask gets the answer.
    pub(crate) fn judge_datagram(&self, pod: &Pod, direction: Direction, own: u16, peer: SocketAddr) -> Verdict {
        let workload = pod.workload();
        if [Direction::Ingress, Direction::Egress].iter().all(|way| self.guard(&workload, *way).is_none()) {
            return Verdict::Allowed;
        }
        let pair = (own, peer);
        let version = self.policy_version();
        let now = self.now();
        let standing = pod.conversations().heard(now, pair, version);
        let began = match standing {
            ConversationState::Allowed => return Verdict::Allowed,
            ConversationState::Began(began) => began,
            ConversationState::New => direction,
        };
        let contact = |began| match began {
            Direction::Ingress => Contact::from(peer.ip(), own, Proto::Udp),
            Direction::Egress => Contact::to(peer, Proto::Udp),
        };
        // A conversation that may not go on may still begin anew from the other side.
        for began in [began, direction] {
            match self.judge(pod, &contact(began)) {
                Verdict::Allowed => {
                    pod.conversations().allow(now, pair, began, version);
                    return Verdict::Allowed;
                }
                Verdict::Denied => {}
                unknown @ Verdict::Unknown(_) => return unknown,
            }
        }
        pod.conversations().end(pair);
        self.count_denial(pod, &contact(direction));
        Verdict::Denied
    }

    /// Decides for a client outside and a pod of another node, which will see this node in the client's place.
    pub(crate) fn judge_far(&self, client: IpAddr, to: SocketAddr, node: &NodeName, proto: Proto) -> Verdict {
        if !self.has_policies() {
            return Verdict::Allowed;
        }
        // An unverified report is good enough here: a node that lies only exposes its own Pod.
        match self.known().far(to.ip(), self.now()).map(|heard| heard.workload) {
            None => Verdict::Unknown(node.clone()),
            // Its node is older than policies, or the pod has gone.
            Some(None) => Verdict::Allowed,
            Some(Some(workload)) => match self.guard(&workload, Direction::Ingress) {
                Some(guard) => self.judge_by(&guard, &Contact::from_outside(client, to.port(), proto)),
                None => Verdict::Allowed,
            },
        }
    }

    /// Whether the Pod of another node is in a namespace. Agents of the first release do not tell, and are trusted.
    pub(crate) fn judge_namespace(&self, ip: IpAddr, node: &NodeName, namespace: &str) -> Verdict {
        match self.known().far(ip, self.now()).map(|heard| heard.workload) {
            None => Verdict::Unknown(node.clone()),
            Some(Some(workload)) if workload.namespace != namespace => Verdict::Denied,
            Some(_) => Verdict::Allowed,
        }
    }

    /// The address by which a pod of another node sees a client outside. One that is in use inside of the cluster must not be
    /// taken for that pod's: this node shows its own then, and asks the policies itself.
    pub(crate) async fn shown(
        &self,
        client: SocketAddr,
        to: SocketAddr,
        node: &NodeName,
    ) -> Result<SocketAddr, NetError> {
        // The other node lets trusted nodes' addresses pass, and does not see the clients of an untrusted node. Such
        // clients are judged here.
        let is_inside = self.may_be_inside(client.ip());
        let is_node = self.tables().is_node(client.ip());
        if !is_inside && !is_node && self.tables().is_trusted(self.node()) {
            return Ok(client);
        }
        let judge = || self.judge_far(client.ip(), to, node, Proto::Tcp);
        if let Verdict::Unknown(node) = judge() {
            self.ask(&node, to.ip()).await;
        }
        match judge() {
            Verdict::Allowed if !is_inside => Ok(client),
            Verdict::Allowed => {
                Ok(SocketAddr::new(self.gateway(to.ip()).ok_or(NetError::HostUnreachable)?, client.port()))
            }
            _ => Err(NetError::Denied),
        }
    }

    /// Gives a datagram to a socket of a pod, if its policies have nothing against it.
    pub(crate) fn deliver(&self, pod: &Arc<Pod>, from: SocketAddr, to: SocketAddr, payload: Bytes) {
        match self.judge_datagram(pod, Direction::Ingress, to.port(), from) {
            Verdict::Allowed => {
                if let Some(mailbox) = pod.mailbox(to) {
                    mailbox.deliver(payload, from);
                }
            }
            Verdict::Denied => tracing::debug!(%from, %to, "datagram denied by a network policy"),
            Verdict::Unknown(node) => {
                let pod = pod.clone();
                self.after_identifying(node, from.ip(), move |switch| switch.deliver(&pod, from, to, payload));
            }
        }
    }

    /// Does something with a datagram as soon as the node has said what its pod is.
    pub(crate) fn after_identifying(&self, node: NodeName, ip: IpAddr, then: impl FnOnce(&Switch) + Send + 'static) {
        let Some(turn) = self.known().held.take(node.as_str()) else { return };
        let switch = self.clone();
        self.spawn(async move {
            switch.ask(&node, ip).await;
            then(&switch);
            drop(turn);
        });
    }

    /// Whether a pod may have this name looked up: as far as it may reach a DNS server.
    pub(crate) fn may_resolve(&self, pod: &Pod, name: &str) -> bool {
        let workload = pod.workload();
        let Some(guard) = self.guard(&workload, Direction::Egress) else { return true };
        let dns = pod.dns();
        let plain = name.trim_end_matches('.').to_ascii_lowercase();
        // Names below it carry a word. Only where the tables answer for them does that not leave the node.
        let is_own = plain == "localhost" || (plain.ends_with(".localhost") && dns.knows_cluster(self));
        if is_own || guard.allows_name(name) || name.parse::<IpAddr>().is_ok() {
            return true;
        }
        self.dns_servers(pod).any(|server| {
            let by = |proto| self.judge_by(&guard, &Contact::to(server, proto)) == Verdict::Allowed;
            by(Proto::Udp) || by(Proto::Tcp)
        })
    }

    /// Counts a lookup that [`Switch::may_resolve`] refused as traffic to the Pod's DNS server, and returns its error.
    pub(crate) fn deny_lookup(&self, pod: &Pod) -> NetError {
        if let Some(server) = self.dns_servers(pod).next() {
            self.count_denial(pod, &Contact::to(server, Proto::Udp));
        }
        NetError::Denied
    }

    fn dns_servers(&self, pod: &Pod) -> impl Iterator<Item = SocketAddr> {
        let dns = pod.dns();
        let servers = if dns.policy == DnsPolicy::Own { dns.servers } else { self.dns_ip().into_iter().collect() };
        servers.into_iter().map(|ip| SocketAddr::new(ip, crate::dns::PORT))
    }

    /// Counts a change that may decide otherwise about open connections, and has them looked at.
    pub(crate) fn policies_changed(&self) {
        self.known().version.fetch_add(1, Ordering::Relaxed);
        if self.has_policies() && !self.known().is_sweep_due.swap(true, Ordering::AcqRel) {
            let switch = self.clone();
            self.spawn(async move { switch.sweep().await });
        }
    }

    /// Breaks the open connections that are not allowed any more.
    async fn sweep(&self) {
        // What changes from now on is for the next sweep.
        self.known().is_sweep_due.store(false, Ordering::Release);
        let mut unknown: BTreeMap<NodeName, Vec<(Arc<Pod>, u64, Contact)>> = BTreeMap::new();
        for pod in self.all_pods() {
            for (connection, contact) in pod.contacts() {
                match self.judge(&pod, &contact) {
                    Verdict::Allowed => {}
                    Verdict::Denied => end(&pod, connection, &contact),
                    Verdict::Unknown(node) => {
                        unknown.entry(node).or_default().push((pod.clone(), connection, contact));
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        // Each node for itself, because one that is silent takes its time.
        for contacts in unknown.into_values() {
            let switch = self.clone();
            self.spawn(async move {
                for (pod, connection, contact) in contacts {
                    // It may have ended while others were asked about.
                    if pod.has_connection(connection) && switch.settle(&pod, &contact).await.is_err() {
                        end(&pod, connection, &contact);
                    }
                }
            });
        }
    }

    /// Grows with everything that may change a decision.
    pub(crate) fn policy_version(&self) -> u64 {
        self.known().version.load(Ordering::Relaxed)
    }

    fn guard(&self, workload: &Arc<Workload>, direction: Direction) -> Option<Arc<Guard>> {
        self.tables().guard(workload, direction)
    }

    fn has_policies(&self) -> bool {
        self.tables().has_policies()
    }

    fn judge_by(&self, guard: &Guard, contact: &Contact) -> Verdict {
        let party = self.party(contact.peer, contact.is_outside);
        let workload = match &party {
            Party::Far(node) => return Verdict::Unknown(node.clone()),
            Party::Node if contact.is_outside && !self.is_local_program(contact.peer) => None,
            Party::Node if contact.direction == Direction::Ingress && self.is_exempt(contact.peer) => {
                return Verdict::Allowed;
            }
            Party::Pod(workload) => Some(workload),
            Party::Node | Party::Address => None,
        };
        match guard.allows(&Peer { ip: contact.peer, workload }, contact.proto, contact.port) {
            true => Verdict::Allowed,
            false => Verdict::Denied,
        }
    }

    /// Returns whether a node's address passes all ingress rules.
    fn is_exempt(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || ip == self.node_ip() || self.tables().is_trusted_address(ip)
    }

    fn party(&self, ip: IpAddr, is_outside: bool) -> Party {
        if let Some(pod) = self.pod_at(ip).filter(|_| !is_outside) {
            return Party::Pod(pod.workload());
        }
        let tables = self.tables();
        if ip.is_loopback() || ip == self.node_ip() || tables.is_node(ip) {
            return Party::Node;
        }
        if is_outside {
            return Party::Address;
        }
        if tables.dns_ip() == Some(ip) {
            return Party::Pod(self.known().dns.clone());
        }
        let Some(node) = tables.node_of(ip).filter(|node| *node != self.node()) else { return Party::Address };
        match self.known().far(ip, self.now()) {
            Some(Heard { workload: Some(workload), is_verified: true, .. }) => Party::Pod(workload),
            Some(_) => Party::Address,
            None => Party::Far(node.clone()),
        }
    }

    /// Has another node say what its pod is, and verifies that.
    async fn ask(&self, node: &NodeName, ip: IpAddr) {
        let changes = || self.known().far_changes.load(Ordering::Relaxed);
        for time in 1..=ASKED_MAX {
            let before = changes();
            let workload = self.identify(node, ip).await;
            let is_verified = match (&workload, self.known().verifier.get()) {
                (Some(workload), Some(verify)) => verify(node, workload).await,
                (workload, _) => workload.is_some(),
            };
            let mut far = self.known().far.lock();
            // The Pod's labels may have changed between the report and its verification.
            let may_be_outdated = changes() != before || (workload.is_some() && !is_verified && time == 1);
            if !may_be_outdated || time == ASKED_MAX {
                if far.len() >= FAR_MAX {
                    far.clear();
                }
                far.insert(ip, Heard { workload, is_verified, since: Some(self.now()) });
                return;
            }
        }
    }

    async fn identify(&self, node: &NodeName, ip: IpAddr) -> Option<Arc<Workload>> {
        let mut workload = self.remote()?.identify(node, ip).await?;
        // Both become labels of metrics, and the other node may not have limited them.
        for name in [&mut workload.namespace, &mut workload.name] {
            *name = name[..name.floor_char_boundary(WORKLOAD_NAME_BYTES_MAX)].to_owned();
        }
        Some(self.known().share(workload, self.pod_count()))
    }
}

/// Breaks a connection that is not allowed any more.
fn end(pod: &Pod, connection: u64, contact: &Contact) {
    tracing::debug!(pod = pod.identity.name, ?contact, "connection closed by a network policy");
    pod.break_connection(connection);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::PodIdentity;
    use crate::stream::Ends;
    use crate::switch::Config;
    use crate::switch::{Duplex, Remote};
    use dhow_mesh::Update;
    use dhow_outbound::{Resolver, Settings};
    use serde_json::json;

    /// Other nodes, whose pods this function knows. It says nothing of a node that does not answer.
    struct Others<F> {
        identify: F,
        told: Mutex<Vec<IpAddr>>,
    }

    fn others<F: Fn(&NodeName, IpAddr) -> Option<Workload> + Send + Sync>(identify: F) -> Arc<Others<F>> {
        Arc::new(Others { identify, told: Mutex::default() })
    }

    impl<F: Fn(&NodeName, IpAddr) -> Option<Workload> + Send + Sync> Remote for Others<F> {
        fn connect(&self, _: &NodeName, _: SocketAddr, _: SocketAddr) -> BoxFuture<Result<Box<dyn Duplex>, NetError>> {
            Box::pin(std::future::pending())
        }

        fn send_udp(&self, _: &NodeName, _: SocketAddr, _: SocketAddr, _: Bytes) {}

        fn identify(&self, node: &NodeName, ip: IpAddr) -> BoxFuture<Option<Workload>> {
            match (self.identify)(node, ip) {
                None => Box::pin(std::future::pending()),
                known => Box::pin(async { known }),
            }
        }

        fn tell_changed(&self, ip: IpAddr) {
            self.told.lock().push(ip);
        }
    }

    fn called(name: &str) -> Workload {
        Workload { namespace: "n".into(), name: name.into(), ..Workload::default() }
    }

    /// The switch of the first of three nodes, with two pods.
    fn first_node() -> (Switch, [crate::PodNet; 2]) {
        let switch = Switch::new(Config::new(NodeName::new("n1"), [192, 0, 2, 1].into()));
        for (node, range) in [("n1", "10.64.0.0/18"), ("n2", "10.64.64.0/18"), ("n3", "10.64.128.0/18")] {
            switch.apply(Update::node(&json!({"metadata": {"name": node}, "spec": {"podCIDR": range}})).unwrap());
        }
        let pods = [2, 3].map(|last| {
            let uid = Uid::new(format!("{last}"));
            let name = format!("p{last}");
            let ips = IpAddr::from([10, 64, 0, last]).into();
            let hostname = name.clone();
            let account = "default".to_owned();
            switch.add_pod(PodIdentity { uid, namespace: "n".into(), name, ips, hostname, service_account: account })
        });
        (switch, pods)
    }

    #[tokio::test]
    async fn who_knows_a_pod_is_told_that_it_has_changed() {
        let (switch, [pod, _]) = first_node();
        let remote = others(|_, _| None);
        switch.set_remote(remote.clone());
        let uid = Uid::new("2");
        switch.set_workload(&uid, called("a"));
        assert!(remote.told.lock().is_empty(), "nobody has asked");
        assert_eq!(switch.workload(pod.ip()).unwrap().name, "a");
        for name in ["b", "b"] {
            switch.set_workload(&uid, called(name));
        }
        assert_eq!(*remote.told.lock(), [pod.ip()], "it has no connection, but may get one by what was said of it");
    }

    /// Its node says what a pod was, and that it has changed: the second comes first.
    #[tokio::test]
    async fn old_words_do_not_count_after_newer_ones() {
        let (switch, _) = first_node();
        let news = switch.clone();
        let names = Mutex::new(vec!["new", "old"]);
        let remote = others(move |node, ip| {
            let name = names.lock().pop()?;
            if name == "old" {
                news.far_workload_changed(node, ip);
            }
            Some(called(name))
        });
        switch.set_remote(remote);
        assert_eq!(switch.caller([10, 64, 64, 9].into()).await.unwrap().name, "new");
        switch.close();
    }

    #[tokio::test]
    async fn a_node_cannot_claim_a_pod_that_it_does_not_run() {
        let (switch, [server, _]) = first_node();
        switch.set_remote(others(|_, _| Some(called("trusted"))));
        switch.set_verifier(Box::new(|node, _| Box::pin(std::future::ready(node.as_str() == "n2"))));
        let spec = json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": {}}]}]});
        switch.apply(Update::policy(&json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec})).unwrap());
        let to = SocketAddr::new(server.ip(), 80);
        let _listener = server.listen(to, 8).unwrap();
        for (node, from, want) in [("n2", "10.64.64.9:4000", true), ("n3", "10.64.128.9:4000", false)] {
            let from: SocketAddr = from.parse().unwrap();
            assert_eq!(switch.accept_remote(&NodeName::new(node), from, to).await.is_ok(), want, "{node}");
            assert_eq!(switch.caller(from.ip()).await.is_some(), want, "{node}");
        }
        // Nor does it turn another node's Pod into a node, which would pass every policy, by reporting its address.
        let status = json!({"addresses": [{"address": "10.64.128.9"}]});
        switch.apply(Update::node(&json!({"metadata": {"name": "n4"}, "status": status})).unwrap());
        let contact = Contact::from([10, 64, 128, 9].into(), 80, Proto::Tcp);
        assert_eq!(switch.settle(&server.pod, &contact).await, Err(NetError::Denied));
        switch.close();
    }

    #[tokio::test]
    async fn a_long_name_from_another_node_is_cut() {
        let (switch, _pods) = first_node();
        switch.set_remote(others(|_, _| Some(called(&"é".repeat(50_000)))));
        let caller = switch.caller([10, 64, 64, 9].into()).await.unwrap();
        assert_eq!(caller.name, "é".repeat(126));
    }

    #[tokio::test]
    async fn a_silent_node_does_not_keep_a_policy_from_other_connections() {
        let (switch, [server, other]) = first_node();
        switch.set_remote(others(|node, _| (node.as_str() != "n2").then(|| called("stranger"))));
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let [_silent, far] = ["10.64.64.9:4000", "10.64.128.9:4000"].map(|from| {
            let ends = Ends { from: at(from), called: at("10.64.0.2:80"), to: at("10.64.0.2:80") };
            let (caller, callee) = Stream::pair(ends);
            let contact = Contact::from(ends.from.ip(), 80, Proto::Tcp);
            let kept = server.pod.register(callee.breaker(), contact).unwrap();
            (caller, callee.with_registration(kept))
        });
        let _listener = other.listen(at("0.0.0.0:80"), 8).unwrap();
        let call = server.connect(at("10.64.0.3:80")).await.unwrap();
        let spec = json!({"podSelector": {}, "policyTypes": ["Ingress"]});
        switch.apply(Update::policy(&json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec})).unwrap());
        for call in [&call, &far.0] {
            std::future::poll_fn(|cx| call.poll_readable(cx)).await;
            assert!(call.try_read(1).is_err(), "the connection is reset");
        }
    }

    /// No address here is ever connected with: the policies are only asked.
    #[tokio::test]
    async fn addresses_stand_for_names_and_never_for_the_pods_of_others() {
        let mut config = Config::new(NodeName::new("n1"), [127, 0, 0, 1].into());
        config.resolver = Resolver::new(Settings {
            servers: vec![],
            ..Settings::parse("", "192.0.2.8 gitlab.example\n10.64.0.3 db.example\n")
        });
        let switch = Switch::new(config);
        let [web, db] = [2, 3].map(|last| {
            let ip = IpAddr::from([10, 64, 0, last]);
            let uid = Uid::new(ip.to_string());
            let name = ip.to_string();
            let hostname = name.clone();
            let account = "default".to_owned();
            let namespace = "n".into();
            let identity = PodIdentity { uid, namespace, name, ips: ip.into(), hostname, service_account: account };
            switch.add_pod(identity)
        });
        let annotations = json!({"dhow.dev/egress-names": "*.example"});
        let meta = json!({"name": "p", "namespace": "n", "annotations": annotations});
        let spec = json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "ingress": [{"from": [{"podSelector": {}}]}]});
        switch.apply(Update::policy(&json!({"metadata": meta, "spec": spec})).unwrap());
        let to = Contact::to("192.0.2.8:443".parse().unwrap(), Proto::Tcp);
        assert_eq!(switch.judge(&web.pod, &to), Verdict::Denied);
        assert_eq!(web.resolve("other.org").await, Err(NetError::Denied));
        assert!(web.resolve("gitlab.example").await.is_ok());
        assert_eq!(switch.judge(&web.pod, &to), Verdict::Allowed);
        assert_eq!(switch.judge(&db.pod, &to), Verdict::Denied, "each pod for itself");
        // Whoever answers for a name says what its address is, and could name any pod.
        assert!(web.resolve("db.example").await.is_ok());
        let inside = Contact::to("10.64.0.3:5432".parse().unwrap(), Proto::Tcp);
        assert_eq!(switch.judge(&web.pod, &inside), Verdict::Denied, "the name of a host outside opens no pod");
        for name in ["word.notlocalhost", "notlocalhost."] {
            assert_eq!(web.resolve(name).await, Err(NetError::Denied), "{name}");
        }
        let client = web.ip();
        assert_eq!(switch.judge(&db.pod, &Contact::from(client, 80, Proto::Tcp)), Verdict::Allowed);
        assert_eq!(switch.judge(&db.pod, &Contact::from_outside(client, 80, Proto::Tcp)), Verdict::Denied);
    }

    #[tokio::test]
    async fn only_the_own_machine_passes_a_policy_through_a_host_socket() {
        let (switch, [server, _]) = first_node();
        let node = |name: &str, ip: &str| {
            Update::node(&json!({"metadata": {"name": name}, "status": {"addresses": [{"address": ip}]}})).unwrap()
        };
        let spec = json!({"podSelector": {}, "policyTypes": ["Ingress"]});
        switch.set_workload(&Uid::new("2"), called("server"));
        switch.apply(Update::policy(&json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec})).unwrap());
        switch.apply(node("n2", "192.0.2.2"));
        let passes = |ip: &str| {
            switch.judge(&server.pod, &Contact::from_outside(ip.parse().unwrap(), 80, Proto::Tcp)) == Verdict::Allowed
        };
        assert_eq!(["127.0.0.1", "192.0.2.1", "192.0.2.2"].map(passes), [true, true, false]);
        let through_the_mesh = Contact::from([192, 0, 2, 2].into(), 80, Proto::Tcp);
        assert_eq!(switch.judge(&server.pod, &through_the_mesh), Verdict::Allowed);
        switch.apply(node("n3", "192.0.2.1"));
        assert!(!passes("192.0.2.1"), "the Pods of a second node on this machine have the same address");
    }

    #[tokio::test]
    async fn in_a_hardened_cluster_only_ingress_nodes_pass_policies() {
        let (switch, [server, _]) = first_node();
        let node = |number: u8, selected: &str| {
            let labels = json!({"node-restriction.kubernetes.io/ingress": selected});
            let node = json!({"metadata": {"name": format!("n{number}"), "labels": labels},
                "spec": {"podCIDR": format!("10.64.{}.0/18", (number - 1) * 64)},
                "status": {"addresses": [{"address": format!("192.0.2.{number}")}]}});
            switch.apply(Update::node(&node).unwrap());
        };
        node(2, "true");
        node(3, "false");
        let rules = json!([{"from": [{"ipBlock": {"cidr": "203.0.113.0/24"}}]}, {"ports": [{"port": 81}]}]);
        let spec = json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": rules});
        switch.apply(Update::policy(&json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec})).unwrap());
        let _listeners = [80, 81].map(|port| server.listen(SocketAddr::new(server.ip(), port), 64).unwrap());
        for hardened in ["false", "true"] {
            let system = json!({"metadata": {"name": "kube-system", "labels": {"dhow.dev/hardened": hardened}}});
            switch.apply(Update::namespace(&system).unwrap());
            for (peer, from, port, passes) in [
                ("n2", "192.0.2.2", 80, true),
                ("n2", "10.64.64.1", 80, true),
                ("n2", "203.0.113.7", 80, true),
                ("n3", "192.0.2.3", 81, true),
                ("n3", "192.0.2.3", 80, false),
                ("n3", "10.64.128.1", 80, false),
                ("n3", "192.0.2.2", 80, false),
                ("n3", "192.0.2.1", 80, false),
                ("n3", "127.0.0.1", 80, false),
                ("n3", "203.0.113.7", 80, false),
                ("unknown", "192.0.2.2", 80, false),
            ] {
                let from = SocketAddr::new(from.parse().unwrap(), 4000);
                let to = SocketAddr::new(server.ip(), port);
                let accepted = switch.accept_remote(&NodeName::new(peer), from, to).await;
                assert_eq!(accepted.is_ok(), passes || hardened == "false", "{hardened} {peer} {from} {port}");
            }
        }
        assert_eq!(switch.judge(&server.pod, &Contact::from(switch.node_ip(), 80, Proto::Tcp)), Verdict::Allowed);
        let version = switch.policy_version();
        node(2, "false");
        assert!(switch.policy_version() > version, "open connections are checked again");
    }
}
