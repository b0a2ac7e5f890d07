//! Counts the Pods in each topology domain for a Pod's affinity, anti-affinity and topology spread rules.
//!
//! The counts are computed once per template, and updated as each Pod is placed.

use super::account::{Account, Domain, Domains, NodeInfo};
use super::filter::Reason;
use super::needs::Needs;
use super::regions::{Region, Regions, Scope};
use crate::cache::Cache;
use crate::views::{Label, Neighbours, Pod, PodTerm, Spread, resource};
use dhow_state::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Templates whose surroundings are kept. When more take turns, some are counted anew.
const KNOWN_MAX: usize = 16;

/// Pods whose binding is on its way, and where to.
pub(super) type Assumed = BTreeMap<Key, (String, Arc<Pod>)>;

/// The nodes and pods that surround a new pod.
#[derive(Clone, Copy)]
pub(super) struct ClusterView<'a> {
    pub(super) cache: &'a Cache,
    pub(super) account: &'a Account,
    pub(super) assumed: &'a Assumed,
    /// Pods that room is being made for.
    pub(super) nominated: &'a Assumed,
}

/// The pods near each node, as the rules of one pod see them.
#[derive(Debug, Default)]
pub(super) struct PodTopology {
    rules: Option<Arc<Neighbours>>,
    /// Of each term of affinity, the pods that match all terms.
    affinity: Vec<Domains>,
    /// Whether the pod matches its own terms of affinity: then it may be the first of its group.
    matches_itself: bool,
    anti_affinity: Vec<Domains>,
    /// By label, the domains where other pods do not want it.
    forbidden: BTreeMap<String, BTreeSet<Domain>>,
    /// By label, the weights of the domains where pods are that it prefers, or that prefer it.
    liked: BTreeMap<String, Domains>,
    /// Pods of the same controller, by zone.
    siblings: Domains,
    /// For each spread constraint.
    spread: Vec<Level>,
}

/// The pods that a spread constraint counts.
#[derive(Debug)]
struct Level {
    region: Arc<Region>,
    /// The domains that have any.
    domains: Domains,
    /// How many of them have so many pods.
    sizes: BTreeMap<i64, usize>,
    /// Whether the new pod counts itself.
    own: i64,
}

impl Level {
    fn count(&mut self, domain: Domain) {
        let held = self.domains.entry(domain).or_default();
        *held += 1;
        let pods = *held;
        *self.sizes.entry(pods).or_default() += 1;
        if let Some(before) = self.sizes.get_mut(&(pods - 1)) {
            *before -= 1;
            if *before == 0 {
                self.sizes.remove(&(pods - 1));
            }
        }
    }

    /// Returns the fewest pods that a domain has; none if there are too few domains.
    fn least(&self, rule: &Spread) -> i64 {
        let all = self.region.domains.len();
        let has_enough = i64::try_from(all).unwrap_or(i64::MAX) >= rule.min_domains;
        let is_full = has_enough && self.domains.len() >= all;
        self.sizes.first_key_value().filter(|_| is_full).map_or(0, |(pods, _)| *pods)
    }
}

fn add(domains: &mut Domains, domain: Domain, count: i64) {
    *domains.entry(domain).or_default() += count;
}

/// Whether a term selects a pod; the labels of namespaces are in the cache.
fn selects(cache: &Cache, term: &PodTerm, pod: &Pod) -> bool {
    term.selects(&pod.object, |namespace| {
        let object = cache.object(&Key::new(resource::NAMESPACES, "", namespace))?;
        Some(object.index.labels.to_vec())
    })
}

impl PodTopology {
    /// Counts the pods near each node, without those in `gone`.
    pub(super) fn of(world: ClusterView<'_>, needs: &Needs, pod: &Pod, gone: &BTreeSet<&Key>) -> Self {
        Self::within(world, &mut Regions::default(), needs, pod, gone)
    }

    fn within(world: ClusterView<'_>, regions: &mut Regions, needs: &Needs, pod: &Pod, gone: &BTreeSet<&Key>) -> Self {
        let siblings = pod.controller.as_deref().map(|controller| world.account.siblings(controller));
        let mut near = Self { siblings: siblings.unwrap_or_default(), ..Self::default() };
        let affine = world.account.affine_by_label(&pod.object.index.labels);
        for (_, node, rules) in affine.filter(|(key, ..)| !gone.contains(key)) {
            near.apply_existing_rules(world.cache, pod, &node, rules);
        }
        let Some(rules) = &pod.neighbours else { return near };
        near.rules = Some(Arc::clone(rules));
        near.affinity = vec![Domains::new(); rules.affinity.len()];
        near.anti_affinity = vec![Domains::new(); rules.anti_affinity.len()];
        near.matches_itself = rules.affinity.iter().all(|term| selects(world.cache, term, pod));
        near.spread = levels(regions, world.account, needs, pod, rules);
        for (node, other) in placed(world, pod, rules).filter(|(_, other)| !gone.contains(&other.object.key)) {
            near.count(world.cache, pod, &node, other);
        }
        near
    }

    /// Counts a pod that has got a node since.
    fn count_placed(&mut self, cache: &Cache, pod: &Pod, node: &NodeInfo<'_>, other: &Pod) {
        if let Some(rules) = &other.neighbours {
            self.apply_existing_rules(cache, pod, node, rules);
        }
        self.count(cache, pod, node, other);
        if let Some(zone) = node.outline.zone.filter(|_| pod.controller.is_some() && pod.controller == other.controller)
        {
            add(&mut self.siblings, zone, 1);
        }
    }

    /// Takes in what the rules of a pod that is there say about the new one.
    fn apply_existing_rules(&mut self, cache: &Cache, pod: &Pod, node: &NodeInfo<'_>, rules: &Neighbours) {
        for term in rules.anti_affinity.iter().filter(|term| selects(cache, term, pod)) {
            let Some(domain) = node.domain(&term.topology_key) else { continue };
            match self.forbidden.get_mut(&term.topology_key) {
                Some(domains) => drop(domains.insert(domain)),
                None => drop(self.forbidden.insert(term.topology_key.clone(), BTreeSet::from([domain]))),
            }
        }
        for (weight, term) in rules.preferred.iter().filter(|(_, term)| selects(cache, term, pod)) {
            self.add_weight(node, term, *weight);
        }
    }

    fn add_weight(&mut self, node: &NodeInfo<'_>, term: &PodTerm, weight: i64) {
        if let Some(domain) = node.domain(&term.topology_key) {
            add(self.liked.entry(term.topology_key.clone()).or_default(), domain, weight);
        }
    }

    /// Counts a pod that is there.
    fn count(&mut self, cache: &Cache, pod: &Pod, node: &NodeInfo<'_>, other: &Pod) {
        let Some(rules) = self.rules.clone() else { return };
        let selected = |term: &PodTerm| selects(cache, term, other);
        if !rules.affinity.is_empty() && rules.affinity.iter().all(selected) {
            for (term, domains) in rules.affinity.iter().zip(&mut self.affinity) {
                node.domain(&term.topology_key).into_iter().for_each(|domain| add(domains, domain, 1));
            }
        }
        for (term, domains) in rules.anti_affinity.iter().zip(&mut self.anti_affinity) {
            if let Some(domain) = node.domain(&term.topology_key).filter(|_| selected(term)) {
                add(domains, domain, 1);
            }
        }
        for (weight, term) in rules.preferred.iter().filter(|(_, term)| selected(term)) {
            self.add_weight(node, term, *weight);
        }
        if other.deleting() || other.object.key.namespace != pod.object.key.namespace {
            return;
        }
        for (rule, level) in rules.spread.iter().zip(&mut self.spread) {
            if !level.region.left_out.contains(node.name)
                && rule.selector.matches_labels(&other.object.index.labels)
                && let Some(domain) = node.domain(&rule.topology_key)
            {
                level.count(domain);
            }
        }
    }

    /// Why affinity or anti-affinity keeps the pod off a node.
    pub(super) fn affinity_fault(&self, node: &NodeInfo<'_>) -> Option<Reason> {
        if let Some(rules) = self.rules.as_deref() {
            let has = |(term, domains): (&PodTerm, &Domains)| {
                node.domain(&term.topology_key).is_some_and(|domain| domains.contains_key(&domain))
            };
            let is_first = self.matches_itself && self.affinity.iter().all(Domains::is_empty);
            let joins = |(term, domains): (&PodTerm, &Domains)| {
                has((term, domains)) || (is_first && node.domain(&term.topology_key).is_some())
            };
            if !rules.affinity.iter().zip(&self.affinity).all(joins) {
                return Some(Reason::PodAffinityUnmet);
            }
            if rules.anti_affinity.iter().zip(&self.anti_affinity).any(has) {
                return Some("node(s) didn't match pod anti-affinity rules".into());
            }
        }
        let is_forbidden = |(key, domains): (&String, &BTreeSet<Domain>)| {
            node.domain(key).is_some_and(|domain| domains.contains(&domain))
        };
        let faults = self.forbidden.iter().any(is_forbidden);
        faults.then(|| "node(s) didn't satisfy existing pods anti-affinity rules".into())
    }

    /// The spread constraints that are a must, or those that are not, with what they count.
    fn levels(&self, hard: bool) -> impl Iterator<Item = (&Spread, &Level)> {
        let rules = self.rules.as_deref().map_or(&[][..], |rules| rules.spread.as_slice());
        rules.iter().zip(&self.spread).filter(move |(rule, _)| rule.hard == hard)
    }

    /// Why a spread constraint keeps the pod off a node.
    pub(super) fn spread_fault(&self, node: &NodeInfo<'_>) -> Option<Reason> {
        self.levels(true).find_map(|(rule, level)| {
            let Some(domain) = node.domain(&rule.topology_key) else {
                return Some(Reason::TopologyLabelMissing);
            };
            let count = level.domains.get(&domain).copied().unwrap_or(0) + level.own;
            (count - level.least(rule) > rule.max_skew)
                .then(|| "node(s) didn't match pod topology spread constraints".into())
        })
    }

    /// Returns the sum of the weights of preferred affinity between the pod and those near a node.
    pub(super) fn affinity_weight(&self, node: &NodeInfo<'_>) -> i64 {
        let here = self.liked.iter().filter_map(|(key, domains)| domains.get(&node.domain(key)?));
        here.sum()
    }

    /// Returns the number of pods of the same controller in each zone.
    pub(super) fn siblings(&self) -> &Domains {
        &self.siblings
    }

    /// Returns the number of pods near a node by the soft spread constraints.
    pub(super) fn spread_count(&self, node: &NodeInfo<'_>) -> i64 {
        let count = |(rule, level): (&Spread, &Level)| {
            // A node without the label is worse than any other.
            node.domain(&rule.topology_key)
                .map_or(i64::from(i16::MAX), |domain| level.domains.get(&domain).copied().unwrap_or(0))
        };
        self.levels(false).map(count).sum()
    }
}

/// The surroundings of the templates whose pods are being placed. They hold until a pod comes or goes in another way than by
/// [`count_placed`](TopologyCache::count_placed).
#[derive(Debug, Default)]
pub(super) struct TopologyCache {
    templates: Vec<(Arc<Pod>, Needs, PodTopology)>,
    regions: Regions,
}

impl TopologyCache {
    /// Forgets them: other pods have come or gone.
    pub(super) fn clear(&mut self) {
        self.templates.clear();
    }

    /// Forgets what was known of the nodes, too.
    pub(super) fn clear_nodes(&mut self) {
        *self = Self::default();
    }

    /// Whether all of it is as if it were counted now.
    pub(super) fn holds(&self, world: ClusterView<'_>) -> bool {
        self.templates.iter().all(|(pod, needs, near)| {
            let now = PodTopology::of(world, needs, pod, &BTreeSet::new());
            format!("{near:?}") == format!("{now:?}")
        })
    }

    /// Takes out what a pod sees.
    pub(super) fn take(&mut self, world: ClusterView<'_>, needs: &Needs, pod: &Pod) -> PodTopology {
        let is_alike = |(other, theirs, _): &(Arc<Pod>, Needs, PodTopology)| {
            other.controller == pod.controller
                && other.object.key.namespace == pod.object.key.namespace
                && other.object.index.labels == pod.object.index.labels
                && other.neighbours == pod.neighbours
                && theirs == needs
        };
        match self.templates.iter().position(is_alike) {
            Some(at) => self.templates.remove(at).2,
            None => PodTopology::within(world, &mut self.regions, needs, pod, &BTreeSet::new()),
        }
    }

    /// Keeps what a pod sees for the next ones of its template.
    pub(super) fn keep(&mut self, needs: &Needs, pod: &Arc<Pod>, near: PodTopology) {
        if self.templates.len() >= KNOWN_MAX {
            self.templates.remove(0);
        }
        self.templates.push((Arc::clone(pod), needs.clone(), near));
    }

    /// Counts a pod that has got a node.
    pub(super) fn count_placed(&mut self, cache: &Cache, node: &NodeInfo<'_>, other: &Pod) {
        self.templates.iter_mut().for_each(|(pod, _, near)| near.count_placed(cache, pod, node, other));
    }
}

/// The pods that the rules may be about, with their nodes.
fn placed<'a>(world: ClusterView<'a>, pod: &Pod, rules: &Neighbours) -> impl Iterator<Item = (NodeInfo<'a>, &'a Pod)> {
    let own = &*pod.object.key.namespace;
    let terms = || rules.affinity.iter().chain(rules.about_others());
    // Most rules name a label, and pods without it need not be looked at.
    let labels: Option<BTreeSet<&Label>> =
        terms().map(|term| term.label.as_ref()).chain(rules.spread.iter().map(|rule| rule.label.as_ref())).collect();
    let is_elsewhere = terms().any(|term| term.only_namespace() != Some(own));
    let labels = labels.filter(|_| !is_elsewhere);
    let pods: Vec<&Arc<Pod>> = match &labels {
        None if is_elsewhere => world.cache.everywhere::<Pod>().collect(),
        None => world.cache.all::<Pod>(own).collect(),
        Some(labels) => {
            let found = labels.iter().flat_map(|label| world.cache.pods_labelled(own, label));
            let by_key: BTreeMap<&Key, &Arc<Pod>> = found.map(|pod| (&pod.object.key, pod)).collect();
            by_key.into_values().collect()
        }
    };
    let bound = pods
        .into_iter()
        .filter(|pod| !pod.phase.is_terminal())
        .filter_map(move |pod| Some((world.account.info(pod.node.as_ref()?.as_str())?, &**pod)));
    let may_matter = move |pod: &Pod| match &labels {
        Some(labels) => pod.object.index.labels.iter().any(|label| labels.contains(label)),
        None => true,
    };
    let assumed = world.assumed.values().filter(move |(_, pod)| may_matter(pod));
    bound.chain(assumed.filter_map(move |(node, pod)| Some((world.account.info(node)?, &**pod))))
}

fn levels(regions: &mut Regions, account: &Account, needs: &Needs, pod: &Pod, rules: &Neighbours) -> Vec<Level> {
    let level = |rule: &Spread| {
        let region = regions.of(account, Scope::of(needs, rules, rule));
        let own = i64::from(rule.selector.matches_labels(&pod.object.index.labels));
        Level { region, domains: Domains::new(), sizes: BTreeMap::new(), own }
    };
    rules.spread.iter().map(level).collect()
}
