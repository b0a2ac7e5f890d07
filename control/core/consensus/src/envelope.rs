//! The wire format between members: Raft messages, and our own messages that forward proposals and reads to the leader.
//!
//! The Raft engine could forward proposals and reads itself, but it would not report their outcome.
//!
//! ```text
//! message = kind u8 | from u64 (the highest bit marks a witness) | payload of that kind          all little endian
//! ```

use crate::io::{ProposalId, ReadId, Refusal};
use crate::members::ChangeError;
use crate::tail::{EntryKind, Position};
use bytes::{Buf, BufMut, Bytes};
use protobuf::Message as _;
use raft::eraftpb;

/// The sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sender {
    pub(crate) member: u64,
    /// Said along with everything, so that a leader does not hand over to one that cannot win.
    pub(crate) witness: bool,
}

const WITNESS: u64 = 1 << 63;

impl Sender {
    fn word(self) -> u64 {
        self.member | if self.witness { WITNESS } else { 0 }
    }

    fn of(word: u64) -> Self {
        Self { member: word & !WITNESS, witness: word & WITNESS != 0 }
    }
}

/// A message from one member to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerMessage {
    /// As the engine encodes it.
    Engine(Bytes),
    /// To the leader of `term` only: append these.
    Forward(Forward),
    /// From the leader: this came of what that life of yours sent by that sequence.
    Verdicts { incarnation: u64, sequence: u64, verdicts: Vec<(ProposalId, Verdict)> },
    /// To the leader: up to where is the log committed?
    AskRead { incarnation: u64, id: ReadId },
    /// From the leader: up to here, at least when you had asked.
    AnswerRead { incarnation: u64, id: ReadId, index: u64 },
    /// To the leader: hand over.
    Transfer { to: Option<u64> },
    /// From the leader of this term: by the log up to this position you are no member.
    Removed { term: u64, by: Position },
}

/// Proposals on their way to a leader. No leader takes one twice: it takes them in its own term only, and each
/// sequence once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Forward {
    pub(crate) term: u64,
    pub(crate) incarnation: u64,
    pub(crate) sequence: u64,
    pub(crate) proposals: Vec<(ProposalId, EntryKind, Bytes)>,
}

/// What a leader made of a proposal that it did not append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It cannot take it now.
    Later,
    /// It will not take it.
    Refused(Refusal),
}

const ENGINE: u8 = 1;
const FORWARD: u8 = 2;
const VERDICTS: u8 = 3;
const ASK_READ: u8 = 4;
const ANSWER_READ: u8 = 5;
const TRANSFER: u8 = 6;
const REMOVED: u8 = 7;

impl PeerMessage {
    pub(crate) fn encode(&self, from: Sender) -> Bytes {
        let mut out = Vec::with_capacity(64);
        let mut head = |kind: u8, words: &[u64]| {
            out.put_u8(kind);
            out.put_u64_le(from.word());
            words.iter().for_each(|word| out.put_u64_le(*word));
        };
        match self {
            Self::Engine(bytes) => {
                head(ENGINE, &[]);
                out.extend_from_slice(bytes);
            }
            Self::Forward(Forward { term, incarnation, sequence, proposals }) => {
                head(FORWARD, &[*term, *incarnation, *sequence]);
                for (id, kind, data) in proposals {
                    out.put_u64_le(id.0);
                    out.put_u8(u8::from(*kind == EntryKind::Members));
                    out.put_u32_le(data.len() as u32);
                    out.extend_from_slice(data);
                }
            }
            Self::Verdicts { incarnation, sequence, verdicts } => {
                head(VERDICTS, &[*incarnation, *sequence]);
                for (id, verdict) in verdicts {
                    let (code, member) = verdict.code();
                    out.put_u64_le(id.0);
                    out.put_u8(code);
                    out.put_u64_le(member);
                }
            }
            Self::AskRead { incarnation, id } => head(ASK_READ, &[*incarnation, id.0]),
            Self::AnswerRead { incarnation, id, index } => head(ANSWER_READ, &[*incarnation, id.0, *index]),
            Self::Transfer { to } => head(TRANSFER, &[to.unwrap_or(0)]),
            Self::Removed { term, by } => head(REMOVED, &[*term, by.index, by.term]),
        }
        out.into()
    }

    /// Who says what; `None` if no member of this version says so.
    pub(crate) fn decode(bytes: &Bytes) -> Option<(Sender, Self)> {
        let mut rest = Reader(bytes.clone());
        let kind = rest.byte()?;
        let from = Sender::of(rest.word()?);
        let peer_message = match kind {
            ENGINE => return Some((from, Self::Engine(rest.0))),
            FORWARD => Self::Forward(Forward {
                term: rest.word()?,
                incarnation: rest.word()?,
                sequence: rest.word()?,
                proposals: rest.list(|rest| {
                    let id = ProposalId(rest.word()?);
                    let kind = if rest.byte()? == 0 { EntryKind::Normal } else { EntryKind::Members };
                    let len = rest.0.try_get_u32_le().ok()?;
                    Some((id, kind, rest.take(len as usize)?))
                })?,
            }),
            VERDICTS => Self::Verdicts {
                incarnation: rest.word()?,
                sequence: rest.word()?,
                verdicts: rest.list(|rest| {
                    let id = ProposalId(rest.word()?);
                    Some((id, Verdict::of(rest.byte()?, rest.word()?)?))
                })?,
            },
            ASK_READ => Self::AskRead { incarnation: rest.word()?, id: ReadId(rest.word()?) },
            ANSWER_READ => {
                Self::AnswerRead { incarnation: rest.word()?, id: ReadId(rest.word()?), index: rest.word()? }
            }
            TRANSFER => Self::Transfer { to: Some(rest.word()?).filter(|to| *to != 0) },
            REMOVED => {
                let term = rest.word()?;
                let index = rest.word()?;
                Self::Removed { term, by: Position { index, term: rest.word()? } }
            }
            _ => return None,
        };
        rest.0.is_empty().then_some((from, peer_message))
    }
}

/// The member that a message names as its sender. The driver compares it with the authenticated peer.
pub fn sender_of(message: &[u8]) -> Option<u64> {
    let word = message.get(1..)?.first_chunk()?;
    Some(Sender::of(u64::from_le_bytes(*word)).member)
}

/// Whether a witness may have a reason to send a message. It serves no clients, so it proposes nothing and asks for no
/// reads or transfers. It needs all of a leader's messages: it must lead when it alone has the newest committed entries.
pub fn witness_may_send(message: &[u8]) -> bool {
    matches!(message.first(), Some(&(ENGINE | VERDICTS | ANSWER_READ | REMOVED)))
}

/// A message without content, which stands in for those of a removed member. Its only effect is that a leader tells that
/// member of its removal.
pub fn empty_message(from: u64) -> Bytes {
    PeerMessage::Engine(Bytes::new()).encode(Sender { member: from, witness: false })
}

/// [`PeerMessage::Engine`] without a copy in between.
pub(crate) fn encode_engine(from: Sender, message: &eraftpb::Message) -> Bytes {
    let mut out = Vec::with_capacity(16 + message.compute_size() as usize);
    out.put_u8(ENGINE);
    out.put_u64_le(from.word());
    message.write_to_vec(&mut out).expect("a Raft message has all required fields");
    out.into()
}

impl Verdict {
    fn code(self) -> (u8, u64) {
        match self {
            Self::Later => (0, 0),
            Self::Refused(Refusal::NoLeader) => (1, 0),
            Self::Refused(Refusal::Overloaded) => (2, 0),
            Self::Refused(Refusal::Removed) => (3, 0),
            Self::Refused(Refusal::Change(error)) => match error {
                ChangeError::Malformed => (4, 0),
                ChangeError::NoLearner(member) => (5, member),
                ChangeError::Votes(member) => (6, member),
                ChangeError::LastVoter => (7, 0),
                ChangeError::Lags(member) => (8, member),
                ChangeError::Silent(member) => (9, member),
            },
        }
    }

    fn of(code: u8, member: u64) -> Option<Self> {
        Some(Self::Refused(match code {
            0 => return Some(Self::Later),
            1 => Refusal::NoLeader,
            2 => Refusal::Overloaded,
            3 => Refusal::Removed,
            4 => Refusal::Change(ChangeError::Malformed),
            5 => Refusal::Change(ChangeError::NoLearner(member)),
            6 => Refusal::Change(ChangeError::Votes(member)),
            7 => Refusal::Change(ChangeError::LastVoter),
            8 => Refusal::Change(ChangeError::Lags(member)),
            9 => Refusal::Change(ChangeError::Silent(member)),
            _ => return None,
        }))
    }
}

struct Reader(Bytes);

impl Reader {
    fn take(&mut self, len: usize) -> Option<Bytes> {
        (len <= self.0.len()).then(|| self.0.split_to(len))
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    fn word(&mut self) -> Option<u64> {
        self.0.try_get_u64_le().ok()
    }

    /// All that is left.
    fn list<T>(&mut self, one: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut list = Vec::new();
        while !self.0.is_empty() {
            list.push(one(self)?);
        }
        Some(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_said_is_heard_and_half_of_it_is_not() {
        let verdicts = (0..10).map(|code| (ProposalId(u64::from(code)), Verdict::of(code, 0).unwrap())).collect();
        let member = Verdict::Refused(Refusal::Change(ChangeError::Lags(7)));
        let proposals = vec![
            (ProposalId(1), EntryKind::Normal, Bytes::from_static(b"one")),
            (ProposalId(2), EntryKind::Members, Bytes::new()),
        ];
        for peer_message in [
            PeerMessage::Engine(Bytes::from_static(b"whatever")),
            PeerMessage::Forward(Forward { term: 3, incarnation: 4, sequence: 5, proposals }),
            PeerMessage::Verdicts { incarnation: 9, sequence: 3, verdicts },
            PeerMessage::Verdicts { incarnation: 9, sequence: 3, verdicts: vec![(ProposalId(1), member)] },
            PeerMessage::AskRead { incarnation: 1, id: ReadId(2) },
            PeerMessage::AnswerRead { incarnation: 1, id: ReadId(2), index: 3 },
            PeerMessage::Transfer { to: None },
            PeerMessage::Transfer { to: Some(2) },
            PeerMessage::Removed { term: 12, by: Position { index: 7, term: 11 } },
        ] {
            for from in [Sender { member: 6, witness: true }, Sender { member: 6, witness: false }] {
                assert_eq!(PeerMessage::decode(&peer_message.encode(from)), Some((from, peer_message.clone())));
                assert_eq!(sender_of(&peer_message.encode(from)), Some(6));
            }
            let bytes = peer_message.encode(Sender { member: 6, witness: false });
            for len in 0..bytes.len() {
                let cut = PeerMessage::decode(&bytes.slice(..len));
                assert_ne!(cut.map(|(_, cut)| cut), Some(peer_message.clone()), "cut at {len}");
            }
        }
        assert_eq!(PeerMessage::decode(&Bytes::from_static(&[99, 0, 0, 0, 0, 0, 0, 0, 0])), None);
    }
}
