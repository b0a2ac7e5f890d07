//! Reconciles a VolumeSnapshotContent: has a node create, find or remove its data.

use super::name::Facts;
use super::{
    AGAIN_MS, BUSY_MS, data_of, has_finalizer, sides, snapshot, start, volume_of, with_error, with_finalizers,
};
use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::io::{Propagation, Write, WriteFault};
use crate::plan::{Controller, Ctx, Plan, Planned, delete, without_finalizer};
use crate::views::{ConditionStatus, Node, Snapshot, SnapshotContent, Volume, resource};
use dhow_api::{Tree, meta};
use dhow_replication::transfer::{Place, SnapshotHandle, Transfer};
use dhow_state::Key;
use std::sync::Arc;

pub(crate) const CONTROLLER: Controller = Controller { name: "snapshot-content-controller", wakes, reconcile };

/// Keeps a content until its data is removed.
pub(super) const FINALIZER: &str = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection";
/// The annotation with the handle that the data gets. It precedes the data, so that a deletion finds an unfinished one.
const TARGET: &str = "dhow.dev/snapshot-target";
/// The least time between two errors in the status. Each one ends the back-off of the retries.
const ERROR_INTERVAL_MS: u64 = 30_000;
/// The interval at which a node is asked whether it still has a ready snapshot, unless its Site reports less often.
const CHECK_INTERVAL_MS: u64 = 600_000;

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::SNAPSHOT_CONTENTS) {
        wake(seen.key.clone());
    } else if let (old, new) = seen.views::<Node>()
        && old.map(|it| (it.ready, &it.damaged_snapshots)) != new.map(|it| (it.ready, &it.damaged_snapshots))
    {
        let contents = cache.all::<SnapshotContent>("");
        let affected = contents.filter(|it| it.handle.as_ref().is_none_or(|handle| handle.node == *seen.key.name));
        affected.for_each(|content| wake(content.object.key.clone()));
    }
    sides::<Snapshot>(seen).for_each(|snapshot| wake(snapshot.content.clone()));
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(content) = ctx.cache.get::<SnapshotContent>(key).filter(|content| content.is_ours) else { return plan };
    if content.object.index.deleting {
        remove(ctx, content, &mut plan);
    } else if is_abandoned(ctx.cache, content) {
        plan.write(delete(&content.object, Propagation::Background));
    } else if let Some(tree) = with_finalizers(&content.object, &[(FINALIZER, true)]) {
        plan.write(Write::Update { tree });
    } else if !content.is_ready {
        provide(ctx, content, &mut plan);
    } else if let Some(handle) = &content.handle {
        verify(ctx, content, handle, &mut plan);
    }
    plan
}

/// Returns the snapshot that the content is bound to.
fn snapshot_of<'a>(cache: &'a Cache, content: &SnapshotContent) -> Option<&'a Arc<Snapshot>> {
    cache.get::<Snapshot>(&content.snapshot).filter(|snapshot| content.is_of(snapshot))
}

/// Returns whether the snapshot that a content was created for is gone. Its namespace can remove its finalizers, and
/// would then keep data on a node outside its quota.
fn is_abandoned(cache: &Cache, content: &SnapshotContent) -> bool {
    let is_taken = content.volume.is_some() && !content.snapshot_uid.is_empty();
    is_taken && content.deletes_data && snapshot_of(cache, content).is_none()
}

/// Takes the next step towards a ready content, or records why the last one failed.
fn provide(ctx: &Ctx<'_>, content: &SnapshotContent, plan: &mut Plan) {
    let step = match (&content.volume, &content.handle) {
        (_, Some(handle)) => find(ctx.cache, content, handle),
        (Some(volume), None) => take(ctx.cache, content, volume),
        (None, None) => Err("spec.source.snapshotHandle must have the form NODE/NAME".to_owned()),
    };
    let tree = content.object.tree();
    let is_due = meta::time(&tree, "status.error.time").is_none_or(|at| ctx.now.ms_since(at) >= ERROR_INTERVAL_MS);
    let refusal = ctx.history.last_fault.as_ref().filter(|_| is_due).map(WriteFault::to_string);
    let fault = step.as_ref().err().or(refusal.as_ref());
    if let Some(why) = fault.filter(|why| meta::text(&tree, "status.error.message") != *why) {
        plan.write(with_error(ctx, tree, why));
    } else if let Ok(write) = step {
        start(ctx, write.into(), plan);
    } else {
        plan.again_in(AGAIN_MS);
    }
}

/// Keeps a content ready only while its node is ready and has intact data. A new leader asks at once, which covers a restore.
fn verify(ctx: &Ctx<'_>, content: &SnapshotContent, handle: &SnapshotHandle, plan: &mut Plan) {
    let site = ctx.cache.named::<Node>(&handle.node).and_then(|node| ctx.cache.profile_of(node));
    let interval_ms = site.map_or(0, |profile| profile.status_ms).max(CHECK_INTERVAL_MS);
    let step = match &ctx.history.last_fault {
        Some(WriteFault::SnapshotMissing(why)) => Err(why.clone()),
        _ => find(ctx.cache, content, handle),
    };
    match step {
        Err(why) => plan.write(with_error(ctx, content.object.tree(), &why)),
        Ok(_) if ctx.history.failures == 0 && plan.defers(ctx, interval_ms) => {}
        Ok(write) => {
            // A successful check changes nothing that would wake the key, and a failed one also waits for this timer.
            plan.again_in(BUSY_MS);
            start(ctx, write.into(), plan);
        }
    }
}

/// Plans to ask a node for existing data, and then to mark the content as ready.
fn find(cache: &Cache, content: &SnapshotContent, handle: &SnapshotHandle) -> Result<Write, String> {
    let name = &handle.node;
    let node = cache.named::<Node>(name);
    let node = node.ok_or_else(|| format!("the data is on node {name}, which is not in the cluster"))?;
    if let Some(damage) = node.damaged_snapshots.get(&handle.name) {
        return Err(format!("the data on node {name} is damaged: {damage}"));
    }
    if node.ready != Some(ConditionStatus::True) {
        return Err(format!("the data is on node {name}, which is not ready"));
    }
    let tree = content.object.tree();
    let facts = Facts::of_status(&tree).or_else(|| Facts::of_name(&handle.name)).or_else(|| {
        let same = cache.all::<SnapshotContent>("").filter(|it| it.is_ours && it.handle.as_ref() == Some(handle));
        same.map(|other| other.object.tree()).find_map(|other| Facts::of_status(&other))
    });
    let transfer = Box::new(Transfer::FindSnapshot(handle.clone()));
    Ok(Write::AfterTransfer { transfer, then: ready(tree, handle, facts) })
}

/// Plans the copy of a volume on the node that has its directory.
fn take(cache: &Cache, content: &SnapshotContent, volume: &str) -> Result<Write, String> {
    let found = source(cache, content, volume)?;
    let (node, from) = data_of(found)?;
    let mut tree = content.object.tree();
    let uid = &content.object.index.uid;
    let facts = Facts::new(&tree, found.offered.bytes);
    // An earlier attempt may have left data, so its name stays even if the volume has grown since.
    let target = meta::annotation(&tree, TARGET).and_then(SnapshotHandle::parse);
    let Some(handle) = target.filter(|target| target.node == node && target.name.contains(uid.as_str())) else {
        meta::set_annotation(&mut tree, TARGET, &SnapshotHandle { node, name: facts.name(uid) }.to_string());
        return Ok(Write::Update { tree });
    };
    let then = ready(tree, &handle, Some(facts));
    let SnapshotHandle { node, name } = handle;
    let transfer = Transfer::Copy { from_node: node.clone(), from, to_node: node, to: Place::Snapshot(name) };
    Ok(Write::AfterTransfer { transfer: Box::new(transfer), then })
}

/// Finds the volume with a handle in the snapshot's namespace. Handles are unique only on one node.
fn source<'a>(cache: &'a Cache, content: &SnapshotContent, handle: &str) -> Result<&'a Arc<Volume>, String> {
    let namespace = &content.snapshot.namespace;
    let fits = |volume: &&Arc<Volume>| {
        volume.driver.is_some()
            && volume.claim.as_ref().is_some_and(|claim| claim.key.namespace == *namespace)
            && volume.handle == handle
    };
    let found: Vec<_> = match snapshot_of(cache, content).and_then(|snapshot| snapshot.claim.as_ref()) {
        Some(claim) => Some(volume_of(cache, claim)?.1).filter(fits).into_iter().collect(),
        None => cache.all::<Volume>("").filter(fits).collect(),
    };
    match found[..] {
        [volume] => Ok(volume),
        [] => Err(format!("no PersistentVolume of namespace \"{namespace}\" has the handle \"{handle}\"")),
        _ => Err(format!("several PersistentVolumes have the handle \"{handle}\"; take a snapshot of the claim")),
    }
}

/// Builds the write that marks a content as ready.
fn ready(mut tree: Tree, handle: &SnapshotHandle, facts: Option<Facts>) -> Box<Write> {
    meta::set(&mut tree, "status.snapshotHandle", handle.to_string());
    meta::set(&mut tree, "status.readyToUse", true);
    meta::remove(&mut tree, "status.error");
    if let Some(facts) = facts {
        facts.set_status(&mut tree);
    }
    Box::new(Write::UpdateStatus { tree })
}

/// Removes the data of a deleted content, once its snapshot no longer needs it.
fn remove(ctx: &Ctx<'_>, content: &SnapshotContent, plan: &mut Plan) {
    let object = &content.object;
    let bound = snapshot_of(ctx.cache, content);
    if !has_finalizer(object, FINALIZER) || bound.is_some_and(|it| has_finalizer(&it.object, snapshot::AS_SOURCE)) {
        return;
    }
    let tree = without_finalizer(object, FINALIZER);
    let handle = content.handle.clone().or_else(|| SnapshotHandle::parse(meta::annotation(&tree, TARGET)?));
    let release = Write::Update { tree };
    // A node that was removed from the cluster has taken the data with it.
    match handle.filter(|handle| content.deletes_data && ctx.cache.named::<Node>(&handle.node).is_some()) {
        None => plan.write(release),
        Some(handle) => {
            let transfer = Box::new(Transfer::RemoveSnapshot(handle));
            let refused = Some(Note::warning(object, "SnapshotDeleteError", ""));
            let write = Write::AfterTransfer { transfer, then: Box::new(release) };
            start(ctx, Planned { write, done: None, refused }, plan);
        }
    }
}
