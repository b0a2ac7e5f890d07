//! Decides which nodes may answer a log search, and for which Pods.
//!
//! Nodes retain the logs of deleted Pods, which the state no longer has. The cluster therefore records the
//! namespaces that each node has served. A record for each Pod would grow without a limit.

use super::{hardening, pods};
use crate::view::{Name, View};
use dhow_api::{Tree, meta};
use dhow_state::{Expect, Key, Op};
use dhow_types::Time;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The resource of the records, which are named `NODE/NAMESPACE`. No kind has it.
pub(crate) const LOG_SOURCES: &str = "logsources.dhow.dev";
const DAY_MS: u64 = 24 * 3600 * 1000;
/// The minimum time for which a node is searched after its last Pod of a namespace was deleted.
const KEPT_MS: u64 = 30 * DAY_MS;

/// The namespaces that each node may have logs of; `None` if every node may have any.
#[derive(Debug, Default)]
pub struct LogSources(Option<BTreeMap<String, BTreeSet<String>>>);

impl LogSources {
    /// Finds the sources for the namespaces that a search covers.
    pub fn find(view: &dyn View, covers: impl Fn(&str) -> bool) -> Self {
        if !hardening::is_on(view) {
            return Self(None);
        }
        let namespaces = view.list("namespaces");
        let records = view.list(LOG_SOURCES);
        let covered = namespaces.iter().filter(|namespace| covers(&namespace.key.name));
        let pods: Vec<_> = covered.flat_map(|namespace| view.list_in("pods", &namespace.key.name)).collect();
        let current = pods.iter().filter_map(|pod| Some((pod.index.field("spec.nodeName")?, &*pod.key.namespace)));
        let former = records.iter().filter_map(|record| record.key.name.split_once('/'));
        let pairs: BTreeSet<_> = current.chain(former.filter(|(_, namespace)| covers(namespace))).collect();
        let mut sources = BTreeMap::<String, BTreeSet<String>>::new();
        for (node, namespace) in pairs {
            sources.entry(node.to_owned()).or_default().insert(namespace.to_owned());
        }
        Self(Some(sources))
    }

    /// Returns whether a node gets the search.
    pub fn includes(&self, node: &str) -> bool {
        self.0.as_ref().is_none_or(|sources| sources.contains_key(node))
    }

    /// Returns whether a node may return the lines of a Pod.
    pub fn allows(&self, node: &str, pod: Name<'_>, uid: &str, view: &dyn View) -> bool {
        match view.get(&Key::new("pods", pod.namespace, pod.name)).filter(|stored| stored.index.uid == uid) {
            Some(stored) => stored.index.field("spec.nodeName") == Some(node),
            None => self.0.as_ref().is_none_or(|all| all.get(node).is_some_and(|own| own.contains(pod.namespace))),
        }
    }
}

/// Records that a deleted Pod's node has logs of its namespace. A record is rewritten at most once a day.
pub(crate) fn record(pod: &Tree, view: &dyn View, now: Time) -> Option<Op> {
    let node = meta::text(pod, "spec.nodeName");
    // A Pod's author can name any number of nodes that do not exist.
    view.get(&Key::new("nodes", "", node))?;
    let name = format!("{node}/{}", meta::namespace(pod));
    let key = Key::new(LOG_SOURCES, "", name.as_str());
    let is_due = view.get(&key).is_none_or(|record| record.expires < Some(now + KEPT_MS));
    let value = is_due.then(|| json!({"metadata": {"name": name}}).to_string().into())?;
    Some(Op::Put { key, value, expect: Expect::Any, expires: Some(now + (KEPT_MS + DAY_MS)) })
}

/// Returns whether a node has a Pod of the namespace, or had one in the last 30 days.
pub(crate) fn has_served(node: &str, namespace: &str, view: &dyn View) -> bool {
    view.get(&Key::new(LOG_SOURCES, "", format!("{node}/{namespace}"))).is_some()
        || pods::any_on(node, Some(namespace), (), view, |_| true)
}
