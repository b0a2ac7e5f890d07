//! A node's links to control nodes, used as relay paths to other nodes.

use crate::connection::{Connection, UNSENT_BYTES_MAX};
use crate::error::QuicError;
use crate::relay::direct::DirectPaths;
use crate::relay::packet::{AddressDiscovery, NodeAddr, Part, Piece};
use crate::relay::socket::Socket;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::io::IoSliceMut;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

/// Packets that have arrived and wait for quinn, 2.4 MiB: as many as the host's socket gives at a time. More are lost.
const ARRIVED_MAX: usize = 2_048;
/// Nodes of which something is remembered. Beyond it all is forgotten, which costs a few packets sent twice.
const NODES_MAX: usize = 4_096;
/// What the first byte of the packets of a handshake has set, and of no other.
const LONG_HEADER: u8 = 0x80;
/// How long the control node by which a node was heard last is taken for the way to it.
const HEARD: Duration = Duration::from_secs(2);

/// The detours of one endpoint.
#[derive(Default)]
pub(crate) struct Detours(Mutex<State>);

#[derive(Default)]
struct State {
    /// One to each control node that is up, and the address under which that one sees this node.
    links: Vec<(Connection, Option<SocketAddr>)>,
    /// By which link each node was heard last, and when.
    heard: BTreeMap<NodeAddr, (Connection, Instant)>,
    /// First halves of packets whose second ones are to come.
    heads: BTreeMap<NodeAddr, Bytes>,
    arrived: VecDeque<(NodeAddr, Bytes)>,
    /// Of quinn's task.
    waker: Option<Waker>,
}

/// What quinn is given of a packet.
pub(crate) struct Arrived {
    pub(crate) from: NodeAddr,
    pub(crate) len: usize,
}

impl Detours {
    /// Whether there is a control node that could pass something on.
    pub(crate) fn any(&self) -> bool {
        !self.0.lock().links.is_empty()
    }

    /// Sends a packet by the control node by which its receiver was heard last, else by all of them: not each node has a
    /// link to each, and quinn knows a packet that comes twice. What finds no way is lost, as in any network.
    pub(crate) fn send(&self, to: NodeAddr, packet: &[u8]) {
        let piece = Piece { part: Part::Whole, node: to, bytes: Bytes::copy_from_slice(packet) };
        let state = self.0.lock();
        let known = state.heard.get(&to).filter(|(_, at)| at.elapsed() < HEARD).map(|(link, _)| link.clone());
        // A link has a lock of its own, so this one is given back before.
        let links = if known.is_some() { Vec::new() } else { state.links() };
        drop(state);
        for link in known.iter().chain(&links) {
            if link.unsent_datagram_bytes() < UNSENT_BYTES_MAX {
                send_by(link, &piece);
            }
        }
    }

    /// The addresses under which control nodes see this one.
    pub(crate) fn seen(&self) -> Vec<SocketAddr> {
        self.0.lock().links.iter().filter_map(|(_, seen)| *seen).collect()
    }

    /// Asks the control nodes for them.
    pub(crate) fn discover_addresses(&self) {
        let links = self.0.lock().links();
        for link in links {
            if let Err(error) = link.send_datagram(AddressDiscovery::QUESTION) {
                tracing::debug!(%error, "requesting this node's observed address from a control node failed");
            }
        }
    }

    /// Takes a packet, or a half of one, that a control node has passed on.
    fn arrive_by(&self, link: &Connection, Piece { part, node, bytes }: Piece) {
        let mut state = self.0.lock();
        if state.heard.len() >= NODES_MAX {
            state.heard.clear();
            state.heads.clear();
        }
        state.heard.insert(node, (link.clone(), Instant::now()));
        let packet = match part {
            Part::Whole => bytes,
            Part::Head => {
                state.heads.insert(node, bytes);
                return;
            }
            Part::Tail => {
                let Some(head) = state.heads.remove(&node) else { return };
                let mut packet = BytesMut::from(head);
                packet.extend_from_slice(&bytes);
                packet.freeze()
            }
        };
        drop(state);
        self.arrive(node, packet);
    }

    /// Keeps a packet until quinn takes it.
    pub(crate) fn arrive(&self, from: NodeAddr, packet: Bytes) {
        let mut state = self.0.lock();
        if state.arrived.len() < ARRIVED_MAX {
            state.arrived.push_back((from, packet));
        }
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Fills buffers with packets that have arrived, one each. If there are none, the task is woken by the next.
    pub(crate) fn take(&self, cx: &Context<'_>, buffers: &mut [IoSliceMut<'_>]) -> Vec<Arrived> {
        let mut state = self.0.lock();
        if state.arrived.is_empty() {
            if state.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
                state.waker = Some(cx.waker().clone());
            }
            return Vec::new();
        }
        let count = state.arrived.len().min(buffers.len());
        let packets = state.arrived.drain(..count).zip(buffers);
        packets
            .map(|((from, packet), buffer)| {
                let len = packet.len().min(buffer.len());
                buffer[..len].copy_from_slice(&packet[..len]);
                Arrived { from, len }
            })
            .collect()
    }
}

impl State {
    fn links(&self) -> Vec<Connection> {
        self.links.iter().map(|(link, _)| link.clone()).collect()
    }
}

fn send_by(link: &Connection, piece: &Piece) {
    let sent = match link.send_datagram(piece.encode()) {
        Err(QuicError::TooLarge) => {
            let mut halves = piece.halves().into_iter().flatten();
            halves.try_for_each(|half| link.send_datagram(half.encode()))
        }
        sent => sent,
    };
    if let Err(error) = sent {
        tracing::trace!(%error, "dropped a packet for another node");
    }
}

/// A link to a control node that serves as a way to other nodes as long as this lives.
pub(crate) struct Detour {
    detours: Arc<Detours>,
    direct: Arc<DirectPaths>,
    link: Connection,
}

impl Detour {
    pub(crate) fn new(socket: &Socket, link: Connection) -> Detour {
        let detours = socket.detours().clone();
        let direct = socket.direct().clone();
        detours.0.lock().links.push((link.clone(), None));
        Detour { detours, direct, link }
    }

    /// Takes what has come over it.
    pub(crate) fn arrive(&self, datagram: &Bytes) {
        if let Some(piece) = Piece::decode(datagram) {
            // A node that dials anew through a control node cannot be reached directly any more.
            if piece.part != Part::Tail && piece.bytes[0] & LONG_HEADER != 0 {
                self.direct.leave(piece.node);
            }
            self.detours.arrive_by(&self.link, piece);
        } else if let Some(addr) = AddressDiscovery::answered(datagram) {
            let mut state = self.detours.0.lock();
            let seen = state.links.iter_mut().find(|(link, _)| link.is(&self.link)).map(|(_, seen)| seen);
            let moved = seen.is_some_and(|seen| seen.replace(addr) != Some(addr));
            drop(state);
            if moved {
                self.direct.moved();
            }
        }
    }
}

impl Drop for Detour {
    fn drop(&mut self) {
        let mut state = self.detours.0.lock();
        state.links.retain(|(link, _)| !link.is(&self.link));
        state.heard.retain(|_, (link, _)| !link.is(&self.link));
        state.heads.clear();
    }
}
