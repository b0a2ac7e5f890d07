//! The role of the primary: links to the copies, confirmation, changes to the nodes in sync, and fencing.

use std::collections::{BTreeMap, BTreeSet};

use dhow_types::{Backoff, NodeName, Time};

use crate::{In, LinkId, Out, Record, Request, Seq, Stored};

/// The interval at which an idle primary asks each copy for an acknowledgement.
pub const HEARTBEAT_MS: i64 = 1000;
/// The time without an acknowledgement after which a copy is dropped. Syncs wait this long for a lost copy.
pub const SILENCE_MS: i64 = 3000;
/// The time after which a primary fences the volume, if both a copy in sync and the control plane are silent.
pub const FENCE_MS: i64 = 5000;
/// The silence of a copy after which the primary tests its own network. It drops the copy only if that works.
const DOUBT_MS: i64 = 2000;
/// The time for which that test fails, although requests are answered, before the primary reports a fault.
const CUT_OFF_MS: i64 = 4000;
/// The delay between connections to a copy. The first is short because the copy may not have seen the record yet.
const RECONNECT: Backoff = Backoff::from_ms(25, 5000);

#[derive(Debug)]
pub(crate) struct Primary {
    node: NodeName,
    epoch: u64,
    /// The start of the epoch on this node.
    since: Time,
    /// The time of the last call of `act`.
    now: Time,
    peers: BTreeMap<NodeName, Peer>,
    links: u64,
    /// The highest change that a guest waits for.
    wanted: Option<Seq>,
    confirmed: Option<Seq>,
    /// The last change, while no Pod uses the volume.
    idle_at: Option<Seq>,
    control_heard: Option<Time>,
    /// True if a new volume still waits for its first copies, so that its first writes are replicated too.
    is_new: bool,
    /// True while Pods wait for the copies in sync to compare their data with a disk that may have been rolled back.
    is_unchecked: bool,
    /// The time of the last [`In::Reachable`].
    reached: Option<Time>,
    doubt: Option<Doubt>,
    is_fenced: bool,
}

/// The state while a copy is silent, and the fault may be in this node's network.
#[derive(Debug)]
struct Doubt {
    probe_at: Time,
    /// The first answer to a request meanwhile.
    answered: Option<Time>,
}

#[derive(Debug)]
struct Peer {
    link: Link,
    /// The time of the last acknowledgement.
    heard: Option<Time>,
    /// The time of the last [`In::Comparing`].
    compared: Option<Time>,
    backoff: Backoff,
}

#[derive(Clone, Copy, Debug)]
enum Link {
    Down {
        retry: Time,
    },
    CatchingUp(LinkId),
    /// The copy has caught up. `flushed` is the highest change that it was asked for, most recently at `flushed_at`.
    Level {
        id: LinkId,
        acked: Seq,
        flushed: Seq,
        flushed_at: Time,
    },
}

impl Peer {
    fn id(&self) -> Option<LinkId> {
        match self.link {
            Link::Down { .. } => None,
            Link::CatchingUp(id) | Link::Level { id, .. } => Some(id),
        }
    }

    fn acked(&self) -> Option<Seq> {
        match self.link {
            Link::Level { acked, .. } => Some(acked),
            _ => None,
        }
    }

    fn set_down(&mut self, now: Time) {
        self.link = Link::Down { retry: now.shifted(self.backoff.next_delay_ms().cast_signed()) };
    }
}

impl Primary {
    pub(crate) fn new(node: NodeName, record: &Record, is_proven: bool, links: u64, now: Time) -> Self {
        Self {
            node,
            epoch: record.epoch,
            since: now,
            now,
            peers: BTreeMap::new(),
            links,
            wanted: None,
            confirmed: None,
            idle_at: None,
            control_heard: None,
            is_new: !record.created,
            is_unchecked: !is_proven,
            reached: None,
            doubt: None,
            is_fenced: true,
        }
    }

    /// Ends the role, and returns the number of links so far.
    pub(crate) fn resign(self, out: &mut Vec<Out>) -> u64 {
        out.extend(self.peers.values().filter_map(Peer::id).map(Out::Disconnect));
        out.push(Out::Resign);
        self.links
    }

    pub(crate) fn may_mount(&self, record: &Record) -> bool {
        !self.is_fenced && !self.is_new && !self.is_unchecked && record.successor.is_none()
    }

    pub(crate) fn silent(&self, record: &Record) -> BTreeSet<NodeName> {
        let is_silent = |peer: &Peer| !is_recent(peer.heard.or(Some(self.since)), SILENCE_MS, self.now);
        record.in_sync.iter().filter(|node| self.peers.get(*node).is_some_and(is_silent)).cloned().collect()
    }

    pub(crate) fn control_answered(&mut self, now: Time) {
        self.control_heard = Some(now);
        if let Some(doubt) = &mut self.doubt {
            doubt.answered.get_or_insert(now);
        }
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        let answered = self.doubt.as_ref().and_then(|doubt| doubt.answered);
        answered.is_some_and(|at| self.control_heard >= Some(at.shifted(CUT_OFF_MS)))
    }

    /// Returns the node of a link, if it is in sync.
    pub(crate) fn in_sync_at(&self, link: LinkId, record: &Record) -> Option<&NodeName> {
        let (node, _) = self.peers.iter().find(|(_, peer)| peer.id() == Some(link))?;
        record.in_sync.contains(node).then_some(node)
    }

    pub(crate) fn handle(&mut self, now: Time, input: &In) {
        match *input {
            In::Sync(seq) => self.wanted = self.wanted.max(Some(seq)),
            In::Busy => self.idle_at = None,
            In::Idle(seq) => self.idle_at = Some(seq),
            In::Acked { link: id, seq } => {
                let Some(peer) = self.peer_of(id) else { return };
                match &mut peer.link {
                    Link::Level { acked, .. } => *acked = seq.max(*acked),
                    link => *link = Link::Level { id, acked: seq, flushed: seq, flushed_at: now },
                }
                peer.heard = Some(now);
                peer.backoff.reset();
            }
            In::Comparing(ref node) => self.peers.get_mut(node).into_iter().for_each(|peer| peer.compared = Some(now)),
            In::Reachable => self.reached = Some(now),
            In::LinkClosed(id) | In::Objected(id) => self.peer_of(id).into_iter().for_each(|peer| peer.set_down(now)),
            _ => {}
        }
    }

    fn peer_of(&mut self, id: LinkId) -> Option<&mut Peer> {
        self.peers.values_mut().find(|peer| peer.id() == Some(id))
    }

    /// Derives the actions from the current state, and returns the request that the primary needs, if any.
    pub(crate) fn act(&mut self, now: Time, state: &Stored, out: &mut Vec<Out>) -> Option<Request> {
        let Stored { record, asked, .. } = state;
        self.now = now;
        let version = record.version;
        if !record.created {
            return Some(Request::SetInSync { version, nodes: record.in_sync.clone() });
        }
        self.keep_links(record, out);
        self.is_new &= record.in_sync != record.members && now < self.since.shifted(SILENCE_MS);
        self.is_unchecked &= !self.hears_copies(state, SILENCE_MS) && now < self.since.shifted(SILENCE_MS);
        self.probe(record, out);
        self.fence(state, out);
        self.confirm(state, out);

        let nodes = self.plan_in_sync(record);
        // An unanswered request can still be applied, until another one has raised the version.
        if nodes != record.in_sync || !asked.is_empty() || record.forced || record.lost.is_some() {
            return Some(Request::SetInSync { version, nodes });
        }
        let successor = record.successor.as_ref().and_then(|node| record.in_sync.get(node));
        if successor.is_some_and(|node| self.idle_at.is_some() && self.acked(node) >= self.idle_at) {
            return Some(Request::HandOver { version });
        }
        (!self.hears_copies(state, SILENCE_MS)).then_some(Request::Check)
    }

    fn keep_links(&mut self, record: &Record, out: &mut Vec<Out>) {
        let now = self.now;
        let is_same_epoch = self.epoch == record.epoch;
        if !is_same_epoch {
            (self.epoch, self.since) = (record.epoch, now);
        }
        let gone = self.peers.extract_if(.., |node, _| !is_same_epoch || !record.members.contains(node));
        out.extend(gone.filter_map(|(_, peer)| peer.id()).map(Out::Disconnect));
        let target = self.wanted.max(self.idle_at);
        for node in record.members.iter().filter(|node| **node != self.node) {
            let new = || Peer { link: Link::Down { retry: now }, heard: None, compared: None, backoff: RECONNECT };
            let peer = self.peers.entry(node.clone()).or_insert_with(new);
            match &mut peer.link {
                Link::Down { retry } if *retry <= now => {
                    self.links += 1;
                    peer.link = Link::CatchingUp(LinkId(self.links));
                    out.push(Out::Connect { link: LinkId(self.links), to: node.clone(), epoch: self.epoch });
                }
                Link::Level { id, .. } if !is_recent(peer.heard, SILENCE_MS, now) => {
                    out.push(Out::Disconnect(*id));
                    peer.set_down(now);
                }
                Link::Level { id, flushed, flushed_at, .. }
                    if target > Some(*flushed) || flushed_at.shifted(HEARTBEAT_MS) <= now =>
                {
                    (*flushed, *flushed_at) = (target.unwrap_or(0).max(*flushed), now);
                    out.push(Out::Flush(*id));
                }
                _ => {}
            }
        }
    }

    fn probe(&mut self, record: &Record, out: &mut Vec<Out>) {
        if !self.peers.iter().any(|(node, peer)| record.in_sync.contains(node) && self.is_in_doubt(peer)) {
            return self.doubt = None;
        }
        let doubt = self.doubt.get_or_insert(Doubt { probe_at: self.now, answered: None });
        if doubt.probe_at <= self.now {
            doubt.probe_at = self.now.shifted(HEARTBEAT_MS);
            out.push(Out::Probe);
        }
    }

    /// Tells whether a copy is silent, and nothing shows that this node's own network has worked since.
    fn is_in_doubt(&self, peer: &Peer) -> bool {
        let from = peer.heard.unwrap_or(self.since).shifted(DOUBT_MS);
        from <= self.now && self.reached < Some(from)
    }

    /// Stops guests from reading stale data when another node may have taken over.
    fn fence(&mut self, state: &Stored, out: &mut Vec<Out>) {
        let is_fenced = !self.hears_copies(state, FENCE_MS) && !is_recent(self.control_heard, FENCE_MS, self.now);
        if is_fenced != self.is_fenced {
            self.is_fenced = is_fenced;
            out.push(if is_fenced { Out::Fence } else { Out::Unfence });
        }
    }

    fn confirm(&mut self, state: &Stored, out: &mut Vec<Out>) {
        // A copy that has caught up is waited for at once, so that it has all confirmed changes when it is proposed.
        let level = self.peers.values().filter_map(Peer::acked).map(Some);
        let reached =
            self.possible_leaders(state).map(|node| self.acked(node)).chain(level).fold(self.wanted, Ord::min);
        if let Some(seq) = reached
            && reached > self.confirmed
            && state.record.in_sync.len() >= state.record.min_copies
        {
            self.confirmed = reached;
            out.push(Out::Confirm { epoch: self.epoch, seq });
        }
    }

    /// Adds the copies that have all confirmed changes, and drops the silent ones.
    fn plan_in_sync(&self, record: &Record) -> BTreeSet<NodeName> {
        let is_current = |peer: &Peer| peer.acked().is_some() && peer.acked() >= self.confirmed;
        let is_awaited = |node: &NodeName, peer: &Peer| {
            let start = (record.lost.as_ref() != Some(node)).then_some(self.since);
            let heard = peer.heard.or(start).max(peer.compared);
            record.in_sync.contains(node)
                && (is_recent(heard, SILENCE_MS, self.now) || (heard.is_some() && self.is_in_doubt(peer)))
        };
        let kept = self.peers.iter().filter(|(node, peer)| is_current(peer) || is_awaited(node, peer));
        let mut nodes: BTreeSet<_> = kept.map(|(node, _)| node).chain([&self.node]).cloned().collect();
        // Nothing could be confirmed without the silent copies, so they stay current and can still take over.
        if nodes.len() < record.min_copies {
            nodes.extend(record.in_sync.iter().cloned());
        }
        nodes
    }

    /// Returns the other nodes that the control plane could make the primary.
    fn possible_leaders<'a>(&'a self, state: &'a Stored) -> impl Iterator<Item = &'a NodeName> {
        state.record.in_sync.iter().chain(&state.asked).filter(|node| **node != self.node)
    }

    fn hears_copies(&self, state: &Stored, within_ms: i64) -> bool {
        let heard = |node| self.peers.get(node).and_then(|peer| peer.heard);
        self.possible_leaders(state).all(|node| is_recent(heard(node), within_ms, self.now))
    }

    fn acked(&self, node: &NodeName) -> Option<Seq> {
        self.peers.get(node)?.acked()
    }

    pub(crate) fn next_wake(&self) -> Option<Time> {
        let of_peer = |peer: &Peer| {
            let link = match peer.link {
                Link::Down { retry } => Some(retry),
                Link::CatchingUp(_) => None,
                Link::Level { flushed_at, .. } => Some(flushed_at.shifted(HEARTBEAT_MS)),
            };
            [DOUBT_MS, SILENCE_MS, FENCE_MS]
                .map(|ms| Some(peer.heard.unwrap_or(self.since).shifted(ms)))
                .into_iter()
                .chain([link, peer.compared.map(|at| at.shifted(SILENCE_MS))])
        };
        let own = [
            Some(self.since.shifted(SILENCE_MS)),
            self.control_heard.map(|at| at.shifted(FENCE_MS)),
            self.doubt.as_ref().map(|doubt| doubt.probe_at),
        ];
        self.peers.values().flat_map(of_peer).chain(own).flatten().filter(|at| *at > self.now).min()
    }
}

fn is_recent(at: Option<Time>, within_ms: i64, now: Time) -> bool {
    at.is_some_and(|at| now < at.shifted(within_ms))
}
