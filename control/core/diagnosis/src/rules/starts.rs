//! Pods that are not ready, although none of their containers has failed.

use super::{containers, storage};
use crate::report::{Output, Problem, View};
use crate::snapshot::{Snapshot, condition, message};
use dhow_api::{Tree, meta, site};
use dhow_controllers::ObservedPod;
use dhow_health::phrase::Phrase;
use dhow_health::start;

/// Failures of a misdirected readiness probe that are reported even while the Pod may still start.
const PROBE_FAILURES_MIN: i64 = 3;

pub(super) fn not_ready(cluster: &Snapshot, view: ObservedPod<'_>, pod: &Tree, events: &[&Tree]) -> Option<Problem> {
    let mut statuses = meta::list(pod, "status.containerStatuses").iter();
    if view.is_ready() || statuses.any(|status| status["state"]["waiting"]["reason"] == site::WAITING_FOR_SCHEDULE) {
        return None;
    }
    let ready = condition(pod, "Ready", "False");
    let is_running = pod["status"]["phase"] == "Running";
    let mut init = meta::list(pod, "status.initContainerStatuses").iter().filter(|_| !is_running);
    let init = init.rfind(|status| status["state"]["running"].is_object()).map(|status| meta::text(status, "name"));
    // A Pod that has run keeps its phase when its node starts again without the volume.
    let is_waiting = |status: &Tree| status["state"]["waiting"]["reason"] == "ContainerCreating";
    let is_mounting = !is_running || meta::list(pod, "status.containerStatuses").iter().any(is_waiting);
    if let Some(event) =
        events.first().filter(|event| event["reason"] == "FailedMount" && is_mounting && init.is_none())
    {
        if let Some(problem) = storage::missing_data(cluster, pod, event) {
            return Some(problem);
        }
        let next = match message(event) {
            text if Phrase::SignerSilent.is_in(text) && start::is_in_time(pod, cluster.now) => return None,
            text if Phrase::CertificateRequest.is_in(text) => {
                "Check the controller of the signer that the volume names."
            }
            text if Phrase::TrustBundle.is_in(text) => "Create a ClusterTrustBundle that the volume selects.",
            text if Phrase::UnsupportedKeyType.is_in(text) => "Change the volume's `keyType`.",
            _ => "Create the ConfigMap, Secret or claim that the volume names, or correct the volume.",
        };
        let problem = Problem::error("MountFailed", "A volume cannot be mounted").stated_in(event);
        return Some(problem.next(next).view(View::Events));
    }
    let probe = events.iter().find(|event| event["reason"] == "Unhealthy");
    let is_misdirected = probe.is_some_and(|event| {
        meta::int(event, "count") >= Some(PROBE_FAILURES_MIN)
            && Phrase::ReadinessProbeFailed.begins(message(event))
            && (Phrase::StatusCode.after(message(event)) == Some("404")
                || containers::specs(pod).any(probes_undeclared_port))
    });
    let is_foreign = pod["spec"]["nodeName"].is_null() && !view.is_ours_to_schedule();
    let is_in_time = if is_foreign { super::is_new(cluster, pod) } else { start::is_in_time(pod, cluster.now) };
    if is_in_time && !is_misdirected && !start::has_outlasted_restarts(pod) {
        return None;
    }
    // A Pod that the scheduler still refuses does not get here.
    let latest = events.iter().find(|event| event["reason"] != "FailedScheduling");
    let cause = probe.or(latest).copied().or(ready).map_or("no node has reported on the Pod yet", message);
    let problem = if is_foreign {
        Problem::error("UnknownScheduler", "No scheduler has placed it")
            .cause(format!("The Pod waits for the scheduler `{}`.", meta::text(pod, "spec.schedulerName")))
            .next("Remove `schedulerName`, or start that scheduler.")
    } else if let Some(gate) = ready.filter(|ready| ready["reason"] == "ReadinessGatesNotReady") {
        Problem::warning("ReadinessGate", "Held back by a readiness gate")
            .stated_in(gate)
            .next("Remove `spec.readinessGates`, or check the controller that sets the condition.")
    } else if let Some(name) = outlasting(pod) {
        Problem::warning("NotReady", "One container keeps the Pod from finishing")
            .cause(format!("Container `{name}` still runs, although another has completed."))
            .next("If it is a sidecar, move it to `initContainers` with `restartPolicy: Always`.")
    } else if is_running && containers::specs(pod).any(|spec| spec["readinessProbe"]["exec"].is_object()) {
        Problem::warning("NotReady", "Running, but not ready").cause(cause).next(
            "Check what the probe's command needs. If Pods wait for each other's names, set \
             `publishNotReadyAddresses` in their Service.",
        )
    } else if is_running {
        Problem::warning("NotReady", "Running, but not ready").cause(cause).next(
            "Check that the probe's port and path match the program, and read its log. If it starts slowly, add a \
             startup probe.",
        )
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

/// Returns a container that runs after another has completed for good.
fn outlasting(pod: &Tree) -> Option<&str> {
    let statuses = || meta::list(pod, "status.containerStatuses").iter();
    let has_completed = statuses().any(|status| status["state"]["terminated"]["exitCode"] == 0);
    let running = statuses().find(|status| status["state"]["running"].is_object())?;
    running["name"].as_str().filter(|_| has_completed && pod["spec"]["restartPolicy"] != "Always")
}

fn probes_undeclared_port(container: &Tree) -> bool {
    let probe = &container["readinessProbe"];
    let ports = meta::list(container, "ports");
    let port = ["httpGet", "tcpSocket", "grpc"].into_iter().find_map(|kind| probe[kind].get("port"));
    port.is_some_and(|port| {
        !ports.is_empty() && !ports.iter().any(|it| it["containerPort"] == *port || it["name"] == *port)
    })
}
