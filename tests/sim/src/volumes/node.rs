//! Drives the member of a simulated node, with its disk and its guest.

use super::links::Message;
use super::trials::Kind;
use super::{CONTROL, Checked, Cluster, Event, name};
use crate::Bug;
use dhow_replication::{Content, In, Lineage, Member, Out, Point, Seq, Stored};
use dhow_types::{Machine, Time};

/// A volume's content: the unique numbers of its changes, in order.
pub(super) type Changes = Vec<u64>;

#[derive(Default)]
pub(super) struct Node {
    pub(super) member: Option<Member>,
    /// The number of the process.
    pub(super) life: u64,
    pub(super) paused_until: Time,
    wake_at: Option<Time>,
    pub(super) stored: Option<Stored>,
    pub(super) data: Option<Data>,
    pub(super) lineage: Lineage,
    pub(super) lead: Option<Lead>,
    /// Another disk of this node.
    pub(super) image: (Option<Stored>, Lineage, Option<Data>),
    /// The time at which a rollback last took back an epoch that the node had stored.
    pub(super) forgot_at: Option<Time>,
}

#[derive(Clone, Default)]
pub(super) struct Data {
    pub(super) point: Point,
    pub(super) changes: Changes,
    /// The number of changes that survive a power cut.
    pub(super) durable: usize,
    /// True if it is a primary's directory, which has no log.
    pub(super) is_directory: bool,
    pub(super) fault: Option<Content>,
    /// True while no check has found the fault.
    pub(super) is_hidden: bool,
    /// The primary's history to which it last caught up.
    pub(super) source: Option<usize>,
    /// Its changes that were confirmed later, while it was out of sync or unmounted. Other disks must keep those.
    pub(super) bypassed: Vec<u64>,
}

impl Data {
    pub(super) fn foreign() -> Self {
        Self { point: Point::FOREIGN, ..Self::default() }
    }

    pub(super) fn push(&mut self, change: u64) {
        self.changes.push(change);
        self.point.seq += 1;
    }
}

/// The state between `Lead` and `Resign`.
pub(super) struct Lead {
    /// Its index among the histories of all primaries.
    pub(super) history: usize,
    pub(super) resumed_at: Option<Point>,
    pub(super) since: Time,
    is_fenced: bool,
    is_mounted: bool,
}

impl Node {
    pub(super) fn is_in(&self, life: u64) -> bool {
        self.member.is_some() && self.life == life
    }

    pub(super) fn content(&self) -> Content {
        self.data.as_ref().map_or(Content::Missing, |data| data.fault.unwrap_or(Content::Whole))
    }

    /// Returns the state that the driver finds without reading the data.
    fn found(&self) -> Content {
        if self.data.as_ref().is_some_and(|data| data.is_hidden) { Content::Whole } else { self.content() }
    }

    /// Checks the blocks of a copy, and returns whether that has found damage.
    pub(super) fn scrub(&mut self) -> bool {
        self.data.as_mut().is_some_and(|data| !data.is_directory && std::mem::take(&mut data.is_hidden))
    }

    pub(super) fn changes(&self) -> &[u64] {
        self.data.as_ref().map_or(&[], |data| &data.changes)
    }

    pub(super) fn last(&self) -> Seq {
        self.changes().len() as Seq
    }

    pub(super) fn is_covered_by(&self, primary: &Lineage) -> bool {
        self.data.as_ref().is_none_or(|data| primary.covers(data.point, &self.lineage))
    }

    pub(super) fn sync(&mut self) {
        self.data.iter_mut().for_each(|data| data.durable = data.changes.len());
    }
}

impl Cluster {
    pub(super) fn restart(&mut self, index: usize) -> Checked {
        let node = &mut self.nodes[index];
        node.life += 1;
        let is_hidden = self.bug == Bug::UnnoticedWipe && node.stored.is_some() && node.data.is_none();
        if is_hidden {
            node.data = Some(Data::default());
        }
        node.member = Some(Member::new(name(index), node.stored.clone(), node.found()));
        self.wake(index)
    }

    /// Ends the process. Its peers notice later, or never.
    pub(super) fn crash(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.member.take().is_some() {
            (node.lead, node.wake_at) = (None, None);
            self.report.crashes += 1;
            let limit = if self.rng.chance(1, 2) { 500 } else { 9000 };
            let down_ms = self.rng.below(limit);
            self.after(down_ms, Event::Restart(index));
            self.break_links_of(index);
        }
    }

    pub(super) fn wake(&mut self, node: usize) -> Checked {
        let (now, mut out) = (self.now, Vec::new());
        self.nodes[node].wake_at.take_if(|at| *at <= now);
        self.nodes[node].member.iter_mut().for_each(|member| member.wake(now, &mut out));
        self.execute(node, out)
    }

    pub(super) fn feed(&mut self, node: usize, input: In) -> Checked {
        let mut out = Vec::new();
        if let Some(member) = &mut self.nodes[node].member {
            member.handle(self.now, input, &mut out);
        }
        self.execute(node, out)
    }

    fn execute(&mut self, node: usize, actions: Vec<Out>) -> Checked {
        let mut inputs = Vec::new();
        for action in actions {
            if self.is_stormy() && self.rng.chance(1, 400) {
                self.trace.note(self.now, format_args!("n{node} crashes between two actions"));
                self.crash(node);
                return Ok(());
            }
            self.trace.note(self.now, format_args!("  n{node}: {action:?}"));
            let is_forced = self.nodes[node].stored.as_ref().is_some_and(|stored| stored.record.forced);
            let verifies = matches!(action, Out::Lead { .. }) && !is_forced && self.bug != Bug::UnverifiedCopy;
            if verifies && self.nodes[node].scrub() {
                self.crash(node);
                return Ok(());
            }
            inputs.extend(self.act(node, action)?);
        }
        inputs.into_iter().try_for_each(|input| self.feed(node, input))?;
        let Node { member, wake_at, life, .. } = &mut self.nodes[node];
        let due = member.as_ref().and_then(Member::next_wake);
        if let Some(due) = due.filter(|due| wake_at.is_none_or(|at| *due < at)) {
            *wake_at = Some(due);
            let event = Event::Wake { node, life: *life };
            self.after(due.ms_since(self.now), event);
        }
        Ok(())
    }

    /// Carries out one action, and returns the input that reports it, if any.
    fn act(&mut self, index: usize, action: Out) -> Result<Option<In>, String> {
        let node = &mut self.nodes[index];
        match action {
            Out::Store(stored) => node.stored = Some(*stored),
            Out::Request(request) => self.request(index, request),
            Out::Create => {
                node.data.get_or_insert_with(Data::foreign);
                return Ok(Some(In::Created));
            }
            Out::Remove => node.data = None,
            Out::SetAside => {
                node.data = None;
                self.report.set_aside += 1;
            }
            Out::Compare { version, with } => self.compare(index, version, super::index(&with))?,
            Out::Probe if self.bug == Bug::UntestedNetwork => return Ok(Some(In::Reachable)),
            Out::Probe => {
                if self.has_round_trip(index, CONTROL) {
                    self.answer(CONTROL, index, &In::Reachable);
                }
            }
            Out::Object(stream) => self.object(stream),
            Out::Lead { is_proven } => {
                let data = node.data.as_mut().ok_or_else(|| format!("n{index} leads without data"))?;
                let record = &node.stored.as_ref().ok_or("a node leads without a record")?.record;
                let (resumed_at, is_hidden) =
                    (data.is_directory.then_some(data.point), data.is_hidden && !record.forced);
                data.point =
                    Point { run: node.lineage.begin(data.point, record, is_proven, self.rng.next_u64()), seq: 0 };
                let history = self.history.begin(&data.changes);
                (data.is_directory, data.is_hidden, data.source) = (true, is_hidden, Some(history));
                data.fault.take_if(|_| !is_hidden);
                node.lead = Some(Lead { history, resumed_at, since: self.now, is_fenced: true, is_mounted: false });
                node.sync();
                self.report.terms += 1;
                return Ok(Some(In::Idle(node.last())));
            }
            Out::Fence | Out::Unfence => node.lead.iter_mut().for_each(|lead| lead.is_fenced = action == Out::Fence),
            Out::Resign => {
                node.lead = None;
                node.sync();
                node.data.iter_mut().for_each(|data| data.is_directory = false);
            }
            Out::Confirm { epoch, seq } => self.confirm(index, epoch, seq)?,
            Out::Connect { link, to, epoch } => self.connect(index, link, super::index(&to), epoch),
            Out::Flush(link) => self.send_on(index, link, Message::Flush),
            Out::Disconnect(link) => self.disconnect(index, link),
            Out::Borrow { from, epoch } => self.borrow(index, super::index(&from), epoch),
            Out::Lend(stream) => return Ok(self.lend(stream)),
            Out::Accept(stream) => self.accept(stream),
            Out::AcceptBeside(stream) => return Ok(self.accept_beside(stream)),
            Out::Close(stream) => self.close(stream),
            Out::Ack { stream, seq } => self.acknowledge(stream, seq),
        }
        Ok(None)
    }

    fn compare(&mut self, node: usize, version: u64, with: usize) -> Checked {
        let (primary, is_unchecked) = (&self.nodes[with], self.bug == Bug::UncheckedRemoval);
        let serves = primary.lead.as_ref().is_some_and(|lead| !lead.is_fenced) && self.has_round_trip(node, with);
        if serves || is_unchecked {
            let is_covered = is_unchecked || self.nodes[node].is_covered_by(&primary.lineage);
            if is_covered {
                self.check_replacement(node, primary.changes())?;
            }
            self.answer(with, node, &In::Compared { version, is_covered });
        }
        Ok(())
    }

    fn answer(&mut self, from: usize, node: usize, input: &In) {
        let life = self.nodes[node].life;
        self.transmit(from, node, || Event::Input { node, life, input: Box::new(input.clone()) });
    }

    /// Mounts, writes, syncs or unmounts.
    pub(super) fn guest(&mut self, index: usize) -> Checked {
        let pause_ms = 1 + self.rng.below(400);
        self.after(pause_ms, Event::Guest(index));
        let is_full = self.suffers(index, &[Kind::FullDisk]);
        let node = &mut self.nodes[index];
        let (Some(lead), Some(data), Some(member)) = (&mut node.lead, &mut node.data, &node.member) else {
            return Ok(());
        };
        if !lead.is_mounted {
            lead.is_mounted = member.may_mount();
            return if lead.is_mounted { self.feed(index, In::Busy) } else { Ok(()) };
        }
        if self.rng.chance(1, 10) {
            lead.is_mounted = false;
            let last = node.last();
            return self.feed(index, In::Idle(last));
        }
        if lead.is_fenced || is_full {
            return Ok(());
        }
        let change = self.history.append(lead.history, self.now);
        data.push(change);
        self.send_to_copies(index, change);
        if self.rng.chance(1, 2) {
            self.nodes[index].sync();
            let last = self.nodes[index].last();
            self.feed(index, In::Sync(last))?;
        }
        Ok(())
    }
}
