//! Jobs: run Pods until enough of them have succeeded.
//!
//! Each finished Pod is counted exactly once. It keeps the finalizer `batch.kubernetes.io/job-tracking` until the Job's
//! status accounts for it: one reconcile writes its UID (or index) to the status, a later one removes the finalizer,
//! and a third moves the UID from the uncounted list to the counters. Each step is idempotent, so a crash between them
//! neither loses a Pod nor counts it twice.
//!
//! `round` gathers the input of one reconcile, `verdict` decides whether the Job has finished, `run` creates and
//! deletes Pods, `track` counts them, and `orphans` releases Pods whose Job is gone. `indexes` and `policy` implement
//! the corresponding fields.

mod indexes;
mod orphans;
mod policy;
mod round;
mod run;
mod track;
mod verdict;

pub(crate) use orphans::CONTROLLER as ORPHANS;

use super::adoption::{Claimed, Controls, claim_pods, wake_owners};
use super::pods;
use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Job, Pod, TRACKING_FINALIZER};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use round::Round;
use std::sync::Arc;

/// Pods that one round starts or stops.
const BURST_MAX: usize = 500;

/// The name of the controller, by which its writes and events are known.
const NAME: &str = "job-controller";
/// The annotation and the label that carry a pod's completion index.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";

pub(crate) const CONTROLLER: Controller = Controller { name: NAME, wakes, reconcile };

impl Controls for Job {
    fn object(&self) -> &Arc<Object> {
        &self.object
    }

    fn selector(&self) -> Option<&LabelSelector> {
        self.selector.as_ref()
    }
}

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    wake_owners::<Job>(cache, seen, wake);
}

/// The completion index of a pod.
fn index_of(pod: &Pod) -> Option<i64> {
    pod.label(INDEX)?.parse().ok().filter(|index| *index >= 0)
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(job) = ctx.cache.get::<Job>(key).filter(|job| !job.is_foreign && job.ended.is_none()) else {
        return plan;
    };
    let Claimed { pods, mut writes } = claim_pods(ctx, &**job);
    if !writes.is_empty() {
        writes.iter_mut().for_each(|write| track_adopted(write, job));
        writes.into_iter().for_each(|write| plan.write(write));
        return plan;
    }
    let mut round = Round::new(ctx, job, pods);
    let verdict = verdict::of(&round, &mut plan);
    let verdict = run::pods(&mut round, verdict, &mut plan);
    if plan.writes.is_empty() {
        plan.cost_us = pods::cost_us(round.pods.len());
    }
    track::status(&mut round, verdict.as_ref(), &mut plan);
    plan
}

/// A pod that a job adopts is to be counted.
fn track_adopted(write: &mut Write, job: &Job) {
    let Write::Update { tree } = write else { return };
    let mut finalizers = meta::list(tree, "metadata.finalizers").to_vec();
    let is_ours = meta::controller_of(tree).is_some_and(|owner| owner.uid == job.uid());
    if is_ours && !finalizers.iter().any(|finalizer| finalizer == TRACKING_FINALIZER) {
        finalizers.push(Tree::from(TRACKING_FINALIZER));
        meta::set(tree, "metadata.finalizers", finalizers);
    }
}
