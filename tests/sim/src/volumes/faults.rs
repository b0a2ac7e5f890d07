//! The faults of a run with a replicated volume.

use super::{CONTROL, Checked, Cluster, Event, NODES, index};
use dhow_replication::{Content, In};

/// The longest cut or pause. It is longer than every timeout of a member.
pub(super) const OUTAGE_MS_MAX: u64 = 9000;

/// What a run does beside crashes, pauses and cuts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hazard {
    LostDisks,
    Restores,
    /// Restores, disks that are rolled back or mounted late, and promotions of any copy.
    Repairs,
}

pub(super) const HAZARDS: [Hazard; 3] = [Hazard::LostDisks, Hazard::Restores, Hazard::Repairs];

impl Cluster {
    pub(super) fn fault(&mut self) -> Checked {
        if !self.is_stormy() {
            let damaged: Vec<_> = (0..NODES).filter(|node| self.nodes[*node].scrub()).collect();
            return damaged.into_iter().try_for_each(|node| self.feed(node, In::Degraded(Content::Damaged)));
        }
        let pause_ms = self.rng.below(4000);
        self.after(pause_ms, Event::Fault);
        let node = if self.rng.chance(1, 2) { index(&self.record.primary) } else { self.any_node() };
        let until = self.now.shifted(self.rng.below(OUTAGE_MS_MAX).cast_signed());
        let loses_disks = self.hazard == Hazard::LostDisks;
        let kinds = if self.hazard == Hazard::Repairs { 17 } else { 12 };
        let (kind, other) = (self.rng.below(kinds), self.rng.below(CONTROL as u64 + 1) as usize);
        self.trace.note(self.now, format_args!("  fault {kind} of n{node}"));
        match kind {
            0 => self.crash(node),
            1 => self.cut_power(node),
            2 => (0..NODES).for_each(|node| self.cut_power(node)),
            3 => self.nodes[node].paused_until = until,
            4 => self.cuts.extend((0..=CONTROL).flat_map(|other| [((node, other), until), ((other, node), until)])),
            5 => self.cuts.extend([((node, other), until)]),
            6 => self.cuts.extend([((other, node), until)]),
            7 => self.cuts.extend([((node, CONTROL), until), ((CONTROL, node), until)]),
            8 if loses_disks && self.has_spare(node) => self.wipe(node),
            9 if loses_disks && self.has_spare(node) => return self.damage(node),
            8 | 9 if !loses_disks => self.backup = self.record.clone(),
            10 if !loses_disks => self.restore(other % NODES),
            12 | 13 => (0..NODES).for_each(|node| self.take_image(node)),
            14 | 15 => {
                self.is_forked = true;
                self.roll_back(node);
            }
            16 if self.nodes[node].data.is_some() => self.promote(node),
            _ => {}
        }
        Ok(())
    }

    /// Loses unsynced changes: a copy keeps some of the first, and a primary's directory keeps any of them.
    pub(super) fn cut_power(&mut self, node: usize) {
        self.crash(node);
        let Some(data) = &mut self.nodes[node].data else { return };
        let mut unsynced = data.changes.split_off(data.durable);
        let made = unsynced.len();
        if data.is_directory {
            unsynced.retain(|_| self.rng.chance(1, 2));
            (data.fault, data.source) = (data.fault.or(Some(Content::Suspect)), None);
        } else {
            unsynced.truncate(self.rng.below(unsynced.len() as u64 + 1) as usize);
        }
        data.point.seq -= (made - unsynced.len()) as u64;
        data.changes.extend(unsynced);
        self.nodes[node].sync();
    }

    /// Checks that the loss of this node's disk leaves the confirmed data on another node that is in sync.
    fn has_spare(&self, node: usize) -> bool {
        let is_whole = |other: &usize| self.nodes[*other].content() >= Content::Suspect && self.has_confirmed(*other);
        let in_sync = || self.record.in_sync.iter().map(index);
        in_sync().all(|other| is_whole(&other)) && in_sync().any(|other| other != node)
    }

    pub(super) fn take_image(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.image = (node.stored.clone(), node.lineage.clone(), node.data.clone());
    }

    /// Exchanges a node's disk for its image, which is empty at first. Doing so twice is a late mount.
    pub(super) fn roll_back(&mut self, node: usize) {
        self.crash(node);
        let image = std::mem::take(&mut self.nodes[node].image);
        self.take_image(node);
        let node = &mut self.nodes[node];
        if node.stored.as_ref().zip(image.0.as_ref()).is_some_and(|(own, old)| old.record.epoch < own.record.epoch) {
            node.forgot_at = Some(self.now);
        }
        (node.stored, node.lineage, node.data) = image;
    }

    pub(super) fn wipe(&mut self, node: usize) {
        self.crash(node);
        self.report.wipes += 1;
        self.nodes[node].data = None;
        if self.rng.chance(1, 2) {
            (self.nodes[node].stored, self.nodes[node].lineage) = Default::default();
        }
    }

    /// Corrupts a copy, which its checksums report at once or at its next check.
    fn damage(&mut self, node: usize) -> Checked {
        let Some(data) = self.nodes[node].data.as_mut().filter(|data| !data.is_directory) else { return Ok(()) };
        data.changes.iter_mut().take(1).for_each(|change| *change = u64::MAX);
        data.is_hidden = data.fault.is_none() && self.rng.chance(1, 2);
        (data.fault, data.source) = (Some(Content::Damaged), None);
        self.report.wipes += 1;
        if data.is_hidden { Ok(()) } else { self.feed(node, In::Degraded(Content::Damaged)) }
    }
}
