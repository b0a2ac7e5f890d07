//! The connected nodes.
//!
//! Each agent dials every control node once, and requests about its Pods go back over that connection, so nodes behind
//! NAT are reachable too. Packets between nodes that cannot reach each other are relayed the same way. Other control
//! nodes dial the same port. A node without a link to this control node is reached through one that has a link.

mod directory;
mod forward;
mod rivals;

use crate::pki::holders::Holders;
use crate::streams::liveness::LinkActivity;
use dhow_api::status::{ApiError, CauseReason};
use dhow_gate::keys::Credential;
use dhow_gate::user::{CONTROL_USER_PREFIX, NODE_USER_PREFIX, NODES};
use dhow_quic::{BiStream, Connection, Endpoint, Relay, RelayFigures, StreamHeader};
use dhow_tasks::{Stop, Tasks};
use directory::{Agent, Directory};
use forward::{Peer, Subscriber};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, watch};
use tracing::{debug, info};

/// How long a stream to a node may take to open: a node that is alive answers within one round trip.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a heartbeat. It limits what a flood of them costs, which the API's fair queuing does not see.
const HEARTBEAT_REST: Duration = Duration::from_millis(500);
/// The connections of one node. An agent needs one, and leaves a few behind when it dials again; the oldest is closed.
const CONNECTIONS_MAX: usize = 8;

/// Handles a healthy node's heartbeat, given the node's name and the heartbeat's interval.
pub(crate) type OnHeartbeat = Arc<dyn Fn(String, Duration) -> BoxFuture<'static, ()> + Send + Sync>;

/// The parts of this control node that a link uses.
#[derive(Clone)]
pub(crate) struct LinkParts {
    pub(crate) holders: Arc<Holders>,
    pub(crate) on_heartbeat: OnHeartbeat,
    /// The reason, while this control node is out of service.
    pub(crate) outage: watch::Receiver<Option<String>>,
}

/// The connections of all nodes.
#[derive(Clone, Default)]
pub(crate) struct Nodes {
    table: Arc<Mutex<Table>>,
    relay: Relay,
}

#[derive(Default)]
struct Table {
    own: Latest<Arc<Link>>,
    directory: Directory,
    peers: BTreeMap<u64, Peer>,
    last_peer: u64,
    subscribers: Vec<Weak<Subscriber>>,
    /// The nodes that were reached through a peer at the last ping.
    forwarded: BTreeSet<String>,
}

/// A node's link to this control node.
struct Link {
    connection: Connection,
    from: SocketAddr,
    agent: AtomicU64,
    /// Set while it does not answer a probe.
    is_stale: AtomicBool,
    /// Signals that the node may have a newer link.
    contested: Notify,
}

impl Link {
    fn new(connection: Connection) -> Self {
        let (agent, is_stale, contested) = Default::default();
        Self { from: connection.remote_addr(), connection, agent, is_stale, contested }
    }

    fn agent(&self) -> Agent {
        Agent { id: self.agent.load(Ordering::Relaxed), from: self.from }
    }
}

impl Table {
    /// Returns a node's links to this control node that are not stale, the latest last.
    fn responsive(&self, node: &str) -> impl DoubleEndedIterator<Item = &Arc<Link>> {
        let links = self.own.0.get(node).into_iter().flatten().map(|(_, link)| link);
        links.filter(|link| !link.is_stale.load(Ordering::Relaxed))
    }

    fn own_link(&self, node: &str) -> Option<Arc<Link>> {
        self.responsive(node).next_back().cloned().or_else(|| self.own.get(node))
    }

    /// Returns the control node through which to reach a node, unless an own link will do.
    fn peer(&self, node: &str) -> Option<&Peer> {
        self.peers.get(&self.directory.peer(node)?).filter(|_| self.responsive(node).next().is_none())
    }

    fn own_agents(&self, node: &str) -> Vec<Agent> {
        self.responsive(node).map(|link| link.agent()).collect()
    }

    /// Returns the other ends of a node's links to all control nodes.
    fn agents(&self, node: &str) -> Vec<Agent> {
        [self.own_agents(node), self.directory.agents(node)].concat()
    }

    fn contest(&self, node: &str) {
        self.responsive(node).for_each(|link| link.contested.notify_one());
    }
}

/// What each name has, the latest last: a node that dials again has two connections until the old one is known to be
/// dead, and it is not always the old one that ends first.
struct Latest<T>(BTreeMap<String, Vec<(u64, T)>>);

impl<T> Default for Latest<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Clone> Latest<T> {
    /// Returns the oldest entry of the name if it had to make room.
    fn add(&mut self, name: &str, id: u64, what: T) -> Option<T> {
        let all = self.0.entry(name.to_owned()).or_default();
        all.push((id, what));
        (all.len() > CONNECTIONS_MAX).then(|| all.remove(0).1)
    }

    fn remove(&mut self, name: &str, id: u64) {
        let Some(all) = self.0.get_mut(name) else { return };
        all.retain(|(other, _)| *other != id);
        if all.is_empty() {
            self.0.remove(name);
        }
    }

    fn get(&self, name: &str) -> Option<T> {
        self.0.get(name)?.last().map(|(_, what)| what.clone())
    }

    fn all(&self) -> Vec<(String, u64, T)> {
        let last =
            |(name, all): (&String, &Vec<(u64, T)>)| all.last().map(|(id, what)| (name.clone(), *id, what.clone()));
        self.0.iter().filter_map(last).collect()
    }
}

impl Nodes {
    /// Takes connections until told to stop. Each is watched by one task that forgets it when it ends.
    pub(crate) async fn accept(
        self,
        endpoint: Endpoint,
        parts: LinkParts,
        on_member: impl Fn(Connection),
        tasks: Tasks,
        stop: Stop,
    ) {
        let mut next_id = 0;
        loop {
            let connection = tokio::select! {
                () = stop.stopped() => return,
                connection = endpoint.accept() => connection,
            };
            let Some(connection) = connection else { return };
            if connection.peer().starts_with(CONTROL_USER_PREFIX) {
                on_member(connection);
                continue;
            }
            let node = connection.peer().strip_prefix(NODE_USER_PREFIX).filter(|_| connection.is_in(NODES));
            // Agents do not dial witnesses, which cannot tell whether a node was removed.
            let Some(node) = node.filter(|_| !parts.holders.is_witness).map(str::to_owned) else {
                debug!(peer = connection.peer(), "closed a connection from a peer that is not served here");
                connection.close();
                continue;
            };
            next_id += 1;
            let id = next_id;
            let nodes = self.clone();
            let parts = parts.clone();
            let stop = stop.clone();
            tasks.spawn("node connection", async move {
                stop.or(nodes.serve(&node, id, &connection, parts)).await;
                connection.close();
                nodes.lock().own.remove(&node, id);
                nodes.own_links_changed(&node);
            });
        }
    }

    /// Offers a node's connection for streams and relays its packets, until it ends or its key is revoked.
    async fn serve(&self, node: &str, id: u64, connection: &Connection, parts: LinkParts) {
        let LinkParts { holders, on_heartbeat, outage } = parts;
        let enrollment = connection.description().and_then(|text| serde_json::from_str(&text).ok());
        let credential = Credential { enrollment, ..Credential::of_node(node, connection.key().clone()) };
        let revoked = holders.revocation(credential.clone());
        if let Err(error) = holders.check(&credential).await {
            return info!(node, why = error.message, "rejected a node's connection");
        }
        info!(node, "node connected");
        let link = Arc::new(Link::new(connection.clone()));
        let oldest = self.lock().own.add(node, id, link.clone());
        self.own_links_changed(node);
        if let Some(oldest) = oldest {
            oldest.connection.close();
        }
        let mut heartbeats = connection.heartbeats();
        let listen = async {
            // Those that arrive during a write or a pause count as one.
            while heartbeats.changed().await.is_ok() {
                let heartbeat = *heartbeats.borrow_and_update();
                if let Some(heartbeat) = heartbeat.filter(|heartbeat| heartbeat.is_healthy) {
                    on_heartbeat(node.to_owned(), heartbeat.interval).await;
                    tokio::time::sleep(HEARTBEAT_REST).await;
                }
            }
        };
        tokio::select! {
            // It ends only with the connection.
            () = listen => {}
            _never = futures_util::future::join(self.answer_hello(node, &link, outage), self.watch_rivals(node, &link)) => {}
            () = revoked => info!(node, "disconnected a node whose key was revoked"),
            why = self.relay.serve(connection) => info!(node, %why, "node disconnected"),
        }
    }

    /// Records the agent's ID, and keeps telling the agent whether this control node is out of service. The link stays
    /// meanwhile: if no control node is in service, it still relays the packets of running Pods.
    async fn answer_hello(&self, node: &str, link: &Link, mut outage: watch::Receiver<Option<String>>) {
        let Ok((StreamHeader::Hello { agent }, mut stream)) = link.connection.accept().await else { return };
        link.agent.store(agent, Ordering::Relaxed);
        self.own_links_changed(node);
        loop {
            let is_out = outage.borrow_and_update().is_some();
            if stream.write_u8(is_out.into()).await.is_err() || outage.changed().await.is_err() {
                return;
            }
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Table> {
        self.table.lock()
    }

    fn own_links_changed(&self, node: &str) {
        let table = self.lock();
        table.contest(node);
        table.subscribers.iter().filter_map(Weak::upgrade).for_each(|subscriber| subscriber.notify(node));
        self.route(&table, node);
    }

    fn route(&self, table: &Table, node: &str) {
        self.relay.route(node, table.peer(node).map(|peer| peer.trunk.clone()));
    }

    /// Asks every node that sends no heartbeats for a sign of life, and gives those that there were until now.
    pub(crate) fn ping(&self) -> BTreeMap<String, LinkActivity> {
        let connections = self.lock().own.all();
        let ping = |(node, link, own): (String, u64, Arc<Link>)| {
            let connection = &own.connection;
            let packets = connection.received();
            let is_quiet = connection.heartbeats().borrow().is_some();
            if !is_quiet {
                connection.ping();
            }
            (node, LinkActivity { link, packets, is_local: connection.is_local(), is_quiet })
        };
        let mut signs: BTreeMap<String, LinkActivity> = connections.into_iter().map(ping).collect();
        // A node that has moved to another control node is judged by its Lease. It takes two pings, because the links of
        // an agent that stops do not end at the same instant.
        let mut table = self.lock();
        let forwarded: BTreeSet<String> =
            table.directory.names().into_iter().filter(|node| table.peer(node).is_some()).collect();
        let unprobed = LinkActivity { link: 0, packets: 0, is_local: false, is_quiet: true };
        signs.extend(forwarded.intersection(&table.forwarded).map(|node| (node.clone(), unprobed)));
        table.forwarded = forwarded;
        signs
    }

    /// The nodes that are connected to any control node.
    pub(crate) fn names(&self) -> Vec<String> {
        let table = self.lock();
        let names: BTreeSet<String> = table.own.0.keys().cloned().chain(table.directory.names()).collect();
        names.into_iter().collect()
    }

    /// What has passed from node to node.
    pub(crate) fn relayed(&self) -> RelayFigures {
        self.relay.figures()
    }

    /// A stream to a node's kubelet API.
    pub(crate) async fn kubelet(&self, node: &str) -> Result<BiStream, ApiError> {
        let (peer, own) = {
            let table = self.lock();
            (table.peer(node).cloned(), table.own_link(node))
        };
        let opened = match (peer, own) {
            (Some(peer), _) => tokio::time::timeout(OPEN_TIMEOUT, peer.kubelet(node)).await,
            (None, Some(own)) => tokio::time::timeout(OPEN_TIMEOUT, own.connection.open(&StreamHeader::Kubelet)).await,
            (None, None) => {
                let why = format!("node {node} is not connected to the control plane");
                return Err(ApiError::unavailable(why).at_once().with_cause(CauseReason::NodeNotConnected));
            }
        };
        match opened {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(ApiError::unavailable(format!("node {node} cannot be reached: {error}")).at_once()),
            Err(_) => Err(ApiError::unavailable(format!("node {node} did not respond")).at_once()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_that_lives_is_taken() {
        let mut latest = Latest::default();
        let mut step = |ended: Option<u64>, begun: Option<u64>| {
            begun.into_iter().for_each(|id| assert_eq!(latest.add("n", id, id), None));
            ended.into_iter().for_each(|id| latest.remove("n", id));
            (latest.get("n"), latest.0.len())
        };
        assert_eq!(step(None, Some(1)), (Some(1), 1));
        assert_eq!(step(None, Some(2)), (Some(2), 1));
        assert_eq!(step(Some(2), None), (Some(1), 1), "the older one lives");
        assert_eq!(step(None, Some(3)), (Some(3), 1));
        assert_eq!(step(Some(1), None), (Some(3), 1));
        assert_eq!(step(Some(3), None), (None, 0), "nothing is left of a node that is gone");
    }

    #[test]
    fn a_node_with_too_many_connections_loses_its_oldest() {
        let mut latest = Latest::default();
        latest.add("quiet", 100, 100);
        let closed: Vec<u64> = (0..CONNECTIONS_MAX as u64 + 2).filter_map(|id| latest.add("noisy", id, id)).collect();
        assert_eq!((closed, latest.get("quiet")), (vec![0, 1], Some(100)));
    }
}
