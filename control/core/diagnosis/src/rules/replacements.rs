//! Pods that start in place of failing ones. Nothing is known to be repaired until they are ready.

use super::{containers, workloads};
use crate::report::{Problem, View};
use crate::snapshot::{Snapshot, event_time, is_about, message};
use dhow_api::{Tree, meta, site};
use dhow_controllers::ObservedPod;
use dhow_fleet::waves::Status;
use dhow_health::start;
use std::collections::{BTreeMap, BTreeSet};

/// The time for which an event shows that a Pod was failing: the longest back-off, and a minute for the next start.
const REMEMBERED_MS: u64 = 6 * 60_000;

/// The earlier failures of each workload, by its UID.
pub(super) struct Failures<'a> {
    /// The [failing nodes](Status::failing) of each DaemonSet with waves.
    nodes: BTreeMap<&'a str, BTreeSet<String>>,
    /// The latest failure of a Pod that is gone or stopping, for the other workloads.
    events: BTreeMap<&'a str, &'a Tree>,
}

impl<'a> Failures<'a> {
    pub(super) fn of(cluster: &'a Snapshot) -> Self {
        let nodes = cluster.all("DaemonSet").filter_map(|set| Some((meta::uid(set), Status::of(set)?.failing)));
        let mut events: BTreeMap<&str, &Tree> = BTreeMap::new();
        for (about, all) in cluster.warnings.iter().filter(|(about, _)| about.kind == "Pod") {
            let Some(workload) = creator(cluster, &about.namespace, &about.name) else { continue };
            let present = cluster.observed.pod(&about.namespace, &about.name).map(ObservedPod::object);
            let present = present.filter(|pod| !pod.index.deleting);
            let is_replaced = |event: &&Tree| present.is_none_or(|pod| !is_about(event, pod.index.uid.as_str()));
            let recent = all.iter().take_while(|event| cluster.now.ms_since(event_time(event)) < REMEMBERED_MS);
            if let Some(event) = recent.filter(is_replaced).find(|event| is_failure(event, workload)) {
                let latest = events.entry(meta::uid(workload)).or_insert(event);
                *latest = std::cmp::max_by_key(*latest, event, |event| event_time(event));
            }
        }
        Self { nodes: nodes.collect(), events }
    }

    /// Keeps the error of a failing Pod while it stops and starts again.
    pub(super) fn problem(&self, cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree) -> Option<Problem> {
        if (view.is_active() && view.is_ready()) || meta::label(pod, site::PREFETCH).is_some() {
            return None;
        }
        let problem = Problem::error("NotReady", "Not ready again after a failure")
            .next("Wait until it is ready. If it fails again, its own problem is shown instead.")
            .view(View::Events);
        let workload = cluster.workload_of(view)?;
        if let Some(nodes) = self.nodes.get(meta::uid(workload)) {
            let node = nodes.get(meta::text(pod, "spec.nodeName"))?;
            return Some(
                problem.cause(format!("The Pod on node `{node}` was failing, and is being replaced or restarted.")),
            );
        }
        let event = self.events.get(meta::uid(workload))?;
        let is_successor = meta::creation_timestamp(pod) >= meta::time(event, "firstTimestamp");
        let is_concerned = is_successor || is_about(event, meta::uid(pod));
        // A worker's `BackOff` may follow a successful exit.
        (is_concerned && !workloads::is_ready(workload) && containers::is_server(pod)).then(|| {
            let name = meta::text(event, "involvedObject.name");
            problem.cause(format!("Pod `{name}` was failing, and is being replaced.")).evidence([message(event)])
        })
    }
}

/// Finds the workload of a Pod that may be gone. Its name is that of its controller with a suffix.
fn creator<'a>(cluster: &'a Snapshot, namespace: &str, pod: &str) -> Option<&'a Tree> {
    let (name, _) = pod.rsplit_once('-')?;
    let set =
        ["ReplicaSet", "StatefulSet", "DaemonSet"].into_iter().find_map(|kind| cluster.get(kind, namespace, name))?;
    Some(cluster.controller_of(set).filter(|_| meta::kind(set) == "ReplicaSet").unwrap_or(set))
}

/// Probes also fail during a normal start or stop.
fn is_failure(event: &Tree, workload: &Tree) -> bool {
    let lasted_ms = meta::time(event, "firstTimestamp").map_or(0, |first| event_time(event).ms_since(first));
    match meta::text(event, "reason") {
        "BackOff" => true,
        "Unhealthy" => lasted_ms >= start::allowed_ms(workloads::template(workload)),
        _ => false,
    }
}
