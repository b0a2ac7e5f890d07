//! Keeps the ledger of a set with waves, and a copy of each version of a ConfigMap or Secret that its revisions pin.
//!
//! The ledger and the copies belong to the set. Pods name the copies, so agents need to know nothing about them.

use super::chooser::{Chooser, Choosers, Name};
use super::{Fit, Round, template};
use crate::cache::{Cache, Seen};
use crate::controllers::workloads::history::History;
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Plan, Planned, delete, names_from};
use crate::views::{
    ConfigMap, Content, DaemonSet, LEDGER, Pod, REVISION_HASH, Revision, Secret, controller_ref, resource,
};
use dhow_api::kinds::per_device;
use dhow_api::references::{self, RESOURCES};
use dhow_api::{Tree, meta};
use dhow_fleet::waves::config::{COPY_OF, Choice, Edit, Input, LEDGER_OF, Ledger, Next, Original, Pins, template_of};
use dhow_fleet::waves::{Requests, Status, UNDONE};
use dhow_state::Key;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const WARNINGS_MAX: usize = 3;
/// The annotation of a copy of 0.5 whose `is_held` says that its original has been undone.
const EARLIER_STATE: &str = "dhow.dev/copy-state";

/// Wakes the sets whose revisions may name a changed ConfigMap or Secret, or that own it.
pub(super) fn wake_users(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if !RESOURCES.iter().chain([&per_device::CLAIMS]).any(|resource| seen.is(resource)) {
        return;
    }
    let is_claim_update = seen.is(per_device::CLAIMS)
        && seen.old.is_some()
        && seen.new.as_ref().is_some_and(|new| !new.object.index.deleting);
    let is_own = per_device::may_be_own(&seen.key.name) && !is_claim_update;
    let owners = || seen.old.iter().chain(&seen.new).flat_map(|side| side.object.index.owners.iter());
    let name = format!("\"{}\"", seen.key.name);
    for set in cache.all::<DaemonSet>(&seen.key.namespace) {
        let uid = &set.object.index.uid;
        let mut revisions = cache.all::<Revision>(&seen.key.namespace).filter(|it| it.controller.as_ref() == Some(uid));
        let is_named = |it: &Arc<Revision>| {
            seen.key.name.ends_with(hash_of(it))
                || std::str::from_utf8(it.object.json()).is_ok_and(|it| it.contains(&name))
        };
        if is_own || owners().any(|owner| owner == uid) || (!seen.is(per_device::CLAIMS) && revisions.any(is_named)) {
            wake(set.object.key.clone());
        }
    }
}

impl<'a> Round<'a> {
    /// Plans the writes to the ledger or, once that is stored, to the copies. Returns the templates of the revisions.
    ///
    /// `status` is that of the waves, if the set has them. It is brought up to date with the ledger.
    pub(super) fn keep_configuration(
        &self,
        (set, present): (&Tree, Tree),
        history: &History<'a>,
        status: Option<&mut Status>,
        plan: &mut Plan,
    ) -> Choosers<'a> {
        let key = Key::new(resource::CONFIG_MAPS, Arc::clone(&self.set.object.key.namespace), ledger_name(self.set));
        let holder = content(self.ctx.cache, &key).filter(|it| it.ledger.is_some());
        let mut choosers = Choosers::new(Chooser::new(self.ctx.cache, self.set, self.hash, present));
        let Some(status) = status else {
            plan.writes.extend(holder.map(|it| delete(&it.object, Propagation::Background).into()));
            self.release_copies(history, plan);
            return choosers;
        };
        let stored = holder.and_then(|it| it.ledger.as_ref()).cloned().unwrap_or_default();
        status.record.forget(|name| name != template_of(name) && !stored.revisions.contains_key(name));
        let record = &status.record;
        // A Pod from before the ledger has the first revision of its template.
        let unmarked = self.pods().filter(|pod| !self.marks.contains_key(pod.object.index.uid.as_str()));
        let mut in_use: BTreeSet<&str> = unmarked.filter_map(|pod| pod.label(REVISION_HASH)).collect();
        in_use.extend(status.releases_in_use());
        let mut kept = in_use.clone();
        kept.extend(record.completed.iter().chain([&record.revision]).map(String::as_str));
        kept.retain(|name| revision_of(history, name).is_some() || record.stable() == Some(name));
        for (name, revision) in kept.iter().filter_map(|name| Some((*name, revision_of(history, name)?))) {
            choosers.add(name, || template::labelled(revision.template_tree(), template_of(name)));
        }
        let mut warnings = Vec::new();
        if holder.is_some() || choosers.all().any(|(_, chooser)| chooser.has_references()) {
            let nodes: Vec<&str> = self.spots.iter().map(|spot| spot.name).filter(|name| !name.is_empty()).collect();
            let used: BTreeSet<&str> = in_use.iter().map(|name| template_of(name)).chain([self.hash]).collect();
            let idle = self.spots.iter().filter(|spot| spot.pods.is_empty() && spot.fit != Fit::Starts);
            let idle: BTreeSet<&str> = idle.map(|spot| spot.name).collect();
            let choices =
                used.into_iter().filter_map(|hash| Some((hash, choosers.of_template(hash)?.choices(&nodes, &idle))));
            let mut choices = choices.collect();
            let ledger = self.adopt(stored.clone(), history, &kept, &record.revision, &choices);
            let originals = self.originals(&ledger, &choices);
            let is_undone = meta::annotation(set, UNDONE) == Some(&record.attempt.to_string());
            let in_use = &in_use;
            let kept = &kept;
            let input = Input {
                template: self.hash,
                status,
                is_undone,
                choices: &choices,
                originals: &originals,
                in_use,
                kept,
                requests: &Requests::of(set),
                withheld: &self.withheld(),
            };
            let Next { ledger: next, pending, pending_edits } = ledger.plan(self.ctx.now, &input);
            if next != stored || holder.is_some_and(|it| !self.owns(it)) {
                plan.writes.push(self.store(&key, holder, &next));
                warnings.push(format!(
                    "ConfigMap {} cannot be written, so Pods do not get their configuration in waves. See the events \
                     for the cause.",
                    key.name
                ));
            }
            choosers.pin(&stored, &status.devices);
            choosers.ledger = holder.and_then(|it| it.ledger.as_ref());
            choosers.choices = choices.remove(self.hash).unwrap_or_default();
            if plan.writes.is_empty() {
                self.keep_copies(stored.versions(status, in_use), history, plan);
                warnings.extend(self.warnings(&stored, in_use, &choosers));
            }
            pending
                .iter()
                .chain(&pending_edits)
                .filter(|it| it.until > self.ctx.now)
                .for_each(|it| plan.again_in(it.until.ms_since(self.ctx.now)));
            status.pending = pending;
            status.pending_edits = pending_edits;
        }
        status.warnings = warnings;
        choosers
    }

    fn pods(&self) -> impl Iterator<Item = &'a Arc<Pod>> {
        self.spots.iter().flat_map(|spot| &spot.pods).copied()
    }

    /// Returns the nodes that keep a Pod from before a restore.
    fn withheld(&self) -> BTreeSet<&str> {
        self.spots.iter().filter(|spot| spot.pods.iter().any(|pod| pod.is_withheld)).map(|spot| spot.name).collect()
    }

    fn owns(&self, content: &Content) -> bool {
        content.controller.as_ref() == Some(&self.set.object.index.uid)
    }

    fn original(&self, name: Name<'_>) -> Option<&'a Content> {
        content(self.ctx.cache, &name.key(self.set))
    }

    /// Returns the keys whose values an edit changes. Edits without any share an empty key.
    pub(super) fn edited_keys(&self, name: Name<'_>, edit: &Edit) -> Vec<String> {
        let copy = |version: &str| name.copy(self.ctx.cache, self.set, version);
        let old = copy(&edit.from).map(|it| it.object.tree()).unwrap_or_default();
        let new = copy(&edit.to).or_else(|| self.original(name)).map(|it| it.object.tree()).unwrap_or_default();
        let mut keys = Vec::new();
        for field in Content::FIELDS {
            let all = [&old, &new].into_iter().filter_map(|it| it[field].as_object()).flat_map(|it| it.keys());
            keys.extend(all.filter(|key| old[field].get(*key) != new[field].get(*key)).map(|key| name.key_id(key)));
        }
        if keys.is_empty() { vec![name.key_id("")] } else { keys }
    }

    /// Adds the revisions from before the ledger. Those of 0.5 own their copies, which end in the template's hash.
    fn adopt(
        &self,
        mut ledger: Ledger,
        history: &History<'_>,
        kept: &BTreeSet<&str>,
        wanted: &str,
        choices: &BTreeMap<&str, Vec<Choice>>,
    ) -> Ledger {
        let missing: Vec<&str> = kept.iter().copied().filter(|name| !ledger.revisions.contains_key(*name)).collect();
        for (hash, revision) in missing.into_iter().filter_map(|name| Some((name, revision_of(history, name)?))) {
            let is_wanted = ledger.wanted.is_empty() && hash == wanted;
            let mut pins = self.pins_of_pods(hash, choices.get(hash).map_or(&[], Vec::as_slice));
            for copy in self.copies(&revision.object.index.uid) {
                let id = Name::shared(&copy.object.key.resource, copy.copy_of.as_deref().unwrap_or_default()).id();
                let state = copy.object.metadata();
                if is_wanted
                    && meta::annotation(&state, EARLIER_STATE).is_some_and(|it| it.contains("\"is_held\":true"))
                {
                    ledger.undone.extend(self.original(Name::of(&id)).map(|it| (id.clone(), self.new_version(it))));
                }
                pins.insert(id, hash.to_owned());
            }
            ledger.revisions.insert(hash.to_owned(), Arc::new(pins));
            if is_wanted {
                hash.clone_into(&mut ledger.wanted);
            }
        }
        ledger
    }

    /// Recovers a revision whose ledger was deleted. The oldest Pods decide, because a halted rollout has not reached them.
    fn pins_of_pods(&self, hash: &str, choices: &[Choice]) -> Pins {
        let names = choices.iter().flat_map(|choice| &choice.objects).map(|id| Name::of(id));
        let names: BTreeMap<Key, Name<'_>> = names.map(|name| (name.key(self.set), name)).collect();
        let pods = self.pods().filter(|pod| pod.label(REVISION_HASH) == Some(hash));
        let oldest_first: BTreeMap<_, _> = pods.map(|pod| ((pod.created, &pod.object.key), pod)).collect();
        let namespace = &self.set.object.key.namespace;
        let mut pins = Pins::new();
        for (resource, copy) in oldest_first.into_values().flat_map(|pod| named_by(pod)) {
            let key = |name: &str| Key::new(resource, Arc::clone(namespace), name);
            let original = content(self.ctx.cache, &key(&copy)).and_then(|it| it.copy_of.as_deref());
            let Some(name) = original.and_then(|original| names.get(&key(original))) else { continue };
            if let Some(version) = copy.split(['-', '.']).find(|part| *name.copy_key(self.set, part).name == *copy) {
                pins.entry(name.id()).or_insert_with(|| version.to_owned());
            }
        }
        pins
    }

    fn originals(&self, ledger: &Ledger, choices: &BTreeMap<&str, Vec<Choice>>) -> BTreeMap<String, Original> {
        let mut ids: BTreeSet<&String> = choices.values().flatten().flat_map(|choice| &choice.objects).collect();
        ids.extend(ledger.revisions.values().flat_map(|pins| pins.keys()));
        let originals = ids.into_iter().filter_map(|id| {
            let name = Name::of(id);
            let original = self.original(Name::of(id))?;
            let copy = |version: &str| name.copy(self.ctx.cache, self.set, version);
            // A missing copy and that of an exempt object are about to get the original's content.
            let own = ledger.latest(id).filter(|version| !version.is_empty());
            let own = own.filter(|it| original.is_exempt || copy(it).is_none_or(|copy| copy.digest == original.digest));
            let others = [&ledger.undone].into_iter().chain(ledger.revisions.values().map(|pins| &**pins));
            let edits = ledger.changes.values().filter_map(|change| change.edits.get(id));
            let mut others = others.filter_map(|pins| pins.get(id)).chain(edits.map(|edit| &edit.from));
            let known = own.or_else(|| others.find(|it| copy(it).is_some_and(|copy| copy.digest == original.digest)));
            let version = known.cloned().unwrap_or_else(|| self.new_version(original));
            Some((id.clone(), Original { version, is_exempt: original.is_exempt }))
        });
        originals.collect()
    }

    /// Names a version without using its content, because users who may not read a Secret can read the name.
    fn new_version(&self, Content { object, .. }: &Content) -> String {
        let seed = format!("{} {} {}", self.set.object.index.uid, object.index.uid, object.revision.0);
        format!("{:010x}", names_from(seed.into_bytes().into_iter()).next_u64() >> 24)
    }

    fn store(&self, key: &Key, holder: Option<&Content>, ledger: &Ledger) -> Planned {
        let mut tree =
            holder.map_or_else(|| self.new_object(key, (LEDGER_OF, &self.set.object.key.name)), |it| it.object.tree());
        tree["data"] = json!({LEDGER: ledger.to_json()});
        meta::set(&mut tree, "metadata.ownerReferences", json!([controller_ref(&self.set.object)]));
        let why = format!("The revisions cannot be recorded in ConfigMap {}: ", key.name);
        let refused = Some(Note::warning(&self.set.object, "ConfigurationNotCopied", why));
        Planned {
            write: if holder.is_some() { Write::Update { tree } } else { Write::Create { tree } },
            done: None,
            refused,
        }
    }

    fn new_object(&self, key: &Key, (annotation, value): (&str, &str)) -> Tree {
        json!({"apiVersion": "v1", "kind": kind_of(&key.resource), "metadata": {"name": &*key.name,
            "namespace": &*key.namespace, "annotations": {annotation: value},
            "ownerReferences": [controller_ref(&self.set.object)]}})
    }

    fn keep_copies(&self, pinned: BTreeMap<(&str, &str), bool>, history: &History<'_>, plan: &mut Plan) {
        let mut kept = BTreeSet::new();
        for ((id, version), is_used) in pinned {
            let name = Name::of(id);
            let original = self.original(Name::of(id));
            let key = name.copy_key(self.set, version);
            match (name.copy(self.ctx.cache, self.set, version), original) {
                (Some(copy), _) => self.refresh(copy, original.filter(|it| it.is_exempt), plan),
                (None, Some(original)) if is_used && self.ctx.cache.object(&key).is_none() => {
                    let why = format!("Changes to {name} reach all nodes at once, because it cannot be copied: ");
                    let refused = Some(Note::warning(&self.set.object, "ConfigurationNotCopied", why));
                    let tree = with_content(self.new_object(&key, (COPY_OF, &original.object.key.name)), original);
                    plan.writes.push(Planned { write: Write::Create { tree }, done: None, refused });
                }
                (None, _) => {}
            }
            kept.insert(key);
        }
        self.delete_unused(self.all_copies(history).filter(|copy| !kept.contains(&copy.object.key)).collect(), plan);
    }

    /// Without waves, the copies that Pods still use follow their originals at once.
    fn release_copies(&self, history: &History<'_>, plan: &mut Plan) {
        for copy in self.delete_unused(self.all_copies(history).collect(), plan) {
            let name = Name::shared(&copy.object.key.resource, copy.copy_of.as_deref().unwrap_or_default());
            self.refresh(copy, self.original(name), plan);
        }
    }

    /// Deletes the copies that no Pod names, and returns the others.
    fn delete_unused(&self, copies: Vec<&'a Content>, plan: &mut Plan) -> Vec<&'a Content> {
        let pods = self.pods().filter(|_| !copies.is_empty());
        let named: BTreeSet<(&str, String)> = pods.flat_map(|pod| named_by(pod)).collect();
        let is_named = |it: &&Content| named.contains(&(&*it.object.key.resource, it.object.key.name.to_string()));
        let (used, unused): (Vec<&Content>, Vec<&Content>) = copies.into_iter().partition(is_named);
        plan.writes.extend(unused.into_iter().map(|copy| delete(&copy.object, Propagation::Background).into()));
        used
    }

    /// Makes the set own a copy, and gives that the content of an original.
    fn refresh(&self, copy: &Content, original: Option<&Content>, plan: &mut Plan) {
        let original = original.filter(|original| original.digest != copy.digest);
        if original.is_some() || !self.owns(copy) {
            let mut tree = original.into_iter().fold(copy.object.tree(), with_content);
            meta::set(&mut tree, "metadata.ownerReferences", json!([controller_ref(&self.set.object)]));
            plan.write(Write::Update { tree });
        }
    }

    fn all_copies(&self, history: &History<'_>) -> impl Iterator<Item = &'a Content> {
        let owners = history.revisions.iter().map(|revision| &revision.object).chain([&self.set.object]);
        owners.flat_map(|owner| self.copies(&owner.index.uid)).collect::<Vec<&Content>>().into_iter()
    }

    fn copies(&self, owner: &str) -> Vec<&'a Content> {
        let cache = self.ctx.cache;
        let objects = cache.dependents(owner).filter(|it| it.key.namespace == self.set.object.key.namespace);
        let objects = objects.filter(|it| !it.index.deleting).filter_map(|it| content(cache, &it.key));
        objects.filter(|it| it.copy_of.is_some()).collect()
    }

    /// Describes the first few objects that Pods do not get as they should.
    fn warnings(&self, ledger: &Ledger, in_use: &BTreeSet<&str>, choosers: &Choosers<'_>) -> Vec<String> {
        let pods = self.pods().filter(|pod| pod.active() && pod.label(REVISION_HASH) == Some(self.hash));
        let oldest = pods.min_by_key(|pod| pod.created).map(|pod| named_by(pod)).unwrap_or_default();
        let pins = ledger.revisions.get(choosers.wanted()).into_iter().flat_map(|pins| pins.iter());
        let warnings = pins.filter_map(|(id, version)| {
            let name = Name::of(id);
            if ledger.undone_edits.contains(id) {
                return Some(format!(
                    "The last edit of {name} was undone, so the Pods do not get it. Restore the original, or edit it again."
                ));
            }
            if ledger.undone.contains_key(id) {
                return Some(format!(
                    "{name} differs from what came back with this revision, which the Pods keep. Restore the original, \
                     or roll it out again with `dhow rollout restart`."
                ));
            }
            let version = ledger.latest(id).unwrap_or(version);
            let copy = (!version.is_empty()).then(|| name.copy(self.ctx.cache, self.set, version))?;
            match (self.original(name), copy) {
                (None, copy) => copy.filter(|copy| !copy.is_empty).map(|copy| {
                    format!(
                        "{name} was deleted, but Pods still get its pinned object {}. Create it again, or roll \
                         out a template that does not need it.",
                        copy.object.key.name
                    )
                }),
                (_, None) => Some(format!("{name} is not pinned, so its changes skip the waves. Check the namespace's quota.")),
                (Some(Content { object, .. }), _) => oldest.contains(&(&*object.key.resource, object.key.name.to_string())).then(|| {
                    format!("Pods use {name} itself, so its changes skip the waves. Replace them with `dhow rollout restart`.")
                }),
            }
        });
        warnings.chain(self.stranded_edits(ledger, in_use)).take(WARNINGS_MAX).collect()
    }

    /// Describes the edited objects that only the templates of earlier revisions name.
    fn stranded_edits(&self, ledger: &Ledger, in_use: &BTreeSet<&str>) -> BTreeSet<String> {
        let Some(wanted) = ledger.revisions.get(&ledger.wanted) else { return BTreeSet::new() };
        let earlier = in_use.iter().filter(|name| **name != ledger.wanted).filter_map(|it| ledger.revisions.get(*it));
        let dropped = earlier.flat_map(|pins| pins.iter()).filter(|(id, _)| !wanted.contains_key(*id));
        let warnings = dropped.filter_map(|(id, version)| {
            let name = Name::of(id);
            let original = self.original(name).filter(|original| !original.is_exempt)?;
            let is_edited =
                version.is_empty() || name.copy(self.ctx.cache, self.set, version)?.digest != original.digest;
            is_edited.then(|| {
                format!(
                    "{name} has changed, but no Pod gets that, because only an earlier template names it. Finish or \
                     undo the rollout."
                )
            })
        });
        warnings.collect()
    }
}

/// Returns the facts about a ConfigMap or a Secret.
pub(super) fn content<'a>(cache: &'a Cache, key: &Key) -> Option<&'a Content> {
    match &*key.resource {
        resource::SECRETS => cache.get::<Secret>(key).map(|it| it.content()),
        resource::CONFIG_MAPS => cache.get::<ConfigMap>(key).map(|it| it.content()),
        _ => None,
    }
}

pub(super) fn kind_of(resource: &str) -> &'static str {
    if resource == resource::SECRETS { "Secret" } else { "ConfigMap" }
}

fn ledger_name(set: &DaemonSet) -> String {
    meta::derived_name(&set.object.key.name, ".dhow-revisions")
}

fn with_content(mut tree: Tree, original: &Content) -> Tree {
    let original = original.object.tree();
    for field in Content::FIELDS {
        meta::set_or_remove(&mut tree, field, original.get(field).cloned());
    }
    tree
}

fn named_by(pod: &Pod) -> BTreeSet<(&'static str, String)> {
    let mut named = BTreeSet::new();
    references::each(&mut pod.object.only("spec"), &mut |resource, name, _| _ = named.insert((resource, name.clone())));
    named
}

fn revision_of<'a>(history: &History<'a>, name: &str) -> Option<&'a Arc<Revision>> {
    history.revisions.iter().copied().find(|revision| hash_of(revision) == template_of(name))
}

fn hash_of(revision: &Revision) -> &str {
    revision.object.index.label(REVISION_HASH).unwrap_or_default()
}
