//! The controllers' cache: all objects by key, parsed views, and indexes that make the cost of a reconcile depend on
//! the objects involved rather than on the size of the cluster.

use crate::controllers::called_service;
use crate::views::{
    Claim, Class, ConditionStatus, Ingress, Label, Node, Pod, ReplicaSet, Site, View, Viewed, Volume,
    evicts_by_condition, has_lost_pods, resource, view_after,
};
use dhow_api::kinds::{DEFINITIONS, Kinds};
use dhow_api::selector::LabelSelector;
use dhow_api::site::Profile;
use dhow_routes::{Directory, HostSet, ObjectName};
use dhow_state::{Change, Key, Object};
use dhow_types::{NodeName, Revision, Time};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The time after which a connection that waited for a Service is forgotten.
const CALL_KEPT_MS: u64 = 60_000;
/// The namespace of the nodes' leases.
const LEASE_NAMESPACE: &str = "kube-node-lease";
/// How long the pods of a node that has come back may take to be ready again before they count as any others: the node
/// may have to start them anew, and tells of their conditions within ten seconds.
const RETURN_MS: u64 = 30_000;
/// A heartbeat that arrives this soon after a link fell silent may have been sent before: its write can wait 3 s for
/// another write's sync.
const IN_FLIGHT_MS: u64 = 4_000;
/// How long such a heartbeat outweighs the silent link: enough for the answer to one more ping.
const DOUBTFUL_HEARTBEAT_MS: u64 = 1_000;
/// How long any later heartbeat outweighs it. Agents renew their Leases every 10 s, so a node that has lost only its link
/// to the leader becomes `Unknown` only once.
const HEARTBEAT_OVERDUE_MS: u64 = 15_000;

/// A node whose pods do not count as usual for their controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// It is unreachable since then, and others are to run its pods.
    Lost(Time),
    /// It has come back a moment ago.
    Back(Time),
}

impl Absence {
    fn is_over(&self, now: Time) -> bool {
        matches!(self, Self::Back(at) if now.ms_since(*at) >= RETURN_MS)
    }
}

/// A change as the controllers' wake rules see it.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) key: Key,
    pub(crate) old: Option<Side>,
    pub(crate) new: Option<Side>,
}

/// An object and its view at one side of a change.
#[derive(Clone, Debug)]
pub(crate) struct Side {
    pub(crate) object: Arc<Object>,
    pub(crate) view: View,
}

impl Seen {
    /// The views before and after the change, if the object is of this kind.
    pub(crate) fn views<T: Viewed>(&self) -> (Option<&Arc<T>>, Option<&Arc<T>>) {
        (self.old.as_ref().and_then(Side::get), self.new.as_ref().and_then(Side::get))
    }

    /// Whether the object is of this resource.
    pub(crate) fn is(&self, resource: &str) -> bool {
        &*self.key.resource == resource
    }

    /// The UID of the object that is no more since this change: deleted, or another one took its name.
    pub(crate) fn ended(&self) -> Option<&str> {
        let old = self.old.as_ref()?.object.index.uid.as_str();
        let lives = self.new.as_ref().is_some_and(|new| new.object.index.uid == old);
        (!lives).then_some(old)
    }

    /// The object as it is, or as it last was.
    pub(crate) fn latest(&self) -> Option<&Side> {
        self.new.as_ref().or(self.old.as_ref())
    }
}

impl Side {
    /// The view, if the object is of this kind.
    pub(crate) fn get<T: Viewed>(&self) -> Option<&Arc<T>> {
        T::of(&self.view)
    }
}

/// The objects of one resource, in the order of lists.
type Objects = BTreeMap<Key, (Arc<Object>, View)>;

/// The objects, views and indexes.
#[derive(Default)]
pub(crate) struct Cache {
    kinds: Kinds,
    /// Since when this leader has seen every change as it happened.
    pub(crate) watched_since: Time,
    revision: Revision,
    /// The keys that changed at exactly `revision`: one transaction can change many objects, and they come one by one.
    at_revision: BTreeSet<Key>,
    /// By resource: of most kinds there are few objects or none, which is to cost nothing at a change of a pod.
    objects: BTreeMap<Arc<str>, Objects>,
    /// Only looked into, never walked through: its order is chance.
    by_uid: HashMap<String, Arc<Object>>,
    dependents: BTreeMap<String, BTreeSet<Key>>,
    /// The revision of the last change (also a deletion) among an owner's dependents.
    group_revision: BTreeMap<String, Revision>,
    /// With the pods themselves: a controller of thousands walks through them at each of its turns.
    pods_by_controller: BTreeMap<String, BTreeMap<Key, Arc<Pod>>>,
    pods_without_controller: BTreeSet<Key>,
    sets_without_controller: BTreeSet<Key>,
    pods_by_node: BTreeMap<String, BTreeSet<Key>>,
    /// Pods by their namespace and each of their labels.
    pods_by_label: BTreeMap<String, BTreeSet<Key>>,
    /// Pods that have ended, the oldest first.
    finished_pods: BTreeSet<(Time, Key)>,
    /// The same by their node.
    finished_by_node: BTreeMap<String, BTreeSet<Key>>,
    /// Pods that mount a claim, by the claim, whether it exists or not.
    pods_by_claim: BTreeMap<String, BTreeSet<Key>>,
    /// Volumes that are for a claim, by the claim, whether it exists or not.
    volumes_by_claim: BTreeMap<String, BTreeSet<Key>>,
    /// Claims that have never been bound.
    unbound_claims: BTreeSet<Key>,
    /// The hosts and costs of Ingresses.
    pub(crate) ingresses: Directory,
    heartbeats: BTreeMap<String, Time>,
    renewals: BTreeMap<String, Time>,
    ready_seen: BTreeMap<String, Time>,
    absences: BTreeMap<String, Absence>,
    /// Nodes that pods are bound to and that do not exist, since when.
    missing_nodes: BTreeMap<String, Time>,
    /// Services that connections wait for, and when that was last said.
    calls: BTreeMap<Key, Time>,
}

impl Cache {
    /// The kinds that are served.
    pub(crate) fn kinds(&self) -> &Kinds {
        &self.kinds
    }

    /// Takes a change in and tells what it was.
    pub(crate) fn apply(&mut self, now: Time, change: &Change) -> Seen {
        if change.revision > self.revision {
            self.revision = change.revision;
            self.at_revision.clear();
        }
        if change.revision == self.revision {
            self.at_revision.insert(change.key.clone());
        }
        let known = self.entry(&change.key).map(|(_, view)| view);
        let new =
            change.new.as_ref().map(|object| Side { object: Arc::clone(object), view: view_after(object, known) });
        let old = match &new {
            Some(new) => self.put(&change.key, new),
            None => self.take(&change.key),
        };
        let old = old.map(|(object, view)| Side { object, view });
        if *change.key.resource == *DEFINITIONS {
            self.kinds = match &change.new {
                Some(definition) => self.kinds.define(definition.json()),
                None => self.kinds.undefine(&change.key.name),
            };
        }
        let seen = Seen { key: change.key.clone(), old, new };
        self.link(&seen, change.revision);
        self.note_life(now, &seen);
        self.note_interval(now, &seen);
        self.forget(&seen);
        seen
    }

    fn put(&mut self, key: &Key, new: &Side) -> Option<(Arc<Object>, View)> {
        let objects = match self.objects.get_mut(&key.resource) {
            Some(objects) => objects,
            None => self.objects.entry(Arc::clone(&key.resource)).or_default(),
        };
        objects.insert(key.clone(), (Arc::clone(&new.object), new.view.clone()))
    }

    fn take(&mut self, key: &Key) -> Option<(Arc<Object>, View)> {
        let objects = self.objects.get_mut(&key.resource)?;
        let old = objects.remove(key);
        if objects.is_empty() {
            self.objects.remove(&key.resource);
        }
        old
    }

    /// Brings the indexes up to date. Most changes move nothing, and to find that out costs less than to do it anew.
    fn link(&mut self, seen: &Seen, revision: Revision) {
        let key = &seen.key;
        let old = seen.old.as_ref();
        let new = seen.new.as_ref();
        if let Some(uid) = seen.ended() {
            self.by_uid.remove(uid);
        }
        if let Some(new) = new {
            self.by_uid.insert(new.object.index.uid.clone(), Arc::clone(&new.object));
        }
        shift(&mut self.dependents, key, owners(old), owners(new));
        for owner in owners(old).filter(|owner| !owners(new).any(|other| other == *owner)) {
            if self.by_uid.contains_key(owner) {
                self.group_revision.insert(owner.to_owned(), revision);
            } else {
                self.group_revision.remove(owner);
            }
        }
        for owner in owners(new) {
            // At the start, objects come in any order.
            let group = self.group_revision.entry(owner.to_owned()).or_default();
            *group = revision.max(*group);
        }
        self.link_pod(key, old.and_then(|side| side.get::<Pod>()), new.and_then(|side| side.get::<Pod>()));
        self.link_storage(key, old, new);
        let name = || ObjectName::new(&key.namespace, &key.name);
        match seen.views::<Ingress>() {
            (_, Some(new)) => self.ingresses.put(name(), new.routes.hosts.clone(), new.routes.cost),
            (Some(_), None) => self.ingresses.remove(&name()),
            (None, None) => {}
        }
        match seen.views::<ReplicaSet>() {
            (_, Some(set)) if set.controller.is_none() => drop(self.sets_without_controller.insert(key.clone())),
            (Some(_), _) => drop(self.sets_without_controller.remove(key)),
            (None, _) => {}
        }
    }

    fn link_pod(&mut self, key: &Key, old: Option<&Arc<Pod>>, new: Option<&Arc<Pod>>) {
        if let Some(old) = old.filter(|old| new.is_none_or(|new| new.controller != old.controller)) {
            match &old.controller {
                Some(uid) => {
                    if let Some(pods) = self.pods_by_controller.get_mut(uid) {
                        pods.remove(key);
                        if pods.is_empty() {
                            self.pods_by_controller.remove(uid);
                        }
                    }
                }
                None => {
                    self.pods_without_controller.remove(key);
                }
            }
        }
        if let Some(new) = new {
            match &new.controller {
                Some(uid) => {
                    self.pods_by_controller.entry(uid.clone()).or_default().insert(key.clone(), Arc::clone(new));
                }
                None => {
                    self.pods_without_controller.insert(key.clone());
                }
            }
        }
        if old.map(|pod| &pod.object.index.labels) != new.map(|pod| &pod.object.index.labels) {
            let was = labels(old);
            let is = labels(new);
            shift(&mut self.pods_by_label, key, was.iter().map(String::as_str), is.iter().map(String::as_str));
        }
        let finished = |pod: &&Arc<Pod>| pod.phase.is_terminal();
        if let Some(old) = old.filter(finished) {
            self.finished_pods.remove(&(old.created, key.clone()));
        }
        if let Some(new) = new.filter(finished) {
            self.finished_pods.insert((new.created, key.clone()));
        }
        shift(&mut self.pods_by_node, key, node(old).into_iter(), node(new).into_iter());
        let was = node(old.filter(finished));
        let is = node(new.filter(finished));
        shift(&mut self.finished_by_node, key, was.into_iter(), is.into_iter());
    }

    fn link_storage(&mut self, key: &Key, old: Option<&Side>, new: Option<&Side>) {
        let was = mounted(old);
        let is = mounted(new);
        shift(&mut self.pods_by_claim, key, was.iter().map(String::as_str), is.iter().map(String::as_str));
        let was = promised(old);
        let is = promised(new);
        shift(&mut self.volumes_by_claim, key, was.as_deref().into_iter(), is.as_deref().into_iter());
        let is_unbound =
            |side: Option<&Side>| side.and_then(Side::get::<Claim>).is_some_and(|claim| !claim.bind_completed);
        if is_unbound(new) {
            self.unbound_claims.insert(key.clone());
        } else if is_unbound(old) {
            self.unbound_claims.remove(key);
        }
    }

    /// Keeps the heartbeats and the list of nodes that pods wait for in vain. Times are our own: the clocks of nodes
    /// are not trusted.
    fn note_life(&mut self, now: Time, seen: &Seen) {
        let name = &*seen.key.name;
        if seen.is(resource::LEASES) && &*seen.key.namespace == LEASE_NAMESPACE && seen.new.is_some() {
            self.heartbeats.insert(name.to_owned(), now);
            if seen.old.is_some() {
                self.renewals.insert(name.to_owned(), now);
            }
            self.absences.retain(|_, absence| !absence.is_over(now));
        } else if seen.is(resource::NODES) {
            if seen.new.is_some() {
                // Only the node itself says that it is ready or not; we only ever write that we do not know.
                let says = |side: &Option<Side>| side.as_ref().and_then(Side::get::<Node>).and_then(|node| node.ready);
                let before = says(&seen.old);
                let after = says(&seen.new);
                if before != after || seen.old.is_none() {
                    self.ready_seen.insert(name.to_owned(), now);
                }
                if before != after && matches!(after, Some(ConditionStatus::True | ConditionStatus::False)) {
                    self.heartbeats.insert(name.to_owned(), now);
                }
                if before != after && after == Some(ConditionStatus::True) && self.is_only_ready(name) {
                    // Nobody was heard, so the fault was ours: the others get their grace period again, unless
                    // their links are reported as silent.
                    self.reset_heartbeats(now);
                }
                self.heartbeats.entry(name.to_owned()).or_insert(now);
                self.missing_nodes.remove(name);
                self.note_absence(now, seen);
            } else {
                self.heartbeats.remove(name);
                self.ready_seen.remove(name);
                self.absences.remove(name);
                if self.pods_by_node.contains_key(name) {
                    self.missing_nodes.insert(name.to_owned(), now);
                }
            }
        } else if let (old, Some(pod)) = seen.views::<Pod>()
            && let Some(node) = &pod.node
            && old.is_none_or(|old| old.node != pod.node)
            && self.named::<Node>(node.as_str()).is_none()
        {
            self.missing_nodes.entry(node.as_str().to_owned()).or_insert(now);
        }
    }

    /// Restarts the grace period of the nodes whose heartbeat interval may have changed: they have yet to learn of it.
    fn note_interval(&mut self, now: Time, seen: &Seen) {
        let interval = |site: Option<&Arc<Site>>| site.map(|site| site.profile.heartbeat_ms);
        let nodes: Vec<Arc<Node>> = match (seen.views::<Node>(), seen.views::<Site>()) {
            ((Some(old), Some(new)), _) if old.site() != new.site() => vec![Arc::clone(new)],
            (_, (old, new)) if interval(old) != interval(new) => self.nodes_of_changed_site(seen).cloned().collect(),
            _ => return,
        };
        for node in nodes.iter().filter(|node| node.ready != Some(ConditionStatus::Unknown)) {
            self.heartbeats.insert(node.object.key.name.to_string(), now);
        }
    }

    fn note_absence(&mut self, now: Time, seen: &Seen) {
        let (name, Some(node)) = (&*seen.key.name, seen.views::<Node>().1) else { return };
        if has_lost_pods(node) {
            self.absences.insert(name.to_owned(), Absence::Lost(node.ready_changed));
        } else if matches!(self.absences.get(name), Some(Absence::Lost(_))) {
            if node.ready == Some(ConditionStatus::Unknown) {
                self.absences.remove(name);
            } else {
                self.absences.insert(name.to_owned(), Absence::Back(now));
            }
        }
    }

    /// Notes that connections wait for a Service, if the change says so. Only for changes that happen now: of old events
    /// nobody waits any more.
    pub(crate) fn note_call(&mut self, now: Time, seen: &Seen) {
        let Some(event) = seen.new.as_ref().filter(|_| seen.is(resource::EVENTS)) else { return };
        let Some(service) = called_service(&event.object) else { return };
        self.calls.retain(|_, at| now.ms_since(*at) < CALL_KEPT_MS);
        self.calls.insert(Key::new(resource::SERVICES, &*seen.key.namespace, service), now);
    }

    /// Whether connections waited for any Service lately.
    pub(crate) fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    /// When connections last waited for a Service.
    pub(crate) fn called(&self, service: &Key) -> Option<Time> {
        self.calls.get(service).copied()
    }

    fn is_only_ready(&self, name: &str) -> bool {
        let others = self.all::<Node>("").filter(|node| &*node.object.key.name != name);
        !others.map(|node| node.ready).any(|ready| ready == Some(ConditionStatus::True))
    }

    /// Lets go of what was kept for the sake of an object that is no more.
    fn forget(&mut self, seen: &Seen) {
        let Some(old) = &seen.old else { return };
        if let Some(uid) = seen.ended()
            && !self.dependents.contains_key(uid)
        {
            self.group_revision.remove(uid);
        }
        let name = &*seen.key.name;
        if seen.is(resource::LEASES) && &*seen.key.namespace == LEASE_NAMESPACE && seen.new.is_none() {
            self.renewals.remove(name);
            // Of a node without a lease its condition still tells.
            if self.named::<Node>(name).is_none() {
                self.heartbeats.remove(name);
            }
        }
        // A node that nobody waits for is missed anew if pods come to be bound to it later.
        if let Some(node) = old.get::<Pod>().and_then(|pod| pod.node.as_ref())
            && !self.pods_by_node.contains_key(node.as_str())
        {
            self.missing_nodes.remove(node.as_str());
        }
    }

    /// Whether a write that made `revision` at `key` has come back.
    pub(crate) fn holds(&self, key: &Key, revision: Revision) -> bool {
        self.revision > revision || (self.revision == revision && self.at_revision.contains(key))
    }

    /// Everything, as changes from nothing.
    pub(crate) fn all_as_new(&self) -> Vec<Seen> {
        let seen = |(key, (object, view)): (&Key, &(Arc<Object>, View))| Seen {
            key: key.clone(),
            old: None,
            new: Some(Side { object: Arc::clone(object), view: view.clone() }),
        };
        self.objects.values().flatten().map(seen).collect()
    }

    pub(crate) fn object(&self, key: &Key) -> Option<&Arc<Object>> {
        self.entry(key).map(|(object, _)| object)
    }

    /// The object of a kind.
    pub(crate) fn get<T: Viewed>(&self, key: &Key) -> Option<&Arc<T>> {
        self.entry(key).and_then(|(_, view)| T::of(view))
    }

    fn entry(&self, key: &Key) -> Option<&(Arc<Object>, View)> {
        self.objects.get(&key.resource)?.get(key)
    }

    /// The object of a cluster-scoped kind.
    pub(crate) fn named<T: Viewed>(&self, name: &str) -> Option<&Arc<T>> {
        self.get(&Key::new(T::RESOURCE, "", name))
    }

    /// The objects of a kind in one namespace, by name. Cluster-scoped ones are in the namespace `""`.
    pub(crate) fn all<'a, 'b, T: Viewed + 'a>(
        &'a self,
        namespace: &'b str,
    ) -> impl Iterator<Item = &'a Arc<T>> + use<'a, 'b, T> {
        self.entries(T::RESOURCE, namespace).filter_map(|(_, view)| T::of(view))
    }

    /// The objects of a kind in all namespaces.
    pub(crate) fn everywhere<'a, T: Viewed>(&'a self) -> impl Iterator<Item = &'a Arc<T>> + use<'a, T> {
        self.objects.get(T::RESOURCE).into_iter().flat_map(BTreeMap::values).filter_map(|(_, view)| T::of(view))
    }

    /// The Ingresses whose hosts overlap with these.
    pub(crate) fn ingresses_with<'a>(&'a self, hosts: &HostSet) -> impl Iterator<Item = &'a Arc<Ingress>> + use<'a> {
        let names = self.ingresses.overlapping(hosts).into_iter();
        names.filter_map(|one| self.get(&Key::new(resource::INGRESSES, one.namespace, one.name)))
    }

    /// The class of claims that name none: the youngest one that says so of itself.
    pub(crate) fn default_class(&self) -> Option<&Arc<Class>> {
        self.all::<Class>("")
            .filter(|class| class.default)
            .max_by_key(|class| (class.created, std::cmp::Reverse(class.name())))
    }

    /// Claims that have never been bound.
    pub(crate) fn unbound_claims(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.unbound_claims.iter().filter_map(|key| self.get(key))
    }

    /// The volumes that are for a claim.
    pub(crate) fn volumes_of(&self, claim: &Key) -> impl Iterator<Item = &Arc<Volume>> {
        let keys = self.volumes_by_claim.get(&path(&claim.namespace, &claim.name));
        keys.into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// The pods that mount a claim.
    pub(crate) fn pods_with(&self, claim: &Key) -> impl Iterator<Item = &Arc<Pod>> {
        let keys = self.pods_by_claim.get(&path(&claim.namespace, &claim.name));
        keys.into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// The objects of a resource in all namespaces.
    pub(crate) fn everywhere_of<'a>(&'a self, resource: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.objects.get(resource).into_iter().flat_map(BTreeMap::values).map(|(object, _)| object)
    }

    /// The objects of a resource in one namespace, by name.
    pub(crate) fn all_of(&self, resource: &str, namespace: &str) -> Vec<&Arc<Object>> {
        self.entries(resource, namespace).map(|(object, _)| object).collect()
    }

    fn entries<'a, 'b>(
        &'a self,
        resource: &'b str,
        namespace: &'b str,
    ) -> impl Iterator<Item = &'a (Arc<Object>, View)> + use<'a, 'b> {
        let objects = self.objects.get(resource).map(|objects| objects.range(Key::new(resource, namespace, "")..));
        objects.into_iter().flatten().take_while(move |(key, _)| &*key.namespace == namespace).map(|(_, entry)| entry)
    }

    /// The pods whose managing owner has this UID.
    pub(crate) fn pods_of(&self, uid: &str) -> impl Iterator<Item = &Arc<Pod>> {
        self.pods_by_controller.get(uid).into_iter().flat_map(BTreeMap::values)
    }

    /// The pods of a namespace that have no managing owner.
    pub(crate) fn orphans<'a, 'b>(&'a self, namespace: &'b str) -> impl Iterator<Item = &'a Arc<Pod>> + use<'a, 'b> {
        self.among(&self.pods_without_controller, namespace)
    }

    /// The replica sets of a namespace that have no managing owner.
    pub(crate) fn orphan_sets<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Arc<ReplicaSet>> {
        self.among(&self.sets_without_controller, namespace)
    }

    /// The replica sets that an object manages, by name.
    pub(crate) fn sets_of<'a>(&'a self, owner: &'a Object) -> impl Iterator<Item = &'a Arc<ReplicaSet>> {
        let keys = self.dependents.get(&owner.index.uid).into_iter().flatten();
        let sets =
            keys.filter(|key| key.namespace == owner.key.namespace).filter_map(|key| self.get::<ReplicaSet>(key));
        sets.filter(|set| set.controller.as_ref() == Some(&owner.index.uid))
    }

    /// The objects of one namespace among those with these keys.
    fn among<'a, 'b, T: Viewed + 'a>(
        &'a self,
        keys: &'a BTreeSet<Key>,
        namespace: &'b str,
    ) -> impl Iterator<Item = &'a Arc<T>> + use<'a, 'b, T> {
        let from = keys.range(Key::new(T::RESOURCE, namespace, "")..);
        from.take_while(move |key| &*key.namespace == namespace).filter_map(|key| self.get(key))
    }

    /// The pods of a namespace that have a label.
    pub(crate) fn pods_labelled(&self, namespace: &str, (key, value): &Label) -> impl Iterator<Item = &Arc<Pod>> {
        let keys = self.pods_by_label.get(&labelled(namespace, key, value));
        keys.into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// The pods of a namespace that a selector takes, by name. Of the labels that all of them have, the rarest leads to
    /// them.
    pub(crate) fn pods_selected(&self, namespace: &str, selector: &LabelSelector) -> Vec<&Arc<Pod>> {
        let is_selected = |pod: &&Arc<Pod>| selector.matches_labels(&pod.object.index.labels);
        match selector.required().next() {
            None => self.all::<Pod>(namespace).filter(is_selected).collect(),
            Some(_) => self.pods_with_rarest(namespace, selector.required()).filter(is_selected).collect(),
        }
    }

    /// Returns the Pods of a namespace that have the rarest of these labels, by name.
    pub(crate) fn pods_with_rarest<'a, 'b, L: Iterator<Item = (&'b str, &'b str)>>(
        &'a self,
        namespace: &str,
        labels: L,
    ) -> impl Iterator<Item = &'a Arc<Pod>> + use<'a, L> {
        let by_label = labels.map(|(key, value)| self.pods_by_label.get(&labelled(namespace, key, value)));
        let keys = by_label.min_by_key(|keys| keys.map_or(0, BTreeSet::len)).flatten();
        keys.into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// The pods bound to a node.
    pub(crate) fn pods_on(&self, node: &str) -> impl Iterator<Item = &Arc<Pod>> {
        self.pods_by_node.get(node).into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// Returns the number of Pods that are bound to a node and have not ended.
    pub(crate) fn live_count_on(&self, node: &str) -> usize {
        let count = |index: &BTreeMap<String, BTreeSet<Key>>| index.get(node).map_or(0, BTreeSet::len);
        count(&self.pods_by_node) - count(&self.finished_by_node)
    }

    /// The pods that have ended beyond so many, the oldest first.
    pub(crate) fn finished_pods_beyond(&self, max: usize) -> impl Iterator<Item = &Arc<Pod>> {
        let surplus = self.finished_pods.len().saturating_sub(max);
        self.finished_pods.iter().take(surplus).filter_map(|(_, key)| self.get(key))
    }

    pub(crate) fn by_uid(&self, uid: &str) -> Option<&Arc<Object>> {
        self.by_uid.get(uid)
    }

    /// The objects that name this UID among their owners.
    pub(crate) fn dependents(&self, uid: &str) -> impl Iterator<Item = &Arc<Object>> {
        self.dependents.get(uid).into_iter().flatten().filter_map(|key| self.object(key))
    }

    pub(crate) fn group_revision(&self, uid: &str) -> Revision {
        self.group_revision.get(uid).copied().unwrap_or_default()
    }

    /// Returns the settings of a node's Site, if it has one.
    pub(crate) fn profile_of(&self, node: &Node) -> Option<&Profile> {
        Some(&self.named::<Site>(node.site()?)?.profile)
    }

    /// Returns the nodes whose label names the changed object, if that is a Site.
    pub(crate) fn nodes_of_changed_site<'a>(&'a self, seen: &'a Seen) -> impl Iterator<Item = &'a Arc<Node>> {
        let nodes = seen.is(resource::SITES).then(|| self.all::<Node>(""));
        nodes.into_iter().flatten().filter(|node| node.site() == Some(&*seen.key.name))
    }

    /// Returns whether a Pod only stands by to replace a working one on quick code. Its set may withdraw it at any time.
    pub(crate) fn is_extra(&self, pod: &Pod) -> bool {
        let Some(name) = pod.replaces.as_deref() else { return false };
        let original = self.get::<Pod>(&Key::new(resource::PODS, Arc::clone(&pod.object.key.namespace), name));
        original.is_some_and(|it| it.needs_restart() && it.active() && it.ready() && it.controller == pod.controller)
    }

    /// Returns whether a node belongs to a Site and is not ready.
    pub(crate) fn is_offline_at_site(&self, node: &Node) -> bool {
        node.ready != Some(ConditionStatus::True) && self.profile_of(node).is_some()
    }

    /// Returns whether a node is offline, and its Site does not yet allow its Pods to be replaced.
    pub(crate) fn is_in_offline_grace(&self, node: &Node) -> bool {
        self.is_offline_at_site(node) && evicts_by_condition(node).is_none()
    }

    /// Returns the time at which this leader first saw the present status of a node's `Ready` condition.
    pub(crate) fn ready_seen(&self, node: &str) -> Option<Time> {
        self.ready_seen.get(node).copied()
    }

    /// Returns when this leader last saw a node renew its Lease, or the epoch. Unlike [`Self::heartbeat`], this is proof
    /// of life: a new grace period does not move it.
    pub(crate) fn renewed(&self, node: &str) -> Time {
        self.renewals.get(node).copied().unwrap_or_default()
    }

    /// When a node was last heard of, by our clock.
    pub(crate) fn heartbeat(&self, node: &str) -> Option<Time> {
        self.heartbeats.get(node).copied()
    }

    /// Ends the grace period of a node whose link is silent since `since`, unless a heartbeat shows that it is alive.
    /// Returns a change that wakes the node's controllers, or `None` if nothing has changed.
    pub(crate) fn presume_lost(&mut self, now: Time, node: &str, since: Time) -> Option<Seen> {
        let heard = self.heartbeat(node).filter(|heard| *heard != Time::default())?;
        let key = Key::new(resource::NODES, "", node);
        let stored = self.get::<Node>(&key)?;
        // Seconds of silence are normal at a site.
        if self.profile_of(stored).is_some() {
            return None;
        }
        // A live node corrects `Unknown` at once, and the next report must not undo that.
        let has_answered =
            stored.ready != Some(ConditionStatus::Unknown) && self.ready_seen(node).is_some_and(|at| at > since);
        let is_doubtful = heard <= since + IN_FLIGHT_MS && !has_answered;
        let valid_ms = if is_doubtful { DOUBTFUL_HEARTBEAT_MS } else { HEARTBEAT_OVERDUE_MS };
        if heard > since && now.ms_since(heard) < valid_ms {
            return None;
        }
        let (object, view) = self.entry(&key)?;
        let side = Side { object: Arc::clone(object), view: view.clone() };
        self.heartbeats.insert(node.to_owned(), Time::default());
        Some(Seen { key, old: Some(side.clone()), new: Some(side) })
    }

    /// Whether and how a node is absent, or was until a moment ago.
    pub(crate) fn absence(&self, now: Time, node: &str) -> Option<Absence> {
        self.absences.get(node).copied().filter(|absence| !absence.is_over(now))
    }

    /// Whether there is any such node. Mostly there is none.
    pub(crate) fn has_absences(&self) -> bool {
        !self.absences.is_empty()
    }

    /// Counts every node as heard of at `now`: we were away and could not have heard it.
    pub(crate) fn reset_heartbeats(&mut self, now: Time) {
        for heard in self.heartbeats.values_mut() {
            *heard = now;
        }
    }

    /// Returns the number of entries of each map.
    pub(crate) fn sizes(&self) -> [(&'static str, usize); 18] {
        [
            ("objects", self.objects.values().map(BTreeMap::len).sum()),
            ("uids", self.by_uid.len()),
            ("lease renewals", self.renewals.len()),
            ("owners", self.dependents.len()),
            ("groups", self.group_revision.len()),
            ("pod controllers", self.pods_by_controller.len()),
            ("pods without controller", self.pods_without_controller.len()),
            ("sets without controller", self.sets_without_controller.len()),
            ("nodes with pods", self.pods_by_node.len()),
            ("labels of pods", self.pods_by_label.len()),
            ("finished pods", self.finished_pods.len()),
            ("mounted claims", self.pods_by_claim.len()),
            ("claims with volumes", self.volumes_by_claim.len()),
            ("unbound claims", self.unbound_claims.len()),
            ("heartbeats", self.heartbeats.len()),
            ("absent nodes", self.absences.len()),
            ("missing nodes", self.missing_nodes.len()),
            ("called services", self.calls.len()),
        ]
    }

    /// The indexes that follow from the objects alone, as text. Tests compare them with those of a cache that is made anew.
    pub(crate) fn indexes(&self) -> BTreeMap<&'static str, String> {
        let uids = self.by_uid.iter().filter(|(uid, _)| !uid.is_empty());
        let uids: BTreeMap<&String, Revision> = uids.map(|(uid, object)| (uid, object.revision)).collect();
        let of_controllers = self.pods_by_controller.iter().map(|(uid, pods)| {
            let pods = pods.iter().map(|(key, pod)| (key, pod.object.revision));
            (uid, pods.collect::<Vec<_>>())
        });
        BTreeMap::from([
            ("uids", format!("{uids:?}")),
            ("hosts of ingresses", format!("{:?}", self.ingresses)),
            ("dependents", format!("{:?}", self.dependents)),
            ("pods by controller", format!("{:?}", of_controllers.collect::<Vec<_>>())),
            ("pods without controller", format!("{:?}", self.pods_without_controller)),
            ("sets without controller", format!("{:?}", self.sets_without_controller)),
            ("pods by node", format!("{:?}", self.pods_by_node)),
            ("pods by label", format!("{:?}", self.pods_by_label)),
            ("finished pods", format!("{:?}", self.finished_pods)),
            ("finished pods by node", format!("{:?}", self.finished_by_node)),
            ("pods by claim", format!("{:?}", self.pods_by_claim)),
            ("volumes by claim", format!("{:?}", self.volumes_by_claim)),
            ("unbound claims", format!("{:?}", self.unbound_claims)),
        ])
    }

    /// Since when pods are bound to a node that does not exist.
    pub(crate) fn missing_since(&self, node: &str) -> Option<Time> {
        self.missing_nodes.get(node).copied()
    }
}

/// The UIDs of an object's owners.
fn owners(side: Option<&Side>) -> impl Iterator<Item = &str> + Clone {
    side.into_iter().flat_map(|side| side.object.index.owners.iter()).map(String::as_str)
}

fn node(pod: Option<&Arc<Pod>>) -> Option<&str> {
    pod?.node.as_ref().map(NodeName::as_str)
}

/// The labels of a pod as they stand in the index.
fn labels(pod: Option<&Arc<Pod>>) -> Vec<String> {
    let of_pod = |pod: &Arc<Pod>| {
        let labels = pod.object.index.labels.iter();
        labels.map(|(key, value)| labelled(&pod.object.key.namespace, key, value)).collect()
    };
    pod.map(of_pod).unwrap_or_default()
}

fn labelled(namespace: &str, key: &str, value: &str) -> String {
    format!("{namespace}/{key}={value}")
}

/// The claims that a pod mounts.
fn mounted(side: Option<&Side>) -> Vec<String> {
    let pod = side.and_then(Side::get::<Pod>).into_iter();
    pod.flat_map(|pod| pod.claims.iter().map(move |claim| path(&pod.object.key.namespace, claim))).collect()
}

/// The claim that a volume is for.
fn promised(side: Option<&Side>) -> Option<String> {
    let claim = &side?.get::<Volume>()?.claim.as_ref()?.key;
    Some(path(&claim.namespace, &claim.name))
}

/// Returns the key of a claim in the indexes.
fn path(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// Moves a key from the entries of an index where it stood to those where it stands now.
fn shift<'a>(
    index: &mut BTreeMap<String, BTreeSet<Key>>,
    key: &Key,
    old: impl Iterator<Item = &'a str> + Clone,
    new: impl Iterator<Item = &'a str> + Clone,
) {
    if old.clone().eq(new.clone()) {
        return;
    }
    old.for_each(|entry| take(index, entry, key));
    new.for_each(|entry| {
        index.entry(entry.to_owned()).or_default().insert(key.clone());
    });
}

fn take(index: &mut BTreeMap<String, BTreeSet<Key>>, entry: &str, key: &Key) {
    if let Some(keys) = index.get_mut(entry) {
        keys.remove(key);
        if keys.is_empty() {
            index.remove(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_group_is_as_new_as_its_newest_in_whatever_order_they_come() {
        for order in [[3, 5, 4], [5, 4, 3], [3, 4, 5]] {
            let mut cache = Cache::default();
            for revision in order {
                let key = Key::new("pods", "d", format!("p{revision}"));
                let text = format!(
                    r#"{{"metadata":{{"name":"p{revision}","uid":"{revision}","ownerReferences":[{{"uid":"set"}}]}}}}"#
                );
                let object = Object::restore(key.clone(), Revision(revision), Bytes::from(text)).unwrap();
                let new = Some(Arc::new(object.clone()));
                let last = Arc::new(object);
                cache.apply(Time::default(), &Change { revision: Revision(revision), key, old: None, new, last });
            }
            assert_eq!(cache.group_revision("set"), Revision(5), "{order:?}");
        }
    }

    #[test]
    fn selectors_find_pods_by_any_of_their_labels() {
        let mut cache = Cache::default();
        for (name, labels) in [("a", "app=web,env=live"), ("b", "app=db,env=live"), ("c", "app=web"), ("d", "env=test")]
        {
            let labels: BTreeMap<&str, &str> = labels.split(',').filter_map(|label| label.split_once('=')).collect();
            let tree = serde_json::json!({"metadata": {"name": name, "namespace": "n", "uid": name, "labels": labels}});
            let key = Key::new(resource::PODS, "n", name);
            let object = Object::restore(key.clone(), Revision(1), Bytes::from(tree.to_string())).unwrap();
            let new = Some(Arc::new(object.clone()));
            let last = Arc::new(object);
            cache.apply(Time::default(), &Change { revision: Revision(1), key, old: None, new, last });
        }
        for (selector, found) in [
            ("app=web", "ac"),
            ("env=live,app=web", "a"),
            ("app=web,!env", "c"),
            ("app in (web,db)", "abc"),
            ("env", "abd"),
            ("", "abcd"),
            ("app=none", ""),
        ] {
            let pods = cache.pods_selected("n", &LabelSelector::parse(selector).unwrap());
            let names: String = pods.iter().map(|pod| &*pod.object.key.name).collect();
            assert_eq!(names, found, "{selector}");
            assert!(cache.pods_selected("m", &LabelSelector::parse(selector).unwrap()).is_empty());
        }
    }
}
