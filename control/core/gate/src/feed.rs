//! Decides the content of the feeds of nodes that belong to a site (`dhow_api::feed`).
//!
//! A [`Catalog`] takes in every change once and trims it. It keeps one view for each site, and invalidates only the
//! views that a change can affect.

mod hosts;
mod trim;
mod view;

pub use trim::watched_peer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, OnceLock};

use dhow_api::feed::Line;
use dhow_api::kinds::Kinds;
use dhow_api::selector::LabelSelector;
use dhow_api::site;
use dhow_routes::Kind;
use dhow_state::{Key, Object};
use dhow_types::Time;

use hosts::{HostIndex, HostUse};
use trim::{SERVICE_NAME, Slice, Volume};
use view::View;

const NAMESPACES: &str = "namespaces";
const NODES: &str = "nodes";
const PODS: &str = "pods";
const POLICIES: &str = "networkpolicies.networking.k8s.io";
const SERVICES: &str = "services";
const SLICES: &str = "endpointslices.discovery.k8s.io";
const VOLUMES: &str = "persistentvolumes";
/// The resources of Ingresses, Gateways and their routes.
static ROUTING: LazyLock<Vec<String>> =
    LazyLock::new(|| Kind::ALL.into_iter().filter(|kind| *kind != Kind::Namespace).map(Kind::stored).collect());
/// The Service whose endpoints are the control nodes.
const API_SERVICE: (&str, &str) = ("default", "kubernetes");
/// The group of the nodes that have no site.
const NO_SITE: &str = "";

type Labels = Arc<[(String, String)]>;
type Names = BTreeSet<Arc<str>>;
/// A namespace and a name.
type Id = (Arc<str>, Arc<str>);

/// The trimmed objects of the cluster, indexed by the sites and nodes that need them.
#[derive(Default)]
pub struct Catalog {
    /// The objects that are the same for all sites.
    objects: BTreeMap<Key, Entry>,
    hosts: HostIndex,
    sites: BTreeMap<Arc<str>, Site>,
    nodes: BTreeMap<Arc<str>, Node>,
    /// The nodes of each site, and of [`NO_SITE`].
    members: BTreeMap<Arc<str>, Names>,
    /// By node.
    pods: BTreeMap<String, BTreeMap<Key, Pod>>,
    /// By Service and name.
    slices: BTreeMap<Id, BTreeMap<Arc<str>, Slice>>,
    volumes: BTreeMap<Arc<str>, Volume>,
    volumes_by_node: BTreeMap<String, Names>,
    volumes_by_handle: BTreeMap<String, Names>,
    /// The handles of the volumes that each node has or had.
    held: BTreeMap<Arc<str>, BTreeSet<String>>,
    affected: Names,
}

struct Entry {
    line: Line,
    labels: Labels,
    selectors: Vec<LabelSelector>,
    /// The size of the selectors: one for each value, and for each requirement without values.
    terms: usize,
    host_use: Option<Box<HostUse>>,
}

impl Entry {
    fn host_use(entry: Option<&Self>) -> Option<&HostUse> {
        entry?.host_use.as_deref()
    }
}

#[derive(Default)]
struct Site {
    shared: Vec<Id>,
    /// `None` if it is outdated, in which case the site's nodes have been reported as affected.
    view: Option<Arc<View>>,
    /// The entries of [`View::scope`], with the time since which no Pod has needed them.
    unneeded_since: BTreeMap<Id, Option<Time>>,
}

struct Node {
    label: Arc<str>,
    peer: Line,
    own: Line,
}

struct Pod {
    object: Arc<Object>,
    /// Filled on demand, because most Pods are on nodes without a feed.
    trimmed: OnceLock<(Line, BTreeSet<String>)>,
}

impl Catalog {
    /// Returns whether changes of a resource matter to feeds.
    pub fn uses(resource: &str) -> bool {
        [PODS, NODES, SLICES, SERVICES, NAMESPACES, POLICIES, VOLUMES, site::RESOURCE].contains(&resource)
            || ROUTING.iter().any(|routing| routing == resource)
    }

    /// Takes in the change of an object of a resource that it [uses](Self::uses).
    pub fn apply(&mut self, kinds: &Kinds, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let Some(Object { key, .. }) = new.or(old).map(Arc::as_ref) else { return };
        match &*key.resource {
            PODS => self.put_pod(key, old, new),
            NODES => self.put_node(&key.name, new),
            VOLUMES => self.put_volume(&key.name, new),
            site::RESOURCE => self.put_site(&key.name, new),
            SLICES => {
                self.put_slice(key, old, new);
                self.put_object(kinds, key, new.filter(|slice| service_of(slice).is_some_and(|id| is_api(&id))));
            }
            _ => self.put_object(kinds, key, new),
        }
    }

    /// Returns the nodes whose [lines](Self::lines) may have changed since the last call.
    pub fn take_affected(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.affected)
    }

    fn site_of(&self, node: &str) -> Arc<str> {
        let label = self.nodes.get(node).map(|node| &node.label);
        label.filter(|label| self.sites.contains_key(*label)).cloned().unwrap_or_default()
    }

    fn invalidate(&mut self, site: &str) {
        if self.sites.get_mut(site).is_some_and(|site| site.view.take().is_some()) {
            self.affected.extend(self.members.get(site).into_iter().flatten().cloned());
        }
    }

    fn invalidate_where(&mut self, is_outdated: impl Fn(&Site, &View) -> bool) {
        let is_outdated = |site: &Site| site.view.as_deref().is_some_and(|view| is_outdated(site, view));
        let outdated = self.sites.iter().filter(|(_, site)| is_outdated(site)).map(|(name, _)| name.clone());
        for site in outdated.collect::<Vec<_>>() {
            self.invalidate(&site);
        }
    }

    fn put_object(&mut self, kinds: &Kinds, key: &Key, new: Option<&Arc<Object>>) {
        let plural = key.resource.split('.').next().unwrap_or_default();
        let new = new.map(|object| {
            let mut tree = object.tree();
            if let Some(kind) = kinds.by_group_resource(&key.resource).filter(|kind| kind.is_custom()) {
                kind.from_stored(&mut tree);
            }
            let kept = trim::object(plural, &tree);
            let line = trim::line(plural, &kept);
            let selectors = trim::selectors(plural, &tree);
            let terms = selectors.iter().map(|selector| selector.to_string().split(',').count()).sum();
            (Entry { line, labels: object.index.labels.clone(), selectors, terms, host_use: None }, kept)
        });
        if self.objects.get(key).map(|old| (old.line.id, &old.selectors))
            == new.as_ref().map(|(new, _)| (new.line.id, &new.selectors))
        {
            return;
        }
        let new = new.map(|(entry, kept)| Entry { host_use: HostUse::read(key, &kept).map(Box::new), ..entry });
        let old = self.objects.remove(key);
        let host_use = Entry::host_use(new.as_ref());
        self.hosts.replace(key, Entry::host_use(old.as_ref()), host_use);
        let id = (key.namespace.clone(), key.name.clone());
        self.invalidate_where(|site, view| match &*key.resource {
            SLICES => true,
            SERVICES => {
                let is_needed = || new.as_ref().is_some_and(|new| view.needs(site, key, new));
                is_api(&id) || view.scope.contains(&id) || is_needed()
            }
            _ => key.namespace.is_empty() || view.has_namespace(&key.namespace) || view.foreign.include(key, host_use),
        });
        self.objects.extend(new.map(|new| (key.clone(), new)));
    }

    fn put_pod(&mut self, key: &Key, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        fn place(pod: Option<&Arc<Object>>) -> Option<(&str, &Labels)> {
            let index = &pod?.index;
            Some((index.field("spec.nodeName").filter(|node| !node.is_empty())?, &index.labels))
        }
        let before = place(old);
        let after = place(new);
        if let Some((node, _)) = before {
            remove_from(&mut self.pods, node, |pods| pods.remove(key).is_some() && pods.is_empty());
        }
        if let Some(((node, _), object)) = after.zip(new) {
            let pod = Pod { object: object.clone(), trimmed: OnceLock::new() };
            self.pods.entry(node.to_owned()).or_default().insert(key.clone(), pod);
        }
        for (node, _) in before.into_iter().chain(after) {
            self.affected.insert(node.into());
            if before != after {
                self.invalidate(&self.site_of(node));
            }
        }
    }

    fn put_slice(&mut self, key: &Key, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let service = |slice: Option<&Arc<Object>>| service_of(slice?).filter(|id| !is_api(id));
        let before = service(old);
        let after = service(new);
        let mut was = Slice::default();
        if let Some(id) = &before {
            remove_from(&mut self.slices, id, |slices| {
                was = slices.remove(&key.name).unwrap_or_default();
                slices.is_empty()
            });
        }
        let now = new.filter(|_| after.is_some()).map(|new| trim::slice(&new.tree())).unwrap_or_default();
        let differs = |node: &&String| was.shape != now.shape || was.endpoints.get(*node) != now.endpoints.get(*node);
        let changed = was.endpoints.keys().chain(now.endpoints.keys()).filter(differs);
        let sites: Names = changed.map(|node| self.site_of(node)).collect();
        if sites.contains(NO_SITE) || was.wakes != now.wakes || (now.wakes && before != after) {
            self.invalidate_where(|_, view| before.iter().chain(&after).any(|id| view.scope.contains(id)));
        }
        sites.iter().for_each(|site| self.invalidate(site));
        if let Some(id) = after {
            self.slices.entry(id).or_default().insert(key.name.clone(), now);
        }
    }

    fn put_node(&mut self, name: &Arc<str>, new: Option<&Arc<Object>>) {
        let new = new.map(|object| {
            let (peer, own) = trim::node(&object.tree());
            Node { label: object.index.label(site::LABEL).unwrap_or_default().into(), peer, own }
        });
        let ids = |node: Option<&Node>| node.map(|node| (node.peer.id, node.own.id)).unzip();
        let before = ids(self.nodes.get(name));
        let after = ids(new.as_ref());
        if before == after {
            return;
        }
        let left = self.nodes.contains_key(name).then(|| self.site_of(name));
        self.nodes.remove(name);
        self.nodes.extend(new.map(|new| (name.clone(), new)));
        let joined = self.nodes.contains_key(name).then(|| self.site_of(name));
        self.affected.insert(name.clone());
        if before.0 == after.0 && left == joined {
            return;
        }
        if let Some(site) = &left {
            remove_from(&mut self.members, site, |nodes| nodes.remove(name) && nodes.is_empty());
        }
        match &joined {
            Some(site) => _ = self.members.entry(site.clone()).or_default().insert(name.clone()),
            None => _ = self.held.remove(name),
        }
        for site in left.iter().chain(&joined) {
            if site.is_empty() { self.invalidate_where(|_, _| true) } else { self.invalidate(site) }
        }
        let volumes = self.volumes_by_node.get(&**name).into_iter().flatten().filter_map(|one| self.volumes.get(one));
        self.affected.extend(volumes.flat_map(|volume| audience(&self.held, volume)));
    }

    fn put_site(&mut self, name: &Arc<str>, new: Option<&Arc<Object>>) {
        self.invalidate(name);
        let existed = self.sites.contains_key(name);
        match new {
            Some(object) => {
                let names = site::Profile::of(&object.tree()).shared_services;
                // The definition that validates Sites can be replaced, and a namespace becomes the key of a line.
                let is_key = |namespace: &str| !namespace.is_empty() && !namespace.contains(char::is_whitespace);
                let shared = names.iter().filter_map(|one| one.split_once('/')).filter(|(space, _)| is_key(space));
                self.sites.entry(name.clone()).or_default().shared =
                    shared.map(|(namespace, name)| (namespace.into(), name.into())).collect();
            }
            None => _ = self.sites.remove(name),
        }
        if existed == new.is_some() {
            return;
        }
        let (from, to): Id = if existed { (name.clone(), NO_SITE.into()) } else { (NO_SITE.into(), name.clone()) };
        let is_labelled = |node: &&Arc<str>| self.nodes.get(*node).is_some_and(|node| node.label == *name);
        let moved: Names = self.members.get(&from).into_iter().flatten().filter(is_labelled).cloned().collect();
        if !moved.is_empty() {
            remove_from(&mut self.members, &from, |nodes| {
                nodes.retain(|node| !moved.contains(node));
                nodes.is_empty()
            });
            self.members.entry(to).or_default().extend(moved);
            self.invalidate_where(|_, _| true);
        }
    }

    fn put_volume(&mut self, name: &Arc<str>, new: Option<&Arc<Object>>) {
        let old = self.volumes.remove(name);
        let new = new.and_then(|new| trim::volume(&new.tree()));
        self.affected.extend(old.iter().chain(&new).flat_map(|volume| audience(&self.held, volume)));
        if let Some(old) = old {
            let remove = |names: &mut Names| names.remove(name) && names.is_empty();
            remove_from(&mut self.volumes_by_handle, &old.handle, remove);
            old.nodes.iter().for_each(|node| remove_from(&mut self.volumes_by_node, node, remove));
        }
        if let Some(new) = new {
            self.volumes_by_handle.entry(new.handle.clone()).or_default().insert(name.clone());
            for node in &new.nodes {
                self.volumes_by_node.entry(node.clone()).or_default().insert(name.clone());
            }
            self.volumes.insert(name.clone(), new);
        }
    }
}

/// Returns the nodes that learn about a volume.
fn audience(held: &BTreeMap<Arc<str>, BTreeSet<String>>, volume: &Volume) -> Vec<Arc<str>> {
    let holders = held.iter().filter(|(_, handles)| handles.contains(&volume.handle)).map(|(node, _)| node.clone());
    holders.chain(volume.nodes.iter().map(|node| node.as_str().into())).collect()
}

fn service_of(slice: &Object) -> Option<Id> {
    let name = slice.index.label(SERVICE_NAME).filter(|name| !name.is_empty())?;
    Some((slice.key.namespace.clone(), name.into()))
}

fn is_api((namespace, name): &Id) -> bool {
    (&**namespace, &**name) == API_SERVICE
}

/// Edits a group of an index, and removes the group if the edit reports that it has become empty.
fn remove_from<K, Q, V>(index: &mut BTreeMap<K, V>, group: &Q, edit: impl FnOnce(&mut V) -> bool)
where
    K: Ord + std::borrow::Borrow<Q>,
    Q: Ord + ?Sized,
{
    if index.get_mut(group).is_some_and(edit) {
        index.remove(group);
    }
}

#[cfg(test)]
mod tests;
