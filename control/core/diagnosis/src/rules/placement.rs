//! Pods that the scheduler has not placed.

use crate::report::{Problem, View};
use crate::snapshot::{Snapshot, message};
use crate::text::{quoted, sentence, some};
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_controllers::ObservedPod;

const CORDON: &str = "node.kubernetes.io/unschedulable";

/// A reason why a Pod does not fit a node. Earlier variants give more useful advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle<'a> {
    Resource(&'a str),
    Volume,
    OtherPods,
    HostPort,
    Placement,
    Room,
    /// The node is cordoned, tainted or not selected. The message does not say which nodes those are.
    Node,
}

/// The API has the scheduler's reasons only as the clauses of a message. They are those of Kubernetes.
const CLAUSES: [(&str, Obstacle<'_>); 8] = [
    ("volume", Obstacle::Volume),
    ("anti-affinity", Obstacle::OtherPods),
    ("free ports", Obstacle::HostPort),
    ("selector", Obstacle::Node),
    ("affinity", Obstacle::Placement),
    ("topology", Obstacle::Placement),
    ("unschedulable", Obstacle::Node),
    ("taint", Obstacle::Node),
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
    let problem = problem.view(View::Scheduling);
    let spec = pod.object().only("spec");
    let pinned = pinning_claim(cluster, &pod.object().key.namespace, &spec);
    let allowed = || cluster.observed.nodes_for(&spec).filter(|(node, _)| pinned.is_none_or(|(_, own)| own == *node));
    let has_closed = reasons.contains("taint") || reasons.contains("unschedulable");
    let problem = problem.evidence(has_closed.then(allowed).and_then(taints));
    let worst = reasons.split(", ").map(obstacle).min().unwrap_or(Obstacle::Room);
    // The reasons of the nodes that the Pod does not ask for are beside the point.
    if (worst == Obstacle::Node || (pinned.is_some() && allowed().all(|(_, taint)| taint.is_some())))
        && let Some(next) = opening(allowed())
    {
        return problem.next(next);
    }
    let pinned = pinned.map(|(name, node)| {
        format!("Claim `{name}` has its data on node `{node}`. Let the Pod run there, or use `dhow volume move`.")
    });
    let next = match worst {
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
        Obstacle::Node if cluster.gap("Node").is_some() => {
            "Check the Pod's `nodeSelector`, affinity and tolerations. If they are right, ask the cluster's administrator to uncordon or repair its nodes."
        }
        Obstacle::Placement | Obstacle::Node => {
            "Change the Pod's `nodeSelector`, affinity or spread rules, or label a node to match."
        }
        Obstacle::Room => {
            "Add a node with `dhow agent`, or remove other Pods. A node offers fewer Pods if its agent has a low limit of open files."
        }
    };
    problem.next(next)
}

/// Returns the step that opens one of these nodes to the Pod.
fn opening<'a>(nodes: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Option<String> {
    let closed = nodes.filter_map(|(node, taint)| Some((node, taint?)));
    Some(match closed.min_by_key(|(_, taint)| *taint != CORDON)? {
        (node, CORDON) => format!("Node `{node}` is cordoned. Uncordon it: `dhow node uncordon {}`.", quoted(node)),
        (node, taint) if taint.starts_with("node.kubernetes.io/") => {
            format!("Repair node `{node}`, which has the taint `{taint}` while it is unhealthy.")
        }
        (node, taint) => format!("Give the Pod a toleration for `{taint}`, or remove that taint from node `{node}`."),
    })
}

/// Returns the claim whose local volume ties a Pod to one node, and that node.
fn pinning_claim<'a>(cluster: &'a Snapshot, namespace: &str, pod: &'a Tree) -> Option<(&'a str, &'a str)> {
    meta::list(pod, "spec.volumes").iter().find_map(|volume| {
        let name = volume["persistentVolumeClaim"]["claimName"].as_str()?;
        let node = super::storage::only_node(cluster, cluster.get("PersistentVolumeClaim", namespace, name)?)?;
        Some((name, node))
    })
}

fn is_surging(workload: &Tree) -> bool {
    meta::kind(workload) == "Deployment"
        && meta::int(workload, "status.replicas") > meta::int(workload, "spec.replicas")
}

/// The scheduler's message does not name the taints.
fn taints<'a>(nodes: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Option<String> {
    let taints = some(nodes.filter_map(|(node, taint)| Some(format!("`{}` on {node}", taint?))));
    (!taints.is_empty()).then(|| format!("Taints: {taints}"))
}
