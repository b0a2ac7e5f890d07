//! Direct paths to nodes that quinn knows by a synthetic address.
//!
//! Each packet on such a path starts with a mark and a kind. The receiver chooses one mark per sender and shares it
//! over their encrypted link. The mark identifies the sender even if its address changes, and separates these packets
//! from those of other connections to the same machine.

use crate::relay::packet::{NodeAddr, PACKET_BYTES_MAX};
use bytes::Bytes;
use dhow_mesh::PathIn;
use parking_lot::Mutex;
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;

/// What the packets from one node begin with.
pub(crate) type Mark = [u8; 8];
/// What is sent back with a reply.
type Nonce = [u8; 8];

/// What precedes a packet.
pub(crate) const PREFIX_BYTES: usize = 9;
/// News of one node that wait for the search. More are lost; probes come again.
const NEWS_MAX: usize = 32;

const PACKET: u8 = 0;
const PROBE: u8 = 1;
const REPLY: u8 = 2;

/// The direct paths of one endpoint.
pub(crate) struct DirectPaths {
    nodes: Mutex<Nodes>,
    /// Whether there are any: most endpoints have none, and look at no packet.
    any: AtomicBool,
    secret: hmac::Key,
}

#[derive(Default)]
struct Nodes {
    by_addr: BTreeMap<NodeAddr, Peer>,
    by_mark: BTreeMap<Mark, NodeAddr>,
}

struct Peer {
    /// What its packets begin with, and what it wants to see.
    ours: Mark,
    theirs: Option<Mark>,
    /// Where packets for it go; `None`: to a control node.
    taken: Option<SocketAddr>,
    news: mpsc::Sender<PathIn>,
}

/// What a marked packet was.
pub(crate) enum Marked {
    /// One for quinn.
    Packet(NodeAddr, Bytes),
    /// A probe: this goes back to where it came from.
    Probe(Bytes),
    /// Something for the search, or nothing that makes sense.
    Else,
}

impl DirectPaths {
    pub(crate) fn new() -> DirectPaths {
        let secret = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .expect("the system's random source is available");
        DirectPaths { nodes: Mutex::default(), any: AtomicBool::new(false), secret }
    }

    /// Begins a search for paths to a node, which lasts as long as the answer lives.
    pub(crate) fn search(self: &Arc<Self>, node: NodeAddr) -> Search {
        let mut ours = Mark::default();
        SystemRandom::new().fill(&mut ours).expect("the system's random source is available");
        #[expect(clippy::disallowed_methods, reason = "one for each peer")]
        let (sender, news) = mpsc::channel(NEWS_MAX);
        let mut nodes = self.nodes.lock();
        let peer = Peer { ours, theirs: None, taken: None, news: sender };
        if let Some(former) = nodes.by_addr.insert(node, peer) {
            nodes.by_mark.remove(&former.ours);
        }
        nodes.by_mark.insert(ours, node);
        self.any.store(true, Ordering::Relaxed);
        Search { paths: self.clone(), node, mark: ours, news }
    }

    /// Takes what a node says of itself: how packets for it begin, and where it may be.
    pub(crate) fn shared(&self, node: NodeAddr, mark: Mark, candidates: Vec<SocketAddr>) {
        if let Some(peer) = self.nodes.lock().by_addr.get_mut(&node) {
            peer.theirs = Some(mark);
            peer.tell(PathIn::Candidates(candidates));
        }
    }

    /// Packets for a node go to a control node again: it does not answer.
    pub(crate) fn leave(&self, node: NodeAddr) {
        if let Some(peer) = self.nodes.lock().by_addr.get_mut(&node)
            && peer.taken.take().is_some()
        {
            peer.tell(PathIn::Unanswered);
        }
    }

    /// This node is seen under other addresses than before.
    pub(crate) fn moved(&self) {
        self.nodes.lock().by_addr.values().for_each(|peer| peer.tell(PathIn::Moved));
    }

    /// Where packets for a node go, and how they begin; `None`: to a control node.
    pub(crate) fn to(&self, node: NodeAddr) -> Option<(SocketAddr, [u8; PREFIX_BYTES])> {
        if !self.any.load(Ordering::Relaxed) {
            return None;
        }
        let nodes = self.nodes.lock();
        let peer = nodes.by_addr.get(&node)?;
        Some((peer.taken?, prefix(peer.theirs?, PACKET)))
    }

    /// Whether any packet may be marked.
    pub(crate) fn any(&self) -> bool {
        self.any.load(Ordering::Relaxed)
    }

    /// Reads a packet from `from`; `None` if it has no mark and is quinn's.
    pub(crate) fn read(&self, from: SocketAddr, packet: &[u8]) -> Option<Marked> {
        let (mark, rest) = packet.split_first_chunk::<8>()?;
        let nodes = self.nodes.lock();
        let node = *nodes.by_mark.get(mark)?;
        let peer = nodes.by_addr.get(&node)?;
        let from = canonical(from);
        Some(match rest.split_first() {
            Some((&PACKET, packet)) => Marked::Packet(node, Bytes::copy_from_slice(packet)),
            Some((&PROBE, rest)) => {
                peer.tell(PathIn::Probed(from));
                match (peer.theirs, rest.first_chunk::<8>()) {
                    (Some(theirs), Some(nonce)) => Marked::Probe([&prefix(theirs, REPLY)[..], nonce].concat().into()),
                    _ => Marked::Else,
                }
            }
            Some((&REPLY, nonce)) => {
                if nonce == self.nonce(peer.ours, from) {
                    peer.tell(PathIn::Replied(from));
                }
                Marked::Else
            }
            _ => Marked::Else,
        })
    }

    /// What only a reply from this very address repeats.
    fn nonce(&self, mark: Mark, addr: SocketAddr) -> Nonce {
        let tag = hmac::sign(&self.secret, format!("{mark:?} {addr}").as_bytes());
        *tag.as_ref().first_chunk().expect("a tag has 32 bytes")
    }
}

impl Peer {
    fn tell(&self, news: PathIn) {
        if self.news.try_send(news).is_err() {
            tracing::trace!("path search queue is full");
        }
    }
}

fn prefix(mark: Mark, kind: u8) -> [u8; PREFIX_BYTES] {
    let mut prefix = [kind; PREFIX_BYTES];
    prefix[..8].copy_from_slice(&mark);
    prefix
}

/// The form of an address that both kinds of sockets agree on.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// A search for paths to one node.
pub(crate) struct Search {
    paths: Arc<DirectPaths>,
    node: NodeAddr,
    /// What the node's packets begin with.
    pub(crate) mark: Mark,
    pub(crate) news: mpsc::Receiver<PathIn>,
}

impl Search {
    /// A probe for an address of the node. One that may become the path is as long as the longest packet, so that those
    /// pass too. `None` as long as the node has not said how its packets begin.
    pub(crate) fn probe(&self, addr: SocketAddr) -> Option<Vec<u8>> {
        let nodes = self.paths.nodes.lock();
        let peer = nodes.by_addr.get(&self.node).filter(|peer| peer.ours == self.mark)?;
        let mut probe = prefix(peer.theirs?, PROBE).to_vec();
        probe.extend(self.paths.nonce(self.mark, canonical(addr)));
        if peer.taken != Some(addr) {
            probe.resize(PREFIX_BYTES + PACKET_BYTES_MAX, 0);
        }
        Some(probe)
    }

    /// Sends packets there from now on.
    pub(crate) fn take(&self, addr: Option<SocketAddr>) {
        if let Some(peer) = self.paths.nodes.lock().by_addr.get_mut(&self.node).filter(|peer| peer.ours == self.mark) {
            peer.taken = addr;
        }
    }
}

impl Drop for Search {
    fn drop(&mut self) {
        let mut nodes = self.paths.nodes.lock();
        nodes.by_mark.remove(&self.mark);
        // A later link to the node may have a search of its own.
        if nodes.by_addr.get(&self.node).is_some_and(|peer| peer.ours == self.mark) {
            nodes.by_addr.remove(&self.node);
        }
        self.paths.any.store(!nodes.by_addr.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two endpoints whose searches know each other's mark.
    fn two() -> [(Arc<DirectPaths>, Search); 2] {
        let names = [NodeAddr::of("n1"), NodeAddr::of("n2")];
        let ends = [1, 0].map(|other| {
            let paths = Arc::new(DirectPaths::new());
            let search = paths.search(names[other]);
            (paths, search)
        });
        ends[0].0.shared(names[1], ends[1].1.mark, Vec::new());
        ends[1].0.shared(names[0], ends[0].1.mark, Vec::new());
        ends
    }

    #[test]
    fn a_reply_counts_from_the_address_that_was_probed_alone() {
        let [(here, mut search), (there, mut other)] = two();
        let [near, far, elsewhere] = [1, 2, 3].map(|n| SocketAddr::from(([192, 0, 2, n], 4000)));
        assert_eq!(search.news.try_recv(), Ok(PathIn::Candidates(Vec::new())));
        assert_eq!(other.news.try_recv(), Ok(PathIn::Candidates(Vec::new())));
        let probe = search.probe(far).unwrap();
        assert_eq!(probe.len(), PREFIX_BYTES + PACKET_BYTES_MAX);
        let Some(Marked::Probe(reply)) = there.read(near, &probe) else { panic!("no reply") };
        assert_eq!(other.news.try_recv(), Ok(PathIn::Probed(near)));
        for (from, news) in [(elsewhere, None), (far, Some(PathIn::Replied(far)))] {
            assert!(matches!(here.read(from, &reply), Some(Marked::Else)));
            assert_eq!(search.news.try_recv().ok(), news, "{from}");
        }
        search.take(Some(far));
        assert!(search.probe(far).unwrap().len() < 50, "the path in use is known to carry long packets");
    }

    #[test]
    fn packets_are_told_apart_by_their_mark() {
        let [(here, search), (there, other)] = two();
        let from = SocketAddr::from(([192, 0, 2, 1], 4000));
        assert!(here.to(NodeAddr::of("n2")).is_none(), "there is no path yet");
        search.take(Some(from));
        let (to, prefix) = here.to(NodeAddr::of("n2")).unwrap();
        assert_eq!(to, from);
        let packet = [&prefix[..], b"quic"].concat();
        let Some(Marked::Packet(sender, inner)) = there.read(from, &packet) else { panic!("not a packet") };
        assert_eq!((sender, &inner[..]), (NodeAddr::of("n1"), &b"quic"[..]));
        for plain in [&b"quic, and no mark"[..], b"short", b""] {
            assert!(there.read(from, plain).is_none());
        }
        drop(other);
        assert!(!there.any() && there.read(from, &packet).is_none(), "the search has ended");
    }
}
