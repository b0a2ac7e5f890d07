//! Autoscalers that cannot scale, and disruption budgets that block every drain.

use super::workloads;
use crate::findings::Findings;
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Snapshot, condition, message};
use crate::text::count;
use dhow_api::{Tree, meta};
use dhow_health::phrase::Phrase;

/// New Pods have no metrics for a few of the autoscaler's rounds.
const METRICS_GRACE_MS: u64 = 60_000;

const CHECK_METRICS: &str =
    "Check its metrics, and that its Pods are ready. Only agents from 0.6 on measure a server on its own sockets.";

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for scaler in cluster.all("HorizontalPodAutoscaler") {
        if let Some(problem) = autoscaler(cluster, scaler).filter(|_| !fold_into_target(cluster, found, scaler)) {
            found.add(scaler, problem.view(View::Events));
        }
    }
    for budget in cluster.all("PodDisruptionBudget") {
        let [pods, needed] =
            ["expectedPods", "desiredHealthy"].map(|field| budget["status"][field].as_i64().unwrap_or(0));
        if pods > 0 && needed >= pods {
            let problem = Problem::warning("BudgetBlocksDrain", "The budget allows no eviction")
                .cause(format!("It requires {needed} of {} to be ready, so no drain can finish.", count(pods, "Pod")))
                .next("Add a replica, or set `maxUnavailable: 1`.");
            found.add(budget, problem.view(View::Yaml));
        }
    }
}

/// Lists an autoscaler without metrics under the problem of its workload, if that keeps the Pods from running.
fn fold_into_target(cluster: &Snapshot, found: &mut Findings, scaler: &Tree) -> bool {
    let [kind, name] = ["kind", "name"].map(|field| meta::text(&scaler["spec"]["scaleTargetRef"], field));
    let Some(target) = cluster.get(kind, meta::namespace(scaler), name) else { return false };
    let lacks_metrics = condition(scaler, "ScalingActive", "False").is_some_and(|state| repair(state).is_none());
    let is_down = |cause: &mut Problem| cause.is_crash() || !workloads::is_ready(target);
    let is_effect = lacks_metrics && found.explaining(&Ref::of(target)).is_some_and(is_down);
    is_effect && found.fold(Ref::of(scaler), &Ref::of(target)).is_some()
}

fn autoscaler(cluster: &Snapshot, scaler: &Tree) -> Option<Problem> {
    let inactive = condition(scaler, "ScalingActive", "False").filter(|state| state["reason"] != "ScalingDisabled");
    if let Some(state) = condition(scaler, "AbleToScale", "False").or(inactive) {
        let step = repair(state);
        let is_lasting = step.is_some() || cluster.age_ms(state, "lastTransitionTime") >= METRICS_GRACE_MS;
        let problem = Problem::error("AutoscalerFailed", "The autoscaler cannot scale").stated_in(state);
        return is_lasting.then(|| problem.next(step.unwrap_or(CHECK_METRICS)));
    }
    condition(scaler, "ScalingLimited", "True").filter(|state| state["reason"] == "TooManyReplicas")?;
    let problem = Problem::warning("AutoscalerAtMaximum", "The autoscaler is at its maximum")
        .cause(format!("The load needs more than {}.", count(meta::int(scaler, "spec.maxReplicas")?, "replica")));
    Some(problem.next("Raise `maxReplicas`, or the target of its metric."))
}

/// Returns the next step if a condition blames the autoscaler's settings or its target, and not a lack of metrics.
fn repair(state: &Tree) -> Option<&'static str> {
    match meta::text(state, "reason") {
        "FailedGetScale" => Some("Correct `scaleTargetRef`, or create the workload."),
        "AmbiguousSelector" => Some("Keep one autoscaler for these Pods."),
        _ if Phrase::MissingRequest.is_in(message(state)) => {
            Some("Set that request on every container of the workload.")
        }
        _ => None,
    }
}
