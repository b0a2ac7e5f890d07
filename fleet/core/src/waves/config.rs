//! The configuration of a DaemonSet's revisions: the version of each ConfigMap and Secret that their Pods get.
//!
//! A change of the template or of an object that all nodes share is a new revision, also called a release. So a bad
//! value stays in the first wave, in whatever order and at whatever pace a tool writes the objects. `edits` follows the
//! objects of single nodes and Sites.

mod edits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dhow_types::Time;
use serde::{Deserialize, Serialize};

use super::{Phase, Record, Requests, Status};
pub use edits::{Change, Edit, Edits};

/// The annotation of a revision's copy that names its original.
pub const COPY_OF: &str = "dhow.dev/copy-of";
/// The annotation of a ConfigMap that names the DaemonSet whose [`Ledger`] it has.
pub const LEDGER_OF: &str = "dhow.dev/revisions-of";
/// The time without another change after which changed objects become a revision. It only keeps the first wave from
/// starting on half of an upgrade.
pub const SETTLE_MS: u64 = 5_000;
/// A stored ledger of another format is ignored.
const FORMAT: u32 = 1;
/// The memory of a parsed ledger, with 100 bytes for each version. Users can write one, so a larger one is ignored too.
const BYTES_MAX: usize = 32 << 20;

/// The versions of objects, by a name that the caller chooses. The version of a missing object is empty.
pub type Pins = BTreeMap<String, String>;

/// The revisions of one DaemonSet. The first of a template is named by the template's hash, and later ones `HASH-N`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    pub wanted: String,
    pub revisions: BTreeMap<String, Arc<Pins>>,
    /// The versions that a return to an earlier revision has left. An original that still has one is no change.
    pub undone: Pins,
    /// The objects in `undone` that the undo of a change has put there. No new revision takes them along.
    pub undone_edits: BTreeSet<String>,
    /// The changes of devices' settings that are not over, by their numbers.
    pub changes: BTreeMap<u64, Change>,
    /// The last `N` in a name, or the last number of a change.
    count: u64,
}

/// The objects that can fill one reference of a Pod.
#[derive(Clone, Debug)]
pub struct Choice {
    /// The Pod gets the first that exists. All but the last belong to a node or a Site.
    pub objects: Vec<String>,
    /// The Pod's node, if the Pod can get an object of its own, and the node has or is to have a Pod.
    pub node: Option<String>,
    pub is_optional: bool,
}

/// An object as its user wrote it.
#[derive(Clone, Debug)]
pub struct Original {
    /// The version that has its content.
    pub version: String,
    /// True if its changes are meant for all revisions at once.
    pub is_exempt: bool,
}

/// The input of [`Ledger::plan`].
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    /// The hash of the wanted template.
    pub template: &'a str,
    pub status: &'a Status,
    /// True if an administrator asks for an undo of the record's rollout.
    pub is_undone: bool,
    /// The choices of the wanted template and of those that are `in_use`, by their hashes.
    pub choices: &'a BTreeMap<&'a str, Vec<Choice>>,
    /// The objects of these choices and of the revisions that exist.
    pub originals: &'a BTreeMap<String, Original>,
    /// The revisions that new Pods can get, besides the wanted one.
    pub in_use: &'a BTreeSet<&'a str>,
    /// These, and the revisions to which an undo can return.
    pub kept: &'a BTreeSet<&'a str>,
    pub requests: &'a Requests,
    /// The nodes that take settings only together with a new revision.
    pub withheld: &'a BTreeSet<&'a str>,
}

impl<'a> Input<'a> {
    /// Returns the choices of the wanted template.
    fn choices(&self) -> &'a [Choice] {
        self.choices.get(self.template).map_or(&[], Vec::as_slice)
    }
}

/// The result of [`Ledger::plan`], with the values for [`Status::pending`] and [`Status::pending_edits`].
#[derive(Clone, Debug)]
pub struct Next {
    pub ledger: Ledger,
    pub pending: Option<Pending>,
    pub pending_edits: Option<Pending>,
}

/// Changes that are not a revision yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The first changed object.
    pub object: String,
    /// A checksum of all changes.
    mark: u32,
    /// The time of the first of them.
    #[serde(default)]
    since: Time,
    pub until: Time,
}

impl Pending {
    /// Returns `None` if nothing has changed.
    fn of(now: Time, changes: &Pins, known: Option<&Self>) -> Option<Self> {
        let object = changes.keys().next()?.clone();
        let bytes = changes.iter().flat_map(|(object, version)| object.bytes().chain(version.bytes()));
        let mark = bytes.fold(0_u32, |mark, byte| mark.wrapping_mul(31).wrapping_add(byte.into()));
        let since = known.map_or(now, |known| known.since.min(now));
        let until =
            known.filter(|known| known.mark == mark).map_or(now + SETTLE_MS, |it| it.until.min(now + SETTLE_MS));
        Some(Self { object, mark, since, until })
    }
}

/// The stored form. Each object has a version for each revision, separated by commas: nothing for the same as before,
/// `-` for a missing object, and `?` for one that the revision does not name.
#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    wanted: String,
    count: u64,
    revisions: Vec<String>,
    objects: BTreeMap<String, String>,
    undone: Pins,
    #[serde(default, rename = "undoneEdits", skip_serializing_if = "BTreeSet::is_empty")]
    undone_edits: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    changes: BTreeMap<u64, Change>,
}

/// Returns the hash of a revision's template.
pub fn template_of(revision: &str) -> &str {
    revision.split_once('-').map_or(revision, |(template, _)| template)
}

impl Ledger {
    /// Returns the next ledger, which the caller stores before any Pod follows it.
    pub fn plan(&self, now: Time, input: &Input<'_>) -> Next {
        let mut next = self.clone();
        let record = &input.status.record;
        next.revisions.retain(|name, _| *name == self.wanted || input.kept.contains(name.as_str()));
        let others = input.in_use.iter().copied().filter(|name| *name != self.wanted);
        others.chain([self.wanted.as_str()]).for_each(|name| next.bind(name, input));
        let pending_edits = input.status.pending_edits.clone();
        if next != *self {
            // The versions of the originals depend on the ledger.
            return Next { ledger: next, pending: input.status.pending.clone(), pending_edits };
        }
        let mut pending = None;
        let target = record.undo_target().filter(|it| input.is_undone && template_of(it) == input.template);
        if let Some((name, pins)) = target.and_then(|name| Some((name, Pins::clone(next.revisions.get(name)?)))) {
            if name != next.wanted {
                next.undone.extend(next.differences(input, Choice::shared));
                next.return_to(name, pins, record);
            }
        } else if template_of(&next.wanted) != input.template {
            next.change_template(input);
        } else {
            pending = next.follow_originals(now, input);
        }
        if next.wanted != self.wanted {
            next.drop_overruled_edits(self);
            next.order_changes(input);
            return Next { ledger: next, pending, pending_edits };
        }
        // Edits wait a little for a revision that may take them along.
        let pending_edits = next.follow_edits(now, input, pending.is_none());
        Next { ledger: next, pending, pending_edits }
    }

    /// Returns each version that must have a copy, and whether a new Pod can get it.
    pub fn versions<'a>(&'a self, status: &'a Status, in_use: &BTreeSet<&str>) -> BTreeMap<(&'a str, &'a str), bool> {
        let mut versions = BTreeMap::new();
        let mut add = |object: &'a String, version: &'a String, is_used: bool| {
            if !version.is_empty() {
                *versions.entry((object.as_str(), version.as_str())).or_default() |= is_used;
            }
        };
        for (name, pins) in &self.revisions {
            let is_used = *name == self.wanted || in_use.contains(name.as_str());
            pins.iter().for_each(|(object, version)| add(object, version, is_used));
        }
        self.undone.iter().for_each(|(object, version)| add(object, version, false));
        for (object, edit) in self.changes.values().flat_map(|change| &change.edits) {
            add(object, &edit.from, false);
            add(object, &edit.to, true);
        }
        for device in status.devices.values() {
            let offered = device.offer.iter().flat_map(|offer| &offer.edits);
            device.edits.iter().chain(offered).for_each(|(object, edit)| add(object, &edit.to, false));
        }
        versions
    }

    /// Gives a revision the objects that no running Pod can miss: those of new nodes, and those that Pods wait for.
    fn bind(&mut self, name: &str, input: &Input<'_>) {
        let template = template_of(name);
        let (Some(pins), Some(choices)) = (self.revisions.get_mut(name), input.choices.get(template)) else { return };
        let before = Arc::clone(pins);
        for choice in choices {
            let is_missing = |object: &String| before.get(object).is_none_or(String::is_empty);
            let is_awaited = || !choice.is_optional && choice.objects.iter().all(is_missing);
            for object in &choice.objects {
                let version = match pins.get(object).map(String::as_str) {
                    None => version_of(input, object),
                    // Pods already name the copy of a missing object by the hash of their template.
                    Some("") if input.originals.get(object).is_some_and(|it| it.is_exempt || is_awaited()) => template,
                    Some(_) => continue,
                };
                Arc::make_mut(pins).insert(object.clone(), version.to_owned());
            }
        }
        // A node that is being replaced is absent for a while, and must then find its version again.
        let mut unused: BTreeSet<&String> = before.keys().filter(|it| !input.originals.contains_key(*it)).collect();
        choices.iter().flat_map(|choice| &choice.objects).for_each(|object| _ = unused.remove(object));
        unused.into_iter().for_each(|object| _ = Arc::make_mut(pins).remove(object));
    }

    /// A new template gets the shared originals, and each device keeps its settings. One that has been completed before
    /// gets its own configuration back, with the changes that were made since without a template.
    fn change_template(&mut self, input: &Input<'_>) {
        let record = &input.status.record;
        let completed = |template: &str| {
            let names = record.completed.iter().filter(|name| template_of(name) == template);
            names.filter_map(|name| self.revisions.get(name).cloned()).collect::<Vec<Arc<Pins>>>()
        };
        let earlier = completed(input.template);
        let later = completed(template_of(&self.wanted));
        if let Some(earlier) = earlier.last() {
            let mut pins = Pins::clone(earlier);
            for (object, version) in &mut pins {
                let is_unchanged = later.first().is_some_and(|first| first.get(object) == Some(version));
                later
                    .last()
                    .and_then(|last| last.get(object))
                    .filter(|_| is_unchanged)
                    .inspect(|it| version.clone_from(it));
            }
            let name = self.name_for(input.template, &pins, record);
            return self.return_to(&name, pins, record);
        }
        self.undone.retain(|object, _| self.undone_edits.contains(object));
        let known = [Some(self.wanted.as_str()), record.stable()].map(|name| self.revisions.get(name?));
        let mut pins = Pins::new();
        for choice in input.choices() {
            for object in &choice.objects {
                let kept =
                    known.iter().flatten().find_map(|pins| pins.get(object)).filter(|_| choice.own().contains(object));
                pins.insert(object.clone(), kept.map_or_else(|| version_of(input, object), String::as_str).to_owned());
            }
        }
        pins.extend(self.carried(input));
        self.begin(input.template, pins, record);
    }

    fn return_to(&mut self, name: &str, mut pins: Pins, record: &Record) {
        // Nodes that have joined since get the last version that is known to work.
        for (object, version) in record.stable().and_then(|it| self.revisions.get(it)).into_iter().flat_map(|it| &**it)
        {
            pins.entry(object.clone()).or_insert_with(|| version.clone());
        }
        for (object, version) in self.revisions.get(&self.wanted).into_iter().flat_map(|it| &**it) {
            if pins.get(object).is_some_and(|earlier| earlier != version) {
                let version = self.latest(object).unwrap_or(version).clone();
                self.undone.entry(object.clone()).or_insert(version);
            }
        }
        self.revisions.insert(name.to_owned(), Arc::new(pins));
        name.clone_into(&mut self.wanted);
    }

    fn follow_originals(&mut self, now: Time, input: &Input<'_>) -> Option<Pending> {
        let mut pins = Arc::clone(self.revisions.get(&self.wanted)?);
        let mut undone = std::mem::take(&mut self.undone);
        undone.retain(|object, it| version_of(input, object) == it && self.latest(object).is_some_and(|now| now != it));
        self.undone_edits.retain(|object| undone.contains_key(object));
        self.undone = undone;
        let changes = self.differences(input, Choice::shared);
        let pending = Pending::of(now, &changes, input.status.pending.as_ref())?;
        // A new revision would end an undo that is under way.
        if now < pending.until || input.status.phase == Phase::Undoing {
            return Some(pending);
        }
        let carried = self.carried(input);
        Arc::make_mut(&mut pins).extend(changes.into_iter().chain(carried));
        self.begin(input.template, Arc::unwrap_or_clone(pins), &input.status.record);
        None
    }

    /// Returns the originals that have changed, among one `part` of each choice. Pods keep the last object that they
    /// can get.
    fn differences(&self, input: &Input<'_>, part: fn(&Choice) -> &[String]) -> Pins {
        let choices = input.choices.get(template_of(&self.wanted)).map_or(input.choices(), Vec::as_slice).iter();
        let deleted =
            choices.clone().filter(|it| !it.objects.iter().any(|object| input.originals.contains_key(object)));
        let deleted: BTreeSet<&String> = deleted.flat_map(|it| &it.objects).collect();
        let objects = choices.flat_map(part).filter(|object| !deleted.contains(object));
        let versions = objects.map(|object| (object, version_of(input, object)));
        let changed = versions.filter(|(object, version)| {
            [self.latest(object), self.undone.get(*object)].into_iter().flatten().all(|known| known != version)
        });
        changed.map(|(object, version)| (object.clone(), version.to_owned())).collect()
    }

    fn begin(&mut self, template: &str, pins: Pins, record: &Record) {
        self.wanted = self.name_for(template, &pins, record);
        self.revisions.insert(self.wanted.clone(), Arc::new(pins));
    }

    /// Returns the name of the revision with this template and configuration, or a new name.
    fn name_for(&mut self, template: &str, pins: &Pins, record: &Record) -> String {
        let mut known = self.revisions.iter().filter(|(name, _)| template_of(name) == template).peekable();
        if known.peek().is_none() {
            return template.to_owned();
        }
        let same = known.filter(|(_, known)| ***known == *pins).map(|(name, _)| name);
        same.max_by_key(|name| record.completed.iter().position(|it| it == *name)).cloned().unwrap_or_else(|| {
            self.count += 1;
            format!("{template}-{}", self.count)
        })
    }

    /// Reads what [`Self::to_json`] wrote.
    pub fn from_json(json: &str) -> Option<Self> {
        let Stored { format, wanted, count, revisions, objects, undone, undone_edits, changes } =
            serde_json::from_str(json).ok()?;
        let bytes: usize = objects.iter().map(|(object, versions)| object.len() + versions.len() + 100).sum();
        (format == FORMAT && bytes.saturating_mul(revisions.len()) <= BYTES_MAX).then_some(())?;
        let mut all = vec![Pins::new(); revisions.len()];
        for (object, versions) in &objects {
            let mut last = "?";
            for (pins, version) in all.iter_mut().zip(versions.split(',')) {
                last = if version.is_empty() { last } else { version };
                pins.extend((last != "?").then(|| (object.clone(), last.trim_matches('-').to_owned())));
            }
        }
        let revisions = revisions.into_iter().zip(all.into_iter().map(Arc::new)).collect();
        Some(Self { wanted, revisions, undone, undone_edits, changes, count })
    }

    pub fn to_json(&self) -> String {
        let names: BTreeSet<&String> = self.revisions.values().flat_map(|pins| pins.keys()).collect();
        let row = |object: &String| {
            let mut last = "?";
            let versions = self.revisions.values().map(|pins| {
                let version = pins.get(object).map_or("?", |it| if it.is_empty() { "-" } else { it });
                if std::mem::replace(&mut last, version) == version { "" } else { version }
            });
            (object.clone(), versions.collect::<Vec<&str>>().join(","))
        };
        let stored = Stored {
            format: FORMAT,
            wanted: self.wanted.clone(),
            count: self.count,
            revisions: self.revisions.keys().cloned().collect(),
            objects: names.into_iter().map(row).collect(),
            undone: self.undone.clone(),
            undone_edits: self.undone_edits.clone(),
            changes: self.changes.clone(),
        };
        serde_json::json!(stored).to_string()
    }
}

fn version_of<'a>(input: &Input<'a>, object: &str) -> &'a str {
    input.originals.get(object).map_or("", |original| &original.version)
}
