//! Selects the objects that a site and each of its nodes learn about.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dhow_api::feed::{self, Line, SCOPES, SHARES, WORKLOADS};
use dhow_api::selector::LabelSelector;
use dhow_net_types::INGRESS_RESTRICTED_NAMESPACE;
use dhow_state::Key;
use dhow_types::{ColdSort as _, Time};
use serde_json::json;

use super::hosts::Dependencies;
use super::{API_SERVICE, Catalog, Entry, Labels, NAMESPACES, NO_SITE, POLICIES, SERVICES, SLICES, Site, trim};

/// The time for which a site keeps a namespace or Service after its last Pod, so that a restart or a CronJob does not
/// close ports and send everything again.
const LINGER_MS: u64 = 15 * 60 * 1000;
/// The label sets of a namespace's Pods that a Service is matched against. With more, the site gets all its Services.
pub(super) const LABEL_SETS_MAX: usize = 256;
/// The selectors of a site's policies that a Namespace is matched against. With more, the site gets all Namespaces.
pub(super) const SELECTORS_MAX: usize = 256;
/// The same for the terms of those selectors. All feeds wait while a view is computed, so its cost must be bounded.
pub(super) const TERMS_MAX: usize = 1024;
/// The terms of a namespace's Service selectors times the labels in its label sets: about a millisecond of matching. With
/// more, the site gets all its Services.
pub(super) const COMPARISONS_MAX: usize = 500_000;
/// The Pods of a site whose identities its nodes get in advance, and the labels of each. Nodes ask for the others.
const WORKLOADS_MAX: usize = 512;
const WORKLOAD_LABELS_MAX: usize = 32;

/// The objects that all nodes of a site get.
#[derive(Default)]
pub(super) struct View {
    lines: Vec<Line>,
    /// The namespace and name of each Service. A namespace in scope has an entry with an empty name.
    pub(super) scope: BTreeSet<(Arc<str>, Arc<str>)>,
    /// The labels of the site's Pods, with their namespaces.
    pods: BTreeSet<(Arc<str>, Labels)>,
    /// By namespace.
    sizes: BTreeMap<Arc<str>, MatchSize>,
    pub(super) foreign: Dependencies,
}

/// The cost of matching a namespace's Services against its Pods at a site.
#[derive(Default)]
struct MatchSize {
    terms: usize,
    labels: usize,
}

impl View {
    pub(super) fn has_namespace(&self, namespace: &Arc<str>) -> bool {
        self.scope.contains(&(namespace.clone(), Arc::default()))
    }

    /// Returns whether a Service of a namespace in scope belongs to the site.
    pub(super) fn needs(&self, site: &Site, service: &Key, entry: &Entry) -> bool {
        let comparisons = |size: &MatchSize| size.terms.max(entry.terms).saturating_mul(size.labels);
        if self.sizes.get(&service.namespace).is_some_and(|size| comparisons(size) > COMPARISONS_MAX) {
            return true;
        }
        let pods = self.pods.range((service.namespace.clone(), Labels::default())..);
        let mut pods = pods.take_while(|(namespace, _)| *namespace == service.namespace).enumerate();
        let selects = |labels: &Labels| entry.selectors.iter().all(|selector| selector.matches_labels(labels));
        site.shares(service) || pods.any(|(at, (_, labels))| at >= LABEL_SETS_MAX || selects(labels))
    }
}

impl Site {
    pub(super) fn shares(&self, service: &Key) -> bool {
        let is_named = |(namespace, name): &(Arc<str>, Arc<str>)| {
            *namespace == service.namespace && (*name == service.name || &**name == "*")
        };
        self.shared.iter().any(is_named)
    }

    /// Records what is needed now, and adds what was needed until recently.
    fn linger(&mut self, needed: &BTreeSet<(Arc<str>, Arc<str>)>, now: Time) -> BTreeSet<(Arc<str>, Arc<str>)> {
        self.unneeded_since.extend(needed.iter().map(|name| (name.clone(), None)));
        self.unneeded_since
            .retain(|name, since| needed.contains(name) || now.ms_since(*since.get_or_insert(now)) < LINGER_MS);
        self.unneeded_since.keys().cloned().collect()
    }
}

impl Catalog {
    /// Records the handles of the volumes on a node's disk. The node learns about them also if they no longer name it.
    pub fn hold(&mut self, node: &str, handles: Vec<String>) {
        let known =
            handles.into_iter().filter(|handle| handle == SHARES || self.volumes_by_handle.contains_key(handle));
        self.held.insert(node.into(), known.collect());
    }

    /// Returns the objects that a node needs, ordered by ID, or `None` if it has no site.
    pub fn lines(&mut self, node: &str, now: Time) -> Option<Vec<Line>> {
        let site = self.site_of(node);
        let view = match &self.sites.get(&site)?.view {
            Some(view) => view.clone(),
            None => {
                let view = Arc::new(self.view(&site, now)?);
                self.sites.get_mut(&site)?.view = Some(view.clone());
                view
            }
        };
        let mut lines = view.lines.clone();
        for pod in self.pods.get(node).into_iter().flat_map(|pods| pods.values()) {
            let (line, image_owners) = pod.trimmed.get_or_init(|| trim::pod(pod.object.tree()));
            lines.push(line.clone());
            lines.extend(image_owners.iter().filter_map(|owner| self.line(NAMESPACES, "", owner)));
        }
        self.add_volumes(node, &mut lines);
        let own = self.nodes.get(node)?;
        lines.retain(|line| line.id != own.peer.id);
        lines.push(own.own.clone());
        // Most are in order already, which this sort is fast for.
        lines.cold_sort_by_key(|line| line.id);
        lines.dedup_by_key(|line| line.id);
        Some(lines)
    }

    /// Adds a node's volumes, and the nodes with their other copies.
    fn add_volumes(&mut self, node: &str, lines: &mut Vec<Line>) {
        let held = self.held.entry(node.into()).or_default();
        let named = self.volumes_by_node.get(node).into_iter().flatten().filter_map(|name| self.volumes.get(name));
        held.extend(named.map(|volume| volume.handle.clone()));
        held.retain(|handle| handle == SHARES || self.volumes_by_handle.contains_key(handle));
        let names = held.iter().filter_map(|handle| self.volumes_by_handle.get(handle)).flatten();
        for volume in names.filter_map(|name| self.volumes.get(name)) {
            lines.push(volume.line.clone());
            lines.extend(volume.nodes.iter().filter_map(|name| Some(self.nodes.get(name.as_str())?.peer.clone())));
        }
    }

    fn view(&mut self, name: &str, now: Time) -> Option<View> {
        let pods = self.members_of(name).filter_map(|node| self.pods.get(node)).flatten();
        let pods = pods.map(|(key, pod)| (key.namespace.clone(), pod.object.index.labels.clone())).collect();
        let mut view = View { sizes: self.match_sizes(&pods), pods, ..View::default() };
        let site = self.sites.get(name)?;
        let namespaces = view.pods.iter().map(|pod| &pod.0).chain(site.shared.iter().map(|service| &service.0));
        let mut needed = BTreeSet::new();
        for namespace in namespaces.collect::<BTreeSet<_>>() {
            let services = self.list(SERVICES, namespace).filter(|(key, one)| view.needs(site, key, one));
            needed.extend(services.map(|(key, _)| (namespace.clone(), key.name.clone())));
            needed.insert((namespace.clone(), Arc::default()));
        }
        view.scope = self.sites.get_mut(name)?.linger(&needed, now);
        (view.foreign, view.lines) = self.foreign_routes(&view);

        let site = self.sites.get(name)?;
        let local: Vec<&str> = self.members_of(name).chain([""]).collect();
        let reachable: Vec<&str> = local.iter().copied().chain(self.members_of(NO_SITE)).collect();
        let lines = &mut view.lines;
        lines.extend(reachable.iter().filter_map(|node| Some(self.nodes.get(*node)?.peer.clone())));
        lines.extend(self.line(NAMESPACES, "", INGRESS_RESTRICTED_NAMESPACE));
        lines.extend(self.line(SERVICES, API_SERVICE.0, API_SERVICE.1));
        lines.extend(self.list(SLICES, API_SERVICE.0).map(|(_, entry)| entry.line.clone()));
        lines.extend(self.routes("").map(|entry| entry.line.clone()));
        let mut policies = Vec::new();
        for id @ (namespace, service) in &view.scope {
            if service.is_empty() {
                lines.push(Line::new(SCOPES, namespace, &json!({})));
                lines.extend(self.line(NAMESPACES, "", namespace));
                lines.extend(self.routes(namespace).map(|entry| entry.line.clone()));
                for (_, policy) in self.list(POLICIES, namespace) {
                    lines.push(policy.line.clone());
                    policies.push(policy);
                }
            } else if let Some(line) = self.line(SERVICES, namespace, service) {
                lines.push(line);
                let is_shared = site.shares(&Key::new(SERVICES, namespace.clone(), service.clone()));
                let slices = self.slices.get(id).into_iter().flat_map(|slices| slices.values());
                lines.extend(trim::merged((namespace, service), slices, if is_shared { &reachable } else { &local }));
            }
        }
        lines.extend(self.peer_namespaces(&policies));
        if !policies.is_empty() && self.members_of(name).nth(1).is_some() {
            lines.extend(self.workloads(name));
        }
        lines.cold_sort_by_key(|line| line.id);
        Some(view)
    }

    /// Confirms the Pods of a site's nodes to each other, so that a first call during an outage passes its policies.
    fn workloads(&self, site: &str) -> impl Iterator<Item = Line> {
        let pods = self
            .members_of(site)
            .flat_map(|node| self.pods.get(node).into_iter().flatten().map(move |pod| (node, pod)));
        let pods =
            pods.take(WORKLOADS_MAX).filter(|(_, (_, pod))| pod.object.index.labels.len() <= WORKLOAD_LABELS_MAX);
        pods.map(|(node, (key, pod))| {
            let index = &pod.object.index;
            let account = index.field("spec.serviceAccountName").unwrap_or_default();
            let labels = index.labels.iter().map(|(key, value)| (key, value)).collect();
            let workload = feed::workload(node, (&key.namespace, account), &labels);
            Line::new(WORKLOADS, &format!("{:x}", feed::hash(workload.to_string().as_bytes())), &workload)
        })
    }

    fn match_sizes(&self, pods: &BTreeSet<(Arc<str>, Labels)>) -> BTreeMap<Arc<str>, MatchSize> {
        let mut sizes = BTreeMap::<_, MatchSize>::new();
        for (namespace, labels) in pods {
            sizes.entry(namespace.clone()).or_default().labels += labels.len();
        }
        for (namespace, size) in &mut sizes {
            size.terms = self.list(SERVICES, namespace).map(|(_, service)| service.terms).sum();
        }
        sizes
    }

    /// Returns the Namespaces that policies select by label.
    fn peer_namespaces(&self, policies: &[&Entry]) -> Vec<Line> {
        let selectors = policies.iter().flat_map(|policy| &policy.selectors);
        let selectors: Vec<&LabelSelector> = selectors.take(SELECTORS_MAX + 1).collect();
        if selectors.is_empty() {
            return Vec::new();
        }
        let terms: usize = policies.iter().map(|policy| policy.terms).sum();
        let is_all = selectors.len() > SELECTORS_MAX || terms > TERMS_MAX;
        let is_peer = |entry: &&Entry| is_all || selectors.iter().any(|one| one.matches_labels(&entry.labels));
        self.list(NAMESPACES, "").map(|(_, entry)| entry).filter(is_peer).map(|one| one.line.clone()).collect()
    }

    fn members_of<'a>(&'a self, site: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.members.get(site).into_iter().flatten().map(|node| &**node)
    }

    pub(super) fn line(&self, resource: &str, namespace: &str, name: &str) -> Option<Line> {
        Some(self.objects.get(&Key::new(resource, namespace, name))?.line.clone())
    }

    fn list<'a>(&'a self, resource: &'a str, namespace: &'a str) -> impl Iterator<Item = (&'a Key, &'a Entry)> {
        let from = self.objects.range(Key::new(resource, namespace, "")..);
        from.take_while(move |(key, _)| *key.resource == *resource && *key.namespace == *namespace)
    }

    /// Returns the routing objects of a namespace, or the classes for the empty one.
    pub(super) fn routes<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Entry> {
        super::ROUTING.iter().flat_map(move |resource| self.list(resource, namespace)).map(|(_, entry)| entry)
    }
}
