//! Keeps a deleted claim until the snapshots and clones that were requested of it have their data.

use super::{sides, volume_of, with_finalizers};
use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Claim, DataSource, Snapshot, SnapshotContent, resource};
use dhow_state::Key;

pub(crate) const CONTROLLER: Controller = Controller { name: "volume-source-protection-controller", wakes, reconcile };

pub(super) const SNAPSHOT_SOURCE: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";
const CLONE_SOURCE: &str = "provisioner.storage.kubernetes.io/cloning-protection";

fn wakes(_: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::CLAIMS) {
        wake(seen.key.clone());
    }
    for claim in sides::<Claim>(seen) {
        if let Some(DataSource::Claim(source)) = &claim.source {
            wake(source.clone());
        }
    }
    sides::<Snapshot>(seen).filter_map(|snapshot| snapshot.claim.clone()).for_each(wake);
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(claim) = ctx.cache.get::<Claim>(key) else { return plan };
    // A claim that has lost its volume has nothing to protect.
    let volume = volume_of(ctx.cache, key).ok().map(|(_, volume)| volume);
    if volume.is_some_and(|volume| volume.primary().is_none()) {
        return plan;
    }
    let mut snapshots = ctx.cache.all::<Snapshot>(&key.namespace).filter(|it| it.claim.as_ref() == Some(key));
    let is_taken = snapshots.any(|snapshot| {
        let content = ctx.cache.get::<SnapshotContent>(&snapshot.content);
        let is_lost = snapshot.was_bound && content.is_none_or(|content| content.is_taken);
        !snapshot.is_ready && !is_lost && !snapshot.object.index.deleting
    });
    let wanted = [(SNAPSHOT_SOURCE, is_taken), (CLONE_SOURCE, is_read(ctx.cache, key))];
    if let Some(tree) = with_finalizers(&claim.object, &wanted.map(|(name, is)| (name, is && volume.is_some()))) {
        plan.write(Write::Update { tree });
    }
    plan
}

/// Returns whether a pending claim has this claim or snapshot as its data source.
pub(super) fn is_read(cache: &Cache, source: &Key) -> bool {
    let reads = |claim: &Claim| claim.source.as_ref().and_then(DataSource::key) == Some(source);
    cache.unbound_claims().any(|claim| reads(claim) && !claim.deleting())
}
