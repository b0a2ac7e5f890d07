//! Tracks the UDP conversations of a Pod that network policies select, so that replies to allowed datagrams pass.

use crate::guard::Direction;
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Conversations of one pod. Beyond it the one that has been silent longest is forgotten.
const CONVERSATIONS_MAX: usize = 4096;
/// How long a conversation is kept after its last datagram, as Linux' connection tracking does.
const IDLE_MS: u64 = 120_000;
/// How long an allowed conversation goes on before the policies are asked again: labels of far pods may have changed.
const FRESH_MS: u64 = 5_000;

/// The two ends of a conversation: a port of the pod, and the peer.
pub type Pair = (u16, SocketAddr);

/// The conversations of one pod.
#[derive(Debug, Default)]
pub struct Conversations {
    entries: BTreeMap<Pair, Entry>,
    ages: BTreeSet<(Time, Pair)>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    began: Direction,
    /// When it was allowed, and by which version of the policies.
    allowed: (u64, Time),
    last: Time,
}

/// What is known of a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConversationState {
    /// It goes on.
    Allowed,
    /// It began in this direction, and has to be judged again.
    Began(Direction),
    /// There is none.
    New,
}

impl Conversations {
    /// Notes a datagram and says how its conversation stands under this version of the policies.
    pub fn heard(&mut self, now: Time, pair: Pair, version: u64) -> ConversationState {
        let Some(entry) = self.entries.get_mut(&pair).filter(|entry| now.ms_since(entry.last) < IDLE_MS) else {
            return ConversationState::New;
        };
        if entry.allowed.0 != version || now.ms_since(entry.allowed.1) >= FRESH_MS {
            return ConversationState::Began(entry.began);
        }
        self.ages.remove(&(entry.last, pair));
        entry.last = now;
        self.ages.insert((now, pair));
        ConversationState::Allowed
    }

    /// Notes that a conversation is allowed.
    pub fn allow(&mut self, now: Time, pair: Pair, began: Direction, version: u64) {
        self.end(pair);
        self.entries.insert(pair, Entry { began, allowed: (version, now), last: now });
        self.ages.insert((now, pair));
        while let Some((last, oldest)) = self.ages.first().copied()
            && (self.entries.len() > CONVERSATIONS_MAX || now.ms_since(last) >= IDLE_MS)
        {
            self.end(oldest);
        }
    }

    /// Forgets a conversation.
    pub fn end(&mut self, pair: Pair) {
        if let Some(entry) = self.entries.remove(&pair) {
            self.ages.remove(&(entry.last, pair));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_follows_its_question_until_the_silence_is_too_long() {
        let at = Time::from_secs;
        let pair = |port: u16| (port, "10.64.0.2:53".parse().unwrap());
        let mut all = Conversations::default();
        assert_eq!(all.heard(at(0), pair(1), 1), ConversationState::New);
        all.allow(at(0), pair(1), Direction::Egress, 1);
        for (now, version, expected) in [
            (1, 1, ConversationState::Allowed),
            (1, 2, ConversationState::Began(Direction::Egress)),
            (4, 1, ConversationState::Allowed),
            (5, 1, ConversationState::Began(Direction::Egress)),
            (124, 1, ConversationState::New),
        ] {
            assert_eq!(all.heard(at(now), pair(1), version), expected, "{now} s, version {version}");
        }
        for port in 0..=CONVERSATIONS_MAX {
            all.allow(at(200), pair(port as u16 + 10), Direction::Ingress, 1);
        }
        assert_eq!((all.entries.len(), all.ages.len()), (CONVERSATIONS_MAX, CONVERSATIONS_MAX));
        assert_eq!(all.heard(at(200), pair(10), 1), ConversationState::New, "the oldest made room");
    }
}
