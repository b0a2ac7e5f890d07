//! Replaces the Pods of a Deployment whose servers have started from quick code, once optimized code exists.
//!
//! The ReplicaSet creates an *extra* Pod within `maxSurge`, and deletes the *original* when the extra Pod has proven
//! itself. Until then the extra Pod is no replica, so the status of the set and its Deployment does not change. A new
//! revision would also replace the Pods that are fine, and would show in the history that users roll back through.
//!
//! The name of an extra Pod follows from its original's UID, so that neither a new leader nor a webhook that drops
//! annotations causes a second one. The first failure is recorded in a condition of the set, which ends all attempts
//! for the Pods that it has by then.

use super::code_wait::{self, Allowance};
use super::pods;
use crate::conditions::set_condition;
use crate::controllers::scaling::node_groups::SAFE_TO_EVICT;
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Ctx, Plan, delete, names_from, status_of};
use crate::views::{Code, ConditionStatus, Deployment, Node, Pod, ReplicaSet, resource};
use dhow_api::{Tree, meta};
use dhow_health::clients::Doubt;
use dhow_health::{code, start};
use dhow_state::Key;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Older Pods are left alone, so that an upgrade of Dhow restarts nothing that has long been running.
const AGE_MAX_MS: u64 = 3_600_000;
/// The time that an extra Pod has beyond `minReadySeconds`. It is the default of `progressDeadlineSeconds`.
const START_MAX_MS: u64 = 600_000;
/// The time for which an extra Pod must be ready. Its node reports quick code and failures after its readiness.
const PROOF_MS: u64 = 5_000;
/// A set has one extra Pod for so many replicas. Nobody waits for them, and a single one fits where a full surge may not.
const REPLICAS_PER_EXTRA: usize = 20;
/// Extra Pods that one round creates. The others follow in the next.
const BURST_MAX: usize = 500;
/// The interval of reviews while extra Pods exist. Changes to Deployments, other sets and nodes do not wake a set.
const REVIEW_MS: u64 = 1_000;
/// The same while a set waits for its turn.
const RETRY_MS: u64 = 5_000;
/// The suffix of an extra Pod's name is longer than that of other Pods, so that the two do not collide.
const SUFFIX_LEN: usize = 6;
/// The volumes that two Pods cannot get in each other's way with.
const PRIVATE_VOLUMES: [&str; 6] = ["configMap", "secret", "projected", "downwardAPI", "emptyDir", "image"];

/// The Pods of a set that need a restart to get optimized code.
#[derive(Default)]
pub(super) struct Replacements<'a> {
    /// Those without an extra Pod.
    waiting: Vec<&'a Arc<Pod>>,
    pairs: Vec<Pair<'a>>,
}

/// The state of a ReplicaSet, without its extra Pods.
pub(super) struct Replicas<'a, 'b> {
    pub(super) pods: &'b [&'a Arc<Pod>],
    pub(super) terminating: usize,
}

/// The result of a round for the set's own status.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Untouched,
    Written,
}

struct Pair<'a> {
    original: &'a Arc<Pod>,
    /// It may have ended, or be terminating.
    extra: &'a Arc<Pod>,
}

enum Verdict {
    Starting,
    Proven,
    Failed(&'static str),
}

impl<'a> Replacements<'a> {
    /// Finds them among the Pods of a set, and removes the extra Pods from that list.
    pub(super) fn take(ctx: &Ctx<'a>, set: &ReplicaSet, pods: &mut Vec<&'a Arc<Pod>>) -> Self {
        let mut found = Self::default();
        for original in pods.iter().copied().filter(|pod| pod.needs_restart()) {
            let key = Key::new(resource::PODS, Arc::clone(&set.object.key.namespace), extra_name(set, original));
            match ctx.cache.get::<Pod>(&key) {
                Some(extra) if extra.controller == original.controller => found.pairs.push(Pair { original, extra }),
                // Somebody has taken the extra Pod out of the set.
                Some(_) => {}
                None => found.waiting.push(original),
            }
        }
        let extras: BTreeSet<&str> = found.pairs.iter().map(|pair| pair.extra.uid()).collect();
        pods.retain(|pod| !extras.contains(pod.uid()));
        found.waiting.retain(|pod| !extras.contains(pod.uid()));
        found
    }

    /// Creates, withdraws and promotes extra Pods.
    pub(super) fn plan(&self, ctx: &Ctx<'_>, set: &ReplicaSet, replicas: &Replicas<'_, '_>, plan: &mut Plan) -> Status {
        let mut waiting = self.waiting.iter().copied().filter(|pod| is_due(ctx, set, pod)).peekable();
        if self.pairs.is_empty() && waiting.peek().is_none() {
            return Status::Untouched;
        }
        let deployment = code_wait::deployment_of(ctx, set).filter(|deployment| allows_surge(deployment, set));
        let extras_max = deployment.map_or(0, |deployment| extras_max(ctx, deployment, set, replicas));
        let mut pairs = self.pairs.iter().filter(|pair| !pair.extra.deleting()).collect::<Vec<_>>();
        let mut withdrawn: Vec<_> =
            pairs.extract_if(.., |pair| !is_due(ctx, set, pair.original) || !is_movable(ctx, pair.original)).collect();
        withdrawn.extend(pairs.drain(extras_max.min(pairs.len())..));

        // A set that has all its replicas makes no other writes that the API could refuse.
        let refusal = ctx.history.last_fault.as_ref().filter(|_| extras_max > 0 && ctx.history.failures > 1);
        let verdicts: Vec<Verdict> = pairs.iter().map(|pair| pair.judge(ctx, set)).collect();
        let failure = pairs.iter().zip(&verdicts).find_map(|(pair, verdict)| match verdict {
            Verdict::Failed(why) => Some(format!("the new Pod {} {why}", pair.extra.object.key.name)),
            Verdict::Starting | Verdict::Proven => None,
        });
        let is_trying = !pairs.is_empty() || waiting.peek().is_some();
        if let Some(why) = failure.or(refusal.filter(|_| is_trying).map(ToString::to_string)) {
            self.give_up(ctx, set, &why, plan);
            return Status::Written;
        }

        for pair in withdrawn {
            pods::remove(&set.object, pair.extra, plan);
        }
        for (pair, _) in pairs.iter().zip(&verdicts).filter(|(_, verdict)| matches!(verdict, Verdict::Proven)) {
            pair.promote(set, plan);
        }
        let extras: Vec<_> = pairs.iter().map(|pair| pair.extra).collect();
        code_wait::review(&extras, || Allowance::of_set(ctx, set), ctx.now, plan);
        // Terminating Pods still hold their resources and their part of a quota.
        let room = extras_max.saturating_sub(self.pairs.len() + replicas.terminating).min(BURST_MAX);
        if room > 0 && replicas.pods.iter().all(|pod| pod.available(set.min_ready_s, ctx.now)) {
            create(ctx, set, waiting.filter(|pod| is_movable(ctx, pod)).take(room), plan);
        }
        if deployment.is_some() {
            plan.again_in(if self.pairs.is_empty() { RETRY_MS } else { REVIEW_MS });
        }
        Status::Untouched
    }

    /// Records the failure. The extra Pods go in the next round, because the set would otherwise create them again.
    fn give_up(&self, ctx: &Ctx<'_>, set: &ReplicaSet, why: &str, plan: &mut Plan) {
        // The clock that has dated a Pod may be ahead of this one.
        let originals = self.waiting.iter().copied().chain(self.pairs.iter().map(|pair| pair.original));
        let time = originals.map(|pod| pod.created).fold(ctx.now, Ord::max);
        let message = format!("Pods with unoptimized code are not replaced: {why}");
        let condition = json!({
            "type": code::CONDITION, "status": "True", "reason": code::REPLACEMENT_FAILED, "message": message,
            "lastTransitionTime": time.to_rfc3339(),
        });
        let mut tree = set.object.only("status");
        set_condition(&mut tree, condition);
        plan.write_noted(status_of(&set.object, tree), Note::normal(&set.object, code::REPLACEMENT_FAILED, message));
    }
}

impl Pair<'_> {
    fn judge(&self, ctx: &Ctx<'_>, set: &ReplicaSet) -> Verdict {
        let extra = self.extra;
        if extra.unschedulable.is_some() && extra.node.is_none() {
            return Verdict::Failed("fits on no node");
        }
        if extra.node.is_some() && !is_online(ctx, extra) {
            return Verdict::Failed("is on a node that is not ready");
        }
        if extra.phase.is_terminal() || extra.restarts > 0 {
            return Verdict::Failed("has failed");
        }
        if extra.code == Some(Code::Quick) || extra.needs_restart() {
            return Verdict::Failed("has also started with unoptimized code");
        }
        // A tag may have moved, and nobody has asked for that release.
        if extra.ready() && image_ids(extra) != image_ids(self.original) {
            return Verdict::Failed("has another image");
        }
        let is_worse = |doubt: Doubt| extra.doubt == Some(doubt) && self.original.doubt != Some(doubt);
        let works = !extra.is_failing && !is_worse(Doubt::NotListening) && !is_worse(Doubt::ClientsGiveUp);
        let proof_ms = if is_known_to_listen(ctx, extra) { PROOF_MS } else { start::STEP_MS };
        let has_lasted = extra.ready_since.is_some_and(|since| ctx.now.ms_since(since) >= proof_ms);
        if works && has_lasted && extra.available(set.min_ready_s, ctx.now) {
            return Verdict::Proven;
        }
        let min_ready_ms = u64::try_from(set.min_ready_s).unwrap_or(0).saturating_mul(1000);
        if ctx.now.ms_since(extra.created) >= START_MAX_MS.saturating_add(min_ready_ms) {
            return Verdict::Failed("did not work in time");
        }
        Verdict::Starting
    }

    fn promote(&self, set: &ReplicaSet, plan: &mut Plan) {
        let old = &self.original.object.key.name;
        let new = &self.extra.object.key.name;
        let message = format!("Replaced pod {old}, which ran unoptimized code, with {new}, which runs optimized code");
        let note = Note::normal(&set.object, "ReplacedQuickCode", message);
        plan.write_noted(delete(&self.original.object, Propagation::Background), note);
    }
}

fn extra_name(set: &ReplicaSet, original: &Pod) -> String {
    let prefix = format!("{}-", set.name());
    let prefix = &prefix[..prefix.floor_char_boundary(63 - SUFFIX_LEN)];
    format!("{prefix}{}", names_from(original.uid().bytes()).name_suffix(SUFFIX_LEN))
}

/// Returns whether a Pod is still to be replaced.
fn is_due(ctx: &Ctx<'_>, set: &ReplicaSet, pod: &Pod) -> bool {
    pod.replaces.is_none()
        && ctx.now.ms_since(pod.created) < AGE_MAX_MS
        && set.replacement_failed.is_none_or(|failed| pod.created > failed)
}

/// Returns whether the strategy and the template allow a second Pod beside each one.
fn allows_surge(deployment: &Deployment, set: &ReplicaSet) -> bool {
    deployment.max_surge > 0 && allows_second(&set.object.part("spec.template"))
}

/// Returns the number of extra Pods that a set may have. That is none unless its Deployment is at rest.
fn extras_max(ctx: &Ctx<'_>, deployment: &Deployment, set: &ReplicaSet, replicas: &Replicas<'_, '_>) -> usize {
    let is_empty = |other: &ReplicaSet| other.replicas == 0 && !ctx.cache.pods_of(other.uid()).any(|pod| pod.active());
    let is_at_rest = !deployment.paused
        && !deployment.deleting()
        && deployment.template == set.template
        && deployment.replicas == set.replicas
        && usize::try_from(set.replicas) == Ok(replicas.pods.len())
        && ctx.cache.sets_of(&deployment.object).all(|other| other.uid() == set.uid() || is_empty(other));
    let surge = usize::try_from(deployment.max_surge).unwrap_or(0);
    if is_at_rest { surge.min(replicas.pods.len().div_ceil(REPLICAS_PER_EXTRA)) } else { 0 }
}

/// Returns whether another Pod can take over from this one without a loss.
fn is_movable(ctx: &Ctx<'_>, pod: &Pod) -> bool {
    let uses_node = !pod.requests.host_ports.is_empty() || !pod.requests.extended.is_empty();
    !uses_node && !pod.has_own_files && is_online(ctx, pod) && allows_second(&pod.object.without(&["status"]))
}

/// Checks a Pod or a template.
fn allows_second(pod: &Tree) -> bool {
    let is_private = |volume: &Tree| PRIVATE_VOLUMES.iter().any(|kind| volume[kind].is_object());
    meta::annotation(pod, SAFE_TO_EVICT) != Some("false")
        && meta::label(pod, code::DEVELOPMENT).is_none()
        && !meta::truth(pod, "spec.hostNetwork")
        && meta::list(pod, "spec.volumes").iter().all(is_private)
}

fn is_online(ctx: &Ctx<'_>, pod: &Pod) -> bool {
    let node = pod.node.as_ref().and_then(|name| ctx.cache.named::<Node>(name.as_str()));
    node.is_some_and(|node| node.ready == Some(ConditionStatus::True))
}

/// Returns whether a Pod's status shows that its servers accept connections. Otherwise they are ready once they run.
fn is_known_to_listen(ctx: &Ctx<'_>, pod: &Pod) -> bool {
    let sees_ports = pod.doubt != Some(Doubt::NotListening) && pods::reports_listeners(ctx.cache, pod);
    let is_checked = |container: &Tree| {
        let has_port = meta::list(container, "ports").iter().any(|port| port["protocol"] == "TCP");
        container["readinessProbe"].is_object() || container["startupProbe"].is_object() || (has_port && sees_ports)
    };
    meta::list(&pod.object.only("spec.containers"), "spec.containers").iter().all(is_checked)
}

fn image_ids(pod: &Pod) -> Vec<Tree> {
    let status = pod.object.part("status");
    let containers = ["initContainerStatuses", "containerStatuses"].into_iter().flat_map(|it| meta::list(&status, it));
    containers.map(|container| container["imageID"].clone()).collect()
}

fn create<'a>(ctx: &Ctx<'_>, set: &ReplicaSet, originals: impl Iterator<Item = &'a Arc<Pod>>, plan: &mut Plan) {
    let template = pods::from_template(&set.object, &set.object.part("spec.template"));
    let allowance = Allowance::of_set(ctx, set).map(Allowance::for_each_pod);
    for original in originals {
        let old = &original.object.key.name;
        let new = extra_name(set, original);
        let mut tree = template.clone();
        meta::set_name(&mut tree, &new);
        meta::set_annotation(&mut tree, code::REPLACES, old);
        code_wait::permit(&mut tree, allowance, ctx.now);
        prefer_node_of(original, &mut tree);
        let message = format!("Created pod: {new}, to replace {old}, which runs unoptimized code");
        plan.write_noted(Write::Create { tree }, Note::normal(&set.object, "SuccessfulCreate", message));
    }
}

/// That node has the optimized code. The scheduler also counts the original, so it could put two replicas on one node
/// and leave another without any.
fn prefer_node_of(original: &Pod, pod: &mut Tree) {
    const PREFERRED: &str = "spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution";
    let Some(node) = &original.node else { return };
    let name = json!({"key": "metadata.name", "operator": "In", "values": [node.as_str()]});
    let mut terms = meta::list(pod, PREFERRED).to_vec();
    terms.push(json!({"weight": 100, "preference": {"matchFields": [name]}}));
    meta::set(pod, PREFERRED, terms);
}
