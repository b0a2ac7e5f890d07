//! Starting and stopping the pods of a job.

use super::policy::Failure;
use super::round::{FAILURES, IGNORED_FAILURES, Round, failures_before, ignored_before, length};
use super::verdict::Verdict;
use super::{BURST_MAX, INDEX, index_of};
use crate::controllers::workloads::pods::{self, Names};
use crate::io::Write;
use crate::plan::{Plan, without_finalizer};
use crate::views::{Phase, Pod, TRACKING_FINALIZER};
use dhow_api::{Tree, meta};
use dhow_types::{Backoff, Time};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Delay before a failed Pod is replaced, by the number of consecutive failures.
const BACKOFF: Backoff = Backoff::from_ms(10_000, 600_000);
/// The environment variable with a pod's completion index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// The longest prefix of a generated name.
const PREFIX_MAX: usize = 58;

/// Starts and stops pods. Gives the verdict, which can also be that all work is done.
pub(super) fn pods(round: &mut Round<'_>, verdict: Option<Verdict>, plan: &mut Plan) -> Option<Verdict> {
    if verdict.is_some() {
        round.active.iter().take(BURST_MAX).for_each(|pod| pods::remove(&round.job.object, pod, plan));
        return verdict;
    }
    let before = plan.writes.len();
    if !round.job.object.index.deleting {
        manage(round, plan);
    }
    let enough = round.job.completions.map_or(round.succeeded > 0, |completions| round.succeeded >= completions);
    let is_over = enough && round.active.is_empty() && plan.writes.len() == before;
    is_over.then(|| Verdict::success("CompletionsReached", "Reached expected number of succeeded pods"))
}

fn manage(round: &Round<'_>, plan: &mut Plan) {
    let job = round.job;
    let active = length(round.active.len());
    let wanted = match job.completions {
        _ if job.suspended => 0,
        None if round.succeeded > 0 => active,
        None => job.parallelism,
        Some(completions) => (completions - round.succeeded).clamp(0, job.parallelism.max(0)),
    };
    let surplus = surplus(round, usize::try_from(active - wanted).unwrap_or(0));
    if !surplus.is_empty() {
        surplus.into_iter().take(BURST_MAX).for_each(|pod| stop(round, pod, plan));
        return;
    }
    let ending = if job.replaces_ended_only { round.terminating } else { 0 };
    let missing = usize::try_from(wanted - ending - active).unwrap_or(0);
    if missing > 0 {
        start(round, missing.min(BURST_MAX), plan);
    }
}

/// The pods to stop: at least `count`, and all whose index is not one of the job's or is taken by another pod.
fn surplus<'a>(round: &Round<'a>, count: usize) -> Vec<&'a Arc<Pod>> {
    let now = round.ctx.now;
    // The first step of stopping a pod has been done for those.
    let (mut left, mut surplus): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) =
        round.active.iter().copied().partition(|pod| pod.is_tracked);
    if round.job.indexed {
        let mut by_index: BTreeMap<i64, Vec<&Arc<Pod>>> = BTreeMap::new();
        for pod in std::mem::take(&mut left) {
            match index_of(pod).filter(|index| *index < round.completions()) {
                Some(index) => by_index.entry(index).or_default().push(pod),
                None => surplus.push(pod),
            }
        }
        for same in by_index.into_values() {
            let twice = pods::least_needed(now, &same, same.len() - 1);
            left.extend(same.iter().filter(|pod| !twice.iter().any(|other| other.uid() == pod.uid())));
            surplus.extend(twice);
        }
    }
    let more = count.saturating_sub(surplus.len());
    surplus.extend(pods::least_needed(now, &left, more));
    surplus
}

/// Stops a pod that is not needed. First it is taken out of the count, since it has not failed; the next round deletes
/// it.
fn stop(round: &Round<'_>, pod: &Arc<Pod>, plan: &mut Plan) {
    if pod.is_tracked {
        plan.write(Write::Update { tree: without_finalizer(&pod.object, TRACKING_FINALIZER) });
    } else {
        pods::remove(&round.job.object, pod, plan);
    }
}

fn start(round: &Round<'_>, count: usize, plan: &mut Plan) {
    let job = round.job;
    let wait_ms = if round.failed_indexes.is_some() { 0 } else { backoff_left_ms(round) };
    if wait_ms > 0 {
        plan.again_in(wait_ms);
        return;
    }
    // After a refusal one pod tries the way for the others.
    let count = if round.ctx.history.failures > 0 { 1 } else { count };
    let mut template = meta::at(&round.tree, "spec.template").cloned().unwrap_or(Tree::Null);
    let mut finalizers = meta::list(&template, "metadata.finalizers").to_vec();
    finalizers.push(TRACKING_FINALIZER.into());
    meta::set(&mut template, "metadata.finalizers", finalizers);
    if !job.indexed {
        pods::create_many(round.ctx, &job.object, pods::from_template(&job.object, &template), count, plan);
        return;
    }
    name_index_in_environment(&mut template);
    let mut names = Names::new(round.ctx, &job.object);
    for index in free_indexes(round, count.min(crate::weight::pods_max(&template))) {
        let before = round.predecessor(index);
        let wait_ms = before
            .map_or(0, |pod| left_ms(failures_before(pod) + ignored_before(pod) + 1, pod.finished, round.ctx.now));
        if wait_ms > 0 {
            plan.again_in(wait_ms);
            continue;
        }
        let mut pod = pods::from_template(&job.object, &template);
        let prefix = prefix(job.name(), index);
        meta::set_name(&mut pod, &names.next(&prefix));
        meta::set(&mut pod, "metadata.generateName", prefix);
        meta::set_annotation(&mut pod, INDEX, &index.to_string());
        meta::set_label(&mut pod, INDEX, &index.to_string());
        meta::set(&mut pod, "spec.hostname", format!("{}-{index}", job.name()));
        if round.failed_indexes.is_some() {
            count_failures(round, before, &mut pod);
        }
        pods::create(&job.object, pod, plan);
    }
}

/// The lowest indexes that have neither ended nor have a pod.
fn free_indexes(round: &Round<'_>, count: usize) -> Vec<i64> {
    let busy = |pod: &&&Arc<Pod>| pod.active() || (round.job.replaces_ended_only && pod.terminating());
    let busy = round.pods.iter().filter(busy).filter_map(|pod| index_of(pod)).collect::<Vec<_>>();
    let mut taken = round.succeeded_indexes.with(busy);
    if let Some(failed) = &round.failed_indexes {
        taken = taken.and(failed);
    }
    taken.missing(round.completions(), count)
}

/// Hands the number of failures of an index on to its next pod.
fn count_failures(round: &Round<'_>, before: Option<&Arc<Pod>>, pod: &mut Tree) {
    let (mut failures, mut ignored) = before.map_or((0, 0), |pod| (failures_before(pod), ignored_before(pod)));
    if let Some(before) = before {
        match round.judge(before) {
            Failure::Ignored => ignored += 1,
            _ => failures += 1,
        }
    }
    meta::set_annotation(pod, FAILURES, &failures.to_string());
    if ignored > 0 {
        meta::set_annotation(pod, IGNORED_FAILURES, &ignored.to_string());
    }
}

/// Returns the prefix of the names of an index's pods.
fn prefix(job: &str, index: i64) -> String {
    let end = format!("-{index}-");
    let job: String = job.chars().take(PREFIX_MAX - end.len()).collect();
    format!("{job}{end}")
}

fn name_index_in_environment(template: &mut Tree) {
    for path in ["spec.initContainers", "spec.containers"] {
        let Some(containers) = meta::at_mut(template, path).and_then(Tree::as_array_mut) else { continue };
        for container in containers {
            let mut variables = meta::list(container, "env").to_vec();
            if variables.iter().any(|variable| meta::text(variable, "name") == INDEX_VARIABLE) {
                continue;
            }
            let field = format!("metadata.labels['{INDEX}']");
            variables.push(json!({"name": INDEX_VARIABLE, "valueFrom": {"fieldRef": {"apiVersion": "v1",
                "fieldPath": field}}}));
            meta::set(container, "env", variables);
        }
    }
}

/// Returns the delay of the next pod after failures in a row.
fn backoff_left_ms(round: &Round<'_>) -> u64 {
    let successes = round.pods.iter().filter(|pod| pod.phase == Phase::Succeeded);
    let last_success = successes.filter_map(|pod| pod.finished).max();
    let has_failed = |pod: &&&Arc<Pod>| pod.phase == Phase::Failed || (pod.is_tracked && round.has_failed(pod));
    let failures = round.pods.iter().filter(has_failed).filter_map(|pod| pod.finished);
    let failures: Vec<Time> = failures.filter(|at| last_success.is_none_or(|success| *at > success)).collect();
    left_ms(length(failures.len()), failures.into_iter().max(), round.ctx.now)
}

/// Returns the remaining delay after so many failures, the last of which was at `last`.
fn left_ms(failures: i64, last: Option<Time>, now: Time) -> u64 {
    let Some(last) = last.filter(|_| failures > 0) else { return 0 };
    let doublings = u32::try_from(failures - 1).unwrap_or(u32::MAX);
    (last + BACKOFF.delay_ms(doublings)).ms_since(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_in_a_row_double_the_wait() {
        let last = Time::from_secs(100);
        let now = Time::from_secs(104);
        for (failures, wait_s) in [(0, 0), (1, 6), (2, 16), (3, 36), (7, 596), (900, 596)] {
            assert_eq!(left_ms(failures, Some(last), now), wait_s * 1000, "{failures}");
        }
        assert_eq!(left_ms(1, Some(last), Time::from_secs(200)), 0);
        assert_eq!(prefix(&"x".repeat(63), 12).len(), PREFIX_MAX);
    }
}
