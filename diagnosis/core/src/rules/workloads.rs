//! The problems that a workload has apart from those of its Pods.

use crate::findings::Findings;
use crate::kinds::WORKLOADS;
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Snapshot, condition, event_time, message};
use crate::text::advice;
use dhow_api::cron::{Schedule, Zone};
use dhow_api::{Tree, meta};
use std::collections::{BTreeMap, BTreeSet};

const REFUSAL_STEPS: [(&str, &str); 9] = [
    ("failed calling webhook", "Repair the webhook's server, or delete its configuration."),
    ("must specify", "Set these requests and limits in the template, or give them defaults with a LimitRange."),
    ("quota", "Raise the quota, or lower the replicas or their requests."),
    ("service account", "Create the ServiceAccount, or correct `serviceAccountName`."),
    ("podsecurity", "Change the template's `securityContext`, or the namespace's Pod security level."),
    ("priorityclass", "Create the PriorityClass, or correct `priorityClassName`."),
    ("runtimeclass", "Create the RuntimeClass, or remove `runtimeClassName`."),
    // The template passed this check, so the limit was added later.
    ("must be less than or equal to", "Set a limit in the template: the default of a LimitRange is below the request."),
    ("usage per", "Keep the template's resources within the namespace's LimitRange."),
];

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let (past, mut latest, mut readiness) = (past_jobs(cluster), latest_refusals(cluster), Vec::new());
    for workload in all(cluster).filter(|workload| !past.contains(meta::uid(workload))) {
        if !matches!(meta::kind(workload), "Job" | "CronJob") && desired(workload) > 0 {
            readiness.push(is_ready(workload));
        }
        let object = Ref::of(workload);
        let refused = creation_failure(workload).map(|first| latest.remove(meta::uid(workload)).unwrap_or(first));
        if let Some(problem) = refused.or_else(|| refusal_event(cluster, workload)) {
            found.add(workload, problem);
        }
        match (failure(workload).or_else(|| skipped_runs(cluster, workload)), found.of(&object).first_mut()) {
            (Some(effect), Some(cause)) => {
                cause.severity = cause.severity.min(effect.severity);
                cause.note(&format!("{}: {}", effect.title, effect.cause));
            }
            (Some(problem), None) => found.add(workload, problem),
            (None, _) => {}
        }
        for problem in found.of(&object) {
            problem.affects.extend(cluster.controller_of(workload).map(Ref::of));
        }
    }
    found.totals.workloads = readiness.into_iter().collect();
    for app in cluster.all("SpinApp") {
        if let Some(refusal) = condition(app, "Accepted", "False") {
            let problem = Problem::error("NotAccepted", "The SpinApp is not accepted").cause(message(refusal));
            found.add(app, problem.next("Correct its spec.").view(View::Yaml));
        }
    }
}

/// Returns all workloads but the ReplicaSets of Deployments.
pub(super) fn all(cluster: &Snapshot) -> impl Iterator<Item = &Tree> {
    WORKLOADS.into_iter().flat_map(|kind| cluster.all(kind)).filter(|workload| !is_revision(cluster, workload))
}

fn is_revision(cluster: &Snapshot, workload: &Tree) -> bool {
    meta::kind(workload) == "ReplicaSet" && cluster.controller_of(workload).is_some()
}

/// Returns the UIDs of the Jobs that have succeeded, or have failed before their CronJob's latest run.
pub(super) fn past_jobs(cluster: &Snapshot) -> BTreeSet<&str> {
    let mut latest = BTreeMap::new();
    for (job, owner) in cluster.all("Job").filter_map(|job| Some((job, cluster.controller_of(job)?))) {
        let time = latest.entry(meta::uid(owner)).or_insert(None);
        *time = meta::creation_timestamp(job).max(*time);
    }
    let is_past = |job: &&Tree| {
        let latest = cluster.controller_of(job).and_then(|owner| *latest.get(meta::uid(owner))?);
        condition(job, "Complete", "True").is_some()
            || (condition(job, "Failed", "True").is_some() && meta::creation_timestamp(job) < latest)
    };
    cluster.all("Job").filter(is_past).map(meta::uid).collect()
}

pub(super) fn template(workload: &Tree) -> &Tree {
    meta::at(workload, "spec.jobTemplate.spec.template").unwrap_or(&workload["spec"]["template"])
}

pub(super) fn desired(workload: &Tree) -> i64 {
    meta::int(workload, "spec.replicas").or(meta::int(workload, "status.desiredNumberScheduled")).unwrap_or(1)
}

pub(super) fn is_ready(workload: &Tree) -> bool {
    let ready = meta::int(workload, "status.readyReplicas").or(meta::int(workload, "status.numberReady"));
    ready.unwrap_or(0) >= desired(workload)
}

/// Explains why the current generation of a workload cannot create its Pods, from its conditions.
pub fn creation_failure(workload: &Tree) -> Option<Problem> {
    let failure = condition(workload, "ReplicaFailure", "True").filter(|_| is_observed(workload))?;
    Some(Problem { object: Ref::of(workload), ..refusal(message(failure)) })
}

/// The same for the kinds that have no such condition. An event outlives the refusal, so Pods must be missing.
fn refusal_event(cluster: &Snapshot, workload: &Tree) -> Option<Problem> {
    let event = cluster.warnings_of(workload).into_iter().find(|event| event["reason"] == "FailedCreate")?;
    let is_due = match meta::kind(workload) {
        "StatefulSet" | "DaemonSet" => true,
        "Job" => condition(workload, "Failed", "True").is_none() && !meta::truth(workload, "spec.suspend"),
        _ => false,
    };
    let pods = i64::try_from(cluster.observed.pods_of(workload).len()).ok()?;
    (is_due && cluster.gap("Pod").is_none() && pods < desired(workload)).then(|| refusal(message(event)))
}

/// The condition keeps its first message, also when a repair uncovers another cause. Returns what the events say now,
/// by the UID of the workload.
fn latest_refusals(cluster: &Snapshot) -> BTreeMap<&str, Problem> {
    let refused = cluster.all("ReplicaSet").filter_map(|set| {
        let since = meta::time(condition(set, "ReplicaFailure", "True")?, "lastTransitionTime");
        let event = cluster.warnings_of(set).into_iter().find(|event| event["reason"] == "FailedCreate")?;
        let cause = message(event).split_once("Error creating: ").filter(|_| Some(event_time(event)) > since)?.1;
        Some((meta::uid(cluster.controller_of(set).unwrap_or(set)), refusal(cause)))
    });
    refused.collect()
}

fn refusal(cause: &str) -> Problem {
    Problem::error("PodsRefused", "Pods cannot be created")
        .cause(cause)
        .next(advice(cause, &REFUSAL_STEPS).unwrap_or("Change the template so that admission accepts it."))
        .view(View::Events)
}

fn failure(workload: &Tree) -> Option<Problem> {
    let is_outdated = meta::int(workload, "status.updatedReplicas").unwrap_or(0) < desired(workload);
    let problem = if let Some(failed) = condition(workload, "Failed", "True") {
        Problem::error("JobFailed", "The Job failed")
            .cause(message(failed))
            .next("Read the logs of its Pods, then create the Job again.")
            .view(View::Logs)
    } else if !is_observed(workload) {
        return None;
    } else if let Some(progress) = condition(workload, "Progressing", "False") {
        Problem::error("RolloutFailed", "The rollout failed")
            .cause(message(progress))
            .next("Correct the template, or undo the rollout.")
            .view(View::Events)
    } else if meta::truth(workload, "spec.paused") && is_outdated {
        Problem::warning("RolloutPaused", "The rollout is paused")
            .cause("Its current template is not rolled out while `spec.paused` is set.")
            .next("Resume it with `kubectl rollout resume`.")
            .view(View::Yaml)
    } else if meta::kind(workload) == "DaemonSet" && desired(workload) == 0 {
        Problem::warning("NoMatchingNodes", "The DaemonSet runs on no node")
            .cause("No node matches its `nodeSelector`, affinity and tolerations.")
            .next("Correct the template, or label a node to match.")
            .view(View::Yaml)
    } else {
        return None;
    };
    Some(problem)
}

/// The controller records a skipped run only in a Normal event. A single one is what `Forbid` is for.
fn skipped_runs(cluster: &Snapshot, cron: &Tree) -> Option<Problem> {
    if cron["spec"]["concurrencyPolicy"] != "Forbid" || meta::truth(cron, "spec.suspend") {
        return None;
    }
    let name = meta::text(meta::list(cron, "status.active").first()?, "name");
    let started = meta::creation_timestamp(cluster.get("Job", meta::namespace(cron), name)?)?;
    let schedule = Schedule::parse(meta::text(cron, "spec.schedule")).ok()?;
    let zone = Zone::named(meta::text(cron, "spec.timeZone"))?;
    (schedule.next(schedule.next(started, &zone)?, &zone)? < cluster.now).then(|| {
        Problem::warning("RunsSkipped", "Scheduled runs are skipped")
            .cause(format!("Job `{name}` has run since {}, and `concurrencyPolicy` is `Forbid`.", started.to_rfc3339()))
            .next("Delete the Job if it hangs, and set `activeDeadlineSeconds` in `jobTemplate`.")
            .view(View::Logs)
    })
}

fn is_observed(workload: &Tree) -> bool {
    workload["status"]["observedGeneration"] == workload["metadata"]["generation"]
}
