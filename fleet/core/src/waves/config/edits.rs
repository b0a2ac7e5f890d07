//! The ledger's part for the settings of devices: groups edits into changes, and takes each edit into the revisions
//! once all its nodes have it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dhow_types::Time;
use serde::{Deserialize, Serialize};

use super::{Choice, Input, Ledger, Pending, Pins, version_of};
use crate::waves::Phase;
use crate::waves::changes::{Device, Layer, attempt_name};

/// Edits that never pause for [`SETTLE_MS`](super::SETTLE_MS) become a change after this time.
const COLLECT_MS_MAX: u64 = 60_000;
/// The changes that may wait for their first wave, beyond which they are joined. This bounds the status.
const UNTRIED_MAX: usize = 50;

/// Two versions of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    pub from: String,
    pub to: String,
}

/// Edits by their objects.
pub type Edits = BTreeMap<String, Edit>;

/// Edits of the objects of nodes and Sites that are rolled out together. An object is in at most one change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Change {
    pub edits: Edits,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_approved: bool,
    /// True if it takes back another change, and so has no waves.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_undo: bool,
    /// True if it is older than the wanted revision. Its nodes then get it first.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_earlier: bool,
}

impl Choice {
    /// Returns the objects that belong to a node or a Site.
    pub(crate) fn own(&self) -> &[String] {
        self.objects.split_last().map_or(&[], |(_, own)| own)
    }

    /// Returns the object that all nodes share.
    pub(super) fn shared(&self) -> &[String] {
        &self.objects[self.own().len()..]
    }

    /// Returns the object and the version that a node gets from a revision, with its own edits and then with `more`.
    pub(crate) fn select<'a>(
        &'a self,
        pins: &'a Pins,
        device: Option<&'a Device>,
        more: &'a Edits,
    ) -> Option<(&'a String, &'a str)> {
        let mut versions = self.objects.iter().filter_map(|object| {
            let pinned = pins.get(object)?.as_str();
            let given = device.map_or(pinned, |device| device.version(object, pinned, Layer::Given));
            Some((object, more.get(object).map_or(given, |edit| &edit.to)))
        });
        versions.find(|(_, version)| !version.is_empty())
    }

    /// Returns whether some edits would give a node other contents.
    pub(crate) fn lacks(&self, pins: &Pins, device: Option<&Device>, edits: &Edits) -> bool {
        self.select(pins, device, edits) != self.select(pins, device, &Edits::new())
    }
}

impl Ledger {
    /// Returns the version that all users of an object are to get.
    pub fn latest(&self, object: &str) -> Option<&String> {
        let edit = self.changes.values().find_map(|change| change.edits.get(object));
        edit.map(|edit| &edit.to).or_else(|| self.revisions.get(&self.wanted)?.get(object))
    }

    /// Moves the changes on. Returns the edits that are not a change yet.
    pub(super) fn follow_edits(&mut self, now: Time, input: &Input<'_>, may_begin: bool) -> Option<Pending> {
        self.merge_edits(input);
        self.close_changes(input);
        let edited = self.differences(input, Choice::own);
        let pending = Pending::of(now, &edited, input.status.pending_edits.as_ref())?;
        let deadline = pending.since + COLLECT_MS_MAX;
        let until = if may_begin { pending.until.min(deadline) } else { deadline };
        if now < until {
            return Some(Pending { until, ..pending });
        }
        self.open_edited(edited, input);
        // They stay pending until the status has their change, so that no undo takes the release for the last thing.
        Some(Pending { until, ..pending })
    }

    /// Puts all edits so far before a new revision. One that has completed before cannot depend on them.
    pub(super) fn order_changes(&mut self, input: &Input<'_>) {
        let is_new = !input.status.record.completed.contains(&self.wanted);
        if is_new {
            self.open_edited(self.differences(input, Choice::own), input);
        }
        self.changes.values_mut().for_each(|change| change.is_earlier = is_new);
    }

    /// Begins a change. If it replaces an edit that no node has had a chance to get, it takes that edit's place in the
    /// order. Otherwise it does not, because edits at any pace must not starve a release.
    fn open_edited(&mut self, edited: Pins, input: &Input<'_>) {
        let mut new = Change::default();
        for (object, to) in edited {
            let mut from = self.latest(&object).cloned().unwrap_or_default();
            for (number, change) in &mut self.changes {
                let Some(replaced) = change.edits.remove(&object) else { continue };
                from = replaced.from;
                new.is_earlier |= change.is_earlier && !has_begun(input, *number);
            }
            new.edits.insert(object, Edit { from, to });
        }
        self.join_untried(input);
        self.open(new);
    }

    /// Returns the objects of devices that a new revision takes along. If all of one name change just before it, they
    /// probably have a format that only the new program reads.
    pub(super) fn carried(&self, input: &Input<'_>) -> Pins {
        let choices = input.choices();
        let wanted = self.revisions.get(&self.wanted);
        let stable = input.status.record.stable().and_then(|name| self.revisions.get(name));
        let edited = self.differences(input, Choice::own);
        let is_new = |object: &String| {
            let pins = wanted.and_then(|it| it.get(object)).zip(stable.and_then(|it| it.get(object)));
            edited.contains_key(object) || pins.is_some_and(|(wanted, stable)| wanted != stable)
        };
        let mut groups = BTreeMap::<Option<&String>, Vec<&Choice>>::new();
        choices.iter().for_each(|choice| groups.entry(choice.objects.last()).or_default().push(choice));
        let mut carried = BTreeSet::<&String>::new();
        for group in groups.values() {
            let objects = group.iter().flat_map(|choice| choice.own());
            let objects = objects.filter(|object| input.originals.contains_key(*object) || is_new(object));
            let node_count = group.iter().filter(|choice| choice.own().iter().any(is_new)).count();
            if objects.clone().all(is_new) && node_count >= group.len().min(2) {
                carried.extend(objects);
            }
        }
        let is_withheld = |choice: &&Choice| choice.node.as_deref().is_some_and(|node| input.withheld.contains(node));
        carried.extend(choices.iter().filter(is_withheld).flat_map(Choice::own));
        carried.retain(|object| self.undone.get(*object).is_none_or(|it| it != version_of(input, object)));
        carried.into_iter().map(|object| (object.clone(), version_of(input, object).to_owned())).collect()
    }

    /// Forgets the edits of objects for which the wanted revision has another version than the one `before` it.
    pub(super) fn drop_overruled_edits(&mut self, before: &Self) {
        let old = before.revisions.get(&before.wanted);
        let new = self.revisions.get(&self.wanted);
        for change in self.changes.values_mut() {
            change.edits.retain(|object, _| old.and_then(|it| it.get(object)) == new.and_then(|it| it.get(object)));
        }
    }

    /// Writes each edit that all its nodes have into the revisions, so that the undo of a release keeps it.
    fn merge_edits(&mut self, input: &Input<'_>) {
        let Some(wanted) = self.revisions.get(&self.wanted).cloned() else { return };
        for change in self.changes.values() {
            let (named, lacking) = users(input, &wanted, &change.edits);
            for object in named.difference(&lacking) {
                let version = &change.edits[*object].to;
                let old = wanted.get(*object).filter(|old| *old != version);
                for pins in self.revisions.values_mut().filter(|pins| old.is_some() && pins.get(*object) == old) {
                    Arc::make_mut(pins).insert((*object).clone(), version.clone());
                }
            }
        }
    }

    /// Applies the administrator's requests, and removes the changes that are over. The edits that a completed change
    /// has not delivered are untested, so they begin again with a first wave.
    fn close_changes(&mut self, input: &Input<'_>) {
        let Some(wanted) = self.revisions.get(&self.wanted).cloned() else { return };
        for (number, mut change) in std::mem::take(&mut self.changes) {
            let record = input.status.changes.get(&number).map(|status| &status.record);
            let (named, lacking) = users(input, &wanted, &change.edits);
            let is_last = input.status.devices.values().any(|device| device.change() == Some(number));
            let has_failed = !named.is_empty() && record.is_some_and(|it| !it.failures.is_empty());
            let is_in = |list: &BTreeSet<String>| record.is_some_and(|it| list.contains(&attempt_name(number, it)));
            change.is_approved |= is_in(&input.requests.approved);
            if is_in(&input.requests.undone) && !change.is_undo {
                for (object, edit) in &mut change.edits {
                    self.undone_edits.insert(object.clone());
                    self.undone.insert(object.clone(), std::mem::replace(&mut edit.to, edit.from.clone()));
                }
                self.open(Change { is_undo: true, ..change });
            } else if record.is_some_and(|it| it.is_stable()) {
                let lacking: BTreeSet<String> = lacking.into_iter().cloned().collect();
                change.edits.retain(|object, _| lacking.contains(object));
                self.open(change);
            } else if !lacking.is_empty() || is_last || has_failed {
                self.changes.insert(number, change);
            }
        }
    }

    /// Makes one change of those that wait, if there are many. They then share a first wave. Blocked ones are not
    /// joined with the others, which they would block too.
    fn join_untried(&mut self, input: &Input<'_>) {
        let untried = self.changes.iter().filter(|(number, change)| !change.is_undo && !has_begun(input, **number));
        let untried: Vec<u64> = untried.filter(|(_, it)| !it.edits.is_empty()).map(|(number, _)| *number).collect();
        if untried.len() >= UNTRIED_MAX {
            let is_blocked =
                |number: &u64| input.status.changes.get(number).is_some_and(|it| it.phase == Phase::Blocked);
            let (blocked, others): (Vec<u64>, Vec<u64>) = untried.into_iter().partition(is_blocked);
            let joined = if blocked.len() > others.len() { blocked } else { others };
            let changes: Vec<Change> = joined.iter().filter_map(|number| self.changes.remove(number)).collect();
            let is_approved = changes.iter().all(|change| change.is_approved);
            let is_earlier = changes.iter().any(|change| change.is_earlier);
            let edits = changes.into_iter().flat_map(|change| change.edits).collect();
            self.open(Change { edits, is_approved, is_earlier, is_undo: false });
        }
    }

    fn open(&mut self, change: Change) {
        if !change.edits.is_empty() {
            self.count += 1;
            self.changes.insert(self.count, change);
        }
    }
}

fn has_begun(input: &Input<'_>, number: u64) -> bool {
    input.status.changes.get(&number).is_some_and(|change| !change.record.waves.is_empty())
}

/// Returns the edited objects that a node names, and those of them that a node has yet to get.
fn users<'a>(input: &Input<'a>, wanted: &Pins, edits: &Edits) -> (BTreeSet<&'a String>, BTreeSet<&'a String>) {
    let mut named = BTreeSet::new();
    let mut lacking = BTreeSet::new();
    for choice in input.choices() {
        let objects = choice.own().iter().filter(|object| edits.contains_key(*object));
        let device = choice.node.as_ref().and_then(|node| input.status.devices.get(node));
        // A node whose Pod is being replaced is about to have what was offered, even if that has been taken back.
        let offer = device.and_then(|device| device.offer.as_ref());
        let is_offered = offer.is_some_and(|offer| objects.clone().any(|object| offer.edits.contains_key(object)));
        let is_edited = choice.node.is_some() && objects.clone().next().is_some();
        if is_offered || (is_edited && choice.lacks(wanted, device, edits)) {
            lacking.extend(objects.clone());
        }
        named.extend(objects);
    }
    (named, lacking)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::waves::{Requests, Status};

    #[test]
    fn blocked_changes_are_not_joined_with_others() {
        for (blocked_count, expected) in [(0, vec![50]), (2, vec![1, 1, 48]), (49, vec![1, 49])] {
            let mut ledger = Ledger::default();
            let mut status = Status::default();
            for number in 1..=UNTRIED_MAX as u64 {
                let edit = Edit { from: "old".to_owned(), to: "new".to_owned() };
                ledger.open(Change { edits: [(number.to_string(), edit)].into(), ..Change::default() });
                let phase = if number <= blocked_count { Phase::Blocked } else { Phase::Waiting };
                status.changes.insert(number, Status { phase, ..Status::default() });
            }
            ledger.join_untried(&Input {
                template: "",
                status: &status,
                is_undone: false,
                choices: &BTreeMap::new(),
                originals: &BTreeMap::new(),
                in_use: &BTreeSet::new(),
                kept: &BTreeSet::new(),
                requests: &Requests::default(),
                withheld: &BTreeSet::new(),
            });
            assert_eq!(Vec::from_iter(ledger.changes.values().map(|change| change.edits.len())), expected);
        }
    }
}
