//! One node's part in the replication of one volume: its view of the record, its role, and its requests.

use std::collections::BTreeSet;

use dhow_types::{Machine, NodeName, Time};

use crate::borrower::Borrower;
use crate::primary::Primary;
use crate::{Content, DIVERGED, In, LinkId, Out, Record, Request, Seq, Stored, StreamId};

/// The delay before a request is repeated.
pub const RETRY_MS: i64 = 1000;
/// The delay before a node that is no longer a member asks the primary again whether its data is still needed.
const COMPARE_MS: i64 = 5000;

/// The state machine of one volume on one node.
#[derive(Debug)]
pub struct Member {
    node: NodeName,
    /// The state of the data while nothing is stored.
    found: Content,
    state: Option<Stored>,
    /// The last value of [`Out::Store`].
    stored: Option<Stored>,
    role: Role,
    /// A request that must succeed before the cluster's record can be trusted: `Enter` or `Recall`.
    greeting: Option<Request>,
    /// The request that is still needed, and the time to repeat it.
    pending: Option<(Request, Time)>,
    /// The generation of the latest restore that this process has seen. Records from before it are ignored.
    restored: u64,
    /// True if the node was in sync in a record that a restore has missed.
    is_diverged: bool,
    /// The number of links that earlier primaries of this process have opened.
    links: u64,
    /// True if a primary has brought the data level during this process, so that it is not from an older disk.
    is_proven: bool,
    /// True if the data has been found older than the record or a copy says.
    is_rolled_back: bool,
    /// True if the node is no member and has given up its data.
    is_released: bool,
    /// The time of the next [`Out::Compare`].
    compare_at: Option<Time>,
    /// The generation and epoch of the last [`Out::Lead`].
    lead_term: (u64, u64),
    borrower: Borrower,
    /// True if the data is that of a copy, which may have fewer unconfirmed changes than another.
    is_borrowed: bool,
    /// The epoch in which a stream did not cover the node's data, until the data is replaced or leads.
    uncovered_in: Option<u64>,
}

#[derive(Debug)]
enum Role {
    None,
    Creating,
    Primary(Box<Primary>),
    Copy { stream: StreamId, epoch: u64, from: NodeName },
    Borrowing { stream: StreamId, epoch: u64, from: NodeName },
}

impl Member {
    /// Starts from the stored state, if any, and the data that the driver has `found`. The member acts from its first
    /// input or [`wake`](Machine::wake), also without a control plane.
    pub fn new(node: NodeName, stored: Option<Stored>, found: Content) -> Self {
        let state = stored.clone().map(|stored| Stored { content: stored.content.min(found), ..stored });
        let role = Role::None;
        let is_member = stored.as_ref().is_some_and(|stored| stored.record.members.contains(&node));
        let is_released = found == Content::Missing && !is_member;
        Self {
            node,
            found,
            state,
            stored,
            role,
            greeting: None,
            pending: None,
            restored: 0,
            is_diverged: false,
            links: 0,
            is_proven: false,
            is_rolled_back: false,
            is_released,
            compare_at: None,
            lead_term: (0, 0),
            borrower: Borrower::new(found == Content::Suspect),
            is_borrowed: false,
            uncovered_in: None,
        }
    }

    /// Returns the record on which the member acts.
    pub fn record(&self) -> Option<&Record> {
        self.state.as_ref().map(|state| &state.record)
    }

    /// Returns the state of the node's data.
    pub fn content(&self) -> Content {
        self.state.as_ref().map_or(self.found, |state| state.content)
    }

    /// Returns the fault that the node must report. A [`DIVERGED`] node keeps its data and takes no role, until an
    /// administrator promotes a copy.
    pub fn fault(&self) -> Option<&'static str> {
        match &self.role {
            _ if self.is_diverged => Some(DIVERGED),
            Role::Primary(primary) => primary.is_cut_off().then_some("it cannot reach other nodes over UDP"),
            _ => self
                .is_rolled_back
                .then_some("its disk has older data than it should; was it restored or mounted late?"),
        }
    }

    /// Tells whether another Pod may mount the volume. The driver then sends [`In::Busy`] before any other input.
    pub fn may_mount(&self) -> bool {
        match (&self.role, self.record()) {
            (Role::Primary(primary), Some(record)) => primary.may_mount(record),
            _ => false,
        }
    }

    /// Returns the nodes in sync that this node, as the primary, no longer hears. Syncs wait for them.
    pub fn silent(&self) -> BTreeSet<NodeName> {
        match (&self.role, self.record()) {
            (Role::Primary(primary), Some(record)) => primary.silent(record),
            _ => BTreeSet::new(),
        }
    }

    /// Takes in a record. `is_fresh` if it was the cluster's at some time after this process started.
    fn observe(&mut self, record: Record, is_fresh: bool) {
        if let Some(restore) = &record.restore {
            self.restored = self.restored.max(restore.generation);
            // Until the search ends, the node goes on with its own record, as it does without a control plane.
            let known = self.state.as_ref();
            if known.is_none_or(|known| known.record.generation < restore.generation) {
                self.greeting = restore.awaited.contains(&self.node).then(|| Request::Recall {
                    record: known.map(|known| Box::new(known.record.clone())),
                    asked: known.map(|known| known.asked.clone()).unwrap_or_default(),
                });
            }
            return;
        }
        // A late message must not supersede the record that the node has offered to the search.
        if record.generation < self.restored {
            return;
        }
        let is_member = record.members.contains(&self.node);
        let content = match &self.state {
            // The node may have promised a later epoch before it lost its disk.
            None if !is_fresh || !is_member => return self.greeting = is_member.then_some(Request::Enter),
            None => self.found,
            Some(state) if !record.is_newer_than(&state.record) => return,
            Some(Stored { record: own, content, .. })
                if record.has_missed(own)
                    && own.created
                    && own.in_sync.contains(&self.node)
                    && *content > Content::Missing =>
            {
                return (self.greeting, self.is_diverged) = (None, true);
            }
            Some(Stored { record: own, content, .. })
                if record.in_sync.contains(&self.node) && record.stored_epochs.get(&self.node) > Some(&own.epoch) =>
            {
                self.is_rolled_back = true;
                Content::Damaged.min(*content)
            }
            Some(state) => state.content,
        };
        self.is_proven &= self.record().is_some_and(|own| own.generation == record.generation);
        self.state = Some(Stored { record, asked: BTreeSet::new(), content });
        (self.greeting, self.is_diverged) = (None, false);
    }

    fn hello(&mut self, stream: StreamId, from: NodeName, epoch: u64, out: &mut Vec<Out>) {
        if !self.record().is_some_and(|record| self.follows(record, &from, epoch)) {
            return out.push(Out::Close(stream));
        }
        self.end_role(out);
        self.role = Role::Copy { stream, epoch, from };
        out.push(self.accept(stream, epoch));
    }

    fn accept(&self, stream: StreamId, epoch: u64) -> Out {
        if self.uncovered_in == Some(epoch) { Out::AcceptBeside(stream) } else { Out::Accept(stream) }
    }

    fn lend(&mut self, stream: StreamId, to: &NodeName, epoch: u64, out: &mut Vec<Out>) {
        // The primary's record says whether this node is in sync. Its own may be older.
        if self.content() != Content::Whole || !self.record().is_some_and(|record| self.follows(record, to, epoch)) {
            return out.push(Out::Close(stream));
        }
        self.end_role(out);
        out.push(Out::Lend(stream));
    }

    /// Tells whether this node is a primary without usable data. One that was rolled back has an old record too.
    fn needs_data(&self) -> bool {
        let is_unusable = |state: &Stored| state.record.leader() == Some(&self.node) && !is_usable(state);
        let has_copies = self.record().is_some_and(|record| record.in_sync.len() > 1);
        self.state.as_ref().is_some_and(is_unusable) && has_copies && !self.is_diverged && !self.is_rolled_back
    }

    fn may_borrow(&self, from: &NodeName, epoch: u64) -> bool {
        self.needs_data() && self.record().is_some_and(|record| record.epoch == epoch && record.in_sync.contains(from))
    }

    fn objected(&mut self, now: Time, link: LinkId, out: &mut Vec<Out>) {
        let (Role::Primary(primary), Some(state)) = (&mut self.role, &self.state) else { return };
        let Some(copy) = primary.in_sync_at(link, &state.record).cloned() else {
            return primary.handle(now, &In::Objected(link));
        };
        self.is_rolled_back = !self.is_borrowed;
        self.degrade(Content::Suspect, out);
        self.borrower.ahead = Some(copy);
    }

    fn follows(&self, record: &Record, from: &NodeName, epoch: u64) -> bool {
        !self.is_diverged
            && record.epoch == epoch
            && record.leader() == Some(from)
            && *from != self.node
            && record.members.contains(&self.node)
    }

    fn durable(&mut self, stream: StreamId, seq: Seq, out: &mut Vec<Out>) {
        if self.borrows(stream) {
            self.set_content(Content::Whole);
            (self.is_borrowed, self.uncovered_in) = (true, None);
        } else if self.receives(stream) {
            (self.is_borrowed, self.uncovered_in) = (false, None);
            self.set_content(Content::Whole);
            (self.is_proven, self.is_rolled_back) = (true, false);
            out.push(Out::Ack { stream, seq });
        }
    }

    fn receives(&self, stream: StreamId) -> bool {
        matches!(self.role, Role::Copy { stream: current, .. } if current == stream)
    }

    fn borrows(&self, stream: StreamId) -> bool {
        matches!(self.role, Role::Borrowing { stream: current, .. } if current == stream)
    }

    /// Keeps data that a stream lacks. A node in sync has all confirmed data, so it is the primary that gives way. Any
    /// other data stays usable until the next stream has caught up beside it, because the sender may be lost first.
    fn keep_data(&mut self, now: Time, stream: StreamId, can_fail_over: bool, out: &mut Vec<Out>) {
        if !(can_fail_over && self.record().is_some_and(|record| record.in_sync.contains(&self.node))) {
            (self.is_proven, self.uncovered_in) = (false, self.record().map(|record| record.epoch));
            self.borrower.ask_again(now);
        } else if self.content() == Content::Whole {
            out.push(Out::Object(stream));
        }
        self.end_role(out);
    }

    /// Has a node that is no longer a member compare its data with the primary's, until that succeeds.
    fn offer_release(&mut self, now: Time, out: &mut Vec<Out>) {
        let Some(Stored { record, .. }) = &self.state else { return };
        let is_member = record.members.contains(&self.node);
        self.is_released &= !is_member;
        match record.leader().filter(|_| !is_member && !self.is_released) {
            None => self.compare_at = None,
            Some(_) if self.compare_at > Some(now) => {}
            Some(leader) => {
                self.compare_at = Some(now.shifted(COMPARE_MS));
                out.push(Out::Compare { version: record.version, with: leader.clone() });
            }
        }
    }

    fn degrade(&mut self, content: Content, out: &mut Vec<Out>) {
        self.set_content(self.content().min(content));
        (self.is_proven, self.borrower) = (false, Borrower::default());
        self.end_role(out);
    }

    fn set_content(&mut self, content: Content) {
        *self.state.as_mut().map_or(&mut self.found, |state| &mut state.content) = content;
    }

    fn end_role(&mut self, out: &mut Vec<Out>) {
        match std::mem::replace(&mut self.role, Role::None) {
            Role::None | Role::Creating => {}
            Role::Primary(primary) => self.links = primary.resign(out),
            Role::Copy { stream, .. } | Role::Borrowing { stream, .. } => out.push(Out::Close(stream)),
        }
    }

    /// Takes the role that the record and the data allow.
    fn choose_role(&mut self, now: Time, out: &mut Vec<Out>) {
        let Some(state) = &self.state else { return };
        let record = &state.record;
        let is_leader = record.leader() == Some(&self.node) && !self.is_diverged;
        let leads = is_leader && is_usable(state);
        let creates = is_leader && !record.created && state.content == Content::Missing;
        let is_proven = self.is_proven && !record.forced;
        let term = (record.generation, record.epoch);
        let stays = match &self.role {
            Role::None => false,
            Role::Creating => creates,
            // A primary that is promoted may have been replaced without noticing, so it begins a run that is not proven.
            Role::Primary(_) => leads && (!record.forced || self.lead_term == term),
            Role::Copy { epoch, from, .. } => self.follows(record, from, *epoch),
            Role::Borrowing { epoch, from, .. } => self.may_borrow(from, *epoch),
        };
        if stays {
            return;
        }
        let primary = leads.then(|| Primary::new(self.node.clone(), record, is_proven, self.links, now));
        self.end_role(out);
        if let Some(primary) = primary {
            self.set_content(Content::Whole);
            self.role = Role::Primary(Box::new(primary));
            (self.is_rolled_back, self.lead_term, self.uncovered_in) = (false, term, None);
            out.push(Out::Lead { is_proven });
        } else if creates {
            self.role = Role::Creating;
            out.push(Out::Create);
        }
    }

    /// Derives all actions from the current state. `out[start..]` are those of the current input.
    fn act(&mut self, now: Time, start: usize, out: &mut Vec<Out>) {
        self.choose_role(now, out);
        self.offer_release(now, out);
        match (&self.role, &self.state) {
            (_, None) => {}
            _ if !self.needs_data() => self.borrower = Borrower::default(),
            (Role::None, Some(state)) => self.borrower.ask(now, &state.record, out),
            _ => {}
        }
        let is_patient = self.borrower.is_patient(now);
        let wanted = match (&mut self.role, &self.state) {
            (Role::Primary(primary), Some(state)) => primary.act(now, state, out),
            _ if self.is_diverged || is_patient => None,
            (_, Some(state)) if state.record.in_sync.contains(&self.node) && state.record.created => {
                // Suspect data is the best there is, unless an unanswered request has put another node in sync.
                let is_last = state.content == Content::Suspect && state.record.in_sync.len() == 1;
                let request = if is_last { Request::Enter } else { Request::Leave { version: state.record.version } };
                (!is_usable(state)).then_some(request)
            }
            _ => None,
        };
        let wanted = self.greeting.clone().or(wanted);
        self.pending.take_if(|(request, repeat)| wanted.as_ref() != Some(request) || *repeat <= now);
        if let Some(request) = wanted.filter(|_| self.pending.is_none()) {
            if let (Request::SetInSync { nodes, .. }, Some(state)) = (&request, &mut self.state) {
                state.asked.extend(nodes.difference(&state.record.in_sync).cloned());
            }
            self.pending = Some((request.clone(), now.shifted(RETRY_MS)));
            out.push(Out::Request(request));
        }
        if self.state != self.stored {
            self.stored.clone_from(&self.state);
            out.splice(start..start, self.state.clone().map(Box::new).map(Out::Store));
        }
    }
}

/// Tells whether a node in sync may lead with its data.
fn is_usable(Stored { record, asked, content }: &Stored) -> bool {
    match content {
        Content::Missing => false,
        Content::Damaged => record.forced,
        Content::Suspect => record.in_sync.len() == 1 && asked.is_empty(),
        Content::Whole => true,
    }
}

impl Machine for Member {
    type In = In;
    type Out = Out;

    fn handle(&mut self, now: Time, input: In, out: &mut Vec<Out>) {
        let start = out.len();
        match input {
            In::Record(record) => self.observe(record, false),
            In::Answer { record, accepted } => {
                let confirms = record.restore.is_none() && self.record().is_none_or(|own| !own.is_newer_than(&record));
                self.observe(record, accepted);
                self.choose_role(now, out);
                if let (Role::Primary(primary), true) = (&mut self.role, confirms) {
                    primary.control_answered(now);
                }
            }
            In::Degraded(content) => self.degrade(content, out),
            In::Created if self.content() == Content::Missing => {
                // A directory that appears later is of unknown age.
                let is_new = matches!(self.role, Role::Creating);
                self.set_content(if is_new { Content::Whole } else { Content::Suspect });
            }
            In::Hello { stream, from, epoch } => {
                self.choose_role(now, out);
                self.hello(stream, from, epoch, out);
            }
            In::Durable { stream, seq } => self.durable(stream, seq, out),
            In::Uncovered { stream, can_fail_over } if self.receives(stream) || self.borrows(stream) => {
                self.keep_data(now, stream, can_fail_over && self.receives(stream), out);
            }
            In::Asked { stream, from, epoch } => self.lend(stream, &from, epoch, out),
            In::Lent { stream, from, epoch } if matches!(self.role, Role::None) && self.may_borrow(&from, epoch) => {
                self.role = Role::Borrowing { stream, epoch, from };
                self.borrower.begin(now);
                out.push(self.accept(stream, epoch));
            }
            In::Lent { stream, .. } => out.push(Out::Close(stream)),
            In::StreamClosed(stream) if self.borrows(stream) => {
                self.end_role(out);
                self.borrower.fail(now);
            }
            In::Compared { version, is_covered }
                if self.compare_at.is_some() && self.record().is_some_and(|record| record.version == version) =>
            {
                self.degrade(Content::Missing, out);
                (self.is_released, self.is_rolled_back) = (true, false);
                out.push(if is_covered { Out::Remove } else { Out::SetAside });
            }
            In::Objected(link) => self.objected(now, link, out),
            input => {
                if let Role::Primary(primary) = &mut self.role {
                    primary.handle(now, &input);
                }
            }
        }
        self.act(now, start, out);
    }

    fn next_wake(&self) -> Option<Time> {
        let primary = match &self.role {
            Role::Primary(primary) => primary.next_wake(),
            _ => None,
        };
        let repeat = self.pending.as_ref().map(|(_, repeat)| *repeat);
        [primary, repeat, self.compare_at, self.borrower.next_wake()].into_iter().flatten().min()
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Out>) {
        self.act(now, out.len(), out);
    }
}
