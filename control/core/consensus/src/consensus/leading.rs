//! A leader's duties besides replication: proposals, reads, membership changes and leadership transfer.

use super::*;
use crate::envelope::{Forward, Verdict};
use crate::members::{ChangeError, read_member_changes};
use crate::proposals::Attempt;
use crate::tail::{Entry, to_engine};

/// How far a learner may be behind to be promoted: what a healthy link brings within a heartbeat.
const PROMOTE_LAG_MAX: u64 = 1_000;

impl Consensus {
    /// What a leader does unasked.
    pub(super) fn lead(&mut self) {
        if !self.is_leader() {
            return;
        }
        if self.members.is_joint() && !self.node.raft.has_pending_conf() {
            // The engine leaves the transition by itself, unless the leader changed in between.
            let _ = self.step_proposal(vec![member_entry(Bytes::new(), Bytes::new())]);
        }
        if self.config.witness && self.node.raft.lead_transferee.is_none() {
            self.transfer(None);
        }
    }

    /// Tells the others what is committed. As long as entries are on their way that is left to the next ones, which say it
    /// as well: a busy leader sends, and its followers answer, fewer messages. Who waits for it, because it was
    /// its proposal or its read, is told at once.
    pub(super) fn broadcast_commit(&mut self) {
        let log = &self.node.raft.raft_log;
        let is_due = log.committed == log.last_index() || self.is_awaited;
        if self.is_leader() && self.told < log.committed && is_due {
            self.node.raft.bcast_append();
            self.note_told();
        }
    }

    fn note_told(&mut self) {
        (self.told, self.is_awaited) = (self.node.raft.raft_log.committed, false);
    }

    /// Sends what is held to whoever leads.
    pub(super) fn flush(&mut self, out: &mut Vec<Out>) {
        if !self.proposals.has_held() {
            return;
        }
        let term = self.node.raft.term;
        if self.is_leader() {
            if self.node.raft.lead_transferee.is_some() {
                return;
            }
            self.last_sequence += 1;
            let sequence = self.last_sequence;
            let wanted = self.proposals.send(Attempt { term, sequence, at: self.ticks }, usize::MAX);
            for (id, verdict) in self.append(self.life, wanted) {
                match verdict {
                    Verdict::Later => self.proposals.hold(id, sequence, self.ticks + 1),
                    Verdict::Refused(why) => {
                        self.proposals.finish(id);
                        out.push(Out::Refused(id, why));
                    }
                }
            }
        } else if let Some(leader) = self.leader() {
            loop {
                let incarnation = self.config.incarnation;
                let sequence = self.last_sequence + 1;
                let attempt = Attempt { term, sequence, at: self.ticks };
                let proposals = self.proposals.send(attempt, MESSAGE_BYTES_MAX as usize);
                if proposals.is_empty() {
                    return;
                }
                self.last_sequence = sequence;
                self.send_to(leader, &PeerMessage::Forward(Forward { term, incarnation, sequence, proposals }));
            }
        }
    }

    /// Sends to the leader once more what has had no answer for long: one message a tick, for a leader that is merely
    /// slow is not helped by more.
    pub(super) fn retry_forwarding(&mut self) {
        let term = self.node.raft.term;
        let incarnation = self.config.incarnation;
        if let Some(leader) = self.leader().filter(|leader| *leader != self.config.member)
            && let Some((sequence, proposals)) = self.proposals.next_retry(term, self.ticks)
        {
            self.send_to(leader, &PeerMessage::Forward(Forward { term, incarnation, sequence, proposals }));
        }
    }

    /// Appends proposals of any member; gives those that it did not.
    pub(super) fn append(&mut self, life: Incarnation, wanted: Vec<ProposedEntry>) -> Vec<(ProposalId, Verdict)> {
        let mut verdicts = Vec::new();
        let mut ids = Vec::with_capacity(wanted.len());
        let mut entries = Vec::with_capacity(wanted.len());
        let mut changes = Vec::new();
        for (id, kind, data) in wanted {
            match kind {
                EntryKind::Normal => {
                    ids.push(id);
                    // The engine fills in index and term.
                    let tag = life.tag(id);
                    entries.push(to_engine(Entry { index: 0, term: 0, kind, tag, data }));
                }
                EntryKind::Members => changes.push((id, data)),
            }
        }
        if !entries.is_empty()
            && let Err(verdict) = self.step_proposal(entries)
        {
            verdicts.extend(ids.into_iter().map(|id| (id, verdict)));
        }
        for (id, data) in changes {
            let tag = life.tag(id);
            let taken = self.check_change(&data).and_then(|()| self.step_proposal(vec![member_entry(tag, data)]));
            verdicts.extend(taken.err().map(|verdict| (id, verdict)));
        }
        verdicts
    }

    fn step_proposal(&mut self, entries: Vec<eraftpb::Entry>) -> Result<(), Verdict> {
        let mut message = eraftpb::Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.config.member;
        message.set_entries(entries.into());
        let transferring = self.node.raft.lead_transferee.is_some();
        self.node.step(message).map_err(|_| match transferring {
            true => Verdict::Later,
            false => Verdict::Refused(Refusal::Overloaded),
        })?;
        self.note_told();
        Ok(())
    }

    /// The engine takes one change after the other, and makes nothing of a wrong one without a word.
    fn check_change(&mut self, data: &[u8]) -> Result<(), Verdict> {
        let refuse = |error| Verdict::Refused(Refusal::Change(error));
        let changes = read_member_changes(data).ok_or(refuse(ChangeError::Malformed))?;
        if self.node.raft.has_pending_conf() || self.members.is_joint() {
            return Err(Verdict::Later);
        }
        self.members.check(&changes).map_err(refuse)?;
        for change in &changes {
            match *change {
                MemberChange::Promote(id) if self.members.learners.contains(&id) => {
                    let matched = self.node.raft.prs().get(id).map_or(0, |progress| progress.matched);
                    if !self.is_active(id) {
                        return Err(refuse(ChangeError::Silent(id)));
                    }
                    // Who has nothing waits for an image, which may fail for long; its vote would be missed meanwhile.
                    if matched == 0 || matched + PROMOTE_LAG_MAX < self.last().index {
                        return Err(refuse(ChangeError::Lags(id)));
                    }
                }
                MemberChange::Remove(id) if id == self.config.member && self.best_successor().is_some() => {
                    // The next leader removes this one. It could do so itself, but the others might then not learn
                    // whether it has.
                    self.transfer(None);
                    return Err(Verdict::Later);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The voter that is furthest, if any is heard of. The others would not vote for a witness that knows no more than
    /// they do.
    fn best_successor(&self) -> Option<u64> {
        let others = self.progress().into_iter().filter(|progress| {
            let id = progress.member;
            let witness = self.heard.get(&id).is_some_and(|heard| heard.witness);
            id != self.config.member && self.members.voters.contains(&id) && progress.active && !witness
        });
        others.max_by_key(|progress| (progress.matched, std::cmp::Reverse(progress.member))).map(|best| best.member)
    }

    /// Hands over, or asks the leader to.
    pub(super) fn transfer(&mut self, to: Option<u64>) {
        if self.is_leader() {
            let to = to.filter(|to| self.members.voters.contains(to)).or_else(|| self.best_successor());
            if let Some(to) = to.filter(|to| *to != self.config.member) {
                self.node.transfer_leader(to);
            }
        } else if let Some(leader) = self.leader() {
            self.send_to(leader, &PeerMessage::Transfer { to });
        }
    }

    /// Steps down after this leader has removed itself: notifies the other members and names a successor.
    pub(super) fn step_down(&mut self) {
        let successor = self.best_successor();
        let raft = &mut self.node.raft;
        raft.bcast_append();
        if let Some(successor) = successor {
            raft.send_timeout_now(successor);
        }
        let term = raft.term;
        raft.become_follower(term, 0);
    }

    /// Requests a read index for this member's reads and, on a leader, for those of all members.
    pub(super) fn request_read_index(&mut self) {
        if self.is_leader() {
            for id in self.reads.ask(self.ticks) {
                self.reads.gather(ReadOrigin::Own(id));
            }
            // Before, the engine would drop the question.
            while self.node.raft.commit_to_current_term()
                && let Some(round) = self.reads.begin_round()
            {
                // A former life's round must not be confirmed by an answer that comes late.
                let words = [round, self.config.incarnation];
                self.node.read_index(words.into_iter().flat_map(u64::to_le_bytes).collect());
            }
        } else if let Some(leader) = self.leader() {
            for id in self.reads.ask(self.ticks) {
                self.send_to(leader, &PeerMessage::AskRead { incarnation: self.config.incarnation, id });
            }
        }
    }

    pub(super) fn end_round(&mut self, index: u64, context: &[u8]) {
        let ([round, incarnation], []) = context.as_chunks::<8>() else { return };
        if u64::from_le_bytes(*incarnation) != self.config.incarnation {
            return;
        }
        for asker in self.reads.end_round(u64::from_le_bytes(*round)) {
            match asker {
                ReadOrigin::Own(id) => self.reads.answer(id, index),
                ReadOrigin::Other(Incarnation { member, incarnation }, id) => {
                    self.send_to(member, &PeerMessage::AnswerRead { incarnation, id, index });
                    self.is_awaited = true;
                }
            }
        }
    }
}

fn member_entry(tag: Bytes, data: Bytes) -> eraftpb::Entry {
    to_engine(Entry { index: 0, term: 0, kind: EntryKind::Members, tag, data })
}
