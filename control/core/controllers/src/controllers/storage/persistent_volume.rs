//! Binds claims to volumes, provisions volumes of the built-in drivers, and reclaims volumes whose claim was deleted.
//!
//! Binding first sets the volume's `spec.claimRef`, then the claim's `spec.volumeName`. Each step is a separate write
//! derived from stored state, so a new leader resumes where the old one stopped. The node decides where a volume of the
//! built-in driver is stored: the object names the node, whose agent creates the directory when a Pod mounts it and
//! removes it when the object is deleted.

pub(crate) mod claim;
mod provision;
mod volume;

use super::snapshots::restore;
use crate::cache::{Cache, Seen, Side};
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Claim, Volume, resource};
use dhow_state::Key;
use std::sync::Arc;

pub(crate) const CONTROLLER: Controller = Controller { name: "persistentvolume-controller", wakes, reconcile };

/// Tells volumes that were made for a claim, and by whom.
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The annotation of a claim that names its provisioner. External provisioners wait for it.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The prefix of provisioners that were built into Kubernetes. No external program serves them.
const IN_TREE: &str = "kubernetes.io/";

/// Keys are claims and volumes.
fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    restore::wakes(cache, seen, wake);
    if seen.is(resource::CLAIMS) {
        wake(seen.key.clone());
        cache.volumes_of(&seen.key).for_each(|volume| wake(volume.object.key.clone()));
        let named = sides(seen).filter_map(Side::get::<Claim>).filter_map(|claim| claim.volume.as_deref());
        named.for_each(|name| wake(Key::new(resource::VOLUMES, "", name)));
    } else if seen.is(resource::VOLUMES) {
        wake(seen.key.clone());
        for volume in sides(seen).filter_map(Side::get::<Volume>) {
            wakes_of_volume(cache, volume, wake);
        }
    } else if seen.is(resource::CLASSES) {
        cache.unbound_claims().for_each(|claim| wake(claim.object.key.clone()));
    } else if seen.is(resource::NODES) && (seen.new.is_none() || seen.old.is_none()) {
        let here = cache.all::<Volume>("").filter(|volume| volume.holders().any(|node| *node == *seen.key.name));
        here.for_each(|volume| wake(volume.object.key.clone()));
    }
}

fn wakes_of_volume(cache: &Cache, volume: &Volume, wake: &mut dyn FnMut(Key)) {
    match &volume.claim {
        Some(claim) => wake(claim.key.clone()),
        None => {
            let may_get_it = |claim: &&Arc<Claim>| {
                claim.wanted.class == volume.offered.class || claim.volume.as_deref() == Some(volume.name())
            };
            cache.unbound_claims().filter(may_get_it).for_each(|claim| wake(claim.object.key.clone()));
        }
    }
}

fn sides(seen: &Seen) -> impl Iterator<Item = &Side> {
    seen.old.iter().chain(&seen.new)
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    if &*key.resource == resource::CLAIMS {
        if let Some(claim) = ctx.cache.get::<Claim>(key) {
            claim::sync(ctx, claim, &mut plan);
        }
    } else if let Some(volume) = ctx.cache.named::<Volume>(&key.name) {
        volume::sync(ctx, volume, &mut plan);
    }
    plan
}
