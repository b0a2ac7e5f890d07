//! HorizontalPodAutoscalers: scale a workload by its resource usage or its requests.
//!
//! `measures` turns each metric into a query and the result into a replica count (`replicas` has the arithmetic),
//! `pace` limits the rate of change, `target` finds the workload, and `sleep` scales it to and from zero.

mod measures;
mod pace;
mod replicas;
mod sleep;
mod target;

pub(crate) use pace::{Memories, Memory};
pub(crate) use sleep::called_service;
pub(crate) use sleep::{WAKES, is_woken_by, may_sleep};

use crate::cache::{Cache, Seen};
use crate::conditions::{condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan, Planned};
use crate::views::{Autoscaler, ConditionStatus, Metric, Pod, Source, resource};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::Time;
use measures::Fault;
use pace::{Bounds, ConditionText};
use replicas::{TargetPods, Tolerance};
use serde_json::json;
use std::sync::Arc;
use target::Target;

/// The time between two looks at the metrics of one autoscaler, as Kubernetes has it.
const PERIOD_MS: u64 = 15_000;
/// The same for HTTP requests, which come and go faster than the use of resources is known.
const HTTP_PERIOD_MS: u64 = 5_000;
/// The age at which an answer is too old to decide by.
const FRESH_MS: u64 = 4_000;
/// The time after which an unanswered question is asked again.
const ANSWER_MAX_MS: u64 = 30_000;
/// The share by which a metric may miss its goal.
const TOLERANCE: f64 = 0.1;

pub(crate) const CONTROLLER: Controller = Controller { name: "horizontal-pod-autoscaler", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::AUTOSCALERS) {
        wake(seen.key.clone());
    } else if sleep::is_call(seen) {
        let sleepers = cache.all::<Autoscaler>(&seen.key.namespace).filter(|scaler| scaler.min == 0);
        sleepers.for_each(|scaler| wake(scaler.object.key.clone()));
    }
}

/// An autoscaler as one round sees it.
struct Round<'a> {
    ctx: &'a Ctx<'a>,
    scaler: &'a Autoscaler,
    /// The object with its new status.
    tree: Tree,
    memory: Memory,
    plan: Plan,
}

/// The number of replicas that is wanted, and why.
struct DesiredReplicas {
    replicas: i64,
    reason: String,
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let Some(scaler) = ctx.cache.get::<Autoscaler>(key).filter(|scaler| !scaler.object.index.deleting) else {
        return Plan::default();
    };
    let mut memory = ctx.memories.of(key).cloned().unwrap_or_default();
    let target = target::find(ctx.cache, &key.namespace, &scaler.target);
    let is_missed = target.as_ref().is_ok_and(|target| target.wanted == 0) && sleep::is_called(ctx, scaler);
    let has_failed = ctx.history.failures > 0;
    if !is_missed && !has_failed && memory.spec == scaler.spec && ctx.now < memory.next {
        let mut plan = Plan::default();
        plan.again_in(memory.next.ms_since(ctx.now));
        return plan;
    }
    memory.selector = target.as_ref().map_or_else(|_| LabelSelector::nothing(), |target| target.selector.clone());
    let asked = memory.asked.take();
    let mut round = Round { ctx, scaler, tree: scaler.object.tree(), memory, plan: Plan::default() };
    if let (Some(why), Some(_)) = (&ctx.history.last_fault, &asked) {
        let message = format!("the HPA controller was unable to update the target scale: {why}");
        round.say("AbleToScale", ConditionStatus::False, "FailedUpdateScale", &message);
        return round.finish();
    }
    if let Some((at, from, to)) = asked {
        round.memory.scaled(at, scaler.behavior.as_ref(), from, to);
    }
    match target {
        Ok(target) => round.scale(&target),
        Err(why) => {
            round.warn("FailedGetScale", why.clone());
            let message = format!("the HPA controller was unable to get the target's current scale: {why}");
            round.say("AbleToScale", ConditionStatus::False, "FailedGetScale", &message);
            round.finish()
        }
    }
}

impl Round<'_> {
    /// Ends the round: the next one is due in a period.
    fn finish(mut self) -> Plan {
        let is_http = |metric: &Metric| matches!(&metric.source, Source::Pods(id) if measures::is_http(id));
        let period = if self.scaler.metrics.iter().any(is_http) { HTTP_PERIOD_MS } else { PERIOD_MS };
        self.memory.next = self.ctx.now + period;
        self.memory.spec = self.scaler.spec.clone();
        self.plan.again_in(period);
        self.plan.memory = Some(self.memory);
        if self.tree != self.scaler.object.tree() {
            self.plan.write(Write::UpdateStatus { tree: self.tree });
        }
        self.plan
    }

    fn scale(mut self, target: &Target<'_>) -> Plan {
        let current = target.wanted;
        let now = self.ctx.now;
        let Autoscaler { min, max, .. } = *self.scaler;
        let message = "the HPA controller was able to get the target's current scale";
        self.say("AbleToScale", ConditionStatus::True, "SucceededGetScale", message);
        if self.memory.wishes.is_empty() {
            self.memory.wishes.push((now, current));
        }
        let (desired_replicas, shown) = if current == 0 && sleep::is_called(self.ctx, self.scaler) {
            // A pod for those who wait; how many more it takes, the metrics tell afterwards.
            self.memory.wishes.push((now, 1));
            self.say(
                "ScalingActive",
                ConditionStatus::True,
                "Called",
                "a connection to the target's Service is waiting for a pod",
            );
            (Some(DesiredReplicas { replicas: 1, reason: "a connection is waiting for a pod".to_owned() }), None)
        } else if current == 0 && !self.sleeps() {
            let message = "scaling is disabled since the replica count of the target is zero";
            self.say("ScalingActive", ConditionStatus::False, "ScalingDisabled", message);
            (None, None)
        } else if current > max {
            let reason = "Current number of replicas above Spec.MaxReplicas".to_owned();
            (Some(DesiredReplicas { replicas: max, reason }), None)
        } else if current < min {
            let reason = "Current number of replicas below Spec.MinReplicas".to_owned();
            (Some(DesiredReplicas { replicas: min, reason }), None)
        } else {
            match self.follow_metrics(target) {
                Ok(Followed { desired_replicas, shown }) => (desired_replicas, Some(shown)),
                Err(Pause::Asked) => return self.ask_again(),
                Err(Pause::Failed(shown)) => {
                    self.set_numbers(current, None, Some(shown));
                    return self.finish();
                }
            }
        };
        match desired_replicas.filter(|desired_replicas| desired_replicas.replicas != current) {
            None => self.set_numbers(current, Some(current), shown),
            Some(desired_replicas) => {
                let to = desired_replicas.replicas;
                self.resize(target, desired_replicas);
                self.set_numbers(current, Some(to), shown);
                meta::set(&mut self.tree, "status.lastScaleTime", now.to_rfc3339());
            }
        }
        self.finish()
    }

    /// Whether a target without pods is ours to wake.
    fn sleeps(&self) -> bool {
        let says = |condition: &Tree| meta::text(condition, "status") == ConditionStatus::True.as_str();
        self.scaler.min == 0 || condition(&self.tree, "ScaledToZero").is_some_and(says)
    }

    fn resize(&mut self, target: &Target<'_>, desired_replicas: DesiredReplicas) {
        let from = target.wanted;
        let DesiredReplicas { replicas, reason } = desired_replicas;
        let about = &self.scaler.object;
        let key = &target.object.key;
        let message = format!("New size: {replicas}; reason: {reason}");
        self.plan.writes.push(Planned {
            write: Write::Scale {
                resource: Arc::clone(&key.resource),
                api_version: target.kind.api_version(),
                namespace: Arc::clone(&key.namespace),
                name: Arc::clone(&key.name),
                replicas,
            },
            refused: Some(Note::warning(about, "FailedRescale", format!("{message}; error: "))),
            done: Some(Note::normal(about, "SuccessfulRescale", message)),
        });
        self.memory.asked = Some((self.ctx.now, from, replicas));
        let message = format!("the HPA controller was able to update the target scale to {replicas}");
        self.say("AbleToScale", ConditionStatus::True, "SucceededRescale", &message);
        if replicas == 0 {
            self.say(
                "ScaledToZero",
                ConditionStatus::True,
                "ScaledToZero",
                "the HPA controller scaled the workload to zero",
            );
        } else if condition(&self.tree, "ScaledToZero").is_some() {
            let message = "the HPA controller did not scale the workload to zero";
            self.say("ScaledToZero", ConditionStatus::False, "NotScaledToZero", message);
        }
    }

    /// The questions are on their way: the round is begun anew with the answers.
    fn ask_again(mut self) -> Plan {
        self.plan.again_in(ANSWER_MAX_MS);
        self.plan.notes.clear();
        self.plan
    }

    fn follow_metrics(&mut self, target: &Target<'_>) -> Result<Followed, Pause> {
        let ctx = self.ctx;
        let scaler = self.scaler;
        let selector = target.selector.to_string();
        if selector.is_empty() {
            self.warn("SelectorRequired", "selector is required".to_owned());
            let message = "the HPA target's scale is missing a selector";
            return Err(self.stop("InvalidSelector", message.to_owned(), "selector is required", Vec::new()));
        }
        let pods = target.pods(ctx.cache);
        self.plan.cost_us = pods.len() as u64 * 10;
        let rivals = target::rivals(ctx, scaler, &pods);
        if !rivals.is_empty() {
            let why = format!("pods by selector {selector} are controlled by multiple HPAs: [{}]", rivals.join(" "));
            self.warn("AmbiguousSelector", why.clone());
            return Err(self.stop("AmbiguousSelector", why.clone(), &why, Vec::new()));
        }
        let current = target.wanted;
        let namespace = &*scaler.object.key.namespace;
        // A target that sleeps has no pods that could use anything.
        let of_pods = |metric: &Metric| matches!(metric.source, Source::Resource { .. } | Source::Pods(_));
        let metrics: Vec<&Metric> = scaler.metrics.iter().filter(|metric| current > 0 || !of_pods(metric)).collect();
        if metrics.is_empty() {
            self.say(
                "ScalingActive",
                ConditionStatus::True,
                "Sleeping",
                "the next connection to the target's Service scales it up",
            );
            return Ok(Followed { desired_replicas: None, shown: Vec::new() });
        }
        let since = ctx.now - FRESH_MS;
        let mut answers = Vec::new();
        for metric in &metrics {
            let question = measures::question(metric, namespace, &selector);
            match ctx.metrics.answer(&question, since) {
                Some(answer) => answers.push((*metric, answer)),
                None => self.plan.questions.push(question),
            }
        }
        if !self.plan.questions.is_empty() {
            return Err(Pause::Asked);
        }
        let target_pods = self.target_pods(target, &pods);
        let mut best = None;
        let mut shown = Vec::new();
        let mut faults = Vec::new();
        for (metric, answer) in &answers {
            match measures::judge(metric, namespace, &target_pods, answer) {
                Ok(proposal) => {
                    shown.push(proposal.status.clone());
                    if best.as_ref().is_none_or(|best: &measures::Proposal| proposal.replicas > best.replicas) {
                        best = Some(proposal);
                    }
                }
                Err(fault) => {
                    // As Kubernetes has it: an entry without a type, so that the others keep their places.
                    shown.push(json!({"type": ""}));
                    self.warn(fault.reason, fault.message.clone());
                    faults.push(fault);
                }
            }
        }
        match (best, faults.first()) {
            // With some metrics missing, the others may make it grow, never shrink.
            (Some(best), fault) if fault.is_none() || best.replicas >= current => {
                let message = format!("the HPA was able to successfully calculate a replica count from {}", best.name);
                self.say("ScalingActive", ConditionStatus::True, "ValidMetricFound", &message);
                Ok(Followed { desired_replicas: Some(self.bound(current, best.replicas, &best.name)), shown })
            }
            (_, Some(Fault { reason, message, summary })) => {
                let message = format!("the HPA was unable to compute the replica count: {message}");
                let invalid = faults.len();
                let all = metrics.len();
                let sum = format!("invalid metrics ({invalid} invalid out of {all}), first error is: {summary}");
                Err(self.stop(reason, message, &sum, shown))
            }
            (_, None) => Ok(Followed { desired_replicas: None, shown }),
        }
    }

    fn target_pods<'b>(&self, target: &Target<'_>, pods: &[&'b Arc<Pod>]) -> TargetPods<'b> {
        let behavior = self.scaler.behavior.as_ref();
        let down = behavior.and_then(|it| it.down.tolerance);
        let up = behavior.and_then(|it| it.up.tolerance);
        TargetPods {
            members: pods.iter().map(|pod| TargetPods::member(pod)).collect(),
            now: self.ctx.now,
            wanted: target.wanted,
            present: target.present,
            tolerance: Tolerance { down: down.unwrap_or(TOLERANCE), up: up.unwrap_or(TOLERANCE) },
        }
    }

    /// Bounds what the metrics ask for.
    fn bound(&mut self, current: i64, asked: i64, metric: &str) -> DesiredReplicas {
        let Autoscaler { min, max, .. } = *self.scaler;
        // Who was woken a moment ago has not been measured while it answered.
        let asked = if sleep::is_called(self.ctx, self.scaler) { asked.max(1) } else { asked };
        let bounds = Bounds { min, max, current };
        let allowed = self.memory.allow(self.ctx.now, self.scaler.behavior.as_ref(), bounds, asked);
        let say =
            |round: &mut Self, kind, truth, (reason, message): ConditionText| round.say(kind, truth, reason, message);
        say(self, "AbleToScale", ConditionStatus::True, allowed.able);
        let (is_limited, words) = allowed.limited;
        say(self, "ScalingLimited", if is_limited { ConditionStatus::True } else { ConditionStatus::False }, words);
        let reason = match asked > current {
            true => format!("{metric} above target"),
            false => "All metrics below target".to_owned(),
        };
        DesiredReplicas { replicas: allowed.replicas, reason }
    }

    /// Says why nothing can be decided.
    fn stop(&mut self, reason: &'static str, message: String, sum: &str, shown: Vec<Tree>) -> Pause {
        self.say("ScalingActive", ConditionStatus::False, reason, &message);
        self.warn("FailedComputeMetricsReplicas", sum.to_owned());
        Pause::Failed(shown)
    }

    fn warn(&mut self, reason: &'static str, message: String) {
        self.plan.notes.push(Note::warning(&self.scaler.object, reason, message));
    }

    fn say(&mut self, kind: &str, status: ConditionStatus, reason: &str, message: &str) {
        let old = condition(&self.tree, kind).filter(|old| meta::text(old, "status") == status.as_str());
        let since = old.map(|old| meta::text(old, "lastTransitionTime").to_owned());
        let since = since.unwrap_or_else(|| self.ctx.now.to_rfc3339());
        let condition = json!({"type": kind, "status": status.as_str(), "lastTransitionTime": since,
            "reason": reason, "message": message});
        set_condition(&mut self.tree, condition);
    }

    fn set_numbers(&mut self, current: i64, desired: Option<i64>, metrics: Option<Vec<Tree>>) {
        // Kubernetes writes no zero here, but for what is desired.
        match current {
            0 => drop(meta::remove(&mut self.tree, "status.currentReplicas")),
            current => meta::set(&mut self.tree, "status.currentReplicas", current),
        }
        if let Some(desired) = desired {
            meta::set(&mut self.tree, "status.desiredReplicas", desired);
        }
        meta::set_or_remove(&mut self.tree, "status.currentMetrics", metrics.filter(|metrics| !metrics.is_empty()));
    }
}

/// What the metrics ask for, and their entries in the status.
struct Followed {
    desired_replicas: Option<DesiredReplicas>,
    shown: Vec<Tree>,
}

/// Why a round ends without a decision.
enum Pause {
    /// Its questions are on their way.
    Asked,
    /// The metrics say nothing that could be used.
    Failed(Vec<Tree>),
}

/// Whether something was a moment ago.
fn is_recent(now: Time, at: Option<Time>, ms: u64) -> bool {
    at.is_some_and(|at| now.ms_since(at) < ms)
}
