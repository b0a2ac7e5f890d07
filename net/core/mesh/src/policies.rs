//! The set of network policies, and selection of those that apply to a Pod.

use crate::guard::{Direction, Guard, NamespaceLabels};
use crate::policy::{PolicySpec, Rule};
use crate::selector::Selector;
use crate::workload::Workload;
use dhow_net_types::{HARDENED_LABEL, HARDENED_NAMESPACE, ISOLATION_LABEL, ISOLATION_STRICT, is_hardened};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The label by which a namespace is closed without a policy: `ingress`, `egress` or `all`.
const DEFAULT_DENY: &str = "dhow.dev/default-deny";
/// Guards that are kept, by workload. Beyond it all are made anew, each when it is needed.
const GUARDS_MAX: usize = 16_384;

/// The policies of a cluster. A pod of a namespace without any costs one look-up.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    labels: Arc<NamespaceLabels>,
    namespaces: BTreeMap<Arc<str>, Namespace>,
    guards: Mutex<BTreeMap<Arc<Workload>, Guards>>,
}

#[derive(Clone, Debug, Default)]
struct Guards {
    ingress: Option<Arc<Guard>>,
    egress: Option<Arc<Guard>>,
}

/// The policies of one namespace.
#[derive(Debug, Default)]
struct Namespace {
    policies: BTreeMap<Arc<str>, PolicySpec>,
    /// The names of policies that are for pods with a certain label.
    by_label: BTreeMap<(String, String), BTreeSet<Arc<str>>>,
    /// The names of all others.
    general: BTreeSet<Arc<str>>,
}

impl Namespace {
    fn insert(&mut self, policy: PolicySpec) {
        self.remove(&policy.name);
        let names = match policy.pods.label() {
            Some(label) => self.by_label.entry(label).or_default(),
            None => &mut self.general,
        };
        names.insert(policy.name.clone());
        self.policies.insert(policy.name.clone(), policy);
    }

    fn remove(&mut self, name: &str) {
        let Some(policy) = self.policies.remove(name) else { return };
        let Some(label) = policy.pods.label() else {
            self.general.remove(name);
            return;
        };
        if let Some(names) = self.by_label.get_mut(&label) {
            names.remove(name);
            if names.is_empty() {
                self.by_label.remove(&label);
            }
        }
    }

    fn policies_for<'a>(&'a self, pod: &'a Workload) -> impl Iterator<Item = &'a PolicySpec> {
        let by_label = pod.labels.iter().filter_map(|label| self.by_label.get(label)).flatten();
        let named = self.general.iter().chain(by_label).filter_map(|name| self.policies.get(name));
        named.filter(|policy| policy.pods.matches(&pod.labels))
    }
}

impl Policies {
    pub(crate) fn put(&mut self, policy: PolicySpec) {
        self.namespaces.entry(policy.namespace.clone()).or_default().insert(policy);
        self.forget_guards();
    }

    pub(crate) fn remove(&mut self, namespace: &str, name: &str) {
        let Some(found) = self.namespaces.get_mut(namespace) else { return };
        found.remove(name);
        if found.policies.is_empty() {
            self.namespaces.remove(namespace);
        }
        self.forget_guards();
    }

    /// Whether a namespace has asked for strict isolation.
    pub(crate) fn is_isolated(&self, namespace: &str) -> bool {
        let mut labels = self.labels.get(namespace).into_iter().flatten();
        labels.any(|(key, value)| key == ISOLATION_LABEL && value == ISOLATION_STRICT)
    }

    /// Returns whether the cluster is hardened.
    pub(crate) fn is_hardened(&self) -> bool {
        let mut labels = self.labels.get(HARDENED_NAMESPACE).into_iter().flatten();
        labels.any(|(key, value)| key == HARDENED_LABEL && is_hardened(Some(value)))
    }

    /// Takes a namespace's labels in. Its own name is among them, as in the API.
    pub(crate) fn put_namespace(&mut self, name: &Arc<str>, labels: Vec<(String, String)>) {
        if self.labels.get(name) == Some(&labels) {
            return;
        }
        let closed = labels.iter().find(|(key, _)| key == DEFAULT_DENY).map(|(_, value)| value.as_str());
        match closed {
            // A policy without a name is the label's.
            Some(direction) => self.put(PolicySpec {
                namespace: name.clone(),
                name: "".into(),
                pods: Selector::default(),
                ingress: (direction != "egress").then(Vec::<Arc<Rule>>::new),
                egress: (direction != "ingress").then(Vec::<Arc<Rule>>::new),
                names: Vec::new(),
            }),
            None => self.remove(name, ""),
        }
        self.forget_guards();
        Arc::make_mut(&mut self.labels).insert(name.clone(), labels);
    }

    pub(crate) fn remove_namespace(&mut self, name: &str) {
        self.remove(name, "");
        self.forget_guards();
        Arc::make_mut(&mut self.labels).remove(name);
    }

    /// Whether any policy is there at all.
    pub(crate) fn is_empty(&self) -> bool {
        self.namespaces.is_empty()
    }

    /// What decides about the connections of a pod in a direction; `None`: all are allowed.
    pub(crate) fn guard(&self, pod: &Arc<Workload>, direction: Direction) -> Option<Arc<Guard>> {
        let namespace = self.namespaces.get(pod.namespace.as_str())?;
        let mut known = self.guards.lock();
        if !known.contains_key(pod) {
            if known.len() >= GUARDS_MAX {
                known.clear();
            }
            known.insert(pod.clone(), self.guards_of(namespace, pod));
        }
        let guards = known.get(pod)?;
        match direction {
            Direction::Ingress => guards.ingress.clone(),
            Direction::Egress => guards.egress.clone(),
        }
    }

    fn guards_of(&self, namespace: &Namespace, pod: &Arc<Workload>) -> Guards {
        let make = |direction, rules: fn(&PolicySpec) -> Option<&Vec<Arc<Rule>>>| {
            let mut found = namespace.policies_for(pod).filter_map(rules).peekable();
            found.peek()?;
            let rules = found.flatten().cloned().collect();
            let names = namespace.policies_for(pod).filter(|_| direction == Direction::Egress).flat_map(|p| &p.names);
            let names = names.cloned().collect();
            Some(Arc::new(Guard::new(direction, pod.clone(), (rules, names), self.labels.clone())))
        };
        Guards {
            ingress: make(Direction::Ingress, |policy| policy.ingress.as_ref()),
            egress: make(Direction::Egress, |policy| policy.egress.as_ref()),
        }
    }

    fn forget_guards(&mut self) {
        self.guards.get_mut().clear();
    }
}
