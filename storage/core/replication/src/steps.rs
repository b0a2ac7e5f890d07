//! Decides the control plane's next change to the record of a replicated volume.
//!
//! The transitions of [`Record`] keep confirmed data safe whatever is decided here. These decisions keep the volume
//! available: they replace a lost primary, bring the primary to the Pod, and keep the number of copies.

use crate::{MEMBERS_MAX, Record, Refusal};
use dhow_types::NodeName;
use std::collections::{BTreeMap, BTreeSet};

/// The state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    #[default]
    Ready,
    /// It reports that it is not ready, and its Pods keep running.
    NotReady,
    /// It does not respond.
    Lost,
    /// Its Node object was deleted.
    Deleted,
}

/// A node that holds a volume, or on which the volume is needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    pub health: Health,
    /// True if its health has been unchanged for so long that a copy that does not work is replaced.
    pub is_overdue: bool,
    /// True if it does not answer the primary.
    pub is_unreachable: bool,
    /// True if it reports that its copy has failed.
    pub has_fault: bool,
    /// True if its agent cannot replicate or read the volume, as after a rollback. It never leaves by itself.
    pub is_unsupported: bool,
    /// True if it is cordoned.
    pub is_draining: bool,
    /// True if an administrator wants its copies moved to other nodes.
    pub is_excluded: bool,
    pub zone: Option<String>,
}

/// All that a decision about one volume depends on, beside its record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Situation {
    /// The members. A missing one counts as deleted.
    pub sites: BTreeMap<NodeName, Site>,
    /// The number of copies that the volume should have: one if it is local.
    pub copies: usize,
    /// The node that should be the primary, because a Pod or a move needs it there. It has room for a copy.
    pub wanted: Option<NodeName>,
    /// True if the primary keeps accepting Pods until `wanted` is in sync, as during a move.
    pub is_patient: bool,
    /// True if a Pod on the primary cannot be restarted elsewhere, so that a failover would only take its volume.
    pub is_pinned: bool,
    /// True if a Pod has yet to start. Until it has, the primary may still turn out to have lost its data.
    pub is_starting: bool,
    /// The members that may have newer data than the primary, and so are never removed.
    pub diverged: BTreeSet<NodeName>,
    /// The target of a move, if its copy has failed. Removing it would clear the fault, and start the move again.
    pub failed_target: Option<NodeName>,
    /// The nodes with a Pod that uses the volume.
    pub used_on: BTreeSet<NodeName>,
}

/// One change to a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    FailOver(NodeName),
    Add(NodeName),
    Remove(NodeName),
    SetSuccessor(Option<NodeName>),
}

impl Step {
    /// Returns the record after the step.
    pub fn apply(&self, record: &Record) -> Result<Record, Refusal> {
        match self {
            Self::FailOver(node) => record.fail_over(node),
            Self::Add(node) => record.add_member(node),
            Self::Remove(node) => record.remove_member(node),
            Self::SetSuccessor(node) => record.set_successor(node.as_ref()),
        }
    }
}

/// Returns the next change to a record. `spare` chooses a node for one more copy, given the members that stay.
pub fn next_step(
    record: &Record,
    situation: &Situation,
    spare: impl FnOnce(&[&NodeName]) -> Option<NodeName>,
) -> Option<Step> {
    if record.restore.is_some() {
        return None;
    }
    let case = Case { record, situation };
    match record.leader() {
        None => case.fail_over(),
        Some(leader) if case.is_lost(leader) && situation.is_pinned => None,
        Some(leader) if case.is_lost(leader) => case.fail_over(),
        Some(leader) => {
            case.relieve(leader).or_else(|| case.follow()).or_else(|| case.shed()).or_else(|| case.rebuild(spare))
        }
    }
}

struct Case<'a> {
    record: &'a Record,
    situation: &'a Situation,
}

impl Case<'_> {
    /// Chooses a ready node with all confirmed data. Before a replicated volume exists, every member has that.
    fn fail_over(&self) -> Option<Step> {
        // The syncs of a local volume do not wait for the target of its move.
        if self.situation.copies == 1 {
            return None;
        }
        let Record { created, members, in_sync, .. } = self.record;
        let candidates = if *created { in_sync } else { members };
        let is_supported = |node: &&NodeName| self.site(node).is_some_and(|site| !site.is_unsupported);
        let ready = candidates.iter().filter(|node| self.is_ready(node)).filter(is_supported);
        let is_wanted = |node: &NodeName| self.situation.wanted.as_ref() == Some(node);
        let best = ready.min_by_key(|node| (self.has_fault(node), !is_wanted(node), self.is_leaving(node)));
        best.cloned().map(Step::FailOver)
    }

    /// Replaces a primary that reports a fault, if a copy without one can take over and the Pods can follow.
    fn relieve(&self, leader: &NodeName) -> Option<Step> {
        let step = (self.has_fault(leader) && !self.situation.is_pinned).then(|| self.fail_over())?;
        step.filter(|step| matches!(step, Step::FailOver(node) if !self.has_fault(node)))
    }

    /// Brings the primary to the node that needs it, or takes an unused one off a node that is being drained.
    fn follow(&self) -> Option<Step> {
        let Record { primary, members, in_sync, successor, .. } = self.record;
        let next = match &self.situation.wanted {
            Some(node) if !members.contains(node) => return self.add(node.clone()),
            Some(node) if self.has_fault(node) => None,
            Some(node) => Some(node).filter(|node| !self.situation.is_patient || in_sync.contains(*node)),
            None if self.situation.copies > 1 && self.is_leaving(primary) && self.situation.used_on.is_empty() => {
                in_sync.iter().find(|node| self.is_ready(node) && !self.is_leaving(node) && !self.has_fault(node))
            }
            None => None,
        };
        let next = next.filter(|node| *node != primary);
        (next != successor.as_ref()).then(|| Step::SetSuccessor(next.cloned()))
    }

    /// Removes the least useful member if enough others are in sync. Even a deleted node may return with its copy.
    fn shed(&self) -> Option<Step> {
        let in_sync = &self.record.in_sync;
        let current = || in_sync.iter().filter(|node| self.is_ready(node) && self.stays(node));
        let is_spare = |node: &&NodeName| {
            let is_redundant = current().filter(|other| other != node).count() >= self.situation.copies;
            is_redundant && !(in_sync.contains(*node) && self.situation.is_starting)
        };
        let zone = |node: &NodeName| self.site(node).and_then(|site| site.zone.as_deref());
        let has_own_zone = |node: &NodeName| !current().any(|other| other != node && zone(other) == zone(node));
        let worth = |node: &&NodeName| {
            (in_sync.contains(*node), self.is_ready(node), !self.is_leaving(node), has_own_zone(node))
        };
        self.removable().filter(is_spare).min_by_key(worth).cloned().map(Step::Remove)
    }

    /// Adds a member if too few stay.
    fn rebuild(&self, spare: impl FnOnce(&[&NodeName]) -> Option<NodeName>) -> Option<Step> {
        let staying: Vec<&NodeName> = self.record.members.iter().filter(|node| self.stays(node)).collect();
        (staying.len() < self.situation.copies).then(|| self.add(spare(&staying)?))?
    }

    /// Adds a member. If the record is full, first removes a stale one that is down.
    fn add(&self, node: NodeName) -> Option<Step> {
        if !self.record.created {
            return None;
        }
        if self.record.members.len() < MEMBERS_MAX {
            return Some(Step::Add(node));
        }
        let stale = self.removable().find(|node| !self.record.in_sync.contains(*node) && !self.is_ready(node));
        stale.cloned().map(Step::Remove)
    }

    fn removable(&self) -> impl Iterator<Item = &NodeName> {
        let Situation { wanted, diverged, failed_target, used_on, .. } = self.situation;
        let is_needed = move |node: &NodeName| {
            // A promoted node may turn out to have no data. Until it leads, any other member can hold the only copy.
            self.record.forced
                || wanted.iter().chain(failed_target).chain(used_on).chain(diverged).any(|needed| needed == node)
        };
        self.record.members.iter().filter(move |node| !is_needed(node) && self.record.remove_member(node).is_ok())
    }

    /// Returns whether a member counts as one of the copies. One that is down is waited for unless that blocks writes.
    fn stays(&self, node: &NodeName) -> bool {
        let Record { primary, in_sync, min_copies, .. } = self.record;
        let Some(site) = self.site(node) else { return false };
        if self.situation.copies == 1 {
            return node == primary;
        }
        let works = |node: &&NodeName| !self.is_lost(node) && self.site(node).is_some_and(|site| !site.is_unreachable);
        let is_blocked = || in_sync.iter().filter(works).count() < *min_copies;
        match site.health {
            _ if (site.is_excluded || site.is_unsupported) && node != primary => false,
            // A failed copy stays in sync if `minCopies` forbids dropping it, and then blocks writes.
            Health::Ready => {
                node == primary || !(site.has_fault || (site.is_unreachable && (site.is_overdue || is_blocked())))
            }
            Health::NotReady | Health::Lost => node == primary || !(site.is_overdue || is_blocked()),
            Health::Deleted => false,
        }
    }

    fn site(&self, node: &NodeName) -> Option<&Site> {
        self.situation.sites.get(node)
    }

    fn health(&self, node: &NodeName) -> Health {
        self.site(node).map_or(Health::Deleted, |site| site.health)
    }

    fn is_ready(&self, node: &NodeName) -> bool {
        self.health(node) == Health::Ready
    }

    fn is_lost(&self, node: &NodeName) -> bool {
        matches!(self.health(node), Health::Lost | Health::Deleted)
    }

    fn has_fault(&self, node: &NodeName) -> bool {
        self.site(node).is_some_and(|site| site.has_fault || site.is_unsupported)
    }

    fn is_leaving(&self, node: &NodeName) -> bool {
        self.site(node).is_none_or(|site| site.is_draining || site.is_excluded)
    }
}
