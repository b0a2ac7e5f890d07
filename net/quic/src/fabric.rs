//! Connects a node's switch to the other nodes.
//!
//! There is one persistent connection per peer, dialed on first use by either side and shared by both. A TCP connection
//! between Pods is one stream on it. A Pod's datagram is a QUIC datagram, or a stream if it does not fit in a packet.
//! If a peer is unreachable at its address, a control node relays the connection.
//!
//! A connection can fail silently. A caller that is waiting for a response detects this and dials a second connection.

mod health;
mod idle;
mod readiness;
pub(crate) mod volumes;

use crate::NODE_PREFIX;
use crate::connection::{BiStream, Connection, Opened};
use crate::endpoint::Endpoint;
use crate::error::QuicError;
use crate::header::{StreamHeader, decode_datagram, encode_datagram};
use crate::reach::reach;
use crate::relay::packet::NodeAddr;
use crate::relay::search::search;
use crate::roster::Roster;
use bytes::Bytes;
use dhow_mesh::{Reachability, Workload};
use dhow_switch::{BoxFuture, Duplex, NetError, Remote, Switch};
use dhow_tasks::Shares;
use dhow_types::NodeName;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;

/// After a failed dial the peer is left alone for so long, so that a thousand connects to a dead node dial it once.
const DIAL_REST: Duration = Duration::from_secs(1);
/// Dials that one connect waits for: the first may have been begun by another, to where the peer was before.
const DIALS_MAX: usize = 2;
/// How long a peer may take to answer for a stream, with all dials.
const ANSWER: Duration = Duration::from_secs(10);
/// How long an answer is waited for before the connection is looked at. Most come within a millisecond.
const PATIENCE: Duration = Duration::from_millis(300);
/// How long a connection may say nothing when it is asked for a sign of life. That takes one round trip, and a packet that got
/// lost is sent again several times meanwhile.
const SILENCE: Duration = Duration::from_secs(1);
/// Datagrams that wait for a dial or go as streams; more are lost.
const SLOW_DATAGRAMS_MAX: usize = 256;
/// The longest answer to what a pod is: a pod's labels and ports are a small part of its object.
const IDENTITY_BYTES_MAX: u64 = 256 * 1024;
/// How long a datagram may take that comes as a stream.
const DATAGRAM: Duration = Duration::from_secs(5);
/// The longest datagram.
const DATAGRAM_BYTES_MAX: usize = 65_535;

/// A stream with the kubelet API, and who opened it.
pub struct KubeletStream {
    /// The common name in the opener's certificate.
    pub peer: String,
    /// The stream, behind its header.
    pub stream: BiStream,
}

/// The way that the packets of a link take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// From node to node.
    Direct,
    /// Through a control node.
    Relayed,
}

/// A node's place among its peers. Cheap to clone; [`Fabric::stop`] ends it for all.
#[derive(Clone)]
pub struct Fabric(Arc<Inner>);

struct Inner {
    endpoint: Endpoint,
    switch: Switch,
    kubelet: mpsc::Sender<KubeletStream>,
    volumes: OnceLock<mpsc::Sender<volumes::VolumeStream>>,
    readiness: OnceLock<readiness::Responder>,
    control_links: Mutex<Vec<Connection>>,
    peers: Mutex<BTreeMap<NodeName, Arc<Peer>>>,
    roster: Roster,
    /// How the peers are linked that are.
    paths: watch::Sender<BTreeMap<NodeName, Path>>,
    slow_datagrams: Shares,
    probes: Arc<Semaphore>,
    is_cautious: AtomicBool,
    idle_timeout: watch::Sender<Option<Duration>>,
    duplicates: watch::Sender<Option<SocketAddr>>,
    runtime: Handle,
    /// The acceptor and one task a connection. A connection's task ends with it and takes its streams' tasks along.
    tasks: Mutex<JoinSet<()>>,
}

/// What is known of one peer. Those who wait for a connection hear of changes.
type Peer = watch::Sender<Link>;

#[derive(Default)]
struct Link {
    /// The connection that is used: the newest one, as a peer calls only if it has none that answers.
    kept: Option<Kept>,
    /// All that have not ended: older and silent ones may still carry streams.
    served: Vec<Connection>,
    dial: Dial,
    /// Set when a dial fails, until there is a link again.
    has_failed: bool,
    /// The time at which the kept connection was found silent, until there is a link again.
    silent_since: Option<Instant>,
    /// The end of the last silence.
    recovered_at: Option<Instant>,
}

/// There is one dial at a time.
#[derive(Default)]
enum Dial {
    #[default]
    None,
    UnderWay(Instant),
    Failed(Instant, QuicError),
}

#[derive(Clone)]
struct Kept {
    connection: Connection,
    /// Where it was dialled; `None` if the peer dialled.
    dialled: Option<SocketAddr>,
    /// Whether somebody finds out if it still answers.
    is_checked: Arc<AtomicBool>,
}

impl Kept {
    fn new(connection: Connection, dialled: Option<SocketAddr>) -> Kept {
        Kept { connection, dialled, is_checked: Arc::default() }
    }
}

impl Link {
    /// The connection to a peer that has published this address.
    fn usable(&self, addr: Option<SocketAddr>) -> Option<Connection> {
        let kept = self.kept.as_ref()?;
        // A node that has come back elsewhere is not where it was dialled.
        let moved = kept.dialled.is_some_and(|dialled| addr.is_some_and(|addr| addr != dialled));
        (!moved && !kept.connection.is_closed()).then(|| kept.connection.clone())
    }

    /// Whether the peer is to be dialled now: nobody does it yet, and the last time is long enough ago.
    fn begin_dial(&mut self) -> bool {
        let begins = match &self.dial {
            Dial::None => true,
            Dial::UnderWay(_) => false,
            Dial::Failed(at, _) => at.elapsed() >= DIAL_REST,
        };
        if begins {
            self.dial = Dial::UnderWay(Instant::now());
        }
        begins
    }
}

/// Who may open what on a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trust {
    /// A node among nodes: pods' traffic.
    Node,
    /// The control node, which we have dialled and whose certificate named it so: the kubelet API too.
    Control,
}

impl Fabric {
    /// Accepts on `endpoint`, becomes the remote of `switch`, and gives streams of the kubelet API to `kubelet`. Call
    /// it inside a tokio runtime.
    pub fn start(endpoint: Endpoint, switch: Switch, kubelet: mpsc::Sender<KubeletStream>) -> Fabric {
        let fabric = Fabric(Arc::new(Inner {
            endpoint,
            switch: switch.clone(),
            kubelet,
            volumes: OnceLock::new(),
            readiness: OnceLock::new(),
            control_links: Mutex::default(),
            peers: Mutex::default(),
            roster: Roster::default(),
            paths: watch::Sender::new(BTreeMap::new()),
            slow_datagrams: Shares::new(SLOW_DATAGRAMS_MAX),
            #[expect(clippy::disallowed_methods, reason = "each node takes at most one place")]
            probes: Arc::new(Semaphore::new(health::PROBES_MAX)),
            is_cautious: AtomicBool::new(false),
            idle_timeout: watch::Sender::new(None),
            duplicates: watch::Sender::new(None),
            runtime: Handle::current(),
            tasks: Mutex::default(),
        }));
        switch.set_remote(Arc::new(Way(Arc::downgrade(&fabric.0))));
        fabric.0.spawn(accept(Arc::downgrade(&fabric.0), fabric.0.endpoint.clone()));
        fabric
    }

    /// Serves what comes in on a connection to the control node until it ends, and says why it did.
    pub fn serve(&self, connection: Connection) -> BoxFuture<QuicError> {
        let listed = volumes::ControlLink::new(self.0.clone(), connection.clone());
        let served = serve(self.0.clone(), connection, Trust::Control);
        Box::pin(async move {
            let _listed = listed;
            served.await
        })
    }

    /// Sets whether this node must expect to be cut off. If so, Services prefer the nodes that it has steady links to,
    /// and a silent link is closed after about 6 s instead of 30 s.
    pub fn set_cautious(&self, is_cautious: bool) {
        self.0.is_cautious.store(is_cautious, Ordering::Relaxed);
    }

    /// Subscribes to the address of another live agent with this node's key. Control nodes repeat it while that lasts.
    pub fn duplicates(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.0.duplicates.subscribe()
    }

    /// By which path each node is linked that has a link now.
    pub fn paths(&self) -> watch::Receiver<BTreeMap<NodeName, Path>> {
        self.0.paths.subscribe()
    }

    /// The nodes that may have links to this one.
    pub fn roster(&self) -> Roster {
        self.0.roster.clone()
    }

    /// Ends all connections and waits until the peers have been told.
    pub async fn stop(&self) {
        let mut tasks = std::mem::take(&mut *self.0.tasks.lock());
        tasks.shutdown().await;
        self.0.endpoint.close();
        self.0.endpoint.drained().await;
    }
}

impl Inner {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        // A datagram of a guest comes from the guests' runtime; the links live on their own.
        let task: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(task);
        tasks.spawn_on(task, &self.runtime);
    }

    fn peer(&self, node: &NodeName) -> Arc<Peer> {
        self.peers.lock().entry(node.clone()).or_default().clone()
    }

    /// The kept connection to a node, dialled now if there is none.
    async fn connection(self: &Arc<Self>, node: &NodeName) -> Result<Connection, QuicError> {
        let peer = self.peer(node);
        for _ in 0..DIALS_MAX {
            let addr = self.switch.quic_addr(node);
            if let Some(connection) = peer.borrow().usable(addr) {
                return Ok(connection);
            }
            let to = addr.ok_or_else(|| QuicError::Lost(format!("node `{node}` has published no address")))?;
            if peer.send_if_modified(Link::begin_dial) {
                self.spawn(self.clone().dial(node.clone(), to, None));
            }
            let mut changes = peer.subscribe();
            // The node may call meanwhile, as one does that cannot be called.
            let is_settled = |link: &Link| link.usable(addr).is_some() || !matches!(link.dial, Dial::UnderWay(_));
            let link = changes.wait_for(is_settled).await.expect("the peer's sender is held above");
            match (link.usable(addr), &link.dial) {
                (Some(connection), _) => return Ok(connection),
                (None, Dial::Failed(_, error)) => return Err(error.clone()),
                (None, _) => {}
            }
        }
        Err(QuicError::TimedOut)
    }

    /// Dials a node, and serves the link to its end. Those who wait hear what became of it.
    async fn dial(self: Arc<Self>, node: NodeName, addr: SocketAddr, probe: Option<OwnedSemaphorePermit>) {
        let made = match reach(&self.endpoint, &node, addr).await {
            Ok(connection) if !self.roster.admit(&node, &connection).await => Err(revoked(&node)),
            made => made,
        };
        let is_probe = probe.is_some();
        drop(probe);
        let peer = self.peer(&node);
        let has_called = peer.borrow().usable(Some(addr)).is_some();
        match made {
            Ok(connection) => {
                let kept = Kept::new(connection, Some(addr));
                // If it has called meanwhile, both stay: it may use this one.
                if !has_called {
                    self.keep(&node, kept.clone());
                }
                peer.send_modify(|link| link.dial = Dial::None);
                serve_node(self, node, kept).await;
            }
            Err(error) => {
                let is_news = !is_probe || !peer.borrow().has_failed;
                if !has_called && is_news {
                    tracing::warn!(%node, %addr, %error, "node is unreachable");
                }
                peer.send_modify(|link| {
                    link.dial = Dial::Failed(Instant::now(), error);
                    link.has_failed = !has_called;
                });
            }
        }
    }

    fn keep(&self, node: &NodeName, kept: Kept) {
        // What the node has said over a link that died never came.
        self.switch.forget_far_workloads(node);
        self.resume(node, kept);
    }

    /// Uses a connection over which no news of the node's Pods were missed.
    fn resume(&self, node: &NodeName, kept: Kept) {
        let path = if kept.connection.is_relayed() { Path::Relayed } else { Path::Direct };
        self.peer(node).send_modify(|link| {
            link.kept = Some(kept);
            link.note_success(Instant::now());
        });
        self.note(node, path);
    }

    fn note(&self, node: &NodeName, path: Path) {
        self.paths.send_if_modified(|paths| paths.insert(node.clone(), path) != Some(path));
    }

    /// Forgets the links to a node that have ended.
    fn tidy(&self, node: &NodeName) {
        let peer = self.peer(node);
        peer.send_modify(|link| {
            link.kept.take_if(|kept| kept.connection.is_closed());
            link.served.retain(|connection| !connection.is_closed());
        });
        if peer.borrow().kept.is_none() {
            self.paths.send_if_modified(|paths| paths.remove(node).is_some());
        }
    }

    /// Uses a connection no more that does not answer. It is not closed: what it carries goes on if its way comes back.
    fn give_up(&self, node: &NodeName, connection: &Connection, is_silent: bool) {
        let take = |link: &mut Link| {
            let was_kept = link.kept.take_if(|kept| kept.connection.is(connection)).is_some();
            if was_kept && is_silent {
                link.silent_since = Some(Instant::now());
            }
            was_kept
        };
        if self.peer(node).send_if_modified(take) {
            tracing::debug!(%node, "link to a node is unresponsive");
        }
    }

    /// Gives a connection up if it does not answer now.
    async fn check(self: Arc<Self>, node: NodeName, kept: Kept) {
        if health::is_silent(&kept.connection).await {
            self.give_up(&node, &kept.connection, true);
        }
        kept.is_checked.store(false, Ordering::Relaxed);
    }

    /// Connects with a pod on another node.
    async fn connect_pod(
        self: Arc<Self>,
        node: NodeName,
        from: SocketAddr,
        to: SocketAddr,
    ) -> Result<BiStream, NetError> {
        let open = |connection: Connection| async move {
            let mut stream = connection.open(&StreamHeader::Tcp { from, to }).await?;
            let answer = stream.read_u8().await.map_err(lost)?;
            Ok((answer, stream))
        };
        let (answer, stream) = self.ask(&node, open).await?;
        answer_of(answer).map(|()| stream)
    }

    /// Asks a node what its pod at an address is.
    async fn identify(self: Arc<Self>, node: NodeName, ip: IpAddr) -> Option<Workload> {
        let identify = |connection: Connection| async move {
            let mut stream = connection.open(&StreamHeader::Identify { ip }).await?;
            stream.shutdown().await.map_err(lost)?;
            let mut answer = Vec::new();
            stream.take(IDENTITY_BYTES_MAX).read_to_end(&mut answer).await.map_err(lost)?;
            Ok(answer)
        };
        Workload::decode(&self.ask(&node, identify).await.ok()?)
    }

    /// Asks a node something over the kept connection. If that is silent, the node is asked by a new one as well.
    async fn ask<T, F: Future<Output = Result<T, QuicError>>>(
        self: &Arc<Self>,
        node: &NodeName,
        question: impl Fn(Connection) -> F,
    ) -> Result<T, NetError> {
        let link = async || {
            self.connection(node).await.map_err(|error| {
                tracing::debug!(%node, %error, "no link for a stream");
                NetError::HostUnreachable
            })
        };
        let asked = async {
            let first = link().await?;
            let mut answer = pin!(question(first.clone()));
            let is_silent = tokio::select! {
                answer = &mut answer => match answer {
                    Ok(answer) => return Ok(answer),
                    Err(_) => false,
                },
                () = silence(&first) => true,
            };
            self.give_up(node, &first, is_silent);
            let again = async {
                question(link().await?).await.map_err(|error| {
                    tracing::debug!(%node, %error, "peer did not respond to a stream request");
                    NetError::TimedOut
                })
            };
            tokio::select! {
                Ok(answer) = &mut answer, if is_silent => Ok(answer),
                answer = again => answer,
            }
        };
        tokio::time::timeout(ANSWER, asked).await.unwrap_or(Err(NetError::TimedOut))
    }

    /// Sends a datagram the slow way: after a dial, or as a stream.
    async fn send_slowly(self: Arc<Self>, node: NodeName, from: SocketAddr, to: SocketAddr, payload: Bytes) {
        let sent = async {
            let connection = self.connection(&node).await?;
            match connection.send_datagram(encode_datagram(from, to, &payload)) {
                Err(QuicError::TooLarge) => {}
                done => return done,
            }
            let mut stream = connection.open(&StreamHeader::Udp { from, to }).await?;
            stream.write_all(&payload).await.map_err(lost)?;
            stream.shutdown().await.map_err(lost)
        };
        if let Err(error) = sent.await {
            tracing::debug!(%node, %error, "dropped a datagram");
        }
    }
}

/// The switch's way to other nodes. It does not keep the fabric alive: the fabric keeps the switch.
struct Way(Weak<Inner>);

impl Remote for Way {
    fn connect(
        &self,
        node: &NodeName,
        from: SocketAddr,
        to: SocketAddr,
    ) -> BoxFuture<Result<Box<dyn Duplex>, NetError>> {
        let inner = self.0.upgrade();
        let node = node.clone();
        Box::pin(async move {
            let inner = inner.ok_or(NetError::HostUnreachable)?;
            // The connections of the proxy and of node ports have no Pod on this node.
            let owner = inner.switch.local_namespace_at(from.ip()).unwrap_or_else(|| to.ip().to_string());
            let stream = inner.connect_pod(node, from, to).await?;
            stream.recv.set_owner(owner);
            Ok(Box::new(stream) as Box<dyn Duplex>)
        })
    }

    fn send_udp(&self, node: &NodeName, from: SocketAddr, to: SocketAddr, payload: Bytes) {
        let Some(inner) = self.0.upgrade() else { return };
        let kept = inner.peer(node).borrow().kept.clone();
        if let Some(kept) = kept
            && kept.connection.send_datagram(encode_datagram(from, to, &payload)).is_ok()
        {
            kept.connection.note_use();
            if !kept.is_checked.load(Ordering::Relaxed) && !kept.is_checked.swap(true, Ordering::Relaxed) {
                inner.spawn(inner.clone().check(node.clone(), kept));
            }
            return;
        }
        // Clients outside the cluster have one share together.
        let namespace = inner.switch.local_namespace_at(from.ip()).unwrap_or_default();
        if let Some(permit) = inner.slow_datagrams.take(&namespace) {
            let sender = inner.clone();
            let node = node.clone();
            inner.spawn(async move {
                sender.send_slowly(node, from, to, payload).await;
                drop(permit);
            });
        }
    }

    fn identify(&self, node: &NodeName, ip: IpAddr) -> BoxFuture<Option<Workload>> {
        let inner = self.0.upgrade();
        let node = node.clone();
        Box::pin(async move { inner?.identify(node, ip).await })
    }

    fn reachability(&self, node: &NodeName) -> Reachability {
        self.0.upgrade().map_or(Reachability::Unreachable, |inner| inner.reachability(node))
    }

    fn tell_changed(&self, ip: IpAddr) {
        let Some(inner) = self.0.upgrade() else { return };
        let peers: Vec<Arc<Peer>> = inner.peers.lock().values().cloned().collect();
        // A peer without a link forgets what it knows when it gets one.
        for connection in peers.iter().flat_map(|peer| peer.borrow().served.clone()) {
            // Each for itself: one that is slow keeps the news from no other.
            inner.spawn(async move {
                let told =
                    async { connection.open(&StreamHeader::Changed { ip }).await?.shutdown().await.map_err(lost) };
                if let Err(error) = told.await {
                    tracing::debug!(%ip, %error, "notifying a peer of a Pod change failed");
                }
            });
        }
    }
}

/// Ends when a connection on which an answer is waited for does not say anything.
async fn silence(connection: &Connection) {
    tokio::time::sleep(PATIENCE).await;
    while !health::is_silent(connection).await {}
}

/// The task that accepts connections. Ends when the endpoint is closed.
async fn accept(inner: Weak<Inner>, endpoint: Endpoint) {
    while let Some(connection) = endpoint.accept().await {
        let Some(inner) = inner.upgrade() else { return };
        let Some(node) = connection.peer().strip_prefix(NODE_PREFIX).map(NodeName::new) else {
            tracing::warn!(peer = connection.peer(), "rejected a connection from a peer that is not a node");
            connection.close();
            continue;
        };
        inner.spawn(serve_caller(inner.clone(), node, connection));
    }
}

async fn serve_caller(inner: Arc<Inner>, node: NodeName, connection: Connection) {
    if inner.roster.admit(&node, &connection).await {
        // A connection that the peer has dialled serves our own connects too: it may be the only way to a peer behind
        // a NAT.
        let kept = Kept::new(connection, None);
        inner.keep(&node, kept.clone());
        serve_node(inner, node, kept).await;
    }
}

fn revoked(node: &NodeName) -> QuicError {
    QuicError::Lost(format!("node `{node}` was removed or replaced"))
}

enum Event {
    Stream(Result<Opened, QuicError>),
    Datagram(Result<Bytes, QuicError>),
    StreamEnded,
}

/// Serves a node over a connection until that ends.
async fn serve_node(inner: Arc<Inner>, node: NodeName, kept: Kept) {
    let connection = kept.connection.clone();
    inner.peer(&node).send_modify(|link| link.served.push(connection.clone()));
    let taken = |addr: Option<SocketAddr>| {
        tracing::debug!(%node, ?addr, "path to a node changed");
        inner.note(&node, if addr.is_some() { Path::Direct } else { Path::Relayed });
    };
    let why = tokio::select! {
        biased;
        () = inner.roster.close_when_revoked(&node, &connection) => revoked(&node),
        // Before `serve`, so that it hears what the node says at once.
        why = search(&inner.endpoint, &connection, taken) => why,
        why = serve(inner.clone(), connection.clone(), Trust::Node) => why,
        never = inner.close_when_idle(&node, &connection) => match never {},
        never = inner.watch_link(&node, &kept) => match never {},
    };
    tracing::debug!(%node, %why, "link to a node closed");
    inner.tidy(&node);
}

/// Answers whatever a peer opens on a connection until it ends. The streams' tasks end with it.
async fn serve(inner: Arc<Inner>, connection: Connection, trust: Trust) -> QuicError {
    let detour = (trust == Trust::Control).then(|| inner.endpoint.detour(&connection));
    let mut streams = JoinSet::new();
    loop {
        let event = tokio::select! {
            opened = connection.opened() => Event::Stream(opened),
            datagram = connection.recv_datagram() => Event::Datagram(datagram),
            Some(_) = streams.join_next(), if !streams.is_empty() => Event::StreamEnded,
        };
        match event {
            Event::Stream(Ok(opened)) => {
                let peer = connection.peer().to_owned();
                streams.spawn(serve_stream(inner.clone(), peer, trust, opened));
            }
            Event::Datagram(Ok(datagram)) => match &detour {
                Some(detour) => detour.arrive(&datagram),
                None => deliver(&inner, &connection, datagram),
            },
            Event::StreamEnded => {}
            Event::Stream(Err(error)) | Event::Datagram(Err(error)) => return error,
        }
    }
}

fn node_of(peer: &str) -> NodeName {
    NodeName::new(peer.strip_prefix(NODE_PREFIX).unwrap_or(peer))
}

fn deliver(inner: &Inner, connection: &Connection, datagram: Bytes) {
    if datagram.is_empty() {
        // It asks for a sign of life, which is its confirmation.
        return;
    }
    connection.note_use();
    let node = &node_of(connection.peer());
    match decode_datagram(datagram) {
        Ok((from, to, payload)) => inner.switch.accept_remote_udp(node, from, to, payload),
        Err(error) => tracing::debug!(%node, %error, "rejected a datagram"),
    }
}

/// Serves one stream, or hands it to its owner.
async fn serve_stream(inner: Arc<Inner>, peer: String, trust: Trust, opened: Opened) {
    let (header, mut stream) = match opened.header().await {
        Ok(accepted) => accepted,
        Err(error) => return tracing::debug!(peer, %error, "rejected a stream"),
    };
    match header {
        StreamHeader::Tcp { from, to } => {
            stream.recv.set_owner(inner.switch.local_namespace_at(to.ip()).unwrap_or_default());
            let accepted = inner.switch.accept_remote(&node_of(&peer), from, to).await;
            let answered = match accepted {
                // If the caller has given up, the Pod sees a reset.
                Ok(pod) => stream.write_u8(0).await.map(|()| pod.attach(Box::new(stream))),
                Err(refusal) => match stream.write_u8(code_of(refusal)).await {
                    Ok(()) => stream.shutdown().await,
                    Err(error) => Err(error),
                },
            };
            if let Err(error) = answered {
                tracing::trace!(peer, %error, "stream failed");
            }
        }
        StreamHeader::Udp { from, to } => {
            let mut payload = Vec::new();
            let mut limited = (&mut stream).take(DATAGRAM_BYTES_MAX as u64);
            let read = limited.read_to_end(&mut payload);
            if matches!(tokio::time::timeout(DATAGRAM, read).await, Ok(Ok(_))) {
                inner.switch.accept_remote_udp(&node_of(&peer), from, to, payload.into());
            }
        }
        StreamHeader::Identify { ip } => {
            let answer = inner.switch.workload(ip).map(|workload| workload.encode()).unwrap_or_default();
            let told = async {
                stream.write_all(&answer).await?;
                stream.shutdown().await
            };
            if let Err(error) = told.await {
                tracing::trace!(peer, %error, "stream failed");
            }
        }
        StreamHeader::Changed { ip } => inner.switch.far_workload_changed(&node_of(&peer), ip),
        StreamHeader::Readiness => Box::pin(readiness::answer(&inner, node_of(&peer), stream)).await,
        StreamHeader::Candidates { mark, addrs } => {
            let node = NodeAddr::of(node_of(&peer).as_str());
            inner.endpoint.socket().direct().shared(node, mark, addrs);
        }
        StreamHeader::Volume { epoch, handle } if trust == Trust::Node => {
            volumes::deliver(&inner, volumes::VolumeStream { peer: node_of(&peer), volume: handle, epoch, stream })
                .await;
        }
        StreamHeader::Volume { .. } => tracing::warn!(peer, "rejected volume data from a peer that is not a node"),
        StreamHeader::Kubelet if trust == Trust::Control => {
            if inner.kubelet.send(KubeletStream { peer, stream }).await.is_err() {
                tracing::debug!("kubelet stream arrived during shutdown");
            }
        }
        StreamHeader::Duplicate { from } => {
            if trust == Trust::Control {
                inner.duplicates.send_replace(Some(from));
            }
        }
        StreamHeader::Raft { .. }
        | StreamHeader::Snapshot { .. }
        | StreamHeader::Hello { .. }
        | StreamHeader::Directory
        | StreamHeader::Trunk
        | StreamHeader::Forward { .. } => {
            tracing::warn!(peer, "rejected a control node stream: this node is an agent")
        }
        StreamHeader::Kubelet => {
            tracing::warn!(peer, "rejected a kubelet stream from a peer that is not the control node")
        }
    }
}

fn lost(error: std::io::Error) -> QuicError {
    QuicError::Lost(error.to_string())
}

/// The answer to a connect, as one byte.
fn code_of(refusal: NetError) -> u8 {
    match refusal {
        NetError::Refused => 1,
        NetError::HostUnreachable => 2,
        NetError::Denied => 3,
        _ => 4,
    }
}

fn answer_of(code: u8) -> Result<(), NetError> {
    match code {
        0 => Ok(()),
        1 => Err(NetError::Refused),
        2 => Err(NetError::HostUnreachable),
        3 => Err(NetError::Denied),
        _ => Err(NetError::Reset),
    }
}
