//! The properties of a replicated volume.

use super::node::Changes;
use super::trials::Kind;
use super::{Checked, Cluster, index};
use dhow_replication::{Content, Seq};
use dhow_types::Time;
use std::collections::BTreeSet;

/// The changes that guests have made and seen confirmed.
#[derive(Default)]
pub(super) struct History {
    /// The content of each primary, from its `Lead` on.
    of_primaries: Vec<Changes>,
    /// The longest content that was confirmed.
    confirmed: Changes,
    /// All changes that were ever confirmed, also those that the volume has continued without.
    ever_confirmed: BTreeSet<u64>,
    /// The time of each change, by its number.
    made_at: Vec<Time>,
}

impl History {
    pub(super) fn begin(&mut self, changes: &[u64]) -> usize {
        self.of_primaries.push(changes.to_vec());
        self.of_primaries.len() - 1
    }

    pub(super) fn append(&mut self, history: usize, now: Time) -> u64 {
        let change = self.made_at.len() as u64;
        self.made_at.push(now);
        self.of_primaries[history].push(change);
        change
    }
}

impl Cluster {
    /// Two epochs never both confirm: all confirmed changes form one sequence, which each later primary has.
    pub(super) fn confirm(&mut self, node: usize, epoch: u64, seq: Seq) -> Checked {
        let changes =
            self.nodes[node].changes().get(..seq as usize).ok_or("a change that was not made is confirmed")?;
        let is_later = |other: usize| {
            let record = self.nodes[other].member.as_ref().and_then(|member| member.record());
            self.nodes[other].lead.is_some() && record.is_some_and(|record| record.epoch > epoch)
        };
        let is_missed =
            (0..self.nodes.len()).any(|other| is_later(other) && !self.nodes[other].changes().starts_with(changes));
        let confirmed = &mut self.history.confirmed;
        if self.is_forked {
            *confirmed = changes.to_vec();
        } else if is_missed || !(changes.starts_with(confirmed) || confirmed.starts_with(changes)) {
            return Err(format!("two epochs both confirm: n{node} confirms {changes:?} in epoch {epoch}"));
        }
        if changes.len() > confirmed.len() {
            self.report.acknowledged += changes.len() - confirmed.len();
            *confirmed = changes.to_vec();
        }
        self.protect(node, epoch, seq);
        Ok(())
    }

    /// Notes which disks must keep the changes that a primary has just confirmed.
    fn protect(&mut self, node: usize, epoch: u64, seq: Seq) {
        let primary = &self.nodes[node];
        let in_sync: Vec<usize> = primary.stored.iter().flat_map(|it| &it.record.in_sync).map(index).collect();
        // A rollback that takes back a failover revives the old primary: an undetected fault in the design notes.
        let has_forgotten = |copy: &usize| self.nodes[*copy].forgot_at > primary.lead.as_ref().map(|lead| lead.since);
        if epoch < self.record.epoch && in_sync.iter().any(has_forgotten) {
            return;
        }
        let changes = primary.changes()[..seq as usize].iter().copied();
        let new: Vec<u64> = changes.filter(|change| self.history.ever_confirmed.insert(*change)).collect();
        for (index, node) in self.nodes.iter_mut().enumerate() {
            for data in node.data.iter_mut().filter(|_| !in_sync.contains(&index)).chain(&mut node.image.2) {
                data.bypassed.extend(new.iter().filter(|change| data.changes.contains(change)));
            }
        }
    }

    /// A node gives up its data only for data that has all of its confirmed changes.
    pub(super) fn check_replacement(&self, node: usize, by: &[u64]) -> Checked {
        let own = self.nodes[node].changes();
        let shared = own.iter().zip(by).take_while(|(own, other)| own == other).count();
        let is_lost = |change: &&u64| self.history.ever_confirmed.contains(change) && !by.contains(change);
        let is_bypassed = |change: &u64| self.nodes[node].data.iter().any(|data| data.bypassed.contains(change));
        let lost = own[shared..].iter().filter(|change| !is_bypassed(change)).find(is_lost);
        lost.map_or(Ok(()), |change| Err(format!("n{node} destroys the confirmed change {change}")))
    }

    pub(super) fn has_confirmed(&self, node: usize) -> bool {
        self.nodes[node].data.is_some() && self.nodes[node].changes().starts_with(&self.history.confirmed)
    }

    /// Confirmed data is on every intact node that could lead, and each copy is a prefix of its primary's history.
    pub(super) fn check_copies(&self) -> Checked {
        for (index, node) in self.nodes.iter().enumerate() {
            let source = node.data.as_ref().and_then(|data| data.source);
            if source.is_some_and(|source| !self.history.of_primaries[source].starts_with(node.changes())) {
                return Err(format!("the copy on n{index} is not a prefix of the primary's history"));
            }
        }
        let candidates =
            self.record.in_sync.iter().filter(|_| self.record.restore.is_none() && !self.is_forked).map(index);
        let mut intact = candidates
            .filter(|node| self.nodes[*node].content() == Content::Whole && !self.suffers(*node, &[Kind::RollBack]));
        match intact.find(|node| !self.has_confirmed(*node)) {
            Some(node) => Err(format!("confirmed data is missing on n{node}, which is in sync")),
            None => Ok(()),
        }
    }

    /// Checks that all members are in sync, and that a change made after the faults has been confirmed.
    pub(super) fn has_recovered(&self) -> bool {
        let last = self.history.confirmed.last().and_then(|change| self.history.made_at.get(*change as usize));
        last.is_some_and(|at| *at > self.fresh_from)
            && self.record.restore.is_none()
            && self.record.in_sync == self.record.members
            && self.record.members.iter().all(|node| self.has_confirmed(index(node)))
    }
}
