//! Reconciles a VolumeSnapshot: creates or binds its content, copies the content's status, and deletes the content.

use super::{AGAIN_MS, content, data_of, has_finalizer, protection, sides, volume_of, with_error, with_finalizers};
use crate::cache::{Cache, Seen};
use crate::drivers::Driver;
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, Planned, delete};
use crate::views::{Claim, SNAPSHOT_GROUP, Snapshot, SnapshotContent, Volume, resource};
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::Time;
use serde_json::json;

pub(crate) const CONTROLLER: Controller = Controller { name: "snapshot-controller", wakes, reconcile };

/// Keeps a snapshot while a claim is restored from it.
pub(super) const AS_SOURCE: &str = "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection";
/// Keeps a snapshot until its content is deleted.
const BOUND: &str = "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection";
const DEFAULT_CLASS: &str = "snapshot.storage.kubernetes.io/is-default-class";
const CREATION_FAILED: &str = "SnapshotContentCreationFailed";

/// Snapshots of one volume. Each is a full copy on one node's disk; a further one waits with an error.
const SNAPSHOTS_PER_VOLUME_MAX: usize = 100;

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let unbound = |snapshot: &Snapshot| !snapshot.was_bound;
    match &*seen.key.resource {
        resource::SNAPSHOTS => wake(seen.key.clone()),
        resource::SNAPSHOT_CONTENTS => sides::<SnapshotContent>(seen).for_each(|it| wake(it.snapshot.clone())),
        resource::SNAPSHOT_CLASSES => {
            cache.everywhere::<Snapshot>().filter(|it| unbound(it)).for_each(|it| wake(it.object.key.clone()));
        }
        resource::CLAIMS => {
            let sources = sides::<Claim>(seen).filter_map(|claim| claim.source.as_ref()?.key());
            sources.filter(|key| &*key.resource == resource::SNAPSHOTS).for_each(|key| wake(key.clone()));
            let own = cache.all::<Snapshot>(&seen.key.namespace).filter(|it| it.claim.as_ref() == Some(&seen.key));
            own.filter(|it| unbound(it)).for_each(|it| wake(it.object.key.clone()));
        }
        _ => {}
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(snapshot) = ctx.cache.get::<Snapshot>(key) else { return plan };
    match (ctx.cache.get::<SnapshotContent>(&snapshot.content), &snapshot.claim) {
        (Some(content), _) if !content.is_ours => {}
        (content, _) if snapshot.object.index.deleting => release(ctx, snapshot, content.map(|it| &**it), &mut plan),
        (Some(content), _) => bind(ctx, snapshot, content, &mut plan),
        // Taking it again would put later data under the same name.
        (None, Some(claim)) if !snapshot.was_bound => create(ctx, snapshot, claim, &mut plan),
        (None, _) => {
            let message = format!("VolumeSnapshotContent \"{}\" is missing", snapshot.content.name);
            suspect(ctx, snapshot, "SnapshotContentMissing", &message, &mut plan);
        }
    }
    plan
}

/// Takes the next step towards the content of a new snapshot.
fn create(ctx: &Ctx<'_>, snapshot: &Snapshot, claim: &Key, plan: &mut Plan) {
    let (claim, volume) = match volume_of(ctx.cache, claim) {
        Ok(found) => found,
        Err(why) => return suspect(ctx, snapshot, CREATION_FAILED, &why, plan),
    };
    let volume_tree = volume.object.tree();
    let driver = meta::text(&volume_tree, "spec.csi.driver");
    if volume.driver.is_none() && !driver.is_empty() {
        let message = format!("waiting for the snapshot controller of the driver \"{driver}\"");
        return plan.notes.push(Note::normal(&snapshot.object, "ExternalSnapshotting", message));
    }
    let class = match check(ctx.cache, claim, volume, &volume_tree).and_then(|()| class(ctx.cache, snapshot, driver)) {
        Ok(class) => class,
        Err(why) => {
            plan.again_in(AGAIN_MS);
            return fail(ctx, snapshot, CREATION_FAILED, &why, plan);
        }
    };
    if let (None, Some(class)) = (&snapshot.class, &class) {
        let mut tree = snapshot.object.tree();
        meta::set(&mut tree, "spec.volumeSnapshotClassName", meta::name(class));
        plan.write(Write::Update { tree });
    } else if let Some(tree) = with_finalizers(&snapshot.object, &[(AS_SOURCE, true), (BOUND, true)]) {
        plan.write(Write::Update { tree });
    } else if has_finalizer(&claim.object, protection::SNAPSHOT_SOURCE) {
        let message = format!("taking a snapshot of volume \"{}\"", volume.name());
        plan.writes.push(Planned {
            write: Write::Create { tree: new_content(snapshot, &volume_tree, class.as_ref()) },
            done: Some(Note::normal(&snapshot.object, "CreatingSnapshot", message)),
            refused: Some(Note::warning(&snapshot.object, CREATION_FAILED, "")),
        });
    }
}

/// Refuses a snapshot that the volume cannot have now.
fn check(cache: &Cache, claim: &Claim, volume: &Volume, volume_tree: &Tree) -> Result<(), String> {
    data_of(volume)?;
    if claim.deleting() && !has_finalizer(&claim.object, protection::SNAPSHOT_SOURCE) {
        return Err(format!("persistentvolumeclaim \"{}\" is being deleted", claim.object.key.name));
    }
    let handle = Some(meta::text(volume_tree, "spec.csi.volumeHandle"));
    let contents = cache.all::<SnapshotContent>("").filter(|it| it.snapshot.namespace == claim.object.key.namespace);
    if contents.filter(|it| it.volume.as_deref() == handle).count() >= SNAPSHOTS_PER_VOLUME_MAX {
        return Err(format!("the volume has {SNAPSHOTS_PER_VOLUME_MAX} snapshots, which is the limit; delete some"));
    }
    Ok(())
}

/// Returns the class that the snapshot names, or the default class of the driver if there is one.
fn class(cache: &Cache, snapshot: &Snapshot, driver: &str) -> Result<Option<Tree>, String> {
    let classes = cache.everywhere_of(resource::SNAPSHOT_CLASSES).map(|class| class.tree());
    let is_wanted = |class: &Tree| match &snapshot.class {
        Some(name) => meta::name(class) == name,
        None => meta::annotation(class, DEFAULT_CLASS) == Some("true") && meta::text(class, "driver") == driver,
    };
    let mut found: Vec<Tree> = classes.filter(is_wanted).collect();
    let Some(class) = found.pop() else {
        return snapshot
            .class
            .as_ref()
            .map_or(Ok(None), |name| Err(format!("VolumeSnapshotClass \"{name}\" not found")));
    };
    let name = meta::name(&class);
    let its_driver = meta::text(&class, "driver");
    if !found.is_empty() {
        return Err(format!("{driver} has several default VolumeSnapshotClasses; set volumeSnapshotClassName"));
    }
    if !Driver::named(its_driver).is_some_and(|driver| driver.on_node_disk) {
        return Err(format!(
            "VolumeSnapshotClass \"{name}\" is for \"{its_driver}\", but the volume's driver is {driver}"
        ));
    }
    if let Some((parameter, _)) = meta::texts(&class, "parameters").next() {
        return Err(format!("VolumeSnapshotClass \"{name}\" has the unsupported parameter \"{parameter}\"; remove it"));
    }
    Ok(Some(class))
}

fn new_content(snapshot: &Snapshot, volume: &Tree, class: Option<&Tree>) -> Tree {
    let api_version = format!("{SNAPSHOT_GROUP}/v1");
    let object = &snapshot.object;
    let mut tree = json!({
        "apiVersion": api_version, "kind": "VolumeSnapshotContent",
        "metadata": {"name": &*snapshot.content.name, "finalizers": [content::FINALIZER]},
        "spec": {
            "driver": meta::text(volume, "spec.csi.driver"),
            "deletionPolicy": class.map_or("Delete", |class| meta::text(class, "deletionPolicy")),
            "source": {"volumeHandle": meta::text(volume, "spec.csi.volumeHandle")},
            "sourceVolumeMode": "Filesystem",
            "volumeSnapshotRef": {
                "apiVersion": api_version, "kind": "VolumeSnapshot", "namespace": &*object.key.namespace,
                "name": &*object.key.name, "uid": object.index.uid,
            },
        },
    });
    if let Some(class) = class {
        meta::set(&mut tree, "spec.volumeSnapshotClassName", meta::name(class));
    }
    tree
}

/// Binds the snapshot to a content that names it, and copies the content's status.
fn bind(ctx: &Ctx<'_>, snapshot: &Snapshot, content: &SnapshotContent, plan: &mut Plan) {
    let is_reserved = content.snapshot == snapshot.object.key && content.snapshot_uid.is_empty();
    if !is_reserved && !content.is_of(snapshot) {
        let message = format!("VolumeSnapshotContent \"{}\" is bound to a different snapshot", snapshot.content.name);
        fail(ctx, snapshot, "SnapshotContentMisbound", &message, plan);
    } else if let Some(tree) = with_finalizers(&snapshot.object, &[(AS_SOURCE, true), (BOUND, true)]) {
        plan.write(Write::Update { tree });
    } else if is_reserved {
        let mut tree = content.object.tree();
        meta::set(&mut tree, "spec.volumeSnapshotRef.uid", snapshot.object.index.uid.as_str());
        plan.write(Write::Update { tree });
    } else {
        copy_status(snapshot, content, plan);
    }
}

fn copy_status(snapshot: &Snapshot, content: &SnapshotContent, plan: &mut Plan) {
    let mut tree = snapshot.object.tree();
    let reported = content.object.tree();
    let mut status = json!({"boundVolumeSnapshotContentName": &*snapshot.content.name, "readyToUse": content.is_ready});
    if let Some(ns) = meta::int(&reported, "status.creationTime") {
        status["creationTime"] = Time::from_ms(ns / 1_000_000).to_rfc3339().into();
    }
    if let Some(bytes) = content.restore_bytes {
        status["restoreSize"] = Quantity::from_bytes(bytes).to_canonical().into();
    }
    if let Some(error) = meta::at(&reported, "status.error") {
        status["error"] = error.clone();
    }
    if tree["status"] == status {
        return;
    }
    let done = match meta::text(&status, "error.message") {
        _ if content.is_ready => Some(Note::normal(&snapshot.object, "SnapshotReady", "the snapshot is ready to use")),
        "" => None,
        why if content.is_taken => Some(Note::warning(&snapshot.object, "SnapshotUnavailable", why)),
        why => Some(Note::warning(&snapshot.object, "SnapshotCreationFailed", why)),
    };
    tree["status"] = status;
    plan.writes.push(Planned { write: Write::UpdateStatus { tree }, done, refused: None });
}

/// Takes the next step in the deletion of a snapshot.
fn release(ctx: &Ctx<'_>, snapshot: &Snapshot, content: Option<&SnapshotContent>, plan: &mut Plan) {
    let content = content.filter(|content| content.is_of(snapshot));
    if content.is_some_and(|content| content.is_taken) && protection::is_read(ctx.cache, &snapshot.object.key) {
        let message = "the snapshot is deleted when no pending claim is restored from it";
        return plan.notes.push(Note::warning(&snapshot.object, "SnapshotDeletePending", message));
    }
    let to_delete = content.filter(|content| content.deletes_data);
    if let Some(tree) = with_finalizers(&snapshot.object, &[(AS_SOURCE, false), (BOUND, to_delete.is_some())]) {
        plan.write(Write::Update { tree });
    }
    if let Some(content) = to_delete.filter(|content| !content.object.index.deleting) {
        plan.write(delete(&content.object, Propagation::Background));
    }
}

fn fail(ctx: &Ctx<'_>, snapshot: &Snapshot, reason: &'static str, message: &str, plan: &mut Plan) {
    let tree = snapshot.object.tree();
    if meta::text(&tree, "status.error.message") != message {
        plan.write_noted(with_error(ctx, tree, message), Note::warning(&snapshot.object, reason, message));
    }
}

/// Reports an error of a snapshot whose driver is unknown. Another controller's error stays, or both would keep
/// overwriting each other.
fn suspect(ctx: &Ctx<'_>, snapshot: &Snapshot, reason: &'static str, message: &str, plan: &mut Plan) {
    if meta::at(&snapshot.object.tree(), "status.error").is_none() {
        fail(ctx, snapshot, reason, message, plan);
    }
}
