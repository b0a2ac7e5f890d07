//! Keeps the record of each node's MQTT sessions, and tells the Pods that are being deleted what becomes of theirs.
//!
//! A broker drops the messages of a shared subscription that has no member. A consumer therefore leaves only when another
//! is ready or none is wanted, and its node can see neither.

use crate::cache::{Cache, Seen};
use crate::conditions::condition;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, delete};
use crate::scheduler::{Fit, Placement};
use crate::views::{ConditionStatus, DaemonSet, Deployment, Job, Node, Pod, ReplicaSet, StatefulSet, resource};
use dhow_api::{Tree, meta};
use dhow_health::mqtt::{self, DEPARTURE, Departure, RECORD_NAMESPACE, RECORD_PREFIX, SESSIONS, Session, State};
use dhow_state::{Key, Object};
use dhow_types::Time;
use serde_json::json;
use std::sync::Arc;

pub(crate) const CONTROLLER: Controller = Controller { name: "mqtt-session-controller", wakes, reconcile };

/// The time between checks for a Pod that waits for its successor, which it does for less than its grace period.
const RECHECK_MS: u64 = 500;

/// Keys are nodes, existing or not.
fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let has_record = |node: &str| cache.object(&record_key(node)).is_some();
    let node = if seen.is(resource::NODES) {
        let (old, new) = seen.views::<Node>();
        let has_changed = old.map(|node| node.ready) != new.map(|node| node.ready);
        let has_report = new.is_some_and(|node| node.has_mqtt_report);
        Some(&*seen.key.name).filter(|name| has_report || (has_changed && has_record(name)))
    } else if seen.is(resource::CONFIG_MAPS) && &*seen.key.namespace == RECORD_NAMESPACE {
        seen.key.name.strip_prefix(RECORD_PREFIX)
    } else {
        let deleted = seen.views::<Pod>().1.filter(|pod| pod.deleting());
        deleted.and_then(|pod| Some(pod.node.as_ref()?.as_str())).filter(|name| has_record(name))
    };
    if let Some(node) = node {
        wake(Key::new(resource::NODES, "", node));
    }
}

fn record_key(node: &str) -> Key {
    Key::new(resource::CONFIG_MAPS, RECORD_NAMESPACE, format!("{RECORD_PREFIX}{node}"))
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let stored = ctx.cache.object(&record_key(&key.name));
    let record = stored.map_or(Tree::Null, |stored| stored.tree());
    let sessions = mqtt::listed(&record);
    let Some(node) = ctx.cache.named::<Node>(&key.name) else {
        if let Some(stored) = stored.filter(|it| !it.index.deleting && is_spent(ctx.cache, &record, &sessions)) {
            plan.write(delete(stored, Propagation::Background));
        }
        return plan;
    };
    if node.has_mqtt_report {
        plan.write(take_report(node, record, &sessions, ctx.now));
    }
    // A decision for a node that cannot hear it might be outdated when the node returns.
    if node.ready != Some(ConditionStatus::True) {
        return plan;
    }
    for pod in ctx.cache.pods_on(&key.name).filter(|pod| pod.deleting() && !pod.phase.is_terminal()) {
        let mut tree = pod.object.tree();
        let is_member = sessions.iter().any(|session| session.state == State::Shared && session.is_of(&tree));
        if !is_member || meta::annotation(&tree, DEPARTURE).is_some() {
            continue;
        }
        match departure(ctx.cache, pod, node) {
            Some(departure) => {
                meta::set_annotation(&mut tree, DEPARTURE, departure.as_str());
                plan.write(Write::Update { tree });
            }
            None => plan.again_in(RECHECK_MS),
        }
    }
    plan
}

/// Whether the record of a deleted node can go. The end of a session must stay known while another record has an earlier
/// state of it. A ConfigMap without the annotation only has the name of a record.
fn is_spent(cache: &Cache, record: &Tree, sessions: &[Session]) -> bool {
    let is_overruled = |other: &Arc<Object>| {
        let other = other.tree();
        let is_earlier = |old: &Session| sessions.iter().any(|new| new.id == old.id && new.saved >= old.saved);
        mqtt::listed(&other).iter().any(|old| !old.is_settled(&other) && is_earlier(old))
    };
    let maps = || cache.all_of(resource::CONFIG_MAPS, RECORD_NAMESPACE).into_iter();
    meta::annotation(record, SESSIONS).is_some()
        && sessions.iter().all(|session| session.is_settled(record))
        && !maps().filter(|map| map.key.name.starts_with(RECORD_PREFIX)).any(is_overruled)
}

/// Adds a Node's report to its record, or removes the report once the record has it. A session that the node no longer
/// lists stays, because the broker still has it after the node has got a new disk.
fn take_report(node: &Node, mut record: Tree, known: &[Session], now: Time) -> Write {
    let mut tree = node.object.tree();
    let mut sessions: Vec<Session> = mqtt::listed(&tree).into_iter().map(|it| dated(it, known, now)).collect();
    let unlisted: Vec<Session> =
        known.iter().filter(|old| sessions.iter().all(|new| new.id != old.id)).cloned().collect();
    sessions.extend(unlisted);
    let json = mqtt::to_json(sessions);
    if meta::annotation(&record, SESSIONS) == Some(json.as_str()) {
        if let Some(annotations) = tree["metadata"]["annotations"].as_object_mut() {
            annotations.remove(SESSIONS);
        }
        return Write::Update { tree };
    }
    if record.is_null() {
        let name = record_key(&node.object.key.name).name;
        let metadata = json!({"namespace": RECORD_NAMESPACE, "name": &*name, "annotations": {SESSIONS: json}});
        return Write::Create { tree: json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}) };
    }
    meta::set_annotation(&mut record, SESSIONS, &json);
    Write::Update { tree: record }
}

/// Replaces a time in the future, with which a session would overrule the later reports of other nodes.
fn dated(session: Session, known: &[Session], now: Time) -> Session {
    let now_ms = now.ms_since(Time::default());
    if session.saved <= now_ms {
        return session;
    }
    let recorded = known.iter().find(|old| **old == Session { saved: old.saved, ..session.clone() });
    Session { saved: recorded.map_or(now_ms, |old| old.saved), ..session }
}

/// Returns `None` while a successor is expected.
fn departure(cache: &Cache, pod: &Pod, node: &Node) -> Option<Departure> {
    let living = |uid: &str| cache.by_uid(uid).filter(|owner| !owner.index.deleting);
    let Some(owner) = pod.controller.as_deref().and_then(living) else { return Some(Departure::Removed) };
    let serves = |other: &Arc<Pod>| other.active() && other.ready();
    if let Some(set) = cache.get::<StatefulSet>(&owner.key) {
        let ordinal = set.ordinal(&pod.object.key.name);
        let is_wanted = ordinal.is_some_and(|it| (set.start..set.start.saturating_add(set.replicas)).contains(&it));
        return Some(if is_wanted || set.replicas == 0 { Departure::Kept } else { Departure::Removed });
    }
    if cache.get::<DaemonSet>(&owner.key).is_some() {
        let is_selected = Placement::of(&owner.tree()["spec"]["template"]["spec"]).selects(node);
        // The Pod has more tolerations than its template.
        if !is_selected || Placement::of(&pod.object.tree()["spec"]).fit(node) == Fit::Never {
            return Some(Departure::Removed);
        }
        let mut neighbors = cache.pods_on(&node.object.key.name).filter(|other| other.controller == pod.controller);
        return Some(if neighbors.any(serves) { Departure::Replaced } else { Departure::Kept });
    }
    let has_ready_pod = |owner: &Object| cache.pods_of(&owner.index.uid).any(serves);
    if has_ready_pod(owner) {
        return Some(Departure::Replaced);
    }
    if let Some(job) = cache.get::<Job>(&owner.key) {
        let tree = owner.tree();
        let is_over = ["FailureTarget", "SuccessCriteriaMet"].iter().any(|name| condition(&tree, name).is_some());
        let is_paused = job.suspended || job.parallelism == 0 || job.replaces_ended_only;
        return if is_over { Some(Departure::Removed) } else { is_paused.then_some(Departure::Kept) };
    }
    let set = cache.get::<ReplicaSet>(&owner.key)?;
    let Some(uid) = &set.controller else { return (set.replicas == 0).then_some(Departure::Kept) };
    let Some(workload) = living(uid) else { return Some(Departure::Removed) };
    if cache.sets_of(workload).any(|set| has_ready_pod(&set.object)) {
        return Some(Departure::Replaced);
    }
    let deployment = cache.get::<Deployment>(&workload.key)?;
    (deployment.replicas == 0 || (deployment.recreate && set.replicas == 0)).then_some(Departure::Kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Departure::{Kept, Removed, Replaced};
    use dhow_state::Change;
    use dhow_types::Revision;

    /// Adds an object whose UID is its name.
    fn add(cache: &mut Cache, (resource, name): (&str, &str), owner: &str, mut tree: Tree) {
        let namespace = match resource {
            resource::NODES => "",
            resource::CONFIG_MAPS => RECORD_NAMESPACE,
            _ => "n",
        };
        for (field, value) in [("name", name), ("uid", name), ("namespace", namespace), ("resourceVersion", "1")] {
            tree["metadata"][field] = value.into();
        }
        if !owner.is_empty() {
            tree["metadata"]["ownerReferences"] = json!([{"uid": owner, "name": owner, "controller": true}]);
        }
        let key = Key::new(resource, namespace, name);
        let last = Arc::new(Object::restore(key.clone(), Revision(1), tree.to_string().into_bytes().into()).unwrap());
        cache.apply(Time::default(), &Change { revision: Revision(1), key, old: None, new: Some(last.clone()), last });
    }

    #[test]
    fn a_time_in_the_future_is_replaced_once_for_each_state() {
        let session = |state, saved| {
            let [id, namespace, kind, workload, container] = ["i", "n", "pod", "w", "c"].map(str::to_owned);
            Session { id, namespace, kind, workload, container, state, saved }
        };
        let known = [session(State::Shared, 10)];
        for (state, saved, expected) in [(State::Shared, 20, 20), (State::Shared, 99, 10), (State::Ended, 99, 50)] {
            assert_eq!(dated(session(state, saved), &known, Time::default() + 50).saved, expected);
        }
    }

    #[test]
    fn a_record_stays_while_it_overrules_another() {
        let record = |state: &str, saved: u64| {
            let sessions = json!([{"id": "i", "namespace": "n", "kind": "pod", "workload": "w", "container": "c",
                "state": state, "saved": saved}]);
            json!({"metadata": {"annotations": {SESSIONS: sessions.to_string()}}})
        };
        for (own, other, saved, expected) in [
            ("ended", "ended", 1, true),
            ("ended", "shared", 1, false),
            ("ended", "shared", 3, true),
            ("own", "ended", 1, false),
        ] {
            let mut cache = Cache::default();
            add(&mut cache, (resource::CONFIG_MAPS, "mqtt-sessions.b"), "", record(other, saved));
            let record = record(own, 2);
            assert_eq!(is_spent(&cache, &record, &mqtt::listed(&record)), expected, "{own} {other} {saved}");
        }
    }

    #[test]
    fn a_consumer_leaves_only_if_another_is_ready_or_none_is_wanted() {
        let deployment = "deployments.apps";
        let stateful = "statefulsets.apps";
        let daemon = "daemonsets.apps";
        let job = "jobs.batch";
        let replicas = |count: i64| json!({"spec": {"replicas": count}});
        let recreate = json!({"spec": {"replicas": 1, "strategy": {"type": "Recreate"}}});
        let deleted = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
        let elsewhere = json!({"spec": {"template": {"spec": {"nodeSelector": {"a": "b"}}}}});
        let failing = json!({"status": {"conditions": [{"type": "FailureTarget", "status": "True"}]}});
        // The Pod is `w-1` on node `a`. The other Pod has a node and a readiness.
        for (case, resource, workload, other, expected) in [
            ("no successor yet", deployment, replicas(1), None, None),
            ("the successor starts", deployment, replicas(1), Some(("b", "False")), None),
            ("the successor is ready", deployment, replicas(1), Some(("b", "True")), Some(Replaced)),
            ("scaled to zero", deployment, replicas(0), None, Some(Kept)),
            ("recreated", deployment, recreate, None, Some(Kept)),
            ("deleted", deployment, deleted.clone(), None, Some(Removed)),
            ("its ordinal stays", stateful, replicas(2), Some(("b", "True")), Some(Kept)),
            ("its ordinal goes", stateful, replicas(1), None, Some(Removed)),
            ("a set of zero", stateful, replicas(0), None, Some(Kept)),
            ("a daemon is updated", daemon, json!({}), Some(("b", "True")), Some(Kept)),
            ("a daemon has surged", daemon, json!({}), Some(("a", "True")), Some(Replaced)),
            ("a daemon leaves", daemon, elsewhere, None, Some(Removed)),
            ("a Job's Pod is evicted", job, json!({}), None, None),
            ("a Job goes on", job, json!({}), Some(("b", "True")), Some(Replaced)),
            ("a Job is suspended", job, json!({"spec": {"suspend": true}}), None, Some(Kept)),
            ("a Job ends", job, failing, None, Some(Removed)),
            ("no owner", "", Tree::Null, None, Some(Removed)),
        ] {
            let mut cache = Cache::default();
            add(&mut cache, (resource::NODES, "a"), "", json!({}));
            if !resource.is_empty() {
                add(&mut cache, (resource, "w"), "", workload);
            }
            let [old, new] = if resource == deployment { ["old", "new"] } else { ["w", "w"] };
            if resource == deployment {
                add(&mut cache, ("replicasets.apps", old), "w", replicas(0));
                add(&mut cache, ("replicasets.apps", new), "w", replicas(1));
            }
            add(&mut cache, (resource::PODS, "w-1"), old, deleted.clone());
            if let Some((node, ready)) = other {
                let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]});
                add(&mut cache, (resource::PODS, "w-0"), new, json!({"spec": {"nodeName": node}, "status": status}));
            }
            let pod = cache.get::<Pod>(&Key::new(resource::PODS, "n", "w-1")).unwrap();
            assert_eq!(departure(&cache, pod, cache.named::<Node>("a").unwrap()), expected, "{case}");
        }
    }
}
