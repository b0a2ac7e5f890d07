//! A Pod's inter-Pod rules: affinity, anti-affinity and topology spread.

use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::Object;
use serde_json::json;

/// A label with its value.
pub(crate) type Label = (String, String);

/// The rules of one pod. Most pods have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Neighbours {
    /// Pods that must be in the same domain.
    pub(crate) affinity: Vec<PodTerm>,
    /// Pods that must not be.
    pub(crate) anti_affinity: Vec<PodTerm>,
    /// Pods that are liked, or disliked if the weight is negative.
    pub(crate) preferred: Vec<(i64, PodTerm)>,
    pub(crate) spread: Vec<Spread>,
}

/// Selects pods, and the domains in which they count as near: nodes with the same value of a label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodTerm {
    pub(crate) topology_key: String,
    /// A label that all selected pods have, if its selector names one.
    pub(crate) label: Option<Label>,
    selector: LabelSelector,
    namespaces: Vec<String>,
    /// Selects further namespaces by their labels.
    namespace_selector: Option<LabelSelector>,
}

/// A topology spread constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Spread {
    pub(crate) topology_key: String,
    pub(crate) max_skew: i64,
    /// Whether a node that breaks it is out of the question, and not only worse.
    pub(crate) hard: bool,
    pub(crate) min_domains: i64,
    /// Whether only nodes count that the pod's node affinity allows.
    pub(crate) honors_affinity: bool,
    /// Whether only nodes count whose taints the pod tolerates.
    pub(crate) honors_taints: bool,
    /// A label that all selected pods have, if its selector names one.
    pub(crate) label: Option<Label>,
    pub(crate) selector: LabelSelector,
}

impl Neighbours {
    /// The labels of nodes by which the rules tell domains apart.
    pub(crate) fn topology_keys(&self) -> impl Iterator<Item = &str> {
        let terms = self.affinity.iter().chain(self.about_others()).map(|term| &term.topology_key);
        terms.chain(self.spread.iter().map(|rule| &rule.topology_key)).map(String::as_str)
    }

    /// The terms that say something about pods which come later.
    pub(crate) fn about_others(&self) -> impl Iterator<Item = &PodTerm> {
        self.anti_affinity.iter().chain(self.preferred.iter().map(|(_, term)| term))
    }
}

impl PodTerm {
    /// Whether it selects a pod. `labels` gives the labels of a namespace.
    pub(crate) fn selects(&self, pod: &Object, labels: impl Fn(&str) -> Option<Vec<(String, String)>>) -> bool {
        let namespace = &*pod.key.namespace;
        let by_labels = |selector: &LabelSelector| {
            selector.is_everything() || labels(namespace).is_some_and(|labels| selector.matches_labels(&labels))
        };
        self.selector.matches_labels(&pod.index.labels)
            && (self.namespaces.iter().any(|name| name == namespace)
                || self.namespace_selector.as_ref().is_some_and(by_labels))
    }

    /// Whether it can select pods of this namespace without a look at the namespace's labels.
    pub(crate) fn only_namespace(&self) -> Option<&str> {
        match (&self.namespace_selector, self.namespaces.as_slice()) {
            (None, [only]) => Some(only),
            _ => None,
        }
    }
}

/// The rules in a pod's spec; `None` if it has none.
pub(super) fn neighbours(object: &Object, affinity: Option<&Tree>, spread: &[Tree]) -> Option<Neighbours> {
    let part = |path: &str| affinity.map(|affinity| meta::list(affinity, path)).unwrap_or_default();
    let terms = |path: &str| part(path).iter().map(|term| pod_term(object, term)).collect::<Vec<_>>();
    let weighted = |path: &str, sign: i64| {
        let one = move |entry: &Tree| {
            let term = meta::at(entry, "podAffinityTerm").unwrap_or(&Tree::Null);
            (sign * meta::int(entry, "weight").unwrap_or(0), pod_term(object, term))
        };
        part(path).iter().map(one).collect::<Vec<_>>()
    };
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let preferred = "preferredDuringSchedulingIgnoredDuringExecution";
    let mut liked = weighted(&format!("podAffinity.{preferred}"), 1);
    liked.extend(weighted(&format!("podAntiAffinity.{preferred}"), -1));
    let found = Neighbours {
        affinity: terms(&format!("podAffinity.{required}")),
        anti_affinity: terms(&format!("podAntiAffinity.{required}")),
        preferred: liked,
        spread: spread.iter().map(|constraint| spread_of(object, constraint)).collect(),
    };
    (found != Neighbours::default()).then_some(found)
}

fn pod_term(object: &Object, term: &Tree) -> PodTerm {
    let names = meta::strings(term, "namespaces").map(str::to_owned);
    let mut namespaces: Vec<String> = names.collect();
    let namespace_selector = meta::at(term, "namespaceSelector").map(selector);
    if namespaces.is_empty() && namespace_selector.is_none() {
        namespaces.push(object.key.namespace.to_string());
    }
    PodTerm {
        topology_key: meta::text(term, "topologyKey").to_owned(),
        label: label(term),
        selector: own_selector(object, term),
        namespaces,
        namespace_selector,
    }
}

fn spread_of(object: &Object, constraint: &Tree) -> Spread {
    Spread {
        topology_key: meta::text(constraint, "topologyKey").to_owned(),
        max_skew: meta::int(constraint, "maxSkew").unwrap_or(1),
        hard: meta::text(constraint, "whenUnsatisfiable") != "ScheduleAnyway",
        min_domains: meta::int(constraint, "minDomains").unwrap_or(1),
        honors_affinity: meta::text(constraint, "nodeAffinityPolicy") != "Ignore",
        honors_taints: meta::text(constraint, "nodeTaintsPolicy") == "Honor",
        label: label(constraint),
        selector: own_selector(object, constraint),
    }
}

fn label(rule: &Tree) -> Option<Label> {
    let (key, value) = meta::texts(rule, "labelSelector.matchLabels").next()?;
    Some((key.to_owned(), value.to_owned()))
}

/// The selector of a rule, narrowed by the pod's own values of `matchLabelKeys` and `mismatchLabelKeys`.
fn own_selector(object: &Object, rule: &Tree) -> LabelSelector {
    let Some(given) = meta::at(rule, "labelSelector") else { return LabelSelector::nothing() };
    let mut expressions = meta::list(given, "matchExpressions").to_vec();
    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        for key in meta::strings(rule, field) {
            if let Some(value) = object.index.label(key) {
                expressions.push(json!({"key": key, "operator": operator, "values": [value]}));
            }
        }
    }
    let labels = meta::at(given, "matchLabels").cloned().unwrap_or_else(|| json!({}));
    selector(&json!({"matchLabels": labels, "matchExpressions": expressions}))
}

/// A selector that cannot be read, which the API refuses, selects nothing.
fn selector(tree: &Tree) -> LabelSelector {
    LabelSelector::from_tree(tree).unwrap_or_else(|_| LabelSelector::nothing())
}
