//! Simulates the control plane: the record, the nodes' requests and watches, a controller and an administrator.

use super::node::Data;
use super::{CONTROL, Checked, Cluster, Event, NODES, index, name};
use crate::Bug;
use dhow_replication::{Content, In, Record, Request};

impl Cluster {
    pub(super) fn request(&mut self, node: usize, request: Request) {
        let (life, generation) = (self.nodes[node].life, self.generation);
        self.transmit(node, CONTROL, || Event::Request { node, life, generation, request: request.clone() });
    }

    /// Sends a message that may be lost, late or repeated.
    pub(super) fn transmit(&mut self, from: usize, to: usize, event: impl Fn() -> Event) {
        let copies = if self.is_stormy() && self.rng.chance(1, 8) { 2 * self.rng.below(2) } else { 1 };
        for _ in 0..if self.cut_ms(from, to) > 0 { 0 } else { copies } {
            let delay_ms = self.delay_ms();
            self.after(delay_ms, event());
        }
    }

    pub(super) fn serve(&mut self, node: usize, life: u64, generation: u64, request: &Request) {
        // A restore ends all connections.
        if generation == self.generation {
            let result = self.record.apply(&name(node), request);
            let accepted = result.is_ok();
            self.store(result.ok());
            let input = In::Answer { record: self.record.clone(), accepted };
            self.transmit(CONTROL, node, || Event::Input { node, life, input: Box::new(input.clone()) });
        }
    }

    pub(super) fn store(&mut self, record: Option<Record>) {
        if let Some(record) = record.filter(|record| *record != self.record) {
            self.trace.note(self.now, format_args!("  stored {record:?}"));
            self.report.failovers += usize::from(record.epoch > self.record.epoch);
            self.report.changes += usize::from(record.in_sync != self.record.in_sync);
            self.record = record;
            (0..NODES).for_each(|node| self.announce(node));
        }
    }

    fn announce(&mut self, node: usize) {
        let (life, record) = (self.nodes[node].life, self.record.clone());
        self.transmit(CONTROL, node, || Event::Input { node, life, input: Box::new(In::Record(record.clone())) });
    }

    pub(super) fn control(&mut self) {
        self.after(250, Event::Controller);
        // Watches start again after an interruption.
        let other = self.any_node();
        self.announce(other);
        if self.is_managed {
            return self.manage();
        }
        let (other, is_stormy) = (name(self.any_node()), self.is_stormy());
        let record = &self.record;
        // Dropping a copy is safe only if the primary has the data, and the controller cannot know of a lost disk.
        let is_intact = record.in_sync.iter().all(|node| self.nodes[index(node)].content() >= Content::Suspect);
        let next = match self.rng.below(40) {
            _ if record.leader().is_none() => record.fail_over(&other).ok(),
            _ if !is_stormy && record.members.len() < record.min_copies => record.add_member(&other).ok(),
            _ if !is_stormy => None,
            0..3 => record.fail_over(&other).ok(),
            3 | 4 => record.add_member(&other).ok(),
            5 if is_intact => record.remove_member(&other).ok(),
            6 | 7 => record.set_successor(Some(&other)).ok(),
            8 => record.set_successor(None).ok(),
            _ => None,
        };
        self.store(next);
    }

    /// Promotes a node, whatever it lacks. If it has nothing, an empty volume is restored there first.
    pub(super) fn promote(&mut self, node: usize) {
        self.is_forked = true;
        if self.nodes[node].data.is_none() {
            self.nodes[node].data = Some(Data::foreign());
        }
        // The driver notices a directory before the record that promotes it.
        let life = self.nodes[node].life;
        self.after(0, Event::Input { node, life, input: Box::new(In::Created) });
        self.store(self.record.force(&name(node)).ok());
    }

    /// Restores the last backup, or one in which the claim had no volume yet.
    pub(super) fn restore(&mut self, primary: usize) {
        self.generation += 1;
        let new = Record::new(name(primary), [name((primary + 1) % NODES)], self.record.min_copies, 0);
        let record = match self.rng.below(4) {
            0 if self.bug == Bug::UnmarkedClaim => new,
            0 => {
                // If the search finds nothing, earlier backups describe another volume.
                self.backup = new.of_restored_claim(self.generation, (0..NODES).map(name));
                self.backup.clone()
            }
            _ => self.backup.clone().in_generation(self.generation),
        };
        self.store(Some(record));
    }

    /// Promotes a node that has all confirmed changes. Only a lost or damaged disk may make that necessary.
    pub(super) fn promote_by_hand(&mut self) -> Checked {
        if self.is_forked {
            let largest = (0..NODES).max_by_key(|node| self.nodes[*node].data.as_ref().map(|data| data.changes.len()));
            self.promote(largest.expect("there are nodes"));
            return Ok(());
        }
        if self.report.wipes == 0 {
            return Err(format!("the volume has not recovered, although no disk was lost: {:?}", self.record));
        }
        let best = (0..NODES).find(|node| self.has_confirmed(*node)).ok_or("confirmed data is on no node")?;
        self.report.outages += 1;
        self.store(self.record.force(&name(best)).ok());
        Ok(())
    }
}
