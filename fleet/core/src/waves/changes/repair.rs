//! The end of a change's failures. A failure stays for as long as its node is broken, or it protects other nodes.

use super::{Device, ENGAGED_POLL_MS, Round};
use crate::waves::config::Change;
use crate::waves::record::UNTIMED;
use crate::waves::{Phase, Progress, Record, Status};

impl Round<'_> {
    /// Remembers a deleted node with unproven settings for a pause, because its replacement gets the same ones.
    pub(super) fn keep_absent(&mut self, stored: &Status) {
        for (node, device) in stored.devices.iter().filter(|(_, device)| device.unproven.is_some()) {
            let since = device.absent.map_or(self.now, |since| since.min(self.now));
            let end = since + self.fleet.release.settings.pause_ms;
            if self.now < end && !self.status.devices.contains_key(node) {
                let device = Device { offer: None, unproven: Some(UNTIMED), absent: Some(since), ..device.clone() };
                self.status.devices.insert(node.clone(), device);
                self.wake = self.wake.into_iter().chain([end]).min();
            }
        }
    }

    /// Forgets the failures of repaired nodes, unless some node has yet to get the change.
    pub(super) fn forget_repaired(&self, number: u64, change: &Change, record: &mut Record) {
        let mut members = self.fleet.release.members.iter();
        if !record.failures.is_empty() && members.all(|member| self.lacking(member.name, change).is_empty()) {
            record.failures.retain(|node, _| !self.is_repaired(number, node));
        }
    }

    /// Makes each failed node prove its settings again, and asks for a decision when it may have done so.
    pub(super) fn watch_failed(&mut self, number: u64, stored: &Record, status: &mut Status) {
        let failures = &status.record.failures;
        for node in failures.keys() {
            if !stored.failures.contains_key(node) {
                self.status.devices.entry(node.clone()).or_default().unproven = Some(UNTIMED);
            }
            let since = self.status.devices.get(node).and_then(|device| device.unproven).filter(|it| *it != UNTIMED);
            let end = since.map(|since| since + self.fleet.release.settings.pause_ms);
            let wake = end.map(|end| end.max(self.now + ENGAGED_POLL_MS));
            self.wake = self.wake.into_iter().chain(wake).min();
        }
        if status.phase == Phase::Halted && failures.keys().all(|node| self.is_repaired(number, node)) {
            status.message += "; that is repaired, but the edits for other nodes wait for a resume or an undo";
        }
    }

    /// Returns whether a node has other settings, or has worked or been gone for a pause since its failure.
    fn is_repaired(&self, number: u64, node: &str) -> bool {
        let members = self.fleet.release.members;
        let Some(id) = members.iter().position(|member| member.name == node) else { return !self.is_unproven(node) };
        let device = self.status.devices.get(node);
        let is_suspect = device.and_then(|device| device.suspect(&self.fleet.seen[id])) == Some(number);
        let is_healthy = members[id].is_online && (self.fleet.judge)(id, &Record::default()) == Progress::Updated;
        (!is_suspect && !self.still_edits(number, node)) || (is_healthy && !self.is_unproven(node))
    }
}
