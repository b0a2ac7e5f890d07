//! A control node's queue of packets for one node, served round-robin so that no sender can starve the others.

use crate::relay::packet::{NodeAddr, Piece};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

/// Packets that wait for one node, 300 KiB: a tenth of a second of a slow line. Then the sender that has most of them
/// loses its oldest, and slows down.
const WAITING_MAX: usize = 256;

/// Packets by their senders.
#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    /// Only senders that have something here.
    senders: BTreeMap<NodeAddr, VecDeque<Piece>>,
    waiting: usize,
    /// Whose turn it was last.
    last: Option<NodeAddr>,
}

impl FairQueue {
    /// Takes a packet; gives one back for which there is no place.
    pub(crate) fn push(&mut self, piece: Piece) -> Option<Piece> {
        self.senders.entry(piece.node).or_default().push_back(piece);
        self.waiting += 1;
        if self.waiting <= WAITING_MAX {
            return None;
        }
        let (&greediest, _) = self.senders.iter().max_by_key(|(_, pieces)| pieces.len())?;
        self.take(greediest)
    }

    /// The oldest packet of the sender whose turn it is.
    pub(crate) fn pop(&mut self) -> Option<Piece> {
        let after = self.last.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.senders.range((after, Bound::Unbounded)).next().or_else(|| self.senders.iter().next());
        let (&next, _) = next?;
        self.last = Some(next);
        self.take(next)
    }

    fn take(&mut self, sender: NodeAddr) -> Option<Piece> {
        let pieces = self.senders.get_mut(&sender)?;
        let piece = pieces.pop_front();
        if pieces.is_empty() {
            self.senders.remove(&sender);
        }
        self.waiting -= usize::from(piece.is_some());
        piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relay::packet::Part;

    fn piece(sender: &str, number: usize) -> Piece {
        Piece { part: Part::Whole, node: NodeAddr::of(sender), bytes: number.to_string().into() }
    }

    fn drain(queue: &mut FairQueue) -> Vec<Piece> {
        std::iter::from_fn(|| queue.pop()).collect()
    }

    #[test]
    fn a_sender_of_little_does_not_wait_for_one_of_much() {
        let mut queue = FairQueue::default();
        for number in 0..10 {
            assert_eq!(queue.push(piece("much", number)), None);
        }
        assert_eq!(queue.pop(), Some(piece("much", 0)));
        queue.push(piece("little", 0));
        let places: Vec<_> = drain(&mut queue).iter().map(|piece| piece.node == NodeAddr::of("little")).collect();
        assert!(places[..2].contains(&true), "{places:?}");
        assert_eq!((places.len(), queue.waiting, queue.senders.len()), (10, 0, 0));
    }

    #[test]
    fn a_full_queue_takes_from_whoever_has_most() {
        let mut queue = FairQueue::default();
        for number in 0..WAITING_MAX {
            assert_eq!(queue.push(piece("much", number)), None);
        }
        assert_eq!(queue.push(piece("little", 0)), Some(piece("much", 0)));
        assert_eq!(queue.push(piece("much", 999)), Some(piece("much", 1)));
        let left = drain(&mut queue);
        assert_eq!(left.len(), WAITING_MAX);
        assert!(left.contains(&piece("little", 0)) && left.last() == Some(&piece("much", 999)));
    }
}
