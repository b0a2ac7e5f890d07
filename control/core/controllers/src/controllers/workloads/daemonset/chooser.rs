//! Chooses the ConfigMaps, Secrets and claims of a node's Pod: the node's own, its Site's or the shared ones, and with
//! waves the copies that the Pod's revision pins.
//!
//! The Pod names them, so agents need to know nothing about this, and a node may read only its own.

use super::config::{content, kind_of};
use crate::cache::Cache;
use crate::plan::names_from;
use crate::views::{Content, DaemonSet, Node, Phase, Pod};
use dhow_api::kinds::per_device::{self, CHOSEN, CLAIMS, CONFIGURATION, Device, Entry};
use dhow_api::{Tree, meta, references};
use dhow_fleet::waves::changes::{self, Layer};
use dhow_fleet::waves::config::{Choice, Ledger, Pins, template_of};
use dhow_state::Key;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// It must follow a rotation of the CA at once, so it is never copied.
const ROOT_CA: &str = "kube-root-ca.crt";
/// Leaves room for a version.
const NAME_CHARS_MAX: usize = 240;

/// The name of a ConfigMap or Secret, in the two parts between which a copy has its version.
#[derive(Clone, Copy)]
pub(super) struct Name<'a> {
    resource: &'a str,
    /// The name in the template.
    stem: &'a str,
    /// Names the node or Site. A node chooses its name, so a version after this would let it name another's copy.
    owner: &'a str,
}

impl<'a> Name<'a> {
    pub(super) fn shared(resource: &'a str, stem: &'a str) -> Self {
        Self { resource, stem, owner: "" }
    }

    /// `chosen` is the reference itself, or the name of a device's own object for it.
    fn chosen(resource: &'a str, stem: &'a str, chosen: &'a str) -> Self {
        Self { resource, stem, owner: chosen.strip_prefix(stem).unwrap_or_default() }
    }

    /// Returns its key in a ledger.
    pub(super) fn id(self) -> String {
        format!("{}/{}/{}", self.resource, self.stem, self.owner)
    }

    /// Returns the name of one of its keys, which is the same for all nodes and Sites.
    pub(super) fn key_id(self, key: &str) -> String {
        format!("{}/{}/{key}", self.resource, self.stem)
    }

    pub(super) fn of(id: &'a str) -> Self {
        let mut parts = id.split('/');
        let [resource, stem, owner] = [(); 3].map(|()| parts.next().unwrap_or_default());
        Self { resource, stem, owner }
    }

    pub(super) fn key(self, set: &DaemonSet) -> Key {
        Key::new(self.resource, Arc::clone(&set.object.key.namespace), [self.stem, self.owner].concat())
    }

    pub(super) fn copy_key(self, set: &DaemonSet, version: &str) -> Key {
        Key::new(self.resource, Arc::clone(&set.object.key.namespace), self.copy_name(version))
    }

    fn copy_name(self, version: &str) -> String {
        let stem = self.stem.get(..NAME_CHARS_MAX).unwrap_or(self.stem).trim_end_matches('.');
        if self.owner.is_empty() || stem.len() + self.owner.len() <= NAME_CHARS_MAX {
            return format!("{stem}-{version}{}", self.owner);
        }
        format!("{stem}-{version}.{:x}", names_from(self.owner.bytes()).next_u64())
    }

    /// Returns a copy, but not another object that happens to have its name.
    pub(super) fn copy<'c>(self, cache: &'c Cache, set: &DaemonSet, version: &str) -> Option<&'c Content> {
        let is_own = |original: &str| original.strip_prefix(self.stem) == Some(self.owner);
        content(cache, &self.copy_key(set, version))
            .filter(|copy| !copy.object.index.deleting && copy.copy_of.as_deref().is_some_and(is_own))
    }
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", kind_of(self.resource), self.stem, self.owner)
    }
}

/// The template of a revision, with what it names.
#[derive(Clone)]
pub(super) struct Chooser<'a> {
    cache: &'a Cache,
    set: &'a DaemonSet,
    pub(super) hash: String,
    pub(super) template: Arc<Tree>,
    /// The ConfigMaps and Secrets of volumes and variables, and whether a Pod starts without each.
    references: BTreeMap<(&'static str, String), bool>,
    /// Each entry, and whether all references to it are optional.
    entries: Vec<(Entry, bool)>,
    /// `None` if Pods get the originals.
    pins: Option<Arc<Pins>>,
    /// The nodes that get other versions than `pins`.
    devices: Arc<BTreeMap<String, changes::Device>>,
    layer: Layer,
}

impl<'a> Chooser<'a> {
    pub(super) fn new(cache: &'a Cache, set: &'a DaemonSet, hash: &str, mut template: Tree) -> Self {
        let mut references = BTreeMap::new();
        references::each(&mut template, &mut |resource, name, is_optional| {
            if name != ROOT_CA {
                *references.entry((resource, name.clone())).or_insert(true) &= is_optional;
            }
        });
        let mut entries = Vec::new();
        for entry in per_device::entries(&template) {
            let mut is_optional = entry.resource != CLAIMS;
            references::each_with_pull_secrets(&mut template, &mut |resource, name, optional| {
                is_optional &= optional || (resource, &*name) != (entry.resource, &entry.name);
            });
            entries.push((entry, is_optional));
        }
        Self {
            cache,
            set,
            hash: hash.to_owned(),
            template: Arc::new(template),
            references,
            entries,
            pins: None,
            devices: Arc::default(),
            layer: Layer::Offered,
        }
    }

    pub(super) fn has_references(&self) -> bool {
        !self.references.is_empty()
    }

    pub(super) fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    fn entry(&self, resource: &str, name: &str) -> Option<&(Entry, bool)> {
        self.entries.iter().find(|(entry, _)| entry.resource == resource && entry.name == name)
    }

    fn own(&self, entry: &Entry, node: &str) -> Vec<String> {
        entry.names(&self.set.object.key.name, device(self.cache, node))
    }

    /// Lists the objects that the Pods of some nodes can get. The `idle` nodes have no Pod, and are to have none.
    pub(super) fn choices(&self, nodes: &[&str], idle: &BTreeSet<&str>) -> Vec<Choice> {
        let mut choices = Vec::new();
        for ((resource, stem), &is_optional) in &self.references {
            let default = Name::shared(resource, stem).id();
            let Some((entry, _)) = self.entry(resource, stem).filter(|_| !nodes.is_empty()) else {
                choices.push(Choice { objects: vec![default], node: None, is_optional });
                continue;
            };
            for node in nodes {
                let own = self.own(entry, node);
                let own = own.iter().map(|name| Name::chosen(resource, stem, name).id());
                let objects = own.chain([default.clone()]).collect();
                choices.push(Choice { objects, node: (!idle.contains(node)).then(|| (*node).to_owned()), is_optional });
            }
        }
        choices
    }

    fn pin(&self, name: Name<'_>, node: &str) -> Option<&str> {
        let id = name.id();
        let pinned = self.pins.as_ref()?.get(&id)?;
        Some(self.devices.get(node).map_or(pinned, |device| device.version(&id, pinned, self.layer)))
    }

    fn exists(&self, entry: &Entry, chosen: &str, node: &str) -> bool {
        let name = Name::chosen(entry.resource, &entry.name, chosen);
        self.pin(name, node)
            .map_or_else(|| self.cache.object(&name.key(self.set)).is_some(), |version| !version.is_empty())
    }

    fn has_default(&self, (entry, is_optional): &(Entry, bool), node: &str) -> bool {
        entry.resource != CLAIMS && (*is_optional || self.exists(entry, &entry.name, node))
    }

    /// Returns the name that a new Pod uses. If nothing exists, the Pod waits for the most specific object.
    fn choose(&self, listed @ (entry, _): &(Entry, bool), node: &str) -> String {
        let own = self.own(entry, node);
        let found = own.iter().find(|name| self.exists(entry, name, node));
        found.or(own.first().filter(|_| !self.has_default(listed, node))).unwrap_or(&entry.name).clone()
    }

    /// Returns the version in the name of a copy. A missing object has the template's hash, under which it will be bound.
    fn version(&self, name: Name<'_>, node: &str) -> Option<&str> {
        self.pin(name, node).map(|version| if version.is_empty() { &self.hash } else { version })
    }

    /// Identifies the versions that a node gets. Returns `None` if it gets the originals.
    pub(super) fn mark(&self, node: &str) -> Option<String> {
        self.pins.as_ref()?;
        let mut text = String::new();
        for (resource, stem) in self.references.keys() {
            let chosen = self.entry(resource, stem).map(|listed| self.choose(listed, node));
            let name = Name::chosen(resource, stem, chosen.as_deref().unwrap_or(stem));
            text.extend([name.owner, "=", self.version(name, node).unwrap_or_default(), " "]);
        }
        Some(format!("{:016x}", names_from(text.bytes()).next_u64()))
    }

    /// Checks whether a Pod with this mark has this revision, with the settings of its node or those offered to it.
    pub(super) fn gives(&self, node: &str, mark: Option<&str>) -> bool {
        let has_offer = self.devices.get(node).is_some_and(|device| device.offer.is_some());
        self.mark(node).is_none_or(|own| Some(&*own) == mark) || (has_offer && self.given_mark(node).as_deref() == mark)
    }

    /// Returns the mark that a node had before it was offered other settings.
    pub(super) fn given_mark(&self, node: &str) -> Option<String> {
        match self.devices.get(node).is_some_and(|device| device.offer.is_some()) {
            true => Self { layer: Layer::Given, ..self.clone() }.mark(node),
            false => self.mark(node),
        }
    }

    /// Returns the template for one node.
    pub(super) fn template_for(&self, node: &str) -> Tree {
        let mut template = Tree::clone(&self.template);
        let chosen: Vec<(&Entry, String)> = self.entries.iter().map(|it| (&it.0, self.choose(it, node))).collect();
        let choice = |resource: &str, stem: &str| {
            let found = chosen.iter().find(|(entry, _)| entry.resource == resource && entry.name == stem);
            found.map_or(stem, |(_, name)| name).to_owned()
        };
        references::each(&mut template, &mut |resource, reference, _| {
            let chosen = choice(resource, reference);
            let name = Name::chosen(resource, reference, &chosen);
            // An object that cannot be copied is better than no Pod.
            let is_uncopied = |version: &str| {
                self.pin(name, node) != Some("")
                    && name.copy(self.cache, self.set, version).is_none()
                    && self.cache.object(&name.key(self.set)).is_some()
            };
            let copy = self.version(name, node).filter(|version| !is_uncopied(version)).map(|it| name.copy_name(it));
            *reference = copy.unwrap_or(chosen);
        });
        for secret in
            meta::at_mut(&mut template, "spec.imagePullSecrets").and_then(Tree::as_array_mut).into_iter().flatten()
        {
            secret["name"] = choice(references::RESOURCES[1], meta::text(secret, "name")).into();
        }
        for volume in meta::at_mut(&mut template, "spec.volumes").and_then(Tree::as_array_mut).into_iter().flatten() {
            let name = meta::text(volume, "name").to_owned();
            if self.entry(CLAIMS, &name).is_some() {
                *volume = json!({"persistentVolumeClaim": {"claimName": choice(CLAIMS, &name)}, "name": name});
            }
        }
        if !chosen.is_empty() {
            let names: Vec<&str> = chosen.iter().map(|(_, name)| name.as_str()).collect();
            meta::set_annotation(&mut template, CHOSEN, &names.join(","));
        }
        self.mark(node).inspect(|mark| meta::set_annotation(&mut template, CONFIGURATION, mark));
        template
    }

    /// Checks whether a Pod of this template should get other objects at once. It does not give up one that is still
    /// meant for it for one that is missing. The spec is not compared, because admission may have changed it.
    pub(super) fn is_outdated(&self, pod: &Pod, node: &str) -> bool {
        let metadata = self.has_entries().then(|| pod.object.metadata());
        let Some(chosen) = metadata.as_ref().and_then(|it| meta::annotation(it, CHOSEN)) else { return false };
        self.entries.iter().zip(chosen.split(',')).any(|(listed @ (entry, _), used)| {
            let choice = self.choose(listed, node);
            let is_foreign = || used != entry.name && !self.own(entry, node).iter().any(|name| name == used);
            let name = Name::chosen(entry.resource, &entry.name, &choice);
            // Any other change of a pinned object has to pass the waves.
            let is_urgent = || {
                self.pin(name, node).is_none()
                    || (pod.phase == Phase::Pending && !self.exists(entry, used, node))
                    || content(self.cache, &name.key(self.set)).is_some_and(|it| it.is_exempt)
            };
            choice != used
                && (is_foreign()
                    || ((self.has_default(listed, node) || self.exists(entry, &choice, node)) && is_urgent()))
        })
    }
}

pub(super) fn device<'a>(cache: &'a Cache, node: &'a str) -> Device<'a> {
    Device { node, site: cache.named::<Node>(node).and_then(|node| node.site()) }
}

/// The revisions that a round knows.
pub(super) struct Choosers<'a> {
    wanted: String,
    present: Chooser<'a>,
    all: BTreeMap<String, Chooser<'a>>,
    /// The stored ledger, if there is one.
    pub(super) ledger: Option<&'a Ledger>,
    /// The choices of the wanted template.
    pub(super) choices: Vec<Choice>,
}

impl<'a> Choosers<'a> {
    pub(super) fn new(present: Chooser<'a>) -> Self {
        Self { wanted: present.hash.clone(), present, all: BTreeMap::new(), ledger: None, choices: Vec::new() }
    }

    pub(super) fn add(&mut self, name: &str, template: impl FnOnce() -> Tree) {
        let hash = template_of(name);
        let Chooser { cache, set, .. } = &self.present;
        let chooser = self.of_template(hash).cloned().unwrap_or_else(|| Chooser::new(cache, set, hash, template()));
        self.all.insert(name.to_owned(), chooser);
    }

    /// Gives each revision the versions that a ledger has for it, and each device its own.
    pub(super) fn pin(&mut self, ledger: &Ledger, devices: &BTreeMap<String, changes::Device>) {
        let devices = Arc::new(devices.clone());
        self.all.values_mut().chain([&mut self.present]).for_each(|chooser| chooser.devices = Arc::clone(&devices));
        if template_of(&ledger.wanted) == self.present.hash {
            self.wanted.clone_from(&ledger.wanted);
            self.present.pins = ledger.revisions.get(&ledger.wanted).cloned();
        }
        self.all.iter_mut().for_each(|(name, chooser)| chooser.pins = ledger.revisions.get(name).cloned());
    }

    /// Returns the name of the wanted revision.
    pub(super) fn wanted(&self) -> &str {
        &self.wanted
    }

    pub(super) fn present(&self) -> &Chooser<'a> {
        &self.present
    }

    pub(super) fn get(&self, name: &str) -> Option<&Chooser<'a>> {
        if name == self.wanted { Some(&self.present) } else { self.all.get(name) }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &Chooser<'a>)> {
        [(self.wanted(), &self.present)].into_iter().chain(self.all.iter().map(|(name, it)| (name.as_str(), it)))
    }

    pub(super) fn of_template(&self, hash: &str) -> Option<&Chooser<'a>> {
        self.all().map(|(_, chooser)| chooser).find(|chooser| chooser.hash == hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_copy_is_valid_and_no_node_can_choose_it() {
        let start = "x".repeat(NAME_CHARS_MAX - 1);
        let copy = |stem: &str, chosen: &str| Name::chosen("secrets", stem, chosen).copy_name("h");
        assert_eq!(copy(&format!("{start}.b"), ""), format!("{start}-h"));
        // Copies are found by name, and existing ones have this form.
        assert_eq!(copy(&format!("{start}-b"), ""), format!("{start}--h"));
        assert_eq!(copy("key", "key.node.a"), "key-h.node.a");
        let long = |last: &str| copy("key", &format!("key.node.{start}{last}"));
        assert!(long("a") != long("b") && dhow_api::validate::dns1123_subdomain(&long("a")).is_empty());
    }
}
