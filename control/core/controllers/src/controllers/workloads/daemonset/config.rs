//! Gives each revision of a set with waves its own copies of the ConfigMaps and Secrets that its Pods use.
//!
//! A copy belongs to its ControllerRevision. Pods name the copies, so agents need to know nothing about them.

use super::Round;
use crate::cache::{Cache, Seen};
use crate::controllers::workloads::history::History;
use crate::controllers::workloads::pods;
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Plan, Planned, delete, names_from};
use crate::views::{Pod, REVISION_HASH, Revision, controller_ref, resource};
use dhow_api::references::{RESOURCES, each as each_reference};
use dhow_api::{Tree, meta};
use dhow_fleet::waves::ENABLED;
use dhow_fleet::waves::config::{Tracking, Update};
use dhow_state::{Key, Object};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The annotations of a copy: the name of its source, and its [`Tracking`].
const SOURCE: &str = "dhow.dev/copy-of";
const TRACKING: &str = "dhow.dev/copy-state";
const WARNINGS_MAX: usize = 3;
const CONTENT: [&str; 2] = ["data", "binaryData"];
/// It must follow a rotation of the CA at once.
const ROOT_CA: &str = "kube-root-ca.crt";
/// Leaves room for the revision's hash.
const NAME_CHARS_MAX: usize = 240;

/// Wakes the sets whose revisions may name a changed ConfigMap or Secret, or own it.
pub(super) fn wake_users(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if !RESOURCES.iter().any(|resource| seen.is(resource)) {
        return;
    }
    let name = format!("\"{}\"", seen.key.name);
    for revision in cache.all::<Revision>(&seen.key.namespace) {
        let owner = revision.controller.as_ref().and_then(|uid| cache.by_uid(uid));
        let Some(set) = owner.filter(|owner| *owner.key.resource == *resource::DAEMON_SETS) else { continue };
        let is_named = || std::str::from_utf8(revision.object.json()).is_ok_and(|json| json.contains(&name));
        if seen.key.name.ends_with(hash_of(revision)) || is_named() {
            wake(set.key.clone());
        }
    }
}

/// Makes a template name the copies that its revision has, or will have when their sources appear.
pub(super) fn pin(cache: &Cache, revision: &Revision, template: &mut Tree) {
    each_reference(template, &mut |resource, name, _| {
        let (key, source) = (copy_key(revision, resource, name), source_key(revision, resource, name));
        let is_awaited = name != ROOT_CA && cache.object(&key).or(cache.object(&source)).is_none();
        if is_awaited || copy_of(cache, revision, resource, name).is_some() {
            *name = key.name.to_string();
        }
    });
}

impl Round<'_> {
    /// Plans the writes to copies. Pods wait for them, unless they are refused.
    pub(super) fn keep_copies(&mut self, history: &History<'_>, plan: &mut Plan) {
        let (cache, record) = (self.ctx.cache, self.waves.as_ref().map(|waves| &waves.status.record));
        let mut needed: BTreeSet<&str> = BTreeSet::new();
        if history.revisions.iter().any(|revision| copies(cache, revision).next().is_some()) {
            needed.extend(self.spots.iter().flat_map(|spot| &spot.pods).filter_map(|pod| pod.label(REVISION_HASH)));
            // An undo can be repeated.
            needed.extend(record.iter().flat_map(|it| it.completed.iter().map(String::as_str).chain([self.hash])));
        }
        for (revision, copy) in history.revisions.iter().flat_map(|it| copies(cache, it).map(move |copy| (it, copy))) {
            let tree = copy.tree();
            let name = meta::annotation(&tree, SOURCE).unwrap_or_default();
            let source = cache.object(&source_key(revision, &copy.key.resource, name));
            let Some(source) = source.map(|source| source.tree()).filter(|_| needed.contains(hash_of(revision))) else {
                plan.writes.extend(
                    (!needed.contains(hash_of(revision))).then(|| delete(copy, Propagation::Background).into()),
                );
                continue;
            };
            if record.is_none() || is_exempt(&source) {
                replace(&tree, &source, Some(Tracking { number: revision.number, ..Tracking::default() }), plan);
            } else if hash_of(revision) == self.hash {
                self.follow(history, (copy, &tree), &source, plan);
            }
        }
        let Some(record) = record else { return };
        let is_used = |it: &&&Arc<Revision>| [Some(self.hash), record.stable()].contains(&Some(hash_of(it)));
        history.revisions.iter().filter(is_used).for_each(|revision| self.create_copies(revision, plan));
        let warnings = self.warnings(history.present);
        self.waves.iter_mut().for_each(|waves| waves.status.warnings.clone_from(&warnings));
    }

    /// Describes the first few sources that the Pods of the wanted revision do not get as they should.
    fn warnings(&self, revision: &Revision) -> Vec<String> {
        let cache = self.ctx.cache;
        let pods = self.spots.iter().flat_map(|spot| &spot.pods).filter(|pod| pod.active() && self.is_present(pod));
        let oldest = pods.min_by_key(|pod| pod.created).map(|pod| references(&mut pod.object.only("spec")));
        let named = references(&mut revision.template_tree());
        let warnings = named.into_keys().filter_map(|(resource, name)| {
            let (what, copy) = (format!("{} {name}", kind_of(resource)), copy_of(cache, revision, resource, &name));
            if cache.object(&source_key(revision, resource, &name)).is_none() {
                // An empty copy only stands for a missing optional source.
                let copy = copy.filter(|copy| CONTENT.iter().any(|field| copy.part(field).is_object()))?;
                return Some(format!(
                    "{what} was deleted, but Pods still get its copy {}. Create it again, or roll out a template \
                     that does not need it.",
                    copy.key.name
                ));
            }
            let Some(copy) = copy else {
                return Some(format!(
                    "{what} has no copy, so its changes skip the waves. Check the namespace's quota."
                ));
            };
            if tracking_of(&copy.metadata()).is_held {
                return Some(format!(
                    "{what} differs from the copy that came back with this revision, which the Pods keep. Restore the \
                     original, or roll its content out with `dhow rollout restart`."
                ));
            }
            oldest.as_ref().filter(|used| used.contains_key(&(resource, name))).map(|_| {
                format!(
                    "Pods use {what} itself, so its changes skip the waves. Replace them with `dhow rollout restart`."
                )
            })
        });
        warnings.take(WARNINGS_MAX).collect()
    }

    fn create_copies(&self, revision: &Revision, plan: &mut Plan) {
        let (cache, namespace) = (self.ctx.cache, &revision.object.key.namespace);
        for ((resource, name), is_optional) in references(&mut revision.template_tree()) {
            let (key, source) =
                (copy_key(revision, resource, &name), cache.object(&source_key(revision, resource, &name)));
            // An empty copy stands for a missing optional source, whose arrival is then a change like any other.
            let source = source.map(|source| source.tree()).or_else(|| is_optional.then(|| json!({})));
            let Some(source) = source.filter(|_| cache.object(&key).is_none()) else { continue };
            let (tracking, kind) = (Tracking::new(self.ctx.now, revision.number), kind_of(resource));
            let empty = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": &*key.name,
                "namespace": &**namespace, "annotations": {SOURCE: name},
                "ownerReferences": [controller_ref(&revision.object)]}});
            let why = format!("Changes to {kind} {name} reach all nodes at once, because it cannot be copied: ");
            let refused = Some(Note::warning(&self.set.object, "ConfigurationNotCopied", why));
            let write = Write::Create { tree: with_content(&empty, &source, Some(tracking)) };
            plan.writes.push(Planned { write, done: None, refused });
        }
    }

    /// Lets a copy of the wanted revision follow its source.
    fn follow(&self, history: &History<'_>, (copy, tree): (&Object, &Tree), source: &Tree, plan: &mut Plan) {
        let known = tracking_of(tree);
        let has_spread = self.waves.as_ref().is_some_and(|waves| waves.status.record.has_spread());
        let (tracking, update) =
            known.follow(self.ctx.now, history.present.number, has_spread, (digest(tree), digest(source)));
        tracking.due().into_iter().for_each(|at| plan.again_in(at.ms_since(self.ctx.now)));
        let before = plan.writes.len();
        // The others go first, because only the old content of this copy tells which they are.
        for revision in history.revisions.iter().filter(|it| update == Update::Shared && hash_of(it) != self.hash) {
            let other = copy_of(self.ctx.cache, revision, &copy.key.resource, meta::name(source)).map(|it| it.tree());
            other.filter(|other| digest(other) == digest(tree)).inspect(|other| replace(other, source, None, plan));
        }
        if update == Update::Own {
            replace(tree, source, Some(tracking), plan);
            let started = self.spots.iter().flat_map(|spot| &spot.pods).filter(|it| it.active() && self.is_present(it));
            // The others have their device's own object instead.
            let uses_it = |pod: &&&Arc<Pod>| {
                let mut used = references(&mut pod.object.only("spec")).into_keys();
                used.any(|(of, name)| {
                    *of == *copy.key.resource && [&*copy.key.name, meta::name(source)].contains(&&*name)
                })
            };
            started.filter(uses_it).for_each(|pod| pods::remove(&self.set.object, pod, plan));
        } else if plan.writes.len() == before {
            replace(tree, if update == Update::None { tree } else { source }, Some(tracking), plan);
        }
    }
}

/// Returns whether the changes to a source are meant for all nodes at once.
fn is_exempt(source: &Tree) -> bool {
    meta::annotation(source, ENABLED) == Some("false") || source["type"] == "kubernetes.io/service-account-token"
}

fn replace(copy: &Tree, source: &Tree, tracking: Option<Tracking>, plan: &mut Plan) {
    let tree = with_content(copy, source, tracking);
    if tree != *copy {
        plan.write(Write::Update { tree });
    }
}

fn with_content(copy: &Tree, source: &Tree, tracking: Option<Tracking>) -> Tree {
    let mut tree = copy.clone();
    for field in CONTENT {
        match source.get(field) {
            Some(content) => tree[field] = content.clone(),
            None => _ = meta::remove(&mut tree, field),
        }
    }
    tracking.inspect(|tracking| meta::set_annotation(&mut tree, TRACKING, &json!(tracking).to_string()));
    tree
}

fn digest(object: &Tree) -> u64 {
    let mut content = json!(CONTENT.map(|field| &object[field]));
    content.sort_all_objects();
    names_from(content.to_string().into_bytes().into_iter()).next_u64()
}

fn tracking_of(copy: &Tree) -> Tracking {
    meta::annotation(copy, TRACKING).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

fn kind_of(resource: &str) -> &'static str {
    if resource == resource::SECRETS { "Secret" } else { "ConfigMap" }
}

fn source_key(revision: &Revision, resource: &str, name: &str) -> Key {
    Key::new(resource, revision.object.key.namespace.clone(), name)
}

/// Returns what a template names, and whether its Pods start without it.
fn references(template: &mut Tree) -> BTreeMap<(&'static str, String), bool> {
    let mut named = BTreeMap::new();
    each_reference(template, &mut |resource, name, is_optional| {
        if name != ROOT_CA {
            *named.entry((resource, name.clone())).or_insert(true) &= is_optional;
        }
    });
    named
}

fn hash_of(revision: &Revision) -> &str {
    revision.object.index.label(REVISION_HASH).unwrap_or_default()
}

fn copy_key(revision: &Revision, resource: &str, source: &str) -> Key {
    Key::new(resource, revision.object.key.namespace.clone(), copy_name(source, hash_of(revision)))
}

pub(super) fn copy_name(source: &str, hash: &str) -> String {
    let prefix: String = source.chars().take(NAME_CHARS_MAX).collect();
    format!("{}-{hash}", prefix.trim_end_matches('.'))
}

fn copies<'a>(cache: &'a Cache, revision: &'a Revision) -> impl Iterator<Item = &'a Arc<Object>> {
    let is_copy =
        |it: &&Arc<Object>| RESOURCES.contains(&&*it.key.resource) && it.key.namespace == revision.object.key.namespace;
    cache.dependents(&revision.object.index.uid).filter(move |it| is_copy(it) && !it.index.deleting)
}

fn copy_of<'a>(cache: &'a Cache, revision: &'a Revision, resource: &str, source: &str) -> Option<&'a Arc<Object>> {
    let key = copy_key(revision, resource, source);
    copies(cache, revision).find(|copy| copy.key == key && meta::annotation(&copy.metadata(), SOURCE) == Some(source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_name_loses_a_final_dot_and_keeps_a_final_hyphen() {
        let start = "x".repeat(NAME_CHARS_MAX - 1);
        assert_eq!(copy_name(&format!("{start}.b"), "h"), format!("{start}-h"));
        // Copies are found by name, and existing ones have this form.
        assert_eq!(copy_name(&format!("{start}-b"), "h"), format!("{start}--h"));
    }
}
