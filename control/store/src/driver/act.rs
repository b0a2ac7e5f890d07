//! Executes the outputs of consensus, in order.

use super::{AppliedState, Driver, GATHER_MAX, Health, Reply, Waiting, Write};
use crate::error::{Failure, WriteError};
use crate::flusher::Flushed;
use crate::image::{Image, Snapshot};
use crate::recover;
use crate::replica::RoleStatus;
use crate::wal::Checkpoint;
use dhow_consensus::{Committed, In, Install, Members, Out, Persist, Position, ProposalId, ReadId, Role};
use dhow_state::{Applied, Change, DecodeError, Prepared, Rejected, State, Txn};
use dhow_types::{Machine, Revision};
use std::mem;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::OwnedSemaphorePermit;

/// How many entries are applied under one lock: readers wait for no more than about a millisecond.
const APPLY_MAX: usize = 256;

/// An image on its way to become the state: first the object database, then the log, then what is in memory.
pub(super) struct Installing {
    install: Install,
    state: State,
}

/// Everything on the disk is being written anew.
#[derive(Default)]
pub(super) struct Rewriting {
    replies: Vec<Reply<()>>,
    /// The last entry that the log held when it began a new segment.
    last: u64,
    /// The number of the rewrite for which the object database has been given the objects, which hold that entry.
    number: Option<u64>,
}

impl Rewriting {
    /// Whether everything is done once this rewrite is.
    fn is_within(&self, done: u64) -> bool {
        self.number.is_some_and(|number| number <= done)
    }
}

/// An entry that has been read, which takes longer than to apply it and needs no lock.
struct Ready {
    position: Position,
    members: Option<Members>,
    what: What,
}

enum What {
    /// A write of this member, whose writer waits.
    Own(Prepared, Reply<Applied>, OwnedSemaphorePermit),
    /// A write of another member, or of a former life: who cares how it ends hears of it there.
    Foreign(Prepared),
    Change(Reply<Members>),
    /// Nothing for the state; `carried` if the entry carried something all the same.
    Nothing {
        carried: bool,
    },
    /// Nobody of this version wrote it.
    Unreadable(DecodeError),
}

/// Answers that are given once the lock is free and the watchers are served.
#[derive(Default)]
struct Answers {
    writes: Vec<(Reply<Applied>, OwnedSemaphorePermit, Result<Applied, Rejected>)>,
    changes: Vec<Reply<Members>>,
}

impl Driver {
    pub(super) fn act(&mut self, out: Vec<Out>) {
        self.work.wishes.extend(out);
        let mut held = Vec::new();
        while let Some(wish) = self.work.wishes.pop_front() {
            // What comes behind an image waits for it; heartbeats and the like do not.
            let waits = matches!(wish, Out::Persist(_) | Out::Commit(_) | Out::Install(_));
            if waits && self.work.installing.is_some() {
                held.push(wish);
                continue;
            }
            if let Some(input) = self.fulfil(wish) {
                let mut more = Vec::new();
                self.consensus.handle(self.now(), input, &mut more);
                self.work.wishes.extend(more);
            }
            if self.is_broken() {
                self.work.wishes.clear();
                return;
            }
        }
        self.work.wishes.extend(held);
    }

    fn fulfil(&mut self, wish: Out) -> Option<In> {
        match wish {
            Out::Persist(persist) => return self.persist(persist),
            Out::Send(messages) => {
                messages.into_iter().for_each(|message| self.peers.send(message.to, message.bytes));
            }
            Out::Commit(entries) => return self.apply(entries).map(In::Applied),
            Out::ReadReady(id) => {
                let revision = self.shared.state.read().revision();
                self.answer_read(id, &Ok(revision));
            }
            Out::Lost { proposals, reads } => {
                proposals.into_iter().for_each(|id| self.answer_error(id, WriteError::Lost));
                // What is committed may wait here for room on the disk.
                let why = self.log.refusal(0).map_or(WriteError::NoLeader, WriteError::Unavailable);
                reads.into_iter().for_each(|id| self.answer_read(id, &Err(why.clone())));
            }
            Out::Refused(id, why) => self.answer_error(id, why.into()),
            Out::Role { role, term } => self.show_role(role, term),
            Out::SendSnapshot { to, message } => {
                let Some(is_witness) = self.consensus.is_witness(to) else {
                    // Who has not spoken yet might be one. It is asked for again once it has.
                    return Some(In::SnapshotSent { to, ok: false });
                };
                let state = self.shared.state.read();
                let AppliedState { applied, members } = self.shared.applied_state().clone();
                let make = if is_witness { Snapshot::bare } else { Snapshot::new };
                let snapshot = make(&state, applied, members).with_message(message);
                drop(state);
                tracing::info!(to, bytes = snapshot.bytes(), "sending a snapshot");
                self.peers.send_snapshot(to, snapshot);
            }
            Out::Install(install) => self.begin_install(install),
            Out::Forgot { known, last } => {
                let what = format!(
                    "the member had acknowledged its log up to entry {known}, but the log on its disk ends at {last}"
                );
                self.end(Failure { why: recover::mark_damaged(&self.dir, what), is_loss: true });
            }
        }
        None
    }

    fn persist(&mut self, persist: Persist) -> Option<In> {
        let number = persist.number;
        let members = self.consensus.members();
        let alone = members.is_sole_voter(self.member) && members.learners.is_empty();
        let left = if alone { self.log.persist_here(persist) } else { Err(persist) };
        match left {
            Ok(()) if self.log.has_failed() => None,
            Ok(()) => Some(In::Persisted(number)),
            Err(persist) => {
                self.log.persist(persist);
                self.work.writing = Some((number, Instant::now() + GATHER_MAX));
                None
            }
        }
    }

    fn show_role(&mut self, role: Role, term: u64) {
        let leader = match role {
            Role::Leader => Some(self.member),
            Role::Follower { leader } => leader,
            Role::Candidate | Role::Removed => None,
        };
        tracing::info!(?role, term, "role changed");
        self.role.send_replace(RoleStatus { role, term, leader });
    }

    /// Applies entries and answers those who wait for them. Gives the index that is reached, unless an entry cannot
    /// be read.
    fn apply(&mut self, entries: Vec<Committed>) -> Option<u64> {
        let mut entries = entries.into_iter().peekable();
        let mut reached = None;
        while entries.peek().is_some() {
            reached = Some(self.apply_some(entries.by_ref().take(APPLY_MAX))?);
        }
        reached
    }

    fn apply_some(&mut self, entries: impl Iterator<Item = Committed>) -> Option<u64> {
        let ready: Vec<Ready> = entries.map(|entry| self.make_ready(entry)).collect();
        let mut changes: Vec<Arc<Change>> = Vec::new();
        let mut answers = Answers::default();
        let mut carried = false;
        let mut unreadable = None;
        let shared = self.shared.clone();
        let mut state = shared.state.write();
        let mut applied_state = shared.applied_state().clone();
        for Ready { position, members, what } in ready {
            if let What::Unreadable(error) = what {
                unreadable = Some(format!("entry {} of the log cannot be applied: {error}", position.index));
                break;
            }
            if position <= applied_state.applied {
                // Handed out before an image was installed that holds it; how a write ended nobody can say any more.
                continue;
            }
            carried |= members.is_some() || !matches!(what, What::Nothing { carried: false } | What::Change(_));
            applied_state.members = members.unwrap_or(applied_state.members);
            applied_state.applied = position;
            apply_one(&mut state, position.index, what, &mut changes, &mut answers);
        }
        *shared.applied_state() = applied_state.clone();
        let revision = state.revision();
        let hash = state.hash();
        let is_time = state.take_history_third();
        drop(state);
        let AppliedState { applied, members } = applied_state;
        if carried {
            self.flusher.add(&changes, Checkpoint { applied, revision: revision.0, hash, members: members.clone() });
        }
        if !changes.is_empty() {
            self.shared.hub.publish(&changes, revision);
        }
        if is_time {
            self.shared.hub.broadcast_progress();
        }
        for (reply, _room, ended) in answers.writes {
            let _ = reply.send(ended.map_err(WriteError::from));
        }
        self.answer_changes(answers.changes, &members);
        if let Some(why) = unreadable {
            self.fail(format!("{why}; run a newer dhow"));
            return None;
        }
        Some(applied.index)
    }

    fn make_ready(&mut self, entry: Committed) -> Ready {
        let Committed { index, term, id, data, members } = entry;
        let waiting = id.and_then(|id| self.work.waiting.remove(&id));
        let what = match waiting {
            Some(Waiting::Write(Write { prepared, reply, _room: room, .. })) => What::Own(prepared, reply, room),
            Some(Waiting::Change(reply)) => What::Change(reply),
            None if data.is_empty() => What::Nothing { carried: false },
            None if self.witness => What::Nothing { carried: true },
            None => match Txn::decode(data).map(Txn::prepare) {
                Ok(Ok(prepared)) => What::Foreign(prepared),
                // No state accepts it: it was refused wherever it was applied.
                Ok(Err(_)) => What::Nothing { carried: true },
                Err(error) => What::Unreadable(error),
            },
        };
        Ready { position: Position { index, term }, members, what }
    }

    /// A change is done when no joint membership is left.
    fn answer_changes(&mut self, changes: Vec<Reply<Members>>, members: &Members) {
        self.work.joint.extend(changes);
        if !members.is_joint() {
            for reply in mem::take(&mut self.work.joint) {
                let _ = reply.send(Ok(members.clone()));
            }
        }
    }

    fn begin_install(&mut self, install: Install) {
        let image = self.work.arrived.take().filter(|image| image.position == install.position);
        let Some(image) = image else {
            self.fail("the snapshot to install is missing; this is a bug in dhow: please report it".to_owned());
            return;
        };
        let Image { position, state, .. } = *image;
        let state =
            if self.witness { State::restore(self.shared.history_max, position.index, Revision(0), []) } else { state };
        tracing::info!(index = position.index, objects = state.len(), "installing a snapshot");
        let objects = state.iter().cloned().collect();
        let installing = Installing { install, state };
        self.flusher.install(objects, installing.checkpoint());
        self.work.installing = Some(installing);
    }

    /// Those who come while it is being done wait for another round, for they may want more than what this one does.
    pub(super) fn begin_rewrite(&mut self, reply: Reply<()>) {
        if let Health::Broken(why) = &self.work.health {
            let _ = reply.send(Err(WriteError::Unavailable(why.clone())));
            return;
        }
        self.log.cut();
        let rewriting = self.work.rewriting.get_or_insert_default();
        rewriting.replies.push(reply);
        (rewriting.last, rewriting.number) = (self.consensus.last().index, None);
        self.continue_rewrite();
    }

    /// Passes the objects to the object database once they include everything in the log's previous segments.
    pub(super) fn continue_rewrite(&mut self) {
        let Some(rewriting) = self.work.rewriting.as_mut().filter(|rewriting| rewriting.number.is_none()) else {
            return;
        };
        let state = self.shared.state.read();
        let AppliedState { applied, members } = self.shared.applied_state().clone();
        if applied.index < rewriting.last || self.work.installing.is_some() {
            return;
        }
        let checkpoint = Checkpoint { applied, revision: state.revision().0, hash: state.hash(), members };
        rewriting.number = Some(self.flusher.rewrite(state.iter().cloned().collect(), checkpoint));
    }

    /// The object database holds the image: the log begins anew behind it.
    fn handle_installed(&mut self, checkpoint: Checkpoint) {
        if let Some(Installing { install, .. }) = &self.work.installing {
            self.log.reset(install.number, install.hard_state, checkpoint);
        }
    }

    /// Everything is durable: what is in memory follows.
    fn end_install(&mut self, Installing { install, state: image }: Installing) {
        let revision = image.revision();
        let mut state = self.shared.state.write();
        let former = mem::replace(&mut *state, image);
        *self.shared.applied_state() = AppliedState { applied: install.position, members: install.members };
        drop(state);
        // To free a million objects takes a while, and readers need not wait for it.
        drop(former);
        self.shared.hub.cut(revision);
        // What was given to the object database before is not in it.
        if let Some(rewriting) = &mut self.work.rewriting {
            rewriting.number = None;
        }
    }

    pub(super) fn handle_logged(&mut self) {
        let report = self.log.report();
        if let Some(number) = report.persisted {
            self.work.writing = self.work.writing.filter(|(last, _)| *last > number);
            if let Some(installing) = self.work.installing.take_if(|installing| installing.install.number <= number) {
                self.end_install(installing);
            }
            self.give(In::Persisted(number));
        }
        if let Some(done) = report.purged
            && let Some(rewriting) = self.work.rewriting.take_if(|rewriting| rewriting.is_within(done))
        {
            rewriting.replies.into_iter().for_each(|reply| drop(reply.send(Ok(()))));
        }
        if let Some(why) = report.failed {
            self.fail(format!("the log could not be written: {why}; fix the disk and restart"));
        } else if let Some(why) = report.stalled {
            self.work.health = Health::Full;
            let error = WriteError::Unavailable(why);
            self.lose_all(&error);
            self.step_down();
        }
    }

    pub(super) fn handle_flushed(&mut self) {
        match self.flusher.result() {
            None => {}
            // What was flushed before an image came is of no interest any more.
            Some(Ok(Flushed::To(..))) if self.work.installing.is_some() => {}
            Some(Ok(Flushed::To(checkpoint, rewritten))) => {
                // Not if somebody has asked again in between: what was written until then has to go, too.
                let is_done = self.work.rewriting.as_ref().is_some_and(|rewriting| rewriting.is_within(rewritten));
                if is_done { self.log.purge(checkpoint, rewritten) } else { self.log.note(checkpoint) }
            }
            Some(Ok(Flushed::Installed(checkpoint))) => self.handle_installed(checkpoint),
            Some(Err(error)) => {
                self.fail(format!("the object database could not be written: {error}; fix the disk and restart"));
            }
        }
    }

    /// Flushes what is left, unless an image is on its way, which the next start finds or does not.
    pub(super) fn close_database(&mut self) {
        match self.flusher.stop() {
            Some(Ok(Flushed::To(checkpoint, _))) if !self.is_broken() && self.work.installing.is_none() => {
                self.log.note(checkpoint);
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "closed without a final flush; the next start will replay more of the log")
            }
            _ => {}
        }
    }

    /// Takes no more writes, and falls silent, so that the other members go on. Whoever waits is told, and may not
    /// assume that nothing happened.
    fn fail(&mut self, why: String) {
        self.end(Failure { why, is_loss: false });
    }

    fn end(&mut self, failure: Failure) {
        let why = failure.why.clone();
        tracing::error!(%why, "the store no longer accepts writes");
        let error = WriteError::Unavailable(why.clone());
        self.work.health = Health::Broken(why);
        self.failure.send_replace(Some(failure));
        self.lose_all(&error);
        if let Some((id, _)) = self.work.reading {
            self.answer_read(id, &Err(error));
        }
        self.show_role(Role::Follower { leader: None }, self.consensus.term());
    }

    fn lose_all(&mut self, error: &WriteError) {
        let ids: Vec<ProposalId> = self.work.waiting.keys().copied().collect();
        ids.into_iter().for_each(|id| self.answer_error(id, error.clone()));
        for reply in mem::take(&mut self.work.joint) {
            let _ = reply.send(Err(error.clone()));
        }
        for reply in self.work.rewriting.take().into_iter().flat_map(|rewriting| rewriting.replies) {
            let _ = reply.send(Err(error.clone()));
        }
    }

    fn answer_error(&mut self, id: ProposalId, error: WriteError) {
        match self.work.waiting.remove(&id) {
            Some(Waiting::Write(write)) => drop(write.reply.send(Err(error))),
            Some(Waiting::Change(reply)) => drop(reply.send(Err(error))),
            None => {}
        }
    }

    fn answer_read(&mut self, id: ReadId, answer: &Result<Revision, WriteError>) {
        if let Some((_, readers)) = self.work.reading.take_if(|(reading, _)| *reading == id) {
            readers.into_iter().for_each(|reader| drop(reader.send(answer.clone())));
        }
    }
}

fn apply_one(state: &mut State, index: u64, what: What, changes: &mut Vec<Arc<Change>>, answers: &mut Answers) {
    match what {
        What::Own(prepared, reply, room) => {
            let ended = state.apply_prepared(index, prepared, changes);
            answers.writes.push((reply, room, ended));
        }
        What::Foreign(prepared) => {
            let _ = state.apply_prepared(index, prepared, changes);
        }
        What::Change(reply) => {
            state.apply_nothing(index);
            answers.changes.push(reply);
        }
        What::Nothing { .. } | What::Unreadable(_) => state.apply_nothing(index),
    }
}

impl Installing {
    fn checkpoint(&self) -> Checkpoint {
        let Install { position, members, .. } = &self.install;
        let revision = self.state.revision().0;
        let hash = self.state.hash();
        Checkpoint { applied: *position, revision, hash, members: members.clone() }
    }
}
