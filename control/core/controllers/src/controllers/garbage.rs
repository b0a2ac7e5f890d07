//! Garbage collection by owner references: deletes objects that have lost all owners. Foreground deletion waits for
//! dependents; orphan deletion releases them.

use crate::cache::{Cache, Seen};
use crate::controllers::workloads::adoption::released;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, delete, without_finalizer};
use crate::views::{read, resource};
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::meta::{self, OwnerRef};
use dhow_api::{Tree, meta::finalizers};
use dhow_state::{Key, Object};
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

/// Writes of one round.
const BURST_MAX: usize = 500;
const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

pub(crate) const CONTROLLER: Controller = Controller { name: "generic-garbage-collector", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let old = seen.old.as_ref().map(|side| &side.object);
    let new = seen.new.as_ref().map(|side| &side.object);
    if let Some(new) = new {
        let owners_moved = old.is_none_or(|old| old.index.owners != new.index.owners);
        if (owners_moved && !new.index.owners.is_empty()) || new.index.deleting {
            wake(seen.key.clone());
        }
    }
    let same_life = old.zip(new).is_some_and(|(old, new)| old.index.uid == new.index.uid);
    if let Some(old) = old {
        // A dependent's step may be what its owner waits for.
        for uid in old.index.owners.iter() {
            if let Some(owner) = cache.by_uid(uid).filter(|owner| owner.index.deleting) {
                wake(owner.key.clone());
            }
        }
        let begins_to_go = new.is_some_and(|new| new.index.deleting && !old.index.deleting);
        if !same_life || begins_to_go {
            for dependent in cache.dependents(&old.index.uid) {
                wake(dependent.key.clone());
            }
        }
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(object) = ctx.cache.object(key) else { return plan };
    if object.index.deleting {
        let tree = object.tree();
        let held = finalizers(&tree);
        if held.contains(&ORPHAN) {
            orphan_dependents(ctx.cache, object, &mut plan);
        } else if held.contains(&FOREGROUND) {
            delete_dependents(ctx.cache, object, &mut plan);
        } else if held.is_empty() {
            remove(object, &tree, &mut plan);
        }
    } else if !object.index.owners.is_empty() {
        judge(ctx.cache, object, &mut plan);
    }
    plan.writes.truncate(BURST_MAX);
    plan
}

/// Nothing holds it any more. Pods go when their node lets them, namespaces when they are empty.
fn remove(object: &Object, tree: &Tree, plan: &mut Plan) {
    let held_by_node = &*object.key.resource == resource::PODS;
    if held_by_node || !meta::list(tree, "spec.finalizers").is_empty() {
        return;
    }
    plan.write(Write::Remove {
        resource: Arc::clone(&object.key.resource),
        namespace: Arc::clone(&object.key.namespace),
        name: Arc::clone(&object.key.name),
        uid: dhow_types::Uid::new(object.index.uid.as_str()),
    });
}

fn orphan_dependents(cache: &Cache, owner: &Object, plan: &mut Plan) {
    for dependent in cache.dependents(&owner.index.uid).take(BURST_MAX) {
        plan.write(Write::Update { tree: released(dependent, &owner.index.uid) });
    }
    if plan.writes.is_empty() {
        plan.write(Write::Update { tree: without_finalizer(owner, ORPHAN) });
    }
}

fn delete_dependents(cache: &Cache, owner: &Object, plan: &mut Plan) {
    let refers = |reference: &OwnerRef| reference.uid == owner.index.uid && reference.block_owner_deletion;
    let blocks = |dependent: &Arc<Object>| {
        meta::owner_refs(&dependent.metadata()).iter().any(refers) && !waits_for(cache, dependent, owner)
    };
    // `judge` deletes the dependents when it is their turn; they are woken when their owner begins to go. Each that goes
    // leads here, so the first that blocks has to be enough.
    if !cache.dependents(&owner.index.uid).any(blocks) {
        plan.write(Write::Update { tree: without_finalizer(owner, FOREGROUND) });
    }
}

/// Whether a dependent owns its owner, maybe by others between them, and all of them are being deleted: then each would
/// wait for the next for ever.
fn waits_for(cache: &Cache, dependent: &Object, owner: &Object) -> bool {
    let mut seen = HashSet::new();
    let mut next = vec![owner];
    while let Some(object) = next.pop() {
        if object.index.uid == dependent.index.uid {
            return true;
        }
        let owners = object.index.owners.iter().filter_map(|uid| cache.by_uid(uid));
        next.extend(owners.filter(|one| one.index.deleting && seen.insert(one.index.uid.as_str())).map(|one| &**one));
    }
    false
}

/// The state of the object that an owner reference names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    /// It is there, or we cannot know (a kind that is not ours).
    Solid,
    /// It is being deleted in the foreground and waits for this object.
    Waiting,
    Absent,
}

/// An owner reference, read without the rest of its object: each new pod is looked at.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Reference<'a> {
    #[serde(borrow)]
    api_version: Cow<'a, str>,
    #[serde(borrow)]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    uid: Cow<'a, str>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Owned<'a> {
    #[serde(borrow)]
    metadata: OwnedMeta<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct OwnedMeta<'a> {
    #[serde(borrow)]
    owner_references: Option<Vec<Reference<'a>>>,
}

fn owner(cache: &Cache, object: &Object, reference: &Reference<'_>) -> Owner {
    let Some(kind) = kind_of(cache.kinds(), reference) else { return Owner::Solid };
    if kind.namespaced() && object.key.namespace.is_empty() {
        // An object of the cluster cannot be owned by one of a namespace; deleting it would be a guess.
        return Owner::Solid;
    }
    let found = cache.by_uid(&reference.uid).filter(|found| {
        *found.key.resource == *kind.stored().resource()
            && (found.key.namespace.is_empty() || found.key.namespace == object.key.namespace)
    });
    match found {
        None => Owner::Absent,
        Some(found) if found.index.deleting && finalizers(&found.metadata()).contains(&FOREGROUND) => Owner::Waiting,
        Some(_) => Owner::Solid,
    }
}

/// Returns the kind that a reference names, also if its version has been removed from the definition.
fn kind_of<'a>(kinds: &'a Kinds, reference: &Reference<'_>) -> Option<&'a Kind> {
    kinds.by_kind(&reference.api_version, &reference.kind).or_else(|| {
        let (group, _) = reference.api_version.split_once('/')?;
        kinds.stored().iter().find(|kind| kind.is_custom() && (kind.group(), kind.kind()) == (group, &*reference.kind))
    })
}

/// Deletes an object that no owner holds, or takes dead references off one that an owner still holds.
fn judge(cache: &Cache, object: &Arc<Object>, plan: &mut Plan) {
    let references = read::<Owned<'_>>(object).metadata.owner_references.unwrap_or_default();
    let owners: Vec<(&str, Owner)> =
        references.iter().map(|reference| (&*reference.uid, owner(cache, object, reference))).collect();
    let solid = owners.iter().any(|(_, is)| *is == Owner::Solid);
    let waiting = owners.iter().any(|(_, is)| *is == Owner::Waiting);
    let dead: Vec<&str> = owners.iter().filter(|(_, is)| *is != Owner::Solid).map(|(uid, _)| *uid).collect();
    if dead.is_empty() {
        return;
    }
    if solid {
        let mut tree = object.tree();
        let mut kept = meta::list(&tree, "metadata.ownerReferences").to_vec();
        kept.retain(|entry| !dead.contains(&meta::text(entry, "uid")));
        meta::set(&mut tree, "metadata.ownerReferences", kept);
        plan.write(Write::Update { tree });
        return;
    }
    let has_dependents = cache.dependents(&object.index.uid).next().is_some();
    let tree = object.metadata();
    let held = finalizers(&tree);
    let propagation = if held.contains(&ORPHAN) {
        Propagation::Orphan
    } else if held.contains(&FOREGROUND) || (waiting && has_dependents) {
        Propagation::Foreground
    } else {
        Propagation::Background
    };
    plan.write(delete(object, propagation));
}
