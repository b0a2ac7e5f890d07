//! The input of one reconcile of a Job.

use super::index_of;
use super::indexes::Indexes;
use super::policy::{self, Failure};
use crate::plan::Ctx;
use crate::views::{Job, Phase, Pod};
use dhow_api::{Tree, meta};
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How often the pods of an index have failed, and when the last of them did.
type Failures = (i64, Option<Time>);

/// A job with its pods, as one round sees them.
pub(super) struct Round<'a> {
    pub(super) ctx: &'a Ctx<'a>,
    pub(super) job: &'a Job,
    /// The job's object; its status is changed in place and written at the end.
    pub(super) tree: Tree,
    /// All pods of the job, also those that have been counted.
    pub(super) pods: Vec<&'a Arc<Pod>>,
    pub(super) active: Vec<&'a Arc<Pod>>,
    /// The number of pods that are being deleted and have not ended.
    pub(super) terminating: i64,
    /// UIDs that the stored status lists as not counted yet.
    pub(super) uncounted_successes: BTreeSet<String>,
    pub(super) uncounted_failures: BTreeSet<String>,
    /// Successes and failures, those included that the counters do not have yet.
    pub(super) succeeded: i64,
    pub(super) failed: i64,
    /// Indexes that the stored status has as succeeded.
    pub(super) told: Indexes,
    pub(super) succeeded_indexes: Indexes,
    /// `None` unless failures are limited by index.
    pub(super) failed_indexes: Option<Indexes>,
    /// Of each index that goes on and has no pod, the failed one that stays until its successor exists, which takes the
    /// count of failures from it.
    predecessors: BTreeMap<i64, &'a Arc<Pod>>,
}

impl<'a> Round<'a> {
    pub(super) fn new(ctx: &'a Ctx<'a>, job: &'a Job, pods: Vec<&'a Arc<Pod>>) -> Self {
        let tree = job.object.tree();
        let uids = |path: &str| -> BTreeSet<String> { meta::strings(&tree, path).map(str::to_owned).collect() };
        let uncounted_successes = uids("status.uncountedTerminatedPods.succeeded");
        let uncounted_failures = uids("status.uncountedTerminatedPods.failed");
        let told = Indexes::parse(meta::text(&tree, "status.completedIndexes"), job.completions.unwrap_or(0));
        let mut round = Self {
            ctx,
            job,
            active: pods.iter().copied().filter(|pod| pod.active()).collect(),
            terminating: pods.iter().map(|pod| i64::from(pod.terminating())).sum(),
            pods,
            uncounted_successes,
            uncounted_failures,
            succeeded: 0,
            failed: 0,
            succeeded_indexes: told.clone(),
            told,
            failed_indexes: None,
            predecessors: BTreeMap::new(),
            tree,
        };
        round.count();
        round
    }

    fn count(&mut self) {
        let number = |path: &str| meta::int(&self.tree, path).unwrap_or(0);
        let new = |uncounted: &BTreeSet<String>, test: &dyn Fn(&Pod) -> bool| {
            let fresh = |pod: &&&Arc<Pod>| self.is_countable(pod) && !uncounted.contains(pod.uid()) && test(pod);
            length(self.pods.iter().filter(fresh).count())
        };
        let succeeded = number("status.succeeded")
            + length(self.uncounted_successes.len())
            + new(&self.uncounted_successes, &|pod| pod.phase == Phase::Succeeded);
        let failed = number("status.failed")
            + length(self.uncounted_failures.len())
            + new(&self.uncounted_failures, &|pod| self.has_failed(pod) && self.judge(pod) != Failure::Ignored);
        (self.succeeded, self.failed) = (succeeded, failed);
        if !self.job.indexed {
            return;
        }
        let done = self.pods.iter().filter(|pod| self.is_countable(pod) && pod.phase == Phase::Succeeded);
        self.succeeded_indexes = self.told.with(done.filter_map(|pod| index_of(pod)).collect::<Vec<_>>());
        self.succeeded = self.succeeded_indexes.len();
        if let Some(limit) = self.job.backoff_limit_per_index {
            let before = Indexes::parse(meta::text(&self.tree, "status.failedIndexes"), self.completions());
            let lost = self.pods.iter().filter(|pod| self.is_countable(pod) && self.fails_index(pod, limit));
            let failed = before.with(lost.filter_map(|pod| index_of(pod)).collect::<Vec<_>>());
            self.predecessors = self.find_predecessors(&failed);
            self.failed_indexes = Some(failed);
        }
    }

    fn find_predecessors(&self, failed: &Indexes) -> BTreeMap<i64, &'a Arc<Pod>> {
        let busy: BTreeSet<i64> = self.active.iter().filter_map(|pod| index_of(pod)).collect();
        let goes_on = |index: &i64| !busy.contains(index) && !self.succeeded_indexes.has(*index) && !failed.has(*index);
        let mut found: BTreeMap<i64, (Failures, &'a Arc<Pod>)> = BTreeMap::new();
        for pod in self.pods.iter().copied().filter(|pod| pod.is_tracked && self.has_failed(pod)) {
            let Some(index) = index_of(pod).filter(goes_on) else { continue };
            let rank = (failures_before(pod) + ignored_before(pod), pod.finished);
            if found.get(&index).is_none_or(|(highest, _)| *highest <= rank) {
                found.insert(index, (rank, pod));
            }
        }
        found.into_iter().map(|(index, (_, pod))| (index, pod)).collect()
    }

    /// Returns the number of indexes.
    pub(super) fn completions(&self) -> i64 {
        self.job.completions.unwrap_or(0)
    }

    /// Whether a pod is to be counted when it ends: it has not been, and its index is one of the job's.
    pub(super) fn is_countable(&self, pod: &Pod) -> bool {
        pod.is_tracked && (!self.job.indexed || index_of(pod).is_some_and(|index| index < self.completions()))
    }

    /// Whether a pod counts as failed. One that is being deleted does so from the start, unless it is replaced only
    /// when it has ended.
    pub(super) fn has_failed(&self, pod: &Pod) -> bool {
        pod.phase == Phase::Failed || (!self.job.replaces_ended_only && pod.deleting() && pod.phase != Phase::Succeeded)
    }

    /// Judges the failure of a pod by the job's policy.
    pub(super) fn judge(&self, pod: &Pod) -> Failure {
        match meta::at(&self.tree, "spec.podFailurePolicy") {
            Some(_) => policy::failure(&self.tree, &pod.object.tree()),
            None => Failure::Counts,
        }
    }

    fn fails_index(&self, pod: &Pod, limit: i64) -> bool {
        self.has_failed(pod)
            && match self.judge(pod) {
                Failure::FailsIndex => true,
                Failure::Ignored => false,
                Failure::Counts | Failure::FailsJob(_) => failures_before(pod) >= limit,
            }
    }

    /// The failed pod that the next one of an index follows.
    pub(super) fn predecessor(&self, index: i64) -> Option<&'a Arc<Pod>> {
        self.predecessors.get(&index).copied()
    }
}

/// Returns the number of pods of this index that had failed before.
pub(super) fn failures_before(pod: &Pod) -> i64 {
    annotated(pod, FAILURES)
}

/// Returns the number of earlier failures that the failure policy ignores.
pub(super) fn ignored_before(pod: &Pod) -> i64 {
    annotated(pod, IGNORED_FAILURES)
}

/// The annotation with the number of failures of an index.
pub(super) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// The annotation with the number of ignored failures of an index.
pub(super) const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

fn annotated(pod: &Pod, annotation: &str) -> i64 {
    meta::annotation(&pod.object.metadata(), annotation).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// A length as the status writes it.
pub(super) fn length(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}
