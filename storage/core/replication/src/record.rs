//! The cluster's record of a replicated volume, and the only transitions that may change it.

use std::collections::{BTreeMap, BTreeSet};

use dhow_types::NodeName;
use serde::{Deserialize, Serialize};

/// The annotation of a PersistentVolume that holds its [`Record`].
pub const RECORD_ANNOTATION: &str = "dhow.dev/replication";
/// Maximum members of a volume: three copies, and room for their replacements. Further ones are refused.
pub const MEMBERS_MAX: usize = 8;
/// The longest name of a Node.
const NAME_BYTES_MAX: usize = 253;

/// The nodes that hold a volume, and their roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The cluster's generation, which grows with each restore from a backup.
    #[serde(default)]
    pub generation: u64,
    /// Grows with each change.
    pub version: u64,
    /// Grows with each change of the primary.
    pub epoch: u64,
    /// The only node that may write. It does not lead unless it is also in `in_sync`.
    pub primary: NodeName,
    /// The nodes that should hold the volume.
    pub members: BTreeSet<NodeName>,
    /// The members that have all confirmed data.
    pub in_sync: BTreeSet<NodeName>,
    /// For nodes in sync, an epoch that they are known to have stored. A disk with an earlier one was rolled back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stored_epochs: BTreeMap<NodeName, u64>,
    /// The size of `in_sync` below which nothing is confirmed.
    pub min_copies: usize,
    /// True if the volume can hold data. From then on, no node creates an empty one.
    pub created: bool,
    /// True if the volume may hold the formats of data level 2. From then on, only agents that read them get it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_formats: bool,
    /// The member to which the primary hands over once no Pod uses the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<NodeName>,
    /// The primary before a failover, which the new one drops without waiting for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<NodeName>,
    /// True if an administrator chose the primary, which then leads even with damaged data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forced: bool,
    /// Set while the record comes from a backup and may be older than what the nodes know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// The generation and version on which the last such search has ended, unless an administrator has decided since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<(u64, u64)>,
}

/// The search for the newest record after a restore.
///
/// A node stores a record before it acts on it, and each primary was in sync before. So a record is the newest that
/// had any effect if none of its nodes in sync knows a newer one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The generation that the record gets when the search ends.
    pub generation: u64,
    /// The nodes that have yet to send [`Request::Recall`].
    pub awaited: BTreeSet<NodeName>,
    pub heard: BTreeSet<NodeName>,
}

/// A node's request to change the record. One with a `version` applies only to that version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum Request {
    /// Changes nothing. The answer tells a primary that it has not been replaced.
    Check,
    /// Raises the version, so that a node that remembers no record gets one that is not stale.
    Enter,
    /// Sets the nodes in sync, and marks the volume as created. Only the primary may.
    SetInSync { version: u64, nodes: BTreeSet<NodeName> },
    /// Takes the caller out of the nodes in sync.
    Leave { version: u64 },
    /// Makes the successor the primary. Only the primary may.
    HandOver { version: u64 },
    /// Offers the caller's stored record after a restore, with the nodes that it had asked to add.
    Recall { record: Option<Box<Record>>, asked: BTreeSet<NodeName> },
}

/// The reason why a transition is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the record has changed")]
    Conflict,
    #[error("node `{0}` is not a member of the volume")]
    NotMember(NodeName),
    #[error("node `{0}` is not the volume's primary, or is not in sync")]
    NotPrimary(NodeName),
    #[error("the copy on node `{0}` is not in sync")]
    NotInSync(NodeName),
    #[error("the volume needs its copy on node `{0}`")]
    Needed(NodeName),
    #[error("a volume has at most {MEMBERS_MAX} members")]
    TooManyMembers,
    #[error("the record was restored from a backup, and not all of its nodes have confirmed it")]
    Restoring,
    #[error("the volume has not been created yet")]
    NotCreated,
    #[error("the record is invalid: {0}")]
    Invalid(String),
}

impl Record {
    /// Makes the record of a new volume, which `primary` creates. Set `created` if its directory exists already.
    pub fn new(
        primary: NodeName,
        copies: impl IntoIterator<Item = NodeName>,
        min_copies: usize,
        generation: u64,
    ) -> Self {
        Self {
            generation,
            version: 1,
            epoch: 1,
            members: copies.into_iter().chain([primary.clone()]).collect(),
            in_sync: BTreeSet::from([primary.clone()]),
            stored_epochs: BTreeMap::new(),
            primary,
            min_copies,
            created: false,
            new_formats: false,
            successor: None,
            lost: None,
            forced: false,
            restore: None,
            restored_from: None,
        }
    }

    /// Decodes and checks the value of [`RECORD_ANNOTATION`].
    pub fn parse(json: &str) -> Result<Self, Refusal> {
        let record: Self = serde_json::from_str(json).map_err(|error| Refusal::Invalid(error.to_string()))?;
        record.check().map(|()| record)
    }

    /// Encodes the value of [`RECORD_ANNOTATION`].
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a record has only string keys")
    }

    /// Returns the primary unless it has left the nodes in sync, in which case the volume needs a failover.
    pub fn leader(&self) -> Option<&NodeName> {
        self.in_sync.get(&self.primary)
    }

    /// Marks a record of an earlier generation as restored. A restore calls this on every record in the backup.
    #[must_use]
    pub fn in_generation(mut self, generation: u64) -> Self {
        if self.restore.as_ref().map_or(self.generation, |restore| restore.generation) < generation {
            // A backup may be taken while the search for a restored claim has found nothing yet.
            let unfinished = self.restore.take().filter(|_| self.version == 1);
            let mut awaited = self.witnesses();
            awaited.extend(unfinished.into_iter().flat_map(|search| search.awaited.into_iter().chain(search.heard)));
            self.restore = Some(Restore { generation, awaited, heard: BTreeSet::new() });
        }
        self
    }

    /// Marks the new record of a claim that had no volume in a restored backup. It may have got one since, on any of
    /// `nodes`. If so, the search finds that volume's record.
    #[must_use]
    pub fn of_restored_claim(self, generation: u64, nodes: impl IntoIterator<Item = NodeName>) -> Self {
        let mut record = self.in_generation(generation);
        if let Some(restore) = &mut record.restore {
            restore.awaited.extend(nodes);
        }
        record
    }

    /// Adds a member, to which the primary then copies the volume. Refuses before the volume is created: the new node
    /// could create it unknown to all others, and the search after a restore would not find it.
    pub fn add_member(&self, node: &NodeName) -> Result<Self, Refusal> {
        let mut next = self.next()?;
        if !self.created {
            return Err(Refusal::NotCreated);
        }
        next.members.insert(node.clone());
        next.check().map(|()| next)
    }

    /// Removes a member, which then gives up its copy. Refuses while the volume has no leader, and if fewer than
    /// `min_copies` would stay in sync.
    pub fn remove_member(&self, node: &NodeName) -> Result<Self, Refusal> {
        let mut next = self.next()?;
        let is_short = next.in_sync.remove(node) && next.in_sync.len() < self.min_copies;
        if is_short || self.leader().is_none_or(|leader| leader == node) {
            return Err(Refusal::Needed(node.clone()));
        }
        next.members.remove(node);
        next.successor.take_if(|successor| successor == node);
        Ok(next)
    }

    /// Lets the primary write the new formats, which all members must read.
    pub fn allow_new_formats(&self) -> Result<Self, Refusal> {
        Ok(Self { new_formats: true, ..self.next()? })
    }

    /// Asks the primary to hand over to a member, or withdraws that. The member need not be in sync yet.
    pub fn set_successor(&self, node: Option<&NodeName>) -> Result<Self, Refusal> {
        node.map(|node| self.require_member(node)).transpose()?;
        Ok(Self { successor: node.filter(|node| **node != self.primary).cloned(), ..self.next()? })
    }

    /// Replaces a primary that is lost or has left the nodes in sync. Any member can replace one that has not created
    /// the volume.
    ///
    /// The old primary stays in sync until the new one drops it: the new one may turn out to have lost its disk.
    pub fn fail_over(&self, to: &NodeName) -> Result<Self, Refusal> {
        self.require_member(to)?;
        let mut next = self.next()?.led_by(to);
        if !self.created {
            next.in_sync = BTreeSet::from([to.clone()]);
        } else if !self.in_sync.contains(to) {
            return Err(Refusal::NotInSync(to.clone()));
        }
        next.forced = self.forced;
        next.lost = self.leader().filter(|old| *old != to).cloned();
        Ok(next)
    }

    /// Declares a node's data to be the volume, on an administrator's word. Other copies that have more are set aside,
    /// so the volume loses confirmed data. A node without any data still does not lead.
    pub fn force(&self, to: &NodeName) -> Result<Self, Refusal> {
        let mut next = self.clone().settled().next()?.led_by(to);
        next.members.insert(to.clone());
        next.in_sync = BTreeSet::from([to.clone()]);
        (next.forced, next.restored_from) = (true, None);
        next.stored_epochs.clear();
        next.check().map(|()| next)
    }

    /// Ends the search after a restore without the `lost` nodes, which are known to have no data. They leave the nodes in
    /// sync, so that a failover replaces a lost primary.
    ///
    /// They may have known a later record. So this refuses unless a copy in sync has survived, and all nodes `with_data`
    /// have offered their records. A node that returns later with a newer record keeps its data.
    pub fn without_lost(&self, lost: &BTreeSet<NodeName>, with_data: &BTreeSet<NodeName>) -> Result<Self, Refusal> {
        let Restore { awaited, heard, .. } = self.restore.as_ref().ok_or(Refusal::Conflict)?;
        if !awaited.is_subset(lost) || !with_data.is_subset(heard) || self.in_sync.is_disjoint(with_data) {
            return Err(Refusal::Restoring);
        }
        let in_sync = &self.in_sync - awaited;
        Self { in_sync, restored_from: Some((self.generation, self.version)), ..self.clone() }.settled().next()
    }

    /// Tells whether the search after a restore still waits for a node.
    pub fn awaits(&self, node: &NodeName) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.awaited.contains(node))
    }

    /// Applies the request of `caller`, whose name the control plane has authenticated.
    pub fn apply(&self, caller: &NodeName, request: &Request) -> Result<Self, Refusal> {
        if let Request::Recall { record, asked } = request {
            return self.recall(caller, record.as_deref(), asked);
        }
        self.require_member(caller)?;
        let mut next = self.next()?;
        let at = |version: &u64| (*version == self.version).then_some(()).ok_or(Refusal::Conflict);
        let leads = || self.leader().filter(|leader| *leader == caller).ok_or(Refusal::NotPrimary(caller.clone()));
        match request {
            Request::Check | Request::Recall { .. } => return Ok(self.clone()),
            Request::Enter => {}
            Request::SetInSync { version, nodes } => {
                at(version).and(leads())?;
                if !nodes.contains(caller) {
                    return Err(Refusal::Needed(caller.clone()));
                }
                let known = nodes.difference(&self.in_sync).chain([caller]);
                next.stored_epochs.retain(|node, _| nodes.contains(node));
                next.stored_epochs.extend(known.map(|node| (node.clone(), self.epoch)));
                (next.in_sync, next.created, next.lost, next.forced) = (nodes.clone(), true, None, false);
            }
            Request::Leave { version } => {
                at(version)?;
                next.in_sync.remove(caller);
            }
            Request::HandOver { version } => {
                at(version).and(leads())?;
                let to = self.successor.as_ref().ok_or(Refusal::Conflict)?;
                next = next.led_by(self.in_sync.get(to).ok_or(Refusal::NotInSync(to.clone()))?);
            }
        }
        next.check().map(|()| next)
    }

    /// Tells whether this record supersedes `other`.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        (self.generation, self.version) > (other.generation, other.version)
    }

    /// Tells whether this record descends from a restore that has missed `known`, an earlier generation's record.
    pub(crate) fn has_missed(&self, known: &Self) -> bool {
        known.generation < self.generation
            && self.restored_from.is_some_and(|from| from < (known.generation, known.version))
    }

    fn recall(&self, caller: &NodeName, known: Option<&Self>, asked: &BTreeSet<NodeName>) -> Result<Self, Refusal> {
        let mut restore = self.restore.clone().ok_or(Refusal::Conflict)?;
        if !restore.awaited.remove(caller) {
            return Err(Refusal::Conflict);
        }
        // A node that has lost its disk cannot say whether it took over from the others.
        if known.is_none() && self.created && self.in_sync.len() > 1 {
            return Err(Refusal::Restoring);
        }
        restore.heard.insert(caller.clone());
        let mut next = self.clone();
        if let Some(known) = known.filter(|known| !self.is_newer_than(known)) {
            known.check()?;
            let mut names = known.members.iter().chain(known.stored_epochs.keys()).chain(&known.lost);
            if names.any(|name| name.as_str().len() > NAME_BYTES_MAX) {
                return Err(Refusal::Invalid(format!("the name of a node has at most {NAME_BYTES_MAX} bytes")));
            }
            if known.generation >= restore.generation || !asked.is_subset(&known.members) {
                return Err(Refusal::Invalid("it does not precede the restore".to_owned()));
            }
            if known.is_newer_than(self) {
                next = known.clone();
                restore.awaited = next.witnesses();
            }
            restore.awaited.extend(asked.iter().cloned());
        }
        restore.awaited.retain(|node| !restore.heard.contains(node));
        let is_complete = restore.awaited.is_empty();
        next.restore = Some(restore);
        if !is_complete {
            return Ok(next);
        }
        next.restored_from = Some((next.generation, next.version));
        next.settled().next()
    }

    /// Returns the nodes of which one must know of any later record that had an effect.
    fn witnesses(&self) -> BTreeSet<NodeName> {
        let nodes = if self.created { &self.in_sync } else { &self.members };
        nodes.iter().chain([&self.primary]).cloned().collect()
    }

    /// Ends the search after a restore.
    fn settled(mut self) -> Self {
        self.generation = self.restore.take().map_or(self.generation, |restore| restore.generation);
        self
    }

    fn next(&self) -> Result<Self, Refusal> {
        if self.restore.is_some() {
            return Err(Refusal::Restoring);
        }
        Ok(Self { version: self.version.saturating_add(1), ..self.clone() })
    }

    fn led_by(self, node: &NodeName) -> Self {
        let epoch = self.epoch.saturating_add(1);
        Self { epoch, primary: node.clone(), successor: None, lost: None, forced: false, ..self }
    }

    fn require_member(&self, node: &NodeName) -> Result<(), Refusal> {
        self.members.contains(node).then_some(()).ok_or_else(|| Refusal::NotMember(node.clone()))
    }

    fn check(&self) -> Result<(), Refusal> {
        if self.members.len().max(self.stored_epochs.len()) > MEMBERS_MAX {
            return Err(Refusal::TooManyMembers);
        }
        if !(1..=MEMBERS_MAX).contains(&self.min_copies) {
            return Err(Refusal::Invalid(format!("minCopies must be between 1 and {MEMBERS_MAX}")));
        }
        self.in_sync.iter().chain([&self.primary]).chain(&self.successor).try_for_each(|node| self.require_member(node))
    }
}
