//! Removes the tracking finalizer from Pods whose Job is deleted or finished.

use super::NAME;
use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan, without_finalizer};
use crate::views::{Job, Pod, TRACKING_FINALIZER};
use dhow_api::meta;
use dhow_state::Key;

/// Keys are pods.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if let (_, Some(pod)) = seen.views::<Pod>()
        && pod.is_tracked
        && job_of(cache, pod).is_none_or(|job| job.ended.is_some())
    {
        wake(seen.key.clone());
    }
    if let (Some(old), new) = seen.views::<Job>()
        && new.is_none_or(|new| new.ended.is_some() || new.uid() != old.uid())
    {
        let tracked = cache.pods_of(old.uid()).filter(|pod| pod.is_tracked);
        tracked.for_each(|pod| wake(pod.object.key.clone()));
    }
}

fn job_of<'a>(cache: &'a Cache, pod: &Pod) -> Option<&'a Job> {
    let owner = cache.by_uid(pod.controller.as_ref()?)?;
    cache.get::<Job>(&owner.key).map(|job| &**job)
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(pod) = ctx.cache.get::<Pod>(key).filter(|pod| pod.is_tracked) else { return plan };
    let is_ours = match (job_of(ctx.cache, pod), meta::controller_of(&pod.object.metadata())) {
        (Some(job), _) => job.ended.is_some() && !job.is_foreign,
        // Whatever else owns the pod looks after the finalizer itself.
        (None, Some(owner)) => owner.kind == "Job" && ctx.cache.by_uid(&owner.uid).is_none(),
        (None, None) => true,
    };
    if is_ours {
        plan.write(Write::Update { tree: without_finalizer(&pod.object, TRACKING_FINALIZER) });
    }
    plan
}
