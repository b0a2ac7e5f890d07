//! MQTT sessions that stay at their broker without a Pod, according to the records of the nodes.

use super::nodes::is_ready;
use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::quoted;
use dhow_api::{Tree, meta};
use dhow_health::mqtt::{self, RECORD_NAMESPACE, RECORD_PREFIX, Session, State, is_of_node};
use dhow_types::ColdSort as _;
use std::collections::{BTreeMap, BTreeSet};

/// The time in which a new Pod starts, and its node reports the session that the Pod has resumed.
const RESUME_MS: u64 = 60_000;

/// A session in the record of a node.
struct Entry<'a> {
    record: &'a Tree,
    node: &'a str,
    session: Session,
}

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    if cluster.namespace.is_some() || cluster.gap("Pod").is_some() || cluster.gap("Node").is_some() {
        return;
    }
    let mut entries = Vec::new();
    for record in cluster.within("ConfigMap", RECORD_NAMESPACE) {
        let Some(node) = meta::name(record).strip_prefix(RECORD_PREFIX) else { continue };
        entries.extend(mqtt::listed(record).into_iter().map(|session| Entry { record, node, session }));
    }
    entries.cold_sort_by_key(|entry| std::cmp::Reverse(entry.session.saved));
    let used = used_ids(cluster, &entries);
    let mut judged = BTreeSet::new();
    // Only the last node that had a session knows its state.
    for entry in entries.iter().filter(|entry| judged.insert(&entry.session.id)) {
        let Entry { record, node, session } = entry;
        // A node that is up reports other sessions itself, in an event.
        let matters = session.state == State::Shared || !is_up(cluster, node);
        if matters && !session.is_settled(record) && !used.contains(&*session.id) && !is_expected(cluster, entry) {
            found.add_to(Ref::core("Node", "", node), stranded(cluster, entry));
        }
    }
}

fn is_up(cluster: &Snapshot, node: &str) -> bool {
    cluster.get("Node", "", node).is_some_and(is_ready)
}

/// Returns the IDs of the sessions whose workload still has a Pod on their node. `entries` has the newest first.
fn used_ids<'a>(cluster: &Snapshot, entries: &'a [Entry<'_>]) -> BTreeSet<&'a str> {
    // A container has one session, so an older one had a `client_id` that has changed since.
    let mut current = BTreeMap::new();
    for entry @ Entry { node, session, .. } in entries {
        current
            .entry((node, &session.namespace, &session.kind, &session.workload, &session.container))
            .or_insert(entry);
    }
    let is_used = |Entry { node, session, .. }: &&Entry<'_>| {
        let pods = cluster.observed.pods_on(node).filter(|pod| *pod.object().key.namespace == *session.namespace);
        // On a node that is down, a deleted Pod stays although it has been replaced.
        let mut pods = pods.filter(|pod| pod.is_active() || (!pod.has_ended() && is_up(cluster, node)));
        pods.any(|pod| session.is_of(&pod.object().tree()))
    };
    current.into_values().filter(is_used).map(|entry| &*entry.session.id).collect()
}

/// Whether a Pod on another node is about to resume the session.
fn is_expected(cluster: &Snapshot, Entry { node, session, .. }: &Entry<'_>) -> bool {
    if is_of_node(&session.id, node) {
        return false;
    }
    if session.kind == "pod" {
        return cluster.observed.pod(&session.namespace, &session.workload).is_some_and(|pod| !pod.has_ended());
    }
    let pods = cluster.observed.pods().filter(|pod| *pod.object().key.namespace == *session.namespace);
    let mut new = pods.filter(|pod| pod.is_active() && cluster.now.ms_since(pod.created()) < RESUME_MS);
    new.any(|pod| session.is_of(&pod.object().tree()))
}

fn stranded(cluster: &Snapshot, Entry { record, node, session }: &Entry<'_>) -> Problem {
    let Session { id, namespace, kind, workload, .. } = session;
    let place = match cluster.get("Node", "", node) {
        None => "which no longer exists",
        Some(node) if is_ready(node) => "where it has no Pod now",
        Some(_) => "which is down",
    };
    let effect = match session.state {
        State::Shared => "The broker still gives it a share of a shared subscription's messages, which no Pod gets",
        State::Own | State::Ended => "No Pod gets the messages that the broker keeps in it",
    };
    Problem::warning("SessionStranded", "An MQTT session has no Pod")
        .cause(format!("The {kind} {namespace}/{workload} left the session `{id}` on node {node}, {place}. {effect}."))
        .next(format!(
            "A Pod of the workload on that node would resume it. \
             To handle its messages and end it, run a copy of the application with that ID as `client_id` in the broker's \
             address, and then delete the copy. To discard them, log in with a clean session, as in `mosquitto_sub -i {} \
             -t none -E`, and then run `kubectl -n {RECORD_NAMESPACE} annotate configmap {} {}=true`.",
            quoted(id),
            quoted(meta::name(record)),
            session.cleared_annotation()
        ))
}

#[cfg(test)]
mod tests {
    use crate::tests::report;
    use serde_json::json;

    #[test]
    fn a_session_is_stranded_if_no_pod_has_it_or_will() {
        let own = "a:deployment:w:c:n1";
        let named = "chosen";
        // The node `n1` has the session. A Pod has a node and a state. `later` is a newer state of the session on `n2`.
        for (case, id, state, ready, pod, later, is_stranded) in [
            ("running", own, "shared", "True", Some(("n1", "old")), "", false),
            ("leaving", own, "shared", "True", Some(("n1", "deleted")), "", false),
            ("a closed shop", own, "shared", "Unknown", Some(("n1", "old")), "", false),
            ("evicted from a dead node", own, "own", "Unknown", Some(("n1", "deleted")), "", true),
            ("a removed node", own, "own", "", Some(("n2", "new")), "", true),
            ("the node is back", own, "shared", "True", Some(("n2", "old")), "", true),
            ("the node reports it", own, "own", "True", None, "", false),
            ("it has left", own, "ended", "Unknown", None, "", false),
            ("a copy has ended it", own, "shared", "", None, "ended", false),
            ("it is about to follow", named, "shared", "", Some(("n2", "new")), "", false),
            ("it has followed", named, "shared", "", Some(("n2", "old")), "shared", false),
            ("it has not followed", named, "shared", "", Some(("n2", "old")), "", true),
            ("cleared", own, "shared", "", None, "", false),
        ] {
            let record = |node: &str, state: &str, saved: u64| {
                let sessions = json!([{"id": id, "namespace": "a", "kind": "deployment", "workload": "w", "container": "c",
                    "state": state, "saved": saved}]);
                let cleared = if case == "cleared" { "dhow.dev/mqtt-cleared-1" } else { "dhow.dev/mqtt-cleared-0" };
                json!({"metadata": {"namespace": "kube-system", "name": format!("mqtt-sessions.{node}"),
                    "annotations": {"dhow.dev/mqtt-sessions": sessions.to_string(), cleared: "true"}}})
            };
            let mut records = vec![record("n1", state, 1)];
            records.extend((!later.is_empty()).then(|| record("n2", later, 2)));
            let node =
                json!({"metadata": {"name": "n1"}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
            let nodes = Vec::from_iter((!ready.is_empty()).then_some(node));
            let pods = Vec::from_iter(pod.map(|(node, state)| {
                let mut metadata =
                    json!({"ownerReferences": [{"kind": "ReplicaSet", "name": "w-5d4", "controller": true}]});
                match state {
                    "new" => metadata["creationTimestamp"] = "2026-01-01T11:59:50Z".into(),
                    "deleted" => metadata["deletionTimestamp"] = "2026-01-01T11:59:50Z".into(),
                    _ => {}
                }
                json!({"metadata": metadata, "spec": {"nodeName": node}})
            }));
            let problems = report(&json!({"ConfigMap": records, "Node": nodes, "Pod": pods})).problems;
            assert_eq!(problems.iter().any(|problem| problem.code == "SessionStranded"), is_stranded, "{case}");
        }
    }
}
