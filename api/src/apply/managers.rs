//! The entries of `managedFields`, and how writes update them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use dhow_types::{ColdSort as _, Time};
use serde_json::{Map, json};

use super::prune::prune;
use super::set::{Node, Set};
use super::walk::{self, Difference, Shape};
use crate::decode::{self, Whole};
use crate::kinds::{Conversions, Kind, Subresource};
use crate::status::ApiError;
use crate::{Tree, full, meta, validate};

const MANAGED_FIELDS: &str = "metadata.managedFields";
/// What a client-side apply leaves behind: the configuration as its author wrote it.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The manager of kubectl's server-side apply, which takes over what was applied by the client before.
const KUBECTL: &str = "kubectl";
/// Owns what was there before anybody applied, if nobody had kept account.
const BEFORE_FIRST: &str = "before-first-apply";
/// Owns what the oldest updates have written once there are too many.
const ANCIENT: &str = "ancient-changes";
/// Most entries of updates; the oldest ones are merged then.
const UPDATES_MAX: usize = 10;

/// What belongs to nobody: the server sets it, or it names the object.
static UNOWNED: LazyLock<Set> = LazyLock::new(|| {
    let of_metadata = ["name", "namespace", "creationTimestamp", "selfLink", "uid", "clusterName", "generation"];
    let more = ["managedFields", "resourceVersion"];
    let mut metadata = Node::member();
    for name in of_metadata.into_iter().chain(more) {
        metadata.below.put(format!("f:{name}"), Node::member());
    }
    let mut set = Set::new();
    set.put("f:metadata".to_owned(), metadata);
    set.put("f:apiVersion".to_owned(), Node::member());
    set.put("f:kind".to_owned(), Node::member());
    set
});

/// Who writes.
#[derive(Clone, Copy, Debug)]
pub struct Manager<'a> {
    /// `fieldManager`, or the client's name.
    pub name: &'a str,
    /// `status`, `scale`, …; empty for the object itself.
    pub subresource: &'a str,
    /// The present time.
    pub now: Time,
}

/// A configuration that is applied.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The fields that its author cares for.
    pub config: Tree,
    /// Whether fields of others are taken over.
    pub force: bool,
}

/// A field that somebody else has written with another value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// Who, as messages say it: `"helm"`, `"kubectl-edit" using apps/v1`.
    pub manager: String,
    /// `.spec.replicas`
    pub field: String,
}

/// Why a configuration cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It is no configuration of this type.
    #[error("{0}")]
    Untyped(String),
    /// Others own what it would change.
    #[error("{} fields are managed by others", .0.len())]
    Conflicts(Vec<Conflict>),
    /// The object cannot be converted to the version of another manager.
    #[error("{}", .0.message)]
    Conversion(ApiError),
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    name: String,
    applies: bool,
    api_version: String,
    subresource: String,
    time: Option<String>,
    fields: Set,
}

impl Entry {
    fn new(by: Manager<'_>, applies: bool, kind: &Kind, fields: Set) -> Entry {
        Entry {
            name: by.name.to_owned(),
            applies,
            api_version: kind.api_version(),
            subresource: by.subresource.to_owned(),
            time: Some(by.now.to_rfc3339()),
            fields,
        }
    }

    /// Whether both are entries of one writer. What is applied is one configuration in whatever version.
    fn is_of_same(&self, other: &Entry) -> bool {
        (&self.name, self.applies, &self.subresource) == (&other.name, other.applies, &other.subresource)
            && (self.applies || self.api_version == other.api_version)
    }

    fn read(tree: &Tree) -> Option<Entry> {
        let text = |field: &str| meta::text(tree, field).to_owned();
        let applies = match meta::text(tree, "operation") {
            "Apply" => true,
            "Update" => false,
            _ => return None,
        };
        let none = Tree::Object(Map::new());
        let fields = Set::from_tree(meta::at(tree, "fieldsV1").unwrap_or(&none))?;
        let is_complete = !text("apiVersion").is_empty() && text("fieldsType") == "FieldsV1";
        is_complete.then(|| Entry {
            name: text("manager"),
            applies,
            api_version: text("apiVersion"),
            subresource: text("subresource"),
            time: Some(text("time")).filter(|time| !time.is_empty()),
            fields,
        })
    }

    fn into_tree(self) -> Tree {
        let mut tree = json!({
            "manager": self.name,
            "operation": if self.applies { "Apply" } else { "Update" },
            "apiVersion": self.api_version,
        });
        if let Some(time) = &self.time {
            tree["time"] = time.as_str().into();
        }
        tree["fieldsType"] = "FieldsV1".into();
        tree["fieldsV1"] = self.fields.into_tree();
        if !self.subresource.is_empty() {
            tree["subresource"] = self.subresource.as_str().into();
        }
        tree
    }

    /// Who it is, in messages.
    fn shown(&self) -> String {
        let mut text = crate::field::quote(&self.name);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {}", crate::field::quote(&self.subresource)));
        }
        if !self.applies {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }
}

/// The effect of a write, as paths of one API version.
struct Change {
    written: Set,
    removed: Set,
}

impl From<Difference> for Change {
    fn from(Difference { mut added, modified, removed }: Difference) -> Change {
        added.below.unite(modified.below);
        Change { written: added.below, removed: removed.below }
    }
}

/// Computes the effect of a write for each version that `entries` use, except for that of `kind`. Removes the entries of
/// versions that no longer exist.
fn changes_in_other_versions(
    kind: &Kind,
    entries: &mut Vec<Entry>,
    (old, new): (Option<&Tree>, &Tree),
    subresource: &str,
    conversions: &Conversions,
) -> Result<BTreeMap<String, Change>, ApiError> {
    let own = kind.api_version();
    let mut changes = BTreeMap::new();
    entries.retain(|entry| entry.api_version == own || kind.in_version(&entry.api_version).is_some());
    for Entry { api_version, .. } in entries.iter().filter(|entry| entry.api_version != own) {
        let Some(other) = kind.in_version(api_version).filter(|_| !changes.contains_key(api_version)) else { continue };
        // Both are requested before either result is used, so that one webhook call converts both.
        let old = old.map_or_else(|| Ok(empty(&other)), |old| conversions.convert(old, kind, &other));
        let new = conversions.convert(new, kind, &other);
        changes.insert(api_version.clone(), difference(&other, &old?, &new?, subresource).into());
    }
    Ok(changes)
}

/// The entries of an object; nothing if one of them cannot be read.
fn entries(tree: &Tree) -> Option<Vec<Entry>> {
    meta::list(tree, MANAGED_FIELDS).iter().map(Entry::read).collect()
}

/// Whether account is kept of who writes the object.
pub fn is_tracked(tree: &Tree) -> bool {
    !meta::list(tree, MANAGED_FIELDS).is_empty()
}

fn set_entries(tree: &mut Tree, mut entries: Vec<Entry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    if entries.is_empty() {
        meta::remove(tree, MANAGED_FIELDS);
        return;
    }
    entries.cold_sort_by(|a, b| {
        let key = |entry: &Entry| (!entry.applies, entry.time.clone(), entry.name.clone(), entry.subresource.clone());
        key(a).cmp(&key(b))
    });
    meta::set(tree, MANAGED_FIELDS, entries.into_iter().map(Entry::into_tree).collect::<Vec<_>>());
}

/// What a write by this way cannot change, whatever it says.
fn reset_fields(kind: &Kind, subresource: &str) -> &'static [&'static str] {
    match subresource {
        "" if kind.is_custom() && !kind.has(Subresource::Status) => &[],
        "" => &["status"],
        "status" if kind.is_custom() => &["metadata", "spec"],
        "status" => &["spec"],
        _ => &[],
    }
}

/// An object of the kind that says nothing.
fn empty(kind: &Kind) -> Tree {
    let mut tree = Tree::Object(Map::new());
    decode::normalize(&mut tree, kind.schema(), Whole::Yes);
    tree
}

/// Keeps account of an update: what it has changed is its writer's now. An object that is not tracked stays so; `old` is
/// nothing for a new one.
pub fn track(kind: &Kind, old: Option<&Tree>, new: &mut Tree, by: Manager<'_>, conversions: &Conversions) {
    let live = || old.and_then(entries).unwrap_or_default();
    let mut kept = match meta::at(new, MANAGED_FIELDS) {
        // An entry that says nothing asks to begin anew.
        Some(given) if by.subresource.is_empty() && *given == json!([{}]) => Vec::new(),
        Some(_) if by.subresource.is_empty() => entries(new).filter(|given| !given.is_empty()).unwrap_or_else(live),
        _ => live(),
    };
    meta::remove(new, MANAGED_FIELDS);
    if kept.is_empty() && old.is_some() {
        return;
    }
    let nothing = if old.is_none() { empty(kind) } else { Tree::Null };
    let change = Change::from(difference(kind, old.unwrap_or(&nothing), new, by.subresource));
    // A broken conversion webhook must not block updates. Without it, only paths that the versions share are taken over.
    let others =
        changes_in_other_versions(kind, &mut kept, (old, new), by.subresource, conversions).unwrap_or_default();
    for entry in &mut kept {
        let Change { written, removed } = others.get(&entry.api_version).unwrap_or(&change);
        entry.fields = entry.fields.difference(written).difference(removed);
    }
    let own = Entry::new(by, false, kind, change.written.difference(&UNOWNED));
    if !own.fields.is_empty() {
        add_entry(&mut kept, own);
    }
    merge_oldest(&mut kept);
    set_entries(new, kept);
}

/// Adds an entry, or merges it into the one of the same manager.
fn add_entry(entries: &mut Vec<Entry>, new: Entry) {
    match entries.iter_mut().find(|entry| entry.is_of_same(&new)) {
        Some(entry) => {
            entry.fields.unite(new.fields);
            entry.time = new.time;
        }
        None => entries.push(new),
    }
}

/// Gives the updates of the manager `from` to the manager `to`.
pub fn rename(tree: &mut Tree, from: &str, to: &str) {
    if !meta::list(tree, MANAGED_FIELDS).iter().any(|entry| meta::text(entry, "manager") == from) {
        return;
    }
    let Some(all) = entries(tree) else { return };
    let mut renamed = Vec::new();
    for mut entry in all {
        if entry.name == from && !entry.applies {
            entry.name = to.to_owned();
        }
        add_entry(&mut renamed, entry);
    }
    set_entries(tree, renamed);
}

fn difference(kind: &Kind, old: &Tree, new: &Tree, subresource: &str) -> Difference {
    let mut found = Difference::default();
    walk::compare(Some(old), Some(new), Shape::of(kind.schema()), &mut found);
    let reset = reset_fields(kind, subresource);
    for node in [&mut found.added, &mut found.modified, &mut found.removed] {
        node.below = std::mem::take(&mut node.below).without_fields(reset);
    }
    found
}

/// Merges the oldest updates into one entry for each API version until at most [`UPDATES_MAX`] are left.
fn merge_oldest(entries: &mut Vec<Entry>) {
    let is_named = |entry: &Entry| !entry.applies && entry.name != ANCIENT;
    let mut updates = entries.iter().filter(|entry| !entry.applies).count();
    if updates <= UPDATES_MAX {
        return;
    }
    let mut named: Vec<Entry> = entries.extract_if(.., |entry| is_named(entry)).collect();
    named.cold_sort_by(|a, b| (&a.time, &a.name).cmp(&(&b.time, &b.name)));
    let ancient = entries.extract_if(.., |entry| !entry.applies && entry.subresource.is_empty());
    let mut merged: BTreeMap<String, Entry> = ancient.map(|entry| (entry.api_version.clone(), entry)).collect();
    for entry in named {
        if updates <= UPDATES_MAX {
            entries.push(entry);
        } else if let Some(ancient) = merged.get_mut(&entry.api_version) {
            ancient.fields.unite(entry.fields);
            ancient.time = entry.time;
            updates -= 1;
        } else {
            let ancient = Entry { name: ANCIENT.to_owned(), subresource: String::new(), ..entry };
            merged.insert(ancient.api_version.clone(), ancient);
        }
    }
    entries.extend(merged.into_values());
}

/// Puts a configuration over an object, or makes one of it. Gives the object with its entries.
pub fn apply(
    kind: &Kind,
    live: Option<&Tree>,
    applied: Applied,
    by: Manager<'_>,
    conversions: &Conversions,
) -> Result<Tree, Refusal> {
    let Applied { mut config, force } = applied;
    let shape = Shape::of(kind.schema());
    decode::normalize_values(&mut config, kind.schema());
    let nothing = empty(kind);
    let before = live.unwrap_or(&nothing);
    let mut kept = entries(before).unwrap_or_default();
    if kept.is_empty() && live.is_some() {
        let first = Manager { name: BEFORE_FIRST, ..by };
        let all = difference(kind, &nothing, before, by.subresource).added.below;
        kept.push(Entry::new(first, false, kind, all.difference(&UNOWNED)));
    }
    let named =
        walk::fields(&config, shape).map_err(Refusal::Untyped)?.without_fields(reset_fields(kind, by.subresource));
    let mut own = Entry::new(by, true, kind, named);
    let last = kept.iter().position(|entry| entry.is_of_same(&own)).map(|at| kept.remove(at));

    let mut new = walk::merge(Some(before), &config, shape);
    if let Some(last) = last.as_ref().filter(|last| !last.fields.is_empty()) {
        let owned = kept.iter().chain([&own]).map(|entry| (entry.api_version.as_str(), &entry.fields));
        new = prune(kind, new, (&last.api_version, &last.fields), owned, conversions).map_err(Refusal::Conversion)?;
    }
    let asked = difference(kind, before, &new, by.subresource);
    decode::normalize(&mut new, kind.schema(), Whole::Yes);
    let done = difference(kind, before, &new, by.subresource);
    // An empty value that was applied to a field without one changes nothing.
    let mut written = asked.added.below.intersection(&done.added.below);
    written.unite(asked.modified.below);
    let mut changes = changes_in_other_versions(kind, &mut kept, (live, &new), by.subresource, conversions)
        .map_err(Refusal::Conversion)?;
    changes.insert(kind.api_version(), Change { written, removed: done.removed.below });
    settle_conflicts(kind, before, &mut kept, &changes, force || live.is_none(), by.name)?;
    own.fields = own.fields.difference(&UNOWNED);
    if by.name == KUBECTL && meta::annotation(&new, LAST_APPLIED).is_some_and(|text| !text.is_empty()) {
        remember_applied(&mut new, config);
    }
    // The time is that of the last change.
    let is_same = |last: &Entry| last.fields == own.fields && is_same_beside_entries(before, &new);
    if let Some(last) = last.filter(is_same) {
        own.time = last.time;
    }
    kept.push(own);
    set_entries(&mut new, kept);
    Ok(new)
}

/// Whether two forms of an object differ in nothing but the times of their entries. What is applied again may look like a
/// change until all defaults are there: `stringData` of a Secret, `creationTimestamp: null`.
pub fn is_unchanged(new: &Tree, old: &Tree) -> bool {
    let entries = |tree: &Tree| {
        let without_time = |entry: &Tree| {
            let mut entry = entry.clone();
            meta::remove(&mut entry, "time");
            entry.to_string()
        };
        // Their order follows from their times.
        let mut entries: Vec<String> = meta::list(tree, MANAGED_FIELDS).iter().map(without_time).collect();
        entries.sort_unstable();
        entries
    };
    let metadata = |tree| meta::at(tree, "metadata").unwrap_or(&Tree::Null);
    is_equal_beside("metadata", new, old)
        && is_equal_beside("managedFields", metadata(new), metadata(old))
        && entries(new) == entries(old)
}

fn is_equal_beside(field: &str, new: &Tree, old: &Tree) -> bool {
    let [mut news, olds] =
        [new, old].map(|tree| tree.as_object().into_iter().flatten().filter(move |(key, _)| *key != field));
    news.clone().count() == olds.count() && news.all(|(key, value)| old.get(key) == Some(value))
}

fn is_same_beside_entries(old: &Tree, new: &Tree) -> bool {
    let [old, new] = [old, new].map(|tree| {
        let mut tree = tree.clone();
        meta::remove(&mut tree, MANAGED_FIELDS);
        tree
    });
    old == new
}

/// Takes what is changed from those who own it, or says who they are.
fn settle_conflicts(
    kind: &Kind,
    live: &Tree,
    others: &mut [Entry],
    changes: &BTreeMap<String, Change>,
    force: bool,
    name: &str,
) -> Result<(), Refusal> {
    let conflicts: Vec<Set> =
        others.iter().map(|entry| entry.fields.intersection(&changes[&entry.api_version].written)).collect();
    if !force && conflicts.iter().any(|set| !set.is_empty()) {
        // What kubectl applied by itself before is its own, whoever is said to have written it.
        let allowed = if name == KUBECTL { last_applied(kind, live) } else { Set::new() };
        let left = conflicts.iter().map(|set| set.difference(&allowed));
        let left = others.iter().zip(left).flat_map(|(entry, set)| {
            set.paths().into_iter().map(|field| Conflict { manager: entry.shown(), field }).collect::<Vec<_>>()
        });
        let left: Vec<Conflict> = left.collect();
        if !left.is_empty() {
            return Err(Refusal::Conflicts(left));
        }
    }
    for (entry, conflict) in others.iter_mut().zip(&conflicts) {
        entry.fields = entry.fields.difference(conflict).difference(&changes[&entry.api_version].removed);
    }
    Ok(())
}

/// The fields of the last client-side apply that are still as they were applied.
fn last_applied(kind: &Kind, live: &Tree) -> Set {
    let text = meta::annotation(live, LAST_APPLIED).unwrap_or("");
    let Ok(mut config) = serde_json::from_str::<Tree>(text) else { return Set::new() };
    if meta::api_version(&config) != kind.api_version() {
        return Set::new();
    }
    decode::normalize_values(&mut config, kind.schema());
    let shape = Shape::of(kind.schema());
    let mut changed = Difference::default();
    walk::compare(Some(&config), Some(live), shape, &mut changed);
    let Ok(fields) = walk::fields(&config, shape) else { return Set::new() };
    let Difference { added, modified, removed } = changed;
    [added, modified, removed].iter().fold(fields, |fields, other| fields.difference(&other.below))
}

/// Writes what was applied where a client-side apply looks for it, so that both ways can be mixed.
fn remember_applied(tree: &mut Tree, mut config: Tree) {
    if let Some(annotations) = meta::at_mut(&mut config, "metadata.annotations").and_then(Tree::as_object_mut) {
        full::remove(annotations, LAST_APPLIED);
    }
    meta::set_annotation(tree, LAST_APPLIED, &format!("{config}\n"));
    let bytes: usize = meta::annotations(tree).map(|(key, value)| key.len() + value.len()).sum();
    if bytes > validate::ANNOTATIONS_BYTES_MAX
        && let Some(annotations) = meta::at_mut(tree, "metadata.annotations").and_then(Tree::as_object_mut)
    {
        full::remove(annotations, LAST_APPLIED);
    }
}
