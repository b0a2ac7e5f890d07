//! NAT traversal: selects the path between two nodes that cannot reach each other's published address, either relayed
//! by a control node or direct.
//!
//! The nodes exchange candidate addresses and probe all of them at the same time. An outgoing probe opens the NAT for
//! the peer's probes. The first address that replies is used. When it stops responding, packets are relayed again and
//! the search restarts.

use dhow_types::{Backoff, Machine, Time};
use std::net::SocketAddr;

/// Addresses of a node that are probed: its own, one for each control node that sees it, and those that turn up. Beyond it
/// the oldest is forgotten.
const CANDIDATES_MAX: usize = 8;
/// A search: so many rounds of probes…
const ROUNDS: u32 = 12;
/// …with this pause, so that some of both nodes are under way together, whenever each has begun.
const ROUND_MS: u64 = 250;
/// Delay after a failed search. A NAT that maps each peer to a different port can never be traversed, but one that is blocked by
/// the state of an early packet can be once that state expires.
const BACKOFF: Backoff = Backoff::from_ms(4_000, 60_000);
/// A node answers the other's addresses with its own if it has not shared them for this long.
const RESHARE_MS: u64 = 3_000;
/// How often the address in use is probed.
const CHECK_MS: u64 = 3_000;
/// How long it may be silent. Two probes may get lost.
const SILENCE_MS: u64 = 8_000;

/// What a node learns of the paths to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathIn {
    /// The other node may be reached at these addresses.
    Candidates(Vec<SocketAddr>),
    /// A probe of the other node came from this address.
    Probed(SocketAddr),
    /// The other node has replied to a probe of this address.
    Replied(SocketAddr),
    /// This node is seen under other addresses than before.
    Moved,
    /// What was sent to the other node was not answered.
    Unanswered,
}

/// What a node does about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathOut {
    /// Tell the other node where this one may be reached.
    Share,
    /// Send a probe to this address.
    Probe(SocketAddr),
    /// Send packets to this address; `None`: through a control node.
    Take(Option<SocketAddr>),
}

/// The paths to one node.
#[derive(Debug)]
pub struct PathFinder {
    candidates: Vec<SocketAddr>,
    state: State,
    backoff: Backoff,
    /// When this node last shared its addresses.
    shared: Time,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// Through a control node. At `next` comes one of the rounds that are left, or a new search.
    Relayed { rounds: u32, next: Time },
    /// Straight to `addr`, which has replied last at `replied` and is probed at `next`.
    Direct { addr: SocketAddr, replied: Time, next: Time },
}

impl PathFinder {
    /// Begins with a search.
    pub fn new(now: Time) -> Self {
        Self { candidates: Vec::new(), state: State::Relayed { rounds: 0, next: now }, backoff: BACKOFF, shared: now }
    }

    /// Takes an address in; tells whether it is new.
    fn add(&mut self, addr: SocketAddr) -> bool {
        let is_new = !self.candidates.contains(&addr);
        if is_new {
            self.candidates.push(addr);
            let excess = self.candidates.len().saturating_sub(CANDIDATES_MAX);
            self.candidates.drain(..excess);
        }
        is_new
    }

    fn probe_all(&self, out: &mut Vec<PathOut>) {
        out.extend(self.candidates.iter().copied().map(PathOut::Probe));
    }

    /// One round, after the other node was told if the search begins with it.
    fn search(&mut self, now: Time, rounds: u32, out: &mut Vec<PathOut>) {
        if rounds == 0 {
            self.shared = now;
            out.push(PathOut::Share);
        }
        self.probe_all(out);
        let rounds = rounds.checked_sub(1).unwrap_or(ROUNDS - 1);
        let pause = if rounds == 0 { self.backoff.next_delay_ms() } else { ROUND_MS };
        self.state = State::Relayed { rounds, next: now + pause };
    }

    /// Goes back to the control node.
    fn leave(&mut self, now: Time, out: &mut Vec<PathOut>) {
        out.push(PathOut::Take(None));
        self.backoff.reset();
        self.search(now, 0, out);
    }
}

impl Machine for PathFinder {
    type In = PathIn;
    type Out = PathOut;

    fn handle(&mut self, now: Time, input: PathIn, out: &mut Vec<PathOut>) {
        match (input, self.state) {
            (PathIn::Candidates(addrs), state) => {
                self.candidates.clear();
                for addr in addrs {
                    self.add(addr);
                }
                match state {
                    // The other node may have missed this one's addresses. Its searches postpone this node's own, so
                    // it would never get them otherwise.
                    State::Relayed { .. } if now.ms_since(self.shared) >= RESHARE_MS => self.search(now, 0, out),
                    // The other node searches now, so this one does too. Replying each time would never end.
                    State::Relayed { .. } => self.search(now, ROUNDS, out),
                    // It may have moved.
                    State::Direct { .. } => self.probe_all(out),
                }
            }
            (PathIn::Probed(addr), _) => {
                // Only the first time: two nodes that answered each probe with another would never end.
                if self.add(addr) {
                    out.push(PathOut::Probe(addr));
                }
            }
            (PathIn::Replied(addr), State::Relayed { .. }) => {
                self.state = State::Direct { addr, replied: now, next: now + CHECK_MS };
                out.push(PathOut::Take(Some(addr)));
            }
            (PathIn::Replied(addr), State::Direct { addr: taken, replied, next }) => {
                if addr == taken {
                    self.state = State::Direct { addr, replied: now, next };
                } else if now.ms_since(replied) > CHECK_MS + ROUND_MS {
                    // The one in use owes a reply.
                    self.state = State::Direct { addr, replied: now, next: now + CHECK_MS };
                    out.push(PathOut::Take(Some(addr)));
                }
            }
            (PathIn::Moved, State::Relayed { .. }) => self.search(now, 0, out),
            (PathIn::Moved, State::Direct { .. }) => out.push(PathOut::Share),
            (PathIn::Unanswered, State::Direct { .. }) => self.leave(now, out),
            (PathIn::Unanswered, State::Relayed { .. }) => {}
        }
    }

    fn next_wake(&self) -> Option<Time> {
        let (State::Relayed { next, .. } | State::Direct { next, .. }) = self.state;
        Some(next)
    }

    fn wake(&mut self, now: Time, out: &mut Vec<PathOut>) {
        match self.state {
            State::Relayed { next, .. } | State::Direct { next, .. } if now < next => {}
            State::Relayed { rounds, .. } => self.search(now, rounds, out),
            State::Direct { replied, .. } if now.ms_since(replied) >= SILENCE_MS => self.leave(now, out),
            State::Direct { addr, replied, .. } => {
                self.state = State::Direct { addr, replied, next: now + CHECK_MS };
                out.push(PathOut::Probe(addr));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PathIn::{Candidates, Moved, Probed, Replied, Unanswered};
    use PathOut::{Probe, Share, Take};

    fn at(number: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, number], 4000))
    }

    /// What happens at a time, and what follows; `None`: the time itself.
    type Step = (u64, Option<PathIn>, Vec<PathOut>);

    #[test]
    fn a_path_follows_what_replies() {
        let [a, b, c] = [1, 2, 3].map(at);
        let begun: [Step; 3] = [
            (0, None, vec![Share]),
            (10, Some(Candidates(vec![a, b])), vec![Probe(a), Probe(b)]),
            (260, None, vec![Probe(a), Probe(b)]),
        ];
        let taken: Step = (270, Some(Replied(a)), vec![Take(Some(a))]);
        let cases: [(&str, Vec<Step>); 5] = [
            (
                "the first that replies is taken and checked",
                vec![
                    taken.clone(),
                    (280, Some(Replied(b)), vec![]),
                    (3_269, None, vec![]),
                    (3_270, None, vec![Probe(a)]),
                    (3_280, Some(Replied(a)), vec![]),
                    (6_270, None, vec![Probe(a)]),
                ],
            ),
            (
                "silence leads back to the control node",
                vec![
                    taken.clone(),
                    (3_270, None, vec![Probe(a)]),
                    (6_270, None, vec![Probe(a)]),
                    (9_270, None, vec![Take(None), Share, Probe(a), Probe(b)]),
                    (9_300, Some(Replied(b)), vec![Take(Some(b))]),
                ],
            ),
            (
                "so does a call without an answer",
                vec![
                    taken.clone(),
                    (300, Some(Unanswered), vec![Take(None), Share, Probe(a), Probe(b)]),
                    (310, Some(Unanswered), vec![]),
                ],
            ),
            (
                "a node that has moved is followed",
                vec![
                    taken,
                    (3_270, None, vec![Probe(a)]),
                    (3_600, Some(Probed(c)), vec![Probe(c)]),
                    (3_610, Some(Replied(c)), vec![Take(Some(c))]),
                    (3_620, Some(Candidates(vec![c])), vec![Probe(c)]),
                    (3_630, Some(Moved), vec![Share]),
                ],
            ),
            (
                "an address that turns up is probed from then on",
                vec![
                    (270, Some(Probed(c)), vec![Probe(c)]),
                    (280, Some(Probed(c)), vec![]),
                    (510, None, vec![Probe(a), Probe(b), Probe(c)]),
                    (520, Some(Moved), vec![Share, Probe(a), Probe(b), Probe(c)]),
                ],
            ),
        ];
        for (what, steps) in cases {
            let begin = Time::from_secs(1);
            let mut finder = PathFinder::new(begin);
            for (ms, input, expected) in begun.iter().cloned().chain(steps) {
                let now = begin + ms;
                let mut out = Vec::new();
                let said = format!("{what}: {input:?} at {ms} ms");
                match input {
                    Some(input) => finder.handle(now, input, &mut out),
                    None => finder.wake(now, &mut out),
                }
                assert_eq!(out, expected, "{said}");
                assert!(finder.next_wake() > Some(now), "{said}: it waits");
            }
        }
    }

    #[test]
    fn both_nodes_share_their_addresses_in_every_search_and_no_more_often() {
        const LATENCY_MS: u64 = 20;
        let begin = Time::from_secs(1);
        // The second node always begins later, and is woken by the first before its own time has come.
        let mut finders = [PathFinder::new(begin), PathFinder::new(begin + 10)];
        let mut arrivals = [None; 2];
        let mut shared = [0; 2];
        for now in (0..60_000).step_by(10).map(|ms| begin + ms) {
            for (node, finder) in finders.iter_mut().enumerate() {
                let mut out = Vec::new();
                if arrivals[node].take_if(|at| *at <= now).is_some() {
                    finder.handle(now, Candidates(vec![at(1)]), &mut out);
                }
                finder.wake(now, &mut out);
                if out.contains(&Share) {
                    // The first message of the second node is lost.
                    arrivals[1 - node] = ((node, shared[node]) != (1, 0)).then_some(now + LATENCY_MS);
                    shared[node] += 1;
                }
            }
        }
        assert_eq!(shared, [4, 4]);
    }

    #[test]
    fn a_search_that_finds_nothing_rests_and_begins_again() {
        let begin = Time::from_secs(1);
        let mut finder = PathFinder::new(begin);
        let mut out = Vec::new();
        finder.handle(begin, Candidates((0..20).map(at).collect()), &mut out);
        assert_eq!(out.len(), CANDIDATES_MAX, "no more than these are probed");
        out.clear();
        let mut shared = Vec::new();
        while let Some(now) = finder.next_wake().filter(|now| now.ms_since(begin) < 130_000) {
            finder.wake(now, &mut out);
            if out.contains(&Share) {
                shared.push(now.ms_since(begin) / 1000);
            }
            out.clear();
        }
        assert_eq!(shared, [6, 17, 36, 71]);
    }
}
