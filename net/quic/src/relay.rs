//! Relays packets through a control node between nodes that cannot reach each other.
//!
//! The packets belong to an end-to-end QUIC connection between the two nodes, authenticated with their own
//! certificates, so the control node cannot read them and need not be trusted with them. They travel as datagrams on
//! the link that each node keeps to each control node.
//!
//! | part | runs on | responsibility |
//! |---|---|---|
//! | [`Relay`] | control nodes | forwards packets |
//! | [`Trunk`](trunk::Trunk) | control nodes | passes packets to the control node that has the receiver's link |
//! | [`Detours`](detours::Detours) | nodes | sends packets through the right control node, and receives relayed ones |
//! | [`search`](search::search) | nodes | keeps searching for a direct path, and switches to it when one is found |
//! | [`DirectPaths`](direct::DirectPaths) | nodes | recognizes packets that arrive on a direct path |
//! | [`Socket`](socket::Socket) | nodes | presents the peer to quinn as one address, whichever path is in use |

pub(crate) mod detours;
pub(crate) mod direct;
pub(crate) mod packet;
mod queue;
pub(crate) mod search;
pub(crate) mod socket;
pub(crate) mod trunk;

use crate::NODE_PREFIX;
use crate::connection::Connection;
use crate::error::QuicError;
use crate::heartbeat::Heartbeat;
use packet::{AddressDiscovery, NodeAddr, Piece};
use parking_lot::Mutex;
use queue::FairQueue;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// Packets that are taken in one go from a node: then the task lets others work.
const TURN: usize = 32;

/// A control node's part. Cheap to clone.
#[derive(Clone, Default)]
pub struct Relay(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The connections of each node, the latest last: it may have dialled anew before the old one is known to be dead.
    nodes: Mutex<BTreeMap<NodeAddr, Vec<Arc<Outbox>>>>,
    /// The nodes that are reached through another control node.
    trunks: Mutex<BTreeMap<NodeAddr, trunk::Trunk>>,
    relayed_packets: AtomicU64,
    relayed_bytes: AtomicU64,
    dropped_packets: AtomicU64,
}

/// What has passed a [`Relay`] since it began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RelayFigures {
    /// Nodes that it can reach.
    pub nodes: u64,
    /// Packets that went on to their node.
    pub relayed_packets: u64,
    /// Their bytes.
    pub relayed_bytes: u64,
    /// Packets for nodes that took too little, or are not here.
    pub dropped_packets: u64,
}

/// What waits for one connection.
#[derive(Default)]
struct Outbox {
    queue: Mutex<FairQueue>,
    filled: Notify,
}

impl Relay {
    /// Passes on what a node sends, and to it what others send, until its connection ends; says why it did.
    pub async fn serve(&self, connection: &Connection) -> QuicError {
        let Some(name) = connection.peer().strip_prefix(NODE_PREFIX) else {
            return connection.closed().await;
        };
        let listed = Listed::new(self, NodeAddr::of(name));
        tokio::select! {
            why = self.take(connection, listed.node) => why,
            why = self.give(connection, &listed.outbox) => why,
        }
    }

    /// What has passed so far.
    pub fn figures(&self) -> RelayFigures {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        RelayFigures {
            nodes: self.0.nodes.lock().len() as u64,
            relayed_packets: read(&self.0.relayed_packets),
            relayed_bytes: read(&self.0.relayed_bytes),
            dropped_packets: read(&self.0.dropped_packets),
        }
    }

    async fn take(&self, connection: &Connection, from: NodeAddr) -> QuicError {
        loop {
            for _ in 0..TURN {
                match connection.recv_datagram().await {
                    Ok(datagram) => {
                        if let Some(piece) = Piece::decode(&datagram) {
                            self.pass_on(from, piece);
                        } else if let Some(heartbeat) = Heartbeat::decode(&datagram) {
                            connection.heard(heartbeat);
                        } else if AddressDiscovery::asked(&datagram) && !connection.is_tunneled() {
                            let answer = AddressDiscovery::answer(connection.remote_addr());
                            if let Err(why) = connection.send_datagram(answer) {
                                return why;
                            }
                        }
                    }
                    Err(why) => return why,
                }
            }
            tokio::task::yield_now().await;
        }
    }

    fn pass_on(&self, from: NodeAddr, piece: Piece) {
        let trunk = self.0.trunks.lock().get(&piece.node).cloned();
        match trunk {
            Some(trunk) => self.enqueue(Some(trunk.0), from, Piece { bytes: piece.encode(), ..piece }),
            None => self.deliver(from, piece),
        }
    }

    /// Puts a packet where its node's connection finds it, with the sender in the place of the receiver.
    fn deliver(&self, from: NodeAddr, piece: Piece) {
        let outbox = self.0.nodes.lock().get(&piece.node).and_then(|all| all.last().cloned());
        self.enqueue(outbox, from, piece);
    }

    fn enqueue(&self, outbox: Option<Arc<Outbox>>, from: NodeAddr, piece: Piece) {
        let left = match &outbox {
            Some(outbox) => outbox.queue.lock().push(Piece { node: from, ..piece }),
            None => Some(piece),
        };
        if left.is_some() {
            self.0.dropped_packets.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(outbox) = outbox {
            outbox.filled.notify_one();
        }
    }

    async fn give(&self, connection: &Connection, outbox: &Outbox) -> QuicError {
        loop {
            let next = outbox.queue.lock().pop();
            let Some(piece) = next else {
                outbox.filled.notified().await;
                continue;
            };
            let sent = match connection.send_datagram_in_turn(piece.encode()).await {
                Err(QuicError::TooLarge) => give_halves(connection, &piece).await,
                sent => sent,
            };
            match sent {
                Ok(()) => {
                    self.0.relayed_packets.fetch_add(1, Ordering::Relaxed);
                    self.0.relayed_bytes.fetch_add(piece.bytes.len() as u64, Ordering::Relaxed);
                }
                Err(QuicError::TooLarge) => {
                    self.0.dropped_packets.fetch_add(1, Ordering::Relaxed);
                }
                Err(why) => return why,
            }
        }
    }
}

async fn give_halves(connection: &Connection, piece: &Piece) -> Result<(), QuicError> {
    for half in piece.halves().ok_or(QuicError::TooLarge)? {
        connection.send_datagram_in_turn(half.encode()).await?;
    }
    Ok(())
}

/// A connection's place among those of its node, for as long as this lives.
struct Listed<'a> {
    relay: &'a Relay,
    node: NodeAddr,
    outbox: Arc<Outbox>,
}

impl<'a> Listed<'a> {
    fn new(relay: &'a Relay, node: NodeAddr) -> Self {
        let outbox = Arc::<Outbox>::default();
        relay.0.nodes.lock().entry(node).or_default().push(outbox.clone());
        Listed { relay, node, outbox }
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        let mut nodes = self.relay.0.nodes.lock();
        let Some(all) = nodes.get_mut(&self.node) else { return };
        all.retain(|one| !Arc::ptr_eq(one, &self.outbox));
        if all.is_empty() {
            nodes.remove(&self.node);
        }
    }
}
