//! The problems that a workload has apart from those of its Pods.

use crate::findings::Findings;
use crate::kinds::WORKLOADS;
use crate::report::{Problem, Ref, Severity, View};
use crate::snapshot::{Snapshot, condition, event_time, message};
use crate::text::quoted;
use dhow_api::cron::{Schedule, Zone};
use dhow_api::{Tree, meta};
use dhow_health::phrase::Phrase;
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};

/// A rollout is named if a problem began within this time after it.
const AFTER_ROLLOUT_MS: u64 = 30 * 60_000;

/// A Job is named after its minute, so a CronJob with a more frequent schedule may create only one in this time.
const JOB_GAP_MS: u64 = 60_000;

/// A condition keeps only the message of a refusal. These lower-case keywords are from Kubernetes' wording, except the first.
const REFUSAL_STEPS: [(&str, &str); 10] = [
    (
        "the store has no room",
        "Delete objects that are not needed, give the control nodes more memory, or raise their `--store-limit`.",
    ),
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
    let past = past_jobs(cluster);
    let mut latest = latest_refusals(cluster);
    let mut readiness = Vec::new();
    let failed_jobs =
        cluster.all("Job").filter(|job| condition(job, "Failed", "True").is_some() && !past.contains(meta::uid(job)));
    let with_failed_job: BTreeSet<&str> =
        failed_jobs.filter_map(|job| cluster.controller_of(job)).map(meta::uid).collect();
    let revisions = current_revisions(cluster);
    for workload in all(cluster).filter(|workload| !past.contains(meta::uid(workload))) {
        if !matches!(meta::kind(workload), "Job" | "CronJob") && desired(workload) > 0 {
            readiness.push(is_ready(workload));
        }
        let object = Ref::of(workload);
        let refused = creation_failure(workload).map(|first| latest.remove(meta::uid(workload)).unwrap_or(first));
        if let Some(problem) = refused.or_else(|| refusal_event(cluster, workload)) {
            found.add(workload, problem);
        }
        let own = failure(cluster, workload).or_else(|| skipped_runs(cluster, workload));
        let own =
            own.or_else(|| lost_runs(cluster, workload).filter(|_| !with_failed_job.contains(meta::uid(workload))));
        match (own, found.explaining(&object).filter(|cause| !cause.is_note())) {
            (Some(effect), Some(cause)) => {
                cause.severity = cause.severity.min(effect.severity);
                cause.note(&format!("{}: {}", effect.title, effect.cause));
            }
            (Some(problem), None) => found.add(workload, problem),
            (None, _) => {}
        }
        let is_down = matches!(meta::kind(workload), "Deployment" | "StatefulSet" | "DaemonSet")
            && desired(workload) > 0
            && ready(workload) == 0;
        for problem in found.of(&object) {
            problem.affects.extend(cluster.controller_of(workload).map(Ref::of));
            if is_down
                && !problem.is_note()
                && !problem.pods.is_empty()
                && !matches!(problem.code, "SchedulingGated" | "DeletionStuck" | "NodeDown")
            {
                problem.severity = Severity::Error;
            }
            let rollout = revisions.get(meta::uid(workload)).and_then(|set| preceding_rollout(workload, set, problem));
            rollout.inspect(|text| problem.note(text));
        }
    }
    found.totals.workloads = readiness.into_iter().collect();
    for app in cluster.all("SpinApp") {
        if let Some(refusal) = condition(app, "Accepted", "False") {
            let problem = Problem::error("NotAccepted", "The SpinApp is not accepted").stated_in(refusal);
            found.add(app, problem.next("Correct its spec.").view(View::Yaml));
        }
    }
}

/// Returns the ReplicaSet of the current template, by the UID of its Deployment.
fn current_revisions(cluster: &Snapshot) -> BTreeMap<&str, &Tree> {
    let owned = cluster.all("ReplicaSet").filter_map(|set| Some((cluster.controller_of(set)?, set)));
    owned.filter(|(owner, set)| revision(owner) == revision(set)).map(|(owner, set)| (meta::uid(owner), set)).collect()
}

fn revision(object: &Tree) -> Option<&str> {
    meta::annotation(object, "deployment.kubernetes.io/revision")
}

fn preceding_rollout(deployment: &Tree, set: &Tree, problem: &Problem) -> Option<String> {
    let revision = revision(set).filter(|it| *it != "1")?;
    let begun = meta::creation_timestamp(set)?;
    problem.since.filter(|since| *since >= begun && since.ms_since(begun) < AFTER_ROLLOUT_MS)?;
    let [namespace, name] = [meta::namespace(deployment), meta::name(deployment)].map(quoted);
    Some(format!(
        "It began after the rollout of revision {revision} at {}. `dhow rollout undo -n {namespace} deployment/{name}` goes back.",
        begun.to_rfc3339()
    ))
}

/// Returns all workloads but the ReplicaSets of Deployments.
pub(super) fn all(cluster: &Snapshot) -> impl Iterator<Item = &Tree> {
    WORKLOADS.into_iter().flat_map(|kind| cluster.all(kind)).filter(|workload| !is_revision(cluster, workload))
}

fn is_revision(cluster: &Snapshot, workload: &Tree) -> bool {
    meta::kind(workload) == "ReplicaSet" && cluster.controller_of(workload).is_some()
}

/// Returns the UIDs of the Jobs that have succeeded, or have failed before their CronJob's last finished run.
pub(super) fn past_jobs(cluster: &Snapshot) -> BTreeSet<&str> {
    let has = |job: &Tree, outcome: &str| condition(job, outcome, "True").is_some();
    let mut latest = BTreeMap::new();
    for (job, owner) in cluster.all("Job").filter_map(|job| Some((job, cluster.controller_of(job)?))) {
        let time = latest.entry(meta::uid(owner)).or_insert_with(|| meta::time(owner, "status.lastSuccessfulTime"));
        *time = meta::creation_timestamp(job).filter(|_| has(job, "Complete") || has(job, "Failed")).max(*time);
    }
    let is_past = |job: &&Tree| {
        let latest = cluster.controller_of(job).and_then(|owner| *latest.get(meta::uid(owner))?);
        has(job, "Complete") || (has(job, "Failed") && meta::creation_timestamp(job) < latest)
    };
    cluster.all("Job").filter(is_past).map(meta::uid).collect()
}

pub(super) fn template(workload: &Tree) -> &Tree {
    meta::at(workload, "spec.jobTemplate.spec.template").unwrap_or(&workload["spec"]["template"])
}

pub(super) fn desired(workload: &Tree) -> i64 {
    meta::int(workload, "spec.replicas").or(meta::int(workload, "status.desiredNumberScheduled")).unwrap_or(1)
}

pub(super) fn ready(workload: &Tree) -> i64 {
    meta::int(workload, "status.readyReplicas").or(meta::int(workload, "status.numberReady")).unwrap_or(0)
}

pub(super) fn is_ready(workload: &Tree) -> bool {
    ready(workload) >= desired(workload)
}

/// Explains why the current generation of a workload cannot create its Pods, from its conditions.
pub fn creation_failure(workload: &Tree) -> Option<Problem> {
    let failure = condition(workload, "ReplicaFailure", "True").filter(|_| is_observed(workload))?;
    Some(Problem {
        object: Ref::of(workload),
        ..refusal(message(failure)).since(meta::time(failure, "lastTransitionTime"))
    })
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
        let cause = Phrase::PodRefused.after(message(event)).filter(|_| Some(event_time(event)) > since)?;
        Some((meta::uid(cluster.controller_of(set).unwrap_or(set)), refusal(cause)))
    });
    refused.collect()
}

pub(super) fn refusal(cause: &str) -> Problem {
    Problem::error("PodsRefused", "Pods cannot be created").cause(cause).next(refusal_step(cause)).view(View::Events)
}

fn refusal_step(message: &str) -> &'static str {
    let message = message.to_lowercase();
    let row = REFUSAL_STEPS.iter().find(|(keyword, _)| message.contains(keyword));
    row.map_or("Change the template so that admission accepts it.", |(_, step)| step)
}

fn failure(cluster: &Snapshot, workload: &Tree) -> Option<Problem> {
    let is_outdated = meta::int(workload, "status.updatedReplicas").unwrap_or(0) < desired(workload);
    let problem = if let Some(failed) = condition(workload, "Failed", "True") {
        Problem::error("JobFailed", "The Job failed")
            .stated_in(failed)
            .next("Read the logs of its Pods, and correct the cause. Unless a CronJob runs it, create the Job again.")
            .view(View::Logs)
    } else if !is_observed(workload) {
        return None;
    } else if let Some(progress) = condition(workload, "Progressing", "False") {
        Problem::error("RolloutFailed", "The rollout failed")
            .stated_in(progress)
            .next("Correct the template, or undo the rollout.")
            .view(View::Events)
    } else if meta::truth(workload, "spec.paused") && is_outdated {
        Problem::warning("RolloutPaused", "The rollout is paused")
            .cause("Its current template is not rolled out while `spec.paused` is set.")
            .next("Resume it with `kubectl rollout resume`.")
            .view(View::Yaml)
    } else if meta::kind(workload) == "DaemonSet" && desired(workload) == 0 && !awaits_node(cluster, workload) {
        Problem::warning("NoMatchingNodes", "The DaemonSet runs on no node")
            .cause("No node matches its `nodeSelector`, affinity and tolerations.")
            .next("Correct the template, or label a node to match.")
            .view(View::Yaml)
    } else {
        return None;
    };
    Some(problem)
}

/// A node that is down is no place for a DaemonSet's Pod, and has a problem of its own.
fn awaits_node(cluster: &Snapshot, set: &Tree) -> bool {
    let selects = |node: &Tree| {
        meta::texts(template(set), "spec.nodeSelector").all(|(key, value)| meta::label(node, key) == Some(value))
    };
    !cluster.observed.pods_of(set).is_empty()
        || cluster.all("Node").any(|node| !super::nodes::is_ready(node) && selects(node))
}

/// The controller records a skipped run only in a Normal event. A single one is what `Forbid` is for.
fn skipped_runs(cluster: &Snapshot, cron: &Tree) -> Option<Problem> {
    let (kind, name, started, why) = if let Some((pod, started)) = run_on_node(cluster, cron) {
        // An offline node cannot report the end of a run.
        cluster.get("Node", "", meta::text(&pod, "spec.nodeName")).is_none_or(super::nodes::is_ready).then_some(())?;
        ("Pod", meta::name(&pod).to_owned(), started, "runs on a node never overlap")
    } else if cron["spec"]["concurrencyPolicy"] == "Forbid" && !meta::truth(cron, "spec.suspend") {
        let name = meta::text(meta::list(cron, "status.active").first()?, "name");
        let started = meta::creation_timestamp(cluster.get("Job", meta::namespace(cron), name)?)?;
        ("Job", name.to_owned(), started, "`concurrencyPolicy` is `Forbid`")
    } else {
        return None;
    };
    let schedule = Schedule::parse(meta::text(cron, "spec.schedule")).ok()?;
    let zone = Zone::named(meta::text(cron, "spec.timeZone"))?;
    (schedule.next(schedule.next(started, &zone)?, &zone)? < cluster.now).then(|| {
        Problem::warning("RunsSkipped", "Scheduled runs are skipped")
            .cause(format!("{kind} `{name}` has run since {}, and {why}.", started.to_rfc3339()))
            .next(format!("Delete the {kind} if it hangs, and set `activeDeadlineSeconds` in `jobTemplate`."))
            .view(View::Logs)
    })
}

/// Judges a CronJob whose failed Jobs are gone: replaced, or deleted by its history limit or their time to live.
fn lost_runs(cluster: &Snapshot, cron: &Tree) -> Option<Problem> {
    let scheduled = meta::time(cron, "status.lastScheduleTime").filter(|_| !meta::truth(cron, "spec.suspend"))?;
    let success = meta::time(cron, "status.lastSuccessfulTime");
    let schedule = Schedule::parse(meta::text(cron, "spec.schedule")).ok()?;
    let zone = Zone::named(meta::text(cron, "spec.timeZone"))?;
    let first = schedule.next(success.or(meta::creation_timestamp(cron))?, &zone)?;
    let job = |active: &Tree| cluster.get("Job", meta::namespace(cron), meta::text(active, "name"));
    let active = meta::list(cron, "status.active");
    // After an edit, such as a suspension, the earlier runs may never have been started.
    let were_started = cron["metadata"]["generation"] == 1 || cron["spec"]["concurrencyPolicy"] == "Replace";
    let has_lost_earlier = were_started && schedule.next(first, &zone)?.max(first + JOB_GAP_MS) < scheduled;
    let has_failed = if active.is_empty() {
        let is_overdue = has_lost_earlier || cluster.now.ms_since(scheduled) >= super::GRACE_MS;
        success < Some(scheduled) && is_overdue && run_on_node(cluster, cron).is_none()
    } else {
        let is_latest = |active| job(active).is_some_and(|job| meta::creation_timestamp(job) >= Some(scheduled));
        has_lost_earlier && active.iter().all(is_latest)
    };
    (has_failed && cluster.gap("Job").is_none()).then(|| {
        let last = success.map_or_else(|| "No run has succeeded".to_owned(), |at| format!("The last success was at {}", at.to_rfc3339()));
        Problem::error("JobFailed", "Its runs do not succeed")
            .cause(format!("{last}. The Jobs that failed or were replaced are gone."))
            .since(Some(first))
            .next("Search the logs of its Pods with `dhow logs --search`. With `Replace`, a run must end before the next.")
            .view(View::Events)
    })
}

/// A CronJob that runs offline has a Pod instead of active Jobs. Returns it and the start of its current run, unless
/// the run before has failed.
fn run_on_node(cluster: &Snapshot, cron: &Tree) -> Option<(Tree, Time)> {
    (meta::kind(cron) == "CronJob").then_some(())?;
    let pod = cluster.observed.pods_of(cron).first()?.object().tree();
    let container = &pod["status"]["containerStatuses"][0];
    let started = meta::time(container, "state.running.startedAt")?;
    (meta::int(container, "lastState.terminated.exitCode").unwrap_or(0) == 0).then_some((pod, started))
}

fn is_observed(workload: &Tree) -> bool {
    workload["status"]["observedGeneration"] == workload["metadata"]["generation"]
}
