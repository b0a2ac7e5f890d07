//! Pods that the scheduler has not placed.

use crate::report::{Problem, View};
use crate::snapshot::{Snapshot, message};
use crate::text::{sentence, some};
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_controllers::ObservedPod;

/// A reason why a Pod does not fit a node. Earlier variants give more useful advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle<'a> {
    Resource(&'a str),
    Volume,
    OtherPods,
    HostPort,
    Placement,
    Cordon,
    Taint,
    Room,
}

/// The API has the scheduler's reasons only as the clauses of a message. They are those of Kubernetes.
const CLAUSES: [(&str, Obstacle<'_>); 8] = [
    ("volume", Obstacle::Volume),
    ("anti-affinity", Obstacle::OtherPods),
    ("free ports", Obstacle::HostPort),
    ("affinity", Obstacle::Placement),
    ("selector", Obstacle::Placement),
    ("topology", Obstacle::Placement),
    ("unschedulable", Obstacle::Cordon),
    ("taint", Obstacle::Taint),
];

fn obstacle(clause: &str) -> Obstacle<'_> {
    if let Some((_, resource)) = clause.split_once("Insufficient ") {
        return Obstacle::Resource(resource.split(' ').next().unwrap_or_default().trim_end_matches('.'));
    }
    let clause = clause.to_lowercase();
    CLAUSES.iter().find(|(words, _)| clause.contains(words)).map_or(Obstacle::Room, |(_, obstacle)| *obstacle)
}

pub(super) fn unscheduled(cluster: &Snapshot, pod: ObservedPod<'_>, verdict: &Tree) -> Problem {
    if verdict["reason"] == "SchedulingGated" {
        return Problem::warning("SchedulingGated", "Held back by a scheduling gate")
            .stated_in(verdict)
            .next("Remove `spec.schedulingGates`, or check the controller that set them.")
            .view(View::Yaml);
    }
    let reasons = sentence(message(verdict).split("preemption:").next().unwrap_or_default());
    let problem = Problem::error("Unschedulable", "No node can run it").stated_in(verdict).cause(&reasons);
    let problem = problem.view(View::Scheduling).evidence(taints(cluster, verdict));
    let pinned = pinning_claim(cluster, pod);
    let next = match reasons.split(", ").map(obstacle).min().unwrap_or(Obstacle::Room) {
        Obstacle::Resource(resource) => {
            let amount = match resource {
                "cpu" => Quantity::from_milli(pod.request(resource)),
                _ => Quantity::from_bytes(pod.request(resource)),
            };
            return problem
                .cause(format!("{reasons} The Pod requests `{resource}: {}`.", amount.to_canonical()))
                .next(format!("Lower `resources.requests.{resource}`, or add a node with more room."));
        }
        Obstacle::OtherPods | Obstacle::HostPort if cluster.workload_of(pod).is_some_and(is_surging) => {
            "The old Pods hold the places of the new ones. Set `strategy.rollingUpdate.maxUnavailable: 1`."
        }
        Obstacle::Volume if pinned.is_some() => pinned.as_deref().unwrap_or_default(),
        Obstacle::Volume => "Check that the Pod's PersistentVolumeClaims exist and can be bound.",
        Obstacle::OtherPods => {
            "Add a node, lower the replicas, or make the anti-affinity preferred instead of required."
        }
        Obstacle::HostPort => "Use another `hostPort`, or a Service instead.",
        Obstacle::Placement => "Change the Pod's `nodeSelector`, affinity or spread rules, or label a node to match.",
        Obstacle::Cordon => "Uncordon a node.",
        Obstacle::Taint => {
            "Check the nodes: an unhealthy one taints itself. For other taints, add a toleration to the Pod."
        }
        Obstacle::Room => "Add a node with `dhow agent`, or remove other Pods.",
    };
    problem.next(next)
}

/// Returns the next step for a Pod whose local volume ties it to one node.
fn pinning_claim(cluster: &Snapshot, pod: ObservedPod<'_>) -> Option<String> {
    let (spec, namespace) = (pod.object().only("spec"), &pod.object().key.namespace);
    meta::list(&spec, "spec.volumes").iter().find_map(|volume| {
        let name = volume["persistentVolumeClaim"]["claimName"].as_str()?;
        let node = super::storage::only_node(cluster, cluster.get("PersistentVolumeClaim", namespace, name)?)?;
        Some(format!("Claim `{name}` has its data on node `{node}`. Let the Pod run there, or use `dhow volume move`."))
    })
}

fn is_surging(workload: &Tree) -> bool {
    meta::kind(workload) == "Deployment"
        && meta::int(workload, "status.replicas") > meta::int(workload, "spec.replicas")
}

/// The scheduler's message does not name the taints.
fn taints(cluster: &Snapshot, verdict: &Tree) -> Option<String> {
    let nodes = message(verdict).contains("taint").then(|| cluster.all("Node"))?;
    let taints = some(nodes.flat_map(|node| {
        let keys = meta::list(node, "spec.taints").iter().map(|taint| meta::text(taint, "key"));
        keys.map(move |key| format!("`{key}` on {}", meta::name(node)))
    }));
    (!taints.is_empty()).then(|| format!("Taints: {taints}"))
}
