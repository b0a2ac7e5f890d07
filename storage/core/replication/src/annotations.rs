//! The annotations of a PersistentVolume beside its record: the reports of nodes, and the requests of administrators.

use std::collections::BTreeMap;

use dhow_types::NodeName;
use serde::{Deserialize, Serialize};

use crate::{Record, Report};

/// The annotation that holds a volume's [`Reports`].
pub const REPORTS_ANNOTATION: &str = "dhow.dev/replication-reports";
/// The annotation that names the node to move a volume to. It is removed when the move is complete.
pub const MOVE_ANNOTATION: &str = "dhow.dev/move-to";
/// The annotation that names the node whose stale copy is to lead. It is removed when it has been handled.
pub const PROMOTE_ANNOTATION: &str = "dhow.dev/promote-copy";
/// The annotation with the cluster's generation, which a restore sets on each local volume without a record and on each
/// claim without a volume. Either may have got one after the backup, which the nodes still know.
pub const RESTORED_ANNOTATION: &str = "dhow.dev/restored-generation";
/// The fault of a node that a restored record has missed. Its copy is kept until an administrator promotes one.
pub const DIVERGED: &str = "it has newer data than the restored cluster knows of";
/// The fault of a node whose copy is intact, and works again as soon as the disk has room.
pub const DISK_FULL: &str = "its disk is full";
/// Maximum characters of an error message in a report. The rest is dropped.
const MESSAGE_CHARS_MAX: usize = 256;

/// The reason why a copy is not promoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromotionError {
    #[error("node `{0}` has no copy of the volume")]
    NoCopy(NodeName),
    #[error("node `{0}` is ready and has a current copy")]
    NotNeeded(NodeName),
}

/// The latest report of each member that has something to report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reports(BTreeMap<NodeName, Report>);

impl Reports {
    /// Decodes the value of [`REPORTS_ANNOTATION`]. An invalid one counts as empty.
    pub fn parse(json: Option<&str>) -> Self {
        json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// Encodes the value of [`REPORTS_ANNOTATION`], or returns `None` if there are no reports.
    pub fn to_json(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| serde_json::to_string(self).expect("reports have only string keys"))
    }

    /// Returns a node's report.
    pub fn of(&self, node: &NodeName) -> Option<&Report> {
        self.0.get(node)
    }

    /// Returns the failure of a node's copy.
    pub fn fault(&self, node: &NodeName) -> Option<&str> {
        self.of(node)?.fault.as_deref()
    }

    /// Tells whether a member does not answer the primary.
    pub fn is_unreachable(&self, record: &Record, node: &NodeName) -> bool {
        self.of(&record.primary).is_some_and(|report| report.unreachable.contains(node))
    }

    /// Returns the copies in sync that no longer hear the primary. A primary that runs drops them, or reports them as silent.
    pub fn missing_primary<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = &'a NodeName> {
        let is_disputed = |node: &NodeName| self.of(&record.primary).is_some_and(|report| report.silent.contains(node));
        let misses = |node: &NodeName| self.of(node).is_some_and(|it| it.primary_silent_in == Some(record.epoch));
        record.in_sync.iter().filter(move |node| **node != record.primary && misses(node) && !is_disputed(node))
    }

    /// Returns the reason why a member cannot serve a Pod.
    pub fn obstacle(&self, record: &Record, node: &NodeName) -> Option<&str> {
        self.fault(node).or_else(|| self.is_unreachable(record, node).then_some("the primary cannot reach it"))
    }

    /// Returns the members that have newer data than a restored record knows of.
    pub fn diverged(&self) -> impl Iterator<Item = &NodeName> {
        self.0.iter().filter(|(_, report)| report.fault.as_deref() == Some(DIVERGED)).map(|(node, _)| node)
    }

    /// Checks that an administrator has a reason to promote the copy on `node`: no current copy is on a ready node, or a
    /// restore has left it in doubt which copy is current. After a restore, a node outside the record may have one too.
    pub fn check_promotion(
        &self,
        record: &Record,
        node: &NodeName,
        is_ready: impl Fn(&NodeName) -> bool,
    ) -> Result<(), PromotionError> {
        if !record.members.contains(node) && record.restore.is_none() && record.generation == 0 {
            return Err(PromotionError::NoCopy(node.clone()));
        }
        let is_in_doubt = record.restore.is_some() || self.diverged().next().is_some();
        let current = record.in_sync.iter().find(|node| !is_in_doubt && is_ready(node));
        current.map_or(Ok(()), |current| Err(PromotionError::NotNeeded(current.clone())))
    }

    /// Replaces a node's report.
    pub fn set(&mut self, node: &NodeName, mut report: Report) {
        for message in [&mut report.fault, &mut report.blocked].into_iter().flatten() {
            *message = message.chars().take(MESSAGE_CHARS_MAX).collect();
        }
        self.0.insert(node.clone(), report);
    }

    /// Drops all that does not apply to `record`: other nodes, and what a former primary reported about its copies.
    pub fn prune(&mut self, record: &Record) {
        self.0.retain(|node, report| {
            // No node is diverged once an administrator has chosen a copy, whatever it has last reported.
            report
                .fault
                .take_if(|fault| fault == DIVERGED && record.restored_from.is_none() && record.restore.is_none());
            report.copies.retain(|copy, _| *node == record.primary && record.members.contains(copy));
            report.silent.retain(|copy| *node == record.primary && record.in_sync.contains(copy));
            report.unreachable.retain(|copy| *node == record.primary && record.members.contains(copy));
            report.primary_silent_in.take_if(|epoch| *epoch != record.epoch || !record.in_sync.contains(node));
            report.blocked.take_if(|_| *node != record.primary);
            record.members.contains(node) && *report != Report::default()
        });
    }

    /// Describes a member's copy, such as `in sync` or `rebuilding (40%)`.
    pub fn describe(&self, record: &Record, node: &NodeName) -> String {
        let of_primary = self.of(&record.primary);
        let progress = of_primary.and_then(|report| report.copies.get(node)).copied().unwrap_or_default();
        if let Some(fault) = self.fault(node).filter(|_| record.in_sync.contains(node)) {
            format!("{}, but has failed ({fault})", if *node == record.primary { "primary" } else { "in sync" })
        } else if record.awaits(node) {
            "unconfirmed since the restore".to_owned()
        } else if record.leader() == Some(node) {
            "primary".to_owned()
        } else if record.in_sync.contains(node) && of_primary.is_some_and(|report| report.silent.contains(node)) {
            match progress.rebuild_percent {
                Some(percent) => format!("in sync, but still being compared ({percent}%)"),
                None => "in sync, but not responding".to_owned(),
            }
        } else if record.in_sync.contains(node) {
            match progress.lag_bytes {
                0 => "in sync".to_owned(),
                bytes => format!("in sync ({} KiB not yet confirmed)", bytes.div_ceil(1024)),
            }
        } else if let Some(fault) = self.fault(node) {
            format!("failed ({fault})")
        } else {
            progress.rebuild_percent.map_or_else(|| "stale".to_owned(), |percent| format!("rebuilding ({percent}%)"))
        }
    }
}
