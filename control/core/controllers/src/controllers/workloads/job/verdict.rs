//! Decides whether a Job has finished, and why.

use super::policy::{self, Failure};
use super::round::Round;
use crate::conditions::condition;
use crate::plan::Plan;
use dhow_api::{Tree, meta};

/// The result of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) succeeded: bool,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// The reasons that a job's conditions have.
const REASONS: [&str; 7] = [
    "BackoffLimitExceeded",
    "DeadlineExceeded",
    "MaxFailedIndexesExceeded",
    "FailedIndexes",
    "PodFailurePolicy",
    "SuccessPolicy",
    "CompletionsReached",
];

impl Verdict {
    pub(super) fn success(reason: &'static str, message: impl Into<String>) -> Self {
        Self { succeeded: true, reason, message: message.into() }
    }

    fn failure(reason: &'static str, message: impl Into<String>) -> Self {
        Self { succeeded: false, reason, message: message.into() }
    }

    /// The type of the condition that announces it, and of the one that ends the job.
    pub(super) fn conditions(&self) -> (&'static str, &'static str) {
        if self.succeeded { ("SuccessCriteriaMet", "Complete") } else { ("FailureTarget", "Failed") }
    }
}

/// The verdict on a job by its failures, its deadline and its success policy. Asks for another look at the deadline.
pub(super) fn of(round: &Round<'_>, plan: &mut Plan) -> Option<Verdict> {
    announced(&round.tree)
        .or_else(|| by_failure_policy(round))
        .or_else(|| by_limits(round, plan))
        .or_else(|| by_indexes(round))
}

/// The verdict of an earlier round: it stands.
fn announced(job: &Tree) -> Option<Verdict> {
    ["SuccessCriteriaMet", "FailureTarget"].into_iter().find_map(|kind| {
        let found = condition(job, kind).filter(|found| meta::text(found, "status") == "True")?;
        let told = meta::text(found, "reason");
        let reason = REASONS.into_iter().find(|reason| *reason == told).unwrap_or("JobFinished");
        Some(Verdict {
            succeeded: kind == "SuccessCriteriaMet",
            reason,
            message: meta::text(found, "message").to_owned(),
        })
    })
}

fn by_failure_policy(round: &Round<'_>) -> Option<Verdict> {
    meta::at(&round.tree, "spec.podFailurePolicy")?;
    let failed = round.pods.iter().filter(|pod| round.has_failed(pod));
    let why = failed.map(|pod| round.judge(pod)).find_map(|failure| match failure {
        Failure::FailsJob(why) => Some(why),
        _ => None,
    })?;
    Some(Verdict::failure("PodFailurePolicy", why))
}

fn by_limits(round: &Round<'_>, plan: &mut Plan) -> Option<Verdict> {
    let job = round.job;
    if round.failed > job.backoff_limit || has_restarted_too_often(round) {
        return Some(Verdict::failure("BackoffLimitExceeded", "Job has reached the specified backoff limit"));
    }
    let deadline_s = job.deadline_s.filter(|_| !job.suspended)?;
    let started = job.started?;
    let left_ms = (started + deadline_s.saturating_mul(1000)).ms_since(round.ctx.now);
    if left_ms == 0 {
        return Some(Verdict::failure("DeadlineExceeded", "Job was active longer than specified deadline"));
    }
    plan.again_in(left_ms);
    None
}

/// Containers that are restarted in place count towards the limit, too.
fn has_restarted_too_often(round: &Round<'_>) -> bool {
    if meta::text(&round.tree, "spec.template.spec.restartPolicy") != "OnFailure" {
        return false;
    }
    let restarts = |pod: &dhow_state::Object| {
        let status = pod.part("status");
        let of = |field: &str| -> i64 {
            meta::list(&status, field).iter().filter_map(|container| meta::int(container, "restartCount")).sum()
        };
        of("containerStatuses") + of("initContainerStatuses")
    };
    let running = round.pods.iter().filter(|pod| !pod.phase.is_terminal() && pod.restarts > 0);
    let sum: i64 = running.map(|pod| restarts(&pod.object)).sum();
    sum > 0 && sum >= round.job.backoff_limit
}

fn by_indexes(round: &Round<'_>) -> Option<Verdict> {
    if !round.job.indexed {
        return None;
    }
    let succeeded = &round.succeeded_indexes;
    let completions = round.completions();
    if let Some(failed) = round.failed_indexes.as_ref().map(super::indexes::Indexes::len) {
        if round.job.max_failed_indexes.is_some_and(|max| failed > max) {
            let words = "Job has exceeded the specified maximal number of failed indexes";
            return Some(Verdict::failure("MaxFailedIndexesExceeded", words));
        }
        if failed > 0 && failed + succeeded.len() >= completions {
            return Some(Verdict::failure("FailedIndexes", "Job has failed indexes"));
        }
    }
    let why = policy::success(&round.tree, completions, succeeded)?;
    Some(Verdict::success("SuccessPolicy", why))
}
