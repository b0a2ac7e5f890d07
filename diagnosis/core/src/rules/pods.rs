//! Finds the most important problem of each Pod, and reports it on the Pod's workload.

use super::{GRACE_MS, containers, deletions, nodes, workloads};
use crate::findings::Findings;
use crate::report::{Output, Problem, View};
use crate::snapshot::{Snapshot, condition, message};
use crate::text::{advice, sentence, some};
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta, site};
use dhow_controllers::ObservedPod;

/// Failures of a readiness probe that are reported even while the Pod is new.
const PROBE_FAILURES_MIN: i64 = 3;

const PLACEMENT: &str = "Change the Pod's `nodeSelector`, affinity or spread rules, or label a node to match.";
const SCHEDULING_STEPS: [(&str, &str); 7] = [
    ("volume", "Check that the Pod's PersistentVolumeClaims exist and can be bound."),
    ("affinity", PLACEMENT),
    ("selector", PLACEMENT),
    ("topology", PLACEMENT),
    ("unschedulable", "Uncordon a node."),
    ("taint", "Check the nodes: an unhealthy one taints itself. For other taints, add a toleration to the Pod."),
    ("ports", "Use another `hostPort`, or a Service instead."),
];

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let past = workloads::past_jobs(cluster);
    // A failed Pod no longer matters once its workload has succeeded or replaced it.
    let has_moved_on = |workload: &Tree| match meta::kind(workload) {
        "Job" => past.contains(meta::uid(workload)),
        "CronJob" => true,
        _ => workloads::is_ready(workload),
    };
    for view in cluster.observed.pods().filter(|pod| !is_plainly_healthy(*pod)) {
        let object = view.object();
        let problem = if object.index.deleting {
            deletions::overdue(cluster, &object.tree())
        } else if view.has_succeeded() || (!view.is_active() && cluster.workload_of(view).is_some_and(has_moved_on)) {
            None
        } else {
            explain(cluster, view, &object.tree())
        };
        if let Some(problem) = problem {
            found.add_to(cluster.subject_of(view), Problem { pods: vec![object.key.name.to_string()], ..problem });
        }
    }
    found.totals.pods = cluster.observed.pods().filter(|pod| pod.is_active()).map(ObservedPod::is_ready).collect();
}

/// Rules out, without parsing it, that a Pod has anything that [`explain`] looks for.
fn is_plainly_healthy(pod: ObservedPod<'_>) -> bool {
    let marks = [r#""lastState":{""#, r#""type":"dhow.dev/"#, "PodResizePending"];
    let json = std::str::from_utf8(pod.object().json());
    pod.is_active() && pod.is_ready() && json.is_ok_and(|json| !marks.iter().any(|mark| json.contains(mark)))
}

fn explain(cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree) -> Option<Problem> {
    if let Some(verdict) = condition(pod, "PodScheduled", "False") {
        return Some(unscheduled(view, verdict).evidence(taints(cluster, verdict)));
    }
    if let Some(reason) = pod["status"]["reason"].as_str().filter(|_| !view.is_active()) {
        let problem = match reason {
            "Evicted" => Problem::error("Evicted", "Evicted from its node"),
            _ => Problem::error("StoppedByNode", format!("Stopped by its node ({reason})")),
        };
        let next = "Check the Pod's limits and the node's free resources, then delete this Pod.";
        return Some(problem.cause(message(&pod["status"])).next(next).view(View::Events));
    }
    let events = cluster.warnings_of(pod);
    without_node(cluster, view, pod, &events)
        .or_else(|| containers::failure(pod, &events))
        .or_else(|| containers::recent_restart(cluster, pod, &events))
        .or_else(|| degraded(pod))
        .or_else(|| not_ready(cluster, view, pod, &events))
}

fn unscheduled(pod: ObservedPod<'_>, verdict: &Tree) -> Problem {
    if verdict["reason"] == "SchedulingGated" {
        return Problem::warning("SchedulingGated", "Held back by a scheduling gate")
            .cause(message(verdict))
            .next("Remove `spec.schedulingGates`, or check the controller that set them.")
            .view(View::Yaml);
    }
    let reasons = sentence(message(verdict).split("preemption:").next().unwrap_or_default());
    let problem = Problem::error("Unschedulable", "No node can run it").view(View::Scheduling);
    let Some((_, rest)) = reasons.split_once("Insufficient ") else {
        let next = advice(&reasons, &SCHEDULING_STEPS).unwrap_or("Add a node with `dhow agent`, or remove other Pods.");
        return problem.cause(&reasons).next(next);
    };
    let resource = rest.split([' ', ',']).next().unwrap_or_default().trim_end_matches('.');
    let amount = match resource {
        "cpu" => Quantity::from_milli(pod.request(resource)),
        _ => Quantity::from_bytes(pod.request(resource)),
    };
    problem
        .cause(format!("{reasons} The Pod requests `{resource}: {}`.", amount.to_canonical()))
        .next(format!("Lower `resources.requests.{resource}`, or add a node with more room."))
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

fn without_node(cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree, events: &[&Tree]) -> Option<Problem> {
    let name = pod["spec"]["nodeName"].as_str().filter(|_| view.is_active() && !view.is_ready())?;
    let is_down = match cluster.get("Node", "", name) {
        Some(node) if site::of_node(node).and(condition(node, "Ready", "Unknown")).is_some() => {
            let problem = Problem::warning("NodeOffline", "Its node is offline")
                .cause(format!("Node `{name}` of a Site does not report. The Pod may still run and serve there."))
                .next(
                    "Check the Site's uplink and the agent. The Site's `replacePodsAfter` says if the Pod is replaced.",
                );
            return Some(problem.view(View::Events));
        }
        Some(node) => !nodes::is_ready(node),
        // An agent that is back corrects the Pod's conditions, so that they agree again.
        None if cluster.gap("Node").is_some() => {
            events.first().is_some_and(|event| event["reason"] == "NodeNotReady")
                && condition(pod, "ContainersReady", "False").is_none()
        }
        None => {
            let problem = Problem::error("MissingNode", "Its node does not exist")
                .cause(format!("The Pod is assigned to node `{name}`, which is not in the cluster."))
                .next("Correct or remove `nodeName`. If the node was removed, the Pod is deleted shortly.");
            return Some(problem.view(View::Yaml));
        }
    };
    is_down.then(|| containers::node_down().evidence([format!("The Pod is on node `{name}`.")]))
}

fn degraded(pod: &Tree) -> Option<Problem> {
    let holds = |kind, code, title, next, view| {
        Some(Problem::warning(code, title).cause(message(condition(pod, kind, "True")?)).next(next).view(view))
    };
    let (read, raise) = ("Read the log for the trap or error.", "Raise `resources.limits.cpu`.");
    let lower = "Request less, or make room on the Pod's node.";
    let check = "Check the broker, its address and the network policies. The Pod reconnects by itself.";
    holds("dhow.dev/RequestsFailing", "RequestsFailing", "Requests are failing", read, View::Logs)
        .or_else(|| holds("dhow.dev/SubscriptionLost", "SubscriptionLost", "It lost its broker", check, View::Logs))
        .or_else(|| holds("dhow.dev/CPUThrottled", "CPUThrottled", "Throttled by its CPU limit", raise, View::Metrics))
        .or_else(|| holds("PodResizePending", "ResizePending", "The Pod cannot be resized", lower, View::Events))
}

fn not_ready(cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree, events: &[&Tree]) -> Option<Problem> {
    let mut statuses = meta::list(pod, "status.containerStatuses").iter();
    if view.is_ready() || statuses.any(|status| status["state"]["waiting"]["reason"] == site::WAITING_FOR_SCHEDULE) {
        return None;
    }
    let (ready, is_running) = (condition(pod, "Ready", "False"), pod["status"]["phase"] == "Running");
    let mut init = meta::list(pod, "status.initContainerStatuses").iter().filter(|_| !is_running);
    let init = init.rfind(|status| status["state"]["running"].is_object()).map(|status| meta::text(status, "name"));
    if let Some(event) =
        events.first().filter(|event| event["reason"] == "FailedMount" && !is_running && init.is_none())
    {
        let problem = Problem::error("MountFailed", "A volume cannot be mounted").cause(message(event));
        return Some(problem.next("Create the ConfigMap, Secret or claim that the volume names.").view(View::Events));
    }
    let probe = events.iter().find(|event| event["reason"] == "Unhealthy");
    let keeps_failing = probe.is_some_and(|event| {
        message(event).starts_with("Readiness") && meta::int(event, "count") >= Some(PROBE_FAILURES_MIN)
    });
    let since = ready.and_then(|ready| meta::time(ready, "lastTransitionTime")).or(meta::creation_timestamp(pod));
    if !keeps_failing && since.is_some_and(|since| cluster.now.ms_since(since) < GRACE_MS) {
        return None;
    }
    let cause = probe.or(events.first()).copied().or(ready).map_or("no node has reported on the Pod yet", message);
    let problem = if pod["spec"]["nodeName"].is_null() && !view.is_ours_to_schedule() {
        Problem::error("UnknownScheduler", "No scheduler has placed it")
            .cause(format!("The Pod waits for the scheduler `{}`.", meta::text(pod, "spec.schedulerName")))
            .next("Remove `schedulerName`, or start that scheduler.")
    } else if let Some(gate) = ready.filter(|ready| ready["reason"] == "ReadinessGatesNotReady") {
        Problem::warning("ReadinessGate", "Held back by a readiness gate")
            .cause(message(gate))
            .next("Remove `spec.readinessGates`, or check the controller that sets the condition.")
    } else if is_running {
        Problem::warning("NotReady", "Running, but not ready")
            .cause(cause)
            .next("Check that the probe's port and path match the program. The Pod gets no traffic until it is ready.")
    } else if let Some(name) = init {
        let problem = Problem::warning("InitRunning", "Still starting")
            .cause(format!("The Pod waits for init container `{name}`."))
            .evidence(probe.map(|event| message(event)))
            .next("Read that container's log. If it is meant to keep running, give it `restartPolicy: Always`.");
        Problem { output: Some(Output { container: name.to_owned(), previous: false }), ..problem }
    } else {
        Problem::warning("SlowStart", "Still starting").cause(cause).next("Read the Pod's events.")
    };
    Some(problem.view(View::Events))
}
