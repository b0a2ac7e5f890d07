//! Progressive rollouts: adds new Pods in steps, and rolls back if they fail more often than the old ones.
//!
//! Progress is stored in annotations of the new ReplicaSet, so that any leader can continue the rollout.

use super::status::timed_out;
use super::{Rollout, SetChange};
use crate::controllers::workloads::pods::reports_listeners;
use crate::events::Note;
use crate::metrics::Question;
use crate::views::{Phase, Pod, ReplicaSet, annotation, round_up};
use dhow_api::kinds::{HTTP_ERRORS, HTTP_METRICS};
use dhow_health::clients::Doubt;
use dhow_types::Time;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How often new and old pods are compared while a step lasts.
const CHECK_MS: u64 = 5_000;
/// The age at which a measurement is too old to compare by.
const FRESH_MS: u64 = 4_000;
/// By how much the share of failed requests may be greater among the new pods: one error of twenty is chance.
const ERRORS_MORE: f64 = 0.05;
/// Steps that an annotation may have.
const STEPS_MAX: usize = 32;

/// A step of a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Step {
    /// The share of pods that are new.
    percent: i64,
    /// How long it lasts once they are available.
    pause_s: u64,
}

/// Reads `10% 1m, 50% 5m`: shares of new pods, each with the time for which it is kept.
fn parse(text: &str) -> Result<Vec<Step>, String> {
    let step = |text: &str| {
        let fault = || format!("`{}` is not a step like `10% 1m`", text.trim());
        let mut words = text.split_whitespace();
        let percent = words.next().and_then(|word| word.strip_suffix('%')?.parse().ok()).ok_or_else(fault)?;
        let pause_s = words.next().map_or(Some(0), seconds).ok_or_else(fault)?;
        if words.next().is_some() || !(1..=100).contains(&percent) {
            return Err(fault());
        }
        Ok(Step { percent, pause_s })
    };
    let steps: Vec<Step> = text.split(',').map(step).collect::<Result<_, _>>()?;
    match steps.is_sorted_by(|a, b| a.percent < b.percent) {
        true if steps.len() <= STEPS_MAX => Ok(steps),
        true => Err(format!("{} steps, at most {STEPS_MAX}", steps.len())),
        false => Err("each step must have a greater percentage than the previous one".to_owned()),
    }
}

/// Reads `90s`, `5m`, `1h`.
fn seconds(text: &str) -> Option<u64> {
    let unit = match text.chars().last()? {
        's' => 1,
        'm' => 60,
        'h' => 3600,
        _ => return None,
    };
    text[..text.len() - 1].parse::<u64>().ok()?.checked_mul(unit)
}

/// The part of a progressive rollout that a round is in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// New pods come as fast as surge and availability allow.
    #[default]
    Free,
    /// So many pods may be new.
    Step { number: usize, max: i64 },
    /// The old pods come back. The text says why.
    Aborted(String),
}

impl Rollout<'_> {
    /// Finds out how far the rollout is, before anything is changed.
    pub(super) fn find_stage(&mut self) {
        let Some(text) = &self.deployment.steps else { return };
        let old_pods: i64 = self.old_sets().iter().map(|set| set.replicas).sum();
        let marks = self.new_set().map(|set| set.marks.clone()).unwrap_or_default();
        if let Some(why) = marks.aborted {
            self.goal = self.last_good().map(|set| set.uid().to_owned());
            self.stage = Stage::Aborted(why);
            return;
        }
        if old_pods == 0 {
            return;
        }
        let steps = match parse(text) {
            Ok(steps) => steps,
            Err(why) => {
                let message = format!("annotation {}: {why}; the rollout has no steps", annotation::STEPS);
                self.plan.notes.push(Note::warning(&self.deployment.object, "InvalidRolloutSteps", message));
                return;
            }
        };
        if let Some(step) = steps.get(marks.step) {
            let max = round_up(step.percent, self.deployment.replicas).max(1);
            self.stage = Stage::Step { number: marks.step, max };
            self.pause_s = step.pause_s;
            self.proven_servers = self.count_proven_servers();
        }
    }

    fn count_proven_servers(&self) -> usize {
        let cache = self.ctx.cache;
        let would_report = |pod: &Pod| reports_listeners(cache, pod);
        let old = self.old_sets();
        let pods = old.iter().flat_map(|set| cache.pods_of(set.uid()));
        let listening = pods.filter(|pod| pod.ready() && pod.doubt != Some(Doubt::NotListening) && would_report(pod));
        listening.map(|pod| pod.servers).max().unwrap_or(0)
    }

    /// Checks whether a step waits for a pod to listen. Only the old pods show that declared ports are meant to be open.
    pub(super) fn awaits(&self, pod: &Pod) -> bool {
        pod.doubt == Some(Doubt::NotListening) && (1..=self.proven_servers).contains(&pod.servers)
    }

    /// Compares the new pods with the old ones, and goes on to the next step when this one has lasted long enough.
    pub(super) fn watch_step(&mut self) {
        let (Stage::Step { number, max }, Some(new)) = (self.stage.clone(), self.new_set().cloned()) else { return };
        if let Some(why) = self.verdict(&new) {
            let message = format!("Rolling back to the old pods: {why}");
            self.mark(&new, annotation::ABORTED, why.clone()).note =
                Some(Note::warning(&self.deployment.object, "RolloutAborted", message));
            self.goal = self.last_good().map(|set| set.uid().to_owned());
            self.stage = Stage::Aborted(why);
            return;
        }
        self.plan.again_in(CHECK_MS);
        if new.replicas < max || self.available(&new) < max {
            return;
        }
        let now = self.ctx.now;
        match new.marks.since {
            None => drop(self.mark(&new, annotation::STEP_SINCE, now.to_rfc3339())),
            Some(since) if now < since + self.pause_s.saturating_mul(1000) => {
                self.plan.again_in((since + self.pause_s.saturating_mul(1000)).ms_since(now));
            }
            Some(_) => {
                self.mark(&new, annotation::STEP, (number + 1).to_string());
                let message = format!("{max} new pods performed no worse than the old ones; continuing the rollout");
                self.mark(&new, annotation::STEP_SINCE, String::new()).note =
                    Some(Note::normal(&self.deployment.object, "RolloutStep", message));
            }
        }
    }

    /// The replicas that the old sets keep in this stage.
    pub(super) fn kept_old(&self) -> i64 {
        match self.stage {
            Stage::Step { max, .. } => (self.deployment.replicas - max).max(0),
            _ => 0,
        }
    }

    fn mark(&mut self, set: &ReplicaSet, key: &'static str, value: String) -> &mut SetChange {
        let change = self.changes.entry(set.uid().to_owned()).or_default();
        change.annotations.insert(key, value);
        change
    }

    /// The replica set whose pods served before this rollout.
    fn last_good(&self) -> Option<Arc<ReplicaSet>> {
        let old = self.old_sets().into_iter().filter(|set| set.marks.aborted.is_none());
        old.max_by_key(|set| (set.replicas > 0, set.revision))
    }

    /// Why the new pods are worse than the old ones, if they are.
    fn verdict(&mut self, new: &ReplicaSet) -> Option<String> {
        let is_late = self.deployment.late == Some(timed_out("ReplicaSet", new.name()));
        if is_late && self.available(new) < new.replicas {
            return Some("the new pods did not become available within the progress deadline".to_owned());
        }
        let old: Vec<String> = self.old_sets().iter().map(|set| set.uid().to_owned()).collect();
        let (new_failed, new_all) = self.failed(std::iter::once(new.uid()));
        let (old_failed, old_all) = self.failed(old.iter().map(String::as_str));
        if new_failed * old_all.max(1) > old_failed * new_all {
            return Some(format!("{new_failed} of {new_all} new pods failed, and {old_failed} of {old_all} old ones"));
        }
        let is_new = |fault: fn(&Pod) -> bool| {
            let has = |set: &str| self.ctx.cache.pods_of(set).any(|pod| !pod.deleting() && fault(pod));
            has(new.uid()) && !old.iter().any(|set| has(set))
        };
        if is_new(|pod| pod.is_failing) {
            return Some("the work of the new pods fails, but not that of the old ones".to_owned());
        }
        if is_new(|pod| pod.doubt == Some(Doubt::ClientsGiveUp)) {
            return Some("clients give up waiting for the new pods, but not for the old ones".to_owned());
        }
        let requests = self.measure(HTTP_METRICS[0]);
        let errors = self.measure(HTTP_ERRORS);
        let requests = requests?;
        let errors = errors?;
        let pods = |uids: &mut dyn Iterator<Item = &str>| -> BTreeSet<String> {
            uids.flat_map(|uid| self.ctx.cache.pods_of(uid)).map(|pod| pod.object.key.name.to_string()).collect()
        };
        let new = pods(&mut std::iter::once(new.uid()));
        let old = pods(&mut old.iter().map(String::as_str));
        let share = |pods: &BTreeSet<String>| {
            let sum = |values: &[(String, i64)]| -> i64 {
                values.iter().filter(|(pod, _)| pods.contains(pod)).map(|(_, milli)| *milli).sum()
            };
            sum(&errors) as f64 / sum(&requests).max(1) as f64
        };
        let new = share(&new);
        let old = share(&old);
        let words = || {
            format!(
                "{:.0} % of requests to the new pods failed, and {:.0} % of those to the old ones",
                new * 100.0,
                old * 100.0
            )
        };
        (new > old + ERRORS_MORE).then(words)
    }

    /// Of the pods of some sets, how many have failed or were restarted, and how many there are.
    fn failed<'b>(&self, sets: impl Iterator<Item = &'b str>) -> (i64, i64) {
        let mut failed = 0;
        let mut all = 0;
        for pod in sets.flat_map(|uid| self.ctx.cache.pods_of(uid)).filter(|pod| !pod.deleting()) {
            all += 1;
            failed += i64::from(pod.restarts > 0 || pod.phase == Phase::Failed);
        }
        (failed, all)
    }

    /// An HTTP metric of all pods, if it is known. Else it is asked for.
    fn measure(&mut self, metric: &str) -> Option<Vec<(String, i64)>> {
        let question = Question::Http {
            namespace: self.deployment.object.key.namespace.to_string(),
            selector: self.deployment.selector.as_ref()?.to_string(),
            metric: metric.to_owned(),
        };
        let since: Time = self.ctx.now - FRESH_MS;
        let Some(answer) = self.ctx.metrics.answer(&question, since) else {
            self.plan.questions.push(question);
            return None;
        };
        let values = answer.as_ref().as_ref().ok()?;
        Some(values.iter().map(|value| (value.object.clone(), value.milli)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_shares_with_times() {
        let step = |percent, pause_s| Step { percent, pause_s };
        assert_eq!(parse("10% 90s, 50% 5m,100%"), Ok(vec![step(10, 90), step(50, 300), step(100, 0)]));
        for bad in ["", "10", "0%", "101%", "10% soon", "10% 1m x", "50%, 10%", "10%,10%", "5% m"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
