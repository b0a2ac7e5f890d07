//! Deletes finished Jobs after their `ttlSecondsAfterFinished`.

use crate::cache::{Cache, Seen};
use crate::io::Propagation;
use crate::plan::{Controller, Ctx, Plan, delete};
use crate::views::Job;
use dhow_api::meta;
use dhow_state::Key;

/// Minimum age of a Job at its deletion, counted from a timestamp in whole seconds. A Job can finish within
/// milliseconds, and clients such as Helm fail if it is gone before their first read.
const AGE_MIN_MS: u64 = 3_000;

pub(crate) const CONTROLLER: Controller = Controller { name: "ttl-after-finished-controller", wakes, reconcile };

fn wakes(_: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if let (_, Some(job)) = seen.views::<Job>()
        && job.ended.is_some()
        && job.ttl_s.is_some()
    {
        wake(seen.key.clone());
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(job) = ctx.cache.get::<Job>(key).filter(|job| !job.object.index.deleting) else { return plan };
    let Some((ended, ttl_s)) = job.ended.zip(job.ttl_s) else { return plan };
    let created = meta::creation_timestamp(&job.object.metadata()).unwrap_or_default();
    match (ended.at + ttl_s.saturating_mul(1000)).max(created + AGE_MIN_MS).ms_since(ctx.now) {
        0 => plan.write(delete(&job.object, Propagation::Foreground)),
        left_ms => plan.again_in(left_ms),
    }
    plan
}
