//! Counts the finished Pods of a Job and writes its status.

use super::index_of;
use super::policy::Failure;
use super::round::{Round, length};
use super::verdict::Verdict;
use crate::conditions::{condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Plan, Planned, without_finalizer};
use crate::views::{Phase, Pod, TRACKING_FINALIZER};
use dhow_api::{Tree, meta};
use dhow_types::ColdSort as _;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// UIDs that the status lists at a time: 500 take about 20 KB.
const UNCOUNTED_MAX: usize = 500;
/// Between two status writes in which only the numbers of running pods change.
const STATUS_INTERVAL_MS: u64 = 200;

/// The next step for a pod that has ended.
enum Step {
    /// The stored status accounts for it, or it does not count: its finalizer can go.
    Release,
    /// The status has to list it first.
    ListSuccess,
    ListFailure,
    /// The status has to have its index first.
    TellIndex,
}

/// The pods on their way into the counters.
#[derive(Default)]
struct Ledger<'a> {
    successes: Vec<String>,
    failures: Vec<String>,
    release: Vec<&'a Arc<Pod>>,
    /// Indexes that this round tells.
    indexes: usize,
    /// Others have to wait for the next round.
    is_full: bool,
}

/// Brings the status up to date and takes the finalizers off pods that it accounts for.
pub(super) fn status(round: &mut Round<'_>, verdict: Option<&Verdict>, plan: &mut Plan) {
    let old = round.tree.clone();
    let tracked: BTreeSet<&str> = round.pods.iter().filter(|pod| pod.is_tracked).map(|pod| pod.uid()).collect();
    let (successes, counted_successes) = split(&round.uncounted_successes, &tracked);
    let (failures, counted_failures) = split(&round.uncounted_failures, &tracked);
    let ledger = enter(round, verdict, Ledger { successes, failures, ..Ledger::default() });
    write_counts(round, &ledger, (counted_successes, counted_failures));
    write_pods(round);
    let mut notes = write_suspension(round, verdict);
    let is_done = ledger.successes.is_empty()
        && ledger.failures.is_empty()
        && ledger.release.is_empty()
        && ledger.indexes == 0
        && !ledger.is_full
        && round.terminating == 0
        && round.active.is_empty();
    if let Some(verdict) = verdict {
        notes.extend(write_verdict(round, verdict, is_done));
    }
    for pod in ledger.release {
        plan.write(Write::Update { tree: without_finalizer(&pod.object, TRACKING_FINALIZER) });
    }
    if round.tree == old {
        return;
    }
    if only_running_changed(&old, &round.tree) && plan.defers(round.ctx, STATUS_INTERVAL_MS) {
        return;
    }
    let write = Write::UpdateStatus { tree: std::mem::take(&mut round.tree) };
    plan.writes.push(Planned { write, done: notes.pop(), refused: None });
}

/// The listed UIDs whose pods still have their finalizer, and how many have not: those can be counted.
fn split(listed: &BTreeSet<String>, tracked: &BTreeSet<&str>) -> (Vec<String>, i64) {
    let (waiting, done): (Vec<String>, Vec<String>) =
        listed.iter().cloned().partition(|uid| tracked.contains(uid.as_str()));
    (waiting, length(done.len()))
}

fn enter<'a>(round: &Round<'a>, verdict: Option<&Verdict>, mut ledger: Ledger<'a>) -> Ledger<'a> {
    let mut pods: Vec<&Arc<Pod>> = round.pods.iter().copied().filter(|pod| pod.is_tracked).collect();
    if round.job.indexed {
        pods.cold_sort_by_key(|pod| index_of(pod));
    }
    for pod in pods {
        if ledger.successes.len() + ledger.failures.len() + ledger.indexes >= UNCOUNTED_MAX {
            ledger.is_full = true;
            break;
        }
        match step(round, verdict, pod) {
            None => {}
            Some(Step::Release) => ledger.release.push(pod),
            Some(Step::ListSuccess) => ledger.successes.push(pod.uid().to_owned()),
            Some(Step::ListFailure) => ledger.failures.push(pod.uid().to_owned()),
            Some(Step::TellIndex) => ledger.indexes += 1,
        }
    }
    ledger
}

/// Returns the next step for a tracked pod; `None` while it runs, or is kept for its successor.
fn step(round: &Round<'_>, verdict: Option<&Verdict>, pod: &Arc<Pod>) -> Option<Step> {
    let job_goes = round.job.object.index.deleting;
    let index = index_of(pod).filter(|index| *index < round.completions());
    if pod.phase == Phase::Succeeded && !round.uncounted_failures.contains(pod.uid()) {
        return Some(match (round.job.indexed, index) {
            (true, Some(index)) if !round.told.has(index) => Step::TellIndex,
            (false, _) if !round.uncounted_successes.contains(pod.uid()) => Step::ListSuccess,
            _ => Step::Release,
        });
    }
    let failed = round.has_failed(pod);
    let is_kept = || index.and_then(|index| round.predecessor(index)).is_some_and(|kept| kept.uid() == pod.uid());
    let ends_with_job = job_goes || (verdict.is_some() && !pod.active());
    if !ends_with_job && (!failed || is_kept()) {
        return None;
    }
    // Once a job has failed, all that has not succeeded has failed.
    let counts = (failed || verdict.is_some_and(|verdict| !verdict.succeeded && !pod.active()))
        && !round.uncounted_failures.contains(pod.uid())
        && (!round.job.indexed || index.is_some())
        && round.judge(pod) != Failure::Ignored;
    Some(if counts { Step::ListFailure } else { Step::Release })
}

fn write_counts(round: &mut Round<'_>, ledger: &Ledger<'_>, (successes, failures): (i64, i64)) {
    let tree = &mut round.tree;
    let mut add = |path: &str, more: i64| {
        if more > 0 {
            let before = meta::int(tree, path).unwrap_or(0);
            meta::set(tree, path, before + more);
        }
    };
    add("status.failed", failures);
    if round.job.indexed {
        if round.succeeded_indexes.len() > 0 {
            meta::set(tree, "status.succeeded", round.succeeded_indexes.len());
            meta::set(tree, "status.completedIndexes", round.succeeded_indexes.to_string());
        }
        if let Some(failed) = &round.failed_indexes {
            meta::set(tree, "status.failedIndexes", failed.to_string());
        }
    } else {
        add("status.succeeded", successes);
    }
    let mut uncounted = json!({});
    for (field, uids) in [("succeeded", &ledger.successes), ("failed", &ledger.failures)] {
        if !uids.is_empty() {
            uncounted[field] = json!(uids);
        }
    }
    meta::set(tree, "status.uncountedTerminatedPods", uncounted);
}

fn write_pods(round: &mut Round<'_>) {
    let ready = length(round.active.iter().filter(|pod| pod.ready()).count());
    let active = length(round.active.len());
    let tree = &mut round.tree;
    meta::set_or_remove(tree, "status.active", (active != 0).then_some(active));
    meta::set(tree, "status.ready", ready);
    meta::set(tree, "status.terminating", round.terminating);
    if round.job.started.is_none() && !round.job.suspended {
        meta::set(tree, "status.startTime", round.ctx.now.to_rfc3339());
    }
}

/// Tells whether the job is suspended. Its deadline counts from the last time that it was resumed.
fn write_suspension(round: &mut Round<'_>, verdict: Option<&Verdict>) -> Vec<Note> {
    let job = round.job;
    let now = round.ctx.now.to_rfc3339();
    let was = condition(&round.tree, "Suspended").map(|found| meta::text(found, "status") == "True");
    if verdict.is_some() || job.object.index.deleting || was.unwrap_or(false) == job.suspended {
        return Vec::new();
    }
    let (status, reason, message) =
        if job.suspended { ("True", "JobSuspended", "Job suspended") } else { ("False", "JobResumed", "Job resumed") };
    set_condition(&mut round.tree, tell("Suspended", status, reason, message, &now));
    if job.suspended {
        meta::remove(&mut round.tree, "status.startTime");
        return vec![Note::normal(&job.object, "Suspended", message)];
    }
    meta::set(&mut round.tree, "status.startTime", now);
    vec![Note::normal(&job.object, "Resumed", message)]
}

/// Announces how the job ends, and ends it once all pods are counted and gone.
fn write_verdict(round: &mut Round<'_>, verdict: &Verdict, is_done: bool) -> Option<Note> {
    let job = round.job;
    let now = round.ctx.now.to_rfc3339();
    let (announced, last) = verdict.conditions();
    if condition(&round.tree, announced).is_none() {
        set_condition(&mut round.tree, tell(announced, "True", verdict.reason, &verdict.message, &now));
    }
    if !is_done {
        return None;
    }
    set_condition(&mut round.tree, tell(last, "True", verdict.reason, &verdict.message, &now));
    if !verdict.succeeded {
        return Some(Note::warning(&job.object, verdict.reason, verdict.message.as_str()));
    }
    meta::set(&mut round.tree, "status.completionTime", now);
    Some(Note::normal(&job.object, "Completed", "Job completed"))
}

fn tell(kind: &str, status: &str, reason: &str, message: &str, now: &str) -> Tree {
    json!({"type": kind, "status": status, "reason": reason, "message": message, "lastProbeTime": now,
        "lastTransitionTime": now})
}

/// Whether nothing but the numbers of running pods has changed.
fn only_running_changed(old: &Tree, new: &Tree) -> bool {
    let rest = |tree: &Tree| {
        let mut status = meta::at(tree, "status").cloned().unwrap_or(Tree::Null);
        for field in ["active", "ready", "terminating"] {
            meta::remove(&mut status, field);
        }
        status
    };
    rest(old) == rest(new)
}
