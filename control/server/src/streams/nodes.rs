//! The connected nodes.
//!
//! Each agent dials every control node once, and requests about its Pods go back over that connection, so nodes behind
//! NAT are reachable too. Packets between nodes that cannot reach each other are relayed the same way. Other control
//! nodes dial the same port.

use crate::pki::holders::Holders;
use crate::streams::liveness::LinkActivity;
use dhow_api::status::ApiError;
use dhow_gate::keys::{Credential, Holder};
use dhow_gate::user::{CONTROL_USER_PREFIX, NODE_USER_PREFIX, NODES};
use dhow_quic::{BiStream, Connection, Endpoint, Relay, RelayFigures, StreamHeader};
use dhow_tasks::{Stop, Tasks};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, info};

/// How long a stream to a node may take to open: a node that is alive answers within one round trip.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a heartbeat. It limits what a flood of them costs, which the API's fair queuing does not see.
const HEARTBEAT_REST: Duration = Duration::from_millis(500);
/// The connections of one node. An agent needs one, and leaves a few behind when it dials again; the oldest is closed.
const CONNECTIONS_MAX: usize = 8;

/// Handles a healthy node's heartbeat, given the node's name and the heartbeat's interval.
pub(crate) type OnHeartbeat = Arc<dyn Fn(String, Duration) -> BoxFuture<'static, ()> + Send + Sync>;

/// The connections of all nodes.
#[derive(Clone, Default)]
pub(crate) struct Nodes {
    connections: Arc<Mutex<Latest<Connection>>>,
    relay: Relay,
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
        holders: Arc<Holders>,
        on_member: impl Fn(Connection),
        on_heartbeat: OnHeartbeat,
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
            let Some(node) = node.filter(|_| !holders.is_witness).map(str::to_owned) else {
                debug!(peer = connection.peer(), "closed a connection from a peer that is not served here");
                connection.close();
                continue;
            };
            next_id += 1;
            let (id, nodes, holders, stop) = (next_id, self.clone(), holders.clone(), stop.clone());
            let on_heartbeat = on_heartbeat.clone();
            tasks.spawn("node connection", async move {
                stop.or(nodes.serve(&node, id, &connection, &holders, &on_heartbeat)).await;
                connection.close();
                nodes.lock().remove(&node, id);
            });
        }
    }

    /// Offers a node's connection for streams and relays its packets, until it ends or its key is revoked.
    async fn serve(&self, node: &str, id: u64, connection: &Connection, holders: &Holders, on_heartbeat: &OnHeartbeat) {
        let credential = Credential { holder: Holder::Node(node.to_owned()), key: connection.key().clone() };
        let revoked = holders.revocation(credential.clone());
        if let Err(error) = holders.check(&credential).await {
            return info!(node, why = error.message, "rejected a node's connection");
        }
        info!(node, "node connected");
        let oldest = self.lock().add(node, id, connection.clone());
        if let Some(oldest) = oldest {
            oldest.close();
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
            () = revoked => info!(node, "disconnected a node whose key was revoked"),
            why = self.relay.serve(connection) => info!(node, %why, "node disconnected"),
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Latest<Connection>> {
        self.connections.lock()
    }

    /// Asks every node that sends no heartbeats for a sign of life, and gives those that there were until now.
    pub(crate) fn ping(&self) -> BTreeMap<String, LinkActivity> {
        let connections = self.lock().all();
        let ping = |(node, link, connection): (String, u64, Connection)| {
            let (packets, is_quiet) = (connection.received(), connection.heartbeats().borrow().is_some());
            if !is_quiet {
                connection.ping();
            }
            (node, LinkActivity { link, packets, is_local: connection.is_local(), is_quiet })
        };
        connections.into_iter().map(ping).collect()
    }

    /// The nodes that are connected.
    pub(crate) fn names(&self) -> Vec<String> {
        self.lock().0.keys().cloned().collect()
    }

    /// What has passed from node to node.
    pub(crate) fn relayed(&self) -> RelayFigures {
        self.relay.figures()
    }

    /// A stream to a node's kubelet API.
    pub(crate) async fn kubelet(&self, node: &str) -> Result<BiStream, ApiError> {
        let connection = self.lock().get(node);
        let Some(connection) = connection else {
            let why = format!("node {node} is not connected to the control plane");
            return Err(ApiError::unavailable(why).at_once());
        };
        match tokio::time::timeout(OPEN_TIMEOUT, connection.open(&StreamHeader::Kubelet)).await {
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
