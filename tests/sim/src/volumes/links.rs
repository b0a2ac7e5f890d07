//! Simulates the connections from a primary to its copies. Each keeps its messages in order, and may break.

use super::node::{Changes, Data};
use super::trials::Kind;
use super::{Checked, Cluster, Event, name};
use crate::Bug;
use dhow_replication::{Content, In, Lineage, LinkId, Point, Seq, StreamId};
use std::collections::VecDeque;

#[derive(Clone, Copy, Debug)]
pub(super) enum Direction {
    ToCopy,
    ToPrimary,
}

pub(super) enum Message {
    Hello { epoch: u64 },
    Ask { epoch: u64 },
    Consent { epoch: u64 },
    Manifest,
    Offer(Lineage),
    Objection,
    CatchUp { history: Option<usize>, changes: Changes, point: Point, is_damaged: bool },
    Change(u64),
    Flush,
    Ack(Seq),
    Closed,
}

/// A connection. Its index is its [`StreamId`].
pub(super) struct Link {
    id: LinkId,
    primary: End,
    copy: End,
    /// True if the primary has sent its state, and now sends each change.
    is_sending: bool,
    /// Set if a copy is at the primary's end, and lends its data to the primary of this epoch.
    lent_in: Option<u64>,
    /// True if the receiver sets its data aside when the catch-up is complete.
    is_beside: bool,
    queues: [VecDeque<Message>; 2],
}

struct End {
    node: usize,
    is_open: bool,
}

impl Link {
    pub(super) fn receiver(&self, direction: Direction) -> usize {
        match direction {
            Direction::ToCopy => self.copy.node,
            Direction::ToPrimary => self.primary.node,
        }
    }
}

impl Cluster {
    pub(super) fn connect(&mut self, node: usize, id: LinkId, to: usize, epoch: u64) {
        let (primary, copy) = (End { node, is_open: true }, End { node: to, is_open: false });
        self.links.push(Link {
            id,
            primary,
            copy,
            is_sending: false,
            lent_in: None,
            is_beside: false,
            queues: Default::default(),
        });
        self.send(self.links.len() - 1, Direction::ToCopy, Message::Hello { epoch });
        self.send(self.links.len() - 1, Direction::ToCopy, Message::Offer(self.nodes[node].lineage.clone()));
    }

    pub(super) fn borrow(&mut self, node: usize, from: usize, epoch: u64) {
        let (primary, copy) = (End { node: from, is_open: false }, End { node, is_open: true });
        let (id, lent_in) = (LinkId(0), Some(epoch));
        self.links.push(Link {
            id,
            primary,
            copy,
            is_sending: false,
            lent_in,
            is_beside: false,
            queues: Default::default(),
        });
        self.send(self.links.len() - 1, Direction::ToPrimary, Message::Ask { epoch });
    }

    /// Sends a copy's data. Returns the input that reports damage instead.
    pub(super) fn lend(&mut self, StreamId(link): StreamId) -> Option<In> {
        let link = link as usize;
        let (at, epoch) = (self.links[link].primary.node, self.links[link].lent_in?);
        self.send(link, Direction::ToCopy, Message::Consent { epoch });
        if self.bug != Bug::UnverifiedCopy && self.nodes[at].scrub() {
            self.send(link, Direction::ToCopy, Message::Closed);
            return Some(In::Degraded(Content::Damaged));
        }
        let node = &mut self.nodes[at];
        node.sync();
        let (Data { changes, point, source, is_hidden, .. }, record) =
            (node.data.clone()?, &node.stored.as_ref()?.record);
        let lineage = node.lineage.clone().ending_at(point, record);
        self.send(link, Direction::ToCopy, Message::Offer(lineage));
        self.send(link, Direction::ToCopy, Message::CatchUp { history: source, changes, point, is_damaged: is_hidden });
        None
    }

    fn open_links_of(&self, node: usize) -> Vec<usize> {
        let is_open = |link: &Link| link.primary.node == node && link.primary.is_open;
        (0..self.links.len()).filter(|index| is_open(&self.links[*index])).collect()
    }

    fn find(&self, node: usize, id: LinkId) -> Option<usize> {
        self.open_links_of(node).into_iter().find(|link| self.links[*link].id == id)
    }

    pub(super) fn send_on(&mut self, node: usize, id: LinkId, message: Message) {
        if let Some(link) = self.find(node, id) {
            self.send(link, Direction::ToCopy, message);
        }
    }

    pub(super) fn send_to_copies(&mut self, node: usize, change: u64) {
        for link in self.open_links_of(node) {
            if self.links[link].is_sending && !(self.bug == Bug::SkippedVolumeChange && self.rng.chance(1, 50)) {
                self.send(link, Direction::ToCopy, Message::Change(change));
            }
        }
    }

    /// Closes the primary's end. Messages that are on their way still arrive.
    pub(super) fn disconnect(&mut self, node: usize, id: LinkId) {
        if let Some(link) = self.find(node, id) {
            self.links[link].primary.is_open = false;
        }
    }

    pub(super) fn accept(&mut self, StreamId(link): StreamId) {
        self.send(link as usize, Direction::ToPrimary, Message::Manifest);
    }

    /// Returns the input that reports damage to the data that is to be kept.
    pub(super) fn accept_beside(&mut self, stream: StreamId) -> Option<In> {
        let link = &mut self.links[stream.0 as usize];
        let node = &mut self.nodes[link.copy.node];
        link.is_beside = true;
        if node.scrub() {
            return Some(In::Degraded(Content::Damaged));
        }
        self.accept(stream);
        None
    }

    pub(super) fn object(&mut self, StreamId(link): StreamId) {
        self.send(link as usize, Direction::ToPrimary, Message::Objection);
    }

    pub(super) fn close(&mut self, StreamId(link): StreamId) {
        let link = link as usize;
        if self.bug != Bug::UnfencedStream || !self.links[link].is_sending {
            self.links[link].copy.is_open = false;
            self.send(link, Direction::ToPrimary, Message::Closed);
        }
    }

    pub(super) fn acknowledge(&mut self, StreamId(link): StreamId, seq: Seq) {
        self.send(link as usize, Direction::ToPrimary, Message::Ack(seq));
    }

    /// Closes the ends of a process that has ended.
    pub(super) fn break_links_of(&mut self, node: usize) {
        for link in 0..self.links.len() {
            let Link { primary, copy, .. } = &mut self.links[link];
            primary.is_open &= primary.node != node;
            if copy.node == node && std::mem::take(&mut copy.is_open) {
                self.send(link, Direction::ToPrimary, Message::Closed);
            }
        }
    }

    fn send(&mut self, link: usize, direction: Direction, message: Message) {
        self.links[link].queues[direction as usize].push_back(message);
        let delay_ms = self.delay_ms();
        self.after(delay_ms, Event::Deliver { link, direction });
    }

    /// Delivers the oldest message of one direction, or holds it during a cut.
    pub(super) fn deliver(&mut self, index: usize, direction: Direction) -> Checked {
        let Link { primary, copy, .. } = &self.links[index];
        let held_ms = match direction {
            Direction::ToCopy => self.udp_cut_ms(primary.node, copy.node),
            Direction::ToPrimary => self.udp_cut_ms(copy.node, primary.node),
        };
        if held_ms > 0 {
            self.after(held_ms, Event::Deliver { link: index, direction });
            return Ok(());
        }
        let message = self.links[index].queues[direction as usize].pop_front().expect("each message has an event");
        match direction {
            Direction::ToCopy => self.at_copy(index, message),
            Direction::ToPrimary => self.at_primary(index, &message),
        }
    }

    fn at_primary(&mut self, index: usize, message: &Message) -> Checked {
        let link = &mut self.links[index];
        let (id, node) = (link.id, link.primary.node);
        if let Message::Ask { epoch } = *message {
            let asked = In::Asked { stream: StreamId(index as u64), from: name(link.copy.node), epoch };
            return if self.bug == Bug::NoLending { Ok(()) } else { self.feed(node, asked) };
        }
        let Some(lead) = self.nodes[node].lead.as_ref().filter(|_| link.primary.is_open) else { return Ok(()) };
        match message {
            Message::Manifest => {
                let Data { changes, point, is_hidden, .. } =
                    self.nodes[node].data.clone().ok_or("a primary has no data")?;
                let copy = self.nodes[link.copy.node].data.as_ref().map(|data| data.point);
                let is_level = copy.is_some() && (copy == Some(point) || (point.seq == 0 && copy == lead.resumed_at));
                if is_hidden && is_level && self.bug != Bug::UncheckedPrimary {
                    self.nodes[node]
                        .data
                        .iter_mut()
                        .for_each(|data| (data.point, data.is_hidden) = (Point::FOREIGN, false));
                    return self.feed(node, In::Degraded(Content::Suspect));
                }
                link.is_sending = true;
                let state = Message::CatchUp { history: Some(lead.history), changes, point, is_damaged: is_hidden };
                self.send(index, Direction::ToCopy, state);
                Ok(())
            }
            Message::Ack(seq) => self.feed(node, In::Acked { link: id, seq: *seq }),
            _ => {
                link.primary.is_open = false;
                self.feed(
                    node,
                    if matches!(message, Message::Objection) { In::Objected(id) } else { In::LinkClosed(id) },
                )
            }
        }
    }

    fn at_copy(&mut self, index: usize, message: Message) -> Checked {
        let (link, stream) = (&self.links[index], StreamId(index as u64));
        let (at, from) = (link.copy.node, name(link.primary.node));
        if self.suffers(at, &[Kind::FullDisk, Kind::FailingDisk]) {
            self.close(stream);
            return Ok(());
        }
        if let (Message::CatchUp { changes, is_damaged, .. }, true) = (&message, link.copy.is_open) {
            if *is_damaged {
                return Err(format!("damaged data spreads from {from} to n{at}"));
            }
            if link.is_beside {
                self.report.set_aside += 1;
            } else {
                self.check_replacement(at, changes)?;
            }
        }
        let node = &mut self.nodes[at];
        match message {
            Message::Hello { epoch } if node.member.is_some() => {
                self.links[index].copy.is_open = true;
                return self.feed(at, In::Hello { stream, from, epoch });
            }
            Message::Hello { .. } => {
                self.close(stream);
                return Ok(());
            }
            _ if !link.copy.is_open => return Ok(()),
            Message::Consent { epoch } => return self.feed(at, In::Lent { stream, from, epoch }),
            Message::Closed => return self.feed(at, In::StreamClosed(stream)),
            Message::Offer(lineage)
                if link.is_beside || node.is_covered_by(&lineage) || self.bug == Bug::UncomparedCatchUp =>
            {
                node.lineage.follow(node.data.as_ref().map(|data| data.point), &lineage);
                return Ok(());
            }
            Message::Offer(_) => return self.feed(at, In::Uncovered { stream, can_fail_over: true }),
            Message::CatchUp { history, changes, point, .. } => {
                node.data = Some(Data { changes, point, source: history, ..Data::default() });
                node.sync();
                self.report.images += 1;
            }
            // The planted bug also acknowledges for a stream that its member has closed.
            _ if self.bug == Bug::UnfencedStream && node.lead.is_some() => {
                self.acknowledge(stream, self.nodes[self.links[index].primary.node].last());
                return Ok(());
            }
            Message::Change(change) => {
                node.data.iter_mut().for_each(|data| data.push(change));
                return Ok(());
            }
            _ if self.bug == Bug::UnsyncedCopy => {}
            _ => node.sync(),
        }
        let seq = self.nodes[at].last();
        self.feed(at, In::Durable { stream, seq })
    }
}
