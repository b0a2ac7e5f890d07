//! Finds the most important problem of each Pod, and reports it on the Pod's workload.

use super::{
    calls, clients, containers, deletions, nodes, per_device, placement, replacements, starts, stuck, workloads,
};
use crate::findings::Findings;
use crate::report::{Output, Problem, Ref, Severity, View};
use crate::snapshot::{Snapshot, condition, message};
use crate::text::quoted;
use dhow_api::{Tree, meta, site};
use dhow_controllers::ObservedPod;
use dhow_health::phrase::{Container, Phrase};
use dhow_health::work::{self, Outcomes, Work};
use dhow_health::{Health, start};

/// The condition of a Pod that has lately failed to respond to a request.
const UNANSWERED: &str = "dhow.dev/RequestsFailing";
/// The problems of a Pod that a claim without a usable volume explains, and those that a full or corrupt one explains.
const WITHOUT_VOLUME: [&str; 3] = ["Unschedulable", "MountFailed", "SlowStart"];
const FAILED_WORK: [&str; 3] = ["RequestsFailing", "ContainerFailed", "Trapped"];
/// The ends of a run that another attempt may not have.
const RETRIED: [&str; 6] =
    ["ContainerFailed", "Trapped", "OutOfMemory", "LivenessProbeFailed", "Evicted", "StoppedByNode"];
/// The default `backoffLimit`. A Job with a higher one must not fail unnoticed for days.
const RETRIES_MAX: u64 = 6;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let past = workloads::past_jobs(cluster);
    let failures = replacements::Failures::of(cluster);
    // A failed Pod no longer matters once its workload has succeeded or replaced it.
    let has_moved_on = |workload: &Tree| match meta::kind(workload) {
        "Job" => past.contains(meta::uid(workload)),
        "CronJob" => true,
        _ => workloads::is_ready(workload),
    };
    for view in cluster.observed.pods().filter(|pod| !is_plainly_healthy(*pod)) {
        // Its ReplicaSet removes it if it fails, and the note on quick code then says why.
        if view.is_active() && cluster.observed.is_extra(view) {
            continue;
        }
        let object = view.object();
        let is_over = !view.is_active() && cluster.workload_of(view).is_some_and(has_moved_on);
        if !object.index.deleting && (view.has_succeeded() || is_over) {
            continue;
        }
        let pod = object.tree();
        let problem =
            if object.index.deleting { deletions::overdue(cluster, &pod) } else { explain(cluster, view, &pod) };
        let Some(problem) = problem.or_else(|| failures.problem(cluster, view, &pod)) else { continue };
        // A lost broker needs its own repair, whatever else fails.
        let lost = unsubscribed(&pod)
            .filter(|lost| view.is_active() && lost.code != problem.code && problem.code != "NodeDown");
        for problem in [problem].into_iter().chain(lost) {
            if !per_device::explains(found, &cluster.subject_of(view), &object.key.name, problem.code) {
                report(cluster, found, view, &pod, problem);
            }
        }
    }
    let needed = cluster.observed.pods().filter(|pod| pod.is_active() && !cluster.observed.is_extra(*pod));
    found.totals.pods = needed.map(ObservedPod::is_ready).collect();
}

/// Adds a Pod's problem to its workload, or to the node or claim that explains it.
fn report(cluster: &Snapshot, found: &mut Findings, view: ObservedPod<'_>, pod: &Tree, problem: Problem) {
    let object = view.object();
    let node = cluster.get("Node", "", meta::text(pod, "spec.nodeName"));
    let subject = cluster.subject_of(view);
    let sites = node.and_then(site::of_node).map(str::to_owned);
    let down = node.filter(|node| {
        !nodes::is_ready(node)
            && (!view.is_ready() || object.index.deleting)
            && !pod["metadata"]["finalizers"].is_array()
    });
    if down.is_some() && is_replaced(cluster, view) {
        return;
    }
    let cause = down.map(Ref::of).or_else(|| faulty_claim(found, pod, problem.code));
    if let Some(cause) = cause.and_then(|cause| found.fold(subject.clone(), &cause)) {
        cause.effects.push(Ref::of(pod));
        cause.sites.extend(sites);
        if down.is_none() {
            cause.note(&format!("{subject}: {}", problem.cause));
        }
        return;
    }
    let unready = condition(pod, "Ready", "False").and_then(|it| meta::time(it, "lastTransitionTime"));
    let problem = blocked_update(cluster, view, pod, problem).since(unready.or(meta::deletion_timestamp(pod)));
    let state = work::of_pod(pod).filter(|_| matches!(problem.code, "RequestsFailing" | "CallsFailing"));
    let callee =
        state.and_then(|(.., state)| calls::service(cluster, work::callee(message(state))?, &subject.namespace));
    let step = callee.as_ref().and_then(|service| calls::separation(cluster, pod, service));
    let problem = weigh(cluster, view, pod, Problem { next: step.unwrap_or(problem.next), ..problem });
    found.failed_calls.extend(callee.map(|service| (subject.clone(), problem.code, service)));
    let effects = node.map(Ref::of).into_iter().collect();
    let nodes = node.filter(|_| sites.is_some()).map(|node| meta::name(node).to_owned()).into_iter().collect();
    let pods = vec![object.key.name.to_string()];
    let sites = sites.into_iter().collect();
    found.add_to(subject, Problem { pods, sites, nodes, effects, ..problem });
}

/// Sets the severity by whether anybody needs the Pod now, and whether another Pod or attempt does its work.
fn weigh(cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree, problem: Problem) -> Problem {
    if problem.code == containers::EXITS && !containers::is_server(pod) && !is_behind_service(cluster, pod) {
        let next = "If that is intended, nothing is wrong. A Job or a CronJob runs such a program without the delays.";
        return Problem { severity: Severity::Note, ..problem.next(next) };
    }
    let workload = cluster.workload_of(view).unwrap_or(&Tree::Null);
    if meta::kind(workload) == "Job" {
        return retried(workload, pod, problem);
    }
    let mut ports = containers::specs(pod).flat_map(|spec| meta::list(spec, "ports"));
    let serves_node = meta::kind(workload) == "DaemonSet" || ports.any(|port| meta::int(port, "hostPort") > Some(0));
    let is_down = view.is_active() && !view.is_ready() && pod["status"]["phase"] == "Running";
    let is_warning = problem.severity == Severity::Warning && problem.code != "NodeDown";
    if !(serves_node && is_down && is_warning) || start::is_in_time(pod, cluster.now) {
        return problem;
    }
    let node = meta::text(pod, "spec.nodeName");
    problem.error_if(true).evidence([format!("No other Pod does its work on node `{node}`.")])
}

fn is_behind_service(cluster: &Snapshot, pod: &Tree) -> bool {
    let selects = |service: &Tree| {
        let mut selector = meta::texts(service, "spec.selector").peekable();
        selector.peek().is_some() && selector.all(|(key, value)| meta::label(pod, key) == Some(value))
    };
    cluster.within("Service", meta::namespace(pod)).any(selects)
}

fn retried(job: &Tree, pod: &Tree, problem: Problem) -> Problem {
    let has_failed = ["Failed", "FailureTarget"].iter().any(|end| condition(job, end, "True").is_some());
    if has_failed || !RETRIED.contains(&problem.code) {
        return problem;
    }
    let number = |tree: &Tree| tree.as_u64().unwrap_or(0).min(u32::MAX.into());
    let statuses = ["status.initContainerStatuses", "status.containerStatuses"].map(|path| meta::list(pod, path));
    let restarts: u64 = statuses.into_iter().flatten().map(|status| number(&status["restartCount"])).sum();
    let failed = number(&job["status"]["failed"]) + restarts;
    let succeeded = number(&job["status"]["succeeded"]);
    let worst = if failed > RETRIES_MAX { Severity::Error } else { Severity::Warning };
    let severity = Severity::of(Outcomes { succeeded, failed }).max(worst);
    Problem { severity, title: "An attempt failed, and the Job goes on".to_owned(), ..problem }
}

/// Checks that a Pod's workload has all its replicas without it.
fn is_replaced(cluster: &Snapshot, pod: ObservedPod<'_>) -> bool {
    let workload = cluster.workload_of(pod).filter(|workload| meta::kind(workload) != "DaemonSet");
    pod.object().index.deleting && workload.is_some_and(workloads::is_ready)
}

/// Returns the claim of a Pod whose fault explains the Pod's problem.
fn faulty_claim(found: &mut Findings, pod: &Tree, code: &str) -> Option<Ref> {
    let names =
        meta::list(pod, "spec.volumes").iter().filter_map(|it| it["persistentVolumeClaim"]["claimName"].as_str());
    names.map(|name| Ref::core("PersistentVolumeClaim", meta::namespace(pod), name)).find(|claim| {
        match found.explaining(claim).map(|fault| fault.code) {
            Some("ClaimFull" | "DatabaseCorrupt") => FAILED_WORK.contains(&code),
            Some(
                "ClaimPending" | "ClaimLost" | "VolumeUnavailable" | "NodeNotReady" | "NodeOffline" | "SiteOffline",
            ) => WITHOUT_VOLUME.contains(&code),
            _ => false,
        }
    })
}

/// An ordered StatefulSet does not replace a Pod that is not ready, even after its template was corrected.
fn blocked_update(cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree, problem: Problem) -> Problem {
    let is_blocked = cluster.workload_of(view).is_some_and(|set| {
        set["status"]["updateRevision"]
            .as_str()
            .is_some_and(|it| meta::label(pod, "controller-revision-hash") != Some(it))
            && cluster.warnings_of(set).iter().any(|event| event["reason"] == "UpdateBlocked")
    });
    if !is_blocked || view.is_ready() {
        return problem;
    }
    let [namespace, name] = [meta::namespace(pod), meta::name(pod)].map(quoted);
    problem.next(format!(
        "The template has changed, but the update waits for this Pod. Replace it with `dhow delete pod -n {namespace} {name}`."
    ))
}

/// Rules out, without parsing it, that a Pod has anything that [`explain`] looks for.
fn is_plainly_healthy(pod: ObservedPod<'_>) -> bool {
    let marks = [r#""lastState":{""#, r#""type":"dhow.dev/"#, "PodResizePending"];
    let json = std::str::from_utf8(pod.object().json());
    pod.is_active() && pod.is_ready() && json.is_ok_and(|json| !marks.iter().any(|mark| json.contains(mark)))
}

fn explain(cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree) -> Option<Problem> {
    if let Some(verdict) = condition(pod, "PodScheduled", "False") {
        return Some(placement::unscheduled(cluster, view, verdict));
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
        .or_else(|| stuck::server(pod))
        .or_else(|| crash_or_failing_work(cluster, pod, &events))
        .or_else(|| set_aside(pod))
        .or_else(|| clients::giving_up(pod))
        .or_else(|| degraded(pod))
        .or_else(|| starts::not_ready(cluster, view, pod, &events))
        .or_else(|| unanswered(pod))
        .or_else(|| stuck::long_computation(pod))
        .or_else(|| clients::unconfirmed(cluster, pod))
}

fn without_node(cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree, events: &[&Tree]) -> Option<Problem> {
    let name = pod["spec"]["nodeName"].as_str().filter(|_| view.is_active() && !view.is_ready())?;
    let is_down = match cluster.get("Node", "", name) {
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

/// A recent crash outranks the failing work that follows it, unless the node blames that on a callee.
fn crash_or_failing_work(cluster: &Snapshot, pod: &Tree, events: &[&Tree]) -> Option<Problem> {
    match (containers::recent_restart(cluster, pod, events), failing_work(pod)) {
        (Some(crash), Some(failing)) if work::callee(&failing.cause).is_some() => Some(failing.evidence([crash.cause])),
        (Some(crash), Some(failing)) => Some(Problem { severity: failing.severity, ..crash.evidence([failing.cause]) }),
        (crash, failing) => crash.or(failing),
    }
}

fn failing_work(pod: &Tree) -> Option<Problem> {
    let (work, health, state) = work::of_pod(pod)?;
    let read = match condition(pod, UNANSWERED, "True").map(|state| meta::text(state, "reason")) {
        Some("OOMKilled") => containers::RAISE_MEMORY,
        Some("Trapped") => "Find the fault in the log's stack trace, then deploy a corrected program.",
        _ => "Read the log for the error, and check what the program depends on.",
    };
    let (code, title, next) = match work {
        Work::Requests => ("RequestsFailing", "Requests are failing", read),
        Work::Messages => ("RequestsFailing", "Messages are failing", read),
        Work::Calls | Work::Dials => (
            "CallsFailing",
            "Its outgoing requests fail",
            "Repair what the last error names: the address, the server or a grant. For 401 or 403, check the credentials, or the role of the ServiceAccount.",
        ),
        Work::Connections if Phrase::NotAccepting.is_in(message(state)) => (
            "ConnectionsRefused",
            "Connections are not accepted",
            "The program hangs or is overloaded. Read its log, and add a liveness probe or more replicas.",
        ),
        Work::Connections => (
            "ConnectionsRefused",
            "Connections are refused",
            "Check that the program listens on its `containerPort`, and on `0.0.0.0` rather than `127.0.0.1`.",
        ),
    };
    let named = |spec: &&Tree| Container(meta::text(spec, "name")).is_in(message(state));
    let container = containers::specs(pod).find(named).or(meta::list(pod, "spec.containers").first());
    let output = container.map(|spec| Output { container: meta::text(spec, "name").to_owned(), previous: false });
    let problem = Problem::error(code, title).error_if(health == Health::Failing).stated_in(state);
    Some(Problem { output, ..problem.next(next).view(View::Logs) })
}

fn unsubscribed(pod: &Tree) -> Option<Problem> {
    let state = condition(pod, "dhow.dev/SubscriptionLost", "True")?;
    let (title, next) = match message(state) {
        why if Phrase::NotSetAside.is_in(why) => (
            "A failing message holds up the others",
            "Repair the handler or free the node's disk, or remove files from /var/run/set-aside with `dhow exec`.",
        ),
        why if Phrase::ClientIdTaken.is_in(why) => (
            "Another client may have its MQTT client ID",
            "Look for that ID in the broker's log. Give each cluster, and each node that runs the workload, its own `client_id`.",
        ),
        why if Phrase::SessionLost.is_in(why) => (
            "Its MQTT session was cleared, and messages may be lost",
            "Check the broker's persistence, and look in its log for another client with the same ID or user. The Pod has subscribed again.",
        ),
        _ => (
            "It has no broker",
            "Check the broker, its address and the network policies. The Pod reconnects by itself.",
        ),
    };
    Some(Problem::error("SubscriptionLost", title).stated_in(state).next(next).view(View::Logs))
}

fn set_aside(pod: &Tree) -> Option<Problem> {
    let state = condition(pod, "dhow.dev/MessagesSetAside", "True")?;
    let [namespace, name] = [meta::namespace(pod), meta::name(pod)].map(quoted);
    let next = format!(
        "Read the log for the error, and list the messages with `dhow exec -n {namespace} {name} -- ls /var/run/set-aside`. \
         They are retried until they succeed or you remove them."
    );
    Some(Problem::warning("MessagesSetAside", "Messages are set aside").stated_in(state).next(next).view(View::Logs))
}

fn degraded(pod: &Tree) -> Option<Problem> {
    let holds = |kind, problem: Problem, next, view| {
        Some(problem.stated_in(condition(pod, kind, "True")?).next(next).view(view))
    };
    let raise = "Raise `resources.limits.cpu`.";
    let lower = "Request less, or make room on the Pod's node.";
    let throttled = || Problem::warning("CPUThrottled", "Throttled by its CPU limit");
    let unresized = || Problem::warning("ResizePending", "The Pod cannot be resized");
    unsubscribed(pod)
        .or_else(|| holds("dhow.dev/CPUThrottled", throttled(), raise, View::Metrics))
        .or_else(|| holds("PodResizePending", unresized(), lower, View::Events))
}

/// A few requests without a response are a note. An agent before 0.5 does not say whether they are few.
fn unanswered(pod: &Tree) -> Option<Problem> {
    let problem = match condition(pod, work::CONDITION, "False") {
        Some(_) => Problem::expected("RequestUnanswered", "Single requests have failed"),
        None => Problem::warning("RequestsFailing", "Requests are failing"),
    };
    let problem = problem.stated_in(condition(pod, UNANSWERED, "True")?);
    Some(problem.next("Read the log for the trap or error.").view(View::Logs))
}
