//! Resources of each node: allocatable and used.

use crate::views::{Label, Neighbours, Node, Pod, Resources};
use dhow_api::kinds::pod_requests::Amounts;
use dhow_state::Key;
use dhow_types::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

/// Assumed requests of a pod without any when nodes are scored: otherwise all of them would go to one node.
const SCORED_CPU_M: i64 = 100;
const SCORED_MEMORY: i64 = 200 * 1024 * 1024;

/// What the rules ask of every node for every pod. It stands beside the node's account, because the node itself lies
/// somewhere else in memory and has to be fetched from there.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeSummary {
    pub(super) cpu_m: i64,
    pub(super) memory: i64,
    pub(super) ephemeral: i64,
    pub(super) pods_max: i64,
    /// Whether it takes pods that tolerate nothing: it is neither cordoned nor leaving, and no taint keeps them off.
    pub(super) is_open: bool,
    pub(super) has_taints: bool,
    pub(super) has_images: bool,
    pub(super) zone: Option<Domain>,
}

impl NodeSummary {
    fn of(node: &Node) -> Self {
        let Resources { cpu_m, memory, ephemeral, .. } = node.allocatable;
        Self {
            cpu_m,
            memory,
            ephemeral,
            pods_max: node.pods_max,
            is_open: !node.unschedulable && !node.object.index.deleting && node.blocking_taints.is_empty(),
            has_taints: !node.taints.is_empty(),
            has_images: !node.images.is_empty(),
            zone: node.zone().map(Domain::of),
        }
    }
}

/// The used resources of one node.
#[derive(Clone, Debug, Default)]
pub(super) struct UsedResources {
    name: Arc<str>,
    node: Option<Arc<Node>>,
    outline: NodeSummary,
    domains: [Option<Domain>; TOPOLOGIES_MAX],
    used: Resources,
    pods: i64,
    scored_cpu_m: i64,
    scored_memory: i64,
    volume_bytes: i64,
    /// Pods by the UID of their controller.
    owners: BTreeMap<String, i64>,
}

/// The value of a node label by which rules tell domains apart, as a hash of 64 bits: it is compared for each node and rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Domain(u64);

impl Domain {
    pub(super) fn of(value: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// Node labels whose values stand beside the account of each node. With more of them, those of the others are read from the
/// nodes each time.
const TOPOLOGIES_MAX: usize = 4;

/// Pods by the domain that they are in.
pub(super) type Domains = BTreeMap<Domain, i64>;

/// All nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Account {
    /// Shuffled as they come, so that some in a row are a fair choice.
    nodes: Vec<UsedResources>,
    /// Where each node stands there.
    places: BTreeMap<Arc<str>, usize>,
    /// The labels that rules have asked for; each node has its domains in this order.
    topologies: Vec<String>,
    /// Pods by the UID of their controller and by zone.
    siblings: BTreeMap<String, Domains>,
    /// The nodes and rules of pods with rules about pods that come near them. Not the pods themselves: that would keep
    /// their former texts in memory.
    affine: BTreeMap<Key, (Arc<str>, Arc<Neighbours>)>,
    /// Those whose rules are about pods with a label.
    affine_by_label: BTreeMap<Label, BTreeSet<Key>>,
    /// Those whose rules may be about any pod.
    affine_to_all: BTreeSet<Key>,
    /// The number of pods of each priority.
    priorities: BTreeMap<i64, usize>,
}

impl UsedResources {
    /// Counts a pod that comes.
    pub(super) fn add(&mut self, pod: &Pod) {
        self.used.add(&pod.requests);
        self.pods += 1;
        let (cpu, memory) = scored(&pod.requests);
        self.scored_cpu_m = self.scored_cpu_m.saturating_add(cpu);
        self.scored_memory = self.scored_memory.saturating_add(memory);
        if let Some(owner) = &pod.controller {
            *self.owners.entry(owner.clone()).or_default() += 1;
        }
    }

    /// Counts a pod that goes.
    pub(super) fn remove(&mut self, pod: &Pod) {
        self.used.subtract(&pod.requests);
        self.pods -= 1;
        let (cpu, memory) = scored(&pod.requests);
        self.scored_cpu_m = self.scored_cpu_m.saturating_sub(cpu);
        self.scored_memory = self.scored_memory.saturating_sub(memory);
        if let Some(owner) = &pod.controller
            && let Some(count) = self.owners.get_mut(owner)
        {
            *count -= 1;
            if *count == 0 {
                self.owners.remove(owner);
            }
        }
    }

    /// Looks up the domains of a node.
    fn set_domains(&mut self, topologies: &[String]) {
        let node = self.node.as_deref();
        for (domain, key) in self.domains.iter_mut().zip(topologies) {
            *domain = node.and_then(|node| node.object.index.label(key)).map(Domain::of);
        }
    }

    /// The node as rules see it; `None` if it does not exist.
    fn info<'a>(&'a self, topologies: &'a [String]) -> Option<NodeInfo<'a>> {
        Some(NodeInfo {
            domains: &self.domains,
            topologies,
            name: &self.name,
            node: self.node.as_deref()?,
            outline: &self.outline,
            used: &self.used,
            pods: self.pods,
            scored_cpu_m: self.scored_cpu_m,
            scored_memory: self.scored_memory,
            volume_bytes: self.volume_bytes,
            owners: &self.owners,
        })
    }
}

/// A node as rules see it.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeInfo<'a> {
    pub(super) name: &'a str,
    pub(super) node: &'a Node,
    pub(super) outline: &'a NodeSummary,
    pub(super) used: &'a Resources,
    pub(super) pods: i64,
    pub(super) scored_cpu_m: i64,
    pub(super) scored_memory: i64,
    /// Bytes of its disk that volumes may fill.
    pub(super) volume_bytes: i64,
    domains: &'a [Option<Domain>],
    topologies: &'a [String],
    owners: &'a BTreeMap<String, i64>,
}

impl<'a> NodeInfo<'a> {
    /// The node as it would be without pods.
    pub(super) fn emptied(self, nothing: &'a Resources) -> Self {
        Self { used: nothing, pods: 0, ..self }
    }

    /// The domain that the node is in by a label.
    pub(super) fn domain(&self, key: &str) -> Option<Domain> {
        match self.topologies.iter().position(|known| known == key) {
            Some(at) => self.domains[at],
            None => self.node.object.index.label(key).map(Domain::of),
        }
    }

    /// Pods of this controller here.
    pub(super) fn pods_of(&self, controller: &str) -> i64 {
        self.owners.get(controller).copied().unwrap_or(0)
    }
}

/// Returns the requests of a pod for scoring: those it has, or assumed ones.
pub(super) fn scored(requests: &Resources) -> (i64, i64) {
    let cpu = if requests.cpu_m == 0 { SCORED_CPU_M } else { requests.cpu_m };
    let memory = if requests.memory == 0 { SCORED_MEMORY } else { requests.memory };
    (cpu, memory)
}

/// Adds to the pods of a domain, and forgets one without any.
fn count(domains: &mut Domains, domain: Domain, pods: i64) {
    let held = domains.entry(domain).or_default();
    *held += pods;
    if *held == 0 {
        domains.remove(&domain);
    }
}

impl Account {
    /// Sets or removes a node. Whether pods may find it another one than before.
    pub(super) fn set_node(&mut self, name: &str, node: Option<Arc<Node>>) -> bool {
        if node.is_none() && !self.places.contains_key(name) {
            return false;
        }
        let at = self.place(name);
        let old = std::mem::replace(&mut self.nodes[at].node, node);
        let new = self.nodes[at].node.clone();
        let outline = new.as_deref().map(NodeSummary::of).unwrap_or_default();
        let was = std::mem::replace(&mut self.nodes[at].outline, outline).zone;
        let is = outline.zone;
        self.nodes[at].set_domains(&self.topologies);
        if was != is {
            let owners = self.nodes[at].owners.clone();
            for (owner, pods) in &owners {
                was.into_iter().for_each(|zone| self.count_sibling(owner, zone, -pods));
                is.into_iter().for_each(|zone| self.count_sibling(owner, zone, *pods));
            }
        }
        let Some(new) = new else {
            self.tidy(at);
            return old.is_some();
        };
        !old.is_some_and(|old| {
            old.allocatable == new.allocatable
                && old.pods_max == new.pods_max
                && old.taints == new.taints
                && old.unschedulable == new.unschedulable
                && old.ready == new.ready
                && old.volume_features == new.volume_features
                && old.object.index.labels == new.object.index.labels
        })
    }

    /// Where a node stands; it gets a place if it has none.
    fn place(&mut self, name: &str) -> usize {
        if let Some(at) = self.places.get(name) {
            return *at;
        }
        let name = Arc::<str>::from(name);
        let end = self.nodes.len();
        self.nodes.push(UsedResources { name: Arc::clone(&name), ..UsedResources::default() });
        let at = usize::try_from(Rng::new(end as u64).below(end as u64 + 1)).unwrap_or(end);
        self.nodes.swap(at, end);
        self.places.insert(Arc::clone(&self.nodes[end].name), end);
        self.places.insert(name, at);
        at
    }

    /// Forgets a node that does not exist and that nothing names.
    fn tidy(&mut self, at: usize) {
        let UsedResources { node, pods, volume_bytes, .. } = &self.nodes[at];
        if node.is_some() || *pods != 0 || *volume_bytes != 0 {
            return;
        }
        let gone = self.nodes.swap_remove(at);
        self.places.remove(&gone.name);
        if let Some(moved) = self.nodes.get(at) {
            self.places.insert(Arc::clone(&moved.name), at);
        }
    }

    fn count_sibling(&mut self, owner: &str, zone: Domain, pods: i64) {
        let zones = match self.siblings.get_mut(owner) {
            Some(zones) => zones,
            None => self.siblings.entry(owner.to_owned()).or_default(),
        };
        count(zones, zone, pods);
        if zones.is_empty() {
            self.siblings.remove(owner);
        }
    }

    /// Counts a pod that comes to a node, or goes, among those of its controller.
    fn count_in_zone(&mut self, at: usize, pod: &Pod, pods: i64) {
        if let (Some(owner), Some(zone)) = (&pod.controller, self.nodes[at].outline.zone) {
            self.count_sibling(owner, zone, pods);
        }
    }

    pub(super) fn add(&mut self, node: &str, pod: &Arc<Pod>) {
        let at = self.place(node);
        self.nodes[at].add(pod);
        self.count_in_zone(at, pod, 1);
        *self.priorities.entry(pod.priority).or_default() += 1;
        let Some(rules) = &pod.neighbours else { return };
        self.learn(rules);
        let key = &pod.object.key;
        for term in rules.about_others() {
            self.affine.insert(key.clone(), (Arc::clone(&self.nodes[at].name), Arc::clone(rules)));
            match &term.label {
                Some(label) => self.affine_by_label.entry(label.clone()).or_default().insert(key.clone()),
                None => self.affine_to_all.insert(key.clone()),
            };
        }
    }

    pub(super) fn remove(&mut self, node: &str, pod: &Pod) {
        for term in pod.neighbours.iter().flat_map(|rules| rules.about_others()) {
            self.affine.remove(&pod.object.key);
            let Some(label) = &term.label else {
                self.affine_to_all.remove(&pod.object.key);
                continue;
            };
            if let Some(pods) = self.affine_by_label.get_mut(label) {
                pods.remove(&pod.object.key);
                if pods.is_empty() {
                    self.affine_by_label.remove(label);
                }
            }
        }
        let Some(at) = self.places.get(node).copied() else { return };
        self.count_in_zone(at, pod, -1);
        self.nodes[at].remove(pod);
        if let Some(count) = self.priorities.get_mut(&pod.priority) {
            *count -= 1;
            if *count == 0 {
                self.priorities.remove(&pod.priority);
            }
        }
        self.tidy(at);
    }

    /// Looks up the domains that rules ask for, once for all nodes.
    pub(super) fn learn(&mut self, rules: &Neighbours) {
        for key in rules.topology_keys() {
            if self.topologies.len() < TOPOLOGIES_MAX && !self.topologies.iter().any(|known| known == key) {
                self.topologies.push(key.to_owned());
                self.nodes.iter_mut().for_each(|node| node.set_domains(&self.topologies));
            }
        }
    }

    /// Whether there are pods of a lower priority.
    pub(super) fn has_lower(&self, priority: i64) -> bool {
        self.priorities.first_key_value().is_some_and(|(lowest, _)| *lowest < priority)
    }

    /// Whether any pod that is there has rules that may be about this one.
    pub(super) fn has_rules_about(&self, pod: &Pod) -> bool {
        let labels = &pod.object.index.labels;
        !self.affine_to_all.is_empty() || labels.iter().any(|label| self.affine_by_label.contains_key(label))
    }

    /// The pods whose rules may be about one with these labels, with their nodes and rules.
    pub(super) fn affine_by_label(&self, labels: &[Label]) -> impl Iterator<Item = (&Key, NodeInfo<'_>, &Neighbours)> {
        let about = labels.iter().filter_map(|label| self.affine_by_label.get(label)).flatten();
        let keys: BTreeSet<&Key> = about.chain(&self.affine_to_all).collect();
        let found = keys.into_iter().filter_map(|key| Some((key, self.affine.get(key)?)));
        found.filter_map(|(key, (node, rules))| Some((key, self.info(node)?, &**rules)))
    }

    /// The pods of a controller by zone.
    pub(super) fn siblings(&self, controller: &str) -> Domains {
        self.siblings.get(controller).cloned().unwrap_or_default()
    }

    pub(super) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes[*self.places.get(name)?].node.as_deref()
    }

    /// A node as rules see it; `None` if it does not exist.
    pub(super) fn info(&self, name: &str) -> Option<NodeInfo<'_>> {
        self.nodes[*self.places.get(name)?].info(&self.topologies)
    }

    /// A changed copy of a node's used resources, as rules see it.
    pub(super) fn info_of<'a>(&'a self, taken: &'a UsedResources) -> Option<NodeInfo<'a>> {
        taken.info(&self.topologies)
    }

    /// Returns a copy of a node's used resources, to try changes on.
    pub(super) fn taken(&self, name: &str) -> Option<UsedResources> {
        self.places.get(name).map(|at| self.nodes[*at].clone())
    }

    /// A volume on the node's own disk is there, or gone (a negative number).
    pub(super) fn add_volume(&mut self, node: &str, bytes: i64) {
        let at = self.place(node);
        let taken = &mut self.nodes[at];
        taken.volume_bytes = taken.volume_bytes.saturating_add(bytes);
        self.tidy(at);
    }

    /// All that follows from nodes, pods and volumes, as text.
    pub(super) fn figures(&self) -> BTreeMap<&'static str, String> {
        let node = |at: &usize| {
            let UsedResources {
                name,
                node,
                outline,
                used,
                pods,
                scored_cpu_m,
                scored_memory,
                volume_bytes,
                owners,
                ..
            } = &self.nodes[*at];
            let counts = (pods, scored_cpu_m, scored_memory, volume_bytes, owners);
            format!("{name} {} {outline:?} {used:?} {counts:?}", node.is_some())
        };
        BTreeMap::from([
            ("account of the nodes", self.places.values().map(node).collect()),
            ("siblings", format!("{:?}", self.siblings)),
            ("pods with affinity rules", format!("{:?}", (&self.affine, &self.affine_by_label, &self.affine_to_all))),
            ("priorities", format!("{:?}", self.priorities)),
        ])
    }

    /// Returns the number of nodes, those included that only pods name.
    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// The nodes that exist, by name.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeInfo<'_>> {
        self.places.values().filter_map(|at| self.nodes[*at].info(&self.topologies))
    }

    /// The same from some place on, in another order, each with the place that follows it.
    pub(super) fn nodes_from(&self, place: usize) -> impl Iterator<Item = (usize, NodeInfo<'_>)> {
        let (head, tail) = self.nodes.split_at(place.min(self.nodes.len()));
        let all = (place + 1..).zip(tail).chain((1..).zip(head));
        all.filter_map(|(next, taken)| Some((next, taken.info(&self.topologies)?)))
    }
}
